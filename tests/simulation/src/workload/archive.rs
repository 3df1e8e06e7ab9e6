//! A client saves and deletes files, while their data moves and the OMs take backups. At the end all OMs are lost, and
//! one is restored from a backup that the seed chooses.
//!
//! Each version of a file has a size of its own, so a listing identifies it even if its data is lost.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use ozone_backup::{Backup, Location, Series};
use ozone_client::objects::{BucketName, KeyName, NewKey, NewSnapshot, Page};
use ozone_client::wire::om::{BucketArgs, BucketLayoutProto};
use ozone_client::{Client, Result};
use ozone_config::Config;
use ozone_model::Redundancy;
use ozone_proto::backup::backup_service_client::BackupServiceClient;
use ozone_proto::backup::{CreateRequest, Reason};
use ozone_rpc::channel::Channels;
use ozone_tests::corrupt::find;
use tokio::time::{sleep, timeout};

use super::register::unique_bytes;
use super::{excuse, record_failure, until_done};
use crate::admin::{Admin, SCHEME, VOLUME};
use crate::hosts::{self, BACKUP_DIR, OMS, ROOT_DIR, WRITER};
use crate::kernel::{self, below, one_in, pick, up_to_ms};
use crate::plan::{Feature, Plan};
use crate::server::Server;
use crate::{network, trace};

const BUCKET: &str = "archive";
const NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
/// So many of the first [`NAMES`] never change.
const COLD: usize = 2;
/// The size of version 0, which is too large to be inline. Each further version has one more byte.
const FIRST_SIZE: usize = 20_000;
const SNAPSHOT: &str = "first";
const BACKUP_DEADLINE: Duration = Duration::from_secs(60);
/// The time in which a calm cluster converts the bucket and deletes its old blocks. A restore must succeed at any time.
const MOVE_MS: u64 = 12_000;
/// The same for the deletion of the blocks that fsck has found unreferenced.
const DELETION_TIME: Duration = Duration::from_secs(3);

/// The number of each file's version.
type Listing = BTreeMap<String, usize>;

struct Version {
    content: Bytes,
    is_acknowledged: bool,
    /// The index of a backup that began after the acknowledgement.
    backed_up_at: Option<u64>,
}

pub(crate) struct Archive<'a> {
    plan: &'a Plan,
    site: Config,
    client: Client,
    versions: Vec<Version>,
    is_striped: bool,
    /// The name on the datanodes of a cold file's block, at the first backup.
    first_block: String,
}

fn key(key: &str) -> KeyName<'_> {
    KeyName {
        volume: VOLUME,
        bucket: BUCKET,
        key,
    }
}

impl<'a> Archive<'a> {
    pub(super) async fn start(plan: &'a Plan, site: &Config, admin: &Admin) -> Result<Self> {
        let layouts = [
            BucketLayoutProto::FileSystemOptimized,
            BucketLayoutProto::ObjectStore,
        ];
        admin.create_bucket(BUCKET, pick(&layouts)).await;
        let mut archive = Self {
            plan,
            site: site.clone(),
            client: Client::connect(network::client_config(WRITER, site)).await?,
            versions: Vec::new(),
            is_striped: plan.has(Feature::ErasureCoding),
            first_block: String::new(),
        };
        for name in NAMES {
            archive.save(name).await?;
        }
        if plan.has(Feature::Snapshots) {
            let bucket = BucketName {
                volume: VOLUME,
                bucket: BUCKET,
            };
            let new = NewSnapshot {
                name: SNAPSHOT,
                no_flush: false,
            };
            archive
                .client
                .objects()
                .create_snapshot(bucket, new)
                .await?;
        }
        // The end of the session releases its blocks.
        archive.client.close().await;
        until_done(async || archive.back_up().await).await;
        let info = archive.client.objects().key_info(key(NAMES[0])).await?;
        let block = &info.key_location_list[0].key_locations[0].block_id;
        archive.first_block = format!("{}.block", block.container_block_id.local_id);
        Ok(archive)
    }

    pub(super) async fn run(&mut self, end: Duration) {
        while kernel::now() < end {
            sleep(up_to_ms(1500)).await;
            let name = pick(&NAMES[COLD..]);
            match below(8) {
                0 | 1 => _ = self.back_up().await,
                2 => _ = self.convert().await,
                3 | 4 => match self.client.objects().delete_key(key(name)).await {
                    Err(error) if error.is_not_found() => {}
                    deleted => _ = excuse(self.plan, deleted),
                },
                _ => _ = excuse(self.plan, self.save(name).await),
            }
        }
    }

    /// Replaces a file after a backup, and mostly moves all files. Returns at any stage of the deletion of the old data.
    pub(crate) async fn age(&mut self) {
        until_done(async || self.back_up().await).await;
        excuse(self.plan, self.save(pick(&NAMES[COLD..])).await);
        self.client.close().await;
        // The backup that a move requests would hide a deletion that requests none.
        if !one_in(3) {
            until_done(async || self.convert().await).await;
        }
        sleep(up_to_ms(MOVE_MS)).await;
    }

    async fn save(&mut self, name: &str) -> Result<()> {
        let number = self.versions.len();
        let content = unique_bytes(FIRST_SIZE + number);
        let put = self
            .client
            .objects()
            .put_key(key(name), &content[..], NewKey::default())
            .await;
        let is_acknowledged = put.is_ok();
        trace::event(
            "saved",
            format_args!("version {number} as {name}: {is_acknowledged}"),
        );
        self.versions.push(Version {
            content,
            is_acknowledged,
            backed_up_at: None,
        });
        put.map(drop)
    }

    /// Changes the bucket between three copies and stripes.
    async fn convert(&mut self) -> Option<()> {
        let new = match self.is_striped {
            true => Redundancy::THREE,
            false => SCHEME.parse().expect("a scheme"),
        };
        let args = BucketArgs {
            volume_name: VOLUME.into(),
            bucket_name: BUCKET.into(),
            default_replication_config: Some(new.into()),
            ..Default::default()
        };
        // The OM also refuses a scheme while it cannot count enough datanodes.
        let changed = self.client.objects().set_bucket_property(args).await;
        changed
            .inspect_err(|error| record_failure(self.plan, error))
            .ok()?;
        self.is_striped = !self.is_striped;
        trace::event("conversion", format_args!("{new:?}"));
        Some(())
    }

    /// Asks any OM for a manual backup.
    async fn back_up(&mut self) -> Option<()> {
        let (config, om) = (self.client.config(), pick(&OMS));
        let channels = Channels::new(config.net.clone(), config.identity.clone());
        let mut service =
            BackupServiceClient::new(channels.get(&hosts::om_address(om)).expect("an address"));
        let request = CreateRequest {
            reason: Reason::Manual.into(),
        };
        let reply = timeout(BACKUP_DEADLINE, service.create(request))
            .await
            .ok()?;
        let reply = reply.inspect_err(|status| trace::event("failed backup", status.message()));
        let index = reply.ok()?.into_inner().index;
        trace::event("backup", format_args!("{om} at index {index}"));
        for version in self.versions.iter_mut().filter(|it| it.is_acknowledged) {
            version.backed_up_at.get_or_insert(index);
        }
        Some(())
    }

    /// Returns the backups of all OMs that have the first files, the oldest first.
    fn kept_backups(&self) -> ozone_backup::Result<Vec<(Series, Backup)>> {
        let mut kept = Vec::new();
        for series in Location::parse(BACKUP_DIR, &self.site)?
            .open()?
            .all_series()?
        {
            kept.extend(series.list()?.into_iter().map(|it| (series.clone(), it)));
        }
        for (_, backup) in &kept {
            assert_eq!(backup.info.damage, "", "a backup is damaged");
        }
        kept.retain(|(_, it)| Some(it.info.index) >= self.versions[0].backed_up_at);
        kept.sort_by_key(|(_, it)| (it.info.index, it.info.created_ms, it.info.member.clone()));
        // The journal keeps moves from the oldest backup of a present OM on. `backup list` marks those before it.
        let present = kept.last().map(|(_, it)| it.info.members.clone());
        let is_present = |id| present.as_ref().is_some_and(|all| all.contains(id));
        let first = kept
            .iter()
            .position(|(_, it)| it.info.members.first().is_some_and(is_present));
        Ok(kept.split_off(first.unwrap_or(0)))
    }

    /// Restores a kept backup in place of all `oms`. It must bring back each file that has not changed since, and the
    /// newest must bring back all its files, also those of the other workloads.
    pub(crate) async fn restore(&mut self, oms: &mut [Server], admin: &Admin) {
        let last = self.list().await;
        oms.iter_mut().for_each(Server::kill);
        let mut kept = self.kept_backups().expect("the backups are readable");
        let newest = kept.len() - 1;
        let chosen = pick(&[0, below(kept.len() as u64) as usize, newest]);
        let (series, backup) = kept.swap_remove(chosen);
        let (index, is_newest) = (backup.info.index, chosen == newest);
        trace::event(
            "restore",
            format_args!("backup {chosen} of 0 to {newest}, at index {index}"),
        );
        oms[0]
            .restore(series, backup)
            .expect("the backup is restored");
        oms[0].start();
        until_done(async || {
            self.client = Client::connect(network::client_config(WRITER, &self.site))
                .await
                .ok()?;
            self.client.objects().service_list().await.ok().map(drop)
        })
        .await;

        let mut expected = self.list().await;
        for (name, number) in &last {
            if self.versions[*number]
                .backed_up_at
                .is_some_and(|at| at <= index)
            {
                assert_eq!(expected.get(name), Some(number), "the version of {name}");
            }
        }
        expected.retain(|name, number| is_newest || last.get(name) == Some(&*number));
        if self.plan.has(Feature::Snapshots) {
            let paths = NAMES.map(|name| format!(".snapshot/{SNAPSHOT}/{name}"));
            expected.extend(paths.into_iter().zip(0_usize..));
        }
        let unreadable = admin.accept_losses(&self.client).await;
        assert!(
            !is_newest || unreadable == 0,
            "the newest backup has lost {unreadable} extents"
        );
        sleep(DELETION_TIME).await;
        for (name, number) in &expected {
            until_done(async || excuse(self.plan, self.check(name, *number).await)).await;
        }

        if is_newest {
            trace::event("restored newest backup", index);
        } else if Some(index) == self.versions[0].backed_up_at && !self.has_first_block() {
            trace::event("restored moved file", &self.first_block);
        }
    }

    fn has_first_block(&self) -> bool {
        !find(Path::new(ROOT_DIR), &|path| {
            path.ends_with(&self.first_block)
        })
        .is_empty()
    }

    async fn list(&self) -> Listing {
        let mut keys = Vec::new();
        until_done(async || {
            let listed = self
                .client
                .objects()
                .list_keys(VOLUME, BUCKET, &Page::default())
                .await;
            keys = excuse(self.plan, listed)?.0;
            Some(())
        })
        .await;
        keys.into_iter()
            .map(|it| (it.key_name, it.data_size as usize - FIRST_SIZE))
            .collect()
    }

    async fn check(&self, name: &str, number: usize) -> Result<()> {
        trace::event("read after a restore", name);
        let (info, reader) = self.client.objects().get_key(key(name)).await?;
        let found = reader.read(0, info.data_size as usize).await?;
        assert!(
            found == self.versions[number].content,
            "{name} differs from version {number}"
        );
        Ok(())
    }
}
