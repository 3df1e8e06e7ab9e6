//! New blocks for the OM's own writes.
//!
//! Until files refer to such a block, it belongs to a dedicated session. A failed or interrupted attempt therefore leaks
//! nothing: the block is freed when the session is closed, or when the next leader expires it.

use std::sync::Arc;

use bytes::Bytes;
use ozone_blockio::{Datanodes, write_block};
use ozone_model::StoragePolicy;
use ozone_proto::namespace::{
    AllocateBlocksRequest, BlockLocation, BlockSource, CloseSessionRequest, OpenSessionRequest,
};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;

use crate::error::{OmError, Result};
use crate::ops::operation::Proposer;
use crate::request::runner::Runner;

pub(super) async fn open_session(runner: &Runner, purpose: &str) -> Result<u64> {
    let request = OpenSessionRequest {
        without_leases: true,
        resume: 0,
        description: format!("om: {purpose}"),
    };
    match runner.propose_checked(Body::OpenSession(request)).await? {
        Some(Reply::OpenSession(opened)) => Ok(opened.session),
        _ => Err(unexpected()),
    }
}

pub(super) async fn close_session(runner: &Runner, session: u64) -> Result<()> {
    let request = CloseSessionRequest {
        session,
        expired: false,
        resumable: None,
    };
    runner
        .propose_checked(Body::CloseSession(request))
        .await
        .map(drop)
}

/// Writes `data` to a new block of the session.
pub(super) async fn write(
    runner: &Runner,
    datanodes: &Arc<Datanodes>,
    session: u64,
    policy: StoragePolicy,
    data: Bytes,
) -> Result<BlockSource> {
    let location = allocate(runner, datanodes, session, policy, data.len() as u64).await?;
    Ok(write_block(datanodes, &location, data).await?)
}

/// Allocates a block of `size` bytes, away from the datanodes that have failed. With erasure coding, it is staged.
pub(super) async fn allocate(
    runner: &Runner,
    datanodes: &Datanodes,
    session: u64,
    policy: StoragePolicy,
    size: u64,
) -> Result<BlockLocation> {
    let (scm, excluded) = (&runner.leader.blocks, datanodes.exclude_list().list());
    let mut blocks = scm.allocate(1, (size, 0), policy, false, excluded).await?;
    let block = blocks.pop().ok_or_else(unexpected)?;
    open(runner, session, policy, false, &block).await?;
    Ok(block)
}

/// Gives the session a block that SCM has allocated with these parameters. No write may precede this.
pub(super) async fn open(
    runner: &Runner,
    session: u64,
    policy: StoragePolicy,
    striped: bool,
    block: &BlockLocation,
) -> Result<()> {
    let request = AllocateBlocksRequest {
        session,
        count: 1,
        striped,
        replication: Some(policy.into()),
        allocated: vec![block.clone()],
        ..Default::default()
    };
    runner
        .propose_checked(Body::AllocateBlocks(request))
        .await
        .map(drop)
}

pub(super) fn unexpected() -> OmError {
    OmError::Storage("unexpected reply type".into())
}
