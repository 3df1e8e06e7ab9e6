//! The numbers that one mount has given to the directories of object stores.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use ozone_model::prefixes::{self, number_of};
use ozone_proto::namespace::{DirRef, DirectoryNumber, InodeRow, KnownDirectory};

use super::DirectoryStore;

/// The uncached directories that keep a number which their prefix does not give. Only this table resolves their file handles.
const MAX_DISPLACED: usize = 25_000;

/// The live tree or the snapshots, in which no directory is renamed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Tree {
    Live,
    Past,
}

impl Tree {
    /// The list of snapshots belongs to a live directory.
    pub(super) fn of(dir: &DirRef) -> Self {
        if matches!(dir.snapshot, 0 | u64::MAX) {
            Self::Live
        } else {
            Self::Past
        }
    }
}

/// Returns the key of an entry in a [`DirectoryStore`].
fn store_key(tree: Tree, number: u64) -> u64 {
    number | u64::from(tree == Tree::Past) << 63
}

/// Which of the successive directories of one path an entry stands for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Incarnation {
    Unknown,
    /// The one that a queued change creates.
    Queued,
    /// The one that a reply has shown.
    Seen(KnownDirectory),
    /// One that another client has moved or removed, and whose path has a new directory.
    Replaced,
}

#[derive(Debug)]
struct Entry {
    incarnation: Incarnation,
    /// The OM's id of the prefix.
    id: u64,
    /// The root of the bucket, and the prefix. `None` if the mount has removed the directory, or has only heard of its id.
    place: Option<(DirRef, Bytes)>,
    /// Whether a message has named it since the last sweep.
    is_used: bool,
}

/// A number derives from the prefix, so that mounts agree on it. It stays with its directory when this mount renames or removes
/// that, because the kernel still has it. The next directory with the old prefix then gets another.
#[derive(Debug, Default)]
pub(super) struct Table {
    entries: HashMap<(Tree, u64), Entry>,
    /// By the OM's id.
    numbers: HashMap<(Tree, u64), u64>,
    collisions: u64,
    store: Option<Box<dyn DirectoryStore>>,
    /// Counts the events after which a notice may have missed a directory: new rights of a bucket, and new numbers. The
    /// directories in the replies that such an event overtakes get no lease.
    pub(super) epoch: u64,
}

impl Table {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn keep_in(&mut self, store: Box<dyn DirectoryStore>, saved: Vec<DirectoryNumber>) {
        for it in saved {
            let tree = if it.is_past { Tree::Past } else { Tree::Live };
            if it.owns_id {
                self.numbers.insert((tree, it.id), it.number);
            }
            let incarnation = match it.known {
                _ if it.is_replaced => Incarnation::Replaced,
                Some(known) => Incarnation::Seen(known),
                None => Incarnation::Unknown,
            };
            let entry = Entry {
                incarnation,
                id: it.id,
                place: it.root.map(|root| (root, it.prefix.clone())),
                is_used: true,
            };
            self.entries.insert((tree, it.number), entry);
        }
        self.store = Some(store);
    }

    fn save(&self, tree: Tree, number: u64) {
        let (Some(store), Some(entry)) = (&self.store, self.entries.get(&(tree, number))) else {
            return;
        };
        let (root, prefix) = entry.place.clone().unzip();
        let saved = DirectoryNumber {
            number,
            is_past: tree == Tree::Past,
            id: entry.id,
            root,
            prefix: prefix.unwrap_or_default(),
            known: self.known(number).filter(|_| tree == Tree::Live),
            is_replaced: entry.incarnation == Incarnation::Replaced,
            owns_id: self.numbers.get(&(tree, entry.id)) == Some(&number),
        };
        store.save(store_key(tree, number), Some(saved));
    }

    /// Returns the number of the OM's `id`. An unknown one gets its number now, because its notice can overtake its first reply.
    pub(super) fn number(&mut self, tree: Tree, id: u64) -> u64 {
        if !prefixes::is_directory_id(id) {
            return id;
        }
        let number = *self.numbers.entry((tree, id)).or_insert_with(|| {
            let mut number = number_of(id);
            while self.entries.contains_key(&(tree, number)) {
                self.collisions += 1;
                number = number_of(id + self.collisions);
            }
            number
        });
        let count = self.entries.len();
        self.entries
            .entry((tree, number))
            .or_insert(Entry {
                incarnation: Incarnation::Unknown,
                id,
                place: None,
                is_used: true,
            })
            .is_used = true;
        if self.entries.len() > count {
            self.save(tree, number);
        }
        number
    }

    /// Records that the directory `prefix` exists in the bucket of `dir`, and returns its number.
    pub(super) fn insert(&mut self, dir: &DirRef, prefix: &[u8]) -> u64 {
        let number = self.number(Tree::of(dir), prefixes::directory_id(dir.bucket_id, prefix));
        if let Some(entry) = self.entries.get_mut(&(Tree::of(dir), number))
            && entry.place.is_none()
        {
            let root = dir.with_parent(dir.bucket().root());
            entry.place = Some((root, Bytes::copy_from_slice(prefix)));
            self.save(Tree::of(dir), number);
        }
        number
    }

    /// Like [`insert`](Self::insert), for a directory that the OM does not have yet.
    pub(super) fn reserve(&mut self, dir: &DirRef, prefix: &[u8]) -> u64 {
        let number = self.insert(dir, prefix);
        self.entries
            .entry((Tree::Live, number))
            .and_modify(|it| it.incarnation = Incarnation::Queued);
        number
    }

    /// Takes its path from a live directory if `row` shows another one there. `is_own` marks the outcome of a queued change.
    ///
    /// Suppose that a shell on this mount works in `w`, and mount B runs `mv w old; mkdir w`. That ends the lease on `w`, so
    /// the kernel asks for its attributes before it uses a name in it. The reply has a new identity, and the shell gets ESTALE.
    pub(super) fn identify(&mut self, row: &InodeRow, is_own: bool) {
        let number = self.number(Tree::Live, row.object_id);
        let Some(entry) = self.entries.get_mut(&(Tree::Live, number)) else {
            return;
        };
        let seen = Incarnation::Seen(KnownDirectory {
            identity: prefixes::identity(row),
            update_id: row.update_id,
        });
        match entry.incarnation {
            Incarnation::Queued if is_own => entry.incarnation = seen,
            // A batch can overlap with this mount's rename of a directory.
            _ if is_own => return,
            Incarnation::Unknown => entry.incarnation = seen,
            Incarnation::Seen(known) if prefixes::replaces(row, &known) => {
                entry.incarnation = Incarnation::Replaced;
                self.numbers.remove(&(Tree::Live, row.object_id));
                self.epoch += 1;
                self.identify(row, false);
            }
            _ => return,
        }
        self.save(Tree::Live, number);
    }

    /// Whether [`identify`](Self::identify) has given the path of this live directory to another.
    pub(super) fn is_replaced(&self, number: u64) -> bool {
        self.entries
            .get(&(Tree::Live, number))
            .is_some_and(|it| it.incarnation == Incarnation::Replaced)
    }

    /// Returns the identity of a live directory, once a reply has shown it.
    pub(super) fn known(&self, number: u64) -> Option<KnownDirectory> {
        match self.entries.get(&(Tree::Live, number))?.incarnation {
            Incarnation::Seen(known) => Some(known),
            _ => None,
        }
    }

    /// Returns the number of a live prefix, if it has one.
    pub(super) fn find(&self, bucket: u64, prefix: &[u8]) -> Option<u64> {
        self.numbers
            .get(&(Tree::Live, prefixes::directory_id(bucket, prefix)))
            .copied()
    }

    /// Reverses [`number`](Self::number).
    pub(super) fn id(&self, tree: Tree, number: u64) -> u64 {
        self.entries
            .get(&(tree, number))
            .map_or(number, |entry| entry.id)
    }

    /// Like [`id`](Self::id), unless the live directory has lost its path. The lease on that id may be its successor's.
    pub(super) fn owned_id(&self, number: u64) -> Option<u64> {
        let Some(entry) = self.entries.get(&(Tree::Live, number)) else {
            return Some(number);
        };
        let owner = self.numbers.get(&(Tree::Live, entry.id));
        owner.is_none_or(|it| *it == number).then_some(entry.id)
    }

    /// Returns the root of the directory's bucket, and its prefix.
    pub(super) fn place(&mut self, tree: Tree, number: u64) -> Option<(DirRef, Bytes)> {
        let entry = self.entries.get_mut(&(tree, number))?;
        entry.is_used = true;
        entry.place.clone()
    }

    pub(super) fn prefix(&mut self, dir: &DirRef) -> Option<Bytes> {
        if dir.parent_id == dir.bucket_id {
            return Some(Bytes::new());
        }
        Some(self.place(Tree::of(dir), dir.parent_id)?.1)
    }

    /// Returns the numbers of the live directories whose bucket `matches`.
    pub(super) fn live(&self, matches: impl Fn(u64, &[u8]) -> bool) -> Vec<u64> {
        let found = self.entries.iter().filter(|((tree, _), entry)| {
            *tree == Tree::Live
                && entry.incarnation != Incarnation::Replaced
                && entry
                    .place
                    .as_ref()
                    .is_some_and(|(root, prefix)| matches(root.bucket_id, prefix))
        });
        found.map(|((_, number), _)| *number).collect()
    }

    /// Takes its prefix from a live directory, and returns it.
    pub(super) fn remove(&mut self, number: u64) -> Option<(DirRef, Bytes)> {
        let place = self.take_place(number);
        self.save(Tree::Live, number);
        place
    }

    fn take_place(&mut self, number: u64) -> Option<(DirRef, Bytes)> {
        let entry = self.entries.get_mut(&(Tree::Live, number))?;
        if self.numbers.get(&(Tree::Live, entry.id)) == Some(&number) {
            self.numbers.remove(&(Tree::Live, entry.id));
        }
        entry.place.take()
    }

    /// Records that this mount has renamed the directory `from`.
    pub(super) fn rename(&mut self, bucket: u64, from: &[u8], to: &[u8]) {
        for number in self.live(|of, prefix| of == bucket && prefix.starts_with(from)) {
            let Some((root, old)) = self.take_place(number) else {
                continue;
            };
            let prefix = Bytes::from([to, &old[from.len()..]].concat());
            let id = prefixes::directory_id(bucket, &prefix);
            let replaced = self
                .numbers
                .insert((Tree::Live, id), number)
                .and_then(|it| self.remove(it));
            if let Some(entry) = self.entries.get_mut(&(Tree::Live, number)) {
                (entry.id, entry.place, entry.is_used) = (id, Some((root, prefix)), true);
                if replaced.is_some() {
                    // An implied directory takes over the marker of its empty target.
                    entry.incarnation = Incarnation::Unknown;
                }
            }
            self.save(Tree::Live, number);
        }
    }

    /// Drops the directories that are not `cached`, and that no message has named since the last call.
    pub(super) fn sweep(&mut self, cached: &HashSet<u64>) {
        let mut room = 0..MAX_DISPLACED;
        self.entries.retain(|(tree, number), entry| {
            let is_displaced = *number != number_of(entry.id)
                && entry.place.is_some()
                && entry.incarnation != Incarnation::Replaced;
            let stays = std::mem::take(&mut entry.is_used)
                || cached.contains(number)
                || (is_displaced && room.next().is_some());
            if let Some(store) = self.store.as_ref().filter(|_| !stays) {
                store.save(store_key(*tree, *number), None);
            }
            stays
        });
        self.numbers
            .retain(|(tree, _), number| self.entries.contains_key(&(*tree, *number)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ROOT: DirRef = DirRef {
        volume_id: 2,
        bucket_id: 3,
        parent_id: 3,
        snapshot: 0,
    };

    #[test]
    fn a_renamed_directory_keeps_its_number_and_its_old_path_gets_another() {
        let mut table = Table::default();
        let [inner, replaced] = [&b"a/x/"[..], b"b/x/"].map(|prefix| table.insert(&ROOT, prefix));
        table.rename(3, b"a/", b"b/");
        assert_eq!(table.insert(&ROOT, b"b/x/"), inner);
        assert_ne!(table.insert(&ROOT, b"a/x/"), inner);
        assert_eq!(table.place(Tree::Live, replaced), None);
        (0..2).for_each(|_| table.sweep(&HashSet::new()));
        assert_eq!(table.find(3, b"b/x/"), Some(inner));
    }

    #[test]
    fn only_a_newer_directory_from_mkdir_replaces_the_known_one() {
        let mut table = Table::default();
        let first = table.insert(&ROOT, b"a/");
        let mut see = |btime_ns, update_id| {
            let row = InodeRow {
                object_id: prefixes::directory_id(3, b"a/"),
                is_from_mkdir: btime_ns > 0,
                btime_ns,
                update_id,
                ..Default::default()
            };
            table.identify(&row, false);
            table.insert(&ROOT, b"a/")
        };
        assert_eq!([see(5, 10), see(4, 9), see(0, 11), see(5, 12)], [first; 4]);
        let second = see(4, 13);
        assert_eq!(see(5, 12), second);
        assert!(table.is_replaced(first) && !table.is_replaced(second));
        let id = prefixes::directory_id(3, b"a/");
        assert_eq!(
            [first, second].map(|it| table.owned_id(it)),
            [None, Some(id)]
        );
    }

    #[test]
    fn two_sweeps_leave_only_the_cached_directories() {
        let mut table = Table::default();
        let [cached, _] = [b"a/", b"b/"].map(|prefix| table.insert(&ROOT, prefix));
        for left in [2, 1] {
            table.sweep(&[cached].into());
            assert_eq!((table.len(), table.numbers.len()), (left, left));
        }
        assert_eq!(table.find(3, b"a/"), Some(cached));
    }
}
