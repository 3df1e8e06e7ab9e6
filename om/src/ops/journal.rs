//! ReadJournal: one page of the [entries that the caller may see](crate::access::journal), or a wait for the next.

use std::time::Duration;

use ozone_proto::ids::BucketId;
use ozone_proto::journal::{JournalPosition, ReadJournalRequest, ReadJournalResponse};

use crate::access;
use crate::access::rights::{Access, Mounts, Right};
use crate::error::Result;
use crate::ops::operation::{
    ContentAccess, LeaderOperation, Operation, Plan, RowBound, Serve, Targets, Verb,
};
use crate::replica::Replica;
use crate::replica::members::check_layout;
use crate::state::journal;
use crate::state::target::Target;
use crate::store::layout_version::Feature;

/// Deadline of a wait. Below that of a client's attempt.
const MAX_WAIT: Duration = Duration::from_secs(15);
/// Pacing: the least time between two looks of a waiting reader, however many commands are applied.
const PACE: Duration = Duration::from_millis(50);

impl Operation for ReadJournalRequest {
    type Reply = ReadJournalResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::All,
        is_cancellable: true,
        ..Verb::leader(Access::Right(Right::List), RowBound::Limited)
    };

    /// `serve` checks the rights, because the directories of the path may be gone. A recall is that of a listing.
    fn targets(&self, targets: &mut Targets<'_>) {
        match self.recalls {
            true => {
                let prefix = String::from_utf8_lossy(&self.path);
                targets.add(Target::Key(&self.volume, &self.bucket, &prefix));
            }
            false => targets.name(Target::BucketMetadata(&self.volume, &self.bucket)),
        }
    }

    fn plan(&self) -> Plan {
        Plan {
            content: self.recalls.then_some(ContentAccess::Sizes),
            ..Self::VERB.plan()
        }
    }
}

impl LeaderOperation for ReadJournalRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        check_layout(ctx.leader.common_layout(), Feature::Journal.layout())?;
        let mut reply = page(self.clone(), ctx).await?;
        // No mount gets a delegation while a request that recalls is running.
        if self.wait_ms == 0
            || self.tree.is_some()
            || self.from_now
            || self.recalls
            || has_news(&reply)
        {
            return Ok(reply);
        }
        let wait = Duration::from_millis(self.wait_ms.into()).min(MAX_WAIT);
        let mut deadline = ctx.leader.clock.sleep(wait);
        loop {
            let (bucket, end) = (BucketId(reply.bucket_id), reply.next.unwrap_or_default());
            tokio::select! {
                biased;
                () = &mut deadline => return Ok(reply),
                () = ctx.leader.stopping.cancelled() => return Ok(reply),
                changed = changed(ctx.leader, bucket, end) => changed?,
            }
            let rest = Self {
                after: reply.next,
                bucket_id: reply.bucket_id,
                ..self.clone()
            };
            let found = page(rest, ctx).await?;
            if has_news(&found) {
                // The caller's key, groups and policies are from before the wait, so only its next request gets the news.
                reply.is_at_end = false;
                return Ok(reply);
            }
            reply = found;
        }
    }
}

fn has_news(reply: &ReadJournalResponse) -> bool {
    !reply.entries.is_empty() || reply.has_gap || !reply.is_at_end
}

async fn page(request: ReadJournalRequest, ctx: &Serve<'_>) -> Result<ReadJournalResponse> {
    let principal = ctx.principal.clone();
    let found = ctx
        .leader
        .scan(move |store| access::journal::read(&store.view(), principal.as_deref(), &request));
    Box::pin(found).await
}

/// Completes when the journal of `bucket` no longer ends at `end`. Takes no thread and no turn meanwhile.
pub(crate) async fn changed(
    replica: &Replica,
    bucket: BucketId,
    end: JournalPosition,
) -> Result<()> {
    let mut written = replica.state.watch_writes();
    loop {
        replica.clock.sleep(PACE).await;
        written.mark_unchanged();
        if replica
            .read_cached(move |rows| journal::end(rows, bucket))
            .await?
            != end
        {
            return Ok(());
        }
        // The replica holds the sender.
        let _ = written.changed().await;
    }
}
