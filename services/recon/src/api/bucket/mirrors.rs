//! The mirrors into and out of a bucket. A source knows its mirrors only by their holds on its snapshots.

use std::collections::BTreeMap;

use ozone_client::objects::{BucketName, Page};
use ozone_client::{ClientError, Objects};
use ozone_proto::namespace::MirrorState;
use ozone_proto::om::SnapshotInfo;

use crate::api::PAGE;
use crate::api::replies::bucket::{IncomingMirror, OutgoingMirror};

const SNAPSHOT_PREFIX: &str = "mirror-";
const HOLD_PREFIX: &str = "mirror:";

pub(super) async fn snapshots(
    objects: &Objects,
    of: BucketName<'_>,
) -> Result<Vec<SnapshotInfo>, ClientError> {
    let page = Page {
        prefix: SNAPSHOT_PREFIX.to_owned(),
        limit: PAGE as u32,
        ..Page::default()
    };
    objects.list_snapshots(of, &page).await
}

pub(super) fn incoming(state: &MirrorState) -> IncomingMirror {
    let (phase, round) = (state.phase().as_str_name(), state.complete.as_ref());
    IncomingMirror {
        source: state.source_name.clone(),
        phase: phase.trim_start_matches("MIRROR_PHASE_"),
        as_of: round.map(|it| it.created_ms).filter(|ms| *ms > 0),
        skipped: round.map_or(0, |it| it.skipped),
    }
}

/// Omits the mirror of `state`, which holds snapshots at its target too.
pub(super) fn outgoing(all: &[SnapshotInfo], state: Option<&MirrorState>) -> Vec<OutgoingMirror> {
    let mut oldest = BTreeMap::<String, u64>::new();
    for snapshot in all {
        for hold in &snapshot.holds {
            if let Some(id) = hold.name.strip_prefix(HOLD_PREFIX) {
                let time = oldest.entry(id.to_owned()).or_insert(u64::MAX);
                *time = snapshot.creation_time().min(*time);
            }
        }
    }
    if let Some(state) = state {
        for round in state.complete.iter().chain(&state.pending) {
            oldest.retain(|id, _| {
                !round
                    .snapshot
                    .starts_with(&format!("{SNAPSHOT_PREFIX}{id}-"))
            });
        }
    }
    oldest
        .into_iter()
        .map(|(id, as_of)| OutgoingMirror { id, as_of })
        .collect()
}
