//! Carries out the [`assignment`] of a new redundancy to the files of a bucket.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::worker::{Next, WorkError, Worker};
use ozone_kv::Keys;
use ozone_macros::boxed_async;
use ozone_proto::namespace::{AssignmentStep, DirRef, SettleCompactionRequest};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::error::{OmError, Result};
use crate::ops::operation::Proposer;
use crate::request::runner::Runner;
use crate::state::assignment;
use crate::tables;
use crate::workers::own_block::unexpected;

/// Files in one command, and buckets in one round.
const PAGE: usize = 256;
/// Interval between looks for a changed bucket.
const INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Assigner(pub(crate) Arc<Runner>);

#[boxed_async]
impl Worker for Assigner {
    fn name(&self) -> String {
        "redundancy-assignment".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        let due = self
            .0
            .leader
            .read_cached(|rows| tables::ASSIGNMENT.scan(rows, &Keys::all(), PAGE))
            .await?;
        if due.is_empty() {
            return Ok(Next::Tick(INTERVAL));
        }
        for (_, row) in due {
            gate.run_until_cancelled(self.pass(row.root.unwrap_or_default()))
                .await
                .transpose()?;
        }
        Ok(Next::Now)
    }
}

impl Assigner {
    async fn pass(&self, root: DirRef) -> Result<()> {
        let (sender, mut receiver) = mpsc::channel(PAGE);
        let scanning = self.0.leader.read(move |store| {
            assignment::scan(&store.view(), &root, &mut |file| {
                let is_awaited = match file {
                    Some(file) => sender.blocking_send(file).is_ok(),
                    None => !sender.is_closed(),
                };
                is_awaited
                    .then_some(())
                    .ok_or(OmError::NotLeader { leader: None })
            })
        });
        let mut step = AssignmentStep {
            bucket_id: root.bucket_id,
            ..Default::default()
        };
        let assigning = async {
            while receiver.recv_many(&mut step.files, PAGE).await > 0 {
                while !step.files.is_empty() {
                    let assigned = self.propose(step.clone()).await?;
                    step.files.drain(..assigned);
                }
            }
            Ok::<_, OmError>(())
        };
        let (complete, ()) = tokio::try_join!(scanning, assigning)?;
        step.completes = complete.unwrap_or(0);
        self.propose(step).await.map(drop)
    }

    /// Returns the number of files that the command has taken.
    async fn propose(&self, step: AssignmentStep) -> Result<usize> {
        let request = SettleCompactionRequest {
            assignment: Some(step),
            ..Default::default()
        };
        match self
            .0
            .propose_checked(Body::SettleCompaction(request))
            .await?
        {
            Some(Reply::SettleCompaction(reply)) => Ok(reply.assigned as usize),
            _ => Err(unexpected()),
        }
    }
}
