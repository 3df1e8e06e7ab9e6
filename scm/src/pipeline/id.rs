//! The id of a pipeline names its replication factor and its class. Every replica stores that id, so both outlive SCM.

use ozone_common::ids::PipelineId;
use ozone_common::rng::Rng;
use ozone_model::{DiskClass, Redundancy, StoragePolicy};
use ozone_proto::hdds::ReplicationType;
use uuid::{Builder, Version};

/// The byte of the UUID that holds the factor.
const FACTOR_BYTE: usize = 7;

/// Returns a random UUID of version 8.
pub(crate) fn generate(rng: &dyn Rng, policy: StoragePolicy) -> PipelineId {
    let mut bytes = rng.uuid().into_bytes();
    bytes[FACTOR_BYTE] = policy.redundancy.factor() as u8;
    policy.class.mark(&mut bytes);
    PipelineId(Builder::from_custom_bytes(bytes).into_uuid())
}

/// Returns `None` for the ids of older releases.
pub(crate) fn replication_of(id: PipelineId) -> Option<Redundancy> {
    let mut bytes = id.0.into_bytes();
    DiskClass::Disk.mark(&mut bytes);
    let factor = i32::from(bytes[FACTOR_BYTE]);
    Redundancy::from_config(ReplicationType::Ratis as i32, factor, None)
        .filter(|_| id.0.get_version() == Some(Version::Custom))
}
