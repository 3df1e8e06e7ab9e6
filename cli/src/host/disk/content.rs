//! Decides by the content of a directory whether it may enter or leave the list of disks.

use std::path::Path;

use anyhow::{Context, Result};
use ozone_datanode::storage_dirs::{VolumeLayout, VolumeVersion};
use ozone_disk::RealDisk;

use crate::host::preflight;

/// Accepts an empty directory, and a disk of the datanode with this UUID.
pub(super) fn check_not_foreign(dir: &Path, datanode: Option<&str>) -> Result<()> {
    let Some(version) = VolumeVersion::read(&RealDisk, dir)? else {
        return preflight::check_empty(dir);
    };
    let name = dir.display();
    let datanode = datanode.with_context(|| {
        format!("{name} holds the data of a datanode: name an empty directory, or first run `ozone host start datanode`")
    })?;
    version
        .check(dir, "", datanode)
        .with_context(|| format!("{name} is no disk of this datanode: name an empty directory"))
}

pub(super) fn is_formatted(dir: &Path) -> bool {
    matches!(VolumeVersion::read(&RealDisk, dir), Ok(Some(_)))
}

pub(super) fn has_containers(dir: &Path) -> Result<bool> {
    let Some(version) = VolumeVersion::read(&RealDisk, dir)? else {
        return Ok(false);
    };
    let current = VolumeLayout::new(dir, &version.cluster_id, &version.storage_id).current();
    if !current.try_exists()? {
        return Ok(false);
    }
    for group in current.read_dir()? {
        if group?.path().read_dir()?.next().is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    fn format(dir: &Path) {
        let version = VolumeVersion {
            storage_id: "DS-1".into(),
            cluster_id: "CID-1".into(),
            datanode_uuid: "own".into(),
            c_time: 1,
            layout_version: 1,
        };
        version.write(&RealDisk, dir).unwrap();
    }

    #[test]
    fn data_is_accepted_only_from_the_same_datanode() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("hdds")).unwrap();
        check_not_foreign(dir.path(), Some("own")).unwrap_err();
        format(dir.path());
        check_not_foreign(dir.path(), Some("own")).unwrap();
        check_not_foreign(dir.path(), Some("other")).unwrap_err();
        check_not_foreign(dir.path(), None).unwrap_err();
    }

    #[test]
    fn a_disk_is_drained_once_its_last_container_has_left() {
        let dir = tempfile::tempdir().unwrap();
        format(dir.path());
        let container = VolumeLayout::new(dir.path(), "CID-1", "DS-1").container(7);
        fs::create_dir_all(&container).unwrap();
        assert!(has_containers(dir.path()).unwrap());
        fs::remove_dir(container).unwrap();
        assert!(!has_containers(dir.path()).unwrap());
    }
}
