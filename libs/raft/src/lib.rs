//! The shared Raft layer: the OM, SCM and every datanode pipeline implement one small trait, [`StateMachine`].
//!
//! A process has one [`RaftHost`]: one network service, one connection per peer process, and a few fsync threads per
//! disk. A host runs many [`Group`]s. Guarantees:
//!
//! - An acknowledged proposal is on disk on a quorum and survives any crash of a minority.
//! - One fsync covers all waiting entries of a group (group commit). Groups on one disk are fsynced concurrently.
//! - The log is purged only up to the state machine's last flush, so a state machine needs no write-ahead log of its
//!   own.
//! - [`Group::read_barrier`] makes local reads linearizable.
//!
//! The OMs and the SCMs each form a *service*: a group whose members know each other by configured addresses.
//! [`Group::maintain`] keeps its membership and verifies its replicas, and a [`Tenure`] bounds the leader's soft state.
//!
//! Only this crate depends on openraft; `docs/design/raft.md` explains the choice of version.

mod apply;
mod checkpoint;
mod config;
mod connect;
mod divergence;
mod error;
mod group;
mod host;
mod log;
mod machine;
mod net;
mod runtime;
mod timing;
mod types;
mod wire;

pub use checkpoint::{Checkpoint, ListedFile};
pub use config::{
    GroupConfig, HostConfig, LayoutConfig, MemberInfo, Peer, RaftOptions, ScrubConfig,
    ServiceConfig,
};
pub use connect::{ChannelConnect, Connect, PlainConnect};
pub use divergence::{Survivor, force_sole_member, incarnation, replaced_copies};
pub use error::{RaftError, Result};
pub use group::{
    CORRUPT_MARK, Comparison, DISK_RESERVE, DIVERGED_MARK, Directories, Group, GroupStatus,
    Leadership, LogPosition, MAX_COMMAND_BYTES, Member, MemberRole, Tenure,
};
pub use host::{CloseMode, RaftHost};
pub use log::{check_log_format, commands_in_log, find_in_log};
pub use machine::{ApplyBatch, Command, Pinned, StateMachine, StateMachineError, TableChecksum};
pub use net::{RaftService, RaftServiceServer};
pub use timing::Timings;
pub use wire::CheckpointFile;
