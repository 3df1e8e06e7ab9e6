//! The choice of a volume for a new container.

use std::sync::Arc;

use ozone_blockio::BUSY_PERCENT;
use ozone_model::DiskClass;
use ozone_proto::space::Room;

use super::{ContainerSet, NewContainer, State};
use crate::error::OpResult;
use crate::volume::{Volume, VolumeSet};

impl ContainerSet {
    /// Picks the volume with the most free space per open container. Containers start empty, so free space alone would
    /// put all of them on one disk. An idle volume with half as much comes before a busy one. Blocking.
    ///
    /// The volumes of the other class count only if none of the container's has room.
    ///
    /// A conversion writes to all open units at once, so a unit first avoids the volumes that have another.
    ///
    /// The container counts for that volume until the caller removes it from `placed`: a stream creates several at once.
    pub(super) fn choose_volume(
        &self,
        volumes: &VolumeSet,
        container: &NewContainer,
    ) -> OpResult<Arc<Volume>> {
        let (id, bytes, is_unit) = (
            container.id,
            container.required_space,
            container.unit.is_some(),
        );
        let working = volumes
            .iter()
            .filter(|it| it.failure().is_none() && !it.is_stalled());
        let mut roomy = Vec::from_iter(working.filter_map(|volume| {
            let disk = volume.report(0);
            (Room::of(&disk) == Room::Ample && disk.remaining >= bytes)
                .then_some((disk.remaining, volume))
        }));
        let class = DiskClass::of_pipeline_text(&container.pipeline_id);
        if roomy.iter().any(|(_, volume)| volume.class() == class) {
            roomy.retain(|(_, volume)| volume.class() == class);
        }
        let mut placed = self.placed.lock();
        let mut open = self.list();
        open.retain(|it| it.state() == State::Open && !placed.contains_key(&it.id));
        open.retain(|it| !is_unit || it.unit().is_some());
        let shares = Vec::from_iter(roomy.into_iter().map(|(remaining, volume)| {
            let disk = volume.storage_id();
            let old = open
                .iter()
                .filter(|it| it.volume.storage_id() == disk)
                .count();
            let new = placed.values().filter(|it| *it == disk).count();
            let is_idle = new == 0
                && if is_unit {
                    old == 0
                } else {
                    volume.io().busy_percent() < BUSY_PERCENT
                };
            (remaining / (old + new + 1) as u64, is_idle, volume)
        }));
        let most = shares.iter().map(|it| it.0).max().unwrap_or(0);
        let best = shares
            .into_iter()
            .max_by_key(|(share, is_idle, _)| (*is_idle && *share >= most / 2, *share));
        let Some((_, _, volume)) = best else {
            drop(placed);
            return volumes.choose(bytes);
        };
        placed.insert(id, volume.storage_id().to_owned());
        Ok(volume)
    }
}
