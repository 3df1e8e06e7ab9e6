//! Discards the drafts and emptied directories that mounts have left behind in object stores.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::worker::{Next, WorkError, Worker};
use ozone_kv::Keys;
use ozone_macros::boxed_async;

use ozone_proto::namespace::DraftRow;
use ozone_proto::om::om_request::Body;
use ozone_tables::DraftKey;
use tokio_util::sync::CancellationToken;

use crate::ops::draft::discard;
use crate::request::runner::Runner;
use crate::state::message::internal_request;
use crate::state::mirror;
use crate::tables;

/// Pacing: the pause between two pages, and their rows.
const INTERVAL: Duration = Duration::from_millis(500);
const PAGE: usize = 4096;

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

    fn is_abandoned(&self, record: &DraftRow) -> bool {
        let leader = &self.runner.leader;
        match record.object_id {
            0 => leader
                .open_files
                .silence(record.session, leader.now())
                .is_none(),
            file => !discard::awaits_writer(leader, record) && !discard::is_open(leader, file, 0),
        }
    }

    async fn discard(&self, key: DraftKey, record: &DraftRow) {
        let request = discard::request(key, record);
        let response = Box::pin(
            self.runner
                .run(internal_request(Body::DiscardDraft(request)).into()),
        )
        .await;
        if !response.success() {
            tracing::debug!(reason = response.message(), "a draft stays for now");
        }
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
            if let Some(record) = record.filter(|it| self.is_abandoned(it)) {
                self.discard(key, &record).await;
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
            .filter(|(_, it)| self.is_abandoned(it))
            .map(|(key, _)| key)
            .collect();
        // Suspects and further pages need the whole pause.
        Ok(match self.suspects.is_empty() && self.last.is_none() {
            true => Next::Tick(INTERVAL),
            false => Next::After(INTERVAL),
        })
    }
}
