//! Values that follow from the membership and that every request needs. Each is computed once per membership.

use ozone_proto::om::Status;
use ozone_raft::LogPosition;
use parking_lot::Mutex;
use tonic::metadata::AsciiMetadataValue;

use crate::error::{OmError, Result};
use crate::layout::{FIRST_LAYOUT, LAYOUT_VERSION};
use crate::replica::Replica;

/// A value, and the membership that it follows from.
#[derive(Default)]
struct Cached<T>(Mutex<(T, Option<LogPosition>)>);

impl<T: Clone> Cached<T> {
    fn get(&self, replica: &Replica, compute: impl FnOnce() -> T) -> T {
        let current = replica.group.membership_position();
        let mut cached = self.0.lock();
        if current != cached.1 {
            *cached = (compute(), current);
        }
        cached.0.clone()
    }
}

/// The value of [`ozone_rpc::MEMBERS_HEADER`].
#[derive(Default)]
pub(crate) struct ClientAddresses(Cached<Option<AsciiMetadataValue>>);

impl ClientAddresses {
    /// Returns `None` for a single OM.
    pub(crate) fn get(&self, replica: &Replica) -> Option<AsciiMetadataValue> {
        self.0.get(replica, || {
            let members = replica.group.members().into_iter();
            let addresses: Vec<_> = members.map(|member| member.info.client_address).collect();
            addresses
                .join(",")
                .parse()
                .ok()
                .filter(|_| addresses.len() > 1)
        })
    }
}

/// The newest layout that all members can apply, including those that are down. During a rolling upgrade it is the old
/// one, until the last member runs the new release.
#[derive(Default)]
pub(crate) struct CommonLayout(Cached<u32>);

impl CommonLayout {
    pub(crate) fn get(&self, replica: &Replica) -> u32 {
        let layouts = || {
            replica
                .group
                .members()
                .into_iter()
                .map(|member| member.info.layout_version)
        };
        self.0.get(replica, || common(layouts()))
    }

    /// Refuses a command that needs a newer layout than some member supports.
    pub(crate) fn check(&self, replica: &Replica, needed: u32) -> Result<()> {
        match needed {
            ..=FIRST_LAYOUT => Ok(()),
            _ => check(self.get(replica), needed),
        }
    }
}

/// A member that has not reported its layout yet counts as the oldest.
fn common(layouts: impl Iterator<Item = u32>) -> u32 {
    layouts.fold(LAYOUT_VERSION, u32::min).max(FIRST_LAYOUT)
}

fn check(common: u32, needed: u32) -> Result<()> {
    if needed <= common {
        return Ok(());
    }
    let message = format!(
        "this request needs layout {needed}, but an OM supports only {common}: upgrade or decommission it"
    );
    Err(OmError::refused(Status::NotSupportedOperation, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_member_limits_the_commands() {
        let layout = common([LAYOUT_VERSION + 1, LAYOUT_VERSION, 0].into_iter());
        assert_eq!(layout, FIRST_LAYOUT);
        assert!(check(layout, FIRST_LAYOUT).is_ok());
        assert!(
            check(layout, FIRST_LAYOUT + 1).is_err_and(|error| error.message().contains("upgrade"))
        );
    }
}
