//! Why Recon, or a command that observes the cluster, cannot start.

use std::path::PathBuf;

use ozone_client::ClientError;
use ozone_config::ConfigError;
use ozone_security::https::HttpsError;
use ozone_telemetry::audit::AuditError;

/// A failure at startup.
#[derive(Debug, thiserror::Error)]
pub enum ReconError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The credentials are unusable.
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error(transparent)]
    Audit(#[from] AuditError),
    #[error(transparent)]
    Https(#[from] HttpsError),
    /// The message names the key and the remedy.
    #[error("{0}")]
    Listen(String),
    /// The copy of the namespace cannot be opened or created.
    #[error("{}: {reason}: ozone.recon.db.dir must be a writable directory that no other Recon uses", dir.display())]
    Database { dir: PathBuf, reason: String },
}
