//! `.snapshot` in a directory below the root of a bucket. Its entries are that directory in each snapshot.

use std::cmp::Reverse;

use futures::{Stream, StreamExt};
use nix::errno::Errno;
use nix::libc;
use ozone_client::namespace::{LookupResult, dir_of};
use ozone_client::snapshot_search::{Step, in_parallel, unless_denied};
use ozone_client::{ClientError, Namespace};
use ozone_macros::boxed_async;
use tokio::sync::OnceCell;

use crate::cache::inode::Inode;
use crate::cache::numbers::SNAPSHOTS;
use crate::cache::snapshot_inodes::View;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::kernel::entries::LookupReply;
use crate::vfs::live::create::may_access;
use crate::vfs::snapshot::SnapshotTree;
use crate::wire::{self, DirRef, InodeKind};

/// Finds one live directory in snapshots.
pub(super) struct Search {
    dir: DirRef,
    /// Fetched at the first snapshot that lacks the directory's id.
    steps: OnceCell<Vec<Step>>,
}

impl Search {
    pub(super) fn new(dir: DirRef) -> Self {
        Self {
            dir,
            steps: OnceCell::new(),
        }
    }

    /// Returns the directories from the snapshot's `root` down to the wanted one.
    async fn path(
        &self,
        namespace: Namespace,
        root: &wire::Inode,
    ) -> Result<Option<Vec<wire::Inode>>, ClientError> {
        if let Some(path) = namespace.path_by_id(root, self.dir.parent_id).await? {
            return Ok(Some(path));
        }
        let steps = self
            .steps
            .get_or_try_init(|| namespace.steps_to(self.dir))
            .await?;
        let path = namespace.path_by_steps(root, steps).await?;
        Ok(path.filter(|path| rows(path).all(|row| row.kind() == InodeKind::Directory)))
    }

    fn paths(
        &self,
        namespace: &Namespace,
        roots: &[wire::Inode],
    ) -> impl Stream<Item = Result<Option<Vec<wire::Inode>>, ClientError>> {
        in_parallel(Vec::from_iter(
            roots.iter().map(|root| self.path(namespace.clone(), root)),
        ))
    }
}

fn rows(path: &[wire::Inode]) -> impl Iterator<Item = &wire::InodeRow> {
    path.iter().filter_map(|inode| inode.row.as_ref())
}

#[boxed_async]
impl SnapshotTree {
    /// Looks up `.snapshot` in a directory that has no such entry. Counts one lookup if it is shown.
    pub(crate) async fn enter_inner(&self, parent: &Inode) -> Result<LookupReply> {
        let dir = parent.children();
        let exists = self.snapshots.has_snapshot_dir(&dir) || self.is_shown_in(dir).await?;
        Ok(match exists {
            true => LookupReply::Inode(self.enter(parent)),
            false => LookupReply::Absent(self.ttl),
        })
    }

    /// Whether a snapshot has the directory, and the newest such one has no stored `.snapshot` in it. Otherwise the name
    /// stays free, so that such entries can be unpacked and copied back.
    async fn is_shown_in(&self, dir: DirRef) -> Result<bool> {
        // The OM must know the directory and its path.
        self.queue.drain().await?;
        let (namespace, search) = (self.sessions.namespace(), Search::new(dir));
        let mut roots =
            unless_denied(namespace.snapshot_roots(dir).await.map(Some))?.unwrap_or_default();
        roots.sort_by_key(|root| Reverse(root.snapshot));
        // The newest snapshot has most directories.
        let (newest, older) = roots.split_at(roots.len().min(1));
        let newest = search.paths(namespace, newest);
        let mut paths = std::pin::pin!(newest.chain(search.paths(namespace, older)));
        while let Some(path) = paths.next().await {
            if let Some(past) = unless_denied(path)?.and_then(|mut path| path.pop()) {
                let stored = namespace.find(dir_of(&past)?, SNAPSHOTS.as_bytes()).await;
                let stored = unless_denied(stored.map(Some))?;
                return Ok(!matches!(stored, Some(LookupResult::Inode(_))));
            }
        }
        Ok(false)
    }

    /// Returns the directory in the snapshot `root`, under the name of the snapshot. Fails with EACCES unless the caller
    /// may search the directories that were above it, which the kernel does not pass.
    pub(super) async fn inner_entry(
        &self,
        caller: &Caller,
        search: &Search,
        root: &wire::Inode,
    ) -> Result<Option<(wire::Inode, View)>> {
        let path = self
            .callers
            .call_as(caller, |ns| search.path(ns, root))
            .await?;
        let mut above = path.unwrap_or_default();
        let Some(mut entry) = above.pop() else {
            return Ok(None);
        };
        if !self.asks_om && caller.uid != 0 {
            let groups = caller.groups().await?;
            if !rows(&above).all(|row| may_access(row, caller, &groups, libc::X_OK.cast_unsigned()))
            {
                return Err(Errno::EACCES.into());
            }
        }
        let (location, named) = entry
            .r#ref
            .as_mut()
            .zip(root.r#ref.as_ref())
            .ok_or(Errno::EPROTO)?;
        let view = match location.object_id == search.dir.parent_id {
            true => View::Depth(above.len()),
            false => View::PredecessorOf(search.dir.parent_id),
        };
        location.name = named.name.clone();
        entry.snapshot = root.snapshot;
        Ok(Some((entry, view)))
    }

    /// Returns all entries after the name `after` that the caller may look up.
    pub(super) async fn inner_entries(
        &self,
        caller: &Caller,
        dir: DirRef,
        after: &[u8],
    ) -> Result<Vec<(wire::Inode, View)>> {
        let list = |ns: Namespace| async move { ns.snapshot_roots(dir).await };
        let mut roots = self.callers.call_as(caller, list).await?;
        roots.retain(|root| root.r#ref.as_ref().is_some_and(|it| *it.name > *after));
        let (search, mut entries) = (Search::new(dir), Vec::new());
        let searches = Vec::from_iter(
            roots
                .iter()
                .map(|root| self.inner_entry(caller, &search, root)),
        );
        for found in in_parallel(searches).collect::<Vec<_>>().await {
            match found {
                Err(error) if error.is(Errno::EACCES) || error.is(Errno::EPERM) => {}
                found => entries.extend(found?),
            }
        }
        Ok(entries)
    }
}
