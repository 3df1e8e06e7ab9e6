//! Two replicas of one container on a datanode, after a disk has returned. All methods that change the set block.

use std::sync::Arc;

use super::ContainerSet;
use crate::container::{Container, State};
use crate::volume::Volume;

fn is_whole(replica: &Container) -> bool {
    replica.check_readable().is_ok() && replica.incomplete_blocks().is_empty()
}

fn rank(replica: &Container) -> (bool, u64, bool, bool, u64) {
    let counters = replica.counters();
    (
        replica.check_readable().is_ok(),
        counters.bcsid,
        replica.state() == State::Closed,
        is_whole(replica),
        counters.delete_tx,
    )
}

impl ContainerSet {
    /// Adds a loaded or imported container. Of two replicas with the same id, the higher commit sequence id wins, then a
    /// closed replica. The other becomes a duplicate.
    pub fn adopt(&self, container: Container) {
        let id = container.id;
        self.id_locks
            .run(id, || self.keep_better(Arc::new(container)));
        self.mark_changed(id);
    }

    /// Returns whether `new` has won.
    fn keep_better(&self, new: Arc<Container>) -> bool {
        let id = new.id;
        let (winner, loser, has_won) = match self.find(id) {
            Some(old) if rank(&old) >= rank(&new) => (old, Some(new), false),
            old => {
                self.all.insert(id, new.clone());
                (new, old, true)
            }
        };
        let mut duplicates = self.duplicates.lock();
        if let Some(loser) =
            loser.filter(|it| it.dir != winner.dir && it.volume.failure().is_none())
        {
            duplicates.insert(id, loser);
        }
        has_won
    }

    /// Returns the ids of the duplicates on a volume.
    pub(crate) fn duplicates_on(&self, volume: &Arc<Volume>) -> Vec<i64> {
        let all = self.duplicates.lock();
        let here = all.values().filter(|it| Arc::ptr_eq(&it.volume, volume));
        here.map(|it| it.id).collect()
    }

    /// Takes the duplicates on a volume into service whose other replica is gone, or has turned out to be worse.
    pub(crate) fn promote_duplicates(&self, volume: &Arc<Volume>) {
        for id in self.duplicates_on(volume) {
            let is_promoted = self.id_locks.run(id, || {
                let duplicate = self.duplicates.lock().remove(&id);
                duplicate.is_some_and(|it| it.volume.failure().is_none() && self.keep_better(it))
            });
            if is_promoted {
                self.mark_changed(id);
            }
        }
    }

    /// Whether `replica` is in service and, by its metadata, has all data of a duplicate.
    pub(crate) fn covers_duplicate(&self, replica: &Arc<Container>) -> bool {
        let duplicate = self.duplicates.lock().get(&replica.id).cloned();
        duplicate.is_some_and(|it| {
            it.dir != replica.dir
                && it.unit().is_none_or(|unit| Some(unit) == replica.unit())
                && it.counters().bcsid <= replica.counters().bcsid
        }) && is_whole(replica)
            && self
                .find(replica.id)
                .is_some_and(|it| Arc::ptr_eq(&it, replica))
    }

    /// Erases the duplicate of a replica whose data has just been verified.
    pub(crate) fn erase_duplicate(&self, verified: &Arc<Container>) {
        self.id_locks.run(verified.id, || {
            if !self.covers_duplicate(verified) {
                return;
            }
            let duplicate = self.duplicates.lock().remove(&verified.id);
            if let Some(duplicate) = duplicate {
                let (dir, erased) = (duplicate.dir.display(), duplicate.destroy(true).is_ok());
                tracing::warn!(container = verified.id, %dir, erased, "found a duplicate replica");
            }
        });
    }
}
