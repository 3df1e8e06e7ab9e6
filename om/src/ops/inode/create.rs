//! Create: adds a file, directory, symbolic link or special file to a directory. A new directory in `/` is a volume,
//! and a new directory in a volume is a bucket.

use ozone_model::hadoop::trash::TRASH;
use ozone_model::{ContentUsage, PosixAcl};
use ozone_om_schema::{ChildKey, InodeKey};
use ozone_proto::journal::JournalOperation;
use ozone_proto::namespace::{
    CreateRequest, CreateResponse, DirRef, Inode, InodeKind, InodeRow, LocationRow, Replication,
};
use ozone_proto::om::{BucketLayoutProto, Status};

use super::tmpfile;
use crate::access::new_objects;
use crate::access::rights::{Access, Mounts, Right};
use crate::error::{OmError, Result, refuse};
use crate::leader::Leader;
use crate::leader::grants::Grantor;
use crate::leader::grants::Leasable;
use crate::ops::draft;
use crate::ops::operation::{
    Inputs, LeaseEffects, Operation, Plan, Prepare, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::ops::{bucket, session, volume};
use crate::state::apply::{Apply, without_location};
use crate::state::arrival;
use crate::state::encryption;
use crate::state::journal;
use crate::state::namespace::{self, Level, ROW_VERSION, SETGID, bucket_layout, implied};
use crate::state::redundancy;
use crate::state::target::Target;
use crate::state::unfinished;
use crate::state::usage;
use crate::tables;

/// Maximum length of a symbolic link's target in bytes, as on Linux.
const MAX_TARGET: usize = 4095;

impl Operation for CreateRequest {
    type Reply = CreateResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::Writable,
        ..Verb::write(Access::Right(Right::Create), RowBound::Few, Space::Takes)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Session(self.session));
        targets.add(Target::Entry(self.dir.as_ref(), &self.name));
    }

    fn plan(&self) -> Plan {
        Plan {
            effects: LeaseEffects::system_call_in(self.dir),
            ..Self::VERB.plan()
        }
    }

    fn inputs(&mut self) -> Inputs<'_> {
        Inputs::Create(self)
    }

    fn leasable<'r>(&self, reply: &'r mut Self::Reply) -> Option<Leasable<'r>> {
        Some(Leasable::entries(None, reply.inode.iter_mut().chain(&mut reply.parent)).separately())
    }

    fn grant_delegations(&self, reply: &mut Self::Reply, grantor: &Grantor<'_>) {
        if !reply.existed {
            grantor.created(self, reply.inode.as_mut());
        }
    }
}

impl WriteOperation for CreateRequest {
    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        if matches!(
            self.dir.as_ref().map(namespace::level),
            Some(Level::Volume(_))
        ) {
            ctx.leader.check_default_scheme().await?;
        }
        ctx.begin_create(self);
        Ok(())
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        apply(self, ctx)
    }

    fn register_opens(&self, reply: &Self::Reply, leader: &Leader) {
        register_open(self, reply.inode.as_ref(), leader);
    }
}

/// Records that the request's session, if any, has the created inode open.
pub(super) fn register_open(request: &CreateRequest, inode: Option<&Inode>, leader: &Leader) {
    if let Some(row) = inode.and_then(|inode| inode.row.as_ref()) {
        leader.open_files.opened(request.session, row.object_id);
    }
}

pub fn apply(request: &CreateRequest, apply: &mut Apply<'_>) -> Result<CreateResponse> {
    let created = create(request, apply)?;
    if let Some(Inode {
        r#ref: Some(file),
        row: Some(row),
        ..
    }) = &created.inode
        && row.kind() == InodeKind::File
        && row.data_version == apply.index
    {
        unfinished::on_change(apply, file, "")?;
    }
    Ok(created)
}

fn create(request: &CreateRequest, apply: &mut Apply<'_>) -> Result<CreateResponse> {
    let dir = *namespace::dir_of(request.dir.as_ref())?;
    if request.unnamed {
        return tmpfile::create(request, apply, &dir);
    }
    if draft::applies(apply, &dir) {
        return draft::names::create(request, &dir, apply);
    }
    bucket_layout::of(&dir).check_new_name(&dir, &request.name)?;
    let parent = namespace::directory(apply, &dir)?.row;
    if let Some(found) = namespace::child(apply, &dir, &request.name)? {
        return existing(request, &dir, found.row, parent);
    }
    let (row, parent) = match namespace::level(&dir) {
        Level::Root => {
            let row = create_volume(request, apply)?;
            (row, namespace::directory(apply, &dir)?.row)
        }
        Level::Volume(_) => {
            let row = create_bucket(request, apply, &dir)?;
            (row, namespace::directory(apply, &dir)?.row)
        }
        Level::Bucket { .. } => {
            let mut row = new_row(request, apply, &dir, &parent)?;
            implied::keep(apply, &dir, &parent)?;
            let parent = insert_entry(apply, &dir, &request.name, &mut row)?;
            journal::record(apply, JournalOperation::Create, (&dir, &request.name), &row)?;
            (row, parent)
        }
    };
    Ok(CreateResponse {
        inode: Some(namespace::inode(&dir, &request.name, row)),
        existed: false,
        parent: without_location(parent),
    })
}

/// Builds the reply if the name exists. If the inode has the object id that the caller chose, the request is a retry
/// and succeeds again.
pub(crate) fn existing(
    request: &CreateRequest,
    dir: &DirRef,
    found: InodeRow,
    parent: InodeRow,
) -> Result<CreateResponse> {
    let is_retry = request.object_id != 0 && request.object_id == found.object_id;
    let may_reuse = request.object_id == 0 && !request.exclusive && request.kind == found.kind;
    if !is_retry && !may_reuse {
        return Err(refuse::exists(&request.name));
    }
    Ok(CreateResponse {
        inode: Some(namespace::inode(dir, &request.name, found)),
        existed: !is_retry,
        parent: without_location(parent).filter(|_| is_retry),
    })
}

fn directory_only(request: &CreateRequest, what: &str) -> Result<String> {
    if request.object_id != 0 {
        let message = format!("a {what} gets its object id from the OM");
        return Err(refuse::invalid(message));
    }
    if request.kind() != InodeKind::Directory {
        let message = format!("only directories can be created here: each is a {what}");
        return Err(OmError::refused(Status::PermissionDenied, message));
    }
    Ok(String::from_utf8_lossy(&request.name).into_owned())
}

fn create_volume(request: &CreateRequest, apply: &mut Apply<'_>) -> Result<InodeRow> {
    let name = directory_only(request, "volume")?;
    let owner = apply.command.caller.user.clone();
    let row = volume::create::create(apply, &name, &owner, &owner)?;
    let row = owned_by(request, row, &namespace::root(apply)?, apply);
    apply.store(&namespace::Slot::Volume(name), &row)?;
    Ok(row)
}

fn create_bucket(request: &CreateRequest, apply: &mut Apply<'_>, dir: &DirRef) -> Result<InodeRow> {
    let name = directory_only(request, "bucket")?;
    let volume = namespace::volume_by_id(apply, dir.volume())?
        .ok_or_else(|| refuse::no_directory(dir.volume_id))?;
    let new = bucket::create::NewBucket {
        name: name.clone(),
        owner: apply.command.caller.user.clone(),
        layout: BucketLayoutProto::FileSystemOptimized,
        gdpr: false,
        replication: None,
        ssd: false,
        default_undelete: true,
        quota_bytes: -1,
        quota_namespace: -1,
    };
    let row = bucket::create::create(apply, volume.clone(), new)?;
    let row = owned_by(request, row, &volume.inode.unwrap_or_default(), apply);
    apply.store(
        &namespace::Slot::Bucket {
            volume: volume.name,
            bucket: name,
        },
        &row,
    )?;
    Ok(row)
}

fn owned_by(
    request: &CreateRequest,
    row: InodeRow,
    parent: &InodeRow,
    apply: &Apply<'_>,
) -> InodeRow {
    let mut row = InodeRow {
        mode: request.mode & 0o7777,
        uid: request.uid,
        gid: request.gid,
        ..row
    };
    inherit(request, &mut row, parent, apply);
    row
}

/// Returns whether the directory has got the rights of one that a key creates.
fn inherit(
    request: &CreateRequest,
    row: &mut InodeRow,
    parent: &InodeRow,
    apply: &Apply<'_>,
) -> bool {
    let as_key = request.as_key && apply.command.private && namespace::is_dir(row);
    if as_key {
        row.mode |= 0o777;
    }
    row.inherit_permissions(
        parent,
        if as_key {
            apply.command.umask()
        } else {
            request.umask
        },
    );
    as_key
}

/// The row of a new inode in a bucket. It is not stored yet.
pub(super) fn new_row(
    request: &CreateRequest,
    apply: &mut Apply<'_>,
    dir: &DirRef,
    parent: &InodeRow,
) -> Result<InodeRow> {
    bucket_layout::of(dir).check_filesystem()?;
    row_in_bucket(request, apply, dir, parent)
}

/// Like [`new_row`], in any layout.
pub(crate) fn row_in_bucket(
    request: &CreateRequest,
    apply: &mut Apply<'_>,
    dir: &DirRef,
    parent: &InodeRow,
) -> Result<InodeRow> {
    if request.symlink_target.len() > MAX_TARGET {
        let message = format!("the target of the symbolic link exceeds {MAX_TARGET} bytes");
        return Err(OmError::refused(Status::NameTooLong, message));
    }
    // A whiteout opens no device: as on Linux, every user may create one.
    if (request.kind(), request.rdev) != (InodeKind::CharDevice, 0) {
        apply.command.caller.check_new(request.kind())?;
    }
    apply.check_reachable(dir)?;
    let bucket = namespace::bucket_by_id(apply, dir.volume(), dir.bucket())?
        .ok_or_else(|| refuse::no_directory(dir.bucket_id))?;
    let attributes = Attributes {
        object_id: session::lifecycle::assign_id(apply, request.object_id)?,
        kind: request.kind(),
        mode: request.mode,
        uid: request.uid,
        gid: request.gid,
        replication: redundancy::of_new_file(&bucket, apply.command.default_replication),
        owner: apply.command.caller.user.clone(),
    };
    let mut row = initial_row(apply, attributes, parent)?;
    if request.kind() == InodeKind::File {
        row.encryption = encryption::default_of(&bucket);
    }
    row.rdev = request.rdev;
    // A change of the mode can lock such a file, so the leader does not delegate its row.
    row.lock = bucket
        .object_lock
        .filter(|_| request.kind() == InodeKind::File)
        .map(|_| Box::default());
    row.symlink_target = request.symlink_target.clone();
    if row.kind == i32::from(InodeKind::Symlink) {
        row.size = row.symlink_target.len() as u64;
    }
    if inherit(request, &mut row, parent, apply) {
        let is_trash = dir.parent_id == dir.bucket_id && request.name == TRASH;
        if is_trash || !new_objects::follows_default_acl(parent) {
            new_objects::follow_parent(apply, &mut row);
        }
        if is_trash {
            new_objects::give_to_bucket_owner(&mut row, &bucket);
        }
    }
    Ok(row)
}

/// The attributes of a new inode.
pub struct Attributes {
    pub object_id: u64,
    pub kind: InodeKind,
    /// Permission bits.
    pub mode: u32,
    pub uid: u32,
    /// Ignored if the parent directory is set-gid.
    pub gid: u32,
    /// `None` selects the cluster's default.
    pub replication: Option<Replication>,
    /// User name, as the object interface shows it.
    pub owner: String,
}

/// Builds the row of a new inode in the directory `parent`. Refuses kinds that cannot be created.
pub fn initial_row(apply: &Apply<'_>, new: Attributes, parent: &InodeRow) -> Result<InodeRow> {
    let directory = new.kind == InodeKind::Directory;
    if !matches!(
        new.kind,
        InodeKind::Directory
            | InodeKind::File
            | InodeKind::Symlink
            | InodeKind::Fifo
            | InodeKind::CharDevice
            | InodeKind::BlockDevice
            | InodeKind::Socket
    ) {
        return Err(refuse::invalid("cannot create an inode of this kind"));
    }
    let inherits = parent.mode & SETGID != 0;
    let mut mode = new.mode & 0o7777;
    if inherits && directory {
        mode |= SETGID;
    }
    Ok(InodeRow {
        version: ROW_VERSION,
        object_id: new.object_id,
        update_id: apply.index,
        data_version: apply.index,
        kind: new.kind.into(),
        mode,
        uid: new.uid,
        gid: if inherits { parent.gid } else { new.gid },
        nlink: if directory { 2 } else { 1 },
        atime_ns: apply.time_ns,
        mtime_ns: apply.time_ns,
        ctime_ns: apply.time_ns,
        btime_ns: apply.time_ns,
        replication: new.replication,
        owner: new.owner,
        ..Default::default()
    })
}

/// Inserts an inode under an unused name in a directory of a bucket. Returns the directory's new row.
pub fn insert_entry(
    apply: &mut Apply<'_>,
    dir: &DirRef,
    name: &[u8],
    row: &mut InodeRow,
) -> Result<InodeRow> {
    store_entry(apply, dir, name, row)?;
    apply.touch_directory(dir, i32::from(namespace::is_dir(row)))
}

/// Like [`insert_entry`], but leaves the row of the directory.
pub(crate) fn store_entry(
    apply: &mut Apply<'_>,
    dir: &DirRef,
    name: &[u8],
    row: &mut InodeRow,
) -> Result<()> {
    arrival::record(apply, row);
    let row = &*row;
    let directory = namespace::is_dir(row);
    if directory {
        let key = ChildKey::of(dir, name);
        apply.put(tables::DIRECTORY, &key, row);
        let location = LocationRow {
            version: ROW_VERSION,
            parent_id: dir.parent_id,
            name: name.to_vec().into(),
            ..Default::default()
        };
        apply.put(
            tables::DIRECTORY_ID,
            &InodeKey::of(dir, row.id()),
            &location,
        );
    } else {
        let key = bucket_layout::of(dir).row_key(apply, dir, name)?;
        key.put(&mut apply.rows, row);
    }
    namespace::locations::set(apply, row.id(), dir, name);
    namespace::locations::set_key(apply, row, dir, name);
    apply.name_changed(dir, name);
    apply.account(dir, usage::of_name(directory) + row.content_usage());
    Ok(())
}
