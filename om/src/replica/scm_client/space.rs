//! The disk space of the cluster, and the number of its datanodes.

use std::time::Duration;

use ozone_model::Scheme;
use ozone_proto::namespace::StatFsResponse;

use super::Blocks;
use crate::error::{Result, refuse};

/// How long the totals for statfs and the number of datanodes are cached.
const SPACE_TTL: Duration = Duration::from_secs(1);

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
        let now = self.clock.monotonic();
        if let Some((at, space)) = self.space.lock().as_ref()
            && now.saturating_sub(*at) < SPACE_TTL
        {
            return Ok(*space);
        }
        let found = self.locations_of(Vec::new(), None).await?;
        let space = StatFsResponse {
            capacity: found.capacity(),
            used: found.used(),
            available: found.remaining(),
            ..Default::default()
        };
        *self.cluster_size.lock() = (now, found.datanodes() as usize);
        *self.space.lock() = Some((now, space));
        Ok(space)
    }
}
