//! When the leader has last compared the recorded accounts and administrators with the hosts of the OMs.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, OnceCell};

/// Maximum number of remembered users.
const MAX_USERS: usize = 100_000;
/// The number of accounts that can be renewed at once.
const TURNS: usize = 32;

#[derive(Default)]
pub(crate) struct IdentityChecks {
    accounts: Mutex<HashMap<String, Duration>>,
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
        let mut accounts = self.accounts.lock();
        if accounts.len() >= MAX_USERS {
            accounts.clear();
        }
        accounts.insert(user.to_owned(), at);
    }
}
