//! Commits the bytes that writers have hsynced, before a request reads their files (docs/adr/0034).

use std::sync::Arc;

use futures::future::join_all;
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

impl Runner {
    pub(super) fn meets_write_leases(&self, guard: &AccessGuard<'_>) -> bool {
        guard
            .buckets()
            .iter()
            .any(|bucket| self.leader.leased_buckets.contains(*bucket))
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
        match self.recall_each(leases).await {
            Err(error) if error.status() == Status::Timeout && !needs_content => Ok(()),
            outcome => outcome,
        }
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
            self.recall_each(page.into_iter().map(WriteLease::from).collect())
                .await?;
        }
    }

    async fn recall_each(&self, leases: Vec<WriteLease>) -> Result<()> {
        let tails = Tails::new(&self.leader, self);
        let recalled = join_all(leases.iter().map(|lease| tails.recall(lease))).await;
        recalled
            .into_iter()
            .try_for_each(|outcome| outcome.map(drop))
    }
}
