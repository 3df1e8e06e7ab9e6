//! New blocks for the OM's own writes.
//!
//! Until files refer to such a block, it belongs to a dedicated session. A failed or interrupted attempt therefore leaks
//! nothing: the block is freed when the session is closed, or when the next leader expires it.

use ozone_blockio::Datanodes;
use ozone_model::Redundancy;
use ozone_proto::namespace::{
    AllocateBlocksRequest, BlockLocation, CloseSessionRequest, OpenSessionRequest,
};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;

use crate::error::{OmError, Result};
use crate::ops::operation::Proposer;
use crate::ops::session::allocate_blocks;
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

/// Allocates a block of `size` bytes, away from the datanodes that have failed. With erasure coding, it is staged
/// unless `striped`.
pub(super) async fn allocate(
    runner: &Runner,
    datanodes: &Datanodes,
    session: u64,
    redundancy: Redundancy,
    striped: bool,
    size: u64,
) -> Result<BlockLocation> {
    let mut request = AllocateBlocksRequest {
        session,
        count: 1,
        striped,
        size,
        replication: Some(redundancy.into()),
        exclude: datanodes.exclude_list().list(),
        ..Default::default()
    };
    allocate_blocks::prepare(&mut request, &runner.leader).await?;
    match runner
        .propose_checked(Body::AllocateBlocks(request))
        .await?
    {
        Some(Reply::AllocateBlocks(mut response)) => response.blocks.pop().ok_or_else(unexpected),
        _ => Err(unexpected()),
    }
}

pub(super) fn unexpected() -> OmError {
    OmError::Storage("unexpected reply type".into())
}
