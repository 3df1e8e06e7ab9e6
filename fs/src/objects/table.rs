//! The nodes that the kernel knows, and their inode numbers.
//!
//! A number derives from the object id of a file or the path of a directory, so it is the same on every mount. A node that
//! this mount writes or renames keeps its number until the kernel forgets it, because processes may have it open.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use nix::errno::Errno;
use ozone_client::Session;
use parking_lot::Mutex;

use crate::cache::alias::KernelView;
use crate::cache::numbers::OBJECT_INODES;
use crate::errno::Result;
use crate::objects::ObjectPath;
use crate::objects::node::{Entry, Node};
use crate::wire::{InodeRef, InodeRow};

/// Marks an inode number whose lower bits are a counter of this mount.
const LOCAL: u64 = 1 << 60;
/// Paths share this many counters of publications.
const COUNTERS: u64 = 4096;

#[derive(Default)]
pub(crate) struct NodeTable(Mutex<State>);

#[derive(Default)]
struct State {
    /// By inode number, with the kernel's count of lookups.
    nodes: HashMap<u64, (Arc<Node>, u64)>,
    /// By [`Entry::identity`].
    identities: HashMap<u64, Arc<Node>>,
    /// The files that have a draft and a name, by bucket id and path. On this mount they hide the stored object.
    drafts: HashMap<(u64, String), Arc<Node>>,
    /// By the hash of the path.
    publications: HashMap<u64, u64>,
    last_local: u64,
}

impl State {
    fn find(&self, entry: &Entry) -> Option<&Arc<Node>> {
        self.drafts
            .get(&entry.location.id())
            .or_else(|| self.identities.get(&entry.identity()?))
    }

    fn remove_identity(&mut self, node: &Node) {
        let identity = node.entry.lock().identity().unwrap_or(0);
        if self
            .identities
            .get(&identity)
            .is_some_and(|it| it.ino == node.ino)
        {
            self.identities.remove(&identity);
        }
    }

    fn remove_draft(&mut self, node: &Node) -> bool {
        let id = node.location().id();
        self.drafts.get(&id).is_some_and(|it| it.ino == node.ino)
            && self.drafts.remove(&id).is_some()
    }

    /// Changes the location or the object of a node.
    fn change(&mut self, node: &Arc<Node>, change: impl FnOnce(&mut Entry)) {
        self.remove_identity(node);
        let has_draft = self.remove_draft(node) && node.is_edited();
        let mut entry = node.entry.lock();
        change(&mut entry);
        if let Some(identity) = entry
            .identity()
            .filter(|_| self.nodes.contains_key(&node.ino))
        {
            self.identities.insert(identity, node.clone());
        }
        if has_draft {
            self.drafts.insert(entry.location.id(), node.clone());
        }
    }

    fn add(&mut self, entry: Entry) -> Arc<Node> {
        let identity = entry.identity();
        let ino = identity
            .filter(|ino| !self.nodes.contains_key(ino))
            .unwrap_or_else(|| {
                self.last_local += 1;
                OBJECT_INODES | LOCAL | self.last_local
            });
        let node = Node::new(ino, entry);
        self.identities
            .extend(identity.map(|identity| (identity, node.clone())));
        self.count_lookup(node)
    }

    fn count_lookup(&mut self, node: Arc<Node>) -> Arc<Node> {
        self.nodes
            .entry(node.ino)
            .or_insert_with(|| (node.clone(), 0))
            .1 += 1;
        node
    }
}

impl NodeTable {
    /// Fails with ESTALE if the node is not cached.
    pub(crate) fn get(&self, ino: u64) -> Result<Arc<Node>> {
        let found = self.0.lock().nodes.get(&ino).map(|(node, _)| node.clone());
        found.ok_or_else(|| Errno::ESTALE.into())
    }

    /// Returns the node that stands for the entry, if the kernel has one.
    pub(crate) fn find(&self, entry: &Entry) -> Option<Arc<Node>> {
        self.0.lock().find(entry).cloned()
    }

    /// Returns the inode number of a listed entry. It is never 0, which readdir(3) skips.
    pub(crate) fn number(&self, entry: &Entry) -> u64 {
        self.find(entry)
            .map(|node| node.ino)
            .or(entry.identity())
            .unwrap_or(OBJECT_INODES | LOCAL)
    }

    /// Adds or updates the node of an entry, and counts one lookup.
    pub(crate) fn insert(&self, entry: Entry) -> Arc<Node> {
        let mut state = self.0.lock();
        if let Some(node) = state.find(&entry).cloned() {
            let mut known = node.entry.lock();
            // A reply from before a rename by this mount must not move the file back.
            let is_old =
                known.location != entry.location && entry.row.update_id <= known.row.update_id;
            if !is_old && !node.is_edited() {
                *known = entry;
            }
            drop(known);
            return state.count_lookup(node);
        }
        state.add(entry)
    }

    /// Like [`insert`](Self::insert), but leaves a known node as it is.
    pub(crate) fn find_or_insert(&self, entry: Entry) -> Arc<Node> {
        let mut state = self.0.lock();
        match state.find(&entry).cloned() {
            Some(node) => state.count_lookup(node),
            None => state.add(entry),
        }
    }

    /// Subtracts `count` lookups (FUSE FORGET).
    pub(crate) fn forget(&self, ino: u64, count: u64) {
        let mut state = self.0.lock();
        let Some((_, lookups)) = state.nodes.get_mut(&ino) else {
            return;
        };
        *lookups = lookups.saturating_sub(count);
        if *lookups == 0
            && let Some((node, _)) = state.nodes.remove(&ino)
        {
            state.remove_identity(&node);
        }
    }

    /// Takes the OM's row of the node's object, unless the node has moved on to a draft or another object.
    pub(crate) fn refresh(&self, node: &Node, row: InodeRow) {
        let _state = self.0.lock();
        let mut entry = node.entry.lock();
        if entry.row.object_id == row.object_id && !node.is_edited() {
            entry.row = row;
        }
    }

    /// Records that the object `id` now holds the content of the file.
    pub(crate) fn set_object(&self, node: &Arc<Node>, id: u64) {
        let counter = node.location().digest(0) % COUNTERS;
        let mut state = self.0.lock();
        *state.publications.entry(counter).or_default() += 1;
        state.change(node, |entry| {
            entry.row.object_id = id;
            entry.object = Some(InodeRef {
                dir: Some(entry.location.bucket.root),
                name: entry.location.path.clone().into(),
                object_id: id,
            });
        });
    }

    /// Returns a number that changes whenever this mount gives the file at a path another object.
    pub(crate) fn publications(&self, location: &ObjectPath) -> u64 {
        let counter = location.digest(0) % COUNTERS;
        let state = self.0.lock();
        state.publications.get(&counter).copied().unwrap_or(0)
    }

    /// Returns the nodes at and below a path.
    pub(crate) fn within(&self, location: &ObjectPath) -> Vec<Arc<Node>> {
        let state = self.0.lock();
        let nodes = state.nodes.values().map(|(node, _)| node);
        nodes
            .filter(|node| node.entry.lock().location.is_within(location))
            .cloned()
            .collect()
    }

    /// Records that this mount has renamed `from`, which is the node or a directory above it.
    pub(crate) fn rename(&self, node: &Arc<Node>, from: &ObjectPath, to: &ObjectPath) {
        self.0.lock().change(node, |entry| {
            let Some(rest) = entry.location.path.strip_prefix(&from.path) else {
                return;
            };
            entry.location.path = format!("{}{rest}", to.path);
            let slash = if entry.is_directory() { "/" } else { "" };
            if let Some(object) = &mut entry.object {
                object.name = format!("{}{slash}", entry.location.path).into();
            }
        });
        // The kernel has moved its own entry, so it needs no alias.
        *node.kernel_view.lock() = KernelView::default();
    }

    /// Returns the node of the directory at a path, if the kernel has one.
    fn directory(&self, dir: &ObjectPath) -> Option<Arc<Node>> {
        self.0.lock().identities.get(&dir.directory_ino()).cloned()
    }

    /// Records that a directory has the marker of `found`.
    pub(crate) fn set_marker(&self, node: &Arc<Node>, found: Entry) {
        node.emptied.store(false, Relaxed);
        self.0.lock().change(node, |entry| {
            (entry.row, entry.object) = (found.row, found.object);
        });
    }

    /// Records that this mount has removed a path. The directories above stay visible, up to the first with a marker.
    pub(crate) fn record_removal(&self, removed: &ObjectPath) {
        if let Some(node) = self.directory(removed) {
            node.emptied.store(false, Relaxed);
        }
        let mut dir = removed.parent();
        while !dir.path.is_empty()
            && let Some(node) = self.directory(&dir).filter(|it| it.object().is_none())
        {
            node.emptied.store(true, Relaxed);
            dir = dir.parent();
        }
    }

    /// Returns the row of a directory that stays visible after this mount has emptied it.
    pub(crate) fn emptied(&self, dir: &ObjectPath) -> Option<InodeRow> {
        let node = self.directory(dir)?;
        node.emptied.load(Relaxed).then(|| node.row())
    }

    /// Records that the file has a draft.
    pub(crate) fn begin_draft(&self, node: &Arc<Node>, session: Arc<Session>, has_name: bool) {
        let mut state = self.0.lock();
        *node.edited_in.lock() = Some(session);
        if has_name {
            state.drafts.insert(node.location().id(), node.clone());
        }
    }

    /// Records that the draft was published or lost.
    pub(crate) fn end_draft(&self, node: &Node) {
        let mut state = self.0.lock();
        *node.edited_in.lock() = None;
        state.remove_draft(node);
    }

    /// Hides an open file from lookups. If its object returns as the current version, that gets another node.
    pub(crate) fn unlink(&self, node: &Node) {
        let mut state = self.0.lock();
        state.remove_draft(node);
        state.remove_identity(node);
    }

    /// Returns the file that has a draft at a path.
    pub(crate) fn draft_at(&self, location: &ObjectPath) -> Option<Arc<Node>> {
        self.0
            .lock()
            .drafts
            .get(&location.id())
            .filter(|it| it.is_edited())
            .cloned()
    }

    /// Like [`draft_at`](Self::draft_at), and counts one lookup.
    pub(crate) fn look_up_draft(&self, location: &ObjectPath) -> Option<Arc<Node>> {
        let mut state = self.0.lock();
        let node = state
            .drafts
            .get(&location.id())
            .filter(|it| it.is_edited())?
            .clone();
        Some(state.count_lookup(node))
    }

    /// Returns the files with a draft whose path in the bucket has the prefix.
    pub(crate) fn drafts(&self, bucket: u64, prefix: &str) -> Vec<Arc<Node>> {
        let state = self.0.lock();
        let found = state.drafts.iter().filter(|((of, path), node)| {
            *of == bucket && path.starts_with(prefix) && node.is_edited()
        });
        found.map(|(_, node)| node.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::tests::location;
    use crate::wire::InodeKind;

    fn directory(path: &str) -> Entry {
        let row = InodeRow {
            kind: InodeKind::Directory.into(),
            ..Default::default()
        };
        Entry {
            location: location(path),
            row,
            object: None,
        }
    }

    #[test]
    fn an_emptied_directory_stays_until_it_is_forgotten() {
        let (nodes, dir) = (NodeTable::default(), location("a"));
        let ino = nodes.insert(directory("a")).ino;
        assert!(nodes.emptied(&dir).is_none());
        nodes.record_removal(&dir.child("file"));
        nodes.insert(directory("a"));
        assert!(nodes.emptied(&dir).is_some());
        nodes.forget(ino, 2);
        assert!(nodes.emptied(&dir).is_none());
        assert!(nodes.get(ino).is_err());
    }

    #[test]
    fn a_renamed_directory_keeps_its_number_and_its_successor_gets_another() {
        let nodes = NodeTable::default();
        let node = nodes.insert(directory("a"));
        nodes.rename(&node, &location("a"), &location("b"));
        assert_eq!(nodes.insert(directory("b")).ino, node.ino);
        assert_ne!(nodes.insert(directory("a")).ino, node.ino);
        nodes.forget(node.ino, 2);
        assert_eq!(
            nodes.insert(directory("b")).ino,
            location("b").directory_ino()
        );
    }
}
