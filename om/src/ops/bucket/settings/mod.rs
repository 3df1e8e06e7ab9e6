//! SetBucketSetting and GetBucketSetting. The files of this folder hold the [`Rules`] of each kind of setting.

mod cors;
mod encryption;
mod journal;
mod lifecycle;
mod notifications;
mod object_lock;
mod ownership;
mod snapshot_schedule;
mod tags;
mod undelete;
mod versioning;

use std::collections::HashSet;

use ozone_proto::namespace::BucketRow;
use ozone_proto::om::Status;
use ozone_proto::settings::{
    BucketSetting, Cors, Encryption, GetBucketSettingRequest, GetBucketSettingResponse, Journal,
    Lifecycle, Notifications, ObjectLock, Ownership, PublicAccessBlock, SetBucketSettingRequest,
    SetBucketSettingResponse, Setting, SettingKind, SnapshotSchedule, Tags, TypedSetting, Undelete,
    Versioning,
};

use crate::access::actions;
use crate::access::rights::{Access, Right};
use crate::error::{OmError, Result, refuse};
use crate::leader::Leader;
use crate::ops::operation::{
    LeaseEffects, Operation, Plan, Prepare, ReadOperation, Rights, RowBound, Space, Targets, Verb,
    WriteOperation,
};
use crate::ops::rights::check_access::revoke_guards;
use crate::state::apply::Apply;
use crate::state::target::Target;
use crate::state::{bucket_settings, namespace};
use crate::store::layout_version::{Feature, LayoutVersion};
use crate::store::rows::Rows;

/// The conditions under which one kind of setting may change. They hold for a new bucket too.
trait Rules: TypedSetting {
    /// Checks or completes a new value on the leader.
    async fn prepare(&mut self, _ctx: &mut Prepare<'_>) -> Result<()> {
        Ok(())
    }

    /// Refuses a new value, or with `None` the removal. `bucket` still has the old one, and is stored afterwards.
    fn admit(_new: Option<&Self>, _bucket: &mut BucketRow, _apply: &mut Apply<'_>) -> Result<()> {
        Ok(())
    }
}

impl Rules for PublicAccessBlock {}

/// Gives each rule without an id one that is not `taken`.
fn name_rules<'a>(ids: impl Iterator<Item = &'a mut String>, taken: &HashSet<String>) {
    let unused = (1..usize::MAX)
        .map(|number| format!("rule-{number}"))
        .filter(|id| !taken.contains(id));
    for (id, new) in ids.filter(|id| id.is_empty()).zip(unused) {
        *id = new;
    }
}

fn unknown_kind() -> OmError {
    refuse::invalid("this kind of bucket setting is unknown: upgrade the OMs")
}

pub(super) async fn prepare(
    value: &mut BucketSetting,
    bucket: &str,
    ctx: &mut Prepare<'_>,
) -> Result<()> {
    bucket_settings::check_size(value)?;
    match value.setting.as_mut().ok_or_else(unknown_kind)? {
        Setting::Undelete(it) => it.prepare(ctx).await,
        Setting::Versioning(it) => it.prepare(ctx).await,
        Setting::ObjectLock(it) => it.prepare(ctx).await,
        Setting::Lifecycle(it) => it.prepare(ctx).await,
        Setting::Encryption(it) => it.prepare(ctx).await,
        Setting::Journal(it) => it.prepare(ctx).await,
        Setting::Cors(it) => it.prepare(ctx).await,
        Setting::Notifications(it) => {
            bucket.clone_into(&mut it.bucket_name);
            it.prepare(ctx).await
        }
        Setting::Tags(it) => it.prepare(ctx).await,
        Setting::PublicAccessBlock(it) => it.prepare(ctx).await,
        Setting::Ownership(it) => it.prepare(ctx).await,
        Setting::SnapshotSchedule(it) => it.prepare(ctx).await,
    }
}

/// Sets a setting, or without `value` removes it.
pub(crate) fn change(
    apply: &mut Apply<'_>,
    bucket: BucketRow,
    kind: SettingKind,
    value: Option<&BucketSetting>,
) -> Result<()> {
    match kind {
        SettingKind::Unknown => Err(unknown_kind()),
        SettingKind::Undelete => change_as::<Undelete>(apply, bucket, value),
        SettingKind::Versioning => change_as::<Versioning>(apply, bucket, value),
        SettingKind::ObjectLock => change_as::<ObjectLock>(apply, bucket, value),
        SettingKind::Lifecycle => change_as::<Lifecycle>(apply, bucket, value),
        SettingKind::Encryption => change_as::<Encryption>(apply, bucket, value),
        SettingKind::Journal => change_as::<Journal>(apply, bucket, value),
        SettingKind::Cors => change_as::<Cors>(apply, bucket, value),
        SettingKind::Notifications => change_as::<Notifications>(apply, bucket, value),
        SettingKind::Tags => change_as::<Tags>(apply, bucket, value),
        SettingKind::PublicAccessBlock => change_as::<PublicAccessBlock>(apply, bucket, value),
        SettingKind::Ownership => change_as::<Ownership>(apply, bucket, value),
        SettingKind::SnapshotSchedule => change_as::<SnapshotSchedule>(apply, bucket, value),
    }
}

fn change_as<T: Rules>(
    apply: &mut Apply<'_>,
    mut bucket: BucketRow,
    value: Option<&BucketSetting>,
) -> Result<()> {
    if value.is_some_and(|it| it.kind() != T::KIND) {
        return Err(refuse::invalid("the value is of another kind of setting"));
    }
    T::admit(value.and_then(T::of), &mut bucket, apply)?;
    bucket_settings::store(apply, bucket, T::KIND, value);
    Ok(())
}

/// Returns the first layout that knows a kind of setting.
pub(super) fn since_layout(kind: SettingKind) -> LayoutVersion {
    match kind {
        SettingKind::Journal | SettingKind::Notifications => Feature::Journal.layout(),
        SettingKind::Undelete => Feature::Undelete.layout(),
        _ => LayoutVersion::FIRST,
    }
}

fn right_to_set(kind: SettingKind) -> Right {
    actions::of_setting(kind).map_or(Right::Own, |(_, write)| Right::Action(write))
}

fn decides_access(kind: SettingKind) -> bool {
    matches!(
        kind,
        SettingKind::PublicAccessBlock | SettingKind::Ownership
    )
}

fn access_to_set(request: &SetBucketSettingRequest) -> Access<'_> {
    let action = match request.kind() {
        SettingKind::SnapshotSchedule => "schedule snapshots",
        SettingKind::Journal => "change the journal",
        SettingKind::Undelete => "change for how long deleted files are kept",
        // It gives the files of other users to the owner, also while ACLs are off.
        SettingKind::Ownership => "change the object ownership",
        kind => return Access::Right(right_to_set(kind)),
    };
    Access::BucketOwner {
        volume: &request.volume,
        bucket: &request.bucket,
        action,
    }
}

impl Operation for SetBucketSettingRequest {
    type Reply = SetBucketSettingResponse;
    const VERB: Verb = Verb {
        effects: LeaseEffects::GLOBAL,
        // On a full disk, access must be revocable, and lifecycle rules can free space.
        ..Verb::write(Access::ByMessage, RowBound::Few, Space::Frees)
    };

    fn rights(&self) -> Rights<'_> {
        Rights {
            access: access_to_set(self),
            ..Self::VERB.rights()
        }
    }

    fn plan(&self) -> Plan {
        Plan {
            since_layout: since_layout(self.kind()),
            ..Self::VERB.plan()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        use SettingKind::{Cors, Lifecycle, SnapshotSchedule, Tags};
        let target = match self.kind() {
            // These decide about no buffered change. To wait for a stalled file would cost its mount the unsent writes.
            Cors | Lifecycle | SnapshotSchedule | Tags => Target::BucketMetadata,
            _ => Target::Bucket,
        };
        targets.add_with(
            right_to_set(self.kind()),
            target(&self.volume, &self.bucket),
        );
    }
}

impl WriteOperation for SetBucketSettingRequest {
    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        if let Some(expected) = &self.expected {
            bucket_settings::check_size(expected)?;
        }
        match &mut self.value {
            Some(value) => prepare(value, &self.bucket, ctx).await,
            None => Ok(()),
        }
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let bucket = namespace::bucket(apply, &self.volume, &self.bucket)?;
        if let Some(expected) = &self.expected
            && bucket_settings::get(apply, &bucket, self.kind())?.unwrap_or_default() != *expected
        {
            let (kind, volume, name) = (self.kind(), &self.volume, &self.bucket);
            let message = format!(
                "another client has changed the setting {kind:?} of {volume}/{name}: repeat the change"
            );
            return Err(OmError::refused(Status::AtomicWriteConflict, message));
        }
        if decides_access(self.kind()) {
            crate::state::journal::record_bucket_rights(apply, &bucket)?;
        }
        change(apply, bucket, self.kind(), self.value.as_ref())?;
        Ok(SetBucketSettingResponse {})
    }

    async fn finish(
        &self,
        reply: Option<&Self::Reply>,
        _client: &[u8],
        leader: &Leader,
    ) -> Result<()> {
        if reply.is_some() && decides_access(self.kind()) {
            revoke_guards(leader).await;
        }
        if reply.is_some() && self.kind() == SettingKind::Encryption {
            Box::pin(encryption::notify_mounts(
                self.volume.clone(),
                self.bucket.clone(),
                leader,
            ))
            .await?;
        }
        Ok(())
    }
}

impl Operation for GetBucketSettingRequest {
    type Reply = GetBucketSettingResponse;
    const VERB: Verb = Verb::read(Access::ByMessage, RowBound::Few);

    fn rights(&self) -> Rights<'_> {
        let actions = actions::of_setting(self.kind());
        Rights {
            access: Access::Right(actions.map_or(Right::Own, |(read, _)| Right::Action(read))),
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::BucketMetadata(&self.volume, &self.bucket));
    }
}

impl ReadOperation for GetBucketSettingRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        let bucket = namespace::bucket(rows, &self.volume, &self.bucket)?;
        let value = bucket_settings::get(rows, &bucket, self.kind())?;
        Ok(GetBucketSettingResponse { value })
    }
}
