//! Several replicas of one container on a datanode, after a disk has returned or an erasure has failed.
//!
//! All methods that change the set block.

use std::sync::Arc;

use super::ContainerSet;
use crate::container::{Container, State};
use crate::error::OpResult;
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

/// Whether a whole `replica` has all data of `duplicate`, by their metadata.
fn covers(replica: &Container, duplicate: &Container) -> bool {
    duplicate.dir != replica.dir
        && duplicate.state() != State::Deleted
        && duplicate
            .unit()
            .is_none_or(|unit| Some(unit) == replica.unit())
        && duplicate.counters().bcsid <= replica.counters().bcsid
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
        let old = self.find(id);
        let has_won =
            new.state() != State::Deleted && old.as_ref().is_none_or(|old| rank(old) < rank(&new));
        let loser = match has_won {
            true => self.all.insert(id, new),
            false => Some(new),
        };
        if let Some(loser) = loser {
            self.add_duplicate(loser);
        }
        has_won
    }

    /// Whether the files of a replica out of service can be used. A new replica may have taken their paths.
    fn has_own_files(&self, replica: &Container) -> bool {
        replica.volume.failure().is_none()
            && self.find(replica.id).is_none_or(|it| it.dir != replica.dir)
    }

    pub(super) fn add_duplicate(&self, replica: Arc<Container>) {
        let mut duplicates = self.duplicates.lock();
        if self.has_own_files(&replica) {
            duplicates.entry(replica.id).or_default().push(replica);
        }
    }

    /// Returns whether `replica` was a duplicate.
    pub(super) fn remove_duplicate(&self, replica: &Arc<Container>) -> bool {
        let mut duplicates = self.duplicates.lock();
        let mut list = duplicates.remove(&replica.id).unwrap_or_default();
        let removed = list.extract_if(.., |it| Arc::ptr_eq(it, replica)).count();
        if !list.is_empty() {
            duplicates.insert(replica.id, list);
        }
        removed > 0
    }

    pub(super) fn duplicates_of(&self, id: i64) -> Vec<Arc<Container>> {
        self.duplicates.lock().get(&id).cloned().unwrap_or_default()
    }

    /// Returns the duplicates on a volume.
    pub(crate) fn duplicates_on(&self, volume: &Arc<Volume>) -> Vec<Arc<Container>> {
        let all = self.duplicates.lock();
        let here = all
            .values()
            .flatten()
            .filter(|it| Arc::ptr_eq(&it.volume, volume));
        here.cloned().collect()
    }

    /// Returns the replica of a container on a volume, whether it is in service or a duplicate.
    pub(crate) fn replica_on(&self, id: i64, volume: &Volume) -> Option<Arc<Container>> {
        let mut all = self.find(id).into_iter().chain(self.duplicates_of(id));
        all.find(|it| it.volume.storage_id() == volume.storage_id())
    }

    /// Takes the duplicates on a volume into service whose other replica is gone, or has turned out to be worse. Repeats
    /// the erasures that have failed, and returns the error of one that fails again.
    pub(crate) fn review_duplicates(&self, volume: &Arc<Volume>) -> OpResult<()> {
        let mut outcome = Ok(());
        for duplicate in self.duplicates_on(volume) {
            let id = duplicate.id;
            self.id_locks.run(id, || {
                if !self.remove_duplicate(&duplicate) || !self.has_own_files(&duplicate) {
                    return;
                }
                if duplicate.state() == State::Deleted {
                    if let Err(error) = self.discard(duplicate) {
                        outcome = Err(error);
                    }
                } else if self.keep_better(duplicate) {
                    self.mark_changed(id);
                }
            });
        }
        outcome
    }

    /// Erases a replica that the set does not list. After a failure it is a duplicate, so that its disk is not drained.
    pub(super) fn discard(&self, replica: Arc<Container>) -> OpResult<()> {
        let erased = replica.destroy(true);
        erased.inspect_err(|_| self.add_duplicate(replica))
    }

    pub(crate) fn is_in_service(&self, replica: &Arc<Container>) -> bool {
        self.find(replica.id)
            .is_some_and(|it| Arc::ptr_eq(&it, replica))
    }

    /// Whether `replica` is in service and, by its metadata, has all data of a duplicate.
    pub(crate) fn covers_duplicate(&self, replica: &Arc<Container>) -> bool {
        self.duplicates_of(replica.id)
            .iter()
            .any(|it| covers(replica, it))
            && is_whole(replica)
            && self.is_in_service(replica)
    }

    /// Erases the duplicates that a replica covers, whose data has just been verified.
    pub(crate) fn erase_duplicates(&self, verified: &Arc<Container>) -> OpResult<()> {
        self.id_locks.run(verified.id, || {
            if !self.covers_duplicate(verified) {
                return Ok(());
            }
            for duplicate in self.duplicates_of(verified.id) {
                if covers(verified, &duplicate) && self.remove_duplicate(&duplicate) {
                    let dir = duplicate.dir.display();
                    tracing::warn!(container = verified.id, %dir, "erasing a duplicate replica");
                    self.discard(duplicate)?;
                }
            }
            Ok(())
        })
    }
}
