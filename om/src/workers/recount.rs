//! Recounts buckets in the background, and proposes the corrections.

use std::sync::Arc;

use ozone_common::worker::{Next, WorkError, Worker};
use ozone_macros::boxed_async;
use ozone_proto::namespace::{CorrectUsageRequest, DirRef, OwnerUsage};
use ozone_proto::om::om_request::Body;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::error::{OmError, Result};
use crate::ops::operation::Proposer;
use crate::request::runner::Runner;
use crate::state::usage;
use crate::state::usage::recount::{compare, due_buckets};

/// Corrections in one command.
const PAGE: usize = 256;

/// Recounts the buckets that `ozone repair om quota` has marked, and those of an older layout.
pub(crate) struct Recount(pub(crate) Arc<Runner>);

#[boxed_async]
impl Worker for Recount {
    fn name(&self) -> String {
        "recount".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        let leader = &self.0.leader;
        // The scan must see the commands of earlier leaders.
        leader.tenure.read_barrier().await.map_err(OmError::from)?;
        let round = async {
            for root in leader.read(due_buckets).await? {
                recount(&self.0, root).await?;
            }
            leader.recount_due.notified().await;
            Ok::<_, OmError>(())
        };
        gate.run_until_cancelled(round).await.transpose()?;
        Ok(Next::Now)
    }
}

async fn recount(runner: &Runner, root: DirRef) -> Result<()> {
    let (sender, mut receiver) = mpsc::channel(PAGE);
    let comparing = runner.leader.read(move |store| {
        let abandoned = || OmError::NotLeader { leader: None };
        let go_on = || (!sender.is_closed()).then_some(()).ok_or_else(abandoned);
        compare(&store.view(), &root, &mut |correction| match correction {
            Some(correction) => sender.blocking_send(correction).map_err(|_| abandoned()),
            None => go_on(),
        })?;
        usage::owners::compare(&store.view(), &root, &go_on)
    });
    let correct = async |corrections, owners: &[OwnerUsage], corrected| {
        let request = CorrectUsageRequest {
            root: Some(root),
            corrections,
            owners: owners.to_vec(),
            corrected,
        };
        runner
            .propose_checked(Body::CorrectUsage(request))
            .await
            .map(drop)
    };
    let correcting = async {
        let (mut count, mut page) = (0, Vec::new());
        while receiver.recv_many(&mut page, PAGE).await > 0 {
            count += page.len() as u64;
            correct(std::mem::take(&mut page), &[], None).await?;
        }
        Ok(count)
    };
    let (owners, corrected) = tokio::try_join!(comparing, correcting)?;
    for page in owners.chunks(PAGE) {
        correct(Vec::new(), page, None).await?;
    }
    tracing::info!(bucket = root.bucket_id, corrected, "recounted a bucket");
    correct(Vec::new(), &[], Some(corrected)).await
}
