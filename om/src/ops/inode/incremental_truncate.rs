//! Incremental truncation and hole punching. Before a request that removes a large part of an extent map, the leader
//! proposes steps that each touch a bounded number of rows. Other clients can see the intermediate states. A crash can
//! leave one behind, which is allowed because the request was not acknowledged.
//!
//! Steps destroy data, so they begin only after a trial apply has accepted the whole request. Each carries the
//! request's caller, session and fencing token, and apply checks these again.

use ozone_om_schema::FileId;
use ozone_proto::namespace::{ByteRange, CommitRequest, InodeRef, InodeRow, SetAttrRequest};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{CallContext, OmRequest};

use crate::error::Result;
use crate::leader::Leader;
use crate::ops::operation::Proposer;
use crate::ops::special;
use crate::state::content::file_map;
use crate::state::message::internal_request;
use crate::state::namespace;
use crate::store::rows::Rows;

/// Maximum number of extent rows that one step removes.
const MAX_ROWS: usize = 256;

/// The steps of one request.
pub(crate) struct Steps<'a> {
    request: &'a OmRequest,
    leader: &'a Leader,
    proposer: &'a dyn Proposer,
    /// The result of the trial by part, once a step was needed.
    accepted: Option<Vec<bool>>,
    /// The current part of a batch; 0 for other requests.
    part: usize,
}

/// Runs the steps that must precede the request. Stops at a refusal, which the request itself then reports.
pub(crate) async fn run_steps(
    request: &OmRequest,
    leader: &Leader,
    proposer: &dyn Proposer,
) -> Result<()> {
    let steps = &mut Steps {
        request,
        leader,
        proposer,
        accepted: None,
        part: 0,
    };
    match &request.body {
        Some(body) => special::run_steps(body, steps).await,
        None => Ok(()),
    }
}

/// Truncates the file incrementally until one command can do the rest.
pub(crate) async fn truncate(request: &SetAttrRequest, steps: &mut Steps<'_>) -> Result<()> {
    // Apply ignores the size of such a request.
    if request.accessed {
        return Ok(());
    }
    let leader = steps.leader;
    let (Some(size), Some(location)) = (request.size, &request.r#ref) else {
        return Ok(());
    };
    loop {
        let target = location.clone();
        let first = leader.read_cached(move |rows| match find_file(rows, &target) {
            Ok((file, row)) => file_map::next_truncate_step(rows, file, &row, size, MAX_ROWS),
            // The request itself is refused for the same reason.
            Err(refusal) if refusal.is_refusal() => Ok(None),
            Err(fault) => Err(fault),
        });
        let Some(first) = first.await? else {
            return Ok(());
        };
        let step = SetAttrRequest {
            r#ref: Some(location.clone()),
            size: Some(first),
            is_emptying: size == 0,
            locking_session: request.locking_session,
            fencing_token: request.fencing_token,
            ..Default::default()
        };
        let is_applied = steps.run(Body::SetAttr(step)).await?;
        if !is_applied {
            return Ok(());
        }
    }
}

/// Punches each hole incrementally until one command can do the rest.
pub(crate) async fn punch(request: &CommitRequest, steps: &mut Steps<'_>) -> Result<()> {
    let Some(location) = &request.r#ref else {
        return Ok(());
    };
    if !request.extents.is_empty() || request.expected_data_version.is_some() {
        return Ok(());
    }
    for hole in &request.holes {
        let (mut from, to) = (hole.offset, hole.offset.saturating_add(hole.length));
        while let Some(end) = next_hole_end(location, (from, to), steps.leader).await? {
            let hole = ByteRange {
                offset: from,
                length: end - from,
            };
            let step = CommitRequest {
                r#ref: Some(location.clone()),
                holes: vec![hole],
                session: request.session,
                fencing_token: request.fencing_token,
                ..Default::default()
            };
            if !steps.run(Body::Commit(step)).await? {
                return Ok(());
            }
            from = end;
        }
    }
    Ok(())
}

async fn next_hole_end(
    location: &InodeRef,
    hole: (u64, u64),
    leader: &Leader,
) -> Result<Option<u64>> {
    let target = location.clone();
    let end = leader.read_cached(move |rows| match find_file(rows, &target) {
        Ok((file, row)) => file_map::next_punch_step(rows, file, &row, hole, MAX_ROWS),
        Err(refusal) if refusal.is_refusal() => Ok(None),
        Err(fault) => Err(fault),
    });
    end.await
}

fn find_file(rows: &impl Rows, inode: &InodeRef) -> Result<(FileId, InodeRow)> {
    let dir = namespace::dir_of(inode.dir.as_ref())?;
    let row = namespace::find(rows, inode)?.row;
    Ok((FileId::of(dir, &row), row))
}

impl Steps<'_> {
    /// Advances to the next part of a batch.
    pub(crate) fn next_part(&mut self) {
        self.part += 1;
    }

    async fn is_accepted(&mut self) -> Result<bool> {
        if self.accepted.is_none() {
            let trial = self.proposer.would_accept(self.request.clone());
            self.accepted = Some(trial.await?);
        }
        Ok(self.accepted.as_ref().and_then(|all| all.get(self.part)) == Some(&true))
    }

    /// Applies one step. False if the current part or the step is refused.
    async fn run(&mut self, body: Body) -> Result<bool> {
        if !self.is_accepted().await? {
            return Ok(false);
        }
        // Clear the call id, so that the retry cache does not mistake the step for the request.
        let context = CallContext {
            call_id: None,
            ..self.request.context.clone().unwrap_or_default()
        };
        let step = OmRequest {
            context: Some(context),
            user_info: self.request.user_info.clone(),
            leader_context: self.request.leader_context,
            ..internal_request(body)
        };
        Ok(self.proposer.propose(step).await?.success())
    }
}
