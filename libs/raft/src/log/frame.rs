//! The on-disk format of one log entry.
//!
//! ```text
//! marker u32 | body length u32 | crc u32 | kind u32 | index u64 | term u64 | synced u64 | body, padded to 8
//! ```
//! All fields are little-endian. The marker comes from the segment's [`Salt`]. The CRC covers the salt's seed, the
//! frame's file offset, the body length, and the bytes from `kind` to the end of the body.
//!
//! `synced` is the offset up to which the file had been fsynced when the frame was written. It distinguishes a torn
//! write from corruption: any part of an unsynced frame may be missing, but all frames before the `synced` offset of a
//! valid frame were durable and must be valid.

use bytes::Bytes;
use openraft::EntryPayload;
use ozone_common::checksum::crc32c_parts;
use ozone_common::rng::{OsRng, Rng};
use prost::Message;

use crate::types::{Entry, Proposal, log_id};
use crate::wire;

/// Size of the frame header in bytes.
pub(super) const FRAME_HEADER: usize = 40;
/// Offset of the first field after the CRC.
const CRC_FROM: usize = 12;
pub(super) const ALIGN: usize = 8;

const KIND_BLANK: u32 = 0;
const KIND_COMMAND: u32 = 1;
const KIND_MEMBERSHIP: u32 = 2;
const KIND_CHECKSUM: u32 = 3;

/// A random value that ties frames to their segment. It is never sent to clients or to other members.
///
/// Recovery searches the bytes after a torn write for frames, and those bytes include user data. To forge a frame, a
/// user has to guess both halves of the salt. The seed alone would not do: a CRC is linear, so a seed of any length is
/// worth only 32 bits, and each forged header would cost recovery a CRC of the body that it claims.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Salt {
    /// The first four bytes of every frame. Not zero, so that preallocated space never matches.
    pub(super) marker: u32,
    /// The first input of every frame's CRC.
    pub(super) seed: u32,
}

impl Salt {
    pub(super) fn random() -> Self {
        let bits = OsRng.u64();
        Self {
            marker: (bits as u32).max(1),
            seed: (bits >> 32) as u32,
        }
    }

    /// Returns a frame's CRC. Because it covers `offset`, a copy of this very segment in a payload is invalid too.
    fn crc(self, offset: u64, length: &[u8], fields: &[u8], body: &[u8]) -> u32 {
        let (seed, offset) = (self.seed.to_le_bytes(), offset.to_le_bytes());
        crc32c_parts(&[&seed, &offset, length, fields, body])
    }
}

/// The header of a valid frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Frame {
    pub(super) index: u64,
    pub(super) term: u64,
    pub(super) synced: u64,
    kind: u32,
    body: usize,
}

impl Frame {
    /// Returns the body of this frame, which begins at `at`, if it is a command.
    pub(super) fn command(&self, buf: &Bytes, at: usize) -> Option<Bytes> {
        let start = at + FRAME_HEADER;
        (self.kind == KIND_COMMAND).then(|| buf.slice(start..start + self.body))
    }

    /// Returns the size on disk in bytes, including padding.
    pub(super) fn size(&self) -> usize {
        FRAME_HEADER + self.body.next_multiple_of(ALIGN)
    }
}

pub(super) fn u32_at(buf: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(*buf.get(at..)?.first_chunk()?))
}

fn u64_at(buf: &[u8], at: usize) -> Option<u64> {
    Some(u64::from_le_bytes(*buf.get(at..)?.first_chunk()?))
}

/// Appends the frame of `entry` to `buf`. The frame is valid only at `offset` of a segment with this salt.
pub(super) fn encode(entry: &Entry, salt: Salt, offset: u64, synced: u64, buf: &mut Vec<u8>) {
    debug_assert!(
        offset.is_multiple_of(ALIGN as u64),
        "recovery cannot find a frame at unaligned offset {offset}"
    );
    let membership;
    let (kind, body): (u32, &[u8]) = match &entry.payload {
        EntryPayload::Blank => (KIND_BLANK, &[]),
        EntryPayload::Normal(Proposal::Command(data)) => (KIND_COMMAND, data),
        EntryPayload::Normal(Proposal::Checksum) => (KIND_CHECKSUM, &[]),
        EntryPayload::Membership(m) => {
            membership = wire::write_membership(m).encode_to_vec();
            (KIND_MEMBERSHIP, &membership)
        }
    };
    let mut rest = [0u8; FRAME_HEADER - CRC_FROM];
    rest[0..4].copy_from_slice(&kind.to_le_bytes());
    rest[4..12].copy_from_slice(&entry.log_id.index().to_le_bytes());
    rest[12..20].copy_from_slice(&entry.log_id.committed_leader_id().term.to_le_bytes());
    rest[20..28].copy_from_slice(&synced.to_le_bytes());
    // `propose` limits commands to far less than 4 GiB.
    let length = u32::try_from(body.len()).unwrap_or(u32::MAX).to_le_bytes();
    let crc = salt.crc(offset, &length, &rest, body);
    buf.extend_from_slice(&salt.marker.to_le_bytes());
    buf.extend_from_slice(&length);
    buf.extend_from_slice(&crc.to_le_bytes());
    buf.extend_from_slice(&rest);
    buf.extend_from_slice(body);
    buf.resize(buf.len().next_multiple_of(ALIGN), 0);
}

/// Returns the frame at `buf[at..]` if it is valid. `offset` is the position of `buf[at]` in the segment.
pub(super) fn parse(buf: &[u8], at: usize, salt: Salt, offset: u64) -> Option<Frame> {
    if u32_at(buf, at)? != salt.marker {
        return None;
    }
    let body = u32_at(buf, at + 4)? as usize;
    let crc = u32_at(buf, at + 8)?;
    let (header, rest) = buf[at..].split_at_checked(FRAME_HEADER)?;
    if salt.crc(
        offset,
        &header[4..8],
        &header[CRC_FROM..],
        rest.get(..body)?,
    ) != crc
    {
        return None;
    }
    Some(Frame {
        kind: u32_at(buf, at + 12)?,
        index: u64_at(buf, at + 16)?,
        term: u64_at(buf, at + 24)?,
        synced: u64_at(buf, at + 32)?,
        body,
    })
}

/// A frame has a valid checksum, but holds no entry.
#[derive(Debug, thiserror::Error)]
pub(super) enum DecodeError {
    #[error("entry of unknown kind {0}")]
    UnknownKind(u32),
    #[error(transparent)]
    Message(#[from] prost::DecodeError),
    #[error(transparent)]
    Membership(#[from] wire::WireError),
}

/// Decodes the entry of a valid frame.
pub(super) fn decode(buf: &Bytes, at: usize, frame: &Frame) -> Result<Entry, DecodeError> {
    let start = at + FRAME_HEADER;
    let body = buf.slice(start..start + frame.body);
    let payload = match frame.kind {
        KIND_BLANK => EntryPayload::Blank,
        KIND_COMMAND => EntryPayload::Normal(Proposal::Command(body)),
        KIND_CHECKSUM => EntryPayload::Normal(Proposal::Checksum),
        KIND_MEMBERSHIP => {
            let message = wire::Membership::decode(body)?;
            EntryPayload::Membership(wire::read_membership(message)?)
        }
        other => return Err(DecodeError::UnknownKind(other)),
    };
    Ok(Entry {
        log_id: log_id(frame.term, frame.index),
        payload,
    })
}
