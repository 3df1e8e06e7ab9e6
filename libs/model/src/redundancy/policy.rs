//! Where and how a block is stored (docs/design/repair.md).

use std::fmt;

use ozone_proto::hdds::Pipeline;
use ozone_proto::namespace::Replication;
use uuid::{Uuid, Version};

use super::Redundancy;

/// The byte and the bit of a pipeline's UUID that mark the class SSD.
const SSD_BIT: (usize, u8) = (7, 0x80);

/// A kind of disk. Apache Ozone calls it the storage type.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DiskClass {
    #[default]
    Disk,
    Ssd,
}

impl DiskClass {
    /// In the order of their discriminants.
    pub const ALL: [Self; 2] = [Self::Disk, Self::Ssd];

    /// Converts the flag of a message.
    pub fn from_ssd(ssd: bool) -> Self {
        Self::ALL[usize::from(ssd)]
    }

    pub fn is_ssd(self) -> bool {
        self == Self::Ssd
    }

    /// Returns the class of the containers that a pipeline writes. Every replica stores that id, and so knows its class.
    pub fn of_pipeline(id: Uuid) -> Self {
        let is_marked = id.as_bytes()[SSD_BIT.0] & SSD_BIT.1 != 0;
        Self::from_ssd(is_marked && id.get_version() == Some(Version::Custom))
    }

    /// Like [`Self::of_pipeline`], for the text of an id.
    pub fn of_pipeline_text(id: &str) -> Self {
        id.parse().map_or(Self::Disk, Self::of_pipeline)
    }

    /// Puts the class into the bytes of a UUID of version 8.
    pub fn mark(self, id: &mut [u8; 16]) {
        id[SSD_BIT.0] &= !SSD_BIT.1;
        id[SSD_BIT.0] |= SSD_BIT.1 * u8::from(self.is_ssd());
    }
}

impl fmt::Display for DiskClass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_ssd() { "SSD" } else { "DISK" })
    }
}

/// A redundancy on a class of disks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StoragePolicy {
    pub redundancy: Redundancy,
    pub class: DiskClass,
}

impl Redundancy {
    pub const fn on(self, class: DiskClass) -> StoragePolicy {
        StoragePolicy {
            redundancy: self,
            class,
        }
    }
}

impl StoragePolicy {
    /// See [`Redundancy::of_row`].
    pub fn of_row(replication: Option<Replication>) -> Self {
        let class = DiskClass::from_ssd(replication.is_some_and(|it| it.ssd));
        Redundancy::of_row(replication).on(class)
    }

    /// Returns the policy of a pipeline that SCM has described.
    pub fn of_pipeline(pipeline: &Pipeline) -> Self {
        Redundancy::of_pipeline(pipeline).on(DiskClass::of_pipeline_text(&pipeline.id.text()))
    }

    /// Returns the policy of writes that fill no stripe.
    #[must_use]
    pub fn staged(self) -> Self {
        self.redundancy.staged().on(self.class)
    }
}

impl From<Redundancy> for StoragePolicy {
    fn from(redundancy: Redundancy) -> Self {
        redundancy.on(DiskClass::Disk)
    }
}

impl From<StoragePolicy> for Replication {
    fn from(policy: StoragePolicy) -> Self {
        Self {
            ssd: policy.class.is_ssd(),
            ..policy.redundancy.into()
        }
    }
}

impl fmt::Display for StoragePolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.class {
            DiskClass::Disk => self.redundancy.fmt(f),
            DiskClass::Ssd => write!(f, "{} on SSD", self.redundancy),
        }
    }
}
