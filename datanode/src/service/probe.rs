//! Answers the probes with which SCM obtains a current report (docs/design/repair.md).

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ozone_common::clock::Clock;
use ozone_common::supervisor;
use ozone_proto::monitor::datanode_monitor_service_server::DatanodeMonitorService;
use ozone_proto::monitor::{ProbeRequest, ProbeResponse};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use crate::heartbeat::Reporter;
use crate::pipeline::Pipelines;
use crate::storage::Storage;

/// How long a probe waits for the search for lost block files. The search continues afterwards, and SCM asks again.
const SEARCH_WAIT: Duration = Duration::from_millis(300);

/// Runs one search at a time, and numbers them from 1. All requests that arrive during a search share the next.
#[derive(Default)]
struct Searches(watch::Sender<Progress>);

/// A task runs while these numbers differ.
#[derive(Default)]
struct Progress {
    requested: u64,
    finished: u64,
}

impl Searches {
    /// Returns the number of a search that begins after this call, or `known` if an earlier call has returned that.
    fn request<F>(&self, known: u64, search: impl Fn() -> F + Send + 'static) -> u64
    where
        F: Future<Output = ()> + Send,
    {
        let (mut number, mut is_idle) = (known, false);
        self.0.send_modify(|it| {
            if !(1..=it.requested).contains(&known) {
                is_idle = it.requested == it.finished;
                it.requested += 1;
                number = it.requested;
            }
        });
        if is_idle {
            let progress = self.0.clone();
            supervisor::spawn("search for lost files", async move {
                let mut has_more = true;
                while has_more {
                    let served = progress.borrow().requested;
                    search().await;
                    progress.send_modify(|it| {
                        (it.finished, has_more) = (served, it.requested > served)
                    });
                }
            });
        }
        number
    }

    async fn await_end(&self, number: u64) {
        // The channel cannot close, because `self` is a sender.
        let _ = self
            .0
            .subscribe()
            .wait_for(|it| it.finished >= number)
            .await;
    }
}

/// The gRPC service for SCM.
pub(crate) struct ProbeService {
    storage: Arc<Storage>,
    pipelines: Arc<Pipelines>,
    reporter: Arc<Reporter>,
    clock: Arc<dyn Clock>,
    searches: Searches,
    /// Ends a search with the service.
    stopped: CancellationToken,
}

impl Drop for ProbeService {
    fn drop(&mut self) {
        self.stopped.cancel();
    }
}

#[ozone_macros::boxed_async]
impl DatanodeMonitorService for ProbeService {
    async fn probe(
        &self,
        request: Request<ProbeRequest>,
    ) -> Result<Response<ProbeResponse>, Status> {
        let request = request.into_inner();
        if request.datanode_uuid != self.storage.datanode().to_string() {
            let text = format!(
                "datanode {} answers at its address",
                self.storage.datanode()
            );
            return Err(Status::failed_precondition(text));
        }
        self.storage.check_volumes().await;
        let lagging = |id: String| async move { (!self.follows(&id).await).then_some(id) };
        let lagging = join_all(request.pipelines.into_iter().map(lagging));
        let (lagging, unfinished_search) =
            tokio::join!(lagging, self.find_lost_files(request.search));
        Ok(Response::new(ProbeResponse {
            started_ms: self.reporter.started_ms(),
            heartbeat_ticket: self.reporter.heartbeat_ticket(),
            lagging_pipelines: lagging.into_iter().flatten().collect(),
            unfinished_search,
        }))
    }
}

impl ProbeService {
    pub(crate) fn new(
        storage: Arc<Storage>,
        pipelines: Arc<Pipelines>,
        reporter: Arc<Reporter>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self {
            storage,
            pipelines,
            reporter,
            clock,
            searches: Searches::default(),
            stopped: CancellationToken::new(),
        }
    }

    /// Begins a search, unless `known` names one. Returns its number if it has not ended in time, or else 0.
    async fn find_lost_files(&self, known: u64) -> u64 {
        let (storage, stopped) = (self.storage.clone(), self.stopped.clone());
        let number = self
            .searches
            .request(known, move || search(storage.clone(), stopped.clone()));
        tokio::select! {
            biased;
            () = self.searches.await_end(number) => 0,
            () = self.clock.sleep(SEARCH_WAIT) => number,
        }
    }

    async fn follows(&self, pipeline: &str) -> bool {
        let Ok(pipeline) = self.pipelines.get(pipeline) else {
            return false;
        };
        pipeline.fault().is_none() && pipeline.group.catches_up().await
    }
}

async fn search(storage: Arc<Storage>, stopped: CancellationToken) {
    let volumes = Vec::from_iter(storage.open_volumes());
    let mut checks = Vec::new();
    for volume in &volumes {
        checks.push(volume.unless_failed(storage.check_files(volume.clone())));
    }
    stopped.run_until_cancelled(join_all(checks)).await;
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::sync::mpsc::unbounded_channel;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_search_serves_only_the_requests_that_have_preceded_it() {
        let (searches, (sender, mut begun)) = (Searches::default(), unbounded_channel());
        // A search ends when the test drops the sender that it has received.
        let search = move || {
            let (end, ended) = oneshot::channel::<()>();
            sender.send(end).unwrap();
            ended.map(drop)
        };
        let first = searches.request(0, search.clone());
        let running = begun.recv().await;
        assert_eq!(searches.request(first, search.clone()), first);
        // The second number is from before a restart.
        let later = [0, 99].map(|known| searches.request(known, search.clone()));
        assert!(searches.await_end(first).now_or_never().is_none());

        drop(running);
        searches.await_end(first).await;
        let running = begun.recv().await;
        assert!(searches.await_end(later[0]).now_or_never().is_none());
        drop(running);
        searches.await_end(later[1]).await;
        assert!(begun.try_recv().is_err());
    }
}
