//! The options of a cluster.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The setting for the silence after which a rival evicts a mount.
pub const EVICTION_KEY: &str = "ozone.om.session.eviction.timeout";

/// Options for `ozone up`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterOptions {
    /// Number of datanodes.
    pub datanodes: u16,
    /// `ONE` or `THREE`. `None` uses the binary's default.
    pub replication: Option<&'static str>,
    /// Configuration keys, as `key=value`. `{dir}` expands to the data directory.
    pub sets: Vec<String>,
    /// The data directory. `None` uses a temporary directory.
    pub dir: Option<PathBuf>,
    /// Further environment variables.
    pub environment: Vec<(&'static str, PathBuf)>,
    /// Whether Recon runs.
    pub recon: bool,
    /// Whether the mount and the gateway call the OM inside the process, instead of over the network.
    pub local_calls: bool,
    /// Whether new buckets keep deleted files, as they do [outside tests](crate::site::NO_UNDELETE).
    pub default_undelete: bool,
}

impl Default for ClusterOptions {
    fn default() -> Self {
        Self {
            datanodes: 3,
            replication: None,
            sets: Vec::new(),
            dir: None,
            environment: Vec::new(),
            recon: false,
            local_calls: false,
            default_undelete: false,
        }
    }
}

impl ClusterOptions {
    /// One datanode and calls inside the process, for tests that are about that setup, or about exact sizes and files.
    pub fn single_replica() -> Self {
        Self {
            datanodes: 1,
            local_calls: true,
            ..Self::default()
        }
    }

    /// Switches the OM's check of rights off, so that every user may do nearly everything.
    #[must_use]
    pub fn without_acls(self) -> Self {
        self.with("ozone.acl.enabled=false")
    }

    /// Sets the silence after which a rival evicts a mount.
    #[must_use]
    pub fn evicting_after(mut self, silence: Duration) -> Self {
        self.sets
            .push(format!("{EVICTION_KEY}={}s", silence.as_secs()));
        self
    }

    /// Adds a configuration key (`key=value`).
    #[must_use]
    pub fn with(mut self, pair: &str) -> Self {
        self.sets.push(pair.to_owned());
        self
    }

    /// Options with which S3 creates filesystem-optimised buckets instead of object stores.
    pub fn with_fso_buckets() -> Self {
        Self {
            sets: vec!["ozone.s3g.default.bucket.layout=FILE_SYSTEM_OPTIMIZED".to_owned()],
            ..Self::default()
        }
    }
}
