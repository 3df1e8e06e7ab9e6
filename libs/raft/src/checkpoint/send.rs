//! Streams a checkpoint to its reader.

use futures::StreamExt;
use futures::stream::BoxStream;
use ozone_common::checksum::crc32c;
use ozone_disk::OpenMode;
use ozone_telemetry::metric;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::{Checkpoint, ListedFile, blocking};
use crate::apply::Position;
use crate::wire::checkpoint_part::Part;
use crate::wire::{CheckpointHeader, CheckpointPart, FetchRequest, FileChunk, WireError};

const CHUNK_BYTES: u64 = 1 << 20;
/// Number of messages to read ahead of the network.
const READ_AHEAD: usize = 8;

/// Returns the replies to a `FetchCheckpoint` call whose first request was read.
pub(crate) fn serve(
    (checkpoint, position): (Checkpoint, Position),
    requests: Streaming<FetchRequest>,
) -> BoxStream<'static, Result<CheckpointPart, Status>> {
    let (parts, replies) = mpsc::channel(READ_AHEAD);
    tokio::spawn(async move {
        let sender = Sender { checkpoint, parts };
        if let Err(status) = sender.send_all(&position, requests).await {
            // Fails only if the reader has left.
            let _ = sender.parts.send(Err(status)).await;
        }
    });
    ReceiverStream::new(replies).boxed()
}

struct Sender {
    checkpoint: Checkpoint,
    parts: mpsc::Sender<Result<CheckpointPart, Status>>,
}

impl Sender {
    async fn send(&self, part: Part) -> Result<(), Status> {
        let sent = self
            .parts
            .send(Ok(CheckpointPart { part: Some(part) }))
            .await;
        sent.map_err(|_| Status::cancelled("the reader has left"))
    }

    async fn send_all(
        &self,
        position: &Position,
        mut requests: Streaming<FetchRequest>,
    ) -> Result<(), Status> {
        let checkpoint = self.checkpoint.clone();
        let files = blocking(move || checkpoint.files()).await?;
        let header = CheckpointHeader {
            position: Some(position.to_wire()),
            files: files.len() as u64,
        };
        self.send(Part::Header(header)).await?;
        for file in &files {
            self.send(Part::File(file.about.clone())).await?;
        }
        let selection = requests.message().await?.ok_or(WireError("selection"))?;
        for at in selection.wanted {
            self.send_file(files.get(at as usize).ok_or(WireError("selection"))?)
                .await?;
        }
        Ok(())
    }

    async fn send_file(&self, file: &ListedFile) -> Result<(), Status> {
        let (checkpoint, path) = (self.checkpoint.clone(), file.path.clone());
        let opened = blocking(move || {
            let opened = checkpoint.0.disk.open(&path, OpenMode::Read);
            checkpoint.check_intact().and(opened)
        });
        let (opened, length) = (opened.await?, file.about.length);
        for offset in (0..length).step_by(CHUNK_BYTES as usize) {
            let (opened, size) = (opened.clone(), CHUNK_BYTES.min(length - offset));
            let chunk = blocking(move || {
                let mut data = vec![0; size as usize];
                opened.read_exact_at(&mut data, offset)?;
                Ok(FileChunk {
                    crc: crc32c(&data),
                    data: data.into(),
                })
            });
            self.send(Part::Chunk(chunk.await?)).await?;
            metrics::counter!(metric::RAFT_CHECKPOINT_SENT_BYTES).increment(size);
        }
        Ok(())
    }
}
