//! PreviewRestore: runs the planner without a job. The client keeps the cursor.

use ozone_proto::restore::{PreviewRestoreRequest, PreviewRestoreResponse, RestoreJob};

use super::control::{owned_bucket, owner_of};
use super::job;
use super::plan::{self, scope};
use crate::access::rights::Access;
use crate::error::Result;
use crate::ops::operation::{
    ContentAccess, LeaderOperation, Operation, Rights, RowBound, Serve, Targets, Verb,
};
use crate::state::snapshots;
use crate::state::target::Target;

impl Operation for PreviewRestoreRequest {
    type Reply = PreviewRestoreResponse;
    const VERB: Verb = Verb {
        content: Some(ContentAccess::All),
        ..Verb::leader(Access::ByMessage, RowBound::Limited)
    };

    fn rights(&self) -> Rights<'_> {
        Rights {
            access: owner_of(&self.volume, &self.bucket),
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Bucket(&self.volume, &self.bucket));
    }
}

impl LeaderOperation for PreviewRestoreRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        let (request, principal) = (self.clone(), ctx.principal.clone());
        let (state, now) = (ctx.leader.state.clone(), ctx.leader.moment());
        let is_ordinary = ctx.is_ordinary;
        let page = ctx.leader.read(move |store| {
            let live = store.view();
            let bucket = owned_bucket(
                &live,
                principal.as_deref(),
                &request.volume,
                &request.bucket,
            )?;
            if let Some(principal) = principal {
                principal.check_all_keys(&live, &bucket, &["listbucket"])?;
            }
            let source =
                snapshots::find(&live, &request.volume, &request.bucket, &request.snapshot)?;
            let checkpoint = state.checkpoints.open(&source, &live)?;
            let options = RestoreJob {
                path: scope::resolve(&checkpoint, &live, &source, &request.path)?,
                cursor: request.cursor,
                is_ordinary,
                compares_path_alone: true,
                ..Default::default()
            };
            plan::preview(
                job::describe(&source, &bucket, options),
                &checkpoint,
                &live,
                now,
            )
        });
        page.await
    }
}
