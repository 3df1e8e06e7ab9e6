//! The administrator: creates buckets, moves leaders, and checks the cluster at the end.

use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Command, FromArgMatches};
use ozone_client::Client;
use ozone_client::objects::{KeyName, NewBucket, Page, QuotaChange};
use ozone_client::wire::om::om_request::Body as Request;
use ozone_client::wire::om::om_response::Body as Response;
use ozone_client::wire::om::{BucketLayoutProto, ChecksumRequest, TransferLeadershipRequest};
use ozone_client::wire::settings::Encryption;
use ozone_config::Config;
use ozone_fsck::{FsckArgs, Report};
use ozone_proto::hdds::PipelineState;
use ozone_proto::scm::StatusRequest;
use ozone_scm::{AdminClient, ScmOptions};
use tokio::time::{sleep, timeout};

use crate::hosts::{ADMIN, Host, OMS, SCMS};
use crate::plan::{Fault, Feature, Plan};
use crate::{kernel, network, trace};

/// The volume of all buckets. The gateway serves it by default.
pub(crate) const VOLUME: &str = "s3v";
/// Has the smallest stripes.
pub(crate) const SCHEME: &str = "rs-3-2-512k";
/// No workload reaches these limits, but clients must reserve their shares.
const QUOTA: QuotaChange = QuotaChange {
    space: Some(1 << 36),
    names: Some(1 << 20),
};
const FSCK_INTERVAL: Duration = Duration::from_secs(2);
const DEADLINE: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) struct Admin {
    plan: Plan,
    om: Client,
    scm: AdminClient,
    scm_options: ScmOptions,
}

impl Admin {
    /// Waits until both groups have three voters, and the datanodes can store blocks.
    pub(crate) async fn connect(plan: &Plan, site: &Config) -> Self {
        let om = Client::connect(network::client_config(ADMIN, site));
        let options = ScmOptions {
            net: network::interface(ADMIN),
            ..ScmOptions::new(site.clone())
        };
        let admin = Self {
            plan: plan.clone(),
            om: om.await.expect("an OM replies"),
            scm: scm_client(&options),
            scm_options: options,
        };
        admin.wait_for_voters().await;
        while !admin.has_datanodes().await {
            sleep(POLL_INTERVAL).await;
        }
        let created = admin.om.objects().create_volume(VOLUME, None).await;
        created.expect("the volume is created");
        admin
    }

    pub(crate) fn client(&self) -> &Client {
        &self.om
    }

    async fn has_datanodes(&self) -> bool {
        let request = StatusRequest { leader_only: true };
        let status = self
            .scm
            .call(|mut scm| async move { scm.status(request).await });
        status.await.is_ok_and(|status| {
            let mut pipelines = status.pipelines.iter();
            !status.safe_mode
                && status.datanodes.len() == self.plan.datanodes
                && pipelines.any(|it| it.state() == PipelineState::PipelineOpen)
        })
    }

    pub(crate) async fn wait_for_voters(&self) {
        while self.voters().await != OMS.len() + SCMS.len() {
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn voters(&self) -> usize {
        let oms = self.om.objects().service_list().await.unwrap_or_default();
        let oms = oms.into_iter().filter_map(|om| om.om_role);
        let scms = self.scm.roles().await.unwrap_or_default();
        let roles = oms
            .map(|om| om.server_role)
            .chain(scms.into_iter().map(|scm| scm.role));
        roles.filter(|role| role != "LISTENER").count()
    }

    /// Creates a bucket in [`VOLUME`] with the features of the plan.
    pub(crate) async fn create_bucket(&self, bucket: &str, layout: BucketLayoutProto) {
        let (objects, is_striped) = (self.om.objects(), self.plan.has(Feature::ErasureCoding));
        let new = NewBucket {
            layout: Some(layout),
            replication: is_striped.then(|| SCHEME.parse().expect("a scheme")),
            ..NewBucket::default()
        };
        let created = objects.create_bucket(VOLUME, bucket, new).await;
        created.expect("the bucket is created");
        if self.plan.has(Feature::Encryption) {
            let set = objects.set_bucket_setting(VOLUME, bucket, Encryption::default());
            set.await.expect("the bucket is encrypted");
        }
        if self.plan.has(Feature::Quotas) {
            let set = objects.set_quota(root_of(bucket), QUOTA);
            set.await.expect("the quota is set");
        }
    }

    async fn fsck(&self, om: &Client, option: &str) -> Report {
        let command = FsckArgs::augment_args(Command::new("fsck"));
        let args = FsckArgs::from_arg_matches(&command.get_matches_from(["fsck", option]));
        let args = args.expect("valid arguments");
        let (scm, mut report) = (scm_client(&self.scm_options), Report::new(&args));
        if let Err(error) = ozone_fsck::check(&args, om, scm, &mut report).await {
            report.set_incomplete(error.to_string());
        }
        trace::event("fsck", &report);
        report
    }

    /// Resumes deletion after a restore, and returns the number of unreadable extents. `om` is a client of the new epoch.
    pub(crate) async fn accept_losses(&self, om: &Client) -> u64 {
        let mut was_suspended = false;
        loop {
            let json = self.fsck(om, "--accept-losses").await.to_json();
            // An attempt whose last reply was too late has resumed deletion all the same.
            let has_resumed =
                was_suspended && json["deletionSuspended"].is_null() && json["error"].is_null();
            was_suspended |= !json["deletionSuspended"].is_null();
            if has_resumed || json["status"] == "LOSSES_ACCEPTED" {
                return json["unreadableExtents"].as_u64().expect("a count");
            }
            sleep(FSCK_INTERVAL).await;
        }
    }

    /// Repeats a deep fsck until the repairs are complete. Panics on a finding that no repair explains.
    pub(crate) async fn wait_for_clean_fsck(&self) {
        loop {
            let report = self.fsck(&self.om, "--deep").await;
            if report.exit_code() == ExitCode::SUCCESS {
                return;
            }
            match report.to_json()["status"].as_str() {
                Some("UNDER_REPLICATED" | "INCOMPLETE") => {}
                Some("DAMAGE_FOUND") if self.plan.injects(Fault::FlippedBit) => {}
                status => panic!("fsck has ended with {status:?}"),
            }
            sleep(FSCK_INTERVAL).await;
        }
    }

    /// Asserts that a recount corrects the usage of no bucket.
    pub(crate) async fn assert_exact_usage(&self) -> ozone_client::Result<()> {
        let objects = self.om.objects();
        for bucket in objects.list_buckets(VOLUME, &Page::default()).await? {
            let name = &bucket.bucket_name;
            objects.repair_quota(VOLUME, name).await?;
            while objects.usage(root_of(name)).await?.recount_due {
                sleep(POLL_INTERVAL).await;
            }
            let usage = objects.usage(root_of(name)).await?;
            assert_eq!(usage.corrected, 0, "the usage of bucket {name} was wrong");
            trace::event("exact usage", name);
        }
        Ok(())
    }

    /// Returns whether the transfer has succeeded.
    pub(crate) async fn transfer_leadership(&self, to: Host) -> bool {
        if SCMS.contains(&to) {
            return self.scm.transfer(to.name()).await.is_ok();
        }
        let request = Request::TransferLeadership(TransferLeadershipRequest {
            new_leader_id: to.to_string(),
        });
        let reply = timeout(DEADLINE, self.om.call_om(request, Some)).await;
        matches!(reply, Ok(Ok(_)))
    }

    /// Waits until all members of both groups report checksums at one log index, and asserts that they are equal.
    pub(crate) async fn assert_equal_replicas(&self) {
        assert_equal("OMs", async || self.om_checksums().await).await;
        assert_equal("SCMs", async || {
            let replicas = self.scm.compare_replicas().await.ok()?.replicas;
            Some(replicas.into_iter().map(|scm| scm.tables).collect())
        })
        .await;
    }

    async fn om_checksums(&self) -> Option<Vec<Vec<ozone_client::wire::om::TableChecksum>>> {
        let scan_id = kernel::below(u64::MAX);
        loop {
            let request = Request::Checksum(ChecksumRequest { scan_id });
            let reply = self.om.call_om(request, |reply| match reply {
                Response::Checksum(reply) => Some(reply),
                _ => None,
            });
            let reply = reply.await.ok()?;
            if reply.done {
                return Some(reply.replicas.into_iter().map(|om| om.tables).collect());
            }
        }
    }
}

fn scm_client(options: &ScmOptions) -> AdminClient {
    AdminClient::new(options, None, DEADLINE).expect("a valid configuration")
}

fn root_of(bucket: &str) -> KeyName<'_> {
    KeyName {
        volume: VOLUME,
        bucket,
        key: "",
    }
}

/// `checksums` returns the tables of each member, and none for a member that lags.
async fn assert_equal<T: PartialEq + std::fmt::Debug>(
    group: &str,
    checksums: impl AsyncFn() -> Option<Vec<Vec<T>>>,
) {
    loop {
        let replicas = checksums().await.unwrap_or_default();
        if let [first, second, third] = &replicas[..]
            && !replicas.iter().any(Vec::is_empty)
        {
            assert!(
                first == second && first == third,
                "the {group} differ: {replicas:?}"
            );
            return trace::event("equal replicas", format_args!("{group}: {first:?}"));
        }
        sleep(POLL_INTERVAL).await;
    }
}
