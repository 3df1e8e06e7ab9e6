//! Forced recovery: one directory becomes the only member of a new *incarnation* of its group.
//!
//! The incarnation is the upper part of the term, so it needs no storage of its own, and terms grow even across the
//! restore of an old state. The command only leaves a request, which the next start carries out. A start that is
//! interrupted repeats that.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use openraft::EntryPayload;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;
use ozone_disk::{Disk, create_dir_durably, replace_file};
use uuid::Uuid;

use super::{COMMITTED, FENCED, read_text};
use crate::error::io_error;
use crate::log::LogStore;
use crate::types::{Entry, LogId, MemberId, Membership, Types, Vote, log_id};
use crate::{MemberInfo, Result};

/// The file of the request, in the group's directory. It holds the time in seconds since the epoch.
const REQUEST: &str = "recover";
/// The bits of a term that count the elections of one incarnation.
const ELECTION_BITS: u32 = 30;

/// Returns the incarnation of a service that `term` belongs to. It is 0 until the first forced recovery.
pub fn incarnation(term: u64) -> u64 {
    term >> ELECTION_BITS
}

/// Makes a stopped server the only member of a new incarnation of `group`, at its next start. It then commits its whole
/// log. A state without a log, such as a restored checkpoint, gets a new one. Blocks.
///
/// `now_ms` is the time since the epoch. It orders the incarnations that descend from the same state.
pub fn force_sole_member(
    disk: &dyn Disk,
    storage_dir: &Path,
    group: Uuid,
    now_ms: u64,
) -> Result<()> {
    let dir = storage_dir.join(group.to_string());
    create_dir_durably(disk, &dir).map_err(io_error("create", &dir))?;
    let (path, seconds) = (dir.join(REQUEST), format!("{}\n", now_ms / 1000));
    replace_file(disk, &path, seconds.as_bytes()).map_err(io_error("write", &path))
}

/// A recovery that was requested.
pub(crate) struct Recovery {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    seconds: u64,
}

impl Recovery {
    /// Reads the request in a group's directory. Blocks.
    pub(crate) fn load(disk: &Arc<dyn Disk>, dir: &Path) -> Result<Option<Self>> {
        let path = dir.join(REQUEST);
        let Some(text) = read_text(&**disk, &path)? else {
            return Ok(None);
        };
        let seconds = text.trim().parse().map_err(io::Error::other);
        Ok(Some(Self {
            disk: disk.clone(),
            dir: dir.to_owned(),
            seconds: seconds.map_err(io_error("parse", &path))?,
        }))
    }

    /// Appends a membership of only this member, before Raft starts. The state has the entries up to `applied`.
    pub(crate) async fn run(
        self,
        mut log: LogStore,
        applied: Option<LogId>,
        (me, own): (MemberId, MemberInfo),
    ) -> io::Result<()> {
        if let Some(applied) = applied.filter(|id| log.last() < Some(*id)) {
            log.truncate_after(log.purged()).await?;
            log.purge(applied).await?;
        }
        let voted = log.vote().map_or(0, |vote| vote.leader_id.term);
        let written = log.last().map_or(0, |id| id.committed_leader_id().term);
        let number = self.seconds.max(incarnation(voted.max(written)) + 1);
        let term = number << ELECTION_BITS;
        let index = log.last().map_or(0, |id| id.index() + 1);
        let members = Membership::new(vec![BTreeSet::from([me])], BTreeMap::from([(me, own)]));
        let entry = Entry {
            log_id: log_id(term, index),
            payload: EntryPayload::Membership(members.map_err(io::Error::other)?),
        };
        log.save_vote(&Vote::new_committed(term, me)).await?;
        let (done, flushed) = Types::oneshot();
        log.append([entry], IOFlushed::signal(done)).await?;
        flushed.await.map_err(io::Error::other)??;
        tracing::warn!(
            incarnation = number,
            index,
            "this server is now the only member of its group"
        );
        tokio::task::spawn_blocking(move || self.finish()).await?
    }

    fn finish(&self) -> io::Result<()> {
        for path in [COMMITTED, FENCED, REQUEST].map(|name| self.dir.join(name)) {
            if self.disk.exists(&path)? {
                self.disk.remove_file(&path)?;
                self.disk.sync_dir(&self.dir)?;
            }
        }
        Ok(())
    }
}
