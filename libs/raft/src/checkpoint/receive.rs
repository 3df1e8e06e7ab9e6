//! Fetches a checkpoint from another member, without the SST files that this member has.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::io;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ozone_common::checksum::crc32c;
use ozone_disk::{OpenMode, create_dir_durably, link_or_copy};
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Status, Streaming};
use uuid::Uuid;

use super::{Checkpoint, CheckpointDir, ListedFile, RECEIVED, blocking};
use crate::apply::Position;
use crate::net::Client;
use crate::wire::checkpoint_part::Part;
use crate::wire::{CheckpointFile, CheckpointPart, FetchRequest, WireError};

/// How long the source may take to create and list its checkpoint.
const HEADER_TIMEOUT: Duration = Duration::from_secs(300);
/// How long the source may take for each later message.
const PART_TIMEOUT: Duration = Duration::from_secs(30);

/// A complete, durable copy of another member's checkpoint.
pub(crate) struct Fetched {
    pub(crate) checkpoint: Checkpoint,
    pub(crate) position: Position,
    /// The size of its files. A shared file counts once.
    pub(crate) size: u64,
}

/// Fetches a new checkpoint from `source`. `first` addresses its group. SST files are taken from `own`, a checkpoint of
/// this member, and from interrupted transfers. Fails at once if less than `reserve` bytes would stay free.
pub(crate) async fn fetch(
    (mut source, first): (Client, FetchRequest),
    dir: &CheckpointDir,
    own: Option<Checkpoint>,
    reserve: u64,
) -> Result<Fetched, Status> {
    let started = Instant::now();
    let (requests, outgoing) = mpsc::unbounded_channel();
    let request = |message| {
        requests
            .send(message)
            .map_err(|_| Status::unavailable("the source has left"))
    };
    request(first)?;
    let call = source.fetch_checkpoint(UnboundedReceiverStream::new(outgoing));
    let mut parts = timeout(HEADER_TIMEOUT, call)
        .await
        .map_err(silent)??
        .into_inner();
    let (position, files) = read_list(&mut parts).await?;
    let mut seen = HashSet::new();
    let distinct = files
        .iter()
        .filter(|file| file.fingerprint.is_empty() || seen.insert(file.fingerprint.clone()));
    let size = distinct.map(|file| file.length).sum();
    let dir = dir.clone();
    let (receiver, wanted) = blocking(move || {
        let receiver = Receiver {
            checkpoint: dir.create("in")?,
            dir,
            files,
        };
        let wanted = receiver.select(own)?;
        receiver.check_space(&wanted, reserve)?;
        Ok((Arc::new(receiver), wanted))
    })
    .await?;
    request(FetchRequest {
        wanted: wanted.clone(),
        ..FetchRequest::default()
    })?;
    let sizes = wanted.iter().map(|at| receiver.files[*at as usize].length);
    let (files, missing, bytes) = (receiver.files.len(), wanted.len(), sizes.sum::<u64>());
    tracing::info!(files, missing, bytes, "receiving a checkpoint");
    for at in wanted {
        receiver.receive_file(at as usize, &mut parts).await?;
    }
    let checkpoint = blocking(move || receiver.finish()).await?;
    tracing::info!(
        bytes,
        seconds = started.elapsed().as_secs_f64(),
        "received a checkpoint"
    );
    Ok(Fetched {
        checkpoint,
        position,
        size,
    })
}

fn silent(_: tokio::time::error::Elapsed) -> Status {
    Status::deadline_exceeded("the source of the checkpoint is silent")
}

async fn next(parts: &mut Streaming<CheckpointPart>, limit: Duration) -> Result<Part, Status> {
    let message = timeout(limit, parts.message()).await.map_err(silent)??;
    Ok(message
        .and_then(|message| message.part)
        .ok_or(WireError("checkpoint"))?)
}

async fn read_list(
    parts: &mut Streaming<CheckpointPart>,
) -> Result<(Position, Vec<CheckpointFile>), Status> {
    let Part::Header(header) = next(parts, HEADER_TIMEOUT).await? else {
        return Err(WireError("checkpoint header").into());
    };
    let position = Position::from_wire(header.position.ok_or(WireError("position"))?)?;
    let mut files = Vec::new();
    for _ in 0..header.files {
        match next(parts, PART_TIMEOUT).await? {
            Part::File(file) if is_plain(&file.name) => files.push(file),
            _ => return Err(WireError("checkpoint file").into()),
        }
    }
    Ok((position, files))
}

/// Whether `name` stays inside the directory that it is relative to.
fn is_plain(name: &str) -> bool {
    let plain = |part| matches!(part, Component::Normal(_));
    !name.is_empty() && Path::new(name).components().all(plain)
}

struct Receiver {
    dir: CheckpointDir,
    checkpoint: Checkpoint,
    files: Vec<CheckpointFile>,
}

impl Receiver {
    fn path(&self, file: &CheckpointFile) -> PathBuf {
        self.checkpoint.dir().join(&file.name)
    }

    /// Returns the place of an SST file among the received ones.
    fn kept_path(&self, file: &CheckpointFile) -> Option<PathBuf> {
        let id = Uuid::from_slice(&file.fingerprint).ok()?;
        Some(self.dir.dir.join(RECEIVED).join(id.simple().to_string()))
    }

    /// Returns the directories of the checkpoint.
    fn dirs(&self) -> BTreeSet<PathBuf> {
        let parents = self
            .files
            .iter()
            .flat_map(|file| Path::new(&file.name).ancestors().skip(1));
        parents
            .map(|parent| self.checkpoint.dir().join(parent))
            .collect()
    }

    fn link_if_missing(&self, from: &Path, to: &Path) -> io::Result<()> {
        match self.dir.disk.exists(to)? {
            true => Ok(()),
            false => self.dir.disk.hard_link(from, to),
        }
    }

    /// Creates the directories, and returns the positions of the files to request. Blocks.
    fn select(&self, own: Option<Checkpoint>) -> io::Result<Vec<u32>> {
        let (disk, received) = (&*self.dir.disk, self.dir.dir.join(RECEIVED));
        create_dir_durably(disk, &received)?;
        self.dirs()
            .iter()
            .try_for_each(|dir| disk.create_dir_all(dir))?;
        let needed: HashSet<_> = self
            .files
            .iter()
            .filter_map(|file| self.kept_path(file))
            .collect();
        if let Some(own) = own {
            for ListedFile { about, path } in own.files()? {
                if let Some(kept) = self.kept_path(&about).filter(|kept| needed.contains(kept)) {
                    // A file that has no room for a further link is fetched instead.
                    let _ = self.link_if_missing(&path, &kept);
                }
            }
            own.check_intact()
                .or_else(|error| disk.remove_dir_all(&received).and(Err(error)))?;
        }
        let mut present = HashSet::new();
        for entry in disk.list(&received)? {
            match needed.contains(&entry.path) {
                true => drop(present.insert(entry.path)),
                false => disk.remove_file(&entry.path)?,
            }
        }
        let is_new = |(_, file): &(u32, &CheckpointFile)| {
            self.kept_path(file).is_none_or(|kept| present.insert(kept))
        };
        Ok((0..)
            .zip(&self.files)
            .filter(is_new)
            .map(|(at, _)| at)
            .collect())
    }

    /// Fails if the files do not fit. A disk that fills up would stop the log. Blocks.
    fn check_space(&self, wanted: &[u32], reserve: u64) -> io::Result<()> {
        let sizes = wanted.iter().map(|at| self.files[*at as usize].length);
        let needed = sizes.fold(reserve, u64::saturating_add);
        let available = self.dir.disk.space(&self.dir.dir)?.available;
        if needed <= available {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "{} has {available} bytes free, but needs {needed}: free disk space",
            self.dir.dir.display()
        )))
    }

    async fn receive_file(
        self: &Arc<Self>,
        at: usize,
        parts: &mut Streaming<CheckpointPart>,
    ) -> Result<(), Status> {
        let (disk, path) = (self.dir.disk.clone(), self.path(&self.files[at]));
        let file = blocking(move || disk.open(&path, OpenMode::CreateNew)).await?;
        let mut offset = 0;
        while offset < self.files[at].length {
            let Part::Chunk(chunk) = next(parts, PART_TIMEOUT).await? else {
                return Err(WireError("checkpoint chunk").into());
            };
            let (file, size) = (file.clone(), chunk.data.len() as u64);
            if size == 0
                || offset + size > self.files[at].length
                || crc32c(&chunk.data) != chunk.crc
            {
                return Err(Status::data_loss("a chunk of the checkpoint is damaged"));
            }
            blocking(move || file.write_at(&chunk.data, offset)).await?;
            offset += size;
        }
        let this = self.clone();
        blocking(move || {
            file.sync_data()?;
            let kept = this.kept_path(&this.files[at]);
            kept.map_or(Ok(()), |kept| {
                this.link_if_missing(&this.path(&this.files[at]), &kept)
            })
        })
        .await
    }

    /// Links the SST files that were not sent, and makes the checkpoint durable. Blocks.
    fn finish(&self) -> io::Result<Checkpoint> {
        // Each link is the source of the next, so that one copy serves many links.
        let (disk, mut latest) = (&*self.dir.disk, HashMap::new());
        for file in &self.files {
            if let Some(kept) = self.kept_path(file)
                && !disk.exists(&self.path(file))?
            {
                let source = latest.insert(&file.fingerprint, self.path(file));
                link_or_copy(disk, &source.unwrap_or(kept), &self.path(file))?;
            }
        }
        self.dirs()
            .iter()
            .try_for_each(|dir| self.dir.disk.sync_dir(dir))?;
        Ok(self.checkpoint.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::is_plain;

    #[test]
    fn file_names_must_stay_inside_the_checkpoint() {
        assert!(is_plain("om.db/snapshots/a/000001.sst"));
        assert!(
            ["", "/a", "../a", "a/../../b"]
                .iter()
                .all(|name| !is_plain(name))
        );
    }
}
