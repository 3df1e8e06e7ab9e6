//! The location of a block: its pipeline, the members' addresses, and the block token.

use std::sync::Arc;

use bytes::Bytes;
use ozone_model::{Redundancy, Scheme, UnitIndex};
use ozone_proto::address::CLIENT_PORT;
use ozone_proto::encryption::Framing;
use ozone_proto::hdds::datanode::DatanodeBlockId;
use ozone_proto::hdds::{DatanodeDetailsProto, ReplicationType};
use ozone_proto::local::{LocalRequest, local_request::Body};
use ozone_proto::namespace::{BlockLocation, BlockSource, Secret};

use crate::buffers::{apply_secret, join};
use crate::error::{BlockError, Result};

/// A datanode of a pipeline.
#[derive(Debug, Clone)]
pub(crate) struct Member {
    pub(crate) uuid: String,
    /// `host:port` of its block service.
    pub(crate) address: Arc<str>,
    pub(crate) details: DatanodeDetailsProto,
    /// Its part of a striped block.
    pub(crate) unit: Option<UnitIndex>,
}

/// A block and its pipeline. Members are in the order in which writes try them, leader first.
#[derive(Debug, Clone)]
pub struct LocatedBlock {
    pub(crate) container: u64,
    pub(crate) local: u64,
    pub(crate) pipeline: String,
    pub(crate) token: String,
    pub(crate) members: Vec<Member>,
    /// Set if the block is striped. Each member then has a unit.
    pub(crate) scheme: Option<Scheme>,
    pub(crate) staged_for: Option<Scheme>,
    /// Whether a datanode or a disk that is away may return with a further copy.
    pub(crate) has_absent_holders: bool,
}

impl LocatedBlock {
    /// Fails unless the location has a pipeline whose members all have an address.
    pub fn new(location: &BlockLocation) -> Result<Self> {
        let block = format!("{}:{}", location.container, location.local);
        let Some(pipeline) = &location.pipeline else {
            return Err(BlockError::unavailable(
                format!("block {block}"),
                "no replica is known",
            ));
        };
        let mut members = pipeline
            .members
            .iter()
            .map(Member::new)
            .collect::<Result<Vec<_>>>()?;
        if members.is_empty() {
            let reason = "no datanode has a replica".to_owned();
            return Err(BlockError::Lost { block, reason });
        }
        let scheme = Redundancy::of_pipeline(pipeline).scheme();
        if scheme.is_some() || pipeline.r#type() == ReplicationType::Ec {
            for (member, number) in members.iter_mut().zip(&pipeline.member_replica_indexes) {
                member.unit = scheme.and_then(|scheme| scheme.index(*number));
            }
            if members.iter().any(|member| member.unit.is_none()) {
                return Err(BlockError::protocol(
                    "OM",
                    format!("block {block} has an unknown scheme or unit"),
                ));
            }
        }
        if let Some(leader) = &pipeline.leader_id {
            members.sort_by_key(|member| member.uuid != *leader);
        }
        Ok(Self {
            container: location.container,
            local: location.local,
            pipeline: pipeline.id.text(),
            token: location.token.clone(),
            members,
            scheme,
            has_absent_holders: pipeline.absent_holders(),
            staged_for: pipeline.staged_for.as_ref().and_then(Scheme::from_config),
        })
    }

    /// Builds a request about this block for the short-circuit socket.
    pub(crate) fn local_request(&self, body: Body) -> LocalRequest {
        LocalRequest {
            container: self.container as i64,
            local: self.local as i64,
            token: self.token.clone(),
            body: Some(body),
        }
    }

    /// Returns the scheme, if the block is striped.
    pub fn scheme(&self) -> Option<Scheme> {
        self.scheme
    }

    /// Returns the scheme of the files, if the block was allocated for staged data.
    pub fn staged_for(&self) -> Option<Scheme> {
        self.staged_for
    }

    /// Returns the number of members that must acknowledge a write of a replicated block.
    pub(crate) fn quorum(&self) -> usize {
        match self.staged_for {
            Some(_) => self.members.len(),
            None => self.members.len() / 2 + 1,
        }
    }

    pub(crate) fn index(&self, uuid: &str) -> Option<usize> {
        self.members.iter().position(|member| member.uuid == uuid)
    }

    pub(crate) fn id(&self, bcsid: u64) -> DatanodeBlockId {
        DatanodeBlockId {
            container_id: self.container as i64,
            local_id: self.local as i64,
            block_commit_sequence_id: Some(bcsid),
            replica_index: None,
        }
    }

    /// Like [`id`](Self::id), with the unit that `member` must have.
    pub(crate) fn id_on(&self, member: &Member, bcsid: u64) -> DatanodeBlockId {
        DatanodeBlockId {
            replica_index: member.unit.map(|unit| unit.get().cast_signed()),
            ..self.id(bcsid)
        }
    }

    /// Returns a reference to the start of the block.
    pub fn source(&self) -> BlockSource {
        BlockSource {
            container: self.container,
            local: self.local,
            ..Default::default()
        }
    }

    /// `container:local`.
    pub(crate) fn name(&self) -> String {
        format!("{}:{}", self.container, self.local)
    }
}

impl Member {
    pub(crate) fn new(details: &DatanodeDetailsProto) -> Result<Self> {
        let address = details.address(CLIENT_PORT).ok_or_else(|| {
            let what = format!("datanode {} has no {CLIENT_PORT} port", details.host_name);
            BlockError::protocol("OM", what)
        })?;
        Ok(Self {
            uuid: details.uuid_text(),
            address: address.into(),
            details: details.clone(),
            unit: None,
        })
    }
}

/// A byte range of a block.
#[derive(Debug, Clone)]
pub struct BlockRange {
    /// The block.
    pub location: Arc<LocatedBlock>,
    /// Offset in the block, in bytes.
    pub offset: u64,
    /// Length of the content in bytes, without tags.
    pub length: u64,
    /// Minimum block commit sequence id that a replica needs to serve the read.
    pub bcsid: u64,
    /// Decrypts the block, if it is encrypted.
    pub secret: Option<Secret>,
}

impl BlockRange {
    /// Returns `length` bytes of the content, after the first `skip`.
    #[must_use]
    pub fn part(&self, skip: u64, length: u64) -> Self {
        let offset = self.framing().advance(self.offset, skip);
        Self {
            offset,
            length,
            ..self.clone()
        }
    }

    /// Returns the range for a read that does not decrypt. It has whole windows.
    #[must_use]
    pub fn stored(&self) -> Self {
        let stored = self.framing().stored(self.offset, self.length);
        Self {
            offset: stored.start,
            length: stored.end - stored.start,
            secret: None,
            ..self.clone()
        }
    }

    /// Converts the [stored](Self::stored) bytes to the content of the file. Returns `None` if they fail authentication.
    pub fn decrypt(&self, mut pieces: Vec<Bytes>) -> Option<Vec<Bytes>> {
        let Some(secret) = &self.secret else {
            return Some(pieces);
        };
        if self.framing().has_tags() {
            let length = pieces.iter().map(Bytes::len).sum();
            let stored = join(pieces, length).into();
            return Some(vec![secret.decrypt(self.offset, self.length, stored)?]);
        }
        let mut offset = self.offset;
        for piece in &mut pieces {
            *piece = apply_secret(secret, offset, std::mem::take(piece));
            offset += piece.len() as u64;
        }
        Some(pieces)
    }

    fn framing(&self) -> Framing {
        Framing::of(self.secret.as_ref())
    }
}
