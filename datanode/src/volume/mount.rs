//! Finds the mount that holds a directory. Device numbers would miss bind mounts, and change between boots.

use std::path::{Path, PathBuf};

/// An entry of the mount table. The default stands for a host without `/proc`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Mount {
    pub(super) point: PathBuf,
    /// The ids, device and root, which tell successive mounts at one point apart.
    instance: String,
}

impl Mount {
    /// Returns the mount that holds `dir`, or would hold it once it is created. Blocking.
    pub(super) fn of(dir: &Path) -> Self {
        let dir = std::path::absolute(dir).unwrap_or_default();
        let real = dir.ancestors().find_map(|dir| dir.canonicalize().ok());
        let table = std::fs::read("/proc/self/mountinfo").unwrap_or_default();
        Self::find(&String::from_utf8_lossy(&table), &real.unwrap_or(dir))
    }

    fn find(table: &str, dir: &Path) -> Self {
        let mounts = table.lines().filter_map(Self::parse);
        // Of several mounts at one point, the last hides the others.
        mounts
            .filter(|mount| dir.starts_with(&mount.point))
            .max_by_key(|mount| mount.point.as_os_str().len())
            .unwrap_or_default()
    }

    fn parse(line: &str) -> Option<Self> {
        let fields: Vec<_> = line.splitn(6, ' ').collect();
        let point = fields.get(4)?.replace(r"\040", " ").replace(r"\011", "\t");
        Some(Self {
            point: point.replace(r"\012", "\n").replace(r"\134", r"\").into(),
            instance: fields[..4].join(" "),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_deepest_and_latest_mount_holds_a_directory() {
        let table = "1 0 8:1 / / rw\n2 1 8:2 / /disk\\0401 rw\n3 2 8:3 / /disk\\0401 rw\n";
        let find = |dir| Mount::find(table, Path::new(dir));
        assert_eq!(find("/disk 1/data").instance, "3 2 8:3 /");
        assert_eq!(find("/disk 10/data").point, Path::new("/"));
    }
}
