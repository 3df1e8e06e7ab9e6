//! PutKey: creates and publishes a key in one command. In a filesystem bucket, a trailing slash creates a directory.

use ozone_proto::journal::JournalOperation;
use ozone_proto::namespace::{DirRef, InodeRow};
use ozone_proto::om::{KeyArgs, PutKeyRequest, PutKeyResponse, Status};

use super::commit::{create_parents, store_key};
use super::create::{check_path, new_inode};
use super::writers;
use crate::access::new_objects;
use crate::access::rights::{Access, Right};
use crate::error::{OmError, Result, refuse};
use crate::ops::inode;
use crate::ops::operation::{
    ContentAccess, Facts, Inputs, LeaseEffects, Operation, Plan, Prepare, Rights, RowBound, Space,
    Targets, Verb, WriteOperation,
};
use crate::ops::quota::reserve_upload;
use crate::state::apply::Apply;
use crate::state::content::etag;
use crate::state::limits;
use crate::state::namespace::{self, bucket_layout, key_path, versions};
use crate::state::{journal, lifecycle, object_lock};

impl Operation for PutKeyRequest {
    type Reply = PutKeyResponse;
    const VERB: Verb = Verb {
        effects: LeaseEffects::METADATA,
        ..Verb::write(
            Access::Right(Right::Put),
            RowBound::PerItem(0),
            Space::Takes,
        )
    };

    fn rights(&self) -> Rights<'_> {
        Rights {
            facts: Facts::Key(&self.key_args),
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.new_key(&self.key_args);
    }

    fn plan(&self) -> Plan {
        Plan {
            rows: RowBound::PerItem(limits::key_pieces(&self.key_args)),
            needs_early_check: ContentAccess::of_condition(&self.key_args).is_some(),
            content: ContentAccess::of_condition(&self.key_args),
            ..Self::VERB.plan()
        }
    }

    fn inputs(&mut self) -> Inputs<'_> {
        Inputs::NewKey(&mut self.key_args)
    }
}

impl WriteOperation for PutKeyRequest {
    fn validate(&self) -> Result<()> {
        limits::check_key(&self.key_args)
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        writers::prepare(&mut self.key_args, ctx).await
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        apply(self, ctx)
    }
}

pub fn apply(request: &PutKeyRequest, apply: &mut Apply<'_>) -> Result<PutKeyResponse> {
    apply_over(request, apply, |new, _, _| Ok(new))
}

/// Like [`apply`], but `fill` first gives content to the new inode. It also receives the root of the bucket.
pub(crate) fn apply_over(
    request: &PutKeyRequest,
    apply: &mut Apply<'_>,
    fill: impl FnOnce(InodeRow, &DirRef, &mut Apply<'_>) -> Result<InodeRow>,
) -> Result<PutKeyResponse> {
    let args = &request.key_args;
    inode::commit::check_session(apply, args.session())?;
    let mut bucket = namespace::bucket(apply, &args.volume_name, &args.bucket_name)?;
    reserve_upload::redeem(args, &mut bucket, apply);
    let root = namespace::bucket_root(&bucket);
    let (mut object_id, mut etag) = (None, None);
    let (version_id, expiry) = if bucket_layout::of(&root).is_directory_name(&args.key_name) {
        directory(args, &root, apply)?;
        (None, None)
    } else {
        let new = new_inode(args, &bucket, apply)?;
        let new = fill(new, &root, apply)?;
        object_id = Some(new.object_id);
        let row = store_key(args, &root, new, apply)?;
        etag = etag::opaque(&row);
        (
            versions::id_in_reply(&row),
            lifecycle::expiry(apply, &root, &args.key_name, &row)?,
        )
    };
    Ok(PutKeyResponse {
        etag,
        version_id,
        expiry,
        object_id,
        encryption: args.encryption.as_deref().cloned(),
        modification_time: u64::try_from(apply.time_ms()).ok(),
    })
}

/// Creates an explicit directory, which remains after its last key is deleted.
fn directory(args: &KeyArgs, root: &DirRef, apply: &mut Apply<'_>) -> Result<()> {
    if args.lock.is_some() {
        return Err(object_lock::not_lockable());
    }
    if args.data_size() > 0 || !args.extents.is_empty() {
        return Err(refuse::invalid(
            "a key with a trailing slash is a directory and cannot have content",
        ));
    }
    let key = key_path::stored(apply, root, &args.key_name);
    let mut path = key_path::split(root, &key)?;
    let found = key_path::resolve(apply, root, &args.key_name)?.map(|(_, _, found)| found);
    etag::check_conditions(args, found.as_ref().map(|found| &found.row))?;
    let is_new = found.is_none();
    if found.is_some_and(|found| !namespace::is_dir(&found.row)) {
        return Err(OmError::refused(
            Status::FileAlreadyExists,
            "Cannot create directory: there is a file in the given path",
        ));
    }
    // Treat the directory as the parent of a dummy key.
    path.push(b"");
    check_path(apply, root, &path)?;
    let dir = create_parents(apply, root, &path, args)?;
    let mut created = namespace::directory(apply, &dir)?;
    if args.exact_acl() {
        // The ACL of a directory also decides about the keys below it.
        let before = created.row.clone();
        new_objects::set_exact(apply, &mut created.row, &[])?;
        let may_close = is_new && before.owner == apply.command.caller.user;
        if !args.acls.is_empty() || (!may_close && created.row != before) {
            return Err(refuse::invalid(format!(
                "{} is a directory, and only a new one of the caller takes an ACL, which must be private: send none",
                args.key_name
            )));
        }
    }
    created.row.implied = false;
    created.row.metadata = args.metadata.clone();
    created.row.metadata.retain(|pair| pair.key != etag::KEY);
    if created.row.tags != args.tags {
        new_objects::check_tagging(apply, args)?;
    }
    created.row.tags = args.tags.clone();
    apply.store(&created.slot, &created.row)?;
    // Its CREATE was that of an implied directory, which has no event.
    journal::record_at(
        apply,
        JournalOperation::Write,
        (&created.slot, None),
        &created.row,
    )
}
