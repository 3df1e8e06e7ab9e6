//! Directories, whose paths change when this mount renames them or an ancestor.

use std::sync::Arc;

use tokio::sync::RwLock;

use crate::objects::ObjectPath;
use crate::objects::node::Node;

/// A prime, because object ids advance in powers of two.
const STRIPES: u64 = 251;

pub(crate) enum ObjectDirectory {
    /// The root of a bucket has no node.
    Root(ObjectPath),
    Inner(Arc<Node>),
}

impl ObjectDirectory {
    pub(crate) fn location(&self) -> ObjectPath {
        match self {
            Self::Root(root) => root.clone(),
            Self::Inner(node) => node.location(),
        }
    }
}

/// The rename of a directory holds the lock of its bucket exclusively, and calls that use a path share it. The kernel
/// does not order them, so a new file could bring the old directory back. Taken before the content of any node.
pub(crate) struct RenameLocks(Box<[RwLock<()>]>);

impl Default for RenameLocks {
    fn default() -> Self {
        Self((0..STRIPES).map(|_| RwLock::default()).collect())
    }
}

impl RenameLocks {
    pub(crate) fn of(&self, location: &ObjectPath) -> &RwLock<()> {
        &self.0[usize::try_from(location.bucket.root.bucket_id % STRIPES).unwrap_or_default()]
    }
}
