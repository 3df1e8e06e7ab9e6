//! RenameKey. As in Apache Ozone, the target must not exist and its parent directory must exist.

use ozone_proto::namespace::RenameRequest;
use ozone_proto::om::{RenameKeyRequest, RenameKeyResponse, Status};

use crate::access::rights::{Access, Right};
use crate::error::{OmError, Result};
use crate::leader::Leader;
use crate::ops::draft;
use crate::ops::inode;
use crate::ops::operation::{
    LeaseEffects, Operation, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::namespace::{self, drafts, kept_drafts, key_path};
use crate::state::target::Target;
use crate::store::Store;

impl Operation for RenameKeyRequest {
    type Reply = RenameKeyResponse;
    const VERB: Verb = Verb {
        effects: LeaseEffects::METADATA,
        // Deleting through the trash needs a rename.
        ..Verb::write(Access::Right(Right::Move), RowBound::Few, Space::Frees)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        let args = &self.key_args;
        targets.name(Target::Session(args.session()));
        targets.add_with(Right::Move, Target::key(args));
        targets.add_with(
            Right::Create,
            Target::Key(&args.volume_name, &args.bucket_name, &self.to_key_name),
        );
    }
}

impl WriteOperation for RenameKeyRequest {
    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        apply(self, ctx)
    }

    async fn finish(
        &self,
        reply: Option<&Self::Reply>,
        _client: &[u8],
        leader: &Leader,
    ) -> Result<()> {
        match reply {
            Some(_) => note_key_moved(self, leader).await,
            None => Ok(()),
        }
    }
}

/// Records the new location of the file that now has the target name, for the sessions that have it open.
async fn note_key_moved(request: &RenameKeyRequest, leader: &Leader) -> Result<()> {
    let request = request.clone();
    let lookup = move |rows: &Store| {
        let args = &request.key_args;
        let bucket = namespace::bucket(rows, &args.volume_name, &args.bucket_name)?;
        let root = namespace::bucket_root(&bucket);
        let found = key_path::resolve(rows, &root, &request.to_key_name)?;
        Ok(found.map(|(dir, name, found)| (found.row.object_id, dir, name)))
    };
    if let Some((object, dir, name)) = leader.read(lookup).await? {
        leader.open_files.record_rename(object, dir, &name);
    }
    Ok(())
}

pub fn apply(request: &RenameKeyRequest, apply: &mut Apply<'_>) -> Result<RenameKeyResponse> {
    let args = &request.key_args;
    let bucket = namespace::bucket(apply, &args.volume_name, &args.bucket_name)?;
    let root = namespace::bucket_root(&bucket);
    let from = key_path::stored(apply, &root, &args.key_name);
    let from = key_path::split(&root, &from)?;
    let to = key_path::stored(apply, &root, &request.to_key_name);
    let to = key_path::split(&root, &to)?;
    let from_dir = key_path::parent(apply, &root, &from)?
        .ok_or_else(|| key_path::not_found(&args.key_name))?;
    if namespace::child(apply, &from_dir, from[from.len() - 1])?.is_none() {
        return Err(key_path::not_found(&args.key_name));
    }
    let to_dir = key_path::parent(apply, &root, &to)?.ok_or_else(|| {
        OmError::refused(
            Status::KeyRenameError,
            format!("the directory of {} does not exist", request.to_key_name),
        )
    })?;
    if namespace::child(apply, &to_dir, to[to.len() - 1])?.is_some() {
        let message = format!("Key with name {} already exists", request.to_key_name);
        return Err(OmError::refused(Status::KeyAlreadyExists, message));
    }
    let rename = RenameRequest {
        from_dir: Some(from_dir),
        from_name: from[from.len() - 1].to_vec().into(),
        to_dir: Some(to_dir),
        to_name: to[to.len() - 1].to_vec().into(),
        no_replace: true,
        ..Default::default()
    };
    if root.is_object_store() {
        inode::rename::check_markers(&rename, apply)?;
        if drafts::is_displaced(apply, &root, &rename.from_name)? {
            // The caller means the object, and may have no right to the draft.
            kept_drafts::set_aside(apply, &root, &rename.from_name, None)?;
        }
        draft::names::move_key(&rename, &root, apply)?;
    } else {
        inode::rename::apply(&rename, apply)?;
    }
    Ok(RenameKeyResponse {})
}
