//! The identity behind a system call.

use std::num::NonZeroU32;

use ozone_common::caller::{groups_of, user_name};
use ozone_macros::boxed_async;

use crate::host::processes::Process;

/// The identity behind a system call, as the kernel reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Caller {
    /// User id.
    pub(crate) uid: u32,
    /// Primary group id.
    pub(crate) gid: u32,
    /// Id of the calling thread; `None` for the kernel itself, and outside of the mount's PID namespace.
    pub(crate) pid: Option<NonZeroU32>,
    /// The kernel's check does not suffice for this call, so the OM checks its requests.
    pub(crate) is_guarded: bool,
}

impl Caller {
    /// Whether user and group are the same.
    pub(crate) fn same_user(&self, other: &Self) -> bool {
        (self.uid, self.gid) == (other.uid, other.gid)
    }
}

#[boxed_async]
impl Caller {
    /// Returns the supplementary groups of the process, or `None` if the mount cannot see it.
    pub(crate) async fn process_groups(&self) -> Option<Vec<u32>> {
        Some(Process::of(self.pid).await?.groups)
    }

    /// Returns the supplementary groups of the process, or else those of its user in the user database.
    pub(crate) async fn groups(&self) -> Vec<u32> {
        if let Some(groups) = self.process_groups().await {
            return groups;
        }
        let Self { uid, gid, .. } = *self;
        // The lookups may block on a directory service.
        let listed = tokio::task::spawn_blocking(move || groups_of(&user_name(uid), gid));
        listed.await.unwrap_or_default()
    }
}
