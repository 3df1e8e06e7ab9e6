//! CreateVolume.

use ozone_common::names;
use ozone_om_schema::{VolumeIdKey, VolumeKey, VolumeName};
use ozone_proto::ids::VolumeId;
use ozone_proto::namespace::{DirRef, InodeKind, InodeRow, VolumeRow};
use ozone_proto::om::{CreateVolumeRequest, CreateVolumeResponse, Status};

use crate::access::new_objects;
use crate::access::rights::{Access, Right};
use crate::error::{OmError, Result};
use crate::ops::inode::create::{Attributes, initial_row};
use crate::ops::operation::{
    Inputs, LeaseEffects, Operation, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::limits;
use crate::state::namespace::{self, ROW_VERSION, root};
use crate::state::target::Target;
use crate::tables;

impl Operation for CreateVolumeRequest {
    type Reply = CreateVolumeResponse;
    const VERB: Verb = Verb {
        effects: LeaseEffects::GLOBAL,
        ..Verb::write(Access::Right(Right::Create), RowBound::Few, Space::Takes)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Volume(&self.volume_info.volume));
    }

    fn inputs(&mut self) -> Inputs<'_> {
        Inputs::Volume(&mut self.volume_info)
    }
}

impl WriteOperation for CreateVolumeRequest {
    fn validate(&self) -> Result<()> {
        limits::check_label(&self.volume_info.admin_name)?;
        limits::check_label(&self.volume_info.owner_name)
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        apply(self, ctx)
    }
}

pub fn apply(request: &CreateVolumeRequest, apply: &mut Apply<'_>) -> Result<CreateVolumeResponse> {
    let info = &request.volume_info;
    let mut row = create(apply, &info.volume, &info.owner_name, &info.admin_name)?;
    let mut volume = namespace::volume(apply, &info.volume)?;
    volume.quota_bytes = info
        .quota_in_bytes
        .and_then(|q| i64::try_from(q).ok())
        .filter(|q| *q > 0)
        .unwrap_or(-1);
    volume.quota_namespace = info.quota_in_namespace.filter(|q| *q > 0).unwrap_or(-1);
    new_objects::init_container(apply, &mut row, &InodeRow::default(), &info.volume_acls)?;
    volume.inode = Some(row);
    apply.put_volume(&volume);
    Ok(CreateVolumeResponse {})
}

/// Creates a volume and returns its inode.
pub fn create(apply: &mut Apply<'_>, name: &str, owner: &str, admin: &str) -> Result<InodeRow> {
    names::validate_volume_name(name, true)
        .map_err(|e| OmError::refused(Status::InvalidVolumeName, e.to_string()))?;
    if tables::VOLUME.contains(apply, &VolumeKey::new(name))? {
        return Err(OmError::refused(
            Status::VolumeAlreadyExists,
            "Volume already exists",
        ));
    }
    let row = container_inode(apply)?;
    let volume = VolumeRow {
        version: ROW_VERSION,
        inode: Some(row.clone()),
        name: name.to_owned(),
        admin: admin.to_owned(),
        owner: owner.to_owned(),
        quota_bytes: -1,
        quota_namespace: -1,
        used_namespace: 0,
    };
    apply.put_volume(&volume);
    apply.put(
        tables::VOLUME_ID,
        &VolumeIdKey(VolumeId(row.object_id)),
        &VolumeName(name.to_owned()),
    );
    apply.name_changed(&DirRef::default(), name.as_bytes());
    let mut top = root(apply)?;
    top.nlink = top.nlink.saturating_add(1);
    top.mtime_ns = apply.time_ns;
    top.ctime_ns = apply.time_ns;
    apply.store(&namespace::Slot::Root, &top)?;
    Ok(row)
}

/// Builds the directory inode of a new volume or bucket.
pub fn container_inode(apply: &mut Apply<'_>) -> Result<InodeRow> {
    let attributes = Attributes {
        object_id: apply.next_id()?,
        kind: InodeKind::Directory,
        mode: 0o777 & !apply.command.umask(),
        uid: apply.command.caller.uid,
        gid: apply.command.caller.gid,
        replication: None,
        owner: String::new(),
    };
    initial_row(apply, attributes, &InodeRow::default())
}
