//! Exports a container replica to another datanode.

use std::sync::Arc;

use bytes::Bytes;
use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::scm::import_container_part::Part;
use ozone_proto::scm::{
    ImportContainerPart, ImportHeader, KeptChunk, ListKeptRequest, ListKeptResponse,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::Replicator;
use crate::container::{Container, State, on_container};
use crate::error::{OpError, OpResult};
use crate::peer::{RPC_TIMEOUT, client_on};
use crate::rows::BlockRow;
use crate::volume::{Lane, run_blocking};

/// Blocks per database scan.
const PAGE_SIZE: usize = 256;
/// Capacity of the send queue, in parts.
const QUEUE_CAPACITY: usize = 4;

type Parts = mpsc::Sender<ImportContainerPart>;

impl Replicator {
    /// Copies a closed container to the datanode whose peer service is at `address`. Both ends verify every chunk.
    /// The copy lacks the chunks that this replica is known to lack. New damage fails it, so that SCM chooses again.
    /// One that `yields` uses only the spare time of both disks.
    pub(crate) async fn export_container(
        &self,
        id: i64,
        address: &str,
        yields: bool,
    ) -> OpResult<()> {
        let container = self.storage.containers().get(id)?;
        let state = container.state();
        if !matches!(state, State::Closed | State::QuasiClosed) {
            let text = format!(
                "cannot export container {id} ({}): it must be closed",
                state.name()
            );
            return Err(OpError::new(Code::UnclosedContainerIo, text));
        }
        let copied = container.clone();
        let _export_guard = run_blocking(move || Ok(copied.begin_export())).await?;
        let (parts, outgoing) = mpsc::channel(QUEUE_CAPACITY);
        let mut client = self.peers.client(address)?;
        let listing = client.list_kept(
            self.peers
                .request((id, 0), ListKeptRequest { container_id: id }),
        );
        // The list only saves traffic: without it, the whole container is sent.
        let kept = match tokio::time::timeout(RPC_TIMEOUT, listing).await {
            Ok(Ok(kept)) => kept.into_inner(),
            _ => ListKeptResponse::default(),
        };
        if !kept.lengths.is_empty() {
            tracing::info!(container = id, "resuming an interrupted copy");
        }
        let sending = self.send(&container, parts, &kept, yields);
        let connection = self.peers.data_connection(address)?;
        let mut client = client_on(connection.channel());
        let importing =
            client.import_container(self.peers.request((id, 0), ReceiverStream::new(outgoing)));
        let (sent, imported) = tokio::join!(sending, importing);
        if sent.is_err() {
            // The export may have found damage: report it and trigger a repair.
            self.storage.report_damage(id);
        }
        // If the receiver closed the stream, its status has the reason.
        match imported {
            Ok(_) => sent,
            Err(status) => {
                sent?;
                Err(OpError::new(
                    Code::IoException,
                    format!("{address}: {status}"),
                ))
            }
        }
    }

    pub(super) async fn send(
        &self,
        container: &Arc<Container>,
        parts: Parts,
        kept: &ListKeptResponse,
        yields: bool,
    ) -> OpResult<()> {
        let (descriptor, counters) = (container.descriptor(), container.counters());
        let header = ImportHeader {
            container_id: descriptor.id,
            state: descriptor.state.name().to_owned(),
            pipeline_id: descriptor.pipeline_id,
            origin_node_id: descriptor.origin_node_id,
            max_size: descriptor.max_size,
            bcsid: counters.bcsid,
            delete_transaction_id: counters.delete_tx,
            block_count: counters.blocks,
            unit: container.replica_index(),
            scheme: descriptor.unit.map(|it| it.scheme.into()),
            yields,
            bytes: counters.bytes,
        };
        if !send_part(&parts, Part::Header(header)).await {
            return Ok(());
        }
        let mut start = 0;
        loop {
            let page =
                on_container(container, Lane::Read, move |c| c.blocks(start, PAGE_SIZE)).await?;
            let Some((last, _)) = page.last().copied() else {
                return Ok(());
            };
            for (local, row) in page {
                let kept = kept.lengths.get(&local).copied().unwrap_or(0);
                if !self
                    .send_block(container, &parts, (local, row), kept, yields)
                    .await?
                {
                    return Ok(());
                }
            }
            let Some(next) = last.checked_add(1) else {
                return Ok(());
            };
            start = next;
        }
    }

    /// Returns false if the receiver closed the stream. It already has the first `kept` bytes.
    async fn send_block(
        &self,
        container: &Arc<Container>,
        parts: &Parts,
        (local, row): (i64, BlockRow),
        kept: u64,
        yields: bool,
    ) -> OpResult<bool> {
        let (chunks, stripes) = on_container(container, Lane::Read, move |c| {
            Ok((c.chunks(local)?, c.stripes(local)?))
        })
        .await?;
        let block = row.to_wire(local, &chunks, stripes);
        if !send_part(parts, Part::Block(block)).await {
            return Ok(false);
        }
        for chunk in chunks {
            if chunk.live_len() == 0 {
                continue;
            }
            if chunk.end() <= kept && container.missing_from(local).is_none() {
                if !send_part(parts, Part::Kept(KeptChunk {})).await {
                    return Ok(false);
                }
                continue;
            }
            self.bandwidth.acquire(chunk.live_len()).await;
            let read = on_container(container, Lane::Read, move |container| {
                let verified = container.read_live(local, &chunk);
                if verified.is_err() {
                    let is_known = container
                        .missing_from(local)
                        .is_some_and(|from| from <= chunk.offset);
                    container.check_chunk(local, &chunk)?;
                    if is_known {
                        return Ok(Bytes::new());
                    }
                }
                verified
            });
            let data = container.volume().spare_time().run(yields, read).await?;
            if !send_part(parts, Part::Data(data)).await {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

async fn send_part(parts: &Parts, part: Part) -> bool {
    parts
        .send(ImportContainerPart { part: Some(part) })
        .await
        .is_ok()
}
