//! The times at which this leader has last asked each issuer for its keys.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

/// The last discovery of an issuer.
#[derive(Default)]
pub(crate) struct Discovery {
    /// In monotonic time.
    pub(crate) ended: Option<Duration>,
    pub(crate) failure: Option<String>,
}

#[derive(Default)]
pub(crate) struct Discoveries(Mutex<HashMap<String, Arc<tokio::sync::Mutex<Discovery>>>>);

impl Discoveries {
    /// Keeps other discoveries from beginning. Returns `None` while one runs.
    pub(crate) fn try_lock(&self, issuer: &str) -> Option<tokio::sync::OwnedMutexGuard<Discovery>> {
        let last = self.0.lock().entry(issuer.to_owned()).or_default().clone();
        last.try_lock_owned().ok()
    }

    /// Forgets the issuers that fail `exists`.
    pub(crate) fn retain(&self, exists: impl Fn(&str) -> bool) {
        self.0.lock().retain(|name, _| exists(name));
    }
}
