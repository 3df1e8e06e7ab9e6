//! This crate's type configuration for openraft.

use std::fmt;

use bytes::Bytes;
use openraft::impls::leader_id_std;
use openraft::type_config::alias;
use uuid::Uuid;

use crate::{LogPosition, MemberInfo};

/// A member's id. Using the full UUID avoids having to agree on numeric ids.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct MemberId(pub(crate) Uuid);

impl fmt::Display for MemberId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
impl From<u64> for MemberId {
    fn from(n: u64) -> Self {
        Self(Uuid::from_u64_pair(0, n))
    }
}

/// The content of a proposed entry.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Proposal {
    /// A command of the state machine.
    Command(Bytes),
    /// Makes each member compute the checksums of its state.
    Checksum,
}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Command(data) => write!(f, "{} bytes", data.len()),
            Self::Checksum => f.write_str("checksum"),
        }
    }
}

openraft::declare_raft_types!(
    /// Standard Raft (one leader per term) over opaque commands.
    pub(crate) Types:
        D = Proposal,
        R = Bytes,
        NodeId = MemberId,
        Node = MemberInfo,
        LeaderId = leader_id_std::LeaderId<u64, MemberId>,
        AsyncRuntime = crate::runtime::SupervisedRuntime,
);

pub(crate) type LogId = alias::LogIdOf<Types>;
pub(crate) type Vote = alias::VoteOf<Types>;
pub(crate) type Entry = alias::EntryOf<Types>;
pub(crate) type Membership = openraft::Membership<MemberId, MemberInfo>;
pub(crate) type StoredMembership = alias::StoredMembershipOf<Types>;
pub(crate) type SnapshotMeta = alias::SnapshotMetaOf<Types>;

pub(crate) fn log_id(term: u64, index: u64) -> LogId {
    LogId::new(alias::CommittedLeaderIdOf::<Types>::new(term), index)
}

pub(crate) fn position(id: &LogId) -> LogPosition {
    LogPosition {
        term: id.committed_leader_id().term,
        index: id.index(),
    }
}
