//! Revokes certificates, rotates the root, and removes old records.

use ozone_proto::scm::Revocation;
use ozone_security::trust::missing_from;

use super::{Op, Outcome, Refusal};
use crate::state::model::{Change, QueueError, View};
use crate::state::rows::{ROW_VERSION, RootRow, TrustRow};

/// Every server and client holds the whole list.
pub(crate) const MAX_REVOCATIONS: usize = 10_000;

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct ChangeTrust {
    /// Revocations that have ended by this time are dropped.
    #[prost(uint64, tag = "1")]
    pub(crate) now_ms: u64,
    #[prost(message, repeated, tag = "2")]
    pub(crate) revoke: Vec<Revocation>,
    /// Starts a rotation to this root.
    #[prost(message, optional, tag = "3")]
    pub(crate) start: Option<RootRow>,
    /// Finishes the rotation to this root.
    #[prost(message, optional, tag = "4")]
    pub(crate) finish: Option<RootRow>,
    /// Serial numbers whose records are removed.
    #[prost(uint64, repeated, tag = "5")]
    pub(crate) forget: Vec<u64>,
}

impl ChangeTrust {
    fn revocations(&self, old: &TrustRow) -> Vec<Revocation> {
        let mut all = old.revocations.clone();
        all.extend(missing_from(&old.revocations, &self.revoke));
        all.retain(|it| it.until_ms > self.now_ms);
        all
    }
}

impl Op for ChangeTrust {
    fn name(&self) -> &'static str {
        "ChangeTrust"
    }

    fn validate(&self, view: View<'_>) -> Result<(), Refusal> {
        let old = view.model.trust();
        if self.finish.is_some() && self.finish != old.next_root {
            return Err(Refusal::bad_state("the", "rotation", "not in progress"));
        }
        // Hosts that join again and again must leave room for an administrator.
        let limit = match !self.revoke.is_empty() && self.revoke.iter().all(|it| it.replaced) {
            true => MAX_REVOCATIONS / 2,
            false => MAX_REVOCATIONS,
        };
        if self.revocations(old).len() > limit {
            return Err(Refusal::bad_state(
                "the list of",
                "revocations",
                format!("full ({limit} entries)"),
            ));
        }
        Ok(())
    }

    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        let old = view.model.trust();
        let next_root = self.start.as_ref().or(old.next_root.as_ref());
        out.push(Change::Trust(TrustRow {
            version: ROW_VERSION,
            revocations: self.revocations(old),
            root: self.finish.as_ref().or(old.root.as_ref()).cloned(),
            next_root: next_root.filter(|_| self.finish.is_none()).cloned(),
        }));
        out.extend(self.forget.iter().copied().map(Change::CertificateRemoved));
        Ok(Outcome::Done)
    }
}
