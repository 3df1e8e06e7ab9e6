//! Reads a range of a block from any replica, and verifies it.
//!
//! Replicas are tried in turn. If one is slow, the next is tried concurrently (a hedged read). A replica whose data
//! does not match the writer's checksums counts as failed. A replica on this host is read from its block file, with
//! checksums from its datanode.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::try_join_all;
use futures::stream::FuturesUnordered;
use ozone_common::checksum::Checksums;
use ozone_model::UnitIndex;
use ozone_proto::hdds::datanode::container_command_request_proto::Body;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as ResponseBody;
use ozone_proto::hdds::datanode::{
    ChecksumData, ChecksumType, ContainerCommandRequestProto as Request, ReadBlockRequestProto,
    ReadBlockResponseProto, Result as Code, Type,
};

use crate::datanodes::Datanodes;
use crate::datanodes::read_load::TURN_BYTES;
use crate::error::{BlockError, Result};
use crate::location::BlockRange;
use crate::location::{LocatedBlock, Member};
use crate::progress;
use crate::read::short_circuit::{LocalFileCache, ReplicaFile};
use crate::streams::PendingCall;

/// Data bytes per response message.
const MESSAGE_BYTES: u32 = 1 << 20;

/// Maximum bytes that are read from a block file for one response message.
const MAX_IN_PLACE_BYTES: usize = 16 << 20;

/// The reason why a read from one replica failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    /// The data failed verification.
    #[error("{0}")]
    Corrupt(String),
    /// The datanode refused the request or was unreachable.
    #[error("{0}")]
    Error(BlockError),
}

/// Reads all of `range`, in parts of one message. A hedge or a retry then repeats only a part.
pub(super) async fn fetch(
    datanodes: &Arc<Datanodes>,
    local_files: &LocalFileCache,
    range: &BlockRange,
) -> Result<Vec<Bytes>> {
    let file = local_files.file(datanodes, range, None).await;
    let file = file.as_ref();
    let (mut offset, end, mut reads) = (range.offset, range.offset + range.length, Vec::new());
    while offset < end {
        let length = (end - offset)
            .min(MESSAGE_BYTES.into())
            .min(TURN_BYTES - offset % TURN_BYTES);
        if length == range.length {
            return fetch_part(datanodes, local_files, range, file).await;
        }
        let part = BlockRange {
            offset,
            length,
            ..range.clone()
        };
        reads.push(async move { fetch_part(datanodes, local_files, &part, file).await });
        offset += length;
    }
    Ok(try_join_all(reads).await?.into_iter().flatten().collect())
}

async fn fetch_part(
    datanodes: &Arc<Datanodes>,
    local_files: &LocalFileCache,
    range: &BlockRange,
    file: Option<&Arc<ReplicaFile>>,
) -> Result<Vec<Bytes>> {
    let mut order = datanodes.by_preference(&range.location);
    if let Some(file) = file {
        // Prefer the local replica, unless it failed recently.
        order.sort_by_key(|member| {
            (
                datanodes.exclude_list.has_datanode(&member.uuid),
                !file.belongs_to(member),
            )
        });
    } else {
        let near = datanodes.near_enough(&order);
        datanodes.read_load.choose(range, &mut order[..near]);
    }
    let read_replica = |member| async move {
        let _outstanding = datanodes.read_load.begin(member, range.length);
        let file = file.filter(|file| file.belongs_to(member));
        let response = read_replica(
            datanodes,
            range,
            member,
            file.map(|file| (file, local_files)),
        )
        .await;
        (member, response)
    };
    let mut waiting = order.iter().copied();
    let mut running = FuturesUnordered::new();
    running.extend(waiting.next().map(&read_replica));
    let mut failures = Vec::new();
    // Declared after the reads, and so dropped before them.
    let mut hedges = Vec::new();
    loop {
        let more = waiting.len() > 0;
        let newest = order[order.len() - waiting.len() - 1];
        tokio::select! {
            biased;
            Some((member, response)) = running.next() => match response {
                Ok(data) => {
                    datanodes.exclude_list.remove_datanode(&member.uuid);
                    datanodes.hedge_budget.earn(range.length);
                    progress::record();
                    return Ok(data);
                }
                Err(failure) => {
                    record_failure(datanodes, range, member, &failure);
                    failures.push((member, failure));
                }
            },
            hedge = datanodes.hedge(newest, range, range.length, !hedges.is_empty()), if more => hedges.push(hedge),
            else => return Err(all_failed(&range.location, None, &failures)),
        }
        running.extend(waiting.next().map(&read_replica));
    }
}

/// Reads from one replica, through `file` if given and over the network otherwise. The range of a unit is in the
/// unit's offsets and within one cell, and the result is shorter if the block ends in that stripe.
pub(super) async fn read_replica(
    datanodes: &Datanodes,
    range: &BlockRange,
    member: &Member,
    file: Option<(&Arc<ReplicaFile>, &LocalFileCache)>,
) -> Result<Vec<Bytes>, Failure> {
    if let Some((file, local_files)) = file {
        let pending = start(datanodes, range, member, true);
        match collect(pending, (datanodes, range, member), Some(file)).await {
            Ok(data) => return Ok(data),
            Err(Failure::Error(error)) => {
                tracing::debug!(block = range.location.name(), %error, "short-circuit read failed");
                local_files.back_off(range, member.unit);
                if matches!(error, BlockError::Timeout { .. }) {
                    return Err(Failure::Error(error));
                }
            }
            // The network read below lets the datanode detect the corruption too.
            Err(Failure::Corrupt(reason)) => {
                tracing::warn!(
                    block = range.location.name(),
                    reason,
                    "short-circuit read failed verification: retrying over the network"
                );
                local_files.disable(range, member.unit);
            }
        }
    }
    collect(
        start(datanodes, range, member, false),
        (datanodes, range, member),
        None,
    )
    .await
}

fn start(
    datanodes: &Datanodes,
    range: &BlockRange,
    member: &Member,
    in_place: bool,
) -> PendingCall {
    let location = &range.location;
    let body = ReadBlockRequestProto {
        short_circuit: in_place.then_some(true),
        may_clip: Some(true),
        block_id: location.id_on(member, range.bcsid),
        offset: range.offset,
        length: Some(range.length),
        response_data_size: Some(MESSAGE_BYTES),
    };
    let request = Request {
        cmd_type: Type::ReadBlock.into(),
        container_id: location.container as i64,
        pipeline_id: Some(location.pipeline.clone()),
        encoded_token: Some(location.token.clone()),
        body: Some(Body::ReadBlock(body)),
        ..Default::default()
    };
    datanodes
        .streams
        .start(member, request, datanodes.config.read_timeout)
}

/// Receives messages until they cover the range. For a message without data, reads the data from `file`.
async fn collect(
    mut pending: PendingCall,
    (datanodes, range, member): (&Datanodes, &BlockRange, &Member),
    file: Option<&Arc<ReplicaFile>>,
) -> Result<Vec<Bytes>, Failure> {
    let mut end = range.offset + range.length;
    let mut at = range.offset;
    let mut data = Vec::new();
    while at < end {
        let response = pending.next_ok().await.map_err(Failure::Error)?;
        let Some(ResponseBody::ReadBlock(mut part)) = response.body else {
            return Err(protocol_failure(
                &pending,
                "missing response body for ReadBlock",
            ));
        };
        // A unit that lacks the whole stripe is stale, and must not pass for one with an empty cell.
        if let Some((scheme, unit)) = range.location.scheme.zip(member.unit)
            && range.offset / scheme.cell() < part.striped_length().div_ceil(scheme.stripe_bytes())
        {
            end = end.min(scheme.unit_length(unit, part.striped_length()));
            if end <= at {
                break;
            }
        }
        match (file, part.short_circuit_length) {
            (Some(file), Some(length)) => {
                let read = read_in_place(file, part, length);
                let timeout = datanodes.config.read_timeout;
                part = tokio::time::timeout(timeout, read).await.map_err(|_| {
                    protocol_failure(&pending, "read of the local block file timed out")
                })??;
            }
            _ => verify(&part)?,
        }
        let last = part.last();
        let bytes =
            clip(&part, at, end).ok_or_else(|| protocol_failure(&pending, "a gap in the data"))?;
        at += bytes.len() as u64;
        if !bytes.is_empty() {
            data.push(bytes);
        }
        if last && at < end {
            return Err(protocol_failure(
                &pending,
                &format!("the data ends at {at}, not {end}"),
            ));
        }
    }
    Ok(data)
}

/// Reads the range of a message from the block file, and verifies it.
async fn read_in_place(
    file: &Arc<ReplicaFile>,
    mut part: ReadBlockResponseProto,
    length: u64,
) -> Result<ReadBlockResponseProto, Failure> {
    let file = file.clone();
    let read = tokio::task::spawn_blocking(move || {
        let length = usize::try_from(length)
            .unwrap_or(usize::MAX)
            .min(MAX_IN_PLACE_BYTES);
        let read = file.read(part.offset, length);
        part.data = read.map_err(|error| Failure::Corrupt(error.to_string()))?;
        verify(&part)?;
        Ok(part)
    });
    let failed = |panic: tokio::task::JoinError| {
        Failure::Error(BlockError::unavailable(
            "client worker thread",
            panic.to_string(),
        ))
    };
    read.await.map_err(failed)?
}

/// Clips a message to `at..end` of the block. Returns `None` if it begins after `at`.
fn clip(part: &ReadBlockResponseProto, at: u64, end: u64) -> Option<Bytes> {
    let skip = usize::try_from(at.checked_sub(part.offset)?).ok()?;
    let length = part.data.len();
    let until = usize::try_from(end - part.offset).unwrap_or(usize::MAX);
    Some(part.data.slice(skip.min(length)..until.min(length)))
}

fn verify(part: &ReadBlockResponseProto) -> Result<(), Failure> {
    let checksum_data = &part.checksum_data;
    match checksum_data.r#type() {
        ChecksumType::Crc32c => {}
        // Another client implementation stored the data without checksums.
        ChecksumType::None => return Ok(()),
        other => {
            let what = format!(
                "checksums of type {}, which cannot be verified",
                other.as_str_name()
            );
            return Err(Failure::Error(BlockError::protocol("datanode", what)));
        }
    }
    let checksums =
        parse(checksum_data).ok_or_else(|| Failure::Corrupt("malformed checksums".into()))?;
    checksums
        .verify(&part.data)
        .map_err(|error| Failure::Corrupt(error.to_string()))
}

fn parse(checksum_data: &ChecksumData) -> Option<Checksums> {
    let crc = |bytes: &Bytes| Some(u32::from_be_bytes(bytes.as_ref().try_into().ok()?));
    Some(Checksums {
        bytes_per_checksum: checksum_data.bytes_per_checksum,
        crcs: checksum_data
            .checksums
            .iter()
            .map(crc)
            .collect::<Option<_>>()?,
    })
}

fn protocol_failure(pending: &PendingCall, what: &str) -> Failure {
    let from = format!("datanode {}", pending.address());
    Failure::Error(BlockError::protocol(from, what))
}

/// Logs a failure, and excludes an unreachable datanode.
pub(super) fn record_failure(
    datanodes: &Arc<Datanodes>,
    range: &BlockRange,
    member: &Member,
    failure: &Failure,
) {
    let block = range.location.name();
    match failure {
        Failure::Corrupt(reason) => {
            tracing::error!(block, node = %member.address, reason, "corrupt replica");
        }
        Failure::Error(error) => {
            tracing::debug!(block, node = %member.address, %error, "replica read failed");
            if matches!(
                error,
                BlockError::Unavailable { .. } | BlockError::Timeout { .. }
            ) {
                datanodes.exclude_datanode(member);
            }
        }
    }
}

/// Returns the error of a read that no member has served. `unit` is the wanted one of a striped block.
pub(super) fn all_failed(
    block: &LocatedBlock,
    unit: Option<UnitIndex>,
    failures: &[(&Member, Failure)],
) -> BlockError {
    for (_, failure) in failures {
        if let Failure::Error(error) = failure
            && (refusal(failure) == Some(Code::RangeTrimmed)
                || matches!(error, BlockError::Lost { .. }))
        {
            return error.clone();
        }
    }
    let may_be_intact = |member: &&Member| {
        !failures
            .iter()
            .any(|(it, failure)| it.uuid == member.uuid && proves_damage(failure))
    };
    let left = BTreeSet::from_iter(block.members.iter().filter(may_be_intact).map(|it| it.unit));
    let may_decode = block.scheme.is_some_and(|it| left.len() >= it.data());
    let describe =
        |(member, failure): &(&Member, Failure)| format!("{}: {failure}", member.address);
    let reason = Vec::from_iter(failures.iter().map(describe)).join("; ");
    match block.has_absent_holders || left.contains(&unit) || may_decode {
        true => BlockError::unavailable(format!("block {}", block.name()), reason),
        false => BlockError::Lost {
            block: block.name(),
            reason,
        },
    }
}

pub(super) fn refusal(failure: &Failure) -> Option<Code> {
    match failure {
        Failure::Error(BlockError::Datanode { result, .. }) => Some(*result),
        _ => None,
    }
}

/// Whether the datanode has shown that it has no intact copy. One that starts or stops cannot tell: it replays its log,
/// has no keys for block tokens yet, or has closed its disks. An I/O error can be a lack of descriptors. A missing
/// container can be on a disk that will return: SCM judges that, after the datanode's next report.
fn proves_damage(failure: &Failure) -> bool {
    match failure {
        Failure::Error(BlockError::Unavailable { .. } | BlockError::Timeout { .. }) => false,
        _ => !matches!(
            refusal(failure),
            Some(
                Code::LogNotReplayed
                    | Code::BlockTokenVerificationFailed
                    | Code::ContainerInternalError
                    | Code::CellNotGranted
                    | Code::IoException
                    | Code::ContainerNotFound
            )
        ),
    }
}
