//! CopyKey: copies a live key in one command. A copy onto itself keeps the content and updates the metadata.

use std::borrow::Cow;

use ozone_model::CopyLimit;
use ozone_om_schema::FileId;
use ozone_proto::journal::WriteSource;
use ozone_proto::namespace::{DirRef, InodeRow, SourceMode};
use ozone_proto::om::{CopiedKey, CopyKeyRequest, CopyKeyResponse, KeyArgs};
use ozone_proto::version;

use super::page;
use crate::access::new_objects;
use crate::access::rights::{Access, Right};
use crate::error::Result;
use crate::ops::key::commit::{put, with_content};
use crate::ops::key::create::{check_path, new_inode};
use crate::ops::key::writers;
use crate::ops::multipart;
use crate::ops::operation::{
    ContentAccess, Facts, Inputs, LeaseEffects, Operation, Plan, Prepare, Rights, RowBound, Space,
    Targets, Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::arrival;
use crate::state::content::{etag, fencing};
use crate::state::encryption;
use crate::state::lifecycle;
use crate::state::namespace::{self, Slot, StoredInode, drafts, key_path, versions};
use crate::state::target::Target;
use crate::state::{journal, limits, snapshots};
use crate::store::rows::Rows;

impl Operation for CopyKeyRequest {
    type Reply = CopyKeyResponse;
    const VERB: Verb = Verb {
        content: Some(ContentAccess::All),
        ..Verb::write(
            Access::Right(Right::Put),
            RowBound::PerItem(0),
            Space::Takes,
        )
    };

    fn rights(&self) -> Rights<'_> {
        Rights {
            facts: if self.replace_tags() {
                Facts::Key(&self.key_args)
            } else {
                Facts::Lock(&self.key_args)
            },
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.name(Target::Session(self.source.session()));
        targets.add_with(Right::Read, Target::key(&self.source));
        targets.new_key(&self.key_args);
    }

    fn plan(&self) -> Plan {
        Plan {
            // `apply` also limits the source to `MAX_EXTENTS`.
            rows: RowBound::PerItem(limits::key_pieces(&self.key_args)),
            effects: LeaseEffects {
                acl: self.key_args.exact_acl()
                    && version::split(&self.source.key_name).0 == self.key_args.key_name,
                ..LeaseEffects::DEFAULT
            },
            ..Self::VERB.plan()
        }
    }

    fn inputs(&mut self) -> Inputs<'_> {
        match self.key_args.multipart_upload_id {
            Some(_) => Inputs::CopiedPart(&mut self.key_args),
            None => Inputs::NewKey(&mut self.key_args),
        }
    }
}

impl WriteOperation for CopyKeyRequest {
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

fn apply(request: &CopyKeyRequest, apply: &mut Apply<'_>) -> Result<CopyKeyResponse> {
    let (from, to) = (&request.source, &request.key_args);
    let (file, source) = source(from, apply)?;
    if to.multipart_upload_id.is_some() {
        let request = as_rewrite(request, file, apply)?;
        multipart::put_copy(&request, &source.row, apply, |apply, range, part| {
            page::share_all(apply, (file, &source.row), range, (part, 0))
        })?;
        return reply(to, None, apply);
    }
    // An ACL for another user's key makes the copy a new key of the caller.
    let takes_over =
        to.exact_acl() && apply.command.private && source.row.owner != apply.command.caller.user;
    let hands_over = to.bucket_owner_grants() != 0
        && namespace::bucket(apply, &to.volume_name, &to.bucket_name)?.owner != source.row.owner;
    let row = if is_in_place(from, to, apply)?
        && !takes_over
        && !hands_over
        && source.row.encryption == to.encryption
    {
        let row = update_metadata(request, source, apply)?;
        let root = namespace::root_of(apply, &to.volume_name, &to.bucket_name)?;
        if let Some((dir, name, _)) = key_path::resolve(apply, &root, &to.key_name)?
            // The close of a file that Hadoop is writing announces it.
            && row.hsync_client == 0
        {
            journal::record_write(apply, (&dir, &name), &row, WriteSource::Copy)?;
        }
        row
    } else {
        let request = as_rewrite(request, file, apply)?;
        copy(&request, (file, &source.row), apply)?
    };
    reply(to, Some(&row), apply)
}

/// Marks the request as a [rewrite](writers) if its target is the live file `source`. A refusal here precedes that to
/// share the blocks, after which the client would copy all data in vain.
pub(super) fn as_rewrite<'r>(
    request: &'r CopyKeyRequest,
    source: FileId,
    apply: &Apply<'_>,
) -> Result<Cow<'r, CopyKeyRequest>> {
    let (to, mut marked) = (&request.key_args, Cow::Borrowed(request));
    if !writers::are_guarded(apply) {
        return Ok(marked);
    }
    let root = namespace::root_of(apply, &to.volume_name, &to.bucket_name)?;
    if let Some((dir, name, old)) = key_path::resolve(apply, &root, &to.key_name)?
        && FileId::of(&root, &old.row) == source
    {
        marked.to_mut().key_args.copy_of = Some(Box::new(CopiedKey {
            bucket_id: root.bucket_id,
            etag: etag::shown(&old.row),
        }));
        writers::check_rewrite(apply, &marked.key_args, (&dir, &name), &old.row)?;
    }
    Ok(marked)
}

/// Returns the reply for a complete copy. A part has no `key`.
pub(super) fn reply(
    to: &KeyArgs,
    key: Option<&InodeRow>,
    apply: &Apply<'_>,
) -> Result<CopyKeyResponse> {
    let root = namespace::root_of(apply, &to.volume_name, &to.bucket_name)?;
    Ok(CopyKeyResponse {
        encryption: key.and_then(|row| row.encryption.as_deref().cloned()),
        modification_time: u64::try_from(apply.time_ms()).ok(),
        etag: key.map(etag::shown),
        version_id: key.and_then(versions::id_in_reply),
        expiry: key.map_or(Ok(None), |row| {
            lifecycle::expiry(apply, &root, &to.key_name, row)
        })?,
    })
}

/// Whether the source is a key below `.snapshot`. [`super::snapshot`] checks the rights on such a key.
pub(super) fn is_from_snapshot(request: &CopyKeyRequest) -> bool {
    snapshots::reads::split(&request.source.key_name).is_some()
}

/// Whether this is a copy onto itself that makes no new version.
fn is_in_place(a: &KeyArgs, b: &KeyArgs, rows: &impl Rows) -> Result<bool> {
    let bucket = |args: &KeyArgs| -> Result<_> {
        let bucket = namespace::bucket(rows, &args.volume_name, &args.bucket_name)?;
        Ok(namespace::bucket_root(&bucket))
    };
    Ok(version::split(&a.key_name).0 == b.key_name
        && bucket(a)? == bucket(b)?
        && b.lock.is_none()
        && versions::setting(rows, &bucket(b)?)?.is_none())
}

/// Resolves the source file and checks its preconditions.
pub(super) fn source(args: &KeyArgs, rows: &Apply<'_>) -> Result<(FileId, StoredInode)> {
    let bucket = namespace::bucket(rows, &args.volume_name, &args.bucket_name)?;
    let root = namespace::bucket_root(&bucket);
    let found = key_path::resolve(rows, &root, &args.key_name)?;
    let (_, _, found) = found.ok_or_else(|| key_path::not_found(&args.key_name))?;
    page::check_file(&found.row)?;
    etag::check_conditions(args, Some(&found.row))?;
    Ok((FileId::of(&root, &found.row), found))
}

/// Sets the checksum, metadata and tags of the copy, from the source or from the request.
fn attributes(request: &CopyKeyRequest, source: &InodeRow, row: &mut InodeRow) {
    let requested = request.key_args.checksum.clone();
    row.checksum = requested.or_else(|| etag::checksum(source));
    let digest = etag::metadata(source);
    let digest = digest.into_iter().filter(|pair| pair.key == etag::KEY);
    if request.replace_metadata() {
        row.metadata = request.key_args.metadata.clone();
        row.metadata.extend(digest);
    } else {
        row.metadata = etag::metadata(source);
    }
    row.tags = match request.replace_tags() {
        true => request.key_args.tags.clone(),
        false => source.tags.clone(),
    };
}

/// Updates the metadata of a key in place, and returns its row.
fn update_metadata(
    request: &CopyKeyRequest,
    found: StoredInode,
    apply: &mut Apply<'_>,
) -> Result<InodeRow> {
    etag::check_conditions(&request.key_args, Some(&found.row))?;
    let mut row = found.row;
    encryption::check_allowed(apply, &request.key_args, row.encryption.as_deref())?;
    let source = row.clone();
    attributes(request, &source, &mut row);
    if row.tags != source.tags {
        new_objects::check_tagging(apply, &request.key_args)?;
    }
    if request.key_args.exact_acl() {
        let args = &request.key_args;
        let bucket = namespace::bucket(apply, &args.volume_name, &args.bucket_name)?;
        let entries = new_objects::key_entries(apply, args, &bucket)?;
        new_objects::set_exact(apply, &mut row, &entries)?;
        fencing::check_and_stamp(&mut row.attribute_stamp, None, apply.command)?;
    }
    if etag::parts(&source).is_none() {
        row.uploaded = None;
    }
    etag::bind(&mut row);
    arrival::record(apply, &mut row);
    row.mtime_ns = arrival::uploaded_mtime_ns(apply, &request.key_args.key_name, &row);
    row.ctime_ns = apply.time_ns;
    if !writers::are_guarded(apply) {
        apply.store(&found.slot, &row)?;
        return Ok(row);
    }
    drafts::store_attributes(apply, &found.slot, &row)?;
    if let Slot::Key { dir, name } = &found.slot
        && request.replace_metadata()
        && let Some(mut draft) = drafts::at(apply, dir, name)?
        && !drafts::is_displaced(apply, dir, name)?
    {
        let pairs = row
            .metadata
            .iter()
            .filter(|it| it.key != etag::KEY && !it.describes_content());
        draft.row.metadata = pairs.cloned().collect();
        apply.store(&draft.slot, &draft.row)?;
    }
    Ok(row)
}

/// Returns the root of the target's bucket, and the inode of the copy without content.
pub(super) fn new_key(
    request: &CopyKeyRequest,
    source: &InodeRow,
    apply: &mut Apply<'_>,
) -> Result<(DirRef, InodeRow)> {
    let args = &request.key_args;
    let bucket = namespace::bucket(apply, &args.volume_name, &args.bucket_name)?;
    let root = namespace::bucket_root(&bucket);
    let key = key_path::stored(apply, &root, &args.key_name);
    let path = key_path::split(&root, &key)?;
    check_path(apply, &root, &path)?;
    if !request.replace_tags() && !source.tags.is_empty() {
        if !is_from_snapshot(request) {
            new_objects::check_tag_source(apply, &request.source)?;
        }
        new_objects::check_copied_tags(apply, args, source)?;
    }
    let mut new = new_inode(args, &bucket, apply)?;
    attributes(request, source, &mut new);
    new.uploaded = etag::parts(source).map(Box::new);
    Ok((root, new))
}

/// Returns the arguments of a key or a part that must admit no more users than `source`.
pub(crate) fn with_source_mode(args: &KeyArgs, source: &InodeRow) -> KeyArgs {
    KeyArgs {
        source_mode: Some(SourceMode::of(source)),
        ..args.clone()
    }
}

fn copy(
    request: &CopyKeyRequest,
    (file, source): (FileId, &InodeRow),
    apply: &mut Apply<'_>,
) -> Result<InodeRow> {
    let args = &with_source_mode(&request.key_args, source);
    let (root, new) = new_key(request, source, apply)?;
    let target = FileId::of(&root, &new);
    let extents = page::share_all(apply, (file, source), (0, source.size), (target, 0))?;
    page::check_same_storage(source, &new, &extents)?;
    let row = with_content(args, new, (source.size, extents), &root, apply)?;
    let key = key_path::stored(apply, &root, &args.key_name);
    let path = key_path::split(&root, &key)?;
    put(args, &root, &path, (row, WriteSource::Copy), apply)
}
