//! The results of lookups in object stores, cached under leases.
//!
//! For the OM, all keys are names in the root of their bucket. The change of a key can also create or remove each
//! directory above it, so it invalidates those paths too.

use std::collections::HashMap;

use parking_lot::Mutex;

use crate::cache::invalidations::Invalidations;
use crate::cache::leases::{Leases, RequestEpoch};
use crate::objects::ObjectPath;
use crate::wire::{self, Change};

/// The cache starts again at this many paths, of about 1 KiB each.
const MAX_PATHS: usize = 1 << 16;

/// The state of a path at the OM.
#[derive(Clone)]
pub(crate) enum Stored {
    Absent,
    /// With its marker, if it has one.
    Directory(Option<Box<wire::Inode>>),
    File(Box<wire::Inode>),
}

impl Stored {
    fn object_id(&self) -> Option<u64> {
        match self {
            Self::File(found) | Self::Directory(Some(found)) => Some(found.row.as_ref()?.object_id),
            Self::Absent | Self::Directory(None) => None,
        }
    }
}

#[derive(Default)]
pub(crate) struct PathCache {
    state: Mutex<State>,
    /// The notice about a key has the id of its bucket.
    invalidations: Invalidations,
}

#[derive(Default)]
struct State {
    /// By bucket id and path.
    paths: HashMap<(u64, String), Stored>,
    /// The paths by object id.
    objects: HashMap<u64, (u64, String)>,
    /// The generation of the leases on all paths.
    generation: u64,
}

impl State {
    fn remove(&mut self, id: &(u64, String)) {
        if let Some(object) = self.paths.remove(id).and_then(|stored| stored.object_id()) {
            self.objects.remove(&object);
        }
    }

    fn remove_key(&mut self, bucket: u64, key: &str) {
        for end in key.match_indices('/').map(|(at, _)| at).chain([key.len()]) {
            self.remove(&(bucket, key[..end].to_owned()));
        }
    }
}

impl PathCache {
    pub(crate) fn get(&self, location: &ObjectPath, leases: &Leases) -> Option<Stored> {
        let (id, state) = (location.id(), self.state.lock());
        state
            .paths
            .get(&id)
            .filter(|_| leases.is_valid(state.generation))
            .cloned()
    }

    /// Whether a key of the path's bucket, or the `object` at the path, may have changed since `issued`.
    pub(crate) fn is_overtaken(
        &self,
        location: &ObjectPath,
        object: Option<u64>,
        issued: RequestEpoch,
    ) -> bool {
        let has_changed = |id| issued.epoch < self.invalidations.last(id);
        has_changed(location.bucket.root.bucket_id) || object.is_some_and(has_changed)
    }

    /// Caches the leased reply to a request that was sent at `issued`.
    pub(crate) fn insert(&self, location: &ObjectPath, stored: &Stored, issued: RequestEpoch) {
        let mut state = self.state.lock();
        if self.is_overtaken(location, stored.object_id(), issued)
            || issued.generation < state.generation
        {
            return;
        }
        if issued.generation > state.generation || state.paths.len() >= MAX_PATHS {
            state.paths.clear();
            state.objects.clear();
            state.generation = issued.generation;
        }
        state
            .objects
            .extend(stored.object_id().map(|id| (id, location.id())));
        state.paths.insert(location.id(), stored.clone());
    }

    /// Drops the paths that a notice of the OM affects.
    pub(crate) fn invalidate(&self, change: &Change, leases: &Leases) {
        let mut state = self.state.lock();
        self.invalidations
            .record(change.object_id, leases.next_epoch());
        if !change.name.is_empty() {
            state.remove_key(change.object_id, &String::from_utf8_lossy(&change.name));
        } else if let Some(id) = state.objects.remove(&change.object_id) {
            state.remove(&id);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use ozone_common::clock::ManualClock;

    use super::*;
    use crate::objects::tests::location;

    fn start() -> (PathCache, Leases) {
        let leases = Leases::new(Arc::new(ManualClock::new(0)));
        leases.renewed(Duration::from_secs(1));
        (PathCache::default(), leases)
    }

    #[test]
    fn a_notice_drops_the_paths_above_its_key_and_the_replies_that_it_overtakes() {
        let (cache, leases) = start();
        let (paths, issued) = (["a", "a/b", "a/c"].map(location), leases.request_epoch());
        let cached = || {
            paths
                .each_ref()
                .map(|path| cache.get(path, &leases).is_some())
        };
        for path in &paths {
            cache.insert(path, &Stored::Absent, issued);
        }
        let change = Change {
            object_id: 3,
            name: "a/b".into(),
            ..Default::default()
        };
        cache.invalidate(&change, &leases);
        cache.insert(&paths[0], &Stored::Absent, issued);
        assert_eq!(cached(), [false, false, true]);
        leases.invalidate_all();
        assert_eq!(cached(), [false; 3]);
    }

    #[test]
    fn only_a_notice_about_its_bucket_or_its_object_overtakes_a_reply() {
        let file = Stored::File(Box::new(wire::Inode {
            row: Some(wire::InodeRow {
                object_id: 10,
                ..Default::default()
            }),
            ..Default::default()
        }));
        for (object_id, name, is_cached) in [
            (3, "a", false),
            (10, "", false),
            (4, "a", true),
            (11, "", true),
        ] {
            let (cache, leases) = start();
            let (path, issued) = (location("a"), leases.request_epoch());
            let change = Change {
                object_id,
                name: name.into(),
                ..Default::default()
            };
            cache.invalidate(&change, &leases);
            cache.insert(&path, &file, issued);
            assert_eq!(cache.get(&path, &leases).is_some(), is_cached, "{change:?}");
        }
    }
}
