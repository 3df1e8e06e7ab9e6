//! A directory with Hadoop's prefix for its storage type, such as `[SSD]/srv/1`.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

/// The directory of a disk. It prints in the form that it parses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskDir {
    /// It may be relative.
    pub path: PathBuf,
    /// There are two classes, so Hadoop's faster types count as SSD, and its slower ones as DISK.
    pub is_ssd: bool,
}

/// A prefix names no storage type.
#[derive(Debug, thiserror::Error)]
#[error("{0:?} has an unknown storage type: begin it with [SSD] or [DISK], or with neither")]
pub struct UnknownStorageType(String);

impl FromStr for DiskDir {
    type Err = UnknownStorageType;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let unknown = || UnknownStorageType(text.to_owned());
        let (kind, path) = match text.strip_prefix('[') {
            Some(rest) => rest.split_once(']').ok_or_else(unknown)?,
            None => ("DISK", text),
        };
        let is_ssd = match kind.to_ascii_uppercase().as_str() {
            "SSD" | "RAM_DISK" | "NVDIMM" => true,
            "DISK" | "ARCHIVE" => false,
            _ => return Err(unknown()),
        };
        let path = path.strip_prefix("file://").unwrap_or(path).into();
        Ok(Self { path, is_ssd })
    }
}

impl fmt::Display for DiskDir {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let prefix = if self.is_ssd { "[SSD]" } else { "" };
        write!(f, "{prefix}{}", self.path.display())
    }
}
