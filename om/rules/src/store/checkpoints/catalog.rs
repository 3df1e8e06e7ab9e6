//! Which directory holds each snapshot, and which directories the copies of the database still need. No I/O.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use uuid::Uuid;

const OWN_PREFIX: &str = "om.db-";
const SHARED_PREFIX: &str = "shared-";

/// The directory of one checkpoint.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Dir {
    /// That of the snapshot with this id.
    Own(Uuid),
    /// That of the snapshots which the command with this index has taken together.
    Shared(u64),
}

impl Dir {
    pub(super) fn name(self) -> String {
        match self {
            Self::Own(id) => format!("{OWN_PREFIX}{id}"),
            Self::Shared(index) => format!("{SHARED_PREFIX}{index}"),
        }
    }

    /// Returns `None` unless `name` is that of a complete checkpoint.
    pub(super) fn parse(name: &str) -> Option<Self> {
        match name.strip_prefix(OWN_PREFIX) {
            Some(id) => id.parse().ok().map(Self::Own),
            None => name
                .strip_prefix(SHARED_PREFIX)?
                .parse()
                .ok()
                .map(Self::Shared),
        }
    }

    /// Returns the directory among those `present` that holds a snapshot. Its own is the newer one.
    pub(super) fn among(present: &BTreeSet<Self>, id: Uuid, index: u64) -> Option<Self> {
        [Self::Own(id), Self::Shared(index)]
            .into_iter()
            .find(|dir| present.contains(dir))
    }
}

/// A directory that holds at least one snapshot.
#[derive(Default)]
struct Used {
    snapshots: u64,
    is_defragmented: bool,
}

/// The directories that belong to one copy of the database.
#[derive(Clone)]
pub(super) struct Pinned {
    pub(super) dirs: Arc<BTreeSet<Dir>>,
    /// That of the catalog when the copy began.
    pub(super) generation: u64,
}

/// Directories to remove, unless their generation is over.
pub(super) struct Unused {
    pub(super) dirs: Vec<Dir>,
    pub(super) generation: u64,
}

#[derive(Default)]
pub(super) struct Catalog {
    /// Changes when the database is replaced, after which the same names have other files.
    generation: u64,
    homes: HashMap<Uuid, Dir>,
    used: BTreeMap<Dir, Used>,
    /// To be removed now.
    unused: Vec<Dir>,
    /// To be removed once no copy has them.
    waiting: Vec<Dir>,
    /// By the directory of the copy.
    pins: HashMap<PathBuf, Pinned>,
}

impl Catalog {
    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    /// Forgets all directories. The copies remain, and find that their generation is over.
    pub(super) fn clear(&mut self) {
        *self = Self {
            generation: self.generation + 1,
            pins: std::mem::take(&mut self.pins),
            ..Self::default()
        };
    }

    pub(super) fn home(&self, id: Uuid) -> Option<Dir> {
        self.homes.get(&id).copied()
    }

    /// Records that `dir` holds the snapshot from now on.
    pub(super) fn add(&mut self, id: Uuid, dir: Dir, is_defragmented: bool) {
        let used = self.used.entry(dir).or_default();
        used.snapshots += 1;
        used.is_defragmented = is_defragmented;
        if let Some(old) = self.homes.insert(id, dir) {
            self.leave(old);
        }
    }

    /// Returns the directory that has held the snapshot.
    pub(super) fn remove(&mut self, id: Uuid) -> Option<Dir> {
        self.homes.remove(&id).inspect(|dir| self.leave(*dir))
    }

    fn leave(&mut self, dir: Dir) {
        let used = self.used.entry(dir).or_default();
        debug_assert!(used.snapshots > 0, "each home is counted");
        used.snapshots = used.snapshots.saturating_sub(1);
        if used.snapshots == 0 {
            self.used.remove(&dir);
            match self.is_pinned(dir) {
                true => self.waiting.push(dir),
                false => self.unused.push(dir),
            }
        }
    }

    pub(super) fn is_defragmented(&self, id: Uuid) -> bool {
        let used = self.home(id).and_then(|dir| self.used.get(&dir));
        used.is_some_and(|it| it.is_defragmented)
    }

    /// Returns the checkpoints of the whole database, each with the number of its snapshots.
    pub(super) fn whole(&self) -> Vec<(Dir, u64)> {
        let whole = self.used.iter().filter(|(_, it)| !it.is_defragmented);
        whole.map(|(dir, it)| (*dir, it.snapshots)).collect()
    }

    /// Adds all directories in use to the copy at `copy`.
    pub(super) fn pin(&mut self, copy: &Path) -> Pinned {
        let pinned = Pinned {
            dirs: Arc::new(self.used.keys().copied().collect()),
            generation: self.generation,
        };
        self.pins.insert(copy.to_owned(), pinned.clone());
        pinned
    }

    /// Returns the directories that only this copy has needed. The caller removes them, so that apply never does.
    pub(super) fn unpin(&mut self, copy: &Path) -> Unused {
        self.pins.remove(copy);
        let waiting = std::mem::take(&mut self.waiting).into_iter();
        let (waiting, dirs) = waiting.partition(|dir| self.is_pinned(*dir));
        self.waiting = waiting;
        Unused {
            dirs,
            generation: self.generation,
        }
    }

    pub(super) fn pinned_by(&self, copy: &Path) -> Option<Pinned> {
        self.pins.get(copy).cloned()
    }

    pub(super) fn is_pinned(&self, dir: Dir) -> bool {
        let has = |it: &Pinned| it.generation == self.generation && it.dirs.contains(&dir);
        self.pins.values().any(has)
    }

    /// Returns the directories that have lost their last snapshot while no copy had them. The caller removes them.
    pub(super) fn take_unused(&mut self) -> Unused {
        Unused {
            dirs: std::mem::take(&mut self.unused),
            generation: self.generation,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shared_directory_goes_with_its_last_snapshot_and_its_last_copy() {
        let (mut catalog, shared) = (Catalog::default(), Dir::Shared(7));
        let [first, second] = [1, 2].map(Uuid::from_u128);
        catalog.add(first, shared, false);
        catalog.add(second, shared, false);
        catalog.add(first, Dir::Own(first), true);
        assert_eq!(catalog.whole(), [(shared, 1)]);
        catalog.pin(Path::new("early"));
        assert_eq!(catalog.remove(second), Some(shared));
        catalog.pin(Path::new("late"));
        assert_eq!(catalog.take_unused().dirs, []);
        assert_eq!(catalog.unpin(Path::new("early")).dirs, [shared]);
        assert_eq!(catalog.unpin(Path::new("late")).dirs, []);
        catalog.remove(first);
        assert_eq!(catalog.take_unused().dirs, [Dir::Own(first)]);
    }
}
