//! CreateBucket: a bucket, or a link to one.

use std::collections::BTreeSet;

use ozone_common::names;
use ozone_model::NativeAcl;
use ozone_om_schema::{BucketIdKey, BucketKey, VolumeKey};
use ozone_proto::bucket::gdpr_flag;
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::{Accounting, BucketRow, InodeKind, InodeRow, Replication, VolumeRow};
use ozone_proto::om::{BucketLayoutProto, CreateBucketRequest, CreateBucketResponse, Status};
use ozone_proto::settings::{BucketSetting, Encryption, ObjectLock, TypedSetting, Versioning};

use super::settings;
use crate::access::rights::{Access, Right};
use crate::access::{identities, new_objects};
use crate::error::{OmError, Result, refuse};
use crate::ops::operation::{
    Inputs, LeaseEffects, Operation, Plan, Prepare, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::ops::volume::create::container_inode;
use crate::state::apply::Apply;
use crate::state::limits;
use crate::state::namespace::{self, ROW_VERSION, Slot};
use crate::state::redundancy::{RequestedRedundancy, requested_class};
use crate::state::target::Target;
use crate::state::usage::{limits as quotas, users};
use crate::store::layout_version::Feature;
use crate::tables;

/// The properties of a new bucket.
pub struct NewBucket {
    pub name: String,
    pub owner: String,
    pub layout: BucketLayoutProto,
    /// Whether its blocks are encrypted.
    pub gdpr: bool,
    /// `None` selects the cluster's default.
    pub replication: Option<Replication>,
    pub ssd: bool,
    /// Whether it keeps deleted files for the cluster's default time. A GDPR bucket never does.
    pub default_undelete: bool,
    /// -1 for no quota.
    pub quota_bytes: i64,
    /// -1 for no quota.
    pub quota_namespace: i64,
}

impl Operation for CreateBucketRequest {
    type Reply = CreateBucketResponse;
    const VERB: Verb = Verb {
        effects: LeaseEffects::GLOBAL,
        ..Verb::write(Access::Right(Right::Create), RowBound::Few, Space::Takes)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        let info = &self.bucket_info;
        targets.add(Target::BucketMetadata(&info.volume_name, &info.bucket_name));
    }

    fn plan(&self) -> Plan {
        let kinds = self.bucket_info.settings.iter().map(|it| it.kind());
        let layouts = kinds.map(settings::since_layout);
        Plan {
            since_layout: layouts.fold(Self::VERB.since_layout, Ord::max),
            ..Self::VERB.plan()
        }
    }

    fn inputs(&mut self) -> Inputs<'_> {
        Inputs::Bucket(&mut self.bucket_info)
    }
}

impl WriteOperation for CreateBucketRequest {
    fn validate(&self) -> Result<()> {
        let info = &self.bucket_info;
        let kinds: BTreeSet<_> = info.settings.iter().map(|it| it.kind()).collect();
        if kinds.len() < info.settings.len() {
            return Err(refuse::invalid("a bucket has one setting of each kind"));
        }
        if !kinds.is_empty() && !info.source_bucket().is_empty() {
            return Err(refuse::invalid("a link has the settings of its source"));
        }
        limits::check_label(self.bucket_info.owner())
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        if self.bucket_info.default_replication_config.is_none()
            && self.bucket_info.source_bucket().is_empty()
        {
            ctx.leader.check_default_scheme().await?;
        }
        if requested_class(self.bucket_info.storage_type)?.is_ssd() {
            ctx.leader.check_classes()?;
        }
        if let Some(key) = self.bucket_info.beinfo.take() {
            self.bucket_info
                .settings
                .push(Encryption::named(key.key_name).into());
            self.validate()?;
        }
        let info = &mut self.bucket_info;
        if info.prefers_default_acl.take() == Some(true) {
            let key = VolumeKey::new(&info.volume_name);
            let volume = ctx
                .leader
                .read_cached(move |rows| tables::VOLUME.get(rows, &key));
            let inode = Box::pin(volume).await?.and_then(|it| it.inode);
            let entries = inode.unwrap_or_default().native_acl();
            if entries.iter().any(|entry| entry.is_default) {
                info.exact_acl = None;
            }
        }
        // The leader decides, because the members may be configured differently.
        info.bucket_layout
            .get_or_insert(ctx.leader.default_bucket_layout.into());
        // Ozone's clients know only this flag.
        if info.is_version_enabled
            && info.source_bucket.is_none()
            && Versioning::find(&info.settings).is_none()
        {
            info.settings.insert(0, Versioning { enabled: true }.into());
        }
        for value in &mut self.bucket_info.settings {
            settings::prepare(value, &self.bucket_info.bucket_name, ctx).await?;
        }
        Ok(())
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        apply(self, ctx)
    }
}

pub fn apply(request: &CreateBucketRequest, apply: &mut Apply<'_>) -> Result<CreateBucketResponse> {
    let info = &request.bucket_info;
    let volume = namespace::volume(apply, &info.volume_name)?;
    let owner = info
        .owner
        .clone()
        .unwrap_or_else(|| apply.command.caller.user.clone());
    if !info.source_bucket().is_empty() || !info.source_volume().is_empty() {
        let source = (info.source_volume(), info.source_bucket());
        link(apply, volume, (&info.bucket_name, owner), source)?;
        return Ok(CreateBucketResponse {});
    }
    let layout = info
        .bucket_layout
        .map_or(BucketLayoutProto::FileSystemOptimized, |_| {
            info.bucket_layout()
        });
    let quota = |q: Option<i64>| q.filter(|q| *q > 0).unwrap_or(-1);
    let new = NewBucket {
        name: info.bucket_name.clone(),
        owner,
        layout,
        gdpr: info.metadata.contains(&gdpr_flag()),
        replication: info
            .default_replication_config
            .as_ref()
            .map(RequestedRedundancy::of_bucket)
            .map(RequestedRedundancy::to_row)
            .transpose()?,
        ssd: apply.command.layout.has(Feature::DiskClasses)
            && requested_class(info.storage_type).is_ok_and(|it| it.is_ssd()),
        default_undelete: !info.without_undelete(),
        quota_bytes: quota(info.quota_in_bytes),
        quota_namespace: quota(info.quota_in_namespace),
    };
    let parent = volume.inode.clone().unwrap_or_default();
    let mut row = create(apply, volume, new)?;
    new_objects::init_container(apply, &mut row, &parent, &info.acls)?;
    if info.exact_acl() {
        new_objects::set_exact(apply, &mut row, &new_objects::entries(&info.acls))?;
    }
    let slot = Slot::Bucket {
        volume: info.volume_name.clone(),
        bucket: info.bucket_name.clone(),
    };
    apply.store_unchanged(&slot, &row)?;
    let needs_versions = ObjectLock::find(&info.settings).is_some()
        && namespace::root_of(apply, &info.volume_name, &info.bucket_name)?.is_object_store();
    let implied = needs_versions.then(|| BucketSetting::from(Versioning { enabled: true }));
    for value in implied.iter().chain(&info.settings) {
        let bucket = namespace::bucket(apply, &info.volume_name, &info.bucket_name)?;
        settings::change(apply, bucket, value.kind(), Some(value))?;
    }
    Ok(CreateBucketResponse {})
}

/// Creates a bucket and returns its inode.
pub fn create(apply: &mut Apply<'_>, volume: VolumeRow, new: NewBucket) -> Result<InodeRow> {
    check_name(apply, &volume, &new.name)?;
    check_unshared(apply, &volume.name, &new.name)?;
    let mut row = container_inode(apply)?;
    if new.layout == BucketLayoutProto::ObjectStore {
        row.object_id = BucketId(row.object_id).with_object_store().0;
    }
    if new.gdpr {
        row.object_id = BucketId(row.object_id).with_gdpr().0;
    }
    let volume_id = volume.inode.as_ref().map_or(0, |i| i.object_id);
    let mut bucket = BucketRow {
        version: ROW_VERSION,
        inode: Some(row.clone()),
        name: new.name,
        volume: volume.name.clone(),
        volume_id,
        owner: new.owner,
        // LEGACY is stored as a tree, and so serves keys and files, as in Ozone with ozone.om.enable.filesystem.paths.
        layout: new.layout as u32,
        quota_bytes: new.quota_bytes,
        quota_namespace: new.quota_namespace,
        used_bytes: 0,
        used_namespace: 0,
        replication: new.replication,
        ssd: new.ssd,
        undelete: (apply.command.default_undelete).filter(|_| new.default_undelete && !new.gdpr),
        accounting: Some(Accounting {
            counted: true,
            owners_counted: true,
            links_counted: true,
            ..Default::default()
        }),
        ..Default::default()
    };
    users::add(apply, &mut bucket)?;
    insert(apply, volume.clone(), &bucket)?;
    let unlimited =
        "Bucket space quota in this volume should be set as volume space quota is already set.";
    quotas::check_volume_space(apply, &volume, unlimited)?;
    Ok(row)
}

/// Creates a bucket link. Its source need not exist yet.
fn link(
    apply: &mut Apply<'_>,
    volume: VolumeRow,
    (name, owner): (&str, String),
    (source_volume, source_bucket): (&str, &str),
) -> Result<()> {
    names::validate_volume_name(source_volume, true)
        .map_err(|e| OmError::refused(Status::InvalidVolumeName, e.to_string()))?;
    names::validate_bucket_name(source_bucket, true)
        .map_err(|e| OmError::refused(Status::InvalidBucketName, e.to_string()))?;
    check_name(apply, &volume, name)?;
    let target = format!("../{source_volume}/{source_bucket}");
    // A mount shows the link as an ordinary symbolic link.
    let row = InodeRow {
        kind: InodeKind::Symlink.into(),
        mode: 0o777,
        nlink: 1,
        size: target.len() as u64,
        symlink_target: target.into(),
        ..container_inode(apply)?
    };
    let bucket = BucketRow {
        version: ROW_VERSION,
        inode: Some(row),
        name: name.to_owned(),
        volume: volume.name.clone(),
        volume_id: volume.inode.as_ref().map_or(0, |i| i.object_id),
        owner,
        layout: BucketLayoutProto::FileSystemOptimized as u32,
        quota_bytes: -1,
        quota_namespace: -1,
        source_volume: source_volume.to_owned(),
        source_bucket: source_bucket.to_owned(),
        ..Default::default()
    };
    insert(apply, volume, &bucket)
}

/// Refuses a bucket name that is invalid or already in use.
fn check_name(apply: &Apply<'_>, volume: &VolumeRow, name: &str) -> Result<()> {
    names::validate_bucket_name(name, true)
        .map_err(|e| OmError::refused(Status::InvalidBucketName, e.to_string()))?;
    let key = BucketKey::new(&volume.name, name);
    match tables::BUCKET.get(apply, &key)? {
        None => Ok(()),
        Some(bucket) if bucket.hidden => Err(OmError::refused(
            Status::BucketAlreadyExists,
            format!("Bucket {name} is an unfinished clone: wait for it, or delete it"),
        )),
        Some(_) => Err(OmError::refused(
            Status::BucketAlreadyExists,
            "Bucket already exist",
        )),
    }
}

/// Refuses the name of a deleted bucket while the policy of `ozone group add --bucket` would open the new one to the old team.
fn check_unshared(apply: &Apply<'_>, volume: &str, name: &str) -> Result<()> {
    let (policy, keys) = (format!("share-{name}"), format!("{name}/*"));
    let row = identities::policy(apply, &policy)?;
    let row = row.filter(|it| it.volume == volume && it.attachments > 0);
    let statements = row.and_then(|it| it.policy).unwrap_or_default().statements;
    if statements
        .iter()
        .any(|it| !it.deny && it.resources.contains(&keys))
    {
        return Err(refuse::invalid(format!(
            "the policy {policy} still shares the name {name}: choose another, or let an administrator run `ozone policy detach`"
        )));
    }
    Ok(())
}

/// Inserts a bucket or a link into its volume.
fn insert(apply: &mut Apply<'_>, volume: VolumeRow, bucket: &BucketRow) -> Result<()> {
    quotas::check_volume_names(&volume)?;
    apply.put_bucket(&BucketRow {
        is_indexed: bucket.id().is_object_store() && apply.command.layout.has(Feature::PrefixIndex),
        indexed_key: Default::default(),
        ..bucket.clone()
    });
    apply.put(
        tables::BUCKET_ID,
        &BucketIdKey::of_row(bucket),
        &BucketKey::of_row(bucket),
    );
    let dir = namespace::inside_volume(bucket.volume_id);
    namespace::locations::set(apply, bucket.id().root(), &dir, bucket.name.as_bytes());
    apply.name_changed(&dir, bucket.name.as_bytes());
    adjust_bucket_count(apply, volume, bucket, 1)
}

/// Adds `change` to the volume's bucket count. A bucket link is no directory, so it leaves `nlink` unchanged.
pub fn adjust_bucket_count(
    apply: &mut Apply<'_>,
    mut volume: VolumeRow,
    bucket: &BucketRow,
    change: i32,
) -> Result<()> {
    volume.used_namespace = apply.adjust("bucket count", volume.used_namespace, change.into());
    apply.put_volume(&volume);
    let mut inode = volume.inode.unwrap_or_default();
    if !namespace::is_link(bucket) {
        apply.adjust_nlink(&mut inode, change);
    }
    inode.mtime_ns = apply.time_ns;
    inode.ctime_ns = apply.time_ns;
    apply.store(&Slot::Volume(volume.name), &inode)
}
