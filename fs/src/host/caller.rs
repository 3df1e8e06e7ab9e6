//! The identity behind a system call.

use std::num::NonZeroU32;

use nix::errno::Errno;
use ozone_common::caller::{LookupError, find_user_name, groups_of};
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
    /// Fails with `EACCES` if that fails, because a group can have fewer rights than other users.
    pub(crate) async fn groups(&self) -> Result<Vec<u32>, Errno> {
        if let Some(groups) = self.process_groups().await {
            return Ok(groups);
        }
        let Self { uid, gid, .. } = *self;
        look_up(move || find_user_name(uid)?.map_or(Ok(vec![gid]), |name| groups_of(&name, gid)))
            .await
    }
}

/// Runs a query of the user database, which may block on a directory service. Its failure is `EACCES`.
pub(crate) async fn look_up<T: Send + 'static>(
    query: impl FnOnce() -> Result<T, LookupError> + Send + 'static,
) -> Result<T, Errno> {
    let found = tokio::task::spawn_blocking(query).await;
    found.map_err(|_| Errno::EIO)?.map_err(|error| {
        tracing::warn!(%error, "the mount refuses a user that it cannot identify");
        Errno::EACCES
    })
}
