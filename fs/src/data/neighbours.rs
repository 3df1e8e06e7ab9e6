//! Read-ahead across small files. A program that reads the files of a directory in the order of its listing, as `tar`,
//! `grep -r` and `cp -r` do, finds the next ones already fetched.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use ozone_common::metric;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio_util::task::AbortOnDropHandle;

use crate::cache::inode::table::InodeTable;
use crate::cache::inode::{Inode, Version};
use crate::cache::leases::Leases;
use crate::session::sessions::Sessions;
use crate::wire::{InodeKind, InodeRow};

/// Largest file that is fetched ahead, in bytes.
const MAX_FILE_BYTES: u64 = 128 << 10;
/// Names that are looked at after the file being read, and the most fetched files that wait for a read.
const WINDOW: usize = 16;
const CAPACITY: usize = 64;

#[derive(Default)]
struct State {
    /// Directory id and name of the last small file that was read from its start.
    last: (u64, Bytes),
    /// Oldest first.
    fetches: VecDeque<Fetch>,
}

struct Fetch {
    id: u64,
    version: Version,
    content: AbortOnDropHandle<Option<Bytes>>,
}

/// The fetched files of a mount.
pub(crate) struct Neighbours {
    state: Mutex<State>,
    leases: Arc<Leases>,
    inodes: Arc<InodeTable>,
    sessions: Arc<Sessions>,
    runtime: Handle,
}

impl Neighbours {
    pub(crate) fn new(
        leases: &Arc<Leases>,
        inodes: &Arc<InodeTable>,
        sessions: &Arc<Sessions>,
        runtime: &Handle,
    ) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::default(),
            leases: leases.clone(),
            inodes: inodes.clone(),
            sessions: sessions.clone(),
            runtime: runtime.clone(),
        })
    }

    /// Called for a read of committed data from offset 0. Returns the whole content if it was fetched ahead, and starts
    /// to fetch the following files.
    pub(super) async fn read(&self, inode: &Inode) -> Option<Bytes> {
        if !inode.with_row(is_small) {
            return None;
        }
        let (location, version) = (inode.reference(), inode.version());
        let dir = location.dir?.parent_id;
        let (fetch, in_order) = {
            let mut state = self.state.lock();
            let at = state.fetches.iter().position(|fetch| fetch.id == inode.id);
            let last = std::mem::replace(&mut state.last, (dir, location.name.clone()));
            let in_order = last.0 == dir && last.1 < location.name;
            (
                at.and_then(|at| state.fetches.remove(at)),
                in_order.then_some(last.1),
            )
        };
        let follows = in_order.is_some_and(|last| self.is_near(dir, &last, &location.name));
        if follows || fetch.is_some() {
            self.fetch_after(dir, &location.name);
        }
        let fetch = fetch.filter(|fetch| fetch.version == version)?;
        let content = fetch.content.await.ok()??;
        metrics::counter!(metric::FS_PREFETCHED_FILES).increment(1);
        Some(content)
    }

    /// Returns the cached entries of the directory `dir` that follow `name`.
    fn following(&self, dir: u64, name: &[u8]) -> Vec<(Bytes, u64)> {
        let dir = self.inodes.peek(dir);
        let page = dir.and_then(|dir| dir.names().lock().list(name, WINDOW, &self.leases));
        page.map(|(entries, _)| entries).unwrap_or_default()
    }

    /// Whether `name` is one of the first two entries after `last`.
    fn is_near(&self, dir: u64, last: &[u8], name: &[u8]) -> bool {
        let following = self.following(dir, last);
        following.iter().take(2).any(|(next, _)| next == name)
    }

    fn fetch_after(&self, dir: u64, name: &[u8]) {
        for (_, id) in self.following(dir, name) {
            // The kernel probably has the pages of a file that was opened before.
            let is_wanted = |inode: &Inode| {
                inode.cached().is_none() && inode.is_leased() && inode.with_row(is_small)
            };
            let Some(inode) = self.inodes.peek(id).filter(|inode| is_wanted(inode)) else {
                continue;
            };
            let mut state = self.state.lock();
            if inode.has_queued_changes() || state.fetches.iter().any(|fetch| fetch.id == id) {
                continue;
            }
            let (found, version) = inode.to_wire();
            let data = self
                .sessions
                .client()
                .data()
                .with(self.sessions.namespace().clone());
            let read = async move {
                data.reader(found)
                    .read(0, MAX_FILE_BYTES as usize)
                    .await
                    .ok()
            };
            if state.fetches.len() == CAPACITY {
                state.fetches.pop_front();
            }
            state.fetches.push_back(Fetch {
                id,
                version,
                content: AbortOnDropHandle::new(self.runtime.spawn(read)),
            });
        }
    }
}

fn is_small(row: &InodeRow) -> bool {
    row.kind() == InodeKind::File && (1..=MAX_FILE_BYTES).contains(&row.size)
}
