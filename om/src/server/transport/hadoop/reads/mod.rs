//! Opens files for reading. The client concatenates whole blocks, so it gets virtual blocks instead of extents (docs/design/data-path.md).

mod hosts;
mod locations;
mod service;

use std::ops::Range;
use std::sync::Arc;

use ozone_blockio::extents::end_of;
use ozone_hadoop::om::LookupFileResponse;
use ozone_proto::address::CLIENT_PORT;
use ozone_proto::hdds::{ReplicationFactor, ReplicationType};
use ozone_proto::namespace::{GetExtentsResponse, InodeRow};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{
    GetKeyInfoResponse, KeyArgs, KeyInfo, KeyLocation, LookupKeyResponse, ReadKeyRequest, Status,
};
use ozone_proto::virtual_block::{MapPage, VirtualBlock};
use ozone_security::settings::local_hostname;
use prost::Message;

use self::hosts::Hosts;
pub(super) use self::locations::add_hosts;
use self::locations::{MAX_BLOCKS, block_ranges, location, set_locations};
pub(crate) use self::service::MapService;
use super::call::{Call, reply_of};
use crate::error::{OmError, Result};
use crate::replica::Replica;
use crate::replica::virtual_blocks::{block_id, containers, page_of};
use crate::state::namespace;
use crate::state::reads::key_info;
use crate::state::snapshots;

/// Bounds the checksums of one block, which travel in one message.
const MAX_FILE_BYTES: u64 = MAX_BLOCKS * (4 << 30);
/// The largest map in a token, which the client sends with each read.
const MAP_BYTES: usize = 2 << 10;
/// The same for a block that takes a single read. An inline file fits.
const SHORT_BLOCK_MAP_BYTES: usize = 20 << 10;
const SHORT_BLOCK_BYTES: u64 = 64 << 10;

pub(super) async fn get_key_info(call: &Call<'_>, args: KeyArgs) -> Result<GetKeyInfoResponse> {
    Ok(GetKeyInfoResponse {
        key_info: Some(Box::pin(open_key(call, args)).await?),
        ..Default::default()
    })
}

pub(super) async fn lookup_key(call: &Call<'_>, args: KeyArgs) -> Result<LookupKeyResponse> {
    Ok(LookupKeyResponse {
        key_info: Some(Box::pin(open_key(call, args)).await?),
        ..Default::default()
    })
}

/// Returns a directory, or a file with its locations and tokens.
async fn open_key(call: &Call<'_>, args: KeyArgs) -> Result<KeyInfo> {
    if snapshots::reads::split(&args.key_name)
        .map_or(&*args.key_name, |(_, key)| key)
        .is_empty()
    {
        return Err(not_a_file(&format!(
            "{}/{}",
            args.bucket_name, args.key_name
        )));
    }
    let (is_refresh, is_head) = (args.force_update_container_cache_from_scm(), args.head_op());
    let reply = call
        .read(Body::ReadKey(ReadKeyRequest { key_args: args }))
        .await?;
    let found = reply_of!(reply, ReadKey)?;
    let mut key = found.key_info.unwrap_or_default();
    let row = key
        .inode
        .take()
        .and_then(|inode| inode.row)
        .unwrap_or_default();
    let locations = match found.map {
        Some(map) if !is_head => locate(call, &row, map, is_refresh).await?,
        // A job may be set to skip missing files, so this is not `FileNotFoundException`.
        None if namespace::is_special(&row) && !is_head => {
            let message = format!(
                "{} is a symbolic link or a special file, which Hadoop's client cannot read: exclude it, or use a mount",
                key.key_name
            );
            return Err(OmError::refused(Status::NotSupportedOperation, message));
        }
        _ => Vec::new(),
    };
    (key.is_file, key.data_size) = (Some(!namespace::is_dir(&row)), key_info::listed_size(&row));
    set_locations(&mut key, locations);
    hide_scheme(&mut key);
    Ok(key)
}

/// Shows an erasure-coded key as replicated. Otherwise the client would read or write units itself, and refuse `hsync`.
pub(super) fn hide_scheme(key: &mut KeyInfo) {
    if key.ec_replication_config.take().is_some() {
        key.set_type(ReplicationType::Ratis);
        key.set_factor(ReplicationFactor::Three);
    }
}

/// Like [`lookup_key`], but refuses a directory.
pub(super) async fn lookup_file(call: &Call<'_>, args: KeyArgs) -> Result<LookupFileResponse> {
    let key = Box::pin(open_key(call, args)).await?;
    if !key.is_file() {
        return Err(not_a_file(&key.key_name));
    }
    Ok(LookupFileResponse {
        key_info: Some(key),
    })
}

fn not_a_file(path: &str) -> OmError {
    OmError::refused(Status::NotAFile, format!("{path} is a directory"))
}

/// `map` has the first extents of the file. `is_refresh`: a read has failed.
async fn locate(
    call: &Call<'_>,
    row: &InodeRow,
    map: GetExtentsResponse,
    is_refresh: bool,
) -> Result<Vec<KeyLocation>> {
    let (replica, file) = (call.replica(), map.inode.and_then(|inode| inode.r#ref));
    let is_gdpr = file
        .as_ref()
        .and_then(|file| file.dir)
        .is_some_and(|dir| dir.bucket().is_gdpr());
    if is_gdpr || row.size > MAX_FILE_BYTES {
        let message = format!(
            "this client cannot read files in GDPR buckets or of over {} TiB: use HttpFS, S3 or a mount",
            MAX_FILE_BYTES >> 40
        );
        return Err(OmError::refused(Status::NotSupportedOperation, message));
    }
    let known_end = map
        .extents
        .last()
        .filter(|_| map.more)
        .map_or(row.size, end_of);
    let mut hosts = Hosts::new(
        replica
            .blocks
            .best_pipelines(containers(&map.extents), is_refresh)
            .await?,
        call.address(),
    );
    let ranges = block_ranges(row.size, MAX_BLOCKS);
    let pages: Vec<_> = ranges
        .iter()
        .map(|range| page_of(&map.extents, range.clone()))
        .collect();
    if !pages.iter().all(|page| hosts.hold(&page.extents)) {
        hosts.add_spares(
            &replica.blocks.any_datanodes(is_refresh).await?,
            row.object_id,
        );
    }
    hosts.probe(&replica.blocks).await;
    hosts.locate_client(&replica.blocks).await;
    let (oms, nonce) = (om_addresses(replica), replica.rng.u64());
    let origin = call.origin(file.as_ref().and_then(|it| it.dir));
    let sign = |(range, page): (Range<u64>, MapPage)| {
        let (id, length) = (
            block_id(row, row.data_version, &range),
            range.end - range.start,
        );
        let pipeline = hosts.pipeline(&page.extents, id.local.0);
        let first = pipeline.members.first().filter(|_| !is_refresh);
        let mut block = VirtualBlock {
            file: file.clone(),
            data_version: row.data_version,
            offset: range.start,
            length,
            map: None,
            is_encrypted: row.encryption.is_some()
                || page.extents.iter().any(|it| it.secret().is_some()),
            oms: oms.clone(),
            first_datanode: first
                .and_then(|it| it.address(CLIENT_PORT))
                .unwrap_or_default(),
        };
        let limit = if length <= SHORT_BLOCK_BYTES {
            SHORT_BLOCK_MAP_BYTES
        } else {
            MAP_BYTES
        };
        if range.end <= known_end && page.encoded_len() <= limit {
            block.map = Some(page);
        } else if range.end <= known_end {
            let weight = page.weight();
            replica.opened_maps.insert(id, Arc::new(page), weight);
        }
        let token = replica
            .blocks
            .tokens
            .read_virtual(id, block, nonce, &origin, call.began_ms)?;
        Ok(KeyLocation {
            token: Some(token.to_proto()),
            ..location(id, length, pipeline)
        })
    };
    ranges.into_iter().zip(pages).map(sign).collect()
}

/// Returns the client addresses of the OMs, the leader first.
fn om_addresses(replica: &Replica) -> Vec<String> {
    let (mut members, leader) = (replica.group.members(), replica.group.leader());
    members.sort_by_key(|member| leader.as_ref().is_none_or(|leader| leader.id != member.id));
    let reachable = |address: String| match address.parse::<std::net::SocketAddr>() {
        Ok(bound) if bound.ip().is_unspecified() => {
            format!("{}:{}", local_hostname(), bound.port())
        }
        _ => address,
    };
    members
        .into_iter()
        .map(|member| reachable(member.info.client_address))
        .collect()
}
