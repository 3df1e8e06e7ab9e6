//! RestoreSnapshot: takes the undo snapshot and begins the job, in one command.

use ozone_om_schema::SnapshotKey;
use ozone_proto::namespace::{BucketRow, SnapshotRow};
use ozone_proto::om::Status;
use ozone_proto::restore::{RestoreJob, RestoreResponse, RestoreSnapshotRequest};
use uuid::Uuid;

use super::control::{owned_bucket, owner_of};
use super::job;
use super::plan::scope::{self, UNDO_PREFIX};
use crate::access::WRITE_TAGS;
use crate::access::rights::Access;
use crate::error::{OmError, Result, refuse};
use crate::leader::Leader;
use crate::ops::operation::{
    Operation, Prepare, Rights, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::ops::snapshot::create;
use crate::state::apply::Apply;
use crate::state::mirror;
use crate::state::namespace::{bucket_root, kept_drafts};
use crate::state::snapshots;
use crate::state::target::Target;
use crate::tables;

/// The number of undo snapshots that a bucket may take beyond the limit of snapshots.
const MAX_OVERDRAFTS: u32 = 16;

impl Operation for RestoreSnapshotRequest {
    type Reply = RestoreResponse;
    const VERB: Verb = Verb {
        takes_snapshot: true,
        ..Verb::write(Access::ByMessage, RowBound::Limited, Space::Takes)
    };

    fn rights(&self) -> Rights<'_> {
        Rights {
            access: owner_of(&self.volume, &self.bucket),
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Bucket(&self.volume, &self.bucket));
    }
}

impl WriteOperation for RestoreSnapshotRequest {
    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        let leader = ctx.leader;
        if !self.no_undo {
            leader.snapshots.check_enabled()?;
        }
        self.undo_id = leader.rng.uuid().as_bytes().to_vec().into();
        self.snapshot_limit = leader.snapshots.limit;
        let (request, state) = (self.clone(), leader.state.clone());
        leader.tenure.read_barrier().await?;
        let path = leader.read(move |store| {
            let source =
                snapshots::find(store, &request.volume, &request.bucket, &request.snapshot)?;
            let path = scope::resolve(
                &state.checkpoints.open(&source, store)?,
                store,
                &source,
                &request.path,
            )?;
            store.flush_if_large()?;
            Ok(path)
        });
        self.path = path.await?;
        Ok(())
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let bucket = owned_bucket(
            apply,
            apply.command.principal.as_ref(),
            &self.volume,
            &self.bucket,
        )?;
        mirror::check_restorable(&bucket, &self.snapshot)?;
        if let Some(principal) = &apply.command.principal {
            principal.check_all_keys(
                apply,
                &bucket,
                &["putobject", "putobjectacl", WRITE_TAGS, "deleteobject"],
            )?;
        }
        let source = snapshots::find(apply, &self.volume, &self.bucket, &self.snapshot)?;
        let job = match job::find(apply, bucket.id())? {
            Some(running) if running.is_running() => attach(self, &source, running)?,
            last => {
                let before = last.map_or(0, |it| it.overdrafts);
                let overdrafts = overdrafts(self, apply, &bucket, before)?;
                // The job needs this snapshot in any case. At its end, it deletes one whose name it lacks.
                let mut undo_snapshot = take_snapshot(self, apply, &bucket)?;
                if self.no_undo {
                    undo_snapshot.clear();
                }
                let options = RestoreJob {
                    path: self.path.clone(),
                    overdrafts,
                    undo_snapshot,
                    ..Default::default()
                };
                kept_drafts::set_aside_below(apply, &bucket_root(&bucket), &self.path)?;
                job::begin(apply, &source, &bucket, options)?
            }
        };
        Ok(RestoreResponse { job: Some(job) })
    }

    async fn finish(
        &self,
        _reply: Option<&Self::Reply>,
        _client: &[u8],
        leader: &Leader,
    ) -> Result<()> {
        leader.restore_due.notify_one();
        Ok(())
    }
}

fn attach(
    request: &RestoreSnapshotRequest,
    source: &SnapshotRow,
    running: RestoreJob,
) -> Result<RestoreJob> {
    if running.source_root().snapshot == source.index
        && running.path == request.path
        && running.undo_snapshot.is_empty() == request.no_undo
    {
        return Ok(running);
    }
    Err(refuse::invalid(format!(
        "bucket {} is being restored from snapshot {}: wait, or use `ozone sh snapshot restore --cancel`",
        running.bucket, running.snapshot
    )))
}

/// Held snapshots can use up the limit of snapshots, which must not prevent a recovery.
fn overdrafts(
    request: &RestoreSnapshotRequest,
    apply: &Apply<'_>,
    bucket: &BucketRow,
    before: u32,
) -> Result<u32> {
    if snapshots::count_at_limit(apply, bucket.id(), request.snapshot_limit)?.is_none() {
        return Ok(0);
    }
    let after = before + u32::from(!request.no_undo);
    if after <= MAX_OVERDRAFTS {
        return Ok(after);
    }
    let message = format!(
        "the bucket has taken {before} undo snapshots beyond ozone.om.fs.snapshot.max.limit: delete snapshots, or use --no-undo"
    );
    Err(OmError::refused(Status::InvalidSnapshotError, message))
}

/// Returns the name of the snapshot.
fn take_snapshot(
    request: &RestoreSnapshotRequest,
    apply: &mut Apply<'_>,
    bucket: &BucketRow,
) -> Result<String> {
    let id = Uuid::from_slice(&request.undo_id).unwrap_or_default();
    let time = create::automatic_name(apply.time_ns)?;
    let mut name = format!("{UNDO_PREFIX}{}", time.trim_start_matches('s'));
    if tables::SNAPSHOT_INFO.contains(
        apply,
        &SnapshotKey::new(&bucket.volume, &bucket.name, &name),
    )? {
        name = format!("{name}-{:x}", id.as_u64_pair().1);
    }
    Ok(create::insert(apply, bucket, name, id, u64::MAX)?.name)
}
