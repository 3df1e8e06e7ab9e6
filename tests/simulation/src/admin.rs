//! The administrator: creates the namespace, moves leaders, and compares replicas.

use std::time::Duration;

use ozone_client::objects::{KeyName, NewBucket, NewKey};
use ozone_client::wire::om::om_request::Body as Request;
use ozone_client::wire::om::om_response::Body as Response;
use ozone_client::wire::om::{BucketLayoutProto, ChecksumRequest, TransferLeadershipRequest};
use ozone_client::{Client, ClientConfig};
use ozone_common::config::Config;
use ozone_scm::{AdminClient, ScmOptions};
use tokio::time::{sleep, timeout};

use crate::hosts::{ADMIN, Host, OMS, SCMS};
use crate::workload::{FILE, KEY_BUCKET};
use crate::{kernel, network, trace};

const DEADLINE: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) struct Admin {
    om: Client,
    scm: AdminClient,
}

impl Admin {
    /// Waits until both groups have three voters.
    pub(crate) async fn connect(site: &Config) -> Self {
        let om = Client::connect(ClientConfig {
            net: network::interface(ADMIN),
            ..ClientConfig::from_config(site).expect("a valid configuration")
        });
        let options = ScmOptions {
            net: network::interface(ADMIN),
            ..ScmOptions::new(site.clone())
        };
        let admin = Self {
            om: om.await.expect("an OM replies"),
            scm: AdminClient::new(&options, None, DEADLINE).expect("a valid configuration"),
        };
        admin.wait_for_voters().await;
        admin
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
        roles
            .filter(|role| role == "LEADER" || role == "FOLLOWER")
            .count()
    }

    pub(crate) async fn create_namespace(&self) -> ozone_client::Result<()> {
        use BucketLayoutProto::{FileSystemOptimized, ObjectStore};
        let (objects, KeyName { volume, bucket, .. }) = (self.om.objects(), FILE);
        objects.create_volume(volume, None).await?;
        let of_keys = kernel::pick(&[FileSystemOptimized, ObjectStore]);
        for (bucket, layout) in [(bucket, FileSystemOptimized), (KEY_BUCKET, of_keys)] {
            let new = NewBucket {
                layout: Some(layout),
                ..NewBucket::default()
            };
            objects.create_bucket(volume, bucket, new).await?;
        }
        let empty = objects.put_key(FILE, tokio::io::empty(), NewKey::default());
        empty.await.map(drop)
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
