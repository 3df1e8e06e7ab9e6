//! The mounts of this process. Reading their table touches none of them.

use std::path::Path;

use ozone_disk::mount_table::{self, Mounted};

pub(super) struct Table(Vec<Mounted>);

impl Table {
    /// Without `/proc`, the table is empty.
    pub(super) async fn read() -> Self {
        let bytes = tokio::fs::read(mount_table::FILE).await;
        Self::parse(&bytes.unwrap_or_default())
    }

    pub(super) fn parse(table: &[u8]) -> Self {
        Self(mount_table::parse_table(table))
    }

    /// Returns the innermost and topmost mount above the absolute `path`, if it is one of Ozone.
    pub(super) fn mount_of(&self, path: &Path) -> Option<&Mounted> {
        let above = self.0.iter().filter(|it| path.starts_with(&it.path));
        let innermost = above.max_by_key(|it| it.path.as_os_str().len());
        innermost.filter(|it| it.is_ozone())
    }

    /// Returns a mount of the filesystem with this `st_dev`, if it is one of Ozone.
    pub(super) fn with_device(&self, device: u64) -> Option<&Mounted> {
        let name = device_name(device);
        self.0.iter().find(|it| it.device == name && it.is_ozone())
    }
}

/// Formats `st_dev` as the table does. Linux has 12 bits for the major number, and 20 for the minor one.
pub(super) fn device_name(device: u64) -> String {
    let minor = (device & 0xff) | ((device >> 12) & 0xf_ff00);
    format!("{}:{minor}", (device >> 8) & 0xfff)
}
