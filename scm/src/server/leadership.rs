//! Follows this SCM's role in the Raft group.

use std::sync::Arc;

use ozone_common::clock::Clock;
use ozone_common::rng::Rng;

use crate::block::Allocator;
use crate::deleted_blocks::Deletions;
use crate::epoch::Epochs;
use crate::log::Log;
use crate::node::Nodes;
use crate::state::machine::Store;
use crate::work::WorkQueue;

/// Prepares the components for each tenure.
pub(crate) struct Leadership {
    clock: Arc<dyn Clock>,
    rng: Arc<dyn Rng>,
    store: Arc<Store>,
    log: Arc<Log>,
    nodes: Arc<Nodes>,
    work_queue: Arc<WorkQueue>,
    epochs: Arc<Epochs>,
    deletions: Arc<Deletions>,
    allocator: Arc<Allocator>,
}

impl Leadership {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        clock: &Arc<dyn Clock>,
        rng: &Arc<dyn Rng>,
        store: &Arc<Store>,
        log: &Arc<Log>,
        nodes: &Arc<Nodes>,
        work_queue: &Arc<WorkQueue>,
        epochs: &Arc<Epochs>,
        deletions: &Arc<Deletions>,
        allocator: &Arc<Allocator>,
    ) -> Self {
        Self {
            clock: clock.clone(),
            rng: rng.clone(),
            store: store.clone(),
            log: log.clone(),
            nodes: nodes.clone(),
            work_queue: work_queue.clone(),
            epochs: epochs.clone(),
            deletions: deletions.clone(),
            allocator: allocator.clone(),
        }
    }

    /// Serves during each tenure as the leader, until the group stops.
    pub(crate) async fn track(self) {
        let catching_up = async {
            self.log.catch_up().await;
            self.work_queue.request_pass();
        };
        tokio::join!(catching_up, self.serve_tenures());
    }

    async fn serve_tenures(&self) {
        while let Ok(tenure) = self.log.group().next_tenure().await {
            let tenure = Arc::new(tenure);
            tracing::info!(term = tenure.term(), "became the leader");
            self.deletions.reset();
            self.nodes.begin_term(self.clock.monotonic());
            let is_new_cluster = self.store.model().datanodes().next().is_none();
            self.epochs
                .begin_tenure(&tenure, self.rng.u64(), is_new_cluster);
            self.log.set_tenure(Some(tenure.clone()));
            self.allocator.prefetch_ids();
            self.work_queue.request_pass();
            self.work_queue.resume_workers();
            // SCM holds no state for clients, so a suspended tenure has nothing to keep.
            tenure.interrupted().await;
            tenure.end();
            tracing::info!("lost leadership");
            self.log.set_tenure(None);
            self.work_queue.request_pass();
        }
    }
}
