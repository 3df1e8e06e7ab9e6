//! MeasureSnapshot: one page of the space that the deletion of a snapshot would free.

use std::sync::atomic::Ordering;

use ozone_proto::namespace::{MeasureSnapshotRequest, MeasureSnapshotResponse};
use ozone_proto::om::Status;

use crate::access::rights::{Access, Right};
use crate::error::Result;
use crate::ops::operation::{LeaderOperation, Operation, Rights, RowBound, Serve, Targets, Verb};
use crate::state::snapshots::{self, freed_space};
use crate::state::target::Target;
use crate::store::View;

impl Operation for MeasureSnapshotRequest {
    type Reply = MeasureSnapshotResponse;
    const VERB: Verb = Verb::leader(Access::ByMessage, RowBound::Limited);

    fn rights(&self) -> Rights<'_> {
        Rights {
            // Each listing asks, so a refusal would look like an attack in the audit log. Only owners get figures.
            access: Access::Right(if self.immediate {
                Right::Name
            } else {
                Right::Own
            }),
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        // The first page recalls the deletions that mounts have buffered.
        targets.add(match self.cursor.is_empty() && !self.immediate {
            true => Target::Bucket(&self.volume, &self.bucket),
            false => Target::BucketMetadata(&self.volume, &self.bucket),
        });
    }
}

impl LeaderOperation for MeasureSnapshotRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        let (request, state) = (self.clone(), ctx.leader.state.clone());
        let read = move |live: &View<'_>| {
            let row = snapshots::find(live, &request.volume, &request.bucket, &request.name)?;
            freed_space::page(
                live,
                &state.checkpoints,
                &row,
                &request.cursor,
                !request.immediate,
            )
        };
        let for_owners = Self {
            immediate: false,
            ..self.clone()
        };
        let page = match Box::pin(ctx.read_checked(for_owners, read)).await {
            Err(error) if self.immediate && error.status() == Status::PermissionDenied => {
                MeasureSnapshotResponse::default()
            }
            page => page?,
        };
        if !page.next.is_empty() && page.next == self.cursor {
            ctx.leader.purge_due.store(true, Ordering::Relaxed);
        }
        Ok(page)
    }
}
