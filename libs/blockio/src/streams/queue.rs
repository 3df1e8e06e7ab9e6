//! The calls of one kind to one datanode: which may be sent, and which make progress. This module does no I/O.
//!
//! A call waits for credit, is then admitted to its lane, and leaves when that lane's connection has room. Its result
//! returns the credit. Each container has its own credit, because it lies on one disk.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ozone_proto::hdds::datanode::container_command_request_proto::Body;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Reply;
use ozone_proto::hdds::datanode::{
    ContainerCommandRequestProto as Request, ContainerCommandResponseProto as Response,
};
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;

/// Admitted bytes for each container and lane. Four of the largest chunks keep three hops and a disk busy.
const CREDIT_BYTES: u64 = 16 << 20;
/// Pacing: a client keeps as many bytes of chunks in flight as their pipeline takes in this time. Otherwise many clients
/// would fill the memory of the first member, and crowd its forwarding out of the links.
const WINDOW_TIME: Duration = Duration::from_secs(2);
/// The least credit that a call takes, which bounds the number of abandoned calls.
const MIN_CALL_BYTES: u64 = 16 << 10;
/// The largest read or chunk that overtakes streams.
const SMALL_BYTES: u64 = 128 << 10;
/// A datanode runs this many commands of a stream at once, so their data may arrive in any order.
const REORDERED_CALLS: u32 = 32;

pub(super) type ResponseSender = UnboundedSender<Result<Response, String>>;
/// The time at which the connection of each [`Lane`] last moved data.
pub(super) type Transfers = [Option<Instant>; 2];

/// Each lane has its own stream, and data has its own connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane {
    Small,
    Bulk,
}

/// The start of the data of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) container: i64,
    pub(super) block: i64,
    pub(super) offset: u64,
}

#[derive(Debug)]
struct Call {
    position: Position,
    bytes: u64,
    lane: Lane,
    is_chunk: bool,
    /// A chunk of a client in the bulk lane, which the window limits.
    is_paced: bool,
    /// The time of its admission, and the bytes in flight with it.
    flight: (Instant, u64),
    /// The order of admission, or `None` while the call waits for credit.
    rank: Option<u64>,
    /// `None` once it has left.
    request: Option<Box<Request>>,
    /// `None` once the caller has abandoned it.
    responses: Option<ResponseSender>,
    /// Its start, its admission, or the latest response to it or to a call ahead of it.
    progress: Instant,
    /// Responses to the calls behind it since then.
    overtaken: u32,
}

impl Call {
    fn block(&self) -> (i64, i64) {
        (self.position.container, self.position.block)
    }

    fn account(&self) -> (i64, Lane) {
        (self.position.container, self.lane)
    }

    /// Bytes on the connection may be those of this call or ahead of them, unless later calls keep overtaking it.
    fn progress(&self, transfers: Transfers) -> Instant {
        let may_wait = match self.lane {
            Lane::Small => self.overtaken == 0,
            Lane::Bulk => self.overtaken <= REORDERED_CALLS,
        };
        let transfer = transfers[self.lane as usize].filter(|_| may_wait);
        transfer.map_or(self.progress, |at| at.max(self.progress))
    }
}

/// Returns where the data of a request starts, and how many bytes of it cross the network.
fn payload(request: &Request) -> (Position, u64) {
    let (block, offset, bytes) = match &request.body {
        Some(Body::WriteChunk(write)) => {
            let (offset, bytes) = write
                .chunk_data
                .as_ref()
                .map_or((0, 0), |it| (it.offset, it.len));
            (write.block_id.local_id, offset, bytes)
        }
        Some(Body::ReadBlock(read)) => {
            let bytes = if read.short_circuit() {
                0
            } else {
                read.length()
            };
            (read.block_id.local_id, read.offset, bytes)
        }
        Some(Body::ReadRanges(read)) => {
            let ranges = read.bounds.as_chunks().0.iter();
            (0, 0, ranges.map(|[start, end]| end - start).sum())
        }
        _ => (0, 0, 0),
    };
    let container = request.container_id;
    (
        Position {
            container,
            block,
            offset,
        },
        bytes,
    )
}

/// The unfinished calls. Their ids ascend.
#[derive(Debug, Default)]
pub(super) struct Queue {
    calls: BTreeMap<u64, Call>,
    last_id: u64,
    last_rank: u64,
    /// The credit of paced calls in bytes, as measured by the latest one. One call is always admitted.
    window: u64,
}

impl Queue {
    /// Adds a call, and returns its id and its lane.
    pub(super) fn push(
        &mut self,
        mut request: Request,
        responses: ResponseSender,
        now: Instant,
    ) -> (u64, Lane) {
        self.last_id += 1;
        request.call_id = Some(self.last_id);
        let (position, bytes) = payload(&request);
        let is_chunk = matches!(request.body, Some(Body::WriteChunk(_)));
        let is_ahead =
            |it: &Call| it.lane == Lane::Bulk && it.block() == (position.container, position.block);
        let lane = match bytes > SMALL_BYTES || (is_chunk && self.calls.values().any(is_ahead)) {
            true => Lane::Bulk,
            false => Lane::Small,
        };
        let call = Call {
            position,
            bytes: bytes.max(MIN_CALL_BYTES),
            lane,
            is_chunk,
            is_paced: lane == Lane::Bulk
                && matches!(&request.body, Some(Body::WriteChunk(it)) if it.upstream() == 0),
            flight: (now, 0),
            rank: None,
            request: Some(Box::new(request)),
            responses: Some(responses),
            progress: now,
            overtaken: 0,
        };
        self.calls.insert(self.last_id, call);
        self.admit(now);
        (self.last_id, lane)
    }

    /// The chunks of a block must arrive in order. A small one therefore follows large ones into their lane, and a
    /// large one waits for the results of small ones.
    fn admit(&mut self, progress: Instant) {
        let (mut used, mut small_chunks) = (BTreeMap::<_, u64>::new(), BTreeSet::new());
        for call in self.calls.values().filter(|it| it.rank.is_some()) {
            *used.entry(call.account()).or_default() += call.bytes;
        }
        for call in self.calls.values_mut() {
            if call.is_chunk && call.lane == Lane::Small {
                small_chunks.insert(call.block());
            } else if small_chunks.contains(&call.block()) {
                continue;
            }
            let used = used.entry(call.account()).or_default();
            let credit = match call.is_paced {
                true => self.window.clamp(1, CREDIT_BYTES),
                false => CREDIT_BYTES,
            };
            if call.rank.is_none() && *used < credit {
                *used += call.bytes;
                call.flight = (call.progress.max(progress), *used);
                self.last_rank += 1;
                call.rank = Some(self.last_rank);
                call.progress = call.progress.max(progress);
            }
        }
    }

    /// Returns the id of the request that `lane` sends next.
    pub(super) fn peek(&self, lane: Lane) -> Option<u64> {
        let unsent = self
            .calls
            .iter()
            .filter(|(_, it)| it.lane == lane && it.request.is_some());
        let first = unsent.filter_map(|(id, it)| Some((it.rank?, *id))).min();
        first.map(|(_, id)| id)
    }

    /// Takes the request that `lane` sends next.
    pub(super) fn pop(&mut self, lane: Lane) -> Option<Request> {
        let id = self.peek(lane)?;
        self.calls.get_mut(&id)?.request.take().map(|it| *it)
    }

    /// Records a response as progress, and passes it to its caller unless it is a progress report.
    pub(super) fn deliver(&mut self, response: Response, now: Instant) {
        let id = response.call_id();
        let Some(&Call { lane, rank, .. }) = self.calls.get(&id) else {
            return;
        };
        for call in self.calls.values_mut().filter(|it| it.lane == lane) {
            if call.rank >= rank {
                (call.progress, call.overtaken) = (now, 0);
            } else if call.rank.is_some() {
                call.overtaken = call.overtaken.saturating_add(1);
            }
        }
        if response.in_progress() {
            return;
        }
        let continues = matches!(&response.body, Some(Reply::ReadBlock(part)) if !part.last());
        if let Some(responses) = &self.calls[&id].responses {
            // The caller may be dropping the receiver.
            let _ = responses.send(Ok(response));
        }
        if !continues && let Some(call) = self.calls.remove(&id) {
            if call.is_paced {
                let (since, bytes) = call.flight;
                self.window = (bytes as f64 * WINDOW_TIME.div_duration_f64(now - since)) as u64;
            }
            self.admit(now);
        }
    }

    /// Returns when an unfinished call last made progress. One without credit advances with those that it waits for.
    pub(super) fn progress(&self, id: u64, transfers: Transfers) -> Option<Instant> {
        let call = self.calls.get(&id)?;
        if call.rank.is_some() {
            return Some(call.progress(transfers));
        }
        let admitted = self.calls.values().filter(|it| it.rank.is_some());
        let ahead = admitted.filter(|it| {
            it.position.container == call.position.container
                && (call.is_chunk || it.lane == call.lane)
        });
        ahead
            .map(|it| it.progress(transfers))
            .chain([call.progress])
            .max()
    }

    /// Returns the id of the oldest call at `position` that has a caller.
    pub(super) fn find(&self, position: Position) -> Option<u64> {
        let mut calls = self.calls.iter();
        let found = calls.find(|(_, it)| it.position == position && it.responses.is_some());
        found.map(|(id, _)| *id)
    }

    /// Cancels a call. One that has left keeps its credit until its result. Returns its lane if no caller needs that now.
    pub(super) fn abandon(&mut self, id: u64, transfers: Transfers) -> Option<Lane> {
        let call = self.calls.get_mut(&id)?;
        let (lane, progress) = (call.lane, call.progress(transfers));
        call.responses = None;
        if call.request.is_some() {
            self.calls.remove(&id);
            self.admit(progress);
        }
        let is_needed = self
            .calls
            .values()
            .any(|it| it.lane == lane && it.responses.is_some());
        (!is_needed).then_some(lane)
    }

    /// Fails all calls of a lane, oldest first.
    pub(super) fn fail(&mut self, lane: Lane, reason: &str, now: Instant) {
        let failed = self.calls.extract_if(.., |_, it| it.lane == lane);
        for responses in failed.filter_map(|(_, it)| it.responses) {
            let _ = responses.send(Err(reason.to_owned()));
        }
        self.admit(now);
    }
}

#[cfg(test)]
mod tests {
    use ozone_proto::hdds::datanode::WriteChunkRequestProto;
    use tokio::sync::mpsc::unbounded_channel;

    use super::*;

    const IDLE: Transfers = [None; 2];
    const SECOND: Duration = Duration::from_secs(1);

    /// Queues chunks, given as container, block and bytes. Their ids count from 1.
    fn queue(chunks: &[(i64, i64, u64)]) -> (Queue, Instant) {
        let (mut queue, start) = (Queue::default(), Instant::now());
        for &(container_id, block, bytes) in chunks {
            let mut write = WriteChunkRequestProto::default();
            write.block_id.local_id = block;
            write.chunk_data.get_or_insert_default().len = bytes;
            let request = Request {
                container_id,
                body: Some(Body::WriteChunk(write)),
                ..Default::default()
            };
            queue.push(request, unbounded_channel().0, start);
        }
        (queue, start)
    }

    fn sent(queue: &mut Queue, lane: Lane) -> Vec<u64> {
        std::iter::from_fn(|| queue.pop(lane)?.call_id).collect()
    }

    fn result(id: u64) -> Response {
        Response {
            call_id: Some(id),
            ..Default::default()
        }
    }

    #[test]
    fn a_container_without_credit_delays_neither_others_nor_small_chunks() {
        let full = (1, 1, CREDIT_BYTES);
        let (mut queue, start) = queue(&[full, full, (2, 2, CREDIT_BYTES), (1, 3, 100)]);
        assert_eq!(sent(&mut queue, Lane::Small), [4]);
        assert_eq!(sent(&mut queue, Lane::Bulk), [1, 3]);
        queue.deliver(result(1), start);
        assert_eq!(sent(&mut queue, Lane::Bulk), [2]);
    }

    #[test]
    fn a_client_keeps_two_seconds_of_chunks_in_flight() {
        for (millis, chunks) in [(1, 16), (500, 4), (9000, 1)] {
            let (mut queue, start) = queue(&[(1, 1, 1 << 20); 32]);
            assert_eq!(sent(&mut queue, Lane::Bulk), [1]);
            queue.deliver(result(1), start + Duration::from_millis(millis));
            assert_eq!(sent(&mut queue, Lane::Bulk).len(), chunks);
        }
    }

    #[test]
    fn the_chunks_of_a_block_keep_their_order_across_lanes() {
        let (mut queue, start) = queue(&[(1, 1, 100), (1, 1, 1 << 20), (1, 1, 100)]);
        assert_eq!(sent(&mut queue, Lane::Small), [1]);
        assert_eq!(queue.peek(Lane::Bulk), None);
        queue.deliver(result(1), start);
        assert_eq!(sent(&mut queue, Lane::Bulk), [2]);
        queue.deliver(result(2), start);
        assert_eq!(sent(&mut queue, Lane::Bulk), [3]);
    }

    #[test]
    fn an_abandoned_call_is_never_sent_or_else_keeps_its_credit() {
        let (mut queue, start) = queue(&[(1, 1, CREDIT_BYTES); 3]);
        assert_eq!(sent(&mut queue, Lane::Bulk), [1]);
        assert_eq!([1, 2].map(|id| queue.abandon(id, IDLE)), [None; 2]);
        assert_eq!(queue.peek(Lane::Bulk), None);
        queue.deliver(result(1), start);
        assert_eq!(sent(&mut queue, Lane::Bulk), [3]);
        assert_eq!(queue.abandon(3, IDLE), Some(Lane::Bulk));
    }

    #[test]
    fn reports_and_bytes_are_progress_for_the_calls_that_wait_behind_them() {
        let (mut queue, start) = queue(&[(1, 1, CREDIT_BYTES / 2); 3]);
        let report = Response {
            in_progress: Some(true),
            ..result(1)
        };
        let (first, second) = (start + SECOND, Some(start + 2 * SECOND));
        queue.deliver(report, first);
        for id in 1..=3 {
            assert_eq!(queue.progress(id, [second, None]), Some(first));
            assert_eq!(queue.progress(id, [None, second]), second);
        }
    }

    #[test]
    fn responses_to_later_calls_are_no_progress() {
        for (bytes, later) in [(100, 1), (SMALL_BYTES + 1, REORDERED_CALLS + 1)] {
            let (mut queue, start) = queue(&[(1, 1, bytes); 40]);
            queue.window = CREDIT_BYTES;
            queue.admit(start);
            for id in (2..).take(later as usize) {
                queue.deliver(result(id), start + SECOND);
            }
            assert_eq!(queue.progress(1, [Some(start + SECOND); 2]), Some(start));
        }
    }
}
