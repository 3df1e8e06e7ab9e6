//! The calls of one kind to one datanode: which may be sent, and which make progress. This module does no I/O.
//!
//! A call waits for credit, is then admitted to its lane, and leaves when that lane's connection has room. Its result
//! returns the credit. Each container has its own credit, because it lies on one disk.
//!
//! Callers hold a lock, so only the failure of a lane visits all calls.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ozone_proto::hdds::datanode::container_command_request_proto::Body;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Reply;
use ozone_proto::hdds::datanode::{
    ContainerCommandRequestProto as Request, ContainerCommandResponseProto as Response,
};
use tokio::sync::mpsc::UnboundedSender;
use tokio::time::Instant;

use super::order::{Order, Place};

/// Admitted bytes for each container and lane. Four of the largest chunks keep three hops and a disk busy.
const CREDIT_BYTES: u64 = 16 << 20;
/// Pacing: a client keeps as many bytes of chunks in flight as their pipeline takes in this time. Otherwise many clients
/// would fill the memory of the first member, and crowd its forwarding out of the links.
const WINDOW_TIME: Duration = Duration::from_secs(2);
/// The least credit that a call takes, which bounds the number of abandoned calls.
const MIN_CALL_BYTES: u64 = 16 << 10;
/// The largest read or chunk that overtakes streams.
const SMALL_BYTES: u64 = 128 << 10;
/// A datanode runs this many commands of a stream on a disk, so their data may arrive in any order.
const REORDERED_CALLS: u64 = 32;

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
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub(super) container: i64,
    pub(super) block: i64,
    pub(super) offset: u64,
}

/// A container and a lane, which have their own credit.
type Account = (i64, Lane);
/// A container and a local id.
type Block = (i64, i64);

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
    /// `None` until its admission.
    place: Option<Place>,
    /// `None` once it has left.
    request: Option<Box<Request>>,
    /// `None` once the caller has abandoned it.
    responses: Option<ResponseSender>,
    /// Its start or its admission.
    progress: Instant,
}

impl Call {
    fn block(&self) -> Block {
        (self.position.container, self.position.block)
    }

    fn account(&self) -> Account {
        (self.position.container, self.lane)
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
    /// The credit of paced calls in bytes, as measured by the latest one. One call is always admitted.
    window: u64,
    /// The calls that wait only for credit. No set is empty.
    waiting: BTreeMap<Account, BTreeSet<u64>>,
    /// The admitted calls, and the sum of their bytes.
    admitted: BTreeMap<Account, (BTreeSet<u64>, u64)>,
    /// By lane.
    orders: [Order; 2],
    chunks: BTreeSet<(Block, Lane, u64)>,
    /// The calls that have a caller, by lane.
    awaited: [BTreeSet<(Position, u64)>; 2],
}

impl Queue {
    /// Adds a call, and returns its id and its lane.
    ///
    /// The chunks of a block must arrive in order. A small one therefore follows large ones into their lane, and a
    /// large one waits for the results of small ones.
    pub(super) fn push(
        &mut self,
        mut request: Request,
        responses: ResponseSender,
        now: Instant,
    ) -> (u64, Lane) {
        self.last_id += 1;
        let id = self.last_id;
        request.call_id = Some(id);
        let (position, bytes) = payload(&request);
        let block = (position.container, position.block);
        let is_chunk = matches!(request.body, Some(Body::WriteChunk(_)));
        let follows = |lane| is_chunk && self.chunks_of(block, lane).next().is_some();
        let lane = match bytes > SMALL_BYTES || follows(Lane::Bulk) {
            true => Lane::Bulk,
            false => Lane::Small,
        };
        let is_blocked = lane == Lane::Bulk && follows(Lane::Small);
        let call = Call {
            position,
            bytes: bytes.max(MIN_CALL_BYTES),
            lane,
            is_chunk,
            is_paced: lane == Lane::Bulk
                && matches!(&request.body, Some(Body::WriteChunk(it)) if it.upstream() == 0),
            flight: (now, 0),
            place: None,
            request: Some(Box::new(request)),
            responses: Some(responses),
            progress: now,
        };
        if !is_blocked {
            self.waiting.entry(call.account()).or_default().insert(id);
        }
        if is_chunk {
            self.chunks.insert((block, lane, id));
        }
        self.awaited[lane as usize].insert((position, id));
        self.calls.insert(id, call);
        self.admit(now);
        (id, lane)
    }

    fn chunks_of(&self, block: Block, lane: Lane) -> impl Iterator<Item = u64> {
        let chunks = self
            .chunks
            .range((block, lane, 0)..=(block, lane, u64::MAX));
        chunks.map(|(_, _, id)| *id)
    }

    /// Admits the calls that have credit, oldest first. Visits each account that lacks credit, because they share the window.
    fn admit(&mut self, progress: Instant) {
        let mut granted = BTreeMap::new();
        self.waiting.retain(|account, waiting| {
            let (admitted, used) = self.admitted.entry(*account).or_default();
            while let Some(&id) = waiting.first()
                && let Some(call) = self.calls.get_mut(&id)
            {
                let credit = match call.is_paced {
                    true => self.window.clamp(1, CREDIT_BYTES),
                    false => CREDIT_BYTES,
                };
                if *used >= credit {
                    break;
                }
                *used += call.bytes;
                call.progress = call.progress.max(progress);
                call.flight = (call.progress, *used);
                waiting.remove(&id);
                admitted.insert(id);
                granted.insert(id, call.lane);
            }
            !waiting.is_empty()
        });
        for (id, lane) in granted {
            if let Some(call) = self.calls.get_mut(&id) {
                call.place = Some(self.orders[lane as usize].push(id));
            }
        }
    }

    /// Removes a call and returns its credit. Call [`admit`](Self::admit) afterwards.
    fn remove(&mut self, id: u64) -> Option<Call> {
        let call = self.calls.remove(&id)?;
        let (account, block, lane) = (call.account(), call.block(), call.lane);
        self.awaited[lane as usize].remove(&(call.position, id));
        if let Some(place) = call.place {
            self.orders[lane as usize].remove(place);
        }
        if let Some(waiting) = self.waiting.get_mut(&account)
            && waiting.remove(&id)
            && waiting.is_empty()
        {
            self.waiting.remove(&account);
        }
        if let Some((admitted, used)) = self.admitted.get_mut(&account)
            && admitted.remove(&id)
        {
            *used -= call.bytes;
            if admitted.is_empty() {
                self.admitted.remove(&account);
            }
        }
        if self.chunks.remove(&(block, lane, id))
            && lane == Lane::Small
            && self.chunks_of(block, lane).next().is_none()
        {
            let unblocked = Vec::from_iter(self.chunks_of(block, Lane::Bulk));
            for id in unblocked {
                let waiting = self.waiting.entry((block.0, Lane::Bulk));
                waiting.or_default().insert(id);
            }
        }
        Some(call)
    }

    /// Returns the id of the request that `lane` sends next.
    pub(super) fn peek(&self, lane: Lane) -> Option<u64> {
        self.orders[lane as usize].peek()
    }

    /// Takes the request that `lane` sends next.
    pub(super) fn pop(&mut self, lane: Lane) -> Option<Request> {
        let id = self.orders[lane as usize].pop()?;
        self.calls.get_mut(&id)?.request.take().map(|it| *it)
    }

    /// Records a response as progress, and passes it to its caller unless it is a progress report.
    pub(super) fn deliver(&mut self, response: Response, now: Instant) {
        let id = response.call_id();
        let Some(call) = self.calls.get(&id) else {
            return;
        };
        if let Some(place) = call.place {
            self.orders[call.lane as usize].record_response(place, now);
        }
        if response.in_progress() {
            return;
        }
        let continues = matches!(&response.body, Some(Reply::ReadBlock(part)) if !part.last());
        if let Some(responses) = &call.responses {
            // The caller may be dropping the receiver.
            let _ = responses.send(Ok(response));
        }
        if !continues && let Some(call) = self.remove(id) {
            if call.is_paced {
                let (since, bytes) = call.flight;
                self.window = (bytes as f64 * WINDOW_TIME.div_duration_f64(now - since)) as u64;
            }
            self.admit(now);
        }
    }

    /// Bytes on the connection may be those of `call` or ahead of them, unless later calls keep overtaking it.
    fn own_progress(&self, call: &Call, transfers: Transfers) -> Instant {
        let order = &self.orders[call.lane as usize];
        let (response, overtaken) = call.place.map_or((None, 0), |it| order.progress(it));
        let may_wait = match call.lane {
            Lane::Small => overtaken == 0,
            Lane::Bulk => overtaken <= REORDERED_CALLS,
        };
        let transfer = transfers[call.lane as usize].filter(|_| may_wait);
        let events = response.into_iter().chain(transfer);
        events.fold(call.progress, Instant::max)
    }

    /// Returns when an unfinished call last made progress. One without credit advances with those that it waits for,
    /// whose number the credit bounds.
    pub(super) fn progress(&self, id: u64, transfers: Transfers) -> Option<Instant> {
        let call = self.calls.get(&id)?;
        if call.place.is_some() {
            return Some(self.own_progress(call, transfers));
        }
        [Lane::Small, Lane::Bulk]
            .into_iter()
            .filter(|lane| call.is_chunk || *lane == call.lane)
            .filter_map(|lane| self.admitted.get(&(call.position.container, lane)))
            .flat_map(|(ids, _)| ids)
            .filter_map(|id| self.calls.get(id))
            .map(|ahead| self.own_progress(ahead, transfers))
            .chain([call.progress])
            .max()
    }

    /// Returns the id of the oldest call at `position` that has a caller.
    pub(super) fn find(&self, position: Position) -> Option<u64> {
        let lanes = self.awaited.iter();
        let found = lanes.filter_map(|it| it.range((position, 0)..=(position, u64::MAX)).next());
        found.map(|(_, id)| *id).min()
    }

    /// Cancels a call. One that has left keeps its credit until its result. Returns its lane if no caller needs that now.
    pub(super) fn abandon(&mut self, id: u64, transfers: Transfers) -> Option<Lane> {
        let progress = self.own_progress(self.calls.get(&id)?, transfers);
        let call = self.calls.get_mut(&id)?;
        let lane = call.lane;
        call.responses = None;
        self.awaited[lane as usize].remove(&(call.position, id));
        if call.request.is_some() {
            self.remove(id);
            self.admit(progress);
        }
        self.awaited[lane as usize].is_empty().then_some(lane)
    }

    /// Fails all calls of a lane, oldest first.
    pub(super) fn fail(&mut self, lane: Lane, reason: &str, now: Instant) {
        let failed = self.calls.iter().filter(|(_, it)| it.lane == lane);
        for id in Vec::from_iter(failed.map(|(id, _)| *id)) {
            if let Some(responses) = self.remove(id).and_then(|it| it.responses) {
                let _ = responses.send(Err(reason.to_owned()));
            }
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

    /// A scan of all calls for each operation would take many minutes.
    #[test]
    fn a_long_queue_drains_in_order_and_leaves_nothing_behind() {
        const CALLS: u64 = 50_000;
        let chunks = (0..CALLS as i64).map(|block| (1, block, 1 << 20));
        let (mut queue, start) = queue(&Vec::from_iter(chunks));
        for id in (1..=CALLS).step_by(2) {
            queue.abandon(id + 1, IDLE);
            assert!(queue.progress(id, IDLE).is_some());
            assert_eq!(queue.pop(Lane::Bulk).unwrap().call_id, Some(id));
            queue.deliver(result(id), start + SECOND);
        }
        assert!(queue.calls.is_empty() && queue.chunks.is_empty());
        assert!(queue.waiting.is_empty() && queue.admitted.is_empty());
        assert!(queue.awaited.iter().all(BTreeSet::is_empty));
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
