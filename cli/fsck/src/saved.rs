//! The state file of `--resume`: how far a check has come, and its findings up to there.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use ozone_common::checksum::crc32c;
use ozone_common::supervisor::spawn_blocking;
use ozone_disk::{Disk, RealDisk};
use ozone_proto::fsck::{Block, ExtentCursor};
use prost::Message;
use tempfile::NamedTempFile;
use tokio::time::Instant;

use crate::FsckArgs;
use crate::report::SavedReport;
use crate::verifier::Damage;

/// Begins the file. Its number changes with the meaning of the fields.
const MAGIC: &[u8] = b"ozone fsck state 1\n";
/// Pacing: a save follows after at least this pause, and after so many times the duration of the last one.
const MIN_PAUSE: Duration = Duration::from_secs(1);
const PAUSE_FACTOR: u32 = 20;

/// A check without suspects or unclassified blocks.
#[derive(Message)]
pub(crate) struct Saved {
    /// The next container, or `None` once all are checked.
    #[prost(uint64, optional, tag = "1")]
    pub(crate) container: Option<u64>,
    /// The next page of files, unless it is the first.
    #[prost(message, optional, tag = "2")]
    pub(crate) files: Option<ExtentCursor>,
    #[prost(message, required, tag = "3")]
    pub(crate) report: SavedReport,
    #[prost(message, repeated, tag = "4")]
    pub(crate) damage: Vec<Damage>,
    #[prost(message, repeated, tag = "5")]
    pub(crate) unnamed: Vec<Block>,
    #[prost(message, repeated, tag = "6")]
    pub(crate) unverified: Vec<Block>,
    /// Filled by [`StateFile`].
    #[prost(string, tag = "7")]
    pub(crate) subject: String,
}

pub(crate) struct StateFile {
    path: PathBuf,
    /// Describes the check. The state of another one would skip other things.
    subject: String,
    next_save: Instant,
}

impl StateFile {
    /// Returns `None` without `--resume`. `epoch` changes with each restore of the OM.
    pub(crate) fn of(args: &FsckArgs, cluster_id: &str, epoch: u64) -> Option<Self> {
        let deep = if args.deep { "--deep " } else { "" };
        let path = args.path.trim_matches('/');
        Some(Self {
            path: args.resume.clone()?,
            subject: format!("{deep}/{path} in epoch {epoch} of cluster {cluster_id}"),
            next_save: Instant::now() + MIN_PAUSE,
        })
    }

    /// Returns `None` if there is no file yet. Fails if none can be written, which must not show only after hours.
    pub(crate) async fn load(&self) -> Result<Option<Saved>> {
        let (path, name) = (self.path.clone(), self.path.display());
        let (draft, read) =
            spawn_blocking(move || (draft_of(&path).map(drop), RealDisk.read(&path))).await?;
        draft.with_context(|| format!("cannot write {name}"))?;
        let content = match read {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            read => read.with_context(|| format!("cannot read {name}"))?,
        };
        let parts = content
            .strip_prefix(MAGIC)
            .and_then(<[u8]>::split_first_chunk);
        let intact = parts.filter(|(crc, body)| **crc == crc32c(body).to_be_bytes());
        let Some(saved) = intact.and_then(|(_, body)| Saved::decode(body).ok()) else {
            bail!("{name} is no intact state of a check: give --resume another file");
        };
        if saved.subject != self.subject {
            bail!(
                "{name} belongs to the check of {}, and this is that of {}: give --resume another file",
                saved.subject,
                self.subject
            );
        }
        Ok(Some(saved))
    }

    /// Returns the present time if a save is due.
    pub(crate) fn due(&self) -> Option<Instant> {
        Some(Instant::now()).filter(|now| *now >= self.next_save)
    }

    /// Replaces the file. The work for this save has begun at `began`.
    pub(crate) async fn save(&mut self, mut saved: Saved, began: Instant) -> Result<()> {
        saved.subject = self.subject.clone();
        let (path, body) = (self.path.clone(), saved.encode_to_vec());
        let content = [MAGIC, &crc32c(&body).to_be_bytes(), &body].concat();
        let written = spawn_blocking(move || {
            let mut draft = draft_of(&path)?;
            draft.write_all(&content)?;
            draft.as_file().sync_data()?;
            draft.persist(&path).map(drop).map_err(io::Error::from)
        });
        written
            .await?
            .with_context(|| format!("cannot write {}", self.path.display()))?;
        self.next_save = Instant::now() + MIN_PAUSE.max(began.elapsed() * PAUSE_FACTOR);
        Ok(())
    }

    /// Follows the end of the check, so that the same command starts a new one.
    pub(crate) async fn remove(self) -> Result<()> {
        let path = self.path.clone();
        match spawn_blocking(move || RealDisk.remove_file(&path)).await? {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.with_context(|| format!("cannot remove {}", self.path.display())),
        }
    }
}

/// Creates a private file beside `path`. Its name is random, because others may write in that directory.
fn draft_of(path: &Path) -> io::Result<NamedTempFile> {
    let beside = std::path::absolute(path)?;
    match beside.parent() {
        Some(dir) if !path.as_os_str().as_encoded_bytes().ends_with(b"/") => {
            NamedTempFile::new_in(dir)
        }
        _ => Err(io::ErrorKind::IsADirectory.into()),
    }
}
