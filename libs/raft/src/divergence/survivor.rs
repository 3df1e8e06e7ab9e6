//! The files of a stopped member that is recovered, restored or reset.

use std::path::PathBuf;

use ozone_disk::Disk;
use uuid::Uuid;

use super::{FENCED, force_sole_member, read_text};
use crate::types::position;
use crate::{LogPosition, Result, log};

/// A stopped member of a service. All methods block.
#[derive(Debug, Clone)]
pub struct Survivor {
    pub database: PathBuf,
    /// The directories with its keys and with its `VERSION` file. They may be the same.
    pub identity: [PathBuf; 2],
    /// As in [`GroupConfig`](crate::GroupConfig).
    pub storage_dir: PathBuf,
    pub group_id: Uuid,
    /// The Raft addresses of the other configured members.
    pub others: Vec<String>,
}

impl Survivor {
    /// Returns the directory with the log and the vote.
    pub fn log_dir(&self) -> PathBuf {
        self.storage_dir.join(self.group_id.to_string())
    }

    /// Returns the end of the log, or `None` if it has never had an entry. Changes no file.
    pub fn last_entry(&self, disk: &dyn Disk) -> Result<Option<LogPosition>> {
        let last = log::peek_last(disk, &self.log_dir().join(log::DIR_NAME))?;
        Ok(last.as_ref().map(position))
    }

    /// Returns why the member is fenced.
    pub fn fence(&self, disk: &dyn Disk) -> Result<Option<String>> {
        read_text(disk, &self.log_dir().join(FENCED))
    }

    /// See [`force_sole_member`].
    pub fn force(&self, disk: &dyn Disk, now_ms: u64) -> Result<()> {
        force_sole_member(disk, &self.storage_dir, self.group_id, now_ms)
    }
}
