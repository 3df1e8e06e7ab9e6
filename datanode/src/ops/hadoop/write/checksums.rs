//! Verifies the checksums of a Hadoop client, whatever their type, and replaces them with CRC-32C.

use bytes::Bytes;
use md5::Md5;
use ozone_blockio::apply_secret;
use ozone_common::checksum::{BYTES_PER_CHECKSUM, RunningCrc, crc32c};
use ozone_proto::hdds::datanode::{ChecksumType, ChunkInfo, Result as Code};
use ozone_proto::namespace::Secret;
use ozone_proto::scm::StoredChunk;
use prost::Message;
use sha2::Sha256;

use crate::chunk::{Chunk, MIN_WINDOW};
use crate::error::{OpError, OpResult};

/// Returns the chunk as datanodes store it. The new checksums come first, so the data is never without any.
pub(super) fn convert(
    info: &ChunkInfo,
    data: &Bytes,
    cipher: Option<Secret>,
) -> OpResult<(Chunk, Bytes)> {
    if info.len != data.len() as u64 {
        let text = format!(
            "chunk length is {}, but its data has {} bytes",
            info.len,
            data.len()
        );
        return Err(OpError::new(Code::InvalidWriteSize, text));
    }
    let stored = cipher.map_or_else(
        || data.clone(),
        |it| apply_secret(&it, info.offset, data.clone()),
    );
    let windows = stored.chunks(BYTES_PER_CHECKSUM as usize);
    let chunk = Chunk::from_stored(&StoredChunk {
        offset: info.offset,
        len: u32::try_from(info.len).unwrap_or(u32::MAX),
        bytes_per_checksum: BYTES_PER_CHECKSUM,
        crcs: windows
            .flat_map(|window| crc32c(window).to_be_bytes())
            .collect(),
        ..Default::default()
    })?;
    verify(info, data)?;
    Ok((chunk, stored))
}

/// Identifies the position and the content of a chunk in the list of a PutBlock.
pub(super) fn digest(info: &ChunkInfo) -> u32 {
    crc32c(&info.encode_to_vec())
}

fn verify(info: &ChunkInfo, data: &[u8]) -> OpResult<()> {
    let sums = &info.checksum_data;
    let kind = ChecksumType::try_from(sums.r#type)
        .map_err(|error| OpError::malformed(format!("checksum type: {error}")))?;
    let compute: fn(&[u8]) -> Vec<u8> = match kind {
        ChecksumType::None => return Ok(()),
        ChecksumType::Crc32 => crc32,
        ChecksumType::Crc32c => |window| crc32c(window).to_be_bytes().to_vec(),
        ChecksumType::Sha256 => |window| <Sha256 as sha2::Digest>::digest(window).to_vec(),
        ChecksumType::Md5 => |window| <Md5 as md5::Digest>::digest(window).to_vec(),
    };
    let (window, count) = (sums.bytes_per_checksum as usize, sums.checksums.len());
    if window < MIN_WINDOW as usize || count != data.len().div_ceil(window) {
        let text = format!(
            "{count} checksums of {window} bytes each do not fit a chunk of {} bytes",
            data.len()
        );
        return Err(OpError::malformed(text));
    }
    let Some(index) = data
        .chunks(window)
        .zip(&sums.checksums)
        .position(|(part, sum)| compute(part)[..] != sum[..])
    else {
        return Ok(());
    };
    let text = format!(
        "window {index} of the chunk at byte {} does not match its {}",
        info.offset,
        kind.as_str_name()
    );
    Err(OpError::new(Code::ChecksumMismatch, text))
}

fn crc32(window: &[u8]) -> Vec<u8> {
    let mut crc = RunningCrc::ieee();
    crc.update(window);
    crc.value().to_be_bytes().to_vec()
}
