//! Finds lost disks, lost files and damaged chunks, for the workers and for requests.

use std::sync::Arc;

use futures::future::join_all;
use ozone_kv::blocking;
use ozone_telemetry::metric;

use super::Storage;
use crate::chunk::Chunk;
use crate::container::{Container, on_container};
use crate::error::OpResult;
use crate::volume::{Lane, Volume};

/// Container directories that a periodic check looks for.
const CONTAINERS_PER_CHECK: usize = 64;

impl Storage {
    /// Checks all volumes now. Afterwards, reports omit the replicas of lost disks. Waits for a disk that hangs, and may be
    /// cancelled.
    pub(crate) async fn check_volumes(&self) {
        let volumes = self.open_volumes();
        let checks: Vec<_> = volumes
            .map(|volume| self.check_volume(volume, true))
            .collect();
        join_all(checks).await;
    }

    /// Checks that the disk is present, and the directories of all its containers or of the next few.
    pub(crate) async fn check_volume(&self, volume: Arc<Volume>, all_containers: bool) {
        // The thread holds the lock, so that a disk that hangs occupies only one.
        let mut cursor = volume.begin_check().await;
        let containers = self.containers.clone();
        // Fails only at shutdown.
        let _ = blocking(move || {
            volume.check_presence();
            if volume.failure().is_none() {
                let (start, count) = if all_containers {
                    (0, usize::MAX)
                } else {
                    (*cursor, CONTAINERS_PER_CHECK)
                };
                *cursor = containers.remove_vanished(&volume, start, count);
            }
            if volume.failure().is_some() {
                containers.remove_all_on(&volume);
            }
        })
        .await;
    }

    /// Returns false if the chunk is damaged. It is then marked, reported to SCM and queued for repair.
    pub(crate) async fn verify_chunk(
        &self,
        container: &Arc<Container>,
        local: i64,
        chunk: Chunk,
    ) -> OpResult<bool> {
        let bytes = chunk.live_len();
        let is_good =
            on_container(container, Lane::Read, move |c| c.check_chunk(local, &chunk)).await?;
        if is_good {
            metrics::counter!(metric::DATANODE_SCANNER_BYTES).increment(bytes);
        } else {
            self.report_corrupt_block(container);
        }
        Ok(is_good)
    }

    fn report_corrupt_block(&self, container: &Container) {
        metrics::counter!(metric::DATANODE_SCANNER_CORRUPT_BLOCKS).increment(1);
        self.report_damage(container.id());
    }

    /// Reports the lost block files of a volume, and queues them for repair. If it is cancelled, the next call continues.
    pub(crate) async fn check_files(self: &Arc<Self>, volume: Arc<Volume>) {
        for container in self.containers.list_on(&volume) {
            // The first pass may have begun before this call.
            for _ in 0..2 {
                while self.check_next_files(&container).await {}
            }
        }
    }

    async fn check_next_files(self: &Arc<Self>, container: &Arc<Container>) -> bool {
        let storage = self.clone();
        let check = move |c: &Container| c.check_next_files(|| storage.report_corrupt_block(c));
        let checked = on_container(container, Lane::Read, check).await;
        checked.unwrap_or_else(|error| {
            tracing::warn!(container = container.id(), %error, "cannot check the block files");
            false
        })
    }
}
