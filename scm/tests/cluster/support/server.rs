//! Starts an SCM for a test.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::{Clock, SystemClock};
use ozone_config::Config;
use ozone_scm::{ScmOptions, ScmServer};
use tonic::transport::Channel;

/// Requested block size in bytes.
pub(crate) const BLOCK_SIZE: u64 = 1 << 20;
/// Container size in bytes.
pub(crate) const CONTAINER_SIZE: u64 = 100 << 20;
/// Upper bound on any wait.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) fn config(dir: &Path) -> Config {
    let any = "127.0.0.1:0";
    Config::from_pairs([
        ("ozone.metadata.dirs", dir.to_str().unwrap()),
        ("ozone.scm.client.address", any),
        ("ozone.scm.block.client.address", any),
        ("ozone.scm.datanode.address", any),
        ("ozone.scm.security.service.address", any),
        ("ozone.scm.http-address", any),
        ("ozone.scm.ratis.port", "0"),
        ("hdds.heartbeat.interval", "5s"),
        ("ozone.scm.container.size", "100MB"),
        ("ozone.scm.datanode.pipeline.limit", "1"),
    ])
    .unwrap()
}

/// Formats an SCM if needed, and starts it.
pub(crate) async fn start(config: &Config) -> ScmServer {
    start_with(config, Arc::new(SystemClock::new())).await
}

/// Like [`start`], with the given clock.
pub(crate) async fn start_with(config: &Config, clock: Arc<dyn Clock>) -> ScmServer {
    ozone_scm::enforce_lock_order();
    let formatting = config.clone();
    let format = move || ozone_scm::init(&formatting, None).unwrap();
    tokio::task::spawn_blocking(format).await.unwrap();
    let options = ScmOptions {
        clock,
        ..ScmOptions::new(config.clone())
    };
    let server = ScmServer::start(options).await.unwrap();
    server.wait_ready().await.unwrap();
    server
}

pub(crate) async fn channel(address: std::net::SocketAddr) -> Channel {
    let endpoint = Channel::from_shared(format!("http://{address}")).unwrap();
    endpoint.connect().await.unwrap()
}
