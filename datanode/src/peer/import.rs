//! Imports a container replica from another datanode.

use std::sync::Arc;

use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::scm::import_container_part::Part;
use ozone_proto::scm::{ImportContainerPart, ImportContainerResponse};
use tonic::Streaming;

use crate::container::ContainerImport;
use crate::error::{OpError, OpResult};
use crate::io::Lane;
use crate::node::{Node, run_blocking};
use crate::tokens::Access;
use crate::volume::Volume;

/// Checks the token, receives a whole container and adds it to this datanode. Cleans up after a failure.
pub(super) async fn import_container(
    node: &Arc<Node>,
    token: Option<String>,
    mut parts: Streaming<ImportContainerPart>,
) -> OpResult<ImportContainerResponse> {
    let Some(Part::Header(header)) = next(&mut parts).await? else {
        return Err(OpError::malformed(
            "a container import must start with a header",
        ));
    };
    let id = header.container_id;
    node.tokens
        .check_container(token.as_deref(), id, Access::Copy)?;
    let containers = node.containers.clone();
    let importing = run_blocking(move || containers.begin_import(id)).await?;
    let volume = node.volumes()?.choose(1)?;
    if node.containers.find(id).is_some() {
        let text = format!("container {id} has returned to this datanode with its disk");
        return Err(OpError::new(Code::ContainerExists, text));
    }
    let begun = volume.clone();
    let received = async {
        let incoming = run_blocking(move || ContainerImport::begin(begun, &header)).await?;
        receive(&volume, incoming, parts).await
    };
    let container = match received.await {
        Ok(container) => container,
        Err(error) => {
            run_blocking(move || {
                ContainerImport::abandon(&volume, id);
                Ok(())
            })
            .await?;
            return Err(error);
        }
    };
    let counters = container.counters();
    let containers = node.containers.clone();
    run_blocking(move || {
        containers.adopt(container);
        drop(importing);
        Ok(())
    })
    .await?;
    tracing::info!(
        container = id,
        blocks = counters.blocks,
        "container imported"
    );
    Ok(ImportContainerResponse {
        blocks: counters.blocks,
        bytes: counters.bytes,
    })
}

async fn next(parts: &mut Streaming<ImportContainerPart>) -> OpResult<Option<Part>> {
    let broken = |status: tonic::Status| OpError::new(Code::IoException, status.to_string());
    Ok(parts
        .message()
        .await
        .map_err(broken)?
        .and_then(|part| part.part))
}

async fn receive(
    volume: &Arc<Volume>,
    mut incoming: ContainerImport,
    mut parts: Streaming<ImportContainerPart>,
) -> OpResult<crate::container::Container> {
    while let Some(part) = next(&mut parts).await? {
        let work = move || {
            match part {
                Part::Header(_) => return Err(OpError::malformed("duplicate import header")),
                Part::Block(block) => incoming.block(&block)?,
                Part::Data(data) => incoming.data(&data)?,
            }
            Ok(incoming)
        };
        incoming = volume.io().run(Lane::Write, work).await?;
    }
    volume.io().run(Lane::Sync, move || incoming.finish()).await
}
