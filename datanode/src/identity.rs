//! The identity of a datanode: a UUID that survives restarts and address changes.

use std::io;
use std::path::{Path, PathBuf};

use ozone_common::rng::Rng;
use ozone_disk::{Disk, create_dir_durably, replace_file};
use uuid::Uuid;

use crate::error::StartError;
use crate::storage_dirs::VolumeVersion;

pub(crate) const FILE_NAME: &str = "datanode.id";

/// Reads the UUID from `<dir>/datanode.id`. Without that file, it takes the UUID of the data directories or a new one.
/// Blocking.
pub(crate) fn load_or_create(
    disk: &dyn Disk,
    dir: &Path,
    data_dirs: &[PathBuf],
    rng: &dyn Rng,
) -> Result<Uuid, StartError> {
    let path = dir.join(FILE_NAME);
    let bytes = match disk.read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let uuid = recover(disk, &path, data_dirs)?.unwrap_or_else(|| rng.uuid());
            write(disk, dir, uuid, None)?;
            return Ok(uuid);
        }
        Err(error) => return Err(StartError::io("read", &path)(error)),
    };
    let text = String::from_utf8_lossy(&bytes);
    let value = text.lines().find_map(|line| line.strip_prefix("uuid:"));
    let bad = || {
        StartError::BadFile {
        path: path.clone(),
        reason: "no line 'uuid: <UUID>': restore the file, or remove it to take the UUID from the data directories".to_owned(),
    }
    };
    value
        .and_then(|v| Uuid::parse_str(v.trim().trim_matches('\'')).ok())
        .ok_or_else(bad)
}

/// Returns the owner of the data directories, if they have one. Fails if they have several.
fn recover(
    disk: &dyn Disk,
    id_file: &Path,
    data_dirs: &[PathBuf],
) -> Result<Option<Uuid>, StartError> {
    // Unreadable directories are reported later, when the volumes are opened.
    let mut owned = data_dirs.iter().filter_map(|dir| {
        let version = VolumeVersion::read(disk, dir).ok()??;
        Some((dir.display(), Uuid::parse_str(&version.datanode_uuid).ok()?))
    });
    let Some((dir, uuid)) = owned.next() else {
        return Ok(None);
    };
    if let Some((other_dir, other)) = owned.find(|(_, other)| *other != uuid) {
        return Err(StartError::BadFile {
            path: id_file.to_path_buf(),
            reason: format!(
                "the file is missing, {dir} belongs to datanode {uuid}, and {other_dir} to {other}: \
                 restore the file, or remove the disk of the other datanode"
            ),
        });
    }
    tracing::warn!(file = %id_file.display(), %uuid, "recovered the missing identity from the data directories");
    Ok(Some(uuid))
}

/// Stores the serial number of the datanode's certificate next to its UUID. Blocking.
pub(crate) fn record_serial(
    disk: &dyn Disk,
    dir: &Path,
    uuid: Uuid,
    serial: &str,
) -> Result<(), StartError> {
    write(disk, dir, uuid, Some(serial))
}

fn write(disk: &dyn Disk, dir: &Path, uuid: Uuid, serial: Option<&str>) -> Result<(), StartError> {
    let path = dir.join(FILE_NAME);
    let serial = serial.map_or_else(String::new, |serial| format!("certSerialId: '{serial}'\n"));
    let text = format!("uuid: {uuid}\n{serial}");
    create_dir_durably(disk, dir)
        .and_then(|()| replace_file(disk, &path, text.as_bytes()))
        .map_err(StartError::io("write", &path))
}

#[cfg(test)]
mod tests {
    use ozone_common::rng::OsRng;
    use ozone_disk::RealDisk;

    use super::*;

    #[test]
    fn identity_survives_restarts_and_damage_is_an_error() {
        let dir = tempfile::tempdir().unwrap();
        let home = dir.path().join("id");
        let first = load_or_create(&RealDisk, &home, &[], &OsRng).unwrap();
        assert_eq!(
            load_or_create(&RealDisk, &home, &[], &OsRng).unwrap(),
            first
        );
        record_serial(&RealDisk, &home, first, "7").unwrap();
        assert_eq!(
            load_or_create(&RealDisk, &home, &[], &OsRng).unwrap(),
            first
        );
        let text = std::fs::read_to_string(home.join(FILE_NAME)).unwrap();
        assert!(text.contains("certSerialId: '7'"), "{text}");
        std::fs::write(home.join(FILE_NAME), "uuid: nonsense\n").unwrap();
        assert!(load_or_create(&RealDisk, &home, &[], &OsRng).is_err());
    }

    #[test]
    fn a_missing_identity_is_recovered_only_from_volumes_that_agree() {
        let dir = tempfile::tempdir().unwrap();
        let (home, owners) = (dir.path().join("id"), [7, 8].map(Uuid::from_u128));
        let dirs = ["new", "a", "b"].map(|name| dir.path().join(name));
        for (data, owner) in dirs[1..].iter().zip(owners) {
            let version = VolumeVersion {
                storage_id: "DS-1".into(),
                cluster_id: "CID-1".into(),
                datanode_uuid: owner.to_string(),
                c_time: 1,
                layout_version: 1,
            };
            version.write(&RealDisk, data).unwrap();
        }
        let text = load_or_create(&RealDisk, &home, &dirs, &OsRng)
            .unwrap_err()
            .to_string();
        assert!(
            owners.iter().all(|id| text.contains(&id.to_string())),
            "{text}"
        );
        assert!(!home.join(FILE_NAME).exists(), "no new identity is created");
        assert_eq!(
            load_or_create(&RealDisk, &home, &dirs[..2], &OsRng).unwrap(),
            owners[0]
        );
    }
}
