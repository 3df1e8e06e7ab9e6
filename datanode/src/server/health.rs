//! The HTTP endpoint for metrics and health.

use std::sync::Arc;

use ozone_http::{Health, HttpServer, Monitoring, health_check};
use tokio::sync::watch;

use crate::error::StartError;
use crate::heartbeat::Membership;
use crate::options::{DatanodeOptions, HTTP_KEY, Settings};
use crate::pipeline::Pipelines;
use crate::storage::Storage;

pub(super) async fn serve_http(
    options: &DatanodeOptions,
    settings: &Settings,
    storage: &Arc<Storage>,
    pipelines: &Arc<Pipelines>,
    membership: watch::Receiver<Membership>,
) -> Result<HttpServer, StartError> {
    let (storage, pipelines) = (Arc::downgrade(storage), Arc::downgrade(pipelines));
    let tolerated = settings.tolerated;
    let check = health_check(move || {
        let health = storage
            .upgrade()
            .zip(pipelines.upgrade())
            .map(|(storage, pipelines)| {
                health(&storage, &pipelines, &membership.borrow(), tolerated)
            });
        async move {
            health.unwrap_or(Health {
                healthy: false,
                details: serde_json::Value::Null,
            })
        }
    });
    let daemon = Monitoring {
        names: ("HddsDatanode", "StorageContainerMetrics"),
        prefix: "datanode_",
        config: options.config.clone(),
        secure: settings.security.tls,
        health: check,
    };
    let started = HttpServer::monitor(&*options.net, settings.http_address, daemon);
    started
        .await
        .map_err(|error| StartError::Listen(error.hint(HTTP_KEY)))
}

fn health(
    storage: &Storage,
    pipelines: &Pipelines,
    membership: &Membership,
    tolerated: u64,
) -> Health {
    let failures = storage.volume_failures();
    let registered = matches!(membership, Membership::Registered);
    let refused = match membership {
        Membership::Refused { scm, reason } => Some(format!("SCM at {scm}: {reason}")),
        Membership::Unknown | Membership::Registered => None,
    };
    let failed_pipelines = pipelines.failures();
    let failed: Vec<_> = failures
        .iter()
        .map(
            |(dir, cause)| serde_json::json!({ "dir": dir.display().to_string(), "reason": cause }),
        )
        .collect();
    Health {
        healthy: registered && failures.len() as u64 <= tolerated && failed_pipelines.is_empty(),
        details: serde_json::json!({
            "uuid": storage.datanode().to_string(),
            "registered": registered,
            "refused": refused,
            "failedVolumes": failed,
            "containers": storage.containers().list().len(),
            "pipelines": pipelines.count(),
            "failedPipelines": failed_pipelines,
        }),
    }
}
