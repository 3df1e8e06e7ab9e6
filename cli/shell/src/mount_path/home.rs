//! Tells whether two inode numbers belong to the same filesystem or cluster.

use super::origin::MountOrigin;
use super::table::Table;

/// The place in which an inode number is unique.
#[derive(Debug, Clone)]
pub(crate) enum Home {
    /// The `st_dev` of a local filesystem, which may be a mount of a cluster.
    Device(u64),
    /// The id of a cluster, if it is known.
    Cluster(Option<String>),
}

impl Home {
    /// An unknown cluster may be any.
    pub(crate) async fn may_be(&self, other: &Self) -> bool {
        match (self.resolve().await, other.resolve().await) {
            (Self::Device(one), Self::Device(two)) => one == two,
            (Self::Cluster(Some(one)), Self::Cluster(Some(two))) => one == two,
            (Self::Cluster(_), Self::Cluster(_)) => true,
            _ => false,
        }
    }

    /// Replaces the device of a mount by its cluster.
    async fn resolve(&self) -> Self {
        let Self::Device(device) = self else {
            return self.clone();
        };
        let table = Table::read().await;
        let Some(mount) = table.with_device(*device) else {
            return self.clone();
        };
        let origin = MountOrigin::ask(mount).await;
        Self::Cluster(origin.ok().and_then(|it| it.cluster))
    }
}
