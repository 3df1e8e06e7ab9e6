//! Writes one striped block.
//!
//! Each cell goes directly to the datanode of its unit. A stripe is durable when all units have acknowledged a `PutBlock`
//! that covers it. Any failure ends the block, and so does a partial stripe: parity is never rewritten.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use ozone_common::checksum::crc32c;
use ozone_disk::UNCACHED_WRITE_OFFSET;
use ozone_model::{Scheme, UnitIndex};
use ozone_proto::hdds::datanode::container_command_request_proto::Body;
use ozone_proto::hdds::datanode::{
    BlockData, ChunkInfo, DatanodeBlockId, PutBlockRequestProto, Result as Code, Stripes,
    WriteChunkRequestProto,
};
use tokio::time::Instant;

use crate::datanodes::Datanodes;
use crate::erasure::Codec;
use crate::error::{BlockError, Result};
use crate::location::{LocatedBlock, Member};
use crate::streams::PendingCall;
use crate::write::block::{self, Abandoned, OpenBlock, Progress};
use crate::write::chunk_builder::{Chunk, checksum_data};

/// Requests without a reply so far.
type Calls = Vec<(UnitIndex, PendingCall)>;

#[derive(Debug)]
pub(super) struct StripeWriter {
    datanodes: Arc<Datanodes>,
    location: Arc<LocatedBlock>,
    scheme: Scheme,
    codec: Codec,
    /// The datanode of each unit.
    members: Vec<Member>,
    bytes_per_checksum: u32,
    /// A checksum for each unit of each stripe. Reconstruction verifies its result with them.
    cell_checksums: Vec<u32>,
    length: u64,
    opened: Instant,
    uncommitted: VecDeque<SentStripe>,
    /// The commit in flight, and its number of stripes.
    put: Option<(Calls, usize)>,
    is_sealed: bool,
    uncached: bool,
    has_failed_member: bool,
}

#[derive(Debug)]
struct SentStripe {
    data: Vec<Chunk>,
    /// The cells that are not empty, including parity.
    cells: Vec<(UnitIndex, ChunkInfo)>,
    calls: Calls,
}

impl SentStripe {
    fn bytes(&self) -> usize {
        self.data.iter().map(|chunk| chunk.data.len()).sum()
    }
}

impl StripeWriter {
    /// Fails unless the location names a datanode for each unit of `scheme`.
    pub(super) fn new(
        datanodes: Arc<Datanodes>,
        location: Arc<LocatedBlock>,
        scheme: Scheme,
        bytes_per_checksum: u32,
    ) -> Result<Self> {
        let member = |unit| {
            let found = location.members.iter().find(|it| it.unit == Some(unit));
            found
                .filter(|_| location.scheme == Some(scheme))
                .cloned()
                .ok_or_else(|| {
                    let name = location.name();
                    BlockError::protocol(
                        "OM",
                        format!("block {name} lacks unit {unit} of {scheme}"),
                    )
                })
        };
        let members = scheme.indexes().map(member).collect::<Result<_>>()?;
        Ok(Self {
            datanodes,
            location,
            scheme,
            codec: Codec::new(scheme),
            members,
            bytes_per_checksum,
            cell_checksums: Vec::new(),
            length: 0,
            opened: Instant::now(),
            uncommitted: VecDeque::new(),
            put: None,
            is_sealed: false,
            uncached: false,
            has_failed_member: false,
        })
    }

    pub(super) fn with_uncached(self, uncached: bool) -> Self {
        Self { uncached, ..self }
    }

    /// Whether another stripe of `scheme` fits, and is likely to succeed.
    pub(super) fn accepts(&self, scheme: Scheme) -> bool {
        !self.is_sealed
            && self.scheme == scheme
            && self.length + scheme.stripe_bytes() <= self.datanodes.config.max_block_size
            && !self.datanodes.exclude_list.has(&self.location)
    }

    pub(super) fn seal(&mut self) {
        self.is_sealed = true;
    }

    /// Returns the most bytes of parity that are still in memory.
    pub(super) fn parity_bytes(&self) -> usize {
        let sending = self.uncommitted.iter().filter(|it| !it.calls.is_empty());
        sending.count() * self.scheme.parity() * self.scheme.cell() as usize
    }

    /// Sends one stripe. Each chunk is a cell, and only the last may be short.
    pub(super) fn send(&mut self, data: Vec<Chunk>) {
        debug_assert!(!self.is_sealed, "stripe sent to a sealed block");
        let scheme = self.scheme;
        let parity = self
            .codec
            .encode(&Vec::from_iter(data.iter().map(|it| &it.data[..])));
        let offset = self.length / scheme.data() as u64;
        let (mut cells, mut calls) = (Vec::new(), Vec::new());
        for unit in scheme.indexes() {
            let (bytes, checksums) = if scheme.is_parity(unit) {
                let cell = &parity[unit.position() - scheme.data()];
                (cell.clone(), checksum_data(cell, self.bytes_per_checksum))
            } else if let Some(chunk) = data.get(unit.position()) {
                (chunk.data.clone(), chunk.checksums.clone())
            } else {
                self.cell_checksums.push(crc32c(&[]));
                continue;
            };
            self.cell_checksums
                .push(crc32c(&checksums.checksums.concat()));
            let info = block::chunk_info(&self.location, offset, bytes.len(), checksums);
            calls.push(self.start_cell(unit, info.clone(), bytes));
            cells.push((unit, info));
        }
        let stripe = SentStripe { data, cells, calls };
        self.length += stripe.bytes() as u64;
        self.is_sealed = (stripe.bytes() as u64) < scheme.stripe_bytes();
        self.uncommitted.push_back(stripe);
    }

    fn start_cell(
        &self,
        unit: UnitIndex,
        info: ChunkInfo,
        data: Bytes,
    ) -> (UnitIndex, PendingCall) {
        let body = WriteChunkRequestProto {
            block_id: self.id(unit),
            chunk_data: Some(info),
            data: Some(data),
            uncached: (self.uncached || self.length >= UNCACHED_WRITE_OFFSET).then_some(true),
            ..Default::default()
        };
        self.start(unit, Body::WriteChunk(body))
    }

    /// Commits the first `stripes` uncommitted stripes, which extend the block to `length`.
    fn start_put(&self, stripes: usize, length: u64, eof: bool) -> Calls {
        let scheme = self.scheme;
        let checksums = length.div_ceil(scheme.stripe_bytes()) as usize * scheme.units();
        let put = |unit| {
            let cells = self.uncommitted.range(..stripes).flat_map(|it| &it.cells);
            let cells = cells.filter(|(index, _)| *index == unit);
            let body = PutBlockRequestProto {
                block_data: BlockData {
                    block_id: self.id(unit),
                    chunks: cells.map(|(_, info)| info.clone()).collect(),
                    size: Some(scheme.unit_length(unit, length) as i64),
                    ..Default::default()
                },
                eof: Some(eof),
                sync: Some(true),
                incremental: Some(true),
                stripes: Some(Stripes {
                    block_group_len: length,
                    bytes_per_checksum: self.bytes_per_checksum,
                    cell_checksums: self.cell_checksums[..checksums].to_vec(),
                    ..Default::default()
                }),
                ..Default::default()
            };
            self.start(unit, Body::PutBlock(body))
        };
        scheme.indexes().map(put).collect()
    }

    fn id(&self, unit: UnitIndex) -> DatanodeBlockId {
        DatanodeBlockId {
            replica_index: Some(unit.get() as i32),
            ..self.location.id(0)
        }
    }

    fn start(&self, unit: UnitIndex, body: Body) -> (UnitIndex, PendingCall) {
        let member = &self.members[unit.position()];
        (
            unit,
            block::start(&self.datanodes, &self.location, member, body),
        )
    }

    /// Waits for all replies to the commit, or else to the oldest stripe in flight. Cancel safe.
    async fn replies(&mut self) -> Result<(), (usize, BlockError)> {
        let put = self.put.iter_mut().map(|(calls, _)| calls);
        let stripes = self.uncommitted.iter_mut().map(|it| &mut it.calls);
        let Some(calls) = put.chain(stripes).find(|calls| !calls.is_empty()) else {
            return std::future::pending().await;
        };
        while let Some((unit, call)) = calls.last_mut() {
            tokio::select! {
                biased;
                reply = call.next_ok() => drop(reply.map_err(|error| (unit.position(), error))?),
                down = self.datanodes.first_down(&self.members) => return Err(down),
            }
            calls.pop();
        }
        Ok(())
    }

    fn take_committed(&mut self) -> Progress {
        let Some((_, stripes)) = self.put.take() else {
            return Progress::Stored;
        };
        let (mut offset, mut durable) = (self.durable_end().offset, Vec::new());
        for chunk in self.uncommitted.drain(..stripes).flat_map(|it| it.data) {
            durable.extend(block::extents(&self.location, &chunk, offset, 0));
            offset += chunk.data.len() as u64;
        }
        Progress::Durable(durable)
    }

    fn fail(&mut self, member: usize, error: BlockError) -> Progress {
        let code = match &error {
            BlockError::Datanode { result, .. } => *result,
            _ => Code::IoException,
        };
        match code {
            // The next block comes with a new token.
            Code::BlockTokenVerificationFailed => {}
            Code::DiskOutOfSpace | Code::IoException => {
                self.has_failed_member = true;
                self.datanodes.exclude_datanode(&self.members[member]);
            }
            _ => self
                .datanodes
                .exclude_list
                .add_container(self.location.container),
        }
        self.datanodes.exclude_while_down(&self.members);
        Progress::Failed(error)
    }
}

impl OpenBlock for StripeWriter {
    fn location(&self) -> &Arc<LocatedBlock> {
        &self.location
    }

    fn length(&self) -> u64 {
        self.length
    }

    fn uncommitted_bytes(&self) -> usize {
        self.uncommitted.iter().map(SentStripe::bytes).sum()
    }

    fn first_uncommitted(&self) -> Option<u64> {
        let chunks = self.uncommitted.iter().flat_map(|it| &it.data);
        chunks.map(|chunk| chunk.seq).min()
    }

    fn seal_if_due(&mut self, is_scattered: bool) {
        let config = &self.datanodes.config;
        self.is_sealed |= block::is_seal_due(config, self.length, self.opened, is_scattered);
    }

    fn is_finished(&self) -> bool {
        self.is_sealed && self.uncommitted.is_empty()
    }

    fn is_waiting(&self) -> bool {
        self.put.is_some() || self.uncommitted.iter().any(|it| !it.calls.is_empty())
    }

    fn put_if_due(&mut self, all: bool) {
        let stored = self.uncommitted.iter().take_while(|it| it.calls.is_empty());
        let (stripes, bytes) = stored.fold((0, 0), |(n, b), it| (n + 1, b + it.bytes()));
        let is_complete = stripes == self.uncommitted.len() && (all || self.is_sealed);
        let is_due = is_complete || bytes >= block::put_threshold(&self.datanodes.config);
        if self.put.is_none() && stripes > 0 && is_due {
            let length = self.durable_end().offset + bytes as u64;
            self.put = Some((self.start_put(stripes, length, is_complete), stripes));
        }
    }

    fn progress(&mut self) -> BoxFuture<'_, Progress> {
        Box::pin(async move {
            match self.replies().await {
                Ok(()) => self.take_committed(),
                Err((member, error)) => self.fail(member, error),
            }
        })
    }

    fn abandon(&mut self) -> Abandoned {
        Abandoned {
            chunks: self.uncommitted.drain(..).flat_map(|it| it.data).collect(),
            // The writer waits for none of them, because it can stage the chunks.
            members: Vec::new(),
            is_stalled: false,
            has_failed_member: self.has_failed_member,
        }
    }
}
