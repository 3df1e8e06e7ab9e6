//! Answers the probes with which SCM obtains a current report (docs/design/repair.md).

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ozone_common::clock::Clock;
use ozone_proto::monitor::datanode_monitor_service_server::DatanodeMonitorService;
use ozone_proto::monitor::{ProbeRequest, ProbeResponse};
use tonic::{Request, Response, Status};

use crate::heartbeat::Reporter;
use crate::pipeline::Pipelines;
use crate::storage::Storage;

/// How long a probe looks for lost block files. The scanner and later probes do the rest.
const FILE_CHECK_LIMIT: Duration = Duration::from_millis(300);

/// The gRPC service for SCM.
pub(crate) struct ProbeService {
    storage: Arc<Storage>,
    pipelines: Arc<Pipelines>,
    reporter: Arc<Reporter>,
    clock: Arc<dyn Clock>,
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
        let (lagging, ()) = tokio::join!(lagging, self.find_lost_files());
        Ok(Response::new(ProbeResponse {
            started_ms: self.reporter.started_ms(),
            heartbeat_ticket: self.reporter.heartbeat_ticket(),
            lagging_pipelines: lagging.into_iter().flatten().collect(),
            unfinished_search: 0,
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
        }
    }

    async fn find_lost_files(&self) {
        let volumes = self.storage.open_volumes();
        let checks: Vec<_> = volumes.map(|it| self.storage.check_files(it)).collect();
        tokio::select! {
            biased;
            _ = join_all(checks) => {}
            () = self.clock.sleep(FILE_CHECK_LIMIT) => {}
        }
    }

    async fn follows(&self, pipeline: &str) -> bool {
        let Ok(pipeline) = self.pipelines.get(pipeline) else {
            return false;
        };
        pipeline.fault().is_none() && pipeline.group.catches_up().await
    }
}
