//! A bucket on a shared cluster.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use crate::Cluster;
use crate::cluster::SecondMount;

thread_local! {
    /// All buckets of one test are on the same cluster.
    static SHARED: RefCell<Weak<Cluster>> = const { RefCell::new(Weak::new()) };
}

/// One test's bucket in the shared cluster.
pub struct Bucket {
    path: PathBuf,
    name: String,
    own_mount: Option<SecondMount>,
    cluster: Arc<Cluster>,
}

impl Bucket {
    /// Creates the bucket `name` in the [volume](Cluster::volume) of this test.
    pub fn new(name: &str) -> Self {
        let cluster = shared();
        let path = cluster.bucket(&cluster.volume(), name);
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
        self.cluster.bucket(&self.cluster.volume(), &name);
        self.path.with_file_name(name)
    }

    /// The shared cluster.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// `volume/bucket`.
    pub fn address(&self) -> String {
        format!("{}/{}", self.cluster.volume(), self.name)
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
    SHARED.with_borrow_mut(|shared| {
        let cluster = shared
            .upgrade()
            .unwrap_or_else(|| Arc::new(Cluster::shared()));
        *shared = Arc::downgrade(&cluster);
        cluster
    })
}
