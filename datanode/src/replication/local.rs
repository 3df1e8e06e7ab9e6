//! Copies a replica to another volume of this datanode, by an export and an import without the network.

use std::sync::Arc;

use ozone_proto::scm::ListKeptResponse;
use ozone_proto::scm::import_container_part::Part;
use tokio::sync::mpsc;

use super::Replicator;
use super::import::store;
use crate::container::{Container, ContainerImport};
use crate::error::{OpError, OpResult};
use crate::volume::{Lane, Volume, run_blocking};

impl Replicator {
    /// Returns a verified, durable copy that is not in service. The caller has begun a move of the container.
    pub(crate) async fn copy_to_volume(
        &self,
        container: &Arc<Container>,
        volume: &Arc<Volume>,
        yields: bool,
    ) -> OpResult<Container> {
        let (id, kept) = (container.id(), ListKeptResponse::default());
        let (parts, mut queue) = mpsc::channel(1);
        let sending = self.send(container, parts, &kept, yields);
        let receiving = async move {
            let Some(Part::Header(header)) = queue.recv().await.and_then(|it| it.part) else {
                return Err(OpError::internal("an export must start with a header"));
            };
            let target = volume.clone();
            let mut incoming =
                run_blocking(move || ContainerImport::begin(target, &header)).await?;
            while let Some(part) = queue.recv().await.and_then(|it| it.part) {
                incoming = store(volume, incoming, part, yields).await?;
            }
            Ok(incoming)
        };
        let (sent, received) = tokio::join!(sending, receiving);
        let target = volume.clone();
        let finish = move || {
            let copy = sent.and(received).and_then(ContainerImport::finish);
            copy.inspect_err(|_| ContainerImport::abandon(&target, id))
        };
        volume.io().run(Lane::Sync, finish).await.inspect_err(|_| {
            // The export may have found damage.
            self.storage.report_damage(id);
        })
    }
}
