//! Orders the requests for one delegation. Two that were active at once would each prevent the other's grant.
//!
//! The order serves only speed: a request may proceed without its turn.

use std::time::Duration;

use tokio::sync::{Mutex, MutexGuard};

use crate::leader::grants::{Grants, Scope};

/// A prime, because object ids advance in powers of two.
const STRIPES: u64 = 1021;
/// Longest wait for a turn. The earlier request may be waiting for a paused mount.
const TIMEOUT: Duration = Duration::from_millis(100);
/// The time for the earlier grant to reach its mount. A recall that overtakes a grant voids it.
const HEAD_START: Duration = Duration::from_millis(3);

pub(crate) struct Turns(Box<[Mutex<()>]>);

impl Default for Turns {
    fn default() -> Self {
        Self((0..STRIPES).map(|_| Mutex::new(())).collect())
    }
}

impl Grants {
    /// Waits for the earlier requests for the delegation of `dir`. Later ones wait until the guard is dropped.
    pub(crate) async fn delegation_turn(&self, dir: Scope) -> Option<MutexGuard<'_, ()>> {
        let stripe = &self.turns.0[usize::try_from(dir.object % STRIPES).unwrap_or_default()];
        if let Ok(turn) = stripe.try_lock() {
            return Some(turn);
        }
        let turn = tokio::select! {
            biased;
            turn = stripe.lock() => turn,
            () = self.clock.sleep(TIMEOUT) => return None,
        };
        self.clock.sleep(HEAD_START).await;
        Some(turn)
    }
}
