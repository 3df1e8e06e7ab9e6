//! Ranked locks that enforce SCM's lock order.
//!
//! A thread may acquire a lock only if all locks that it holds have a lower [`Rank`], which rules out deadlocks. This
//! also forbids recursive read locks: the second read would queue behind a writer that waits for the first.
//!
//! Every acquisition is checked. In tests a violation panics, even without a second thread ([`enforce_lock_order`]).
//! `clippy.toml` bans unranked locks from this crate. Guards are not `Send`, so a future that holds one across an await
//! cannot be spawned.
#![allow(clippy::disallowed_types)]

use std::cell::RefCell;
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicBool, Ordering};

/// Lock ranks, in acquisition order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    /// Serializes the reports of one datanode.
    Report,
    /// The database, which is replaced as a whole when a snapshot is installed.
    Database,
    /// The replicated state in memory. Readers block the apply thread.
    Model,
    /// The index of settled containers, which is derived from the model and from soft state.
    Settled,
    /// Soft state. These are leaf locks.
    #[default]
    Soft,
}

thread_local! {
    static HELD: RefCell<Vec<Rank>> = const { RefCell::new(Vec::new()) };
}

/// Records in [`HELD`] that the current thread holds a lock.
#[derive(Debug)]
struct HeldRank(Rank);

impl HeldRank {
    fn enter(rank: Rank) -> Self {
        let in_order = HELD.with_borrow(|held| held.iter().all(|other| *other < rank));
        if !in_order {
            report(rank);
        }
        HELD.with_borrow_mut(|held| held.push(rank));
        Self(rank)
    }
}

impl Drop for HeldRank {
    fn drop(&mut self) {
        HELD.with_borrow_mut(|held| {
            if let Some(last) = held.iter().rposition(|rank| *rank == self.0) {
                held.remove(last);
            }
        });
    }
}

/// Whether a violation panics.
static STRICT: AtomicBool = AtomicBool::new(cfg!(test));
/// Whether a violation has been logged.
static LOGGED: AtomicBool = AtomicBool::new(false);

/// Makes lock order violations panic, for tests. By default only the first violation is logged.
pub fn enforce_lock_order() {
    STRICT.store(true, Ordering::Relaxed);
}

#[cold]
fn report(rank: Rank) {
    let held = HELD.with_borrow(Clone::clone);
    assert!(
        !STRICT.load(Ordering::Relaxed),
        "{rank:?} is locked while {held:?} is held"
    );
    if !LOGGED.swap(true, Ordering::Relaxed) {
        tracing::error!(?rank, ?held, "lock order violation: SCM may deadlock");
    }
}

#[derive(Debug)]
#[clippy::has_significant_drop]
pub(crate) struct Guard<G> {
    // Declared first, so that the lock is released before its rank is removed.
    inner: G,
    _held: HeldRank,
}

impl<G: Deref> Deref for Guard<G> {
    type Target = G::Target;

    fn deref(&self) -> &G::Target {
        &self.inner
    }
}

impl<G: DerefMut> DerefMut for Guard<G> {
    fn deref_mut(&mut self) -> &mut G::Target {
        &mut self.inner
    }
}

pub(crate) type ReadGuard<'a, T> = Guard<parking_lot::RwLockReadGuard<'a, T>>;
pub(crate) type WriteGuard<'a, T> = Guard<parking_lot::RwLockWriteGuard<'a, T>>;
pub(crate) type MutexGuard<'a, T> = Guard<parking_lot::MutexGuard<'a, T>>;

/// A ranked mutex. The default rank is [`Rank::Soft`].
#[derive(Debug, Default)]
pub(crate) struct Mutex<T> {
    rank: Rank,
    inner: parking_lot::Mutex<T>,
}

impl<T> Mutex<T> {
    pub(crate) fn new(value: T) -> Self {
        Self::ranked(Rank::default(), value)
    }

    pub(crate) fn ranked(rank: Rank, value: T) -> Self {
        Self {
            rank,
            inner: parking_lot::Mutex::new(value),
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, T> {
        let held = HeldRank::enter(self.rank);
        Guard {
            inner: self.inner.lock(),
            _held: held,
        }
    }
}

/// A ranked reader-writer lock. The default rank is [`Rank::Soft`].
#[derive(Debug, Default)]
pub(crate) struct RwLock<T> {
    rank: Rank,
    inner: parking_lot::RwLock<T>,
}

impl<T> RwLock<T> {
    pub(crate) fn new(value: T) -> Self {
        Self::ranked(Rank::default(), value)
    }

    pub(crate) fn ranked(rank: Rank, value: T) -> Self {
        Self {
            rank,
            inner: parking_lot::RwLock::new(value),
        }
    }

    pub(crate) fn read(&self) -> ReadGuard<'_, T> {
        let held = HeldRank::enter(self.rank);
        Guard {
            inner: self.inner.read(),
            _held: held,
        }
    }

    pub(crate) fn write(&self) -> WriteGuard<'_, T> {
        let held = HeldRank::enter(self.rank);
        Guard {
            inner: self.inner.write(),
            _held: held,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::panic::{AssertUnwindSafe, catch_unwind};

    use super::*;

    fn panics(work: impl FnOnce()) -> bool {
        catch_unwind(AssertUnwindSafe(work)).is_err()
    }

    #[test]
    fn locks_are_taken_in_order_and_again_after_their_release() {
        let database = RwLock::ranked(Rank::Database, 1);
        let model = RwLock::ranked(Rank::Model, 2);
        let soft = Mutex::new(3);
        for _ in 0..2 {
            let (database, model) = (database.read(), model.write());
            assert_eq!(*database + *model + *soft.lock(), 6);
        }
        *soft.lock() += 1;
        assert_eq!(*soft.lock(), 4);
    }

    #[test]
    fn a_wrong_order_panics_without_another_thread() {
        let model = RwLock::ranked(Rank::Model, ());
        let (soft, other) = (Mutex::new(()), RwLock::<()>::default());
        assert!(panics(|| {
            let _reader = model.read();
            drop(model.read());
        }));
        assert!(panics(|| {
            let _soft = soft.lock();
            drop(model.read());
        }));
        assert!(panics(|| {
            let _soft = soft.lock();
            drop(other.read());
        }));
        // Unwinding has released all ranks.
        drop((model.write(), soft.lock()));
    }
}
