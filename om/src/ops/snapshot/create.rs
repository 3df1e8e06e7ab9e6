//! CreateSnapshot: writes the snapshot's row. The state machine creates the checkpoint directly after this command.

use ozone_om_schema::{LastSnapshotKey, NewestFirst, SnapshotIndexKey, SnapshotKey};
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::{BucketRow, SnapshotRow};
use ozone_proto::om::{CreateSnapshotRequest, CreateSnapshotResponse, Status};
use time::OffsetDateTime;
use time::format_description::BorrowedFormatItem;
use time::macros::format_description;
use uuid::Uuid;

use crate::access::rights::{Access, Mounts};
use crate::error::{OmError, Result, refuse};
use crate::leader::Leader;
use crate::ops::operation::{
    Operation, Prepare, Rights, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::mirror;
use crate::state::namespace::{self, ROW_VERSION};
use crate::state::snapshots;
use crate::state::target::Target;
use crate::state::usage::held;
use crate::tables;

impl Operation for CreateSnapshotRequest {
    type Reply = CreateSnapshotResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::Writable,
        may_omit_unsent_changes: true,
        takes_snapshot: true,
        ..Verb::write(Access::ByMessage, RowBound::Few, Space::Takes)
    };

    fn rights(&self) -> Rights<'_> {
        Rights {
            access: Access::BucketOwner {
                volume: self.volume_name(),
                bucket: self.bucket_name(),
                action: "create snapshots",
            },
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        let (volume, bucket) = (self.volume_name(), self.bucket_name());
        targets.add(match self.no_flush() {
            true => Target::BucketMetadata(volume, bucket),
            false => Target::Bucket(volume, bucket),
        });
    }
}

impl WriteOperation for CreateSnapshotRequest {
    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        prepare(self, ctx.leader).await
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        apply(self, ctx)
    }
}

/// Runs on the leader: assigns the snapshot's id and default name. Also flushes large memtables, so that the checkpoint
/// blocks apply only briefly.
pub async fn prepare(request: &mut CreateSnapshotRequest, leader: &Leader) -> Result<()> {
    let settings = &leader.snapshots;
    settings.check_enabled()?;
    let (high, low) = leader.rng.uuid().as_u64_pair();
    request.snapshot_id = Some(ozone_proto::hdds::Uuid {
        most_sig_bits: high.cast_signed(),
        least_sig_bits: low.cast_signed(),
    });
    request.limit = Some(settings.limit);
    if request.snapshot_name().is_empty() {
        request.snapshot_name = Some(automatic_name(leader.clock.wall_ns())?);
    }
    let (volume, bucket, name) = names(request);
    leader
        .read(move |store| {
            let bucket = namespace::bucket(store, &volume, &bucket)?;
            snapshots::check_name(&name)?;
            let key = SnapshotKey::new(&bucket.volume, &bucket.name, &name);
            snapshots::check_free(store, &key, &name)?;
            store.flush_if_large()
        })
        .await
}

fn names(request: &CreateSnapshotRequest) -> (String, String, String) {
    (
        request.volume_name().to_owned(),
        request.bucket_name().to_owned(),
        request.snapshot_name().to_owned(),
    )
}

/// `sYYYYMMDD-HHMMSS.mmm`, as Ozone names snapshots.
pub(super) fn automatic_name(now_ns: u64) -> Result<String> {
    let format =
        format_description!("s[year][month][day]-[hour][minute][second].[subsecond digits:3]");
    format_time(now_ns, format)
}

pub(super) fn format_time(now_ns: u64, format: &[BorrowedFormatItem<'_>]) -> Result<String> {
    OffsetDateTime::from_unix_timestamp_nanos(now_ns.into())
        .map_err(|error| refuse::invalid(format!("the OM's clock is wrong: {error}")))?
        .format(format)
        .map_err(|error| refuse::invalid(error.to_string()))
}

pub fn apply(
    request: &CreateSnapshotRequest,
    apply: &mut Apply<'_>,
) -> Result<CreateSnapshotResponse> {
    let (volume, bucket_name, name) = names(request);
    let bucket = namespace::bucket(apply, &volume, &bucket_name)?;
    let id = request.snapshot_id.unwrap_or_default();
    let id = Uuid::from_u64_pair(
        id.most_sig_bits.cast_unsigned(),
        id.least_sig_bits.cast_unsigned(),
    );
    mirror::check_between_rounds(&bucket)?;
    let mut row = insert(apply, &bucket, name, id, request.limit.unwrap_or(u64::MAX))?;
    if let Some(hold) = &request.hold {
        snapshots::holds::place(apply, &mut row, hold, None)?;
    }
    Ok(CreateSnapshotResponse {
        snapshot_info: Some(snapshots::info(&row)),
    })
}

/// Writes the rows of a new snapshot. A refusal precedes all writes. The command must declare [`SnapshotStep::Create`].
pub(crate) fn insert(
    apply: &mut Apply<'_>,
    bucket: &BucketRow,
    name: String,
    id: Uuid,
    limit: u64,
) -> Result<SnapshotRow> {
    snapshots::check_name(&name)?;
    let key = SnapshotKey::new(&bucket.volume, &bucket.name, &name);
    snapshots::check_free(apply, &key, &name)?;
    let count = snapshots::count(apply)?;
    check_limit(apply, bucket.id(), limit)?;
    let mut row = SnapshotRow {
        version: ROW_VERSION,
        id: id.as_bytes().to_vec().into(),
        name,
        volume: bucket.volume.clone(),
        bucket: bucket.name.clone(),
        volume_id: bucket.volume_id,
        bucket_id: bucket.id().0,
        index: apply.index,
        created_ms: apply.time_ms(),
        deleted_ms: 0,
        logs_versions: true,
        referenced_bytes: held::snapshot_space(apply, bucket)?,
        written: held::on_snapshot(apply, bucket)?,
        is_undercounted: held::is_undercounted(apply, bucket)?,
        inode: bucket.inode.clone(),
        ..Default::default()
    };
    let size = bucket.accounting.as_ref().map_or(0, |it| it.size);
    row.size = Some(size.cast_unsigned().min(i64::MAX.cast_unsigned()));
    row.replication = bucket.replication.or(apply.command.default_replication);
    apply.put(tables::SNAPSHOT_INFO, &key, &row);
    let index = SnapshotIndexKey::new(BucketId(row.bucket_id), NewestFirst(row.index));
    apply.put(tables::SNAPSHOT, &index, &key);
    apply.put(tables::LAST_SNAPSHOT, &LastSnapshotKey, &row);
    snapshots::set_count(apply, count + 1);
    Ok(row)
}

fn check_limit(apply: &Apply<'_>, bucket: BucketId, limit: u64) -> Result<()> {
    let Some(count) = snapshots::count_at_limit(apply, bucket, limit)? else {
        return Ok(());
    };
    let message = format!(
        "there are {count} snapshots, and ozone.om.fs.snapshot.max.limit allows no more: delete some, \
         or raise it"
    );
    Err(OmError::refused(Status::InvalidSnapshotError, message))
}
