//! The passes of an import. They all belong to one round, which has no snapshot.

use std::sync::Arc;

use bytes::Bytes;
use futures::stream::BoxStream;
use ozone_client::proto::{
    InodeRow, MirrorPhase, MirrorRound, MirrorState, PlacedEntry, RemovedVersion, StagedEntry,
};

use super::{Receiver, locks};
use crate::error::Result;
use crate::meter::Meter;
use crate::source::Entry;

/// An entry that the target must lose.
pub(crate) struct Removal {
    pub(crate) path: Bytes,
    /// Names a version, or else the current object.
    pub(crate) row: InodeRow,
    /// The source has deleted the version, which proves that its lock has ended there.
    pub(crate) releases: bool,
}

impl Receiver<'_> {
    /// Fences other processes off, and sets the restrictions of the source.
    pub(crate) async fn begin_pass(&mut self, round: MirrorRound) -> Result<()> {
        let state = MirrorState {
            is_import: true,
            began: self.fence.state.as_ref().map_or(0, |it| it.began),
            pending: Some(round),
            ..self.origin.state(MirrorPhase::Receiving, None)
        };
        self.fence.set(Some(state)).await?;
        self.carrier.tighten(&mut self.fence).await
    }

    /// Returns the number of entries. Objects take their space until the next [`sweep`](Self::sweep).
    pub(crate) async fn remove(&self, removals: Vec<Removal>, meter: &Arc<Meter>) -> Result<usize> {
        let (writer, count) = (self.writer(meter), removals.len());
        let (mut staged, mut released, mut removed) = (Vec::new(), Vec::new(), Vec::new());
        for Removal {
            path,
            row,
            releases,
        } in removals
        {
            if row.object_version.is_none() {
                staged.push(StagedEntry {
                    path,
                    ..Default::default()
                });
                continue;
            }
            released.extend(releases.then(|| PlacedEntry {
                path: path.clone(),
                row: Some(InodeRow {
                    lock: Some(Box::default()),
                    ..row.clone()
                }),
                ..Default::default()
            }));
            removed.push(RemovedVersion {
                key: path,
                row: Some(row),
                uncovers: true,
            });
        }
        writer.stage(staged).await?;
        locks::send(&writer, released).await?;
        // The oldest first, so that none of them is uncovered.
        removed.sort_by_key(|it| it.row.as_ref().map(InodeRow::version_time_ms));
        writer
            .call_for(removed, |it| &it.key, |it| &mut it.removed)
            .await?;
        meter.count_removed(count as u64);
        Ok(count)
    }

    /// Discards the removed objects, and the incomplete ones.
    pub(crate) async fn sweep(&self, meter: &Arc<Meter>) -> Result<()> {
        self.writer(meter).sweep().await
    }

    /// Writes the entries that differ.
    pub(crate) async fn offer(
        &self,
        entries: BoxStream<'_, Result<Entry>>,
        meter: &Arc<Meter>,
    ) -> Result<()> {
        self.writer(meter).write(self.without_waived(entries)).await
    }

    /// Sets the grants of the source. After the last pass, makes the bucket writable.
    pub(crate) async fn end_pass(&mut self, is_last: bool) -> Result<()> {
        self.carrier.relax_fully(&mut self.fence).await?;
        if is_last {
            self.fence.enter(MirrorPhase::FailedOver).await?;
        }
        Ok(())
    }
}
