//! The id of a pipeline names its replication factor. Every replica stores that id, so the factor outlives SCM.

use ozone_common::ids::PipelineId;
use ozone_common::rng::Rng;
use ozone_model::Redundancy;
use ozone_proto::hdds::ReplicationType;
use uuid::{Builder, Version};

/// The byte of the UUID that holds the factor.
const FACTOR_BYTE: usize = 7;

/// Returns a random UUID of version 8.
pub(crate) fn generate(rng: &dyn Rng, replication: Redundancy) -> PipelineId {
    let mut bytes = rng.uuid().into_bytes();
    bytes[FACTOR_BYTE] = replication.factor() as u8;
    PipelineId(Builder::from_custom_bytes(bytes).into_uuid())
}

/// Returns `None` for the ids of older releases.
pub(crate) fn replication_of(id: PipelineId) -> Option<Redundancy> {
    let factor = i32::from(id.0.as_bytes()[FACTOR_BYTE]);
    Redundancy::from_config(ReplicationType::Ratis as i32, factor, None)
        .filter(|_| id.0.get_version() == Some(Version::Custom))
}
