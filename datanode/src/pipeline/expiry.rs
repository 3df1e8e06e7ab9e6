//! Removes the rows of closed pipelines. Such a row names the peers for the repair of the pipeline's containers, and
//! refuses a delayed `CreatePipeline`.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::worker::{Next, WorkError, Worker};
use ozone_macros::boxed_async;
use tokio_util::sync::CancellationToken;

use super::Pipelines;
use crate::error::OpResult;
use crate::storage::PipelineStore;
use crate::volume::run_blocking;

/// Far longer than SCM repeats a `CreatePipeline`.
const INTERVAL: Duration = Duration::from_secs(3600);

/// Removes a row that is unused in two consecutive passes.
pub(crate) struct RowExpiry {
    pipelines: Arc<Pipelines>,
    unused: HashSet<String>,
}

impl RowExpiry {
    pub(crate) fn new(pipelines: Arc<Pipelines>) -> Self {
        Self {
            pipelines,
            unused: HashSet::new(),
        }
    }
}

#[boxed_async]
impl Worker for RowExpiry {
    fn name(&self) -> String {
        "closed pipelines".to_owned()
    }

    async fn work(&mut self, shutdown: &CancellationToken) -> Result<Next, WorkError> {
        let (pipelines, before) = (self.pipelines.clone(), std::mem::take(&mut self.unused));
        let pass = run_blocking(move || expire(&pipelines.store, &in_use(&pipelines)?, &before));
        match shutdown.run_until_cancelled(pass).await {
            Some(Ok(unused)) => self.unused = unused,
            Some(Err(error)) => tracing::debug!(%error, "the rows of closed pipelines stay"),
            None => {}
        }
        Ok(Next::After(INTERVAL))
    }
}

/// Returns the pipelines that a container, a volume or a report refers to. A disk that is away does not count: its
/// return records its unknown pipelines as closed. Blocking.
fn in_use(pipelines: &Pipelines) -> OpResult<HashSet<String>> {
    let mut ids: HashSet<_> = pipelines
        .storage
        .containers()
        .list()
        .iter()
        .map(|it| it.pipeline_id())
        .collect();
    ids.extend(pipelines.failed.iter().map(|entry| entry.key().to_string()));
    for volume in pipelines
        .storage
        .volumes()?
        .iter()
        .filter(|it| it.failure().is_none())
    {
        ids.extend(volume.db().pipelines()?.iter().map(ToString::to_string));
    }
    Ok(ids)
}

/// Removes the unused rows that were also unused `before`, and returns the other unused ones. Blocking.
fn expire(
    store: &PipelineStore,
    in_use: &HashSet<String>,
    before: &HashSet<String>,
) -> OpResult<HashSet<String>> {
    let unused = store
        .closed_pipelines()?
        .into_iter()
        .filter(|id| !in_use.contains(id));
    let (expired, recent): (Vec<_>, Vec<_>) = unused.partition(|id| before.contains(id));
    store.forget(&expired)?;
    Ok(recent.into_iter().collect())
}

#[cfg(test)]
mod tests {
    use ozone_kv::DbOptions;
    use ozone_proto::hdds::Pipeline;

    use super::*;

    #[test]
    fn only_closed_pipelines_that_stay_unused_expire() {
        let dir = tempfile::tempdir().unwrap();
        let store =
            PipelineStore::open(&dir.path().join("db"), &DbOptions::default().cache).unwrap();
        let ids = ["open", "used", "unused"];
        for id in ids {
            store.mark_open(id, &Pipeline::default()).unwrap();
        }
        store.mark_closed("used").unwrap();
        store.mark_closed("unused").unwrap();
        let stored = || ids.map(|id| store.pipeline(id).unwrap().is_some());
        let in_use = HashSet::from(["used".to_owned()]);
        let unused = expire(&store, &in_use, &HashSet::new()).unwrap();
        assert_eq!(stored(), [true; 3]);
        expire(&store, &in_use, &unused).unwrap();
        assert_eq!(stored(), [true, true, false]);
    }
}
