//! The queue of a stream's responses, and the memory that its commands take for them.

use std::sync::Arc;

use ozone_admission::Permit;
use ozone_proto::hdds::datanode::{ContainerCommandResponseProto, Result as Code};
use ozone_rpc::messages::Encoded;
use ozone_rpc::server::AdmittedStream;
use tokio::sync::mpsc;

use super::memory::{self, Memory};
use crate::error::{OpError, OpResult};
use crate::volume::Volume;

/// Responses buffered for a slow client before its commands pause.
const QUEUE_CAPACITY: usize = 8;

pub(super) fn disconnected() -> OpError {
    OpError::new(Code::IoException, "the client disconnected")
}

/// The stream stays open while a clone exists.
#[derive(Clone)]
pub(crate) struct ResponseSender {
    queue: mpsc::Sender<Encoded>,
    stream: Arc<AdmittedStream>,
    memory: Arc<Memory>,
}

impl ResponseSender {
    pub(crate) fn new(
        stream: Arc<AdmittedStream>,
        memory: Arc<Memory>,
    ) -> (Self, mpsc::Receiver<Encoded>) {
        let (queue, receiver) = mpsc::channel(QUEUE_CAPACITY);
        (
            Self {
                queue,
                stream,
                memory,
            },
            receiver,
        )
    }

    /// Returns a sender that is closed, and does not keep the stream open.
    pub(super) fn detached(&self) -> Self {
        Self::new(self.stream.clone(), self.memory.clone()).0
    }

    pub(super) fn is_closed(&self) -> bool {
        self.queue.is_closed()
    }

    /// Resolves when the client has disconnected.
    pub(crate) async fn closed(&self) {
        self.queue.closed().await;
    }

    /// Waits for the memory to read `bytes` from `volume`, or with `None` from any datanodes. The command must hold no
    /// such permit. Fails if the client disconnects, the volume fails, or the wait is too long.
    pub(super) async fn reserve(&self, volume: Option<&Volume>, bytes: u64) -> OpResult<Permit> {
        let memory = self.memory.of(volume.map(Volume::storage_id));
        let abandoned = async {
            if let Some(volume) = volume {
                volume.unless_failed(self.closed()).await;
                volume.check_healthy()?;
            } else {
                self.closed().await;
            }
            OpResult::Err(disconnected())
        };
        let permit = memory.reserve_read(
            self.stream.connection().client(),
            self.stream.peer(),
            bytes as usize,
        );
        tokio::select! {
            biased;
            permit = permit => permit.map_err(|busy| OpError::new(Code::IoException, busy.to_string())),
            failure = abandoned => failure,
        }
    }

    /// Counts `bytes` that a command keeps between its responses. Fails if they do not fit.
    pub(super) fn hold(&self, volume: &Volume, bytes: usize) -> OpResult<Permit> {
        let memory = self.memory.of(Some(volume.storage_id()));
        memory::take(&memory.commands, self.stream.connection().client(), bytes)
    }

    /// Waits for room in the queue. `reserved` is from [`Self::reserve`]. Returns false if the client has disconnected.
    pub(super) async fn send(
        &self,
        response: ContainerCommandResponseProto,
        reserved: Option<Permit>,
    ) -> bool {
        match self.encode(response, reserved) {
            Some(encoded) => self.queue.send(encoded).await.is_ok(),
            None => false,
        }
    }

    /// Responds to a command that does not run. The reader of a stream must not wait: its window would fill uncounted.
    pub(crate) fn refuse(&self, response: ContainerCommandResponseProto) {
        if let Some(encoded) = self.encode(response, None) {
            let queue = self.queue.clone();
            tokio::spawn(async move { queue.send(encoded).await.is_ok() });
        }
    }

    /// Closes the connection if the response does not fit, because the client would wait for it in vain.
    fn encode(
        &self,
        response: ContainerCommandResponseProto,
        reserved: Option<Permit>,
    ) -> Option<Encoded> {
        let encoded = Encoded::new(&self.stream, response, reserved);
        let connection = self.stream.connection();
        encoded
            .inspect_err(|it| connection.close(it.message()))
            .ok()
    }
}
