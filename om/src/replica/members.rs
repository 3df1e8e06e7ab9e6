//! Values that follow from the membership and that every request needs.

use ozone_proto::om::Status;
use ozone_raft::LogPosition;
use parking_lot::Mutex;
use tonic::metadata::AsciiMetadataValue;

use crate::error::{OmError, Result};
use crate::replica::Replica;
use crate::store::layout_version::{Feature, LayoutVersion};

/// The value of [`ozone_rpc::MEMBERS_HEADER`].
#[derive(Default)]
pub(crate) struct ClientAddresses(Mutex<(Option<AsciiMetadataValue>, Option<LogPosition>)>);

impl ClientAddresses {
    /// Returns `None` for a single OM. The value is computed once for each membership.
    pub(crate) fn get(&self, replica: &Replica) -> Option<AsciiMetadataValue> {
        let current = replica.group.membership_position();
        let mut cached = self.0.lock();
        if current != cached.1 {
            let members = replica.group.members().into_iter();
            let addresses: Vec<_> = members.map(|member| member.info.client_address).collect();
            let value = addresses.join(",").parse().ok();
            *cached = (value.filter(|_| addresses.len() > 1), current);
        }
        cached.0.clone()
    }
}

impl Replica {
    /// Returns the layout of new commands. After an upgrade it is the old one, until the finalization.
    pub(crate) fn common_layout(&self) -> LayoutVersion {
        LayoutVersion(self.group.common_layout()).min(LayoutVersion::CURRENT)
    }

    /// Refuses the use of classes before the finalization. Commands of an earlier layout would ignore it.
    pub(crate) fn check_classes(&self) -> Result<()> {
        match self.common_layout().has(Feature::DiskClasses) {
            true => Ok(()),
            false => Err(crate::error::refuse::invalid(
                "storage types need a finalized upgrade: run `ozone admin upgrade finalize`",
            )),
        }
    }

    /// Refuses a new bucket that would inherit a scheme for which the cluster has too few datanodes.
    pub(crate) async fn check_default_scheme(&self) -> Result<()> {
        match self.default_replication.scheme() {
            Some(scheme) => Box::pin(self.blocks.check_datanodes(scheme)).await,
            None => Ok(()),
        }
    }
}

/// Refuses a command that needs a newer layout than `common`.
pub(crate) fn check_layout(common: LayoutVersion, needed: LayoutVersion) -> Result<()> {
    if needed <= common {
        return Ok(());
    }
    let message = format!(
        "this request needs layout {needed}, but the OMs have {common}: upgrade all servers, and run `ozone admin upgrade finalize`"
    );
    Err(OmError::refused(Status::NotSupportedOperation, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_finalized_layout_limits_the_commands() {
        assert!(check_layout(LayoutVersion::FIRST, LayoutVersion::FIRST).is_ok());
        let refused = check_layout(
            LayoutVersion::FIRST,
            LayoutVersion(LayoutVersion::FIRST.0 + 1),
        );
        assert!(refused.is_err_and(|error| error.message().contains("upgrade")));
    }
}
