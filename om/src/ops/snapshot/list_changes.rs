//! ListChanges: one page of the [entries that differ](crate::state::snapshots::changes) between two snapshots.

use ozone_proto::namespace::{ListChangesRequest, ListChangesResponse};

use crate::access::rights::{Access, Right};
use crate::error::Result;
use crate::ops::operation::{LeaderOperation, Operation, RowBound, Serve, Targets, Verb};
use crate::state::reads::inode::without_map;
use crate::state::snapshots::changes::Comparison;
use crate::state::snapshots::changes::versions::History;
use crate::state::target::Target;
use crate::state::{namespace, snapshots};
use crate::store::View;
use crate::store::checkpoints::Checkpoints;
use crate::store::rows::Rows;

/// Maximum number of changes in one reply.
const MAX_PAGE: usize = 2000;

impl Operation for ListChangesRequest {
    type Reply = ListChangesResponse;
    const VERB: Verb = Verb::leader(Access::Right(Right::Own), RowBound::Limited);

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::BucketMetadata(&self.volume, &self.bucket));
    }
}

impl LeaderOperation for ListChangesRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        let (request, state) = (self.clone(), ctx.leader.state.clone());
        let read = move |live: &View<'_>| list(&request, live, &state.checkpoints);
        Box::pin(ctx.read_checked(self.clone(), read)).await
    }
}

fn list(
    request: &ListChangesRequest,
    live: &impl Rows,
    checkpoints: &Checkpoints,
) -> Result<ListChangesResponse> {
    let (volume, bucket) = (&request.volume, &request.bucket);
    let open = |name: &str| checkpoints.open(&snapshots::find(live, volume, bucket, name)?, live);
    let from = Some(request.from.as_str()).filter(|name| !name.is_empty());
    let (from, to) = (from.map(open).transpose()?, open(&request.to)?);
    let comparison = Comparison {
        log: live,
        from: from.as_ref().map(|from| from as &dyn Rows),
        to: &to,
        root: namespace::root_of(live, volume, bucket)?,
        lists_removed_trees: true,
    };
    let limit = match request.limit as usize {
        0 => MAX_PAGE,
        requested => requested.min(MAX_PAGE),
    };
    let logs_versions =
        |name: &str| snapshots::find(live, volume, bucket, name).map(|it| it.logs_versions);
    let history = History {
        of: comparison,
        versions: request.versions,
        adds_versions: request.adds_versions,
        adds_locks: request.adds_locks,
        is_logged: from.is_some() && logs_versions(&request.from)? && logs_versions(&request.to)?,
    };
    let mut page = history.page(&request.cursor, limit)?;
    for change in &mut page.changes {
        for entry in change.old.iter_mut().chain(&mut change.new) {
            entry.row = entry.row.take().map(without_map);
        }
    }
    Ok(ListChangesResponse {
        changes: page.changes,
        next: page.next.unwrap_or_default().into(),
    })
}
