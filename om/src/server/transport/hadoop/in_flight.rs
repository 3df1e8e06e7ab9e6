//! Runs the attempts of one call in turn. Otherwise a retry could read the effect of an earlier attempt just after it
//! has missed that attempt in the retry cache.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use ozone_hadoop::CallId;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

type Key = ([u8; 16], u32);

/// The running calls, each with a token that its end cancels.
#[derive(Default)]
pub(super) struct InFlight(Mutex<HashMap<Key, CancellationToken>>);

/// Delays the other attempts of its call until it is dropped.
pub(super) struct Attempt<'a> {
    calls: &'a InFlight,
    key: Key,
}

impl InFlight {
    pub(super) async fn enter(&self, id: CallId) -> Attempt<'_> {
        let key = (id.client, id.number);
        loop {
            let earlier = match self.0.lock().entry(key) {
                Entry::Occupied(earlier) => earlier.get().clone(),
                Entry::Vacant(free) => {
                    free.insert(CancellationToken::new());
                    return Attempt { calls: self, key };
                }
            };
            earlier.cancelled().await;
        }
    }
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if let Some(ended) = self.calls.0.lock().remove(&self.key) {
            ended.cancel();
        }
    }
}
