//! Reads of striped blocks.
//!
//! Each cell comes from its data unit. If that is missing, damaged or slow, the same offsets of other units are read
//! and decoded. Those can hold other files; if the token does not cover them, a datanode decodes instead.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt, TryStreamExt};
use ozone_model::{CellRange, Scheme, UnitIndex};
use ozone_proto::hdds::datanode::{ChunkInfo, Result as Code};
use ozone_telemetry::metric;

use super::ranges;
use super::replicas::{Failure, all_failed, read_replica, record_failure, refusal};
use super::short_circuit::LocalFileCache;
use crate::buffers::join;
use crate::datanodes::Datanodes;
use crate::datanodes::hedge::Hedge;
use crate::erasure::Codec;
use crate::error::{BlockError, Result};
use crate::location::{BlockRange, LocatedBlock, Member};
use crate::progress;

/// Larger cells are read in parts, so that a part fits one message and decodes in less than a millisecond.
const PART_BYTES: u64 = 1 << 20;
const CONCURRENT_PARTS: usize = 8;

/// A striped block, and the means to read it.
#[derive(Clone, Copy)]
pub(super) struct StripedBlock<'a> {
    datanodes: &'a Arc<Datanodes>,
    location: &'a Arc<LocatedBlock>,
    scheme: Scheme,
    local_files: Option<&'a LocalFileCache>,
}

impl<'a> StripedBlock<'a> {
    /// Without `local_files`, all data comes over the network.
    pub(super) fn new(
        datanodes: &'a Arc<Datanodes>,
        location: &'a Arc<LocatedBlock>,
        scheme: Scheme,
        local_files: Option<&'a LocalFileCache>,
    ) -> Self {
        Self {
            datanodes,
            location,
            scheme,
            local_files,
        }
    }

    /// Reads all of the logical `ranges`.
    pub(super) async fn read(self, ranges: &[Range<u64>]) -> Result<Vec<Bytes>> {
        let mut reads = Vec::new();
        for cell in parts(self.scheme, ranges) {
            reads.push(async move { CellRead::new(self, cell).run().await });
        }
        futures::stream::iter(reads)
            .buffered(CONCURRENT_PARTS)
            .try_collect()
            .await
    }

    /// Returns the cells of the available data units, in ascending order and with logical offsets.
    pub(super) async fn chunks(self) -> Vec<ChunkInfo> {
        let mut calls = Vec::new();
        for (unit, member) in self.holders() {
            if !self.scheme.is_parity(unit) && !self.is_excluded(member) {
                let id = self.location.id_on(member, 0);
                calls.push(async move {
                    (
                        unit,
                        ranges::chunks(self.datanodes, self.location, vec![member], id).await,
                    )
                });
            }
        }
        let mut cells = BTreeMap::new();
        for (unit, chunks) in join_all(calls).await {
            for mut chunk in chunks.unwrap_or_default() {
                chunk.offset = self.scheme.block_offset(unit, chunk.offset);
                cells.insert(chunk.offset, chunk);
            }
        }
        cells.into_values().collect()
    }

    fn holders(self) -> Vec<Holder<'a>> {
        let members = self.location.members.iter();
        members
            .filter_map(|member| Some((member.unit?, member)))
            .collect()
    }

    fn is_excluded(self, member: &Member) -> bool {
        self.datanodes.exclude_list.has_datanode(&member.uuid)
    }

    /// Whether a data unit is known to be unavailable.
    fn is_degraded(self) -> bool {
        let members = &self.location.members;
        let is_available = |unit| {
            members
                .iter()
                .any(|it| it.unit == Some(unit) && !self.is_excluded(it))
        };
        !self
            .scheme
            .indexes()
            .take(self.scheme.data())
            .all(is_available)
    }

    fn unit_range(self, cell: CellRange) -> BlockRange {
        BlockRange {
            location: self.location.clone(),
            offset: cell.offset,
            length: cell.length,
            bcsid: 0,
            secret: None,
        }
    }

    async fn read_unit(self, member: &Member, cell: CellRange) -> Result<Bytes, Failure> {
        let range = self.unit_range(cell);
        let file = match self.local_files {
            Some(files) => files.file(self.datanodes, &range, member.unit).await,
            None => None,
        };
        let file = file.as_ref().filter(|file| file.belongs_to(member));
        let pieces =
            read_replica(self.datanodes, &range, member, file.zip(self.local_files)).await?;
        self.datanodes.exclude_list.remove_datanode(&member.uuid);
        let length = pieces.iter().map(Bytes::len).sum();
        Ok(join(pieces, length))
    }

    /// Like [`read_unit`](Self::read_unit), with one request for all the cells that depend on `cell`.
    async fn read_shared(self, member: &Member, cell: CellRange) -> Result<Bytes, Failure> {
        let slot = self.datanodes.recent_cells.slot(self.location, cell);
        let (read, limit) = (
            self.read_unit(member, cell),
            self.datanodes.config.read_timeout,
        );
        let range = self.unit_range(cell);
        // The request may be that of another reader.
        let sample = || self.datanodes.streams.read_call(member, &range);
        tokio::select! {
            biased;
            data = progress::follow(slot.get_or_try_init(|| read), sample) => data.cloned(),
            () = self.datanodes.streams.read_stalls(member, &range, limit) => {
                Err(Failure::Error(BlockError::no_response(&member.address, limit)))
            }
        }
    }

    /// Asks `first`, and then the other datanodes, for the content of `cell`.
    async fn decode_remotely(self, first: &Member, cell: CellRange) -> Result<Bytes> {
        let mut members = self.datanodes.by_preference(self.location);
        members.sort_by_key(|member| member.uuid != first.uuid);
        let start = self.scheme.block_offset(cell.unit, cell.offset);
        let range = start..start + cell.length;
        ranges::read(self.datanodes, self.location, members, 0, &[range]).await
    }
}

/// Joins adjacent ranges, and splits them at cells and at multiples of [`PART_BYTES`].
fn parts(scheme: Scheme, ranges: &[Range<u64>]) -> Vec<CellRange> {
    let mut parts = Vec::new();
    for run in ranges.chunk_by(|a, b| a.end == b.start) {
        let (mut at, end) = (run[0].start, run[run.len() - 1].end);
        while at < end {
            let until = end.min((at - at % PART_BYTES).saturating_add(PART_BYTES));
            parts.extend(scheme.cells(at..until));
            at = until;
        }
    }
    parts
}

fn is_denied(failure: &Failure) -> bool {
    refusal(failure) == Some(Code::CellNotGranted)
}

type Holder<'a> = (UnitIndex, &'a Member);

enum Event<'a> {
    Read(Holder<'a>, Result<Bytes, Failure>),
    /// The datanode makes no progress. Its read continues.
    Late(Holder<'a>, Hedge<'a>, BoxFuture<'a, Result<Bytes, Failure>>),
    DecodedRemotely(&'a Member, Result<Bytes>),
}

/// The read of a range within one cell.
struct CellRead<'a> {
    block: StripedBlock<'a>,
    cell: CellRange,
    /// The datanodes that have not been asked, best first.
    waiting: Vec<Holder<'a>>,
    /// Declared before the reads, and so dropped before them.
    hedges: Vec<Hedge<'a>>,
    running: FuturesUnordered<BoxFuture<'a, Event<'a>>>,
    /// The units whose reads are running and not late.
    expected: BTreeSet<UnitIndex>,
    known: BTreeMap<UnitIndex, Bytes>,
    failures: Vec<(&'a Member, Failure)>,
}

impl<'a> CellRead<'a> {
    fn new(block: StripedBlock<'a>, cell: CellRange) -> Self {
        let mut waiting = block.holders();
        waiting.sort_by_cached_key(|&(unit, member)| {
            (block.is_excluded(member), unit != cell.unit, unit)
        });
        Self {
            block,
            cell,
            waiting,
            hedges: Vec::new(),
            running: FuturesUnordered::new(),
            expected: BTreeSet::new(),
            known: BTreeMap::new(),
            failures: Vec::new(),
        }
    }

    async fn run(mut self) -> Result<Bytes> {
        let data = loop {
            self.start_reads();
            match self.running.next().await {
                Some(Event::Read((unit, _), Ok(data))) if unit == self.cell.unit => break data,
                Some(Event::Read((unit, _), Ok(data))) => {
                    self.expected.remove(&unit);
                    self.known.insert(unit, data);
                    if self.known.len() == self.block.scheme.data() {
                        break self.decode();
                    }
                }
                Some(Event::Read(holder, Err(failure))) => {
                    self.record(holder, failure);
                    // The caller can look for moved data without waiting for a paused datanode.
                    let left = self.units_left();
                    if !left.contains(&self.cell.unit) && left.len() < self.block.scheme.data() {
                        return Err(self.into_error());
                    }
                }
                Some(Event::Late(holder, hedge, read)) => {
                    self.expected.remove(&holder.0);
                    self.hedges.push(hedge);
                    self.running
                        .push(Box::pin(async move { Event::Read(holder, read.await) }));
                }
                Some(Event::DecodedRemotely(_, Ok(data))) => break data,
                Some(Event::DecodedRemotely(member, Err(error))) => {
                    self.failures.push((member, Failure::Error(error)))
                }
                None => return Err(self.into_error()),
            }
        };
        if data.len() as u64 != self.cell.length {
            let what = format!(
                "block {} is shorter than its extent",
                self.block.location.name()
            );
            return Err(BlockError::protocol("datanode", what));
        }
        self.block.datanodes.hedge_budget.earn(self.cell.length);
        progress::record();
        Ok(data)
    }

    /// Starts reads until the expected ones suffice.
    fn start_reads(&mut self) {
        while !self.expected.contains(&self.cell.unit)
            && self.known.len() + self.expected.len() < self.block.scheme.data()
        {
            let is_new = |unit| !self.known.contains_key(&unit) && !self.expected.contains(&unit);
            let Some(next) = self.waiting.iter().position(|holder| is_new(holder.0)) else {
                return;
            };
            let holder = self.waiting.remove(next);
            self.start(holder);
        }
    }

    fn start(&mut self, holder: Holder<'a>) {
        let (block, (unit, member)) = (self.block, holder);
        let cell = CellRange { unit, ..self.cell };
        // The read of a unit's second copy must not wait for that of its first.
        let copies = block
            .location
            .members
            .iter()
            .filter(|it| it.unit == member.unit)
            .count();
        let mut read = match copies == 1 && block.is_degraded() {
            true => block.read_shared(member, cell).boxed(),
            false => block.read_unit(member, cell).boxed(),
        };
        self.expected.insert(unit);
        // A hedge reads at most the sources of one decoding.
        let cost = cell.length * block.scheme.data() as u64;
        let is_hedged = !self.hedges.is_empty();
        self.running.push(Box::pin(async move {
            let range = block.unit_range(cell);
            tokio::select! {
                biased;
                data = &mut read => Event::Read(holder, data),
                hedge = block.datanodes.hedge(member, &range, cost, is_hedged) => Event::Late(holder, hedge, read),
            }
        }));
    }

    fn record(&mut self, (unit, member): Holder<'a>, failure: Failure) {
        let (block, cell) = (self.block, self.cell);
        self.expected.remove(&unit);
        record_failure(block.datanodes, &block.unit_range(cell), member, &failure);
        if is_denied(&failure) && !self.failures.iter().any(|(_, earlier)| is_denied(earlier)) {
            self.waiting.retain(|holder| holder.0 == cell.unit);
            self.running.push(Box::pin(async move {
                Event::DecodedRemotely(member, block.decode_remotely(member, cell).await)
            }));
        }
        self.failures.push((member, failure));
    }

    fn decode(&self) -> Bytes {
        let known = Vec::from_iter(self.known.iter().map(|(unit, data)| (*unit, &data[..])));
        metrics::counter!(metric::ERASURE_DECODED_BYTES).increment(self.cell.length);
        let mut decoded = Codec::new(self.block.scheme).decode(&known, &[self.cell.unit]);
        decoded.pop().unwrap_or_default()
    }

    /// Returns the units that have not failed.
    fn units_left(&self) -> BTreeSet<UnitIndex> {
        let mut holders = self.block.holders();
        for (member, failure) in &self.failures {
            holders.retain(|holder| holder.1.uuid != member.uuid || is_denied(failure));
        }
        holders.into_iter().map(|holder| holder.0).collect()
    }

    fn into_error(self) -> BlockError {
        let (found, needed) = (self.units_left().len(), self.block.scheme.data());
        let mut error = all_failed(self.block.location, Some(self.cell.unit), &self.failures);
        if let BlockError::Unavailable { reason, .. } | BlockError::Lost { reason, .. } = &mut error
            && found < needed
        {
            let separator = if reason.is_empty() { "" } else { ": " };
            *reason = format!(
                "only {found} of the {needed} units that a read needs are left{separator}{reason}"
            );
        }
        error
    }
}
