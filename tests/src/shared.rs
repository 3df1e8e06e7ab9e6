//! A cluster that concurrent tests share. It runs as long as any of them uses it.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use crate::{Cluster, ClusterOptions};

static SHARED: Mutex<Weak<Cluster>> = Mutex::new(Weak::new());

/// One test's bucket in the shared cluster.
pub struct Bucket {
    path: PathBuf,
    name: String,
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
            cluster,
        }
    }

    /// Yields a fresh bucket, whose first change asks for a delegation, then one whose root the mount holds already.
    pub fn both(name: &str) -> impl Iterator<Item = Self> {
        let name = name.to_owned();
        [false, true].into_iter().map(move |alone| {
            let bucket = Self::new(&format!("{name}-{}", if alone { "alone" } else { "new" }));
            if alone {
                bucket.cluster.await_delegation(&bucket.path);
            }
            bucket
        })
    }

    /// A second bucket of the same volume.
    pub fn sibling(&self) -> PathBuf {
        self.cluster
            .bucket("shared", &format!("{}-sibling", self.name))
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
