//! Checkpoints: hard-linked copies of a state machine, for members that are too far behind for the log or differ.
//!
//! The reader selects the files that it lacks. An SST file is identified by its fingerprint, not by its name, so it is
//! sent once however many bucket snapshots share it, and not at all if the reader has it.

mod receive;
mod send;

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use ozone_common::supervisor;
use ozone_disk::{Disk, Linker, OpenMode, create_dir_durably};
use sha2::{Digest, Sha256};
use tonic::Status;
use uuid::Uuid;

pub(crate) use self::receive::{Fetched, fetch};
pub(crate) use self::send::serve;
use crate::Pinned;
use crate::wire::CheckpointFile;

/// The subdirectory with the complete SST files of an unfinished transfer, by fingerprint. It survives restarts.
const RECEIVED: &str = "received";
/// How much of an SST file's end its fingerprint covers. The end holds the table properties, in which RocksDB records
/// the session that wrote the file and the file's number: a globally unique pair.
const FINGERPRINT_BYTES: u64 = 32 << 10;

/// The directory of one checkpoint, and the [`Pinned`] ones of the live state. Dropping the last handle removes it.
#[derive(Debug, Clone)]
pub struct Checkpoint(Arc<Owned>);

#[derive(Debug)]
struct Owned {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    pinned: OnceLock<Option<Box<dyn Pinned>>>,
}

/// A file of a checkpoint.
#[derive(Debug, Clone)]
pub struct ListedFile {
    pub about: CheckpointFile,
    /// Its place. [`Checkpoint::check_intact`] must follow the open.
    pub path: PathBuf,
}

impl Drop for Owned {
    fn drop(&mut self) {
        let (disk, dir) = (self.disk.clone(), std::mem::take(&mut self.dir));
        let pinned = self.pinned.take();
        let remove = move || {
            drop(pinned);
            if let Err(cause) = disk.remove_dir_all(&dir) {
                tracing::warn!(dir = %dir.display(), %cause, "cannot remove a checkpoint");
            }
        };
        match tokio::runtime::Handle::try_current() {
            Ok(runtime) => drop(runtime.spawn_blocking(remove)),
            Err(_) => remove(),
        }
    }
}

impl Checkpoint {
    pub fn dir(&self) -> &Path {
        &self.0.dir
    }

    pub(crate) fn add_pinned(&self, pinned: Option<Box<dyn Pinned>>) {
        let added = self.0.pinned.set(pinned);
        debug_assert!(added.is_ok(), "a checkpoint has one pin");
    }

    fn pinned(&self) -> Option<&dyn Pinned> {
        self.0.pinned.get()?.as_deref()
    }

    /// Fails if the files that were opened so far may not be those of this checkpoint.
    pub fn check_intact(&self) -> io::Result<()> {
        match self.pinned().is_none_or(Pinned::is_intact) {
            true => Ok(()),
            false => Err(io::Error::other("the database was replaced meanwhile")),
        }
    }

    /// Links the pinned files into the directory, which is complete then. Blocks.
    pub(crate) fn link_pinned(&self) -> io::Result<()> {
        let (disk, mut linker) = (&*self.0.disk, Linker::default());
        for (name, place) in self.pinned().map(Pinned::dirs).unwrap_or_default() {
            let dir = self.dir().join(name);
            disk.create_dir_all(&dir)?;
            for file in disk.list(&place)? {
                linker.link(disk, &file, &dir.join(&file.name))?;
            }
        }
        self.check_intact()
    }

    /// Lists all files, and reads each only once, however many links it has. Blocks.
    pub fn files(&self) -> io::Result<Vec<ListedFile>> {
        let pinned = self.pinned().map(Pinned::dirs).unwrap_or_default();
        let pinned = pinned.into_iter().map(|(name, dir)| (name + "/", dir));
        let mut dirs = Vec::from_iter(pinned.chain([(String::new(), self.dir().to_owned())]));
        let (mut files, mut by_inode) = (Vec::new(), HashMap::<u64, Bytes>::new());
        while let Some((prefix, dir)) = dirs.pop() {
            for entry in self.0.disk.list(&dir)? {
                let (name, length) = (format!("{prefix}{}", entry.name), entry.info.len);
                if entry.info.is_dir {
                    dirs.push((name + "/", entry.path));
                    continue;
                }
                let is_table = entry.path.extension().is_some_and(|end| end == "sst");
                let fingerprint = match by_inode.entry(entry.info.inode) {
                    _ if !is_table => Bytes::new(),
                    Entry::Occupied(known) => known.get().clone(),
                    Entry::Vacant(new) => new
                        .insert(fingerprint(&*self.0.disk, &entry.path, length)?)
                        .clone(),
                };
                files.push(ListedFile {
                    about: CheckpointFile {
                        name,
                        length,
                        fingerprint,
                    },
                    path: entry.path,
                });
            }
        }
        self.check_intact().map(|()| files)
    }
}

fn fingerprint(disk: &dyn Disk, path: &Path, length: u64) -> io::Result<Bytes> {
    let size = length.min(FINGERPRINT_BYTES);
    let mut end = vec![0; size as usize];
    disk.open(path, OpenMode::Read)?
        .read_exact_at(&mut end, length - size)?;
    let digest = Sha256::new()
        .chain_update(length.to_be_bytes())
        .chain_update(end)
        .finalize();
    Ok(Bytes::copy_from_slice(&digest[..size_of::<Uuid>()]))
}

/// Holds checkpoints while they are sent or received.
#[derive(Debug, Clone)]
pub(crate) struct CheckpointDir {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
}

impl CheckpointDir {
    /// Creates `dir`, or removes the checkpoints of an earlier process from it.
    pub(crate) fn open(disk: Arc<dyn Disk>, dir: PathBuf) -> io::Result<Self> {
        create_dir_durably(&*disk, &dir)?;
        for entry in disk.list(&dir)? {
            if entry.name.starts_with("in-") || entry.name.starts_with("out-") {
                disk.remove_dir_all(&entry.path)?;
            }
        }
        Ok(Self { disk, dir })
    }

    /// Creates an empty directory for one checkpoint. `direction` is `in` or `out`.
    pub(crate) fn create(&self, direction: &str) -> io::Result<Checkpoint> {
        let dir = self.dir.join(format!("{direction}-{}", Uuid::new_v4()));
        self.disk.create_dir_all(&dir)?;
        Ok(Checkpoint(Arc::new(Owned {
            disk: self.disk.clone(),
            dir,
            pinned: OnceLock::new(),
        })))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.dir
    }

    /// Removes the files that were kept for a repeated transfer.
    pub(crate) async fn forget_received(&self) -> Result<(), Status> {
        let (disk, dir) = (self.disk.clone(), self.dir.join(RECEIVED));
        blocking(move || disk.remove_dir_all(&dir)).await
    }
}

pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, Status> {
    let done = supervisor::spawn_blocking(work).await;
    let done = done.map_err(io::Error::other).flatten();
    done.map_err(|cause| Status::internal(format!("cannot access a checkpoint: {cause}")))
}
