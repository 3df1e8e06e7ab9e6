//! Copies a replica to another volume of this datanode, by an export and an import without the network.

use std::sync::Arc;

use ozone_proto::scm::ListKeptResponse;
use ozone_proto::scm::import_container_part::Part;
use tokio::sync::mpsc;

use super::export::send;
use super::import::store;
use crate::container::{Container, ContainerImport};
use crate::error::{OpError, OpResult};
use crate::io::Lane;
use crate::node::{Node, run_blocking};
use crate::volume::Volume;

/// Returns a verified, durable copy that is not in service. The caller has begun a move of the container.
pub(crate) async fn copy_to_volume(
    node: &Node,
    container: &Arc<Container>,
    volume: &Arc<Volume>,
) -> OpResult<Container> {
    let (id, kept) = (container.id(), ListKeptResponse::default());
    let (parts, mut queue) = mpsc::channel(1);
    let sending = send(node, container, parts, &kept);
    let receiving = async move {
        let Some(Part::Header(header)) = queue.recv().await.and_then(|it| it.part) else {
            return Err(OpError::internal("an export must start with a header"));
        };
        let target = volume.clone();
        let mut incoming = run_blocking(move || ContainerImport::begin(target, &header)).await?;
        while let Some(part) = queue.recv().await.and_then(|it| it.part) {
            incoming = store(volume, incoming, part).await?;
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
        node.containers.mark_changed(id);
        node.trigger_repair();
    })
}
