//! DeleteVolume.

use ozone_om_schema::{VolumeIdKey, VolumeKey};
use ozone_proto::ids::VolumeId;
use ozone_proto::namespace::DirRef;
use ozone_proto::om::{DeleteVolumeRequest, DeleteVolumeResponse, Status};

use crate::access::rights::{Access, Right};
use crate::error::{OmError, Result};
use crate::ops::operation::{
    LeaseEffects, Operation, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::namespace::{self, Slot};
use crate::state::target::Target;
use crate::tables;

impl Operation for DeleteVolumeRequest {
    type Reply = DeleteVolumeResponse;
    const VERB: Verb = Verb {
        effects: LeaseEffects::GLOBAL,
        ..Verb::write(Access::Right(Right::Delete), RowBound::Few, Space::Frees)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Volume(&self.volume_name));
    }
}

impl WriteOperation for DeleteVolumeRequest {
    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        apply(self, ctx)
    }
}

pub fn apply(request: &DeleteVolumeRequest, apply: &mut Apply<'_>) -> Result<DeleteVolumeResponse> {
    delete(apply, &request.volume_name)?;
    Ok(DeleteVolumeResponse {})
}

/// Deletes a volume that holds no bucket.
pub fn delete(apply: &mut Apply<'_>, name: &str) -> Result<()> {
    let volume = namespace::volume(apply, name)?;
    if volume.used_namespace > 0 {
        let message = format!(
            "Volume {name} is not empty: delete its {} buckets first",
            volume.used_namespace
        );
        return Err(OmError::refused(Status::VolumeNotEmpty, message));
    }
    let id = volume.inode.map_or(0, |i| i.object_id);
    apply.delete(tables::VOLUME, &VolumeKey::new(name));
    apply.delete(tables::VOLUME_ID, &VolumeIdKey(VolumeId(id)));
    apply.name_changed(&DirRef::default(), name.as_bytes());
    apply.inode_changed(id);
    let mut top = namespace::root(apply)?;
    apply.adjust_nlink(&mut top, -1);
    top.mtime_ns = apply.time_ns;
    top.ctime_ns = apply.time_ns;
    apply.store(&Slot::Root, &top)
}
