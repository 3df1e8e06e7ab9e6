//! UpdateMirror: moves a target to its next phase, and voids the token of every other mirror.

use ozone_proto::namespace::{BucketRow, MirrorPhase, MirrorState};
use ozone_proto::om::{CreateSnapshotRequest, Status, UpdateMirrorRequest, UpdateMirrorResponse};
use prost::Message;
use uuid::Uuid;

use crate::access::rights::Access;
use crate::error::{OmError, Result, refuse};
use crate::ops::operation::{
    Operation, Plan, Prepare, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::ops::snapshot::restore::job;
use crate::state::apply::Apply;
use crate::state::target::Target;
use crate::state::{mirror, namespace, snapshots};
use crate::store::layout_version::Feature;

/// Most changes in a bucket rewrite its row.
const MAX_STATE_BYTES: usize = 4096;

impl Operation for UpdateMirrorRequest {
    type Reply = UpdateMirrorResponse;
    const VERB: Verb = Verb {
        takes_snapshot: true,
        ..Verb::write(Access::Admin, RowBound::Few, Space::ByMessage)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Bucket(&self.volume_name, &self.bucket_name));
    }

    fn plan(&self) -> Plan {
        Plan {
            space: Space::takes_if(self.snapshot.is_some()),
            since_layout: match self.state.as_ref().is_some_and(|it| it.is_import) {
                true => Feature::Imports.layout(),
                false => Self::VERB.since_layout,
            },
            ..Self::VERB.plan()
        }
    }
}

impl WriteOperation for UpdateMirrorRequest {
    fn validate(&self) -> Result<()> {
        if self
            .state
            .as_ref()
            .is_some_and(|it| it.encoded_len() > MAX_STATE_BYTES)
        {
            return Err(refuse::invalid(format!(
                "the limit of a mirror's state is {MAX_STATE_BYTES} bytes"
            )));
        }
        Ok(())
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        let Some(snapshot) = &mut self.snapshot else {
            return Ok(());
        };
        snapshot.volume_name = Some(self.volume_name.clone());
        snapshot.bucket_name = Some(self.bucket_name.clone());
        snapshot.prepare(ctx).await
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let mut bucket = namespace::bucket(apply, &self.volume_name, &self.bucket_name)?;
        super::check_token(&bucket, self.token)?;
        let mut state = self.state.clone();
        if let Some(state) = &mut state {
            if !mirror::is_fenced(&bucket) {
                check_fenceable(apply, &bucket, state)?;
            }
            check_skips(&bucket, state)?;
            let carried = bucket.mirror.as_ref().and_then(|it| it.carried.clone());
            state.carried = Some(state.carried.take().or(carried).unwrap_or_default());
            let keep_ms = bucket.mirror.as_ref().and_then(|it| it.keep_ms);
            let has_history = apply.command.layout.has(Feature::MirrorHistory);
            state.keep_ms = state.keep_ms.or(keep_ms).filter(|_| has_history);
            state.has_drafts = true;
            state.token = apply.index;
            if state.began == 0 {
                state.began = apply.index;
            }
            if let Some((round, snapshot)) = state.complete.as_mut().zip(self.snapshot.as_ref()) {
                round.own_id = id_of(snapshot).to_string();
            }
        }
        bucket.mirror = state.clone().map(Box::new);
        apply.put_bucket(&bucket);
        if let Some(snapshot) = &self.snapshot {
            snapshot.apply(apply)?;
        }
        Ok(UpdateMirrorResponse { state })
    }
}

/// Refuses a state that has dropped the count of skipped files: later rounds would patch their old copies.
fn check_skips(bucket: &BucketRow, state: &MirrorState) -> Result<()> {
    let stored = bucket.mirror.as_ref().and_then(|it| it.complete.as_ref());
    match stored.zip(state.complete.as_ref()) {
        Some((old, new)) if old.snapshot == new.snapshot && old.skipped > 0 && new.skipped == 0 => {
            Err(OmError::refused(
                Status::InvalidBucketState,
                "the last round has skipped files: run `ozone mirror` of the OM's release",
            ))
        }
        _ => Ok(()),
    }
}

fn id_of(snapshot: &CreateSnapshotRequest) -> Uuid {
    let id = snapshot.snapshot_id.unwrap_or_default();
    Uuid::from_u64_pair(
        id.most_sig_bits.cast_unsigned(),
        id.least_sig_bits.cast_unsigned(),
    )
}

/// A bucket becomes a target only while it is empty, or by a return to one of its snapshots.
fn check_fenceable(apply: &Apply<'_>, bucket: &BucketRow, state: &MirrorState) -> Result<()> {
    let refused = |status, reason| {
        Err(OmError::refused(
            status,
            format!("{}/{} {reason}", bucket.volume, bucket.name),
        ))
    };
    if job::find(apply, bucket.id())?.is_some_and(|it| it.is_running()) {
        return refused(
            Status::InvalidBucketState,
            "is being restored: wait for the end",
        );
    }
    match (state.phase(), &state.complete) {
        (MirrorPhase::Frozen, _) if bucket.mirror.is_some() => Ok(()),
        (MirrorPhase::RollingBack, Some(round)) => {
            snapshots::find(apply, &bucket.volume, &bucket.name, &round.snapshot).map(drop)
        }
        (MirrorPhase::Receiving, None)
            if namespace::is_empty(apply, &namespace::bucket_root(bucket))? =>
        {
            Ok(())
        }
        _ => refused(
            Status::BucketNotEmpty,
            "has other data: name a new or empty bucket",
        ),
    }
}
