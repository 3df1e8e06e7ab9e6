//! Creates the containers of pipelines, each at most once on this datanode.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ozone_proto::hdds::datanode::Result as Code;

use super::Storage;
use crate::container::{Container, NewContainer};
use crate::error::{OpError, OpResult};

impl Storage {
    /// Returns the container `id`. If absent, creates it for `pipeline`; see [`Self::new_container`]. Blocking.
    pub(crate) fn get_or_create_container(
        &self,
        id: i64,
        pipeline: &str,
        required_space: u64,
    ) -> OpResult<Arc<Container>> {
        if let Some(container) = self.containers.find(id) {
            return Ok(container);
        }
        let created = self.create_container(&self.new_container(id, pipeline, required_space));
        // Another thread may have created the container concurrently.
        created.or_else(|error| self.containers.find(id).ok_or(error))
    }

    /// Returns the container that a commit changes. If no disk can hold it, gives up this replica for good and fails
    /// with `CONTAINER_MISSING`: the other members continue, and SCM copies it later. Blocking.
    pub(crate) fn container_for_commit(&self, id: i64, pipeline: &str) -> OpResult<Arc<Container>> {
        self.get_or_create_container(id, pipeline, 0)
            .or_else(|error| {
                let has_no_disk = self
                    .volumes()?
                    .iter()
                    .all(|volume| volume.failure().is_some() || volume.is_draining());
                if error.code == Code::ContainerMissing
                    || !(has_no_disk || error.code == Code::DiskOutOfSpace)
                {
                    return Err(error);
                }
                self.containers.decide_creation(id, || {
                    self.await_store(|| self.pipeline_store.record_created(pipeline, id))
                })?;
                // A concurrent write may have created it after all, and must not miss this commit.
                self.containers
                    .find(id)
                    .ok_or(OpError::new(Code::ContainerMissing, error.message))
            })
    }

    /// Creates a container that has never existed on this datanode. A lost container, for example on a missing disk, is
    /// not recreated: the empty container would look like a valid replica. Blocking.
    pub(crate) fn create_container(&self, new: &NewContainer) -> OpResult<Arc<Container>> {
        self.containers
            .decide_creation(new.id, || self.create_once(new))
    }

    fn await_store<T>(&self, access: impl FnOnce() -> T) -> T {
        self.store_waits.fetch_add(1, Ordering::Relaxed);
        let result = access();
        self.store_waits.fetch_sub(1, Ordering::Relaxed);
        result
    }

    fn create_once(&self, new: &NewContainer) -> OpResult<Arc<Container>> {
        let store = &self.pipeline_store;
        if self.await_store(|| store.has_created(&new.pipeline_id, new.id))?
            && self.containers.find(new.id).is_none()
        {
            let text = format!(
                "container {} was created on this datanode but is missing: check its data volumes",
                new.id
            );
            return Err(OpError::new(Code::ContainerMissing, text));
        }
        let container = self.containers.create(self.volumes()?, new)?;
        self.await_store(|| store.record_created(&new.pipeline_id, new.id))?;
        Ok(container)
    }

    /// Returns the parameters of a new container that needs `required_space` free bytes.
    pub(crate) fn new_container(
        &self,
        id: i64,
        pipeline: &str,
        required_space: u64,
    ) -> NewContainer {
        NewContainer {
            id,
            pipeline_id: pipeline.to_owned(),
            node_id: self.datanode.to_string(),
            max_size: self.container_size,
            required_space,
            unit: None,
        }
    }
}
