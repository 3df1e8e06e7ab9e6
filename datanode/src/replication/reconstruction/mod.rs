//! Decodes a lost or damaged unit from the other units of its container.
//!
//! A new unit starts as a damaged one: it appears atomically with the rows of all its blocks, and with every cell
//! missing. One procedure thus rebuilds a unit, resumes after an interruption, and repairs single cells. Each cell is
//! verified against its writer's checksum before it is stored, and read back before the unit is reported as whole.

mod inventory;
mod sources;

use std::sync::Arc;

use bytes::Bytes;
use ozone_proto::hdds::datanode::{Result as Code, Stripes};
use ozone_proto::scm::{ImportBlock, ImportHeader};
use ozone_telemetry::metric;

use self::inventory::Inventory;
pub(crate) use self::sources::Source;
use self::sources::Sources;
use crate::chunk::Chunk;
use crate::container::{Container, ContainerImport, State, on_container};
use crate::error::{OpError, OpResult};
use crate::peer::Peers;
use crate::replication::RepairBandwidth;
use crate::storage::Storage;
use crate::unit::Unit;
use crate::volume::{Lane, run_blocking};

/// The unit that this datanode is to hold.
pub(crate) struct Target {
    pub(crate) container: i64,
    pub(crate) pipeline: String,
    pub(crate) unit: Unit,
}

/// Rebuilds units on this datanode.
pub(crate) struct Reconstructor {
    storage: Arc<Storage>,
    peers: Arc<Peers>,
    bandwidth: Arc<RepairBandwidth>,
}

impl Reconstructor {
    pub(crate) fn new(
        storage: Arc<Storage>,
        peers: Arc<Peers>,
        bandwidth: Arc<RepairBandwidth>,
    ) -> Self {
        Self {
            storage,
            peers,
            bandwidth,
        }
    }

    /// Creates or completes a closed unit. Decodes as much as it can, and returns the first error. Idempotent.
    pub(crate) async fn reconstruct(&self, target: Target, sources: Vec<Source>) -> OpResult<()> {
        let id = target.container;
        let mut sources = Sources::new(&self.peers, &self.bandwidth, id, target.unit, sources);
        if self.storage.containers().find(id).is_none() {
            self.create(&target, &mut sources).await?;
        }
        let container = self.storage.containers().get(id)?;
        container.check_index(target.unit.index.get().cast_signed())?;
        container.check_closed()?;
        let _guard = container.lock_reconstruction().await;
        let completed = complete(&container, &mut sources).await;
        self.storage.containers().mark_changed(id);
        completed.inspect(
            |()| tracing::info!(container = id, unit = %target.unit.index, "unit reconstructed"),
        )
    }

    /// Adds the unit with all its blocks and none of their data.
    async fn create(&self, target: &Target, sources: &mut Sources<'_>) -> OpResult<()> {
        let (id, unit, containers) = (
            target.container,
            target.unit,
            self.storage.containers().clone(),
        );
        let importing = run_blocking(move || containers.begin_import(id)).await?;
        let inventory = sources.inventory().await?;
        let blocks = inventory.blocks();
        let header = ImportHeader {
            container_id: id,
            state: State::Closed.name().to_owned(),
            pipeline_id: target.pipeline.clone(),
            max_size: self.storage.container_size(),
            bcsid: inventory.stripe_count(),
            delete_transaction_id: inventory.delete_tx(),
            block_count: blocks.len() as u64,
            unit: unit.index.get().cast_signed(),
            scheme: Some(unit.scheme.into()),
            bytes: blocks.iter().map(|(_, it)| unit.length(it)).sum(),
            ..ImportHeader::default()
        };
        let storage = self.storage.clone();
        run_blocking(move || {
            let volume = importing.choose_volume(storage.volumes()?, &header)?;
            // It may have returned with its disk.
            if storage.containers().find(id).is_some() {
                return Ok(());
            }
            let imported =
                ContainerImport::begin(volume.clone(), &header).and_then(|mut import| {
                    for (local, stripes) in blocks {
                        add_blank_block(&mut import, unit, local, stripes)?;
                    }
                    import.finish()
                });
            storage
                .containers()
                .adopt(imported.inspect_err(|_| ContainerImport::abandon(&volume, id))?);
            Ok(())
        })
        .await
    }
}

fn add_blank_block(
    import: &mut ContainerImport,
    unit: Unit,
    local: i64,
    stripes: Stripes,
) -> OpResult<()> {
    let (mut cells, dead) = (unit.blank_cells(&stripes), unit.dead_cells(&stripes));
    for cell in &mut cells {
        cell.trim(&dead);
    }
    import.block(&ImportBlock {
        local_id: local,
        size: unit.length(&stripes),
        chunks: cells.iter().map(Chunk::to_stored).collect(),
        stripes: Some(stripes),
        ..ImportBlock::default()
    })?;
    cells
        .iter()
        .filter(|it| it.live_len() > 0)
        .try_for_each(|_| import.data(&Bytes::new()))
}

async fn complete(container: &Arc<Container>, sources: &mut Sources<'_>) -> OpResult<()> {
    let inventory = sources.inventory().await?;
    let mut done = Ok(());
    for (local, stripes) in inventory.blocks() {
        let merged = on_container(container, Lane::Sync, move |c| {
            c.merge_stripes(local, &stripes)
        });
        done = done.and(merged.await);
    }
    if done.is_ok() {
        let count = inventory.stripe_count();
        on_container(container, Lane::Sync, move |c| c.finish_merge(count)).await?;
    }
    for (local, _) in container.incomplete_blocks() {
        let completed = complete_block(container, local, &inventory, sources).await;
        on_container(container, Lane::Read, move |c| {
            c.finish_block(local);
            c.check_closed()
        })
        .await?;
        match completed {
            Ok(()) => metrics::counter!(metric::DATANODE_BLOCKS_REPAIRED).increment(1),
            // It has been deleted meanwhile.
            Err(error) if error.code == Code::NoSuchBlock => {}
            Err(error) if error.code == Code::DiskOutOfSpace => return Err(error),
            Err(error) => {
                done = done.and(Err(error));
                sources.check_reachable().await?;
            }
        }
    }
    on_container(container, Lane::Sync, |c| c.volume().db().sync()).await?;
    done
}

async fn complete_block(
    container: &Arc<Container>,
    local: i64,
    inventory: &Inventory,
    sources: &mut Sources<'_>,
) -> OpResult<()> {
    let plan = move |c: &Container| Ok((c.stripes(local)?, c.chunks_to_fetch(local)?));
    let (stripes, mut cells) = on_container(container, Lane::Read, plan).await?;
    let stripes = Arc::new(stripes.ok_or_else(|| container.was_deleted(local))?);
    cells.retain(|it| it.live_len() > 0);
    let mut done = Ok(());
    for cell in cells {
        let (span, shared) = (cell.offset..cell.end(), stripes.clone());
        match sources.decode(local, &stripes, &cell).await {
            Ok(data) => {
                let store = move |c: &Container| c.store_cell(local, &shared, span.start, &data);
                on_container(container, Lane::Write, store).await?;
            }
            Err(_) if inventory.is_abandoned(local, cell.offset) => {
                on_container(container, Lane::Sync, move |c| {
                    c.trim_block(0, local, &[span])
                })
                .await?;
            }
            Err(error) => {
                done = done.and(Err(error));
                sources.check_reachable().await?;
            }
        }
    }
    // A cell that has failed may have been trimmed meanwhile.
    if on_container(container, Lane::Sync, move |c| c.finish_cells(local)).await? {
        return Ok(());
    }
    let text = format!(
        "block {}/{local} does not read back as it was written",
        container.id()
    );
    done.and(Err(OpError::new(Code::ChecksumMismatch, text)))
}
