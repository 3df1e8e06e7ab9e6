//! Answers the probes with which SCM obtains a current report (docs/adr/0016-health-by-evidence.md).

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ozone_proto::monitor::datanode_monitor_service_server::DatanodeMonitorService;
use ozone_proto::monitor::{ProbeRequest, ProbeResponse};
use tonic::{Request, Response, Status};

use crate::node::Node;
use crate::scanner::check_files;
use crate::volume::check_volumes;

/// How long a probe looks for lost block files. The scanner and later probes do the rest.
const FILE_CHECK_LIMIT: Duration = Duration::from_millis(300);

pub(crate) struct ProbeService(pub(crate) Arc<Node>);

#[tonic::async_trait]
impl DatanodeMonitorService for ProbeService {
    async fn probe(
        &self,
        request: Request<ProbeRequest>,
    ) -> Result<Response<ProbeResponse>, Status> {
        let (node, request) = (&self.0, request.into_inner());
        if request.datanode_uuid != node.uuid.to_string() {
            let text = format!("datanode {} answers at its address", node.uuid);
            return Err(Status::failed_precondition(text));
        }
        check_volumes(node).await;
        let lagging = |id: String| async move { (!follows(node, &id).await).then_some(id) };
        let lagging = join_all(request.pipelines.into_iter().map(lagging));
        let (lagging, ()) = tokio::join!(lagging, find_lost_files(node));
        Ok(Response::new(ProbeResponse {
            started_ms: node.started_ms,
            heartbeat_ticket: node.heartbeat_ticket(),
            lagging_pipelines: lagging.into_iter().flatten().collect(),
        }))
    }
}

async fn find_lost_files(node: &Arc<Node>) {
    let Some(volumes) = node.volumes.get() else {
        return;
    };
    let checks: Vec<_> = volumes.iter().map(|it| check_files(node, it)).collect();
    tokio::select! {
        biased;
        _ = join_all(checks) => {}
        () = node.clock.sleep(FILE_CHECK_LIMIT) => {}
    }
}

async fn follows(node: &Node, pipeline: &str) -> bool {
    let Ok(pipeline) = node.pipelines.get(pipeline) else {
        return false;
    };
    pipeline.fault().is_none() && pipeline.group.catches_up().await
}
