//! Reads of the model that several components share. Each releases the model before it returns or yields.

use std::sync::Arc;

use ozone_common::ids::ContainerId;
use ozone_model::StoragePolicy;
use ozone_proto::scm as wire;

use crate::container::Container;
use crate::pipeline::Pipeline;
use crate::state::machine::Store;

/// Number of containers that a task handles before it yields.
pub(crate) const CONTAINER_PAGE: usize = 1000;

impl Store {
    /// Returns the next containers after `after`, few enough to handle without yielding. Empty at the end.
    fn containers_after(&self, after: Option<&Arc<Container>>) -> Vec<Arc<Container>> {
        let from = ContainerId(after.map_or(0, |last| last.id.get() + 1));
        let model = self.model();
        model.containers_from(from).take(CONTAINER_PAGE).collect()
    }

    /// Visits all containers in id order, and yields between pages.
    pub(crate) async fn for_each_container(&self, mut visit: impl FnMut(&Container)) {
        let mut page = self.containers_after(None);
        while !page.is_empty() {
            page.iter().for_each(|container| visit(container));
            tokio::task::yield_now().await;
            page = self.containers_after(page.last());
        }
    }

    /// Returns the block token signing keys and their version.
    pub(crate) fn secret_keys(&self) -> (Vec<wire::SecretKey>, u64) {
        let model = self.model();
        let keys = model.keys().iter().map(|key| wire::SecretKey {
            id: key.id.as_bytes().to_vec().into(),
            created_ms: i64::try_from(key.created_ms).unwrap_or(i64::MAX),
            expires_ms: i64::try_from(key.expires_ms).unwrap_or(i64::MAX),
            key: key.bytes.clone().into(),
        });
        (keys.collect(), model.keys_version())
    }

    pub(crate) fn open_pipelines(&self, policy: StoragePolicy) -> Vec<Arc<Pipeline>> {
        let model = self.model();
        let open = model.open_pipelines(policy).iter();
        open.filter_map(|id| model.pipeline(*id).cloned()).collect()
    }

    /// Returns the container of a striped pipeline, while it is open.
    pub(crate) fn striped_container(&self, pipeline: &Pipeline) -> Option<Arc<Container>> {
        let model = self.model();
        let id = model.open_containers(pipeline.id).next()?;
        model.container(id)
    }
}
