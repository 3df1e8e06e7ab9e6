//! TakeScheduledSnapshots: serves one slot of several buckets, whose new snapshots share a checkpoint.

use ozone_om_schema::{BucketSettingKey, LastSnapshotKey};
use ozone_proto::namespace::{
    DueBucket, SnapshotRow, TakeScheduledSnapshotsRequest, TakeScheduledSnapshotsResponse,
};
use ozone_proto::om::Status;
use ozone_proto::settings::{SettingKind, SnapshotSchedule};
use time::macros::format_description;
use uuid::Uuid;

use super::create;
use crate::access::rights::{Access, Right};
use crate::error::{OmError, Result, unless_refused};
use crate::ops::operation::{
    Operation, Plan, Prepare, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::mirror;
use crate::state::namespace;
use crate::state::snapshots::{self, holds, schedule};
use crate::state::target::Target;
use crate::state::usage::held;
use crate::store::layout_version::Feature;
use crate::tables;

impl Operation for TakeScheduledSnapshotsRequest {
    type Reply = TakeScheduledSnapshotsResponse;
    const VERB: Verb = Verb {
        may_omit_unsent_changes: true,
        takes_snapshot: true,
        // It takes the path of a client's request, which recalls delegations. `prepare` refuses clients.
        ..Verb::write(
            Access::Right(Right::Own),
            RowBound::PerItem(0),
            Space::Takes,
        )
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        for due in &self.buckets {
            targets.add(Target::Bucket(&due.volume, &due.bucket));
        }
    }

    fn plan(&self) -> Plan {
        Plan {
            rows: RowBound::PerItem(self.buckets.len()),
            ..Self::VERB.plan()
        }
    }
}

impl WriteOperation for TakeScheduledSnapshotsRequest {
    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        if !ctx.is_internal() {
            return Err(OmError::refused(
                Status::PermissionDenied,
                "only the OM itself takes scheduled snapshots",
            ));
        }
        let leader = ctx.leader;
        leader.snapshots.check_enabled()?;
        self.limit = leader.snapshots.limit;
        for due in &mut self.buckets {
            due.id = leader.rng.uuid().as_bytes().to_vec().into();
        }
        leader.read(|store| store.flush_if_large()).await
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let (mut created, mut refusals) = (Vec::new(), Vec::new());
        for due in &self.buckets {
            refusals.push(match serve(apply, due, self.limit) {
                Ok(row) => {
                    created.extend(row);
                    String::new()
                }
                Err(refusal) if refusal.is_refusal() => refusal.message(),
                Err(fault) => return Err(fault),
            });
        }
        if let Some(mut last) = created.pop() {
            last.shares_checkpoint =
                !created.is_empty() && apply.command.layout.has(Feature::SharedCheckpoints);
            last.sibling_ids = created.into_iter().map(|row| row.id).collect();
            apply.put(tables::LAST_SNAPSHOT, &LastSnapshotKey, &last);
        }
        Ok(TakeScheduledSnapshotsResponse { refusals })
    }
}

/// Returns the new snapshot, if the bucket needs one. A refusal leaves no part of it behind.
fn serve(apply: &mut Apply<'_>, due: &DueBucket, limit: u64) -> Result<Option<SnapshotRow>> {
    let bucket = namespace::bucket_entry(apply, &due.volume, &due.bucket)?;
    let key = BucketSettingKey::of(&bucket, SettingKind::SnapshotSchedule);
    let Some(plan) = schedule::find(apply, &key)? else {
        return Ok(None);
    };
    let slot = |time_ms: i64| schedule::slot(&plan, time_ms.cast_unsigned());
    if let Some(mut previous) = unless_refused(snapshots::at(apply, bucket.id(), due.previous))? {
        // It was the newest state until now, however long the bucket was idle or the cluster was down.
        extend_hold(apply, &mut previous, &plan)?;
        if slot(previous.created_ms) == slot(apply.time_ms())
            || !schedule::has_changed(apply, &bucket, &previous)?
        {
            return Ok(None);
        }
    }
    mirror::check_between_rounds(&bucket)?;
    if plan.hold_ms > 0 {
        held::check(apply, &bucket, None)?;
    }
    let format = format_description!("[year][month][day]-[hour][minute][second]");
    let name = schedule::PREFIX.to_owned() + &create::format_time(apply.time_ns, format)?;
    let id = Uuid::from_slice(&due.id).unwrap_or_default();
    let mut row = create::insert(apply, &bucket, name, id, limit)?;
    row.scheduled = true;
    snapshots::store(apply, &row);
    extend_hold(apply, &mut row, &plan)?;
    Ok(Some(row))
}

/// Leaves a longer hold as it is.
fn extend_hold(
    apply: &mut Apply<'_>,
    row: &mut SnapshotRow,
    plan: &SnapshotSchedule,
) -> Result<()> {
    if plan.hold_ms > 0 {
        let until_ms = apply.command.now().wall_ms.saturating_add(plan.hold_ms);
        unless_refused(holds::place(apply, row, holds::OF_SCHEDULE, Some(until_ms)))?;
    }
    Ok(())
}
