//! Commits the bytes that writers have hsynced, before a request reads their files (docs/design/data-path.md).

use futures::future::join_all;
use ozone_om_schema::WriteLeaseKey;
use ozone_proto::ids::BucketId;

use super::Runner;
use crate::error::Result;
use crate::leader::grants::AccessGuard;
use crate::ops::operation::{Kind, RowBound};
use crate::ops::special;
use crate::ops::write_lease::Tails;
use crate::request::call::Call;
use crate::request::read::on_view;
use crate::request::targets::write_leases;
use crate::state::content::write_lease::WriteLease;
use crate::store::View;
use crate::tables;

/// Files that a snapshot measures at a time.
const PAGE: usize = 256;

impl Runner {
    pub(super) fn meets_write_leases(&self, guard: &AccessGuard<'_>) -> bool {
        guard
            .buckets()
            .iter()
            .any(|bucket| self.leader.write_lease_buckets.contains(*bucket))
    }

    /// Fails with `TIMEOUT` while a pipeline is unavailable, because the last known size may lack acknowledged bytes.
    pub(super) async fn recall_tails(
        &self,
        call: &Call<'_>,
        guard: &AccessGuard<'_>,
    ) -> Result<()> {
        if special::snapshot_step(call.body).is_some() {
            for bucket in guard.buckets() {
                self.recall_bucket(BucketId(*bucket)).await?;
            }
            return Ok(());
        }
        if call.plan.content.is_none() && call.verb.kind != Kind::Read {
            return Ok(());
        }
        let (request, principal) = (Box::new(call.body.clone()), call.principal.clone());
        let find = move |rows: &View<'_>| write_leases::of(&request, principal.as_deref(), rows);
        let leases = match (call.verb.kind, call.plan.rows) {
            (Kind::Read, bound) | (_, bound @ RowBound::Few) => {
                on_view(&self.leader, bound, find).await?
            }
            // No scan, which may fail with `BUSY`: an earlier round of a write may have had an effect.
            _ => self.leader.read(move |store| find(&store.view())).await?,
        };
        self.recall_each(leases).await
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
        let recalls: Vec<_> = leases.iter().map(|lease| tails.recall(lease)).collect();
        join_all(recalls)
            .await
            .into_iter()
            .try_for_each(|it| it.map(drop))
    }
}
