//! The waits of this process for servers, so that a command can tell its user why it is silent.
//!
//! Code that may wait holds a [`Wait`]. Waits are recorded only while an [`Observer`] exists, so in a server, a mount or
//! a simulation each costs one atomic load.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::time::Instant;

static OBSERVERS: AtomicUsize = AtomicUsize::new(0);
static NEXT_ID: AtomicU64 = AtomicU64::new(0);
static PENDING: Mutex<BTreeMap<u64, Pending>> = Mutex::new(BTreeMap::new());

/// A wait that has not ended.
#[derive(Debug, Clone)]
pub struct Pending {
    /// Completes "waiting for".
    pub subject: String,
    /// The last failure, or a remedy.
    pub reason: Option<String>,
    pub since: Instant,
}

/// Records a wait until it is dropped.
#[derive(Debug)]
#[must_use = "the wait ends when this is dropped"]
pub struct Wait(Option<u64>);

impl Wait {
    /// `subject` completes "waiting for". Waits with the same subject share a notice, so it names servers, not requests.
    pub fn begin<S: Into<String>>(subject: impl FnOnce() -> S) -> Self {
        if OBSERVERS.load(Ordering::Relaxed) == 0 {
            return Self(None);
        }
        let pending = Pending {
            subject: subject().into(),
            reason: None,
            since: Instant::now(),
        };
        let id = NEXT_ID.fetch_add(1, Ordering::Relaxed);
        PENDING.lock().insert(id, pending);
        Self(Some(id))
    }

    /// Replaces the reason why the wait continues.
    pub fn because(&self, reason: impl Display) {
        let Some(id) = self.0 else { return };
        let reason = reason.to_string();
        if let Some(pending) = PENDING.lock().get_mut(&id) {
            pending.reason = Some(reason);
        }
    }
}

impl Drop for Wait {
    fn drop(&mut self) {
        if let Some(id) = self.0 {
            PENDING.lock().remove(&id);
        }
    }
}

/// Sees the waits that begin during its life.
#[derive(Debug)]
pub struct Observer(());

impl Observer {
    /// Turns the recording on.
    pub fn start() -> Self {
        OBSERVERS.fetch_add(1, Ordering::Relaxed);
        Self(())
    }

    /// Returns the current waits, the oldest first.
    pub fn pending(&self) -> Vec<Pending> {
        PENDING.lock().values().cloned().collect()
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        OBSERVERS.fetch_sub(1, Ordering::Relaxed);
    }
}
