//! Settles the drafts and emptied directories that mounts have left behind in object stores.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::worker::{Next, WorkError, Worker};
use ozone_kv::Keys;
use ozone_macros::boxed_async;

use ozone_om_schema::DraftKey;
use ozone_proto::ids::VolumeId;
use ozone_proto::namespace::{AbandonDraftRequest, DeleteDraftRequest, DraftRow, KeptDraftRow};
use ozone_proto::om::om_request::Body;
use tokio_util::sync::CancellationToken;

use super::expired_rows::ExpiredRows;
use crate::ops::draft::abandon;
use crate::request::runner::Runner;
use crate::state::message::internal_request;
use crate::state::{mirror, namespace};
use crate::tables;

/// Pacing: the pause between two pages, and their rows.
const INTERVAL: Duration = Duration::from_millis(500);
const PAGE: usize = 4096;
/// Pacing: the longest pause between two scans for expired drafts.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(3600);

/// Finds abandoned drafts.
pub(crate) struct DraftCleanup {
    runner: Arc<Runner>,
    /// The end of the last page, unless that was the end of the table.
    last: Option<DraftKey>,
    /// The rows of that page that looked abandoned. Most are gone a moment later, when the next batch of their mount arrives.
    suspects: Vec<DraftKey>,
}

impl DraftCleanup {
    pub(crate) fn new(runner: Arc<Runner>) -> Self {
        Self {
            runner,
            last: None,
            suspects: Vec::new(),
        }
    }

    /// Returns the request that a row needs, if it looks abandoned.
    fn request(&self, key: DraftKey, record: &DraftRow) -> Option<AbandonDraftRequest> {
        let leader = &self.runner.leader;
        let has_ended = leader
            .open_files
            .silence(record.session, leader.now())
            .is_none();
        let is_open = record.object_id != 0 && abandon::is_open(leader, record.object_id, 0);
        let is_abandoned = match record.object_id {
            0 => has_ended,
            _ => !abandon::awaits_writer(leader, record) && (has_ended || !is_open),
        };
        is_abandoned.then(|| abandon::request(key, record, is_open))?
    }
}

async fn run(runner: &Arc<Runner>, body: Body) {
    let response = Box::pin(runner.run(internal_request(body).into())).await;
    if !response.success() {
        tracing::debug!(reason = response.message(), "a draft stays for now");
    }
}

#[boxed_async]
impl Worker for DraftCleanup {
    fn name(&self) -> String {
        "drafts".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        for key in std::mem::take(&mut self.suspects)
            .into_iter()
            .take_while(|_| !gate.is_cancelled())
        {
            let wanted = key.clone();
            let record = self
                .runner
                .leader
                .read(move |rows| match tables::DRAFT.get(rows, &wanted)? {
                    Some(record) if mirror::needs_draft(rows, wanted.bucket, &record)? => Ok(None),
                    record => Ok(record),
                })
                .await?;
            if let Some(request) = record.and_then(|it| self.request(key, &it)) {
                run(&self.runner, Body::AbandonDraft(request)).await;
            }
        }
        let rest = Keys::all().after(&self.last);
        let page = self
            .runner
            .leader
            .read(move |rows| tables::DRAFT.scan(rows, &rest, PAGE))
            .await?;
        self.last = page.get(PAGE - 1).map(|(key, _)| key.clone());
        self.suspects = page
            .into_iter()
            .filter(|(key, it)| self.request(key.clone(), it).is_some())
            .map(|(key, _)| key)
            .collect();
        // Suspects and further pages need the whole pause.
        Ok(match self.suspects.is_empty() && self.last.is_none() {
            true => Next::Tick(INTERVAL),
            false => Next::After(INTERVAL),
        })
    }
}

/// Deletes the drafts that were set aside `age` ago.
pub(crate) struct DraftExpiry {
    pub(crate) runner: Arc<Runner>,
    pub(crate) age: Duration,
}

#[boxed_async]
impl Worker for DraftExpiry {
    fn name(&self) -> String {
        "draft-expiry".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        let leader = &self.runner.leader;
        let since = |row: &KeptDraftRow| match row.is_set_aside {
            true => row.since_ms,
            false => i64::MAX,
        };
        let mut old = ExpiredRows::new(leader, tables::KEPT_DRAFT, self.age, since);
        while let Some(keys) = old.next(gate).await? {
            for key in keys.into_iter().take_while(|_| !gate.is_cancelled()) {
                let request = leader.read(move |rows| {
                    let Some(kept) = tables::KEPT_DRAFT
                        .get(rows, &key)?
                        .filter(|it| it.is_set_aside)
                    else {
                        return Ok(None);
                    };
                    let bucket =
                        namespace::bucket_by_id(rows, VolumeId(kept.volume_id), key.bucket)?;
                    Ok(bucket.map(|bucket| DeleteDraftRequest {
                        volume: bucket.volume,
                        bucket: bucket.name,
                        key: String::from_utf8_lossy(&key.name.0).into_owned(),
                        id: key.object.0,
                    }))
                });
                if let Some(request) = request.await? {
                    run(&self.runner, Body::DeleteDraft(request)).await;
                }
            }
        }
        Ok(Next::After(self.age.min(EXPIRY_INTERVAL)))
    }
}
