//! The choice of a volume for a new container.

use std::sync::Arc;

use ozone_proto::space::Room;

use super::{ContainerSet, State};
use crate::error::OpResult;
use crate::volume::{Volume, VolumeSet};

impl ContainerSet {
    /// Picks the volume with the most free space per open container. Containers start empty, so free space alone would
    /// put all of them on one disk. Blocking.
    pub(super) fn choose_volume(&self, volumes: &VolumeSet, bytes: u64) -> OpResult<Arc<Volume>> {
        let mut open = self.list();
        open.retain(|container| container.state() == State::Open);
        let working = volumes
            .iter()
            .filter(|it| it.failure().is_none() && !it.is_stalled());
        let shares = working.filter_map(|volume| {
            let disk = volume.report(0);
            let here = open
                .iter()
                .filter(|it| it.volume.storage_id() == volume.storage_id());
            let share = disk.remaining / (here.count() as u64 + 1);
            (Room::of(&disk) == Room::Ample && disk.remaining >= bytes)
                .then(|| (share, volume.clone()))
        });
        match shares.max_by_key(|(share, _)| *share) {
            Some((_, volume)) => Ok(volume),
            None => volumes.choose(bytes),
        }
    }
}
