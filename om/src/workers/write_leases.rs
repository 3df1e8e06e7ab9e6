//! Follows the files under hsync: counts their growth, enforces quotas, and ends the leases that have no use any more.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_kv::Keys;
use ozone_macros::boxed_async;
use ozone_om_schema::WriteLeaseKey;
use ozone_proto::namespace::DirRef;
use tokio_util::sync::CancellationToken;

use crate::error::Result;
use crate::ops::write_lease::Tails;
use crate::request::runner::Runner;
use crate::state::content::write_lease::WriteLease;
use crate::state::usage::limits;
use crate::store::rows::Rows;
use crate::tables;

const INTERVAL: Duration = Duration::from_secs(2);
/// Leases in one round.
const PAGE: usize = 256;

/// Visits all write leases in turn.
pub(crate) struct WriteLeaseWatch {
    runner: Arc<Runner>,
    /// A file that has not grown for this long is closed.
    hard_limit: Duration,
    after: Option<WriteLeaseKey>,
}

#[boxed_async]
impl Worker for WriteLeaseWatch {
    fn name(&self) -> String {
        "write-leases".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        if !self.runner.leader.write_lease_buckets.is_empty() {
            gate.run_until_cancelled(self.round()).await.transpose()?;
        }
        Ok(Next::Tick(INTERVAL))
    }
}

impl WriteLeaseWatch {
    pub(crate) fn new(runner: Arc<Runner>, hard_limit: Duration) -> Self {
        Self {
            runner,
            hard_limit,
            after: None,
        }
    }

    async fn round(&mut self) -> Result<()> {
        let (leader, after) = (self.runner.leader.clone(), self.after.take());
        let page = self.runner.leader.read(move |rows| {
            if after.is_none() {
                leader.write_lease_buckets.prune(rows)?;
            }
            tables::WRITE_LEASE.scan(rows, &Keys::all().after(&after), PAGE)
        });
        let page = page.await?;
        self.after = page.get(PAGE - 1).map(|(key, _)| key.clone());
        let visits: Vec<_> = page
            .into_iter()
            .map(|found| self.visit(found.into()))
            .collect();
        // No backoff: one lost pipeline must not delay the other files further.
        if let Some(error) = join_all(visits).await.into_iter().find_map(Result::err) {
            tracing::warn!(%error, "cannot follow a file under hsync");
        }
        Ok(())
    }

    async fn visit(&self, lease: WriteLease) -> Result<()> {
        let (leader, wanted) = (&*self.runner.leader, lease.clone());
        let tails = Tails::new(leader, &*self.runner);
        let Some(dir) = leader
            .read_cached(move |rows| wanted.directory(rows))
            .await?
        else {
            return tails.recover(lease.file, true).await;
        };
        let cutoff = leader.cutoff(self.hard_limit).await?;
        let is_expired = cutoff.is_some_and(|oldest| lease.row.grown_ms <= oldest);
        if lease.row.fenced || (!tails.recall(&lease).await? && is_expired) {
            return tails.recover(lease.file, false).await;
        }
        if let Some(tail) = &lease.row.tail
            && leader
                .read_cached(move |rows| exceeds_quota(rows, &dir))
                .await?
        {
            // The writer then needs a new block, and the commit of that block checks the quota.
            leader.measure_tail(tail, true).await?;
        }
        Ok(())
    }
}

fn exceeds_quota(rows: &impl Rows, dir: &DirRef) -> Result<bool> {
    let mut quotas = limits::above(rows, dir)?.into_iter();
    Ok(quotas.any(|(quota, used, _)| quota.space.is_some_and(|limit| used.amount().space > limit)))
}
