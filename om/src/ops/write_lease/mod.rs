//! The growth and the recovery of files under hsync ([`crate::state::content::write_lease`]).

mod recover;
mod update;

use ozone_om_schema::FileId;
use ozone_proto::namespace::{Extent, LeaseStep, UpdateWriteLeaseRequest};
use ozone_proto::om::om_request::Body;

use crate::error::Result;
use crate::leader::Leader;
use crate::ops::operation::Proposer;
use crate::state::content::write_lease::WriteLease;

/// Takes the lengths of tails from the datanodes into the log. Calls may overlap, also for one file.
pub(crate) struct Tails<'a> {
    leader: &'a Leader,
    proposer: &'a dyn Proposer,
}

impl<'a> Tails<'a> {
    pub(crate) fn new(leader: &'a Leader, proposer: &'a dyn Proposer) -> Self {
        Self { leader, proposer }
    }

    /// Adds all acknowledged bytes to the file, without disturbing its writer. Returns whether any were missing.
    pub(crate) async fn recall(&self, lease: &WriteLease) -> Result<bool> {
        let Some(known) = &lease.row.tail else {
            return Ok(false);
        };
        let tail = self.leader.measure_tail(known, false).await?;
        let has_grown = tail.length > known.length;
        if tail != *known {
            self.update(lease.file, Some(tail), LeaseStep::Keep).await?;
        }
        Ok(has_grown)
    }

    /// Fences the writer at the OM and then at the datanodes, and closes the file. The first fence fixes the block of
    /// the tail, and the second its length.
    pub(crate) async fn recover(&self, file: FileId, accept_loss: bool) -> Result<()> {
        self.update(file, None, LeaseStep::Fence).await?;
        let found = self
            .leader
            .read_cached(move |rows| WriteLease::find(rows, file));
        let Some(lease) = found.await? else {
            return Ok(());
        };
        let mut tail = lease.row.tail;
        if let Some(tail) = &mut tail {
            *tail = match self.leader.measure_tail(tail, true).await {
                Err(error) if accept_loss => {
                    tracing::warn!(%error, inode = file.object.0, "closing a file without its pipeline");
                    self.leader.salvage_tail(tail).await?
                }
                measured => measured?,
            };
        }
        self.update(file, tail, LeaseStep::End).await
    }

    async fn update(&self, file: FileId, tail: Option<Extent>, step: LeaseStep) -> Result<()> {
        let body = Body::UpdateWriteLease(UpdateWriteLeaseRequest {
            bucket_id: file.bucket.0,
            object_id: file.object.0,
            tail,
            step: step.into(),
        });
        self.proposer.propose_checked(body).await.map(drop)
    }
}
