//! `ozone sh bucket`.

use clap::builder::EnumValueParser;
use clap::{Subcommand, ValueEnum};
use ozone_client::model::Redundancy;
use ozone_client::objects::{BucketName, Page};
use ozone_client::wire::bucket::gdpr_flag;
use ozone_client::wire::hdds::DefaultReplicationConfig;
use ozone_client::wire::om::ozone_obj::ObjectType;
use ozone_client::wire::om::{BucketArgs, BucketInfo, BucketLayoutProto, StorageTypeProto};
use ozone_client::wire::settings::{
    BucketSetting, Encryption, Journal, ObjectLock, SettingKind, TypedSetting, Versioning,
};
use serde::Serialize;

use crate::args::replication::{ReplicationOptions, ReplicationView};
use crate::args::usage::WithUsage;
use crate::error::{CliError, Result};
use crate::output::json::{Instant, Pairs, pairs};
use crate::output::{Listing, print_json, print_line};
use crate::sh::acl::AclCommand;
use crate::sh::clone::CloneBucket;
use crate::sh::conversion::{self, ConversionView};
use crate::sh::journal::{JournalOptions, JournalView};
use crate::sh::kept_files::{Retention, UndeleteView};
use crate::sh::lifecycle::LifecycleCommand;
use crate::sh::object_lock::{DefaultView, SetObjectLock};
use crate::sh::page::ListOptions;
use crate::sh::quota::{QuotaCommand, QuotaOptions};
use crate::sh::recursive::{RecursiveOptions, empty_bucket, is_link};
use crate::shell::Shell;

/// The list cache size of Ozone's Java client, which Ozone prints with every bucket.
const LIST_CACHE_SIZE: u32 = 1000;

/// Bucket commands.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum BucketCommand {
    /// Create a bucket
    Create(Create),
    /// Show a bucket as JSON
    Info(Target),
    /// List the buckets of a volume as JSON
    #[command(visible_alias = "ls")]
    List(List),
    /// Delete a bucket
    Delete(Delete),
    /// Create a writable bucket from a snapshot, without copying data
    Clone(CloneBucket),
    /// Create a symlink to another bucket
    Link(Link),
    /// Change the owner or the settings of a bucket
    Update {
        #[command(flatten)]
        target: Target,
        /// The new owner
        #[arg(short, long)]
        user: Option<String>,
        #[command(flatten)]
        journal: JournalOptions,
        /// Keep deleted and replaced files recoverable for this time, such as 7d; off also purges the files that are
        /// recoverable now
        #[arg(long, value_name = "DURATION|off")]
        undelete: Option<Retention>,
    },
    /// Enable or suspend versioning, which keeps the replaced and deleted keys of an object-store bucket
    SetVersioning {
        #[command(flatten)]
        target: Target,
        /// The new state of versioning. A suspended bucket keeps its existing versions
        #[arg(value_parser = ["enabled", "suspended"])]
        state: String,
    },
    /// Set the replication of a bucket, and convert its files in the background
    SetReplicationConfig {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        replication: ReplicationOptions,
        /// Print the progress until the existing files are converted
        #[arg(long)]
        wait: bool,
    },
    /// Choose the class of disks that stores a bucket, and move its files in the background
    SetStorageType {
        #[command(flatten)]
        target: Target,
        /// The class of disks
        #[arg(ignore_case = true)]
        storage_type: StorageType,
        /// Print the progress until the existing files are moved
        #[arg(long)]
        wait: bool,
    },
    /// Set the encryption key for the new files of a bucket
    SetEncryptionKey {
        #[command(flatten)]
        target: Target,
        /// Name of the encryption key
        #[arg(short, long, alias = "bucketkey")]
        key: String,
    },
    /// Enable object lock permanently, and set or remove the default retention
    SetObjectLock(SetObjectLock),
    /// Manage the rules that delete or convert keys when they reach an age
    #[command(subcommand)]
    Lifecycle(LifecycleCommand),
    #[command(flatten)]
    Quota(QuotaCommand),
    #[command(flatten)]
    Acl(AclCommand),
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Link {
    /// The bucket that the link points to: [o3://HOST[:PORT]/]VOLUME/BUCKET
    #[arg(value_name = "SOURCE")]
    source: String,
    /// The link: [o3://HOST[:PORT]/]VOLUME/BUCKET
    #[arg(value_name = "TARGET")]
    target: String,
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Delete {
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    options: RecursiveOptions,
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Target {
    /// [o3://HOST[:PORT]/]VOLUME/BUCKET
    #[arg(value_name = "URI")]
    uri: String,
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Create {
    #[command(flatten)]
    target: Target,
    /// Bucket layout
    #[arg(
        short,
        long,
        ignore_case = true,
        value_parser = WithUsage(EnumValueParser::<Layout>::new())
    )]
    layout: Option<Layout>,
    /// The class of disks that stores the bucket's files
    #[arg(
        long,
        ignore_case = true,
        default_value = "DISK",
        hide_default_value = true
    )]
    storage_type: StorageType,
    /// Encrypt the bucket at rest with this key (see `ozone admin encryption`)
    #[arg(short = 'k', long, value_name = "KEY")]
    bucketkey: Option<String>,
    /// Encrypt each key with a secret that is dropped when the key is deleted
    #[arg(short = 'g', long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    enforcegdpr: Option<bool>,
    /// Keep replaced and deleted keys as versions; needs --layout obs
    #[arg(long)]
    versioning: bool,
    /// Keep deleted and replaced files recoverable for this time (default: 1d), or off (see `ozone undelete`)
    #[arg(long, value_name = "DURATION")]
    undelete: Option<Retention>,
    /// Allow retention and legal holds. The default layout is then obs, for which versioning is enabled too
    #[arg(long)]
    object_lock: bool,
    /// Owner of the bucket (default: the current user)
    #[arg(short, long)]
    user: Option<String>,
    #[command(flatten)]
    replication: ReplicationOptions,
    #[command(flatten)]
    quota: QuotaOptions,
    #[command(flatten)]
    journal: JournalOptions,
    /// Print the new bucket as JSON
    #[arg(long)]
    verbose: bool,
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct List {
    /// [o3://HOST[:PORT]/]VOLUME
    #[arg(value_name = "URI")]
    uri: String,
    #[command(flatten)]
    options: ListOptions,
    /// Print only buckets that have snapshots
    #[arg(long)]
    has_snapshot: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Layout {
    #[value(name = "FILE_SYSTEM_OPTIMIZED", alias = "fso")]
    FileSystemOptimized,
    #[value(name = "OBJECT_STORE", alias = "obs")]
    ObjectStore,
    #[value(name = "LEGACY")]
    Legacy,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
#[value(rename_all = "UPPER")]
pub(crate) enum StorageType {
    Disk = StorageTypeProto::Disk as isize,
    Ssd = StorageTypeProto::Ssd as isize,
}

impl From<Layout> for BucketLayoutProto {
    fn from(layout: Layout) -> Self {
        match layout {
            Layout::FileSystemOptimized => Self::FileSystemOptimized,
            Layout::ObjectStore => Self::ObjectStore,
            Layout::Legacy => Self::Legacy,
        }
    }
}

impl BucketCommand {
    pub(crate) async fn run(self, shell: &Shell<'_>) -> Result<()> {
        match self {
            Self::Create(create) => create.run(shell).await,
            Self::Info(target) => target.info(shell).await,
            Self::List(list) => list.run(shell).await,
            Self::Delete(delete) => delete.run(shell).await,
            Self::Clone(clone) => clone.run(shell).await,
            Self::Link(link) => link.run(shell).await,
            Self::Update {
                target,
                user,
                journal,
                undelete,
            } => {
                journal.update(&target.uri, shell).await?;
                if let Some(retention) = undelete {
                    target.set_undelete(retention, shell).await?;
                }
                target.set_owner(user, shell).await
            }
            Self::SetReplicationConfig {
                target,
                replication,
                wait,
            } => target.set_replication(&replication, wait, shell).await,
            Self::SetStorageType {
                target,
                storage_type,
                wait,
            } => {
                let args = BucketArgs {
                    storage_type: Some(storage_type as i32),
                    ..Default::default()
                };
                target.convert(args, wait, shell).await
            }
            Self::SetEncryptionKey { target, key } => target.set_encryption_key(key, shell).await,
            Self::SetVersioning { target, state } => {
                let enabled = state == "enabled";
                target.set(Versioning { enabled }, shell).await
            }
            Self::SetObjectLock(set) => set.run(shell).await,
            Self::Lifecycle(command) => command.run(shell).await,
            Self::Acl(acl) => acl.run(shell, ObjectType::Bucket).await,
            Self::Quota(quota) => quota.run(shell, |it| it.bucket().map(drop)).await,
        }
    }
}

impl Create {
    async fn run(self, shell: &Shell<'_>) -> Result<()> {
        let address = shell.address(&self.target.uri).await?;
        let (volume, bucket) = address.bucket()?;
        let replication = self.replication.explicit()?;
        let (space, namespace) = (self.quota.space()?, self.quota.namespace()?);
        let client = shell.client(&address).await?;
        let user = &client.caller().user;
        let gdpr = self.enforcegdpr == Some(true);
        let mut info = BucketInfo {
            metadata: Vec::from_iter(gdpr.then(gdpr_flag)),
            settings: Vec::from_iter(self.bucketkey.map(|key| Encryption::named(key).into())),
            is_version_enabled: self.versioning,
            volume_name: volume.to_owned(),
            bucket_name: bucket.to_owned(),
            storage_type: self.storage_type as i32,
            // The backup tools of S3 remove their lock files, which takes delete markers.
            bucket_layout: self
                .layout
                .or(self.object_lock.then_some(Layout::ObjectStore))
                .map(|l| BucketLayoutProto::from(l).into()),
            owner: Some(self.user.unwrap_or_else(|| user.clone())),
            quota_in_bytes: Some(space.unwrap_or(-1)),
            quota_in_namespace: Some(namespace.unwrap_or(-1)),
            default_replication_config: replication.map(Into::into),
            ..Default::default()
        };
        if self.object_lock {
            info.settings.push(ObjectLock::default().into());
        }
        info.settings
            .extend(self.journal.over(None, gdpr).map(BucketSetting::from));
        info.without_undelete = self.undelete.map(|it| it.0.is_none());
        info.settings
            .extend(self.undelete.and_then(|it| it.0).map(Into::into));
        client.objects().create_bucket_with(info).await?;
        match self.verbose {
            true => self.target.info(shell).await,
            false => Ok(()),
        }
    }
}

impl Link {
    async fn run(self, shell: &Shell<'_>) -> Result<()> {
        let target = shell.address(&self.target).await?;
        let source = shell.address_beside(&self.source, &target).await?;
        let (source_volume, source_bucket) = source.bucket()?;
        let (volume, bucket) = target.bucket()?;
        let client = shell.client(&target).await?;
        let info = BucketInfo {
            volume_name: volume.to_owned(),
            bucket_name: bucket.to_owned(),
            storage_type: StorageTypeProto::Disk.into(),
            owner: Some(client.caller().user.clone()),
            source_volume: Some(source_volume.to_owned()),
            source_bucket: Some(source_bucket.to_owned()),
            ..Default::default()
        };
        Ok(client.objects().create_bucket_with(info).await?)
    }
}

impl Target {
    /// Applies `args` to this bucket. Returns false if it has the requested owner already.
    async fn change(&self, mut args: BucketArgs, shell: &Shell<'_>) -> Result<bool> {
        let address = shell.address(&self.uri).await?;
        let (volume, bucket) = address.bucket()?;
        (args.volume_name, args.bucket_name) = (volume.to_owned(), bucket.to_owned());
        Ok(shell
            .client(&address)
            .await?
            .objects()
            .set_bucket_property(args)
            .await?)
    }

    async fn set_owner(self, owner: Option<String>, shell: &Shell<'_>) -> Result<()> {
        if let Some(owner) = owner {
            let args = BucketArgs {
                owner_name: Some(owner.clone()),
                ..Default::default()
            };
            if !self.change(args, shell).await? {
                let address = shell.address(&self.uri).await?;
                let (volume, bucket) = address.bucket()?;
                print_line(&format!(
                    "Bucket '{volume}/{bucket}' owner is already '{owner}'. Unchanged."
                ))
                .await?;
            }
        }
        self.info(shell).await
    }

    async fn set(self, setting: impl TypedSetting, shell: &Shell<'_>) -> Result<()> {
        let address = shell.address(&self.uri).await?;
        let (volume, bucket) = address.bucket()?;
        let objects = shell.client(&address).await?.objects();
        Ok(objects.set_bucket_setting(volume, bucket, setting).await?)
    }

    async fn set_undelete(&self, Retention(value): Retention, shell: &Shell<'_>) -> Result<()> {
        let address = shell.address(&self.uri).await?;
        let (volume, bucket) = address.bucket()?;
        let objects = shell.client(&address).await?.objects();
        let (kind, value) = (SettingKind::Undelete, value.map(Into::into));
        Ok(objects
            .change_bucket_setting(volume, bucket, kind, value)
            .await?)
    }

    async fn set_encryption_key(self, key: String, shell: &Shell<'_>) -> Result<()> {
        let address = shell.address(&self.uri).await?;
        let (volume, bucket) = address.bucket()?;
        let objects = shell.client(&address).await?.objects();
        Ok(objects.set_encryption_key(volume, bucket, &key).await?)
    }

    async fn set_replication(
        self,
        options: &ReplicationOptions,
        wait: bool,
        shell: &Shell<'_>,
    ) -> Result<()> {
        let missing =
            || CliError::Argument("Replication type and config must be specified.".to_owned());
        let args = BucketArgs {
            default_replication_config: Some(DefaultReplicationConfig::from(
                options.explicit()?.ok_or_else(missing)?,
            )),
            ..Default::default()
        };
        self.convert(args, wait, shell).await
    }

    async fn convert(self, args: BucketArgs, wait: bool, shell: &Shell<'_>) -> Result<()> {
        self.change(args, shell).await?;
        if wait {
            let address = shell.address(&self.uri).await?;
            let (volume, bucket) = address.bucket()?;
            conversion::wait(shell.client(&address).await?.objects(), volume, bucket).await?;
        }
        Ok(())
    }

    async fn info(self, shell: &Shell<'_>) -> Result<()> {
        let address = shell.address(&self.uri).await?;
        let (volume, bucket) = address.bucket()?;
        let objects = shell.client(&address).await?.objects();
        let info = objects.info_bucket(volume, bucket).await?;
        print_json(&BucketView::from(info)).await
    }
}

impl Delete {
    async fn run(self, shell: &Shell<'_>) -> Result<()> {
        let address = shell.address(&self.target.uri).await?;
        let (volume, bucket) = address.bucket()?;
        let Some(recursive) = self.options.confirm("bucket").await? else {
            return Ok(());
        };
        let objects = shell.client(&address).await?.objects();
        // Deleting a link must not empty its source bucket.
        if recursive && !is_link(&objects.info_bucket(volume, bucket).await?) {
            empty_bucket(objects, volume, bucket).await?;
        }
        objects.delete_bucket(volume, bucket).await?;
        print_line(&format!("Bucket {bucket} is deleted")).await
    }
}

impl List {
    async fn run(self, shell: &Shell<'_>) -> Result<()> {
        let address = shell.address(&self.uri).await?;
        let volume = address.volume()?;
        let mut pages = self.options.pages()?;
        let objects = shell.client(&address).await?.objects();
        let mut listing = Listing::default();
        while let Some(page) = pages.next() {
            let all = objects.list_buckets(volume, &page).await?;
            let (last, mut buckets) = (all.last().map(|b| b.bucket_name.clone()), Vec::new());
            for info in all {
                let (bucket, first) = (
                    info.bucket_name.as_str(),
                    Page {
                        limit: 1,
                        ..Page::default()
                    },
                );
                let of = BucketName { volume, bucket };
                if !self.has_snapshot
                    || (info.source_bucket.is_none()
                        && !objects.list_snapshots(of, &first).await?.is_empty())
                {
                    buckets.push(info);
                }
            }
            pages.advance(buckets.len(), last.as_deref());
            listing
                .print(buckets.into_iter().map(BucketView::from))
                .await?;
        }
        listing.end().await
    }
}

/// A bucket as JSON. A link shows its source instead of usage and settings.
#[derive(Debug, Serialize)]
#[serde(untagged)]
enum BucketView {
    Link(LinkView),
    Bucket(Box<FullView>),
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct LinkView {
    volume_name: String,
    name: String,
    source_volume: String,
    source_bucket: String,
    creation_time: Instant,
    modification_time: Instant,
    owner: Option<String>,
    link: bool,
}

/// Quotas: -1 for none.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct FullView {
    metadata: Pairs,
    volume_name: String,
    name: String,
    storage_type: &'static str,
    versioning: bool,
    list_cache_size: u32,
    used_bytes: u64,
    used_namespace: u64,
    creation_time: Instant,
    modification_time: Instant,
    #[serde(skip_serializing_if = "Option::is_none")]
    encryption_key_name: Option<String>,
    source_path_exist: bool,
    quota_in_bytes: i64,
    quota_in_namespace: i64,
    bucket_layout: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    owner: Option<String>,
    pending_delete_bytes: u64,
    pending_delete_namespace: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    replication_config: Option<ReplicationView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    conversion: Option<ConversionView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    object_lock: Option<DefaultView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    journal: Option<JournalView>,
    #[serde(skip_serializing_if = "Option::is_none")]
    undelete: Option<UndeleteView>,
    link: bool,
}

impl From<BucketInfo> for BucketView {
    fn from(info: BucketInfo) -> Self {
        let (created, modified) = (info.creation_time(), info.modification_time());
        match (info.source_volume.clone(), info.source_bucket.clone()) {
            (Some(source_volume), Some(source_bucket)) => Self::Link(LinkView {
                volume_name: info.volume_name,
                name: info.bucket_name,
                source_volume,
                source_bucket,
                creation_time: Instant(created),
                modification_time: Instant(modified),
                owner: info.owner,
                link: true,
            }),
            _ => Self::Bucket(Box::new(FullView::from(info))),
        }
    }
}

impl From<BucketInfo> for FullView {
    fn from(info: BucketInfo) -> Self {
        let replication = info.default_replication_config.as_ref();
        Self {
            storage_type: info.storage_type().as_str_name(),
            versioning: info.is_version_enabled,
            encryption_key_name: Encryption::find(&info.settings).map(|it| it.key_name.clone()),
            list_cache_size: LIST_CACHE_SIZE,
            used_bytes: info.used_bytes(),
            used_namespace: info.used_namespace(),
            creation_time: Instant(info.creation_time()),
            modification_time: Instant(info.modification_time()),
            source_path_exist: true,
            quota_in_bytes: info.quota_in_bytes(),
            quota_in_namespace: info.quota_in_namespace(),
            bucket_layout: info.bucket_layout().as_str_name(),
            pending_delete_bytes: info.snapshot_used_bytes(),
            pending_delete_namespace: info.snapshot_used_namespace(),
            replication_config: replication
                .map(|r| ReplicationView::new(Redundancy::of_default(r))),
            conversion: info.conversion.as_deref().map(Into::into),
            object_lock: ObjectLock::find(&info.settings).map(Into::into),
            journal: Journal::find(&info.settings).map(Into::into),
            undelete: UndeleteView::of(&info),
            link: false,
            metadata: pairs(info.metadata),
            volume_name: info.volume_name,
            name: info.bucket_name,
            owner: info.owner,
        }
    }
}

#[cfg(test)]
mod tests {
    use ozone_client::wire::hdds::{ReplicationFactor, ReplicationType};

    use super::*;
    use crate::output::json::pretty;

    fn bucket() -> BucketInfo {
        BucketInfo {
            volume_name: "vol1".to_owned(),
            bucket_name: "bucket1".to_owned(),
            storage_type: StorageTypeProto::Disk.into(),
            creation_time: Some(1_595_939_510_112),
            modification_time: Some(1_595_939_510_112),
            quota_in_bytes: Some(-1),
            quota_in_namespace: Some(-1),
            bucket_layout: Some(BucketLayoutProto::FileSystemOptimized.into()),
            owner: Some("bilbo".to_owned()),
            ..Default::default()
        }
    }

    fn text(info: BucketInfo) -> String {
        pretty(&BucketView::from(info)).unwrap()
    }

    #[test]
    fn a_bucket_has_ozones_fields_in_ozones_order() {
        let expected = r#"{
  "metadata" : { },
  "volumeName" : "vol1",
  "name" : "bucket1",
  "storageType" : "DISK",
  "versioning" : false,
  "listCacheSize" : 1000,
  "usedBytes" : 0,
  "usedNamespace" : 0,
  "creationTime" : "2020-07-28T12:31:50.112Z",
  "modificationTime" : "2020-07-28T12:31:50.112Z",
  "sourcePathExist" : true,
  "quotaInBytes" : -1,
  "quotaInNamespace" : -1,
  "bucketLayout" : "FILE_SYSTEM_OPTIMIZED",
  "owner" : "bilbo",
  "pendingDeleteBytes" : 0,
  "pendingDeleteNamespace" : 0,
  "link" : false
}"#;
        assert_eq!(text(bucket()), expected);
    }

    #[test]
    fn a_bucket_with_its_own_replication_shows_it() {
        let info = BucketInfo {
            default_replication_config: Some(DefaultReplicationConfig {
                r#type: ReplicationType::Ratis.into(),
                factor: Some(ReplicationFactor::One.into()),
                ec_replication_config: None,
            }),
            ..bucket()
        };
        let expected = r#"  "replicationConfig" : {
    "replicationFactor" : "ONE",
    "requiredNodes" : 1,
    "minimumNodes" : 1,
    "replicationType" : "RATIS"
  },
  "link" : false
}"#;
        assert!(text(info).ends_with(expected));
    }

    #[test]
    fn a_link_shows_its_source_and_no_metadata() {
        let info = BucketInfo {
            source_volume: Some("vol2".to_owned()),
            source_bucket: Some("bucket2".to_owned()),
            ..bucket()
        };
        let text = text(info);
        assert!(text.contains(r#""sourceBucket" : "bucket2""#), "{text}");
        assert!(text.contains(r#""link" : true"#), "{text}");
        assert!(!text.contains("metadata"), "{text}");
    }
}
