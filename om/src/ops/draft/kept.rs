//! ListDrafts, RecoverDraft and DeleteDraft: the commands of an owner for [abandoned drafts](kept_drafts).

use ozone_kv::EncodeKey;
use ozone_model::{CopiedBits, NativeAcl, PosixAcl};
use ozone_om_schema::KeptDraftKey;
use ozone_proto::ids::ObjectId;
use ozone_proto::journal::JournalOperation;
use ozone_proto::namespace::{
    DeleteDraftRequest, DeleteDraftResponse, DirRef, InodeRow, KeptDraft, KeptDraftRow,
    ListDraftsRequest, ListDraftsResponse, RecoverDraftRequest, RecoverDraftResponse,
};
use ozone_proto::om::Status;

use crate::access::rights::{Access, Right};
use crate::error::{OmError, Result, refuse, unless_refused};
use crate::ops::operation::{
    ContentAccess, LeaderOperation, LeaseEffects, Operation, RowBound, Serve, Space, Targets, Verb,
    WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::content::packing_queue;
use crate::state::journal;
use crate::state::namespace::{self, bucket_layout, drafts, kept_drafts, prefixes};
use crate::state::principal::Principal;
use crate::state::target::Target;
use crate::store::layout_version::Feature;
use crate::store::rows::Rows;
use crate::tables;

/// Most drafts in one reply.
const PAGE: usize = 1000;
/// Most drafts of other users that one request skips.
const MAX_SCANNED: usize = 20_000;

/// Returns the inode of a draft if the caller owns it, its bucket or its volume, or is an administrator.
fn owned(
    rows: &impl Rows,
    principal: Option<&Principal>,
    root: &DirRef,
    key: &KeptDraftKey,
) -> Result<Option<InodeRow>> {
    let row = kept_drafts::inode(rows, root, key)?;
    let Some(principal) = principal else {
        return Ok(Some(row));
    };
    // A bucket without ACLs grants `Own` only to its own owner.
    let right = match row.is_owned_by(&principal.identity) {
        true => Right::Stat,
        false => Right::Own,
    };
    let checked = principal.check_draft(right, (root, &key.name.0), &row, rows);
    Ok(unless_refused(checked)?.map(|()| row))
}

fn check(apply: &Apply<'_>, right: Right, root: &DirRef, key: &[u8], row: &InodeRow) -> Result<()> {
    let principal = apply.command.principal.as_ref();
    principal.map_or(Ok(()), |it| it.check_draft(right, (root, key), row, apply))
}

/// The draft of another user counts as missing.
fn find(apply: &Apply<'_>, root: &DirRef, key: &KeptDraftKey) -> Result<(KeptDraftRow, InodeRow)> {
    if let Some(kept) = tables::KEPT_DRAFT.get(apply, key)?
        && let Some(row) = owned(apply, apply.command.principal.as_ref(), root, key)?
    {
        return Ok((kept, row));
    }
    let (name, id) = (String::from_utf8_lossy(&key.name.0), key.object.0);
    let message =
        format!("{name} has no abandoned draft {id} of this user: see `ozone sh draft list`");
    Err(OmError::refused(Status::KeyNotFound, message))
}

/// Erases the drafts of a key of a GDPR bucket that has no object. Returns whether it had any.
pub(crate) fn erase_unpublished(apply: &mut Apply<'_>, root: &DirRef, key: &str) -> Result<bool> {
    let name = key.as_bytes();
    // A NUL begins the id of a version.
    if !kept_drafts::are_erased(apply, root)
        || name.contains(&0)
        || namespace::child(apply, root, name)?.is_some()
    {
        return Ok(false);
    }
    // The deletion of a missing key has needed no right.
    let named = drafts::at(apply, root, name)?;
    if let Some(found) = &named {
        check(apply, Right::Delete, root, name, &found.row)?;
        drafts::discard(apply, root, name, None)?;
    }
    let others = kept_drafts::select(apply, &KeptDraftKey::of_key(root, name))?;
    for (key, kept) in &others {
        check(
            apply,
            Right::Delete,
            root,
            name,
            &kept_drafts::inode(apply, root, key)?,
        )?;
        kept_drafts::delete(apply, root, key, kept)?;
    }
    Ok(named.is_some() || !others.is_empty())
}

impl Operation for ListDraftsRequest {
    type Reply = ListDraftsResponse;
    const VERB: Verb = Verb::leader(Access::Right(Right::Enter), RowBound::Limited);

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::BucketMetadata(&self.volume, &self.bucket));
    }
}

impl LeaderOperation for ListDraftsRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        let (request, principal) = (self.clone(), ctx.principal.clone());
        ctx.read_checked(self.clone(), move |rows| {
            list(&request, principal.as_deref(), rows)
        })
        .await
    }
}

/// A page ends only at a draft of the caller, because `next` shows its key.
fn list(
    request: &ListDraftsRequest,
    principal: Option<&Principal>,
    rows: &impl Rows,
) -> Result<ListDraftsResponse> {
    let root = namespace::root_of(rows, &request.volume, &request.bucket)?;
    let mut rest = KeptDraftKey::with_prefix(&root, request.prefix.as_bytes())
        .after_cursor(&request.after[..]);
    let mut reply = ListDraftsResponse::default();
    for _ in 0..MAX_SCANNED / PAGE {
        let page = tables::KEPT_DRAFT.scan(rows, &rest, PAGE)?;
        for (key, kept) in &page {
            rest.advance(key);
            if let Some(row) = owned(rows, principal, &root, key)? {
                reply.next = key.encode().into();
                reply.drafts.push(KeptDraft {
                    key: String::from_utf8_lossy(&key.name.0).into_owned(),
                    id: row.object_id,
                    size: row.size,
                    owner: row.owner,
                    is_set_aside: kept.is_set_aside,
                    since_ms: kept.since_ms,
                });
            }
        }
        if page.len() < PAGE {
            reply.next.clear();
        }
        if page.len() < PAGE || !reply.drafts.is_empty() {
            return Ok(reply);
        }
    }
    Err(refuse::invalid(format!(
        "other users have over {MAX_SCANNED} drafts here: name a longer prefix"
    )))
}

impl Operation for RecoverDraftRequest {
    type Reply = RecoverDraftResponse;
    const VERB: Verb = Verb {
        since_layout: Feature::KeptDrafts.layout(),
        content: Some(ContentAccess::All),
        ..Verb::write(Access::Right(Right::Put), RowBound::Few, Space::Frees)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.name(Target::Key(&self.volume, &self.bucket, &self.key));
        targets.add(Target::Key(&self.volume, &self.bucket, &self.to_key));
    }
}

impl WriteOperation for RecoverDraftRequest {
    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let root = &namespace::root_of(apply, &self.volume, &self.bucket)?;
        let (from, to) = (self.key.as_bytes(), self.to_key.as_bytes());
        let key = KeptDraftKey::of(root, from, ObjectId(self.id));
        let (kept, mut row) = find(apply, root, &key)?;
        if !kept.is_set_aside && from == to {
            super::publish::publish(apply, root, &mut row, None, None)?;
            journal::record(apply, JournalOperation::Write, (root, to), &row)?;
            return Ok(RecoverDraftResponse {});
        }
        check(apply, Right::Read, root, from, &row)?;
        bucket_layout::of(root).check_new_name(root, to)?;
        if to.ends_with(b"/") || prefixes::at_path(apply, root, to)?.is_some() {
            let message = format!(
                "{} is a directory or exists: recover the draft under a free key, with --to",
                self.to_key
            );
            return Err(OmError::refused(Status::KeyAlreadyExists, message));
        }
        // It counts in full already, and may have exceeded the quota by that.
        apply.usage.is_exempt |= kept.is_set_aside;
        let mut row = kept_drafts::take(apply, root, &key, &kept)?;
        // The object may have become private since the draft was set aside.
        row.chmod(row.mode & 0o700, CopiedBits::Revoked);
        // Snapshot diffs must tell it from the object that it began as.
        (row.has_moved, row.first_object_id) = (true, apply.next_id()?);
        super::settle_rights(apply, root, to, &mut row, false)?;
        packing_queue::update_location(apply, root, to, &row)?;
        super::install(apply, root, to, &mut row, None)?;
        journal::record(apply, JournalOperation::Write, (root, to), &row)?;
        apply.touch_directory(root, 0)?;
        Ok(RecoverDraftResponse {})
    }
}

impl Operation for DeleteDraftRequest {
    type Reply = DeleteDraftResponse;
    const VERB: Verb = Verb {
        since_layout: Feature::KeptDrafts.layout(),
        effects: LeaseEffects::METADATA,
        ..Verb::write(Access::Right(Right::Stat), RowBound::Few, Space::Frees)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Key(&self.volume, &self.bucket, &self.key));
    }
}

impl WriteOperation for DeleteDraftRequest {
    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let root = &namespace::root_of(apply, &self.volume, &self.bucket)?;
        let key = KeptDraftKey::of(root, self.key.as_bytes(), ObjectId(self.id));
        let (kept, row) = find(apply, root, &key)?;
        check(apply, Right::Delete, root, &key.name.0, &row)?;
        // The old object counts again.
        apply.usage.is_exempt = true;
        kept_drafts::delete(apply, root, &key, &kept)?;
        Ok(DeleteDraftResponse {})
    }
}
