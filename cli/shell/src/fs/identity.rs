//! Recognizes one file or directory under two names: through a mount, a link, or another scheme.

use std::os::unix::fs::MetadataExt;

use ozone_client::inode_numbers;
use tokio::fs;

use super::filesystem::FileSystem;
use super::item::Item;
use super::location::parent_of;
use crate::mount_path::home::Home;

/// The inode of an item.
pub(super) struct Identity {
    /// `st_ino`, also for an item of a cluster.
    number: u64,
    /// The bits in which that differs from the object id. Other filesystems state none.
    mask: Option<u64>,
    home: Home,
}

impl Identity {
    /// Returns `None` if the item is missing or unreadable. So it does in a snapshot, which repeats the ids of live inodes.
    pub(super) async fn of(item: &Item) -> Option<Self> {
        let FileSystem::Cluster(cluster) = &*item.system else {
            let found = fs::metadata(&item.path).await.ok()?;
            return Some(Self {
                number: found.ino(),
                mask: mask_at(item.path.clone()).await,
                home: Home::Device(found.dev()),
            });
        };
        if cluster.path(&item.path).ok()?.is_snapshot_path() {
            return None;
        }
        let status = match &item.status {
            Some(status) => status.clone(),
            None => item.system.lookup(&item.path).await.ok().flatten()?,
        };
        let client = cluster.ofs.client();
        let mask = inode_numbers::mask(client.epoch());
        Some(Self {
            number: status.row()?.object_id ^ mask,
            mask: Some(mask),
            home: Home::Cluster(client.cluster_id().map(str::to_owned)),
        })
    }

    fn has_number_of(&self, other: &Self) -> bool {
        let difference = self.mask.zip(other.mask).map_or(0, |(one, two)| one ^ two);
        self.number ^ difference == other.number
    }

    /// Whether `item` names this inode.
    pub(super) async fn matches(&self, item: &Item) -> bool {
        match Self::of(item).await {
            Some(other) if self.has_number_of(&other) => self.home.may_be(&other.home).await,
            _ => false,
        }
    }

    /// Whether this inode is a directory above `item`, which need not exist.
    pub(super) async fn is_above(&self, item: &Item) -> bool {
        let mut dir = item.clone();
        dir.status = None;
        loop {
            if matches!(*dir.system, FileSystem::Local)
                && let Ok(real) = fs::canonicalize(&dir.path).await
                && let Some(real) = real.to_str()
            {
                real.clone_into(&mut dir.path);
            }
            let Some(parent) = parent_of(&dir.path).map(str::to_owned) else {
                return false;
            };
            dir.path = parent;
            if self.matches(&dir).await {
                return true;
            }
        }
    }
}

async fn mask_at(path: String) -> Option<u64> {
    let read = move || {
        let mut value = [0_u8; 8];
        rustix::fs::getxattr(path, inode_numbers::MASK_XATTR, &mut value[..]).ok()?;
        Some(u64::from_le_bytes(value))
    };
    tokio::task::spawn_blocking(read).await.ok()?
}
