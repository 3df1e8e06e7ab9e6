//! Imports a container replica from another datanode.

use std::collections::BTreeMap;
use std::sync::Arc;

use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::scm::import_container_part::Part;
use ozone_proto::scm::{ImportContainerPart, ImportContainerResponse};
use tonic::Streaming;

use super::Replicator;
use crate::container::ContainerImport;
use crate::error::{OpError, OpResult};
use crate::tokens::Access;
use crate::volume::{Lane, Volume, run_blocking};

impl Replicator {
    /// Checks the token, receives a whole container and adds it to this datanode.
    pub(crate) async fn import_container(
        &self,
        token: Option<String>,
        mut parts: Streaming<ImportContainerPart>,
    ) -> OpResult<ImportContainerResponse> {
        let Some(Part::Header(header)) = next(&mut parts).await? else {
            return Err(OpError::malformed(
                "a container import must start with a header",
            ));
        };
        let id = header.container_id;
        self.tokens
            .check_container(token.as_deref(), id, Access::Copy)?;
        let containers = self.storage.containers().clone();
        let importing = run_blocking(move || containers.begin_import(id)).await?;
        let volume = match self.find_interrupted(id).await? {
            Some((volume, _)) if importing.may_use(&volume) => volume,
            _ => importing.choose_volume(self.storage.volumes()?, &header)?,
        };
        if self.storage.containers().find(id).is_some() {
            let text = format!("container {id} has returned to this datanode with its disk");
            return Err(OpError::new(Code::ContainerExists, text));
        }
        let (begun, yields) = (volume.clone(), header.yields);
        let received = async {
            let incoming = run_blocking(move || ContainerImport::begin(begun, &header)).await?;
            self.receive(&volume, incoming, parts, yields).await
        };
        let container = match received.await {
            Ok(container) => container,
            Err(error) => {
                let may_resume = error.code != Code::DiskOutOfSpace && volume.failure().is_none();
                run_blocking(move || {
                    if !may_resume || ContainerImport::suspend(&volume, id).is_err() {
                        ContainerImport::abandon(&volume, id);
                    }
                    Ok(())
                })
                .await?;
                return Err(error);
            }
        };
        let counters = container.counters();
        let containers = self.storage.containers().clone();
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

    /// Returns the volume that holds an interrupted import of the container, and the lengths of its block files.
    pub(crate) async fn find_interrupted(
        &self,
        id: i64,
    ) -> OpResult<Option<(Arc<Volume>, BTreeMap<i64, u64>)>> {
        let mut volumes: Vec<_> = self.storage.volumes()?.iter().collect();
        volumes.retain(|it| it.failure().is_none() && !it.is_stalled() && !it.is_draining());
        volumes.retain(|it| self.storage.containers().replica_on(id, it).is_none());
        run_blocking(move || {
            Ok(volumes.into_iter().find_map(|volume| {
                let kept = ContainerImport::kept_files(&volume, id);
                (!kept.is_empty()).then_some((volume, kept))
            }))
        })
        .await
    }

    async fn receive(
        &self,
        volume: &Arc<Volume>,
        mut incoming: ContainerImport,
        mut parts: Streaming<ImportContainerPart>,
        yields: bool,
    ) -> OpResult<crate::container::Container> {
        while let Some(part) = next(&mut parts).await? {
            if let Part::Data(data) = &part {
                self.bandwidth.acquire(data.len() as u64).await;
            }
            incoming = store(volume, incoming, part, yields).await?;
        }
        let finishing = volume.io().run(Lane::Sync, move || incoming.finish());
        volume.spare_time().run(yields, finishing).await
    }
}

async fn next(parts: &mut Streaming<ImportContainerPart>) -> OpResult<Option<Part>> {
    let broken = |status: tonic::Status| OpError::new(Code::IoException, status.to_string());
    Ok(parts
        .message()
        .await
        .map_err(broken)?
        .and_then(|part| part.part))
}

pub(super) async fn store(
    volume: &Volume,
    mut incoming: ContainerImport,
    part: Part,
    yields: bool,
) -> OpResult<ContainerImport> {
    let work = move || {
        match part {
            Part::Header(_) => return Err(OpError::malformed("duplicate import header")),
            Part::Block(block) => incoming.block(&block)?,
            Part::Data(data) => incoming.data(&data)?,
            Part::Kept(_) => incoming.keep_chunk()?,
        }
        Ok(incoming)
    };
    volume
        .spare_time()
        .run(yields, volume.io().run(Lane::Write, work))
        .await
}
