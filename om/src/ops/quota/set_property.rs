//! SetVolumeProperty, SetBucketProperty and SetDirectoryQuota: owners, quotas, the default replication and the class.
//!
//! A new quota recalls all buffered changes, and takes two commands. LimitBucket makes mounts stop buffering without a
//! reservation. The request itself then sets the limits, so no acknowledged write is refused (docs/guide/quotas.md).

use std::sync::LazyLock;

use ozone_model::BucketQuota;
use ozone_om_schema::InodeKey;
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{
    BucketRow, Change, DirRef, LimitBucketRequest, LimitBucketResponse, LocationRow, Quota,
    QuotaMode, SetDirectoryQuotaRequest, SetDirectoryQuotaResponse, Usage,
};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{
    BucketArgs, SetBucketPropertyRequest, SetBucketPropertyResponse, SetVolumePropertyRequest,
    SetVolumePropertyResponse, Status,
};

use crate::access::rights::Access;
use crate::error::{OmError, Result, refuse};
use crate::ops::operation::{
    Inputs, LeaseEffects, Operation, Plan, Prepare, Rights, RowBound, Services, Space, Targets,
    Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::assignment;
use crate::state::journal;
use crate::state::limits;
use crate::state::namespace::{self, implied, key_path};
use crate::state::redundancy::{RequestedRedundancy, requested_class};
use crate::state::target::Target;
use crate::state::usage::{boundaries, held, limits as quotas, scopes, users};
use crate::store::rows::Rows;
use crate::tables;

/// Ozone's fields are unsigned, with 2^64-1 for no quota.
fn requested(space: Option<u64>, names: Option<u64>) -> [Option<i64>; 2] {
    [space, names].map(|limit| limit.map(u64::cast_signed))
}

impl Operation for SetVolumePropertyRequest {
    type Reply = SetVolumePropertyResponse;
    const VERB: Verb = Verb {
        effects: LeaseEffects::GLOBAL,
        ..Verb::write(Access::Admin, RowBound::Limited, Space::Frees)
    };

    fn rights(&self) -> Rights<'_> {
        Rights {
            // The console and HttpFS set the quotas of volumes.
            services: match self.owner_name {
                None => Services::Both,
                Some(_) => Services::ByAccess,
            },
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Volume(&self.volume_name));
    }

    fn inputs(&mut self) -> Inputs<'_> {
        Inputs::Properties {
            owner: self.owner_name.as_deref(),
            replication: None,
        }
    }
}

impl WriteOperation for SetVolumePropertyRequest {
    fn validate(&self) -> Result<()> {
        limits::check_label(self.owner_name())
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let old = namespace::volume(apply, &self.volume_name)?;
        let mut volume = old.clone();
        let used = Usage {
            names: volume.used_namespace.cast_signed(),
            ..Usage::default()
        };
        let quota = Quota::from_signed(volume.quota_bytes, volume.quota_namespace);
        let wanted = requested(self.quota_in_bytes, self.quota_in_namespace);
        (volume.quota_bytes, volume.quota_namespace) =
            quotas::changed("volume", quota, used, wanted)?.to_signed();
        if self.quota_in_bytes.is_some() {
            let unlimited = "Can not set volume space quota on volume as some of buckets in this volume have no quota set.";
            quotas::check_volume_space(apply, &volume, unlimited)?;
        }
        volume.owner = self.owner_name.clone().unwrap_or(volume.owner);
        apply.put_volume(&volume);
        set_owner_uid(apply, namespace::volume_inode(volume.clone()))?;
        Ok(SetVolumePropertyResponse {
            response: Some(volume != old),
        })
    }
}

/// A request without arguments names no bucket, and is refused for that.
fn args_of(request: &SetBucketPropertyRequest) -> &BucketArgs {
    static NONE: LazyLock<BucketArgs> = LazyLock::new(BucketArgs::default);
    request.bucket_args.as_ref().unwrap_or(&NONE)
}

impl Operation for SetBucketPropertyRequest {
    type Reply = SetBucketPropertyResponse;
    const VERB: Verb = Verb::write(Access::ByMessage, RowBound::Limited, Space::Frees);

    fn rights(&self) -> Rights<'_> {
        // A bucket's owner must not lift the quota that the volume's owner has set.
        let args = args_of(self);
        let volume = &args.volume_name;
        Rights {
            access: match (
                args.quota_in_bytes,
                args.quota_in_namespace,
                &args.owner_name,
            ) {
                (None, None, None) => Access::BucketOwner {
                    volume,
                    bucket: &args.bucket_name,
                    action: "change their replication",
                },
                _ => Access::VolumeOwner {
                    volume,
                    action: "change the quotas and owners of their buckets",
                },
            },
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        let args = args_of(self);
        targets.add(Target::Bucket(&args.volume_name, &args.bucket_name));
    }

    fn plan(&self) -> Plan {
        Plan {
            effects: match args_of(self).owner_name {
                Some(_) => LeaseEffects::GLOBAL,
                None => LeaseEffects::METADATA,
            },
            ..Self::VERB.plan()
        }
    }

    fn inputs(&mut self) -> Inputs<'_> {
        let args = args_of(self);
        Inputs::Properties {
            owner: args.owner_name.as_deref(),
            replication: args.default_replication_config.as_ref(),
        }
    }
}

impl WriteOperation for SetBucketPropertyRequest {
    fn validate(&self) -> Result<()> {
        limits::check_label(args_of(self).owner_name())
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        let args = args_of(self);
        let wanted = requested(args.quota_in_bytes, args.quota_in_namespace);
        if let Some(storage_type) = args.storage_type {
            requested_class(storage_type)?;
            ctx.leader.check_classes()?;
        }
        // A request that will be refused must not slow down the bucket's mounts.
        let (volume, name) = (args.volume_name.clone(), args.bucket_name.clone());
        let (owner, is_admin) = (args.owner_name.clone(), ctx.is_admin().await?);
        let check = move |rows: &crate::store::Store| {
            let bucket = not_a_link(rows, &volume, &name)?;
            quotas::changed("bucket", bucket.quota(), bucket.usage(), wanted)?;
            match owner.as_deref().filter(|it| *it != bucket.owner) {
                Some(owner) => check_transfer(rows, &bucket, owner, is_admin),
                None => Ok(false),
            }
        };
        let adds_limit = ctx.leader.read(check).await? || sets_limit(wanted);
        let names = (&*args.volume_name, &*args.bucket_name);
        limit_bucket(ctx, names, adds_limit, QuotaMode::Bucket).await
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let args = args_of(self);
        let mut bucket = not_a_link(apply, &args.volume_name, &args.bucket_name)?;
        let wanted = requested(args.quota_in_bytes, args.quota_in_namespace);
        if bucket.uploads().next().is_some() {
            quotas::drop_ended_reservations(apply, &mut bucket)?;
        }
        let quota = quotas::changed(
            "bucket",
            bucket.quota(),
            bucket.usage_with_uploads(),
            wanted,
        )?;
        check_mode(&bucket, sets_limit(wanted), QuotaMode::Bucket)?;
        (bucket.quota_bytes, bucket.quota_namespace) = quota.to_signed();
        let is_new_owner = args
            .owner_name
            .as_ref()
            .is_none_or(|it| *it != bucket.owner);
        if let Some(owner) = &args.owner_name {
            users::set_owner(apply, &mut bucket, owner)?;
            if is_new_owner {
                journal::record_bucket_rights(apply, &bucket)?;
            }
        }
        quotas::update_mode(&mut bucket, 0);
        held::recount(apply, &bucket)?;
        if let Some(config) = &args_of(self).default_replication_config {
            bucket.replication = Some(RequestedRedundancy::of_bucket(config).to_row()?);
            assignment::change_redundancy(apply, &bucket)?;
        }
        if let Some(storage_type) = args.storage_type {
            bucket.ssd = requested_class(storage_type)?.is_ssd();
            assignment::change_class(apply, &bucket)?;
        }
        apply.put_bucket(&bucket);
        set_owner_uid(apply, namespace::bucket_inode(bucket.clone()))?;
        if args.quota_in_bytes.is_some() {
            let unlimited =
                "Can not clear bucket spaceQuota because volume spaceQuota is not cleared.";
            quotas::check_volume_space(
                apply,
                &namespace::volume(apply, &bucket.volume)?,
                unlimited,
            )?;
        }
        Ok(SetBucketPropertyResponse {
            response: Some(is_new_owner),
        })
    }
}

/// Returns whether the new `owner` has a quota. A volume's owner must not shed usage, or fill the quota of another user.
fn check_transfer(
    rows: &impl Rows,
    bucket: &BucketRow,
    owner: &str,
    is_admin: bool,
) -> Result<bool> {
    let is_limited = users::limited(rows, owner)?.is_some();
    if (is_limited || bucket.charges_owner()) && !is_admin {
        return Err(OmError::refused(
            Status::PermissionDenied,
            "The old or the new owner has a quota: ask an administrator to change the owner.",
        ));
    }
    Ok(is_limited)
}

fn set_owner_uid(apply: &mut Apply<'_>, mut found: namespace::StoredInode) -> Result<()> {
    let Some(uid) = apply.command.owner_uid.filter(|uid| *uid != found.row.uid) else {
        return Ok(());
    };
    found.row.uid = uid;
    apply.store(&found.slot, &found.row)
}

fn not_a_link(rows: &impl Rows, volume: &str, name: &str) -> Result<BucketRow> {
    let bucket = namespace::bucket_entry(rows, volume, name)?;
    match namespace::is_link(&bucket) {
        false => Ok(bucket),
        true => Err(OmError::refused(
            Status::NotSupportedOperation,
            format!(
                "Cannot set property on link: set it on {}/{}",
                bucket.source_volume, bucket.source_bucket
            ),
        )),
    }
}

impl Operation for SetDirectoryQuotaRequest {
    type Reply = SetDirectoryQuotaResponse;
    const VERB: Verb = Verb {
        effects: LeaseEffects::METADATA,
        ..Verb::write(Access::ByMessage, RowBound::Few, Space::Frees)
    };

    fn rights(&self) -> Rights<'_> {
        Rights {
            access: Access::BucketOwner {
                volume: &self.volume,
                bucket: &self.bucket,
                action: "change the quotas of directories",
            },
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Key(&self.volume, &self.bucket, &self.key));
        // Recalls all buffered writes, which have no reservation under the new quota.
        targets.add(Target::Bucket(&self.volume, &self.bucket));
    }
}

impl WriteOperation for SetDirectoryQuotaRequest {
    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        // A mistyped path must not slow down the bucket's mounts.
        let (request, wanted) = (self.clone(), [self.max_space, self.max_names]);
        let check = move |rows: &crate::store::Store| {
            let bucket = namespace::bucket(rows, &request.volume, &request.bucket)?;
            let (_, row) =
                key_path::directory(rows, &namespace::bucket_root(&bucket), &request.key)?;
            boundaries::check_new_quota(&bucket, &row, request.max_space)?;
            quotas::changed(
                "directory",
                Quota::default(),
                row.usage.unwrap_or_default(),
                wanted,
            )
        };
        ctx.leader.read(check).await?;
        let names = (&*self.volume, &*self.bucket);
        limit_bucket(ctx, names, sets_limit(wanted), QuotaMode::Directories).await
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let bucket = namespace::bucket(apply, &self.volume, &self.bucket)?;
        let root = namespace::bucket_root(&bucket);
        let (id, row) = key_path::directory(apply, &root, &self.key)?;
        boundaries::check_new_quota(&bucket, &row, self.max_space)?;
        let wanted = [self.max_space, self.max_names];
        let (old, used) = (row.quota.unwrap_or_default(), row.usage.unwrap_or_default());
        let quota = quotas::changed("directory", old, used, wanted)?;
        store_directory_quota(apply, bucket, (ObjectId(id), row), quota)?;
        if quota != Quota::default() {
            let mut found = namespace::directory(
                apply,
                &DirRef {
                    parent_id: id,
                    ..root
                },
            )?;
            implied::make_explicit(&mut found.row);
            apply.store_unchanged(&found.slot, &found.row)?;
        }
        Ok(SetDirectoryQuotaResponse {})
    }
}

/// Replaces the quota of a directory. A limit needs an earlier [`limit_bucket`].
pub(crate) fn store_directory_quota(
    apply: &mut Apply<'_>,
    mut bucket: BucketRow,
    (id, mut row): (ObjectId, LocationRow),
    quota: Quota,
) -> Result<()> {
    let new = Some(quota).filter(|quota| *quota != Quota::default());
    check_mode(&bucket, new.is_some(), QuotaMode::Directories)?;
    let old = std::mem::replace(&mut row.quota, new);
    let key = InodeKey::of(&namespace::bucket_root(&bucket), id);
    apply.put(tables::DIRECTORY_ID, &key, &row);
    quotas::update_mode(
        &mut bucket,
        i64::from(new.is_some()) - i64::from(old.is_some()),
    );
    scopes::begin_epoch(apply, &mut bucket);
    apply.put_bucket(&bucket);
    Ok(())
}

pub(super) fn sets_limit(wanted: [Option<i64>; 2]) -> bool {
    wanted
        .iter()
        .any(|limit| limit.is_some_and(|limit| limit > 0))
}

/// Refuses a limit if another change has undone [`limit_bucket`], so that mounts may buffer freely again.
pub(super) fn check_mode(bucket: &BucketRow, is_limited: bool, needed: QuotaMode) -> Result<()> {
    match is_limited && bucket.quota_mode() < needed {
        true => Err(OmError::refused(
            Status::QuotaError,
            "The bucket was changed at the same time: set the quota again.",
        )),
        false => Ok(()),
    }
}

/// If a request `adds_limit`, raises the bucket's mode, and waits until no mount caches the old one. The caller has
/// recalled all delegations in the bucket, so no mount has buffered changes there.
pub(crate) async fn limit_bucket(
    ctx: &mut Prepare<'_>,
    (volume, bucket): (&str, &str),
    adds_limit: bool,
    mode: QuotaMode,
) -> Result<()> {
    // The end of a directory's quota changes scopes too.
    if !adds_limit && mode != QuotaMode::Directories {
        return Ok(());
    }
    let names = (volume.to_owned(), bucket.to_owned());
    let leader = ctx.leader;
    let row = leader.read(move |rows| namespace::bucket(rows, &names.0, &names.1));
    let row = row.await?;
    let root = namespace::bucket_root(&row);
    ctx.pause_reservations(root.bucket_id);
    if adds_limit {
        // A mount cannot tell whether a quota has room for the marker or the version that a buffered change leaves.
        let (volume, bucket) = row
            .versioning
            .map(|_| (row.volume, row.name))
            .unwrap_or_default();
        let request = LimitBucketRequest {
            volume,
            bucket,
            root: Some(root),
            mode: mode.into(),
        };
        ctx.proposer
            .propose_checked(Body::LimitBucket(request))
            .await?;
    }
    let notice = Change {
        object_id: root.bucket_id,
        quota: true,
        ..Default::default()
    };
    leader.grants.broadcast(notice).await;
    Ok(())
}

impl Operation for LimitBucketRequest {
    type Reply = LimitBucketResponse;
    const VERB: Verb = Verb::write(Access::Internal, RowBound::Few, Space::Frees);

    fn targets(&self, targets: &mut Targets<'_>) {
        if !self.bucket.is_empty() {
            targets.add(Target::Bucket(&self.volume, &self.bucket));
        }
    }
}

impl WriteOperation for LimitBucketRequest {
    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let root = namespace::dir_of(self.root.as_ref())?;
        let bucket = namespace::bucket_by_id(apply, root.volume(), root.bucket())?;
        let mut bucket = bucket.ok_or_else(|| refuse::no_directory(root.bucket_id))?;
        let mode = bucket.quota_mode().max(self.mode());
        bucket.accounting.get_or_insert_default().set_mode(mode);
        apply.put_bucket(&bucket);
        Ok(LimitBucketResponse {})
    }
}
