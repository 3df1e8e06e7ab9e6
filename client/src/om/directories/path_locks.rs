//! Keeps the rename of a directory apart from the requests whose paths it changes. No recall waits for one of those.

use std::collections::BTreeMap;

use bytes::Bytes;
use ozone_model::prefixes;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// The prefixes that one request uses.
#[derive(Debug, Default)]
pub(super) struct Paths {
    pub(super) bucket: u64,
    pub(super) directories: Vec<Bytes>,
    /// Whether it uses their entries, and not only their attributes.
    pub(super) has_entries: bool,
    /// The old and the new prefix of a directory that it renames.
    pub(super) renamed: Vec<Bytes>,
}

impl Paths {
    fn changes(&self, other: &Self) -> bool {
        self.bucket == other.bucket
            && self.renamed.iter().any(|moved| {
                other.directories.iter().any(|dir| {
                    dir.starts_with(moved)
                        || (other.has_entries && dir[..] == *prefixes::split(moved).0)
                })
            })
    }
}

#[derive(Debug, Default)]
pub(super) struct PathLocks {
    /// In the order of their arrival.
    held: Mutex<BTreeMap<u64, Paths>>,
    released: Notify,
}

/// Holds its paths until it is dropped.
pub(super) struct PathLock<'a>(&'a PathLocks, u64);

impl PathLocks {
    /// Waits for the earlier requests that conflict with `paths`, which a rename can change meanwhile.
    pub(super) async fn lock(&self, paths: impl Fn() -> Paths) -> PathLock<'_> {
        let lock = self
            .until(|held| {
                let (own, ticket) = (
                    paths(),
                    held.last_key_value().map_or(0, |(last, _)| last + 1),
                );
                (!held.values().any(|it| it.changes(&own))).then(|| {
                    held.insert(ticket, own);
                    PathLock(self, ticket)
                })
            })
            .await;
        self.until(|held| {
            let own = held.get(&lock.1)?;
            (!held
                .range(..lock.1)
                .any(|(_, earlier)| own.changes(earlier)))
            .then_some(())
        })
        .await;
        lock
    }

    async fn until<T>(&self, attempt: impl Fn(&mut BTreeMap<u64, Paths>) -> Option<T>) -> T {
        loop {
            let released = self.released.notified();
            if let Some(outcome) = attempt(&mut self.held.lock()) {
                return outcome;
            }
            released.await;
        }
    }
}

impl Drop for PathLock<'_> {
    fn drop(&mut self) {
        self.0.held.lock().remove(&self.1);
        self.0.released.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_rename_waits_for_the_requests_in_its_directory_and_delays_no_others() {
        let inside = |dir: &'static str| Paths {
            directories: vec![dir.into()],
            has_entries: true,
            ..Paths::default()
        };
        let locks = PathLocks::default();
        let enter = |dir| locks.lock(move || inside(dir)).now_or_never();
        let (earlier, _beside) = (enter("a/x/deep/"), enter("b/"));
        let mut rename = Box::pin(locks.lock(|| Paths {
            renamed: vec!["a/x/".into(), "a/y/".into()],
            ..inside("a/")
        }));
        assert!((&mut rename).now_or_never().is_none());
        assert_eq!(
            ["a/", "a/x/", "a/y/", "a/z/", ""].map(|dir| enter(dir).is_some()),
            [false, false, false, true, true]
        );
        drop(earlier);
        assert!(rename.now_or_never().is_some());
        assert!(enter("a/x/").is_some());
    }
}
