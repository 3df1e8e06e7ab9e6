//! Row encodings: a version byte, then big-endian numbers.

use ozone_kv::{CodecError, ValueCodec};
use ozone_proto::hdds::datanode::Stripes;
use ozone_proto::scm::ImportBlock;

use crate::chunk::Chunk;

const ROW_VERSION: u8 = 1;
/// The rows of trimmed blocks and chunks.
const TRIMMED_VERSION: u8 = 2;

/// Metadata of a committed block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlockRow {
    /// Committed length in bytes.
    pub size: u64,
    /// Sequence id of the block's latest commit.
    pub bcsid: u64,
    /// Opaque client flags, and the bits that mark a finalized or a staged block.
    pub flags: i64,
    /// Bytes in dead checksum windows.
    pub trimmed: u64,
}

impl BlockRow {
    /// The flag of a block for which no further commit is acknowledged.
    pub(crate) const FINALIZED: i64 = 1 << 62;
    /// The flag of a block whose commits are acknowledged only when all members have applied them.
    pub(crate) const STAGED: i64 = 1 << 61;

    pub(crate) fn is_finalized(self) -> bool {
        self.flags & Self::FINALIZED != 0
    }

    /// Returns the bytes that take space.
    pub(crate) fn live_len(self) -> u64 {
        self.size.saturating_sub(self.trimmed)
    }

    /// Describes the block to another datanode.
    pub(crate) fn to_wire(
        self,
        local: i64,
        chunks: &[Chunk],
        stripes: Option<Stripes>,
    ) -> ImportBlock {
        ImportBlock {
            local_id: local,
            size: self.size,
            bcsid: self.bcsid,
            flags: self.flags,
            chunks: chunks.iter().map(Chunk::to_stored).collect(),
            stripes,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct U64Row(pub(super) u64);

/// A chunk without its offset, which the key holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ChunkRow {
    pub(super) len: u32,
    pub(super) window: u32,
    pub(super) crcs: Vec<u8>,
    pub(super) dead: Vec<u8>,
}

fn versioned(bytes: &[u8], what: &str) -> Result<Vec<u8>, CodecError> {
    match bytes.split_first() {
        Some((&(ROW_VERSION | TRIMMED_VERSION), rest)) => Ok(rest.to_vec()),
        Some((version, _)) => Err(CodecError::value(format!(
            "{what} has unsupported version {version}"
        ))),
        None => Err(CodecError::value(format!("empty {what}"))),
    }
}

fn number<const N: usize>(bytes: &[u8], at: usize) -> Result<[u8; N], CodecError> {
    let part = bytes.get(at..at + N).and_then(|part| part.try_into().ok());
    part.ok_or_else(|| CodecError::value("row is too short"))
}

impl ValueCodec for BlockRow {
    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(25);
        out.push(ROW_VERSION);
        out.extend_from_slice(&self.size.to_be_bytes());
        out.extend_from_slice(&self.bcsid.to_be_bytes());
        out.extend_from_slice(&self.flags.to_be_bytes());
        if self.trimmed > 0 {
            out[0] = TRIMMED_VERSION;
            out.extend_from_slice(&self.trimmed.to_be_bytes());
        }
        out
    }

    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let rest = versioned(bytes, "block row")?;
        Ok(Self {
            size: u64::from_be_bytes(number(&rest, 0)?),
            bcsid: u64::from_be_bytes(number(&rest, 8)?),
            flags: i64::from_be_bytes(number(&rest, 16)?),
            trimmed: if bytes[0] == TRIMMED_VERSION {
                u64::from_be_bytes(number(&rest, 24)?)
            } else {
                0
            },
        })
    }
}

impl ValueCodec for U64Row {
    fn encode(&self) -> Vec<u8> {
        self.0.to_be_bytes().to_vec()
    }

    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        number(bytes, 0).map(|bytes| Self(u64::from_be_bytes(bytes)))
    }
}

impl ValueCodec for ChunkRow {
    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(9 + self.crcs.len());
        out.push(ROW_VERSION);
        out.extend_from_slice(&self.len.to_be_bytes());
        out.extend_from_slice(&self.window.to_be_bytes());
        out.extend_from_slice(&self.crcs);
        if !self.dead.is_empty() {
            out[0] = TRIMMED_VERSION;
            out.extend_from_slice(&self.dead);
        }
        out
    }

    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let rest = versioned(bytes, "chunk row")?;
        let len = u32::from_be_bytes(number(&rest, 0)?);
        let window = u32::from_be_bytes(number(&rest, 4)?);
        let windows = len.div_ceil(window.max(1)) as usize;
        let dead_len = if bytes[0] == TRIMMED_VERSION {
            windows.div_ceil(8)
        } else {
            0
        };
        match rest[8..].split_at_checked(windows * 4) {
            Some((crcs, dead)) if window > 0 && dead.len() == dead_len => Ok(Self {
                len,
                window,
                crcs: crcs.to_vec(),
                dead: dead.to_vec(),
            }),
            _ => Err(CodecError::value(
                "chunk row with the wrong number of checksums",
            )),
        }
    }
}
