//! The row formats of `scm.db`: versioned protobuf messages and their conversions to typed values.
//!
//! Decoding refuses a row with a newer version, because unknown fields may change its meaning.

use ozone_common::ids::{ContainerId, DatanodeId, PipelineId};
use ozone_model::Redundancy;
use ozone_proto::epoch::OmRecord;
use ozone_proto::hdds::{
    BlockRanges, DatanodeDetailsProto, EcReplicationConfig, LifeCycleState, PipelineState,
    ReplicationType,
};
use ozone_proto::scm::{BalancerRun, DeletionSuspension};
use ozone_security::secret_keys::SecretKey;
use prost::Message;
use uuid::Uuid;

use crate::container::Container;
use crate::node::{Absence, OperationalState};
use crate::pipeline::Pipeline;
use crate::state::ops::set_settings::SettingsRow;

/// The version of the rows that this software writes.
pub(crate) const ROW_VERSION: u32 = 1;

/// A row cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RowError {
    /// The bytes are not a valid message.
    #[error("{table}: {reason}")]
    Decode { table: &'static str, reason: String },
    /// The row was written by newer software.
    #[error("{table}: row of version {found}, this software supports up to {ROW_VERSION}")]
    Newer { table: &'static str, found: u32 },
    /// A field has an invalid value.
    #[error("{table}: bad {field}")]
    Field {
        table: &'static str,
        field: &'static str,
    },
}

/// A value that is stored as one row.
pub(crate) trait Row: Sized {
    /// Name of the table.
    const TABLE: &'static str;
    /// The stored protobuf message.
    type Message: Message + Default;

    /// Converts to a message of version [`ROW_VERSION`].
    fn to_message(&self) -> Self::Message;
    /// Converts from a message. The error is the name of the invalid field.
    fn from_message(message: Self::Message) -> Result<Self, &'static str>;
    fn version(message: &Self::Message) -> u32;

    fn encode_row(&self) -> Vec<u8> {
        self.to_message().encode_to_vec()
    }

    /// Decodes a row and checks its version.
    fn decode_row(bytes: &[u8]) -> Result<Self, RowError> {
        let table = Self::TABLE;
        let message = Self::Message::decode(bytes).map_err(|e| RowError::Decode {
            table,
            reason: e.to_string(),
        })?;
        let found = Self::version(&message);
        if found > ROW_VERSION {
            return Err(RowError::Newer { table, found });
        }
        Self::from_message(message).map_err(|field| RowError::Field { table, field })
    }
}

/// Row of `pipelines`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct PipelineRow {
    #[prost(uint32, tag = "1")]
    pub(crate) version: u32,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) id: Vec<u8>,
    #[prost(int32, tag = "3")]
    pub(crate) replication_type: i32,
    #[prost(int32, tag = "4")]
    pub(crate) factor: i32,
    #[prost(int32, tag = "5")]
    pub(crate) state: i32,
    #[prost(bytes = "vec", repeated, tag = "6")]
    pub(crate) members: Vec<Vec<u8>>,
    #[prost(bytes = "vec", tag = "7")]
    pub(crate) suggested_leader: Vec<u8>,
    #[prost(uint64, tag = "8")]
    pub(crate) changed_ms: u64,
    #[prost(message, optional, tag = "9")]
    pub(crate) scheme: Option<EcReplicationConfig>,
}

/// Row of `containers`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ContainerRow {
    #[prost(uint32, tag = "1")]
    pub(crate) version: u32,
    #[prost(uint64, tag = "2")]
    pub(crate) id: u64,
    #[prost(int32, tag = "3")]
    pub(crate) state: i32,
    #[prost(bytes = "vec", tag = "4")]
    pub(crate) pipeline: Vec<u8>,
    #[prost(int32, tag = "5")]
    pub(crate) replication_type: i32,
    #[prost(int32, tag = "6")]
    pub(crate) factor: i32,
    #[prost(string, tag = "7")]
    pub(crate) owner: String,
    #[prost(uint64, tag = "8")]
    pub(crate) used_bytes: u64,
    #[prost(uint64, tag = "9")]
    pub(crate) blocks: u64,
    #[prost(uint64, tag = "10")]
    pub(crate) sequence_id: u64,
    #[prost(uint64, tag = "11")]
    pub(crate) changed_ms: u64,
    #[prost(bytes = "vec", repeated, tag = "12")]
    pub(crate) members: Vec<Vec<u8>>,
    #[prost(bytes = "vec", repeated, tag = "13")]
    pub(crate) copies: Vec<Vec<u8>>,
    #[prost(bytes = "vec", repeated, tag = "14")]
    pub(crate) condemned: Vec<Vec<u8>>,
    #[prost(bool, tag = "15")]
    pub(crate) emptied: bool,
    #[prost(message, optional, tag = "16")]
    pub(crate) scheme: Option<EcReplicationConfig>,
}

/// Row of `datanodes`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct DatanodeRow {
    #[prost(uint32, tag = "1")]
    pub(crate) version: u32,
    #[prost(message, optional, tag = "2")]
    pub(crate) details: Option<DatanodeDetailsProto>,
    #[prost(uint32, tag = "3")]
    pub(crate) layout_version: u32,
    #[prost(uint64, tag = "4")]
    pub(crate) registered_ms: u64,
    #[prost(message, optional, tag = "5")]
    pub(crate) absence: Option<Absence>,
}

/// Row of `deletedBlocks`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct DeletedBlocksRow {
    #[prost(uint32, tag = "1")]
    pub(crate) version: u32,
    #[prost(uint64, tag = "2")]
    pub(crate) container: u64,
    #[prost(uint64, repeated, tag = "3")]
    pub(crate) local_ids: Vec<u64>,
    /// Dead ranges of blocks that stay. A row has either these or `local_ids`, so older software finds nothing to delete.
    #[prost(message, repeated, tag = "4")]
    pub(crate) trims: Vec<BlockRanges>,
}

impl DeletedBlocksRow {
    /// Returns the number of blocks that the transaction deletes or trims.
    pub(crate) fn blocks(&self) -> u64 {
        (self.local_ids.len() + self.trims.len()) as u64
    }
}

/// Row of `sequenceId`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SequenceRow {
    #[prost(uint32, tag = "1")]
    pub(crate) version: u32,
    #[prost(uint64, tag = "2")]
    pub(crate) last: u64,
}

/// Row of `secretKeys`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SecretKeyRow {
    #[prost(uint32, tag = "1")]
    pub(crate) version: u32,
    #[prost(bytes = "vec", tag = "2")]
    pub(crate) id: Vec<u8>,
    #[prost(uint64, tag = "3")]
    pub(crate) created_ms: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) expires_ms: u64,
    #[prost(bytes = "vec", tag = "5")]
    pub(crate) key: Vec<u8>,
}

/// The revocations, and the roots that rotations have created.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct TrustRow {
    #[prost(uint32, tag = "1")]
    pub(crate) version: u32,
    #[prost(message, repeated, tag = "2")]
    pub(crate) revocations: Vec<ozone_proto::scm::Revocation>,
    /// The root of the last finished rotation.
    #[prost(message, optional, tag = "3")]
    pub(crate) root: Option<RootRow>,
    /// The root of the rotation in progress.
    #[prost(message, optional, tag = "4")]
    pub(crate) next_root: Option<RootRow>,
}

/// The self-signed certificate of a root.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct RootRow {
    #[prost(uint64, tag = "1")]
    pub(crate) created_ms: u64,
    #[prost(string, tag = "2")]
    pub(crate) pem: String,
}

/// Row of `validCerts` and `validSCMCerts`.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct CertificateRow {
    #[prost(uint32, tag = "1")]
    pub(crate) version: u32,
    #[prost(string, tag = "2")]
    pub(crate) pem: String,
    #[prost(string, tag = "3")]
    pub(crate) node_type: String,
    #[prost(string, tag = "4")]
    pub(crate) node_uuid: String,
    #[prost(uint64, tag = "5")]
    pub(crate) issued_ms: u64,
    #[prost(message, optional, tag = "6")]
    pub(crate) origin: Option<Origin>,
}

/// The host that has requested a certificate, and so has had its key.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Origin {
    /// The source IP address of the request.
    #[prost(string, tag = "1")]
    pub(crate) address: String,
    /// The SCM whose CA key has authorized the request, if any.
    #[prost(string, tag = "2")]
    pub(crate) scm_id: String,
    /// The digest of the join token that has authorized it, if any.
    #[prost(bytes = "vec", tag = "3")]
    pub(crate) token: Vec<u8>,
    /// With a token: [`JoinTokenUse::host`].
    #[prost(bytes = "vec", tag = "4")]
    pub(crate) host: Vec<u8>,
}

/// Row of `statefulServiceConfig` with the totals of the deletion queue.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct DeletedBlocksSummary {
    #[prost(uint32, tag = "1")]
    pub(crate) version: u32,
    #[prost(uint64, tag = "2")]
    pub(crate) transactions: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) blocks: u64,
}

/// Row of `statefulServiceConfig`: the last position that the OM has reported.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct OmWitnessRow {
    #[prost(uint32, tag = "1")]
    pub(crate) version: u32,
    #[prost(message, optional, tag = "2")]
    pub(crate) record: Option<OmRecord>,
    /// SCM's own epoch at the time of the report.
    #[prost(uint64, tag = "3")]
    pub(crate) scm_epoch: u64,
}

/// Row of `statefulServiceConfig`: the administrators' decisions on safe mode.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SafeModeRow {
    #[prost(uint32, tag = "1")]
    pub(crate) version: u32,
    /// Whether an administrator has entered safe mode.
    #[prost(bool, tag = "2")]
    pub(crate) entered: bool,
    /// Number of forced exits. An SCM that sees it grow stops waiting for its exit rules.
    #[prost(uint64, tag = "3")]
    pub(crate) exits: u64,
}

/// Row of `statefulServiceConfig`: the current epoch. Absent unless SCM has gone back in time.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct EpochRow {
    #[prost(uint32, tag = "1")]
    pub(crate) version: u32,
    /// Above the container ids of all earlier epochs, and below those of this one.
    #[prost(uint64, tag = "2")]
    pub(crate) number: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) started_ms: u64,
}

/// Row of `statefulServiceConfig`: the last suspension of deletion.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct SuspensionRow {
    #[prost(uint32, tag = "1")]
    pub(crate) version: u32,
    /// `None` once it has ended.
    #[prost(message, optional, tag = "2")]
    pub(crate) current: Option<DeletionSuspension>,
    /// The deletion transactions up to this id are never executed.
    #[prost(uint64, tag = "3")]
    pub(crate) void_through: u64,
}

/// Row of `statefulServiceConfig`: the services that administrators start and stop, and those of each host.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct ServicesRow {
    #[prost(uint32, tag = "1")]
    pub(crate) version: u32,
    #[prost(bool, tag = "2")]
    pub(crate) replication_stopped: bool,
    #[prost(message, optional, tag = "3")]
    pub(crate) balancer: Option<BalancerRun>,
    #[prost(btree_map = "string, message", tag = "85")]
    pub(crate) hosts: std::collections::BTreeMap<String, super::ops::hosts::HostRecord>,
}

impl ServicesRow {
    pub(crate) fn is_balancer_paused(&self) -> bool {
        self.balancer.as_ref().is_some_and(|run| run.paused)
    }

    pub(crate) fn running_balancer(&self) -> Option<&BalancerRun> {
        self.balancer
            .as_ref()
            .filter(|run| run.stop_reason.is_empty())
    }
}

/// Row of `statefulServiceConfig`: the join tokens. A new token removes the expired ones.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct JoinTokensRow {
    #[prost(uint32, tag = "1")]
    pub(crate) version: u32,
    #[prost(message, repeated, tag = "2")]
    pub(crate) tokens: Vec<JoinTokenRecord>,
}

impl JoinTokensRow {
    pub(crate) fn find(&self, digest: &[u8]) -> Option<&JoinTokenRecord> {
        self.tokens.iter().find(|token| token.digest == digest)
    }
}

/// The terms and the uses of a join token. Its digest covers the roles.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct JoinTokenRecord {
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) digest: Vec<u8>,
    #[prost(string, tag = "2")]
    pub(crate) subtree: String,
    #[prost(uint64, tag = "3")]
    pub(crate) created_ms: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) expires_ms: u64,
    #[prost(uint32, tag = "5")]
    pub(crate) max_uses: u32,
    #[prost(message, repeated, tag = "6")]
    pub(crate) uses: Vec<JoinTokenUse>,
    /// If not empty, the only host whose names the token certifies.
    #[prost(string, tag = "7")]
    pub(crate) address: String,
}

/// A host's use of a join token.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct JoinTokenUse {
    /// The digest of the host's key, name and address.
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) host: Vec<u8>,
    #[prost(uint64, tag = "2")]
    pub(crate) at_ms: u64,
}

/// Row of `statefulServiceConfig`: the keys with which OMs encrypt S3 secrets.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct DataKeysRow {
    #[prost(uint32, tag = "1")]
    pub(crate) version: u32,
    #[prost(bytes = "vec", repeated, tag = "2")]
    pub(crate) keys: Vec<Vec<u8>>,
}

/// The replicated record of a datanode.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Datanode {
    pub(crate) id: DatanodeId,
    pub(crate) details: DatanodeDetailsProto,
    pub(crate) layout_version: u32,
    /// Time of the first registration or the last change of details, in ms since the epoch.
    pub(crate) registered_ms: u64,
    /// `None` while the datanode is in service.
    pub(crate) absence: Option<Absence>,
}

impl Datanode {
    pub(crate) fn state(&self) -> OperationalState {
        self.absence
            .map_or(OperationalState::InService, |it| it.state())
    }
}

/// Parses the redundancy of a message without a type. Returns `None` if it is not supported.
pub(crate) fn redundancy_from(
    factor: i32,
    scheme: Option<&EcReplicationConfig>,
) -> Option<Redundancy> {
    let kind = scheme.map_or(ReplicationType::Ratis, |_| ReplicationType::Ec);
    Redundancy::from_config(kind.into(), factor, scheme)
}

pub(crate) fn uuid_bytes(id: impl Into<Uuid>) -> Vec<u8> {
    id.into().as_bytes().to_vec()
}

/// Parses a UUID. Returns `None` unless there are exactly 16 bytes.
pub(crate) fn uuid_from<T: From<Uuid>>(bytes: &[u8]) -> Option<T> {
    Uuid::from_slice(bytes).ok().map(T::from)
}

/// Parses a list of UUIDs. Returns `None` if any is invalid.
pub(crate) fn uuids_from<T: From<Uuid>>(all: &[Vec<u8>]) -> Option<Vec<T>> {
    all.iter().map(|bytes| uuid_from(bytes)).collect()
}

/// Parses the UUID in a datanode's details.
pub(crate) fn datanode_id(details: &DatanodeDetailsProto) -> Option<DatanodeId> {
    details.uuid.as_deref()?.parse().ok()
}

impl Row for Pipeline {
    const TABLE: &'static str = "pipelines";
    type Message = PipelineRow;

    fn to_message(&self) -> PipelineRow {
        PipelineRow {
            version: ROW_VERSION,
            id: uuid_bytes(self.id),
            replication_type: self.replication.kind() as i32,
            scheme: self.replication.ec_config(),
            factor: self.replication.factor() as i32,
            state: self.state as i32,
            members: self.members.iter().map(|m| uuid_bytes(*m)).collect(),
            suggested_leader: self.suggested_leader.map(uuid_bytes).unwrap_or_default(),
            changed_ms: self.changed_ms,
        }
    }

    fn from_message(row: PipelineRow) -> Result<Self, &'static str> {
        Ok(Self {
            id: uuid_from::<PipelineId>(&row.id).ok_or("id")?,
            replication: Redundancy::from_config(
                row.replication_type,
                row.factor,
                row.scheme.as_ref(),
            )
            .ok_or("replication")?,
            state: PipelineState::try_from(row.state).map_err(|_| "state")?,
            members: uuids_from(&row.members).ok_or("members")?,
            suggested_leader: uuid_from(&row.suggested_leader),
            changed_ms: row.changed_ms,
        })
    }

    fn version(row: &PipelineRow) -> u32 {
        row.version
    }
}

impl Row for Container {
    const TABLE: &'static str = "containers";
    type Message = ContainerRow;

    fn to_message(&self) -> ContainerRow {
        ContainerRow {
            version: ROW_VERSION,
            id: self.id.get(),
            state: self.state as i32,
            pipeline: uuid_bytes(self.pipeline),
            replication_type: self.replication.kind() as i32,
            scheme: self.replication.ec_config(),
            factor: self.replication.factor() as i32,
            owner: self.owner.clone(),
            used_bytes: self.used_bytes,
            blocks: self.blocks,
            sequence_id: self.sequence_id,
            emptied: self.emptied,
            changed_ms: self.changed_ms,
            members: self.members.iter().map(|m| uuid_bytes(*m)).collect(),
            condemned: self.condemned.iter().map(|m| uuid_bytes(*m)).collect(),
            copies: self.copies.iter().map(|m| uuid_bytes(*m)).collect(),
        }
    }

    fn from_message(row: ContainerRow) -> Result<Self, &'static str> {
        Ok(Self {
            id: ContainerId(row.id),
            state: LifeCycleState::try_from(row.state).map_err(|_| "state")?,
            pipeline: uuid_from(&row.pipeline).ok_or("pipeline")?,
            replication: Redundancy::from_config(
                row.replication_type,
                row.factor,
                row.scheme.as_ref(),
            )
            .ok_or("replication")?,
            owner: row.owner,
            used_bytes: row.used_bytes,
            blocks: row.blocks,
            sequence_id: row.sequence_id,
            emptied: row.emptied,
            changed_ms: row.changed_ms,
            members: uuids_from(&row.members).ok_or("members")?,
            copies: uuids_from(&row.copies).ok_or("copies")?,
            condemned: uuids_from(&row.condemned).ok_or("condemned")?,
        })
    }

    fn version(row: &ContainerRow) -> u32 {
        row.version
    }
}

impl Row for Datanode {
    const TABLE: &'static str = "datanodes";
    type Message = DatanodeRow;

    fn to_message(&self) -> DatanodeRow {
        DatanodeRow {
            version: ROW_VERSION,
            details: Some(self.details.clone()),
            layout_version: self.layout_version,
            registered_ms: self.registered_ms,
            absence: self.absence,
        }
    }

    fn from_message(row: DatanodeRow) -> Result<Self, &'static str> {
        let details = row.details.ok_or("details")?;
        Ok(Self {
            id: datanode_id(&details).ok_or("details.uuid")?,
            details,
            layout_version: row.layout_version,
            registered_ms: row.registered_ms,
            absence: row.absence,
        })
    }

    fn version(row: &DatanodeRow) -> u32 {
        row.version
    }
}

impl Row for SecretKey {
    const TABLE: &'static str = "secretKeys";
    type Message = SecretKeyRow;

    fn to_message(&self) -> SecretKeyRow {
        SecretKeyRow {
            version: ROW_VERSION,
            id: uuid_bytes(self.id),
            created_ms: self.created_ms,
            expires_ms: self.expires_ms,
            key: self.bytes.clone(),
        }
    }

    fn from_message(row: SecretKeyRow) -> Result<Self, &'static str> {
        Ok(Self {
            id: uuid_from(&row.id).ok_or("id")?,
            created_ms: row.created_ms,
            expires_ms: row.expires_ms,
            bytes: row.key,
        })
    }

    fn version(row: &SecretKeyRow) -> u32 {
        row.version
    }
}

macro_rules! plain_rows {
    ($($row:ident in $table:literal),*) => {
        $(impl Row for $row {
            const TABLE: &'static str = $table;
            type Message = Self;

            fn to_message(&self) -> Self {
                let mut row = self.clone();
                row.version = ROW_VERSION;
                row
            }

            fn from_message(row: Self) -> Result<Self, &'static str> {
                Ok(row)
            }

            fn version(row: &Self) -> u32 {
                row.version
            }
        })*
    };
}

plain_rows!(
    DeletedBlocksRow in "deletedBlocks",
    ServicesRow in "statefulServiceConfig",
    SettingsRow in "statefulServiceConfig",
    SequenceRow in "sequenceId",
    TrustRow in "statefulServiceConfig",
    EpochRow in "statefulServiceConfig",
    SuspensionRow in "statefulServiceConfig",
    CertificateRow in "validCerts",
    JoinTokensRow in "statefulServiceConfig",
    DataKeysRow in "statefulServiceConfig",
    SafeModeRow in "statefulServiceConfig",
    OmWitnessRow in "statefulServiceConfig",
    DeletedBlocksSummary in "statefulServiceConfig"
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_round_trip() {
        let pipeline = Pipeline {
            id: PipelineId(Uuid::from_u128(1)),
            replication: Redundancy::THREE,
            state: PipelineState::PipelineOpen,
            members: (2..5).map(|n| DatanodeId(Uuid::from_u128(n))).collect(),
            suggested_leader: Some(DatanodeId(Uuid::from_u128(2))),
            changed_ms: 9,
        };
        assert_eq!(
            Pipeline::decode_row(&pipeline.encode_row()).unwrap(),
            pipeline
        );
        let container = Container {
            id: ContainerId(7),
            state: LifeCycleState::Closing,
            pipeline: pipeline.id,
            replication: Redundancy::ONE,
            owner: "om".to_owned(),
            used_bytes: 1,
            blocks: 2,
            sequence_id: 3,
            changed_ms: 4,
            members: pipeline.members.clone(),
            condemned: Vec::new(),
            emptied: false,
            copies: vec![DatanodeId(Uuid::from_u128(8))],
        };
        assert_eq!(
            Container::decode_row(&container.encode_row()).unwrap(),
            container
        );
    }

    #[test]
    fn newer_and_malformed_rows_are_refused() {
        let newer = SequenceRow {
            version: 9,
            last: 1,
        }
        .encode_to_vec();
        let text = SequenceRow::decode_row(&newer).unwrap_err().to_string();
        assert!(text.contains('9') && text.contains('1'), "{text}");
        let empty = PipelineRow::default().encode_to_vec();
        assert!(matches!(
            Pipeline::decode_row(&empty),
            Err(RowError::Field { field: "id", .. })
        ));
        assert!(matches!(
            SequenceRow::decode_row(&[0xff, 0xff]),
            Err(RowError::Decode { .. })
        ));
    }
}
