//! A replica that is corrupt or differs from the majority is *damaged*. It gives no checkpoint to others, and replaces
//! its state with a copy of the leader's.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ozone_common::backoff::Backoff;
use ozone_common::clock::tick;
use ozone_disk::{Disk, replace_file};
use parking_lot::Mutex;
use tokio::time::sleep;
use tonic::Status;

use super::Group;
use crate::Peer;
use crate::checkpoint::blocking;
use crate::wire::Condition;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after a failed copy doubles up to this, because each attempt costs the leader a checkpoint.
const MAX_PAUSE: Duration = Duration::from_secs(30);

/// The file in the directory of checkpoints that marks a replica which differs from the majority.
pub const DIVERGED_MARK: &str = "diverged";
/// The file in the directory of checkpoints that marks a corrupt replica.
pub const CORRUPT_MARK: &str = "corrupt";

/// A fact about the replica that survives a restart: a file that holds its cause.
pub(super) struct Mark {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    cause: Mutex<Option<String>>,
}

impl Mark {
    fn load(disk: Arc<dyn Disk>, path: PathBuf) -> io::Result<Self> {
        let content = disk.exists(&path)?.then(|| disk.read(&path)).transpose()?;
        let cause = Mutex::new(content.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()));
        Ok(Self { disk, path, cause })
    }

    pub(super) fn is_set(&self) -> bool {
        self.cause.lock().is_some()
    }

    /// Takes effect in this process even if it fails.
    async fn set(&self, cause: String) -> Result<(), Status> {
        *self.cause.lock() = Some(cause.clone());
        let (disk, path) = (self.disk.clone(), self.path.clone());
        blocking(move || replace_file(&*disk, &path, cause.as_bytes())).await
    }

    /// Not durable: a mark that returns costs only another copy.
    pub(super) async fn clear(&self) -> Result<(), Status> {
        let (disk, path) = (self.disk.clone(), self.path.clone());
        blocking(move || {
            if disk.exists(&path)? {
                disk.remove_file(&path)
            } else {
                Ok(())
            }
        })
        .await?;
        *self.cause.lock() = None;
        Ok(())
    }
}

/// The marks of a damaged replica.
pub(super) struct Damage {
    pub(super) diverged: Mark,
    pub(super) corrupt: Mark,
}

impl Damage {
    /// Reads the marks in `dir`. Blocks.
    pub(super) fn load(disk: &Arc<dyn Disk>, dir: &Path) -> io::Result<Self> {
        Ok(Self {
            diverged: Mark::load(disk.clone(), dir.join(DIVERGED_MARK))?,
            corrupt: Mark::load(disk.clone(), dir.join(CORRUPT_MARK))?,
        })
    }

    /// Removes the marks after the state was replaced.
    pub(super) async fn clear(&self) -> Result<(), Status> {
        self.diverged.clear().await?;
        self.corrupt.clear().await?;
        tracing::info!("this replica has a new copy of the state");
        Ok(())
    }
}

impl Group {
    /// Returns whether this replica differs from the majority and has no new copy yet. It must serve no client then.
    pub fn is_diverged(&self) -> bool {
        self.damage.diverged.is_set()
    }

    /// Returns why this replica is corrupt, until it has a new copy.
    pub fn corruption(&self) -> Option<String> {
        let marked = self.damage.corrupt.cause.lock().clone();
        marked.or_else(|| self.adapter.corruption())
    }

    /// Returns whether this replica is corrupt or differs from the majority.
    pub fn is_damaged(&self) -> bool {
        self.is_diverged() || self.corruption().is_some()
    }

    /// Returns whether no other member votes.
    pub fn is_sole_voter(&self) -> bool {
        self.membership().voter_ids().all(|id| id == self.me)
    }

    pub(super) fn is_read_only(&self) -> bool {
        self.adapter.is_read_only() && self.is_sole_voter()
    }

    /// Returns whether a read of this replica could be wrong. One that is only corrupt answers rightly or fails.
    pub(crate) fn is_unusable(&self) -> bool {
        self.is_diverged()
            || self.history.as_ref().is_some_and(|own| own.is_fenced())
            || self.adapter.is_rebuilding()
            || (self.adapter.is_halted() && !self.is_read_only())
    }

    /// Answers `Resync`.
    pub(crate) async fn mark_diverged(&self) -> Result<(), Status> {
        self.damage.diverged.set(String::new()).await
    }

    pub(super) async fn mark_corrupt(&self, cause: String) {
        if self.damage.corrupt.is_set() {
            return;
        }
        let remedy = if self.is_sole_voter() {
            "no other member has a copy: restore it from a backup"
        } else {
            "it takes a new copy once a healthy member leads; check the disk"
        };
        tracing::error!(cause, "the database is corrupt: {remedy}");
        // An unfinished transfer may have linked files of the corrupt state.
        let forgotten = self.adapter.checkpoint_dir().forget_received().await;
        if let Err(status) = self.damage.corrupt.set(cause).await.and(forgotten) {
            tracing::warn!(cause = status.message(), "cannot record the corruption");
        }
    }

    /// Takes a new copy whenever this replica is damaged. Never returns.
    pub(super) async fn restore_when_damaged(&self) {
        let mut backoff = Backoff::new(CHECK_INTERVAL * 2, MAX_PAUSE);
        loop {
            if let Some(cause) = self.adapter.corruption() {
                self.mark_corrupt(cause).await;
            }
            if self.is_damaged()
                && let Some(source) = self.intact_leader().await
                && let Err(status) = self.restore_from(&source).await
            {
                tracing::error!(
                    cause = status.message(),
                    "this replica is damaged, and cannot take a new copy yet"
                );
                sleep(backoff.next_delay()).await;
            } else {
                backoff.reset();
                tick(CHECK_INTERVAL).await;
            }
        }
    }

    async fn intact_leader(&self) -> Option<Peer> {
        let leader = self.leader().filter(|leader| leader.id != self.me.0)?;
        (self.condition_of(&leader).await? < Condition::Corrupt).then_some(leader)
    }

    async fn restore_from(&self, source: &Peer) -> Result<(), Status> {
        self.adapter.set_rebuilding(true);
        // No tenure begins from here on, and none may see the state move back.
        let restored = if self.is_leader() {
            Ok(())
        } else {
            self.resync_from(source).await
        };
        self.adapter.set_rebuilding(false);
        restored.inspect(|()| self.request_scrub())
    }
}
