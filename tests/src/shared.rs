//! A cluster that concurrent tests share. It runs as long as any of them uses it.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use crate::cluster::SecondMount;
use crate::{Cluster, ClusterOptions};

static SHARED: Mutex<Weak<Cluster>> = Mutex::new(Weak::new());

/// One test's bucket in the shared cluster.
pub struct Bucket {
    path: PathBuf,
    name: String,
    own_mount: Option<SecondMount>,
    cluster: Arc<Cluster>,
}

impl Bucket {
    /// Creates the bucket `name`, and starts the shared cluster if needed.
    pub fn new(name: &str) -> Self {
        let cluster = shared();
        let path = cluster.bucket("shared", name);
        Self {
            path,
            name: name.to_owned(),
            own_mount: None,
            cluster,
        }
    }

    /// Returns a bucket in which the mount buffers changes, and one on a mount that sends each change to the OM.
    pub fn both(name: &str) -> [Self; 2] {
        let buffered = Self::new(&format!("{name}-buffered"));
        buffered.cluster.await_delegation(&buffered.path);
        let mut synchronous = Self::new(&format!("{name}-sync"));
        let mount = synchronous.cluster.mount_again_with("sync");
        synchronous.path = mount.path().join(synchronous.address());
        synchronous.own_mount = Some(mount);
        [buffered, synchronous]
    }

    /// A second bucket of the same volume, on the same mount.
    pub fn sibling(&self) -> PathBuf {
        let name = format!("{}-sibling", self.name);
        self.cluster.bucket("shared", &name);
        self.path.with_file_name(name)
    }

    /// The shared cluster.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// `volume/bucket`.
    pub fn address(&self) -> String {
        format!("shared/{}", self.name)
    }

    /// The bucket's path in the mount.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the path of `name` in the bucket.
    pub fn at(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }
}

fn shared() -> Arc<Cluster> {
    let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(cluster) = shared.upgrade() {
        return cluster;
    }
    let cluster = Arc::new(Cluster::start(ClusterOptions::default()));
    *shared = Arc::downgrade(&cluster);
    cluster
}
