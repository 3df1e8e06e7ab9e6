//! When the leader has last compared the recorded accounts and administrators with the hosts of the OMs.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, OnceCell};

/// Maximum number of remembered users, and of groups.
const MAX_NAMES: usize = 100_000;
/// The number of accounts that can be renewed at once.
const TURNS: usize = 32;

#[derive(Default)]
pub(crate) struct IdentityChecks {
    accounts: Mutex<HashMap<String, Duration>>,
    /// The gids on which the hosts have agreed, with the time.
    groups: Mutex<HashMap<String, (Duration, Option<u32>)>>,
    turns: [tokio::sync::Mutex<()>; TURNS],
    /// Set once this tenure has tried to renew the administrators.
    pub(crate) first_renewal: OnceCell<()>,
    /// Held during a renewal of the administrators, so that older settings cannot replace newer ones.
    pub(crate) renewal: tokio::sync::Mutex<()>,
    /// A renewal has changed rights. The request that has caused it must not wait for mounts.
    pub(crate) guards_outdated: Notify,
}

impl IdentityChecks {
    /// Waits for other renewals of the account, so that an older answer of the hosts cannot replace a newer one.
    pub(crate) async fn turn_of(&self, user: &str) -> tokio::sync::MutexGuard<'_, ()> {
        let at = user
            .bytes()
            .fold(0, |at, byte| (at * 31 + usize::from(byte)) % TURNS);
        self.turns[at].lock().await
    }

    /// Returns the time since the last comparison of the account, if this tenure has made one.
    pub(crate) fn age(&self, user: &str, now: Duration) -> Option<Duration> {
        let at = self.accounts.lock().get(user).copied();
        at.map(|at| now.saturating_sub(at))
    }

    pub(crate) fn note(&self, user: &str, at: Duration) {
        insert(&mut self.accounts.lock(), user, at);
    }

    /// Returns the time since the last comparison of a group, and its result.
    pub(crate) fn group(&self, name: &str, now: Duration) -> Option<(Duration, Option<u32>)> {
        let (at, gid) = *self.groups.lock().get(name)?;
        Some((now.saturating_sub(at), gid))
    }

    pub(crate) fn note_group(&self, name: &str, at: Duration, gid: Option<u32>) {
        insert(&mut self.groups.lock(), name, (at, gid));
    }
}

fn insert<T>(map: &mut HashMap<String, T>, name: &str, value: T) {
    if map.len() >= MAX_NAMES {
        map.clear();
    }
    map.insert(name.to_owned(), value);
}
