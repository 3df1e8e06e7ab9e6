//! The options of an SCM, and the helpers that its startup and its offline commands share.

use std::net::SocketAddr;
use std::sync::Arc;

use ozone_common::clock::{Clock, SystemClock};
use ozone_common::net::{Net, TcpNet};
use ozone_common::rng::{OsRng, Rng};
use ozone_config::{Config, HostPort};
use ozone_disk::{Disk, RealDisk};

use crate::error::StartError;

/// The configuration and the injectable interfaces of an SCM.
#[derive(Debug, Clone)]
pub struct ScmOptions {
    pub config: Config,
    pub clock: Arc<dyn Clock>,
    pub rng: Arc<dyn Rng>,
    /// Disk access for the Raft log and the `VERSION` file.
    pub disk: Arc<dyn Disk>,
    pub net: Arc<dyn Net>,
}

impl ScmOptions {
    /// Uses the real clock, random generator, disk and network.
    pub fn new(config: Config) -> Self {
        Self {
            config,
            clock: Arc::new(SystemClock::new()),
            rng: Arc::new(OsRng),
            disk: Arc::new(RealDisk),
            net: TcpNet::shared(),
        }
    }
}

/// Runs `work` on a thread that may block.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StartError> + Send + 'static,
) -> Result<T, StartError> {
    ozone_kv::blocking(work)
        .await
        .unwrap_or(Err(StartError::ShuttingDown))
}

/// Resolves a listener address. Blocking.
pub(crate) fn resolve(key: &'static str, address: &HostPort) -> Result<SocketAddr, StartError> {
    address.resolve().map_err(|error| StartError::Listen {
        key,
        address: address.to_string(),
        reason: error.to_string(),
    })
}
