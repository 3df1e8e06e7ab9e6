//! CreateKey for a file: creates its parents at once, and gives it a first block.

use ozone_model::{DiskClass, Redundancy};
use ozone_proto::hdds::ExcludeListProto;
use ozone_proto::namespace::{CreateRequest, DirRef, FileWriter, InodeKind, Wrapping};
use ozone_proto::om::{CreateKeyResponse, FileOptions, KeyArgs, Status};

use super::{allocated, check_quotas};
use crate::access::rights::Right;
use crate::error::{OmError, Result, refuse};
use crate::leader::Leader;
use crate::ops::inode;
use crate::ops::key::commit::create_parents;
use crate::ops::key::create::open;
use crate::state::apply::Apply;
use crate::state::namespace::{self, bucket_layout, implied, key_path};
use crate::state::redundancy::{self, RequestedRedundancy};
use crate::state::target::Target;

/// Deeper parents are created as for an upload, because the check of each level reads all above it.
const MAX_CHECKED_LEVELS: usize = 64;

/// Decides the replication, and adds the first block.
pub(crate) async fn prepare(args: &mut KeyArgs, leader: &Leader) -> Result<()> {
    let (volume, name) = (args.volume_name.clone(), args.bucket_name.clone());
    let bucket = leader
        .read_cached(move |rows| namespace::bucket(rows, &volume, &name))
        .await?;
    let default = bucket
        .replication
        .unwrap_or(leader.default_replication.into());
    let requested = RequestedRedundancy::of_key(args).to_row()?;
    // A client without settings asks for THREE, even of a cluster with one datanode or an erasure-coded bucket.
    let overrides_three = leader.default_replication == Redundancy::ONE
        || Redundancy::of_row(Some(default)).scheme().is_some();
    let replication = match redundancy::named(Some(requested)) {
        None => default,
        Some(Redundancy::THREE) if overrides_three => default,
        Some(_) => requested,
    };
    let redundancy =
        Redundancy::try_from(replication).map_err(|error| refuse::invalid(error.to_string()))?;
    args.set_type(redundancy.kind());
    args.set_factor(redundancy.factor());
    args.ec_replication_config = redundancy.ec_config();
    let block = leader.block_pool.take(
        &leader.blocks,
        redundancy.on(DiskClass::from_ssd(bucket.ssd)),
        ExcludeListProto::default(),
    );
    args.key_locations = vec![block.await?];
    Ok(())
}

pub(crate) fn apply(
    args: &KeyArgs,
    options: FileOptions,
    apply: &mut Apply<'_>,
) -> Result<CreateKeyResponse> {
    let (mut opened, mut reply) = open(args, apply).map_err(|error| match error.status() {
        Status::FileAlreadyExists => OmError::refused(Status::NotAFile, error.message()),
        _ => error,
    })?;
    let layout = bucket_layout::of(&opened.root);
    if !options.any_layout() {
        layout.check_filesystem()?;
    } else if layout.is_directory_name(&args.key_name) {
        let message = format!("{} names a directory: use createDirectory", args.key_name);
        return Err(OmError::refused(Status::NotAFile, message));
    }
    if opened.root.bucket().is_gdpr() {
        let message = "a Hadoop client cannot encrypt the files of a GDPR bucket: use a mount, S3 or `ozone fs`";
        return Err(OmError::refused(Status::NotSupportedOperation, message));
    }
    let dir = parent(args, &opened.root, options.recursive, apply)?;
    if !options.overwrite && namespace::child(apply, &dir, &opened.row.name)?.is_some() {
        return Err(refuse::exists(args.key_name.as_bytes()));
    }
    check_quotas(apply, &opened, &dir, 0)?;
    opened.row.writer = Some(FileWriter {
        wrapping: Wrapping::Hkdf.into(),
        parent_id: dir.parent_id,
        exclusive: !options.overwrite,
        ..Default::default()
    });
    opened.hold(apply, allocated(args.key_locations.first())?)?;
    for list in reply
        .key_info
        .iter_mut()
        .flat_map(|info| &mut info.key_location_list)
    {
        list.key_locations.clone_from(&args.key_locations);
    }
    Ok(reply)
}

/// Returns the directory of the file. No deletion by S3 removes it from now on.
fn parent(args: &KeyArgs, root: &DirRef, creates: bool, apply: &mut Apply<'_>) -> Result<DirRef> {
    let key = key_path::stored(apply, root, &args.key_name);
    let path = key_path::split(root, &key)?;
    let dir = if creates {
        let (upper, rest) = path.split_at((path.len() - 1).min(MAX_CHECKED_LEVELS));
        let dir = upper
            .iter()
            .try_fold(*root, |dir, name| subdirectory(args, &dir, name, apply))?;
        create_parents(apply, &dir, rest, args)?
    } else {
        key_path::parent(apply, root, &path)?.ok_or_else(|| {
            let message = format!(
                "the directory of {} does not exist: create it first",
                args.key_name
            );
            OmError::refused(Status::DirectoryNotFound, message)
        })?
    };
    let row = namespace::directory(apply, &dir)?.row;
    implied::keep(apply, &dir, &row)?;
    Ok(dir)
}

/// Finds or creates a parent. A job renames the directories of its files, so it must own them as after `mkdirs`. Without
/// the right to that, the directory is a shared one, as for an upload.
fn subdirectory(
    args: &KeyArgs,
    dir: &DirRef,
    name: &[u8],
    apply: &mut Apply<'_>,
) -> Result<DirRef> {
    if let Some(parent_id) = namespace::subdirectory_id(apply, dir, name)? {
        return Ok(DirRef { parent_id, ..*dir });
    }
    let request = CreateRequest {
        dir: Some(*dir),
        name: name.to_vec().into(),
        kind: InodeKind::Directory.into(),
        mode: 0o777,
        umask: apply.command.umask(),
        as_key: true,
        uid: apply.command.caller.uid,
        gid: apply.command.caller.gid,
        ..Default::default()
    };
    if let Some(principal) = &apply.command.principal {
        let entry = Target::EntryInBucket(Some(dir), &request.name);
        match principal.check_need(Right::Create, entry, None, apply) {
            Err(error) if error.status() == Status::PermissionDenied => {
                return create_parents(apply, dir, &[name, &[]], args);
            }
            outcome => outcome?,
        };
    }
    let created = inode::create::apply(&request, apply)?
        .inode
        .and_then(|inode| inode.row);
    Ok(dir.with_parent(created.ok_or_else(|| refuse::not_found(name))?.id()))
}
