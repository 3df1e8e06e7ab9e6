//! Read delegations, which exclude the write delegations of other sessions (docs/adr/0029).
//!
//! A read delegation is part of the lease on a file, and has no state of its own. Its holder opens the file without a
//! request, and reports that before it acknowledges a revocation.

use ozone_proto::namespace::Change;

use crate::leader::Leader;
use crate::leader::leases::Author;

impl Leader {
    /// Whether the lease of `session` on a file may include a read delegation. The lease must be registered already:
    /// a writer or an unlink that this check misses then finds it.
    pub(crate) fn may_delegate_reads(&self, object: u64, session: u64) -> bool {
        // The lock first: a writer releases it after its grant.
        !self.delegations.is_locked_by_writer(object)
            && !self.delegations.is_held_by_another(object, session)
            && !self.pending_unlinks.is_pending(&object)
    }

    /// Ends the read delegations of other sessions. The caller holds the file's lock as a writer.
    pub(crate) async fn revoke_readers(&self, object: u64, session: u64) {
        if self.other_readers(object, session).next().is_none() {
            return;
        }
        let change = Change {
            object_id: object,
            ..Default::default()
        };
        let author = Author {
            session,
            caches_old_state: false,
        };
        drop(self.leases.revoke(&[change], author).await);
    }

    /// Whether another session may have missed a revocation, and so have the file open without a report.
    pub(super) fn has_silent_reader(&self, object: u64, session: u64) -> bool {
        self.other_readers(object, session)
            .any(|reader| !self.leases.is_current(reader))
    }

    pub(super) fn other_readers(&self, object: u64, session: u64) -> impl Iterator<Item = u64> {
        self.leases.holders(object).filter(move |id| *id != session)
    }
}
