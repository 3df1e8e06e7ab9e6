//! `ozone debug`: shows how data is stored. The output follows Apache Ozone.

use std::collections::HashSet;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use futures::future::LocalBoxFuture;
use ozone_client::Client;
use ozone_client::proto::extent::Source;
use ozone_client::proto::{BlockLocation, GetExtentsRequest, InodeRef};
use ozone_client::wire::hdds::DatanodeDetailsProto;
use ozone_client::wire::hdds::datanode::{ChunkInfo, GetBlockResponseProto};
use ozone_config::Config;
use ozone_telemetry::request;
use serde_json::{Value, json};

use crate::error::Result;
use crate::output::{exit, print_json, print_stderr};
use crate::shell::Shell;

/// Extents in one request.
const EXTENT_PAGE: u32 = 1000;

/// The arguments of `ozone debug`.
#[derive(Debug, Clone, Args)]
pub struct DebugArgs {
    #[command(subcommand)]
    subject: Subject,
}

#[derive(Debug, Clone, Subcommand)]
enum Subject {
    /// Inspects the replicas of keys
    #[command(subcommand)]
    Replicas(Replicas),
}

#[derive(Debug, Clone, Subcommand)]
enum Replicas {
    /// Prints the blocks of a key, with the file, chunks and checksums on each datanode
    ChunkInfo {
        /// The key, as /VOLUME/BUCKET/KEY
        uri: String,
    },
}

/// Runs the command. The exit codes are those of `ozone sh`.
pub fn run_debug(args: DebugArgs, config: &Config) -> LocalBoxFuture<'_, ExitCode> {
    let Subject::Replicas(Replicas::ChunkInfo { uri }) = args.subject;
    Box::pin(async move { exit(request::begin("debug", chunk_info(&uri, config)).await) })
}

async fn chunk_info(uri: &str, config: &Config) -> Result<()> {
    let shell = Shell::new(config);
    let address = shell.address(uri).await?;
    let key = address.key()?;
    let client = shell.client(&address).await?.clone();
    let inode = client
        .objects()
        .key_info(key)
        .await?
        .inode
        .and_then(|inode| inode.r#ref);
    let mut blocks = Vec::new();
    for location in locations(&client, inode.unwrap_or_default()).await? {
        blocks.push(replicas_json(&client, &location).await);
    }
    if blocks.is_empty() {
        print_stderr("No key locations found: the key is empty, or the OM stores its content.");
        return Ok(());
    }
    print_json(&json!({
        "volumeName": key.volume,
        "bucketName": key.bucket,
        "name": key.key,
        "keyLocations": blocks,
    }))
    .await
}

/// Returns each block of the file once, in the order of its first extent.
async fn locations(client: &Client, inode: InodeRef) -> Result<Vec<BlockLocation>> {
    let (mut all, mut seen, mut offset) = (Vec::new(), HashSet::new(), 0);
    loop {
        let request = GetExtentsRequest {
            r#ref: Some(inode.clone()),
            offset,
            length: u64::MAX - offset,
            limit: EXTENT_PAGE,
            // The OM's cache may still name the holders from before a move.
            fresh_locations: true,
            ..Default::default()
        };
        let page = client.namespace().extents(request).await?;
        for extent in &page.extents {
            offset = extent.file_offset + extent.length;
            if let Some(Source::Block(block)) = &extent.source
                && seen.insert((block.container, block.local))
            {
                let is_it = |it: &&BlockLocation| {
                    (it.container, it.local) == (block.container, block.local)
                };
                all.extend(page.locations.iter().find(is_it).cloned());
            }
        }
        if !page.more || page.extents.is_empty() {
            return Ok(all);
        }
    }
}

/// As in Ozone, reports a replica that cannot be read on stderr, and continues.
async fn replicas_json(client: &Client, location: &BlockLocation) -> Vec<Value> {
    let name = format!("{}:{}", location.container, location.local);
    let replicas = client
        .data()
        .block_replicas(location)
        .await
        .unwrap_or_else(|error| {
            print_stderr(&format!("Error getting block {name}: {error}"));
            Vec::new()
        });
    let mut found = Vec::new();
    for replica in replicas {
        match &replica.block {
            Ok(block) => found.push(replica_json(&replica.datanode, block)),
            Err(error) => print_stderr(&format!(
                "Error getting block {name} from datanode {}: {error}",
                replica.datanode.host_name
            )),
        }
    }
    found
}

fn replica_json(node: &DatanodeDetailsProto, block: &GetBlockResponseProto) -> Value {
    let (data, id) = (&block.block_data, &block.block_data.block_id);
    json!({
        "datanode": { "hostname": node.host_name, "ip": node.ip_address, "uuid": node.uuid_text() },
        "file": block.file(),
        "blockData": {
            "blockID": {
                "containerID": id.container_id,
                "localID": id.local_id,
                "blockCommitSequenceId": id.block_commit_sequence_id(),
            },
            "size": data.size(),
            "chunks": data.chunks.iter().map(chunk_json).collect::<Value>(),
        },
    })
}

fn chunk_json(chunk: &ChunkInfo) -> Value {
    let sums = &chunk.checksum_data;
    json!({
        "offset": chunk.offset,
        "len": chunk.len,
        "checksums": sums.checksums.iter().map(hex::encode).collect::<Value>(),
        "checksumType": sums.r#type().as_str_name(),
        "bytesPerChecksum": sums.bytes_per_checksum,
    })
}
