//! Operations on the replicated state. Each file holds one operation with its preconditions and effects.
//!
//! Operations are pure: they read only the state and the command. The proposer puts timestamps and random values into
//! the command. A new operation needs a file, a variant of [`Command`] and a line in [`Command::op`].

pub(crate) mod abandon_commits;
pub(crate) mod add_container;
pub(crate) mod add_copies;
pub(crate) mod add_data_keys;
pub(crate) mod add_datanode;
pub(crate) mod add_deleted_blocks;
pub(crate) mod add_pipeline;
pub(crate) mod adopt_container;
pub(crate) mod change_trust;
pub(crate) mod close_pipeline;
pub(crate) mod condemn_replica;
pub(crate) mod container_state;
pub(crate) mod deactivate_pipeline;
pub(crate) mod hosts;
pub(crate) mod join_tokens;
pub(crate) mod open_pipeline;
pub(crate) mod raise_replication;
pub(crate) mod record_commit;
pub(crate) mod remove_containers;
pub(crate) mod remove_deleted_blocks;
pub(crate) mod remove_pipeline;
pub(crate) mod rotate_secret_key;
pub(crate) mod sequence_range;
pub(crate) mod services;
pub(crate) mod set_operational_state;
pub(crate) mod set_safe_mode;
pub(crate) mod set_settings;
pub(crate) mod start_epoch;
pub(crate) mod store_certificate;
pub(crate) mod suspension;
#[cfg(test)]
pub(crate) mod testing;
pub(crate) mod witness_om;

pub(crate) use abandon_commits::AbandonCommits;
pub(crate) use add_container::AddContainer;
pub(crate) use add_copies::AddCopies;
pub(crate) use add_data_keys::AddDataKeys;
pub(crate) use add_datanode::AddDatanode;
pub(crate) use add_deleted_blocks::{AddDeletedBlocks, ContainerBlocks};
pub(crate) use add_pipeline::AddPipeline;
pub(crate) use adopt_container::AdoptContainer;
pub(crate) use change_trust::ChangeTrust;
pub(crate) use close_pipeline::ClosePipeline;
pub(crate) use condemn_replica::CondemnReplica;
pub(crate) use container_state::MoveContainer;
pub(crate) use deactivate_pipeline::DeactivatePipeline;
pub(crate) use hosts::SetHost;
pub(crate) use join_tokens::{AddJoinToken, UseJoinToken};
pub(crate) use open_pipeline::OpenPipeline;
pub(crate) use raise_replication::RaiseReplication;
pub(crate) use record_commit::RecordCommit;
pub(crate) use remove_containers::RemoveContainers;
pub(crate) use remove_deleted_blocks::RemoveDeletedBlocks;
pub(crate) use remove_pipeline::RemovePipeline;
pub(crate) use rotate_secret_key::RotateSecretKey;
pub(crate) use sequence_range::SequenceRange;
pub(crate) use services::{SetBalancer, SetReplicationManager};
pub(crate) use set_operational_state::SetOperationalState;
pub(crate) use set_safe_mode::SetSafeMode;
pub(crate) use set_settings::SetSettings;
pub(crate) use start_epoch::StartEpoch;
pub(crate) use store_certificate::StoreCertificate;
pub(crate) use suspension::{ResumeDeletion, SuspendDeletion};
pub(crate) use witness_om::WitnessOm;

use crate::state::model::{Change, QueueError, View};

/// Newest version of commands that this software applies. A newer entry stops the state machine.
pub(crate) const COMMAND_VERSION: u32 = 10;
/// The first layout with pipelines of the class SSD, and with automatic runs of the balancer.
pub(crate) const MAP_LAYOUT: u32 = 10;
/// The version of release 0.5.0, which every supported member can apply. Its own entries may carry lower numbers, but
/// no rule of the state machine depends on them.
pub(crate) const FIRST_VERSION: u32 = 9;

/// Names of the counters in `sequenceId`.
pub(crate) mod sequence {
    /// Local ids of blocks.
    pub(crate) const LOCAL_ID: &str = "localId";
    pub(crate) const CONTAINER_ID: &str = "containerId";
    /// Ids of deletion transactions.
    pub(crate) const DELETED_TX_ID: &str = "delTxnId";
    /// Counts the certificates issued on request.
    pub(crate) const CERTIFICATE_ID: &str = "CertificateId";
    /// A new epoch raises all of these.
    pub(crate) const ALL: &[&str] = &[LOCAL_ID, CONTAINER_ID, DELETED_TX_ID, CERTIFICATE_ID];
    /// Counts the skips of container ids.
    pub(crate) const SKIPS: &str = "containerIdSkips";
    /// This many skipped ranges stay on record.
    pub(crate) const KEPT_SKIPS: u64 = 64;

    /// Returns the counters that hold the id before the range of a skip, and the last id in it.
    pub(crate) fn skipped(skip: u64) -> [String; 2] {
        ["After", "Through"].map(|bound| format!("containerIdSkipped{bound}{}", skip % KEPT_SKIPS))
    }
}

/// One entry of the log.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Entry {
    #[prost(uint32, tag = "1")]
    pub(crate) version: u32,
    #[prost(
        oneof = "Command",
        tags = "2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 25, 26, 30, 31, 32, 33, 35, 46, 47, 50, 51, 52, 84, 85"
    )]
    pub(crate) command: Option<Command>,
    /// When the proposer started, in ms since 1970. Tells two histories apart that begin a term with the same command.
    #[prost(fixed64, tag = "100")]
    pub(crate) started_ms: u64,
}

/// All commands of the state machine.
#[derive(Clone, PartialEq, prost::Oneof)]
pub(crate) enum Command {
    #[prost(message, tag = "2")]
    AddDatanode(AddDatanode),
    #[prost(message, tag = "3")]
    AddPipeline(AddPipeline),
    #[prost(message, tag = "4")]
    OpenPipeline(OpenPipeline),
    #[prost(message, tag = "5")]
    ClosePipeline(ClosePipeline),
    #[prost(message, tag = "6")]
    RemovePipeline(RemovePipeline),
    #[prost(message, tag = "7")]
    AddContainer(AddContainer),
    #[prost(message, tag = "8")]
    MoveContainer(MoveContainer),
    #[prost(message, tag = "9")]
    SequenceRange(SequenceRange),
    #[prost(message, tag = "10")]
    AddDeletedBlocks(AddDeletedBlocks),
    #[prost(message, tag = "11")]
    RemoveDeletedBlocks(RemoveDeletedBlocks),
    #[prost(message, tag = "12")]
    RotateSecretKey(RotateSecretKey),
    #[prost(message, tag = "13")]
    StoreCertificate(StoreCertificate),
    #[prost(message, tag = "35")]
    ChangeTrust(ChangeTrust),
    #[prost(message, tag = "14")]
    AddCopies(AddCopies),
    #[prost(message, tag = "46")]
    WitnessOm(WitnessOm),
    #[prost(message, tag = "15")]
    SetSafeMode(SetSafeMode),
    #[prost(message, tag = "16")]
    SetOperationalState(SetOperationalState),
    #[prost(message, tag = "17")]
    DeactivatePipeline(DeactivatePipeline),
    #[prost(message, tag = "18")]
    SetReplicationManager(SetReplicationManager),
    #[prost(message, tag = "19")]
    SetBalancer(SetBalancer),
    #[prost(message, tag = "20")]
    CondemnReplica(CondemnReplica),
    #[prost(message, tag = "21")]
    RaiseReplication(RaiseReplication),
    #[prost(message, tag = "25")]
    RecordCommit(RecordCommit),
    #[prost(message, tag = "26")]
    AbandonCommits(AbandonCommits),
    #[prost(message, tag = "31")]
    AddJoinToken(AddJoinToken),
    #[prost(message, tag = "32")]
    UseJoinToken(UseJoinToken),
    #[prost(message, tag = "33")]
    AddDataKeys(AddDataKeys),
    #[prost(message, tag = "30")]
    RemoveContainers(RemoveContainers),
    #[prost(message, tag = "50")]
    StartEpoch(StartEpoch),
    #[prost(message, tag = "51")]
    AdoptContainer(AdoptContainer),
    #[prost(message, tag = "52")]
    ResumeDeletion(ResumeDeletion),
    #[prost(message, tag = "47")]
    SuspendDeletion(SuspendDeletion),
    #[prost(message, tag = "84")]
    SetSettings(SetSettings),
    #[prost(message, tag = "85")]
    SetHost(SetHost),
}

impl Command {
    /// Returns the operation that implements the command.
    pub(crate) fn op(&self) -> &dyn Op {
        match self {
            Self::AddDatanode(op) => op,
            Self::AddPipeline(op) => op,
            Self::OpenPipeline(op) => op,
            Self::ClosePipeline(op) => op,
            Self::RemovePipeline(op) => op,
            Self::AddContainer(op) => op,
            Self::MoveContainer(op) => op,
            Self::SequenceRange(op) => op,
            Self::AddDeletedBlocks(op) => op,
            Self::RemoveDeletedBlocks(op) => op,
            Self::RotateSecretKey(op) => op,
            Self::StoreCertificate(op) => op,
            Self::ChangeTrust(op) => op,
            Self::AddJoinToken(op) => op,
            Self::UseJoinToken(op) => op,
            Self::AddDataKeys(op) => op,
            Self::AddCopies(op) => op,
            Self::WitnessOm(op) => op,
            Self::SetSafeMode(op) => op,
            Self::SetOperationalState(op) => op,
            Self::DeactivatePipeline(op) => op,
            Self::SetReplicationManager(op) => op,
            Self::SetBalancer(op) => op,
            Self::CondemnReplica(op) => op,
            Self::RaiseReplication(op) => op,
            Self::RecordCommit(op) => op,
            Self::AbandonCommits(op) => op,
            Self::RemoveContainers(op) => op,
            Self::StartEpoch(op) => op,
            Self::AdoptContainer(op) => op,
            Self::ResumeDeletion(op) => op,
            Self::SuspendDeletion(op) => op,
            Self::SetSettings(op) => op,
            Self::SetHost(op) => op,
        }
    }
}

/// An operation on the replicated state.
pub(crate) trait Op {
    /// Returns the name used in logs and metrics.
    fn name(&self) -> &'static str;

    /// Returns the layout that must be finalized before a leader proposes the operation.
    fn version(&self) -> u32 {
        FIRST_VERSION
    }

    /// Checks the preconditions.
    fn validate(&self, view: View<'_>) -> Result<(), Refusal>;

    /// Appends the effects to `out` and returns the result. Called only after [`Op::validate`] has succeeded.
    fn apply(&self, view: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError>;
}

/// The result of an applied operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Done,
    /// The first allocated id: a container id or the start of a range.
    First(u64),
    /// The number of affected items.
    Count(u64),
}

/// The reason why an operation had no effect. Identical on all replicas.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Refusal {
    /// The target does not exist.
    #[error("{what} {id} does not exist")]
    NotFound { what: &'static str, id: String },
    /// The target's state does not allow the operation.
    #[error("{what} {id} is {state}")]
    BadState {
        what: &'static str,
        id: String,
        state: String,
    },
    /// The command is invalid in any state.
    #[error("malformed command: {0}")]
    Malformed(&'static str),
}

impl Refusal {
    pub(crate) fn not_found(what: &'static str, id: impl ToString) -> Self {
        Self::NotFound {
            what,
            id: id.to_string(),
        }
    }

    pub(crate) fn bad_state(what: &'static str, id: impl ToString, state: impl ToString) -> Self {
        Self::BadState {
            what,
            id: id.to_string(),
            state: state.to_string(),
        }
    }
}

/// The encoded result of an entry, returned to the proposer.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Reply {
    #[prost(enumeration = "ReplyCode", tag = "1")]
    pub(crate) code: i32,
    /// The reason for a refusal.
    #[prost(string, tag = "2")]
    pub(crate) message: String,
    /// The value of the [`Outcome`].
    #[prost(uint64, tag = "3")]
    pub(crate) value: u64,
}

/// Success, or the kind of refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub(crate) enum ReplyCode {
    /// Applied.
    Ok = 0,
    /// [`Refusal::NotFound`].
    NotFound = 1,
    /// [`Refusal::BadState`].
    BadState = 2,
    /// [`Refusal::Malformed`].
    Malformed = 3,
}

impl From<Outcome> for Reply {
    fn from(outcome: Outcome) -> Self {
        let value = match outcome {
            Outcome::Done => 0,
            Outcome::First(value) | Outcome::Count(value) => value,
        };
        Self {
            code: ReplyCode::Ok as i32,
            message: String::new(),
            value,
        }
    }
}

impl From<&Refusal> for Reply {
    fn from(refusal: &Refusal) -> Self {
        let code = match refusal {
            Refusal::NotFound { .. } => ReplyCode::NotFound,
            Refusal::BadState { .. } => ReplyCode::BadState,
            Refusal::Malformed(_) => ReplyCode::Malformed,
        };
        Self {
            code: code as i32,
            message: refusal.to_string(),
            value: 0,
        }
    }
}
