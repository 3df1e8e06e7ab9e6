//! Keeps the commits for a disk that is absent when the datanode starts.
//!
//! A commit is durable in the pipeline's log before it is durable in the database of its disk. Suppose that a power cut
//! hits all members, and that each datanode starts before the disk of a container is mounted. The replay then skips the
//! commits of that container, and SCM may close the pipeline, which removes the logs. Each datanode therefore saves those
//! commits before it opens the log, and applies them when the disk returns. The replica then equals that of a member
//! that left the pipeline at the power cut. Like that one it may have uncommitted entries, so it is quasi-closed.
//!
//! The saved commits are part of the logs that were open at a start. They go once all disks are in service.

use std::collections::{BTreeMap, BTreeSet};

use ozone_proto::scm::pipeline_entry::Command as Entry;
use ozone_proto::scm::{PipelineEntry, SavedCommit, SavedCommits};
use ozone_raft::{Command, commands_in_log};
use prost::Message;

use super::Pipelines;
use super::machine::{ENTRY_VERSION, commit_of, commit_sequence_id, is_local};
use crate::container::Container;
use crate::error::OpResult;

impl Pipelines {
    /// Saves the commits of absent containers. No pipeline may be open yet. Blocking.
    pub(crate) fn save_commits(&self) -> OpResult<()> {
        if self.storage.volume_failures().is_empty() {
            return self.store.forget_saved_commits();
        }
        for info in self.store.open_pipelines()? {
            let id = info.id.text();
            let mut absent = BTreeSet::from_iter(self.store.created(&id)?);
            absent.retain(|it| self.storage.containers().find(*it).is_none());
            if absent.is_empty() {
                continue;
            }
            match commands_in_log(&*self.disk, &self.logs.join(&id)) {
                Ok(log) => self.store.save_commits(&commits_of(absent, &log))?,
                // The pipeline then fails to open, and keeps its log.
                Err(error) => {
                    tracing::error!(pipeline = id, %error, "cannot read the commits for an absent disk")
                }
            }
        }
        Ok(())
    }

    /// Applies the saved commits that a returning container lacks. Blocking.
    pub(super) fn apply_saved_commits(&self, container: &Container) -> OpResult<()> {
        for saved in self.store.saved_commits(container.id())?.commits {
            let commit = commit_of(&saved.commit.unwrap_or_default(), saved.bcsid);
            if let Err(error) = commit.and_then(|it| container.commit(&it))
                && is_local(&error)
            {
                return Err(error);
            }
        }
        Ok(())
    }
}

/// Returns the commits of each of the `containers`, up to its close.
fn commits_of(mut containers: BTreeSet<i64>, log: &[Command]) -> BTreeMap<i64, SavedCommits> {
    let mut saved = BTreeMap::<i64, SavedCommits>::new();
    for command in log {
        let entry = PipelineEntry::decode(&*command.data).ok();
        let Some(entry) = entry.filter(|it| it.version <= ENTRY_VERSION) else {
            break;
        };
        match entry.command {
            Some(Entry::CommitBlock(commit)) if containers.contains(&commit.container_id) => {
                let own = saved.entry(commit.container_id).or_default();
                own.commits.push(SavedCommit {
                    bcsid: commit_sequence_id(command),
                    commit: Some(commit),
                });
            }
            Some(Entry::CommitClose(close)) => {
                containers.remove(&close.container_id);
            }
            _ => {}
        }
    }
    saved
}
