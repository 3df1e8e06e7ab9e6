//! The disk space of the cluster, and the number of its datanodes.

use std::sync::Arc;
use std::time::Duration;

use ozone_model::{Scheme, StoragePolicy};
use ozone_proto::hdds::block::{GetContainerLocationsRequest, UsableSpace};
use ozone_proto::namespace::StatFsResponse;

use super::Blocks;
use crate::error::{Result, refuse};

/// How long the totals for statfs and the number of datanodes are cached.
const SPACE_TTL: Duration = Duration::from_secs(1);

/// The disks of all datanodes.
pub(crate) struct ClusterSpace {
    /// In bytes of disks.
    pub(crate) raw: StatFsResponse,
    usable: Vec<UsableSpace>,
}

impl ClusterSpace {
    /// Returns the space for the files of `policy`. If SCM has not listed that policy, it is estimated from the sums.
    pub(crate) fn usable(&self, StoragePolicy { redundancy, class }: StoragePolicy) -> UsableSpace {
        let wanted = (
            redundancy.nodes() as u32,
            redundancy.min_readable() as u32,
            class.is_ssd(),
        );
        let found = self
            .usable
            .iter()
            .find(|it| (it.copies, it.readable, it.ssd) == wanted);
        found.copied().unwrap_or_else(|| UsableSpace {
            capacity: redundancy.usable_bytes(self.raw.capacity),
            used: redundancy.usable_bytes(self.raw.used),
            available: redundancy.usable_bytes(self.raw.available),
            with_spill: redundancy.usable_bytes(self.raw.available),
            ..Default::default()
        })
    }
}

impl Blocks {
    /// Refuses a scheme that needs more datanodes than the cluster has.
    pub(crate) async fn check_datanodes(&self, scheme: Scheme) -> Result<()> {
        let (now, needed) = (self.clock.monotonic(), scheme.units());
        let (at, mut count) = *self.cluster_size.lock();
        if count < needed || now.saturating_sub(at) >= SPACE_TTL {
            count = self.locations_of(Vec::new(), None).await?.datanodes() as usize;
            *self.cluster_size.lock() = (now, count);
        }
        if count < needed {
            return Err(refuse::invalid(format!(
                "{scheme} needs {needed} datanodes, but the cluster has {count}: add datanodes, or choose another replication"
            )));
        }
        Ok(())
    }

    /// Returns the number of datanodes, which [`Self::stat_fs`] refreshes.
    pub(crate) fn cluster_size(&self) -> usize {
        self.cluster_size.lock().1
    }

    /// Returns the raw disk space of the cluster, in bytes.
    pub async fn stat_fs(&self) -> Result<StatFsResponse> {
        Ok(self.space().await?.raw)
    }

    /// Returns the space as SCM has last told it.
    pub(crate) async fn space(&self) -> Result<Arc<ClusterSpace>> {
        let now = self.clock.monotonic();
        if let Some((at, space)) = self.space.lock().as_ref()
            && now.saturating_sub(*at) < SPACE_TTL
        {
            return Ok(space.clone());
        }
        let request = GetContainerLocationsRequest {
            with_usable: Some(true),
            ..Default::default()
        };
        let found = self.query_locations(request).await?;
        let raw = StatFsResponse {
            capacity: found.capacity(),
            used: found.used(),
            available: found.remaining(),
            ..Default::default()
        };
        *self.cluster_size.lock() = (now, found.datanodes() as usize);
        let space = Arc::new(ClusterSpace {
            raw,
            usable: found.usable,
        });
        *self.space.lock() = Some((now, space.clone()));
        Ok(space)
    }
}
