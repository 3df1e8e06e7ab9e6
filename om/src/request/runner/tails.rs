//! Commits the bytes that writers have hsynced, before a request reads their files (docs/adr/0034).

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ozone_common::metric;
use ozone_proto::ids::BucketId;
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;
use ozone_tables::WriteLeaseKey;

use super::Runner;
use crate::error::Result;
use crate::leader::leases::AccessGuard;
use crate::ops;
use crate::ops::operation::{ContentAccess, Kind, Operation, WriteOperation};
use crate::ops::write_lease::Tails;
use crate::request::read::on_view;
use crate::request::targets::write_leases;
use crate::state::content::write_lease::WriteLease;
use crate::state::principal::Principal;
use crate::store::View;
use crate::tables;

/// Files that a snapshot measures at a time.
const PAGE: usize = 256;
/// Assumption: a pipeline that has failed before, and is silent for this long, acknowledges no writes either.
const SILENT_TIMEOUT: Duration = Duration::from_millis(100);

impl Runner {
    pub(super) fn meets_write_leases(&self, guard: &AccessGuard<'_>) -> bool {
        guard
            .buckets()
            .iter()
            .any(|bucket| self.leader.write_lease_buckets.contains(*bucket))
    }

    /// While a pipeline is unavailable, a request for content fails. Others get the last known size, so that the file
    /// can still be listed and deleted.
    pub(super) async fn recall_tails(
        &self,
        body: &Body,
        principal: Option<Arc<Principal>>,
        guard: &AccessGuard<'_>,
    ) -> Result<()> {
        if body.snapshot_step().is_some() {
            for bucket in guard.buckets() {
                self.recall_bucket(BucketId(*bucket)).await?;
            }
            return Ok(());
        }
        let needs_content = match body.content_access() {
            None if ops::kind(body) != Kind::Read => return Ok(()),
            None => false,
            Some(ContentAccess::Revalidate(file)) => self
                .leader
                .open_files
                .may_have_open(guard.session(), file.object_id),
            Some(_) => true,
        };
        let request = Box::new(body.clone());
        let find = move |rows: &View<'_>| write_leases::of(&request, principal.as_deref(), rows);
        let leases = on_view(&self.leader, body.row_bound(), find).await?;
        self.recall_each(leases, needs_content).await
    }

    async fn recall_bucket(&self, bucket: BucketId) -> Result<()> {
        let mut after = None;
        loop {
            let keys = WriteLeaseKey::in_bucket(bucket).after(&after);
            let page = self
                .leader
                .read(move |rows| tables::WRITE_LEASE.scan(rows, &keys, PAGE))
                .await?;
            let Some((last, _)) = page.last() else {
                return Ok(());
            };
            after = Some(last.clone());
            self.recall_each(page.into_iter().map(WriteLease::from).collect(), true)
                .await?;
        }
    }

    async fn recall_each(&self, leases: Vec<WriteLease>, needs_content: bool) -> Result<()> {
        let recalls: Vec<_> = leases
            .iter()
            .map(|lease| self.recall_tail(lease, needs_content))
            .collect();
        join_all(recalls).await.into_iter().collect()
    }

    async fn recall_tail(&self, lease: &WriteLease, needs_content: bool) -> Result<()> {
        let tails = Tails::new(&self.leader, self);
        let give_up = async {
            self.leader.clock.sleep(SILENT_TIMEOUT).await;
            self.leader.silent_tails.contains(lease.file)
        };
        tokio::select! {
            biased;
            outcome = tails.recall(lease) => match outcome {
                Err(error) if error.status() == Status::Timeout && !needs_content => {}
                outcome => return outcome.map(drop),
            },
            true = give_up, if !needs_content => {}
        }
        metrics::counter!(metric::TIME_ASSUMPTION_BREACHES, "assumption" => "hsync_size")
            .increment(1);
        Ok(())
    }
}
