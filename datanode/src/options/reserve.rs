//! The space of a data disk that clients cannot use. Compaction may borrow half of it, because it writes before it
//! frees. The other half keeps deletions, the database and the logs working.

use ozone_config::{Config, ConfigError};

const KEY: &str = "hdds.datanode.volume.min.free.space";

/// The size of the reserve.
#[derive(Debug, Clone, Copy)]
pub enum Reserve {
    /// The bytes that the operator has set.
    Fixed(u64),
    /// These bytes, or an eighth of a small disk.
    AtMost(u64),
}

impl Reserve {
    /// Reads the setting.
    pub fn from_config(config: &Config) -> Result<Self, ConfigError> {
        let bytes = config.get_size(KEY)?;
        Ok(if config.is_set(KEY) {
            Self::Fixed(bytes)
        } else {
            Self::AtMost(bytes)
        })
    }

    /// Returns the reserved bytes on a disk of `capacity` bytes.
    pub fn of(self, capacity: u64) -> u64 {
        match self {
            Self::Fixed(bytes) => bytes,
            Self::AtMost(bytes) => bytes.min(capacity / 8),
        }
    }
}
