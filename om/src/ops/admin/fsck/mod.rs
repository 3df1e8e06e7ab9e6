//! Fsck: the OM's answers to `ozone admin fsck` (docs/design/repair.md). Each is bounded, and no listing leaves state in the OM.

pub(crate) mod blocks;
pub mod extents;
mod page;
mod prefixes;
mod scope;

use ozone_proto::fsck::fsck_request::Query;
use ozone_proto::fsck::{FollowProgress, FsckRequest, FsckResponse, MAX_ITEMS};
use ozone_proto::namespace::JournalStep;

use crate::access::rights::Access;
use crate::error::{Result, refuse};
use crate::ops::operation::{LeaderOperation, Operation, RowBound, Serve, Targets, Verb};
use crate::replica::Replica;
use crate::state::content::{lost_files, move_log};
use crate::store::rows::Rows;

/// The local id in a token for a whole container.
const WHOLE_CONTAINER: u64 = 0;

impl Operation for FsckRequest {
    type Reply = FsckResponse;
    const VERB: Verb = Verb::leader(Access::Admin, RowBound::Limited);

    /// Names no bucket, so that mounts keep their delegations.
    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl LeaderOperation for FsckRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        let query = self.query.clone().ok_or_else(refuse::not_supported)?;
        let leader = ctx.leader.clone();
        if let Query::Following(request) = &query
            && leader
                .read_cached(|rows| move_log::is_following(rows))
                .await?
        {
            let step = JournalStep {
                requests_last: Some(request.is_last),
                ..Default::default()
            };
            ctx.proposer
                .propose_checked(move_log::command(step))
                .await?;
        }
        ctx.leader
            .read(move |store| answer(query, &store.view(), &leader))
            .await
    }
}

fn answer(query: Query, rows: &impl Rows, replica: &Replica) -> Result<FsckResponse> {
    let journal = move_log::state(rows)?;
    let mut reply = FsckResponse {
        cluster_id: replica.blocks.cluster_id().to_owned(),
        has_skipped_moves: move_log::has_skipped_moves(rows)?,
        following: journal.following.map(|it| FollowProgress {
            is_running: it.answered < it.requested,
            problem: it.problem,
        }),
        ..FsckResponse::default()
    };
    match query {
        Query::Extents(list) => {
            let (page, miscounts) = extents::list(list, rows, &replica.state.checkpoints)?;
            (reply.extents, reply.miscounts) = (Some(page), miscounts);
        }
        Query::Referenced(list) => {
            let (page, miscounts) = blocks::referenced(rows, &list)?;
            (reply.referenced, reply.miscounts) = (Some(page), miscounts);
        }
        Query::Freed(list) => reply.freed = Some(blocks::freed(rows, &list.after)?),
        Query::Uses(list) => {
            for block in bounded(list.blocks)? {
                reply.push_uses(blocks::use_of(rows, block)?);
            }
        }
        Query::Lost(_) => reply.lost = lost_files::list(rows)?,
        Query::Following(_) => {}
        Query::File(block) => reply.file = blocks::live_file(rows, block)?,
        Query::Tokens(list) => {
            let sign = |id| {
                replica
                    .blocks
                    .tokens
                    .read(id, WHOLE_CONTAINER, Vec::new(), None)
            };
            let tokens = bounded(list.containers)?.into_iter().map(sign);
            reply.tokens = tokens.collect::<Result<_>>()?;
        }
    }
    Ok(reply)
}

pub(super) fn bounded<T>(ids: Vec<T>) -> Result<Vec<T>> {
    if ids.len() > MAX_ITEMS {
        let message = format!("a query with {} ids: the limit is {MAX_ITEMS}", ids.len());
        return Err(refuse::invalid(message));
    }
    Ok(ids)
}
