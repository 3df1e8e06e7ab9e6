//! Finds out whether a caller works under a file lock.

use std::sync::Arc;

use ozone_macros::boxed_async;

use crate::host::caller::Caller;
use crate::host::processes::works_under;
use crate::session::lock_table::{Holder, Locks};

/// The processes that hold the locks of this mount.
pub(crate) struct LockHolders {
    pub(crate) locks: Arc<Locks>,
    /// Returns the number under which `/proc` shows a file.
    pub(crate) shown_number: Box<dyn Fn(u64) -> u64 + Send + Sync>,
}

#[boxed_async]
impl LockHolders {
    /// Returns the holders of the locks that have ended with a session.
    pub(crate) fn lost(&self) -> Vec<Holder> {
        if !self.locks.has_lost() {
            return Vec::new();
        }
        let mut holders = self.locks.holders();
        holders.retain(|it| self.locks.is_lost(it.file));
        holders
    }

    /// Whether the caller is one of `holders`, or a descendant of one. Where `/proc` does not show the caller or a holder,
    /// all processes of the holder's user count.
    pub(crate) async fn includes(&self, holders: Vec<Holder>, caller: &Caller) -> bool {
        let has_uid = |it: &Holder| it.uid == caller.uid;
        if holders.is_empty() || holders.iter().any(|it| it.pid == 0 && has_uid(it)) {
            return !holders.is_empty();
        }
        let visible = holders.iter().filter(|it| it.pid != 0);
        let locks = visible.map(|it| (it.pid, (self.shown_number)(it.file)));
        let found = works_under(caller.pid, locks.collect()).await;
        found.unwrap_or_else(|| holders.iter().any(has_uid))
    }
}
