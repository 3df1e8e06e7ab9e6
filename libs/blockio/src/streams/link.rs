//! Connects a queue of calls to the streams of its lanes.

use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};

use ozone_common::supervisor;
use ozone_proto::hdds::datanode::container_command_request_proto::Body;
use ozone_proto::hdds::datanode::{
    ContainerCommandRequestProto as Request, ContainerCommandResponseProto as Response,
};
use ozone_rpc::channel::{ChannelError, Channels, DataConnection};
use ozone_rpc::messages::{self, COMMANDS_PATH};
use ozone_rpc::trust::describe;
use parking_lot::Mutex;
use prost::Message;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::transport::Channel;

use super::queue::{Lane, Position, Queue, ResponseSender, Transfers};

/// Calls of different kinds never wait for one another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Kind {
    /// `PutBlock`, on the connection of the probes.
    Commit,
    /// Reads, and all other commands.
    Read,
    /// Chunks that so many members have forwarded. In one queue, they could deadlock: the chunks from A to B would wait
    /// for those from B to C, which wait for those from C to A, which wait for those from A to B.
    Write(u32),
}

impl Kind {
    pub(super) fn of(request: &Request) -> Self {
        match &request.body {
            Some(Body::PutBlock(_) | Body::Echo(_)) => Self::Commit,
            // A pipeline has three members. A client can state any number, and must not open a connection with each.
            Some(Body::WriteChunk(write)) => Self::Write(write.upstream().min(2)),
            _ => Self::Read,
        }
    }
}

/// The calls of one kind to one datanode.
#[derive(Debug, Default)]
pub(super) struct Link(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    queue: Queue,
    /// By lane.
    streams: [Option<Stream>; 2],
}

/// Dropping a stream ends its task and its connection.
#[derive(Debug)]
struct Stream {
    connection: Option<DataConnection>,
    /// Set while the stream has room and no request.
    sender: Option<Waker>,
    closed: Option<DropGuard>,
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.closed = None;
        if let Some(sender) = self.sender.take() {
            sender.wake();
        }
    }
}

impl State {
    fn transfers(&self) -> Transfers {
        self.streams
            .each_ref()
            .map(|it| it.as_ref()?.connection.as_ref()?.last_transfer())
    }

    fn close(&mut self, lane: Lane, reason: &str) {
        self.streams[lane as usize] = None;
        self.queue.fail(lane, reason, Instant::now());
    }
}

impl Link {
    /// Queues a request for `address`, and returns its call id. All errors go to `responses`.
    pub(super) fn send(
        self: &Arc<Self>,
        channels: &Channels,
        address: &str,
        request: Request,
        responses: ResponseSender,
    ) -> u64 {
        let kind = Kind::of(&request);
        self.change(|state| {
            let (id, lane) = state.queue.push(request, responses, Instant::now());
            if state.streams[lane as usize].is_none() {
                match self.open(channels, address, kind, lane) {
                    Ok(stream) => state.streams[lane as usize] = Some(stream),
                    Err(error) => state.close(lane, &error.to_string()),
                }
            }
            id
        })
    }

    /// Returns when a call last made progress, or `None` once it has ended.
    pub(super) fn progress(&self, id: u64) -> Option<Instant> {
        let state = self.0.lock();
        state.queue.progress(id, state.transfers())
    }

    pub(super) fn find(&self, position: Position) -> Option<u64> {
        self.0.lock().queue.find(position)
    }

    /// Cancels a call. The last caller of a stalled stream closes it, which also cancels the requests that have left.
    pub(super) fn abandon(&self, id: u64, is_stalled: bool) {
        self.change(|state| {
            let unused = state.queue.abandon(id, state.transfers());
            if let Some(lane) = unused.filter(|_| is_stalled) {
                state.close(lane, "the stream has stalled");
            }
        });
    }

    /// Changes the state, and wakes the streams that can send afterwards.
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let state = &mut *self.0.lock();
        let result = change(state);
        for lane in [Lane::Small, Lane::Bulk] {
            if let Some(stream) = &mut state.streams[lane as usize]
                && let Some(sender) = stream.sender.take_if(|_| state.queue.peek(lane).is_some())
            {
                sender.wake();
            }
        }
        result
    }

    fn open(
        self: &Arc<Self>,
        channels: &Channels,
        address: &str,
        kind: Kind,
        lane: Lane,
    ) -> Result<Stream, ChannelError> {
        let (channel, connection) = if kind == Kind::Commit {
            (channels.get(address)?, None)
        } else {
            let connection = channels.data_connection(address)?;
            (connection.channel(), Some(connection))
        };
        let closed = CancellationToken::new();
        let task = StreamTask {
            link: Arc::downgrade(self),
            lane,
            closed: closed.clone(),
        };
        supervisor::spawn("datanode-stream", async move {
            if let Some(reason) = task.closed.run_until_cancelled(task.run(channel)).await {
                task.change(|state| state.close(lane, &reason));
            }
        });
        Ok(Stream {
            connection,
            sender: None,
            closed: Some(closed.drop_guard()),
        })
    }
}

#[derive(Clone)]
struct StreamTask {
    link: Weak<Link>,
    lane: Lane,
    closed: CancellationToken,
}

impl StreamTask {
    /// Does nothing once the stream is closed, because its lane may have a new one. Both happen under the link's lock.
    fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> Option<T> {
        let link = self.link.upgrade()?;
        link.change(|state| (!self.closed.is_cancelled()).then(|| change(state)))
    }

    fn poll_request(&self, cx: &Context<'_>) -> Poll<Option<Request>> {
        let polled = self.change(|state| {
            let request = state.queue.pop(self.lane);
            if let Some(stream) = &mut state.streams[self.lane as usize] {
                stream.sender = request.is_none().then(|| cx.waker().clone());
            }
            request.map_or(Poll::Pending, |it| Poll::Ready(Some(it)))
        });
        polled.unwrap_or(Poll::Ready(None))
    }

    /// Delivers responses until the stream ends, and returns the reason.
    async fn run(&self, channel: Channel) -> String {
        let task = self.clone();
        let requests = futures::stream::poll_fn(move |cx| task.poll_request(cx));
        let mut responses = match messages::call(channel, COMMANDS_PATH, requests).await {
            Ok(responses) => responses,
            Err(status) => return describe(&status),
        };
        loop {
            match responses.message().await.map(|it| it.map(Response::decode)) {
                Ok(Some(Ok(response))) => {
                    self.change(|it| it.queue.deliver(response, Instant::now()))
                }
                Ok(Some(Err(error))) => return error.to_string(),
                Ok(None) => return "the stream was closed".to_owned(),
                Err(status) => return status.to_string(),
            };
        }
    }
}
