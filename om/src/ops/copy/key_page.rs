//! CopyKeyPage: copies a key of any fragmentation, also out of a snapshot, with one command for each page.
//!
//! The last page publishes the key. Until then the copy is *staged*: it is an orphan of the caller's session, and is
//! reclaimed when the session releases it or ends.

use std::borrow::Cow;

use ozone_common::ids::SessionId;
use ozone_om_schema::{FileId, InodeKey, SessionOrphanKey};
use ozone_proto::ids::ObjectId;
use ozone_proto::journal::WriteSource;
use ozone_proto::namespace::{DirRef, InodeRow, OrphanRow, SourcePage, SourceVersion};
use ozone_proto::om::{CopyKeyPageRequest, CopyKeyPageResponse, CopyKeyRequest, KeyArgs, Status};

use super::key::{self, is_from_snapshot};
use super::{page, snapshot};
use crate::access::rights::{Access, Right};
use crate::error::{OmError, Result, refuse};
use crate::leader::Leader;
use crate::ops::inode::commit::{check_session, store_copied_extents};
use crate::ops::key::commit::{publish, with_content};
use crate::ops::multipart;
use crate::ops::operation::{
    ContentAccess, Inputs, LeaseEffects, Operation, Plan, Prepare, Rights, RowBound, Space,
    Targets, Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::content::packing_queue;
use crate::state::namespace::unlink::NEVER_LINKED;
use crate::state::namespace::{ROW_VERSION, key_path};
use crate::state::target::Target;
use crate::state::usage;
use crate::tables;

impl Operation for CopyKeyPageRequest {
    type Reply = CopyKeyPageResponse;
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
            facts: self.copy.rights().facts,
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        if is_from_snapshot(&self.copy) {
            targets.name(Target::Session(self.copy.source.session()));
            targets.name(Target::key(&self.copy.source));
            targets.new_key(&self.copy.key_args);
        } else {
            self.copy.targets(targets);
        }
    }

    fn plan(&self) -> Plan {
        Plan {
            rows: self.copy.plan().rows,
            content: if is_from_snapshot(&self.copy) {
                ContentAccess::of_condition(&self.copy.key_args)
            } else {
                Some(ContentAccess::All)
            },
            ..Self::VERB.plan()
        }
    }

    fn inputs(&mut self) -> Inputs<'_> {
        self.copy.inputs()
    }
}

impl WriteOperation for CopyKeyPageRequest {
    fn validate(&self) -> Result<()> {
        self.copy.validate()
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        self.page = None;
        if is_from_snapshot(&self.copy) {
            let page = snapshot::page_of_key(ctx, &self.copy, source_range(&self.copy));
            self.page = Some(Box::pin(page).await?.into());
        }
        self.copy.prepare(ctx).await
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        let mut copy = Cow::Borrowed(&self.copy);
        let mut page = if is_from_snapshot(&copy) {
            snapshot::still_pinned(self.page.as_deref(), ctx)?
        } else {
            let (file, found) = key::source(&copy.source, ctx)?;
            copy = key::as_rewrite(&self.copy, file, ctx)?;
            page::read(ctx, (file, &found.row), source_range(&copy))?
        };
        let source = page.inode.take().unwrap_or_default();
        if copy.key_args.multipart_upload_id.is_some() {
            put_part(&copy, (&page, &source), ctx)
        } else {
            append(self, &copy.key_args, (&page, &source), ctx)
        }
    }

    fn register_opens(&self, reply: &Self::Reply, leader: &Leader) {
        if let Some(staged) = reply.staged {
            let session = self.copy.key_args.session();
            leader.open_files.opened(session, staged);
        }
    }
}

fn source_range(copy: &CopyKeyRequest) -> (u64, u64) {
    let from = copy.offset();
    (from, from.saturating_add(copy.length.unwrap_or(u64::MAX)))
}

fn done(
    copy: &CopyKeyRequest,
    row: Option<&InodeRow>,
    apply: &Apply<'_>,
) -> Result<CopyKeyPageResponse> {
    Ok(CopyKeyPageResponse {
        done: Some(key::reply(&copy.key_args, row, apply)?),
        ..Default::default()
    })
}

fn put_part(
    copy: &CopyKeyRequest,
    (page, source): (&SourcePage, &InodeRow),
    apply: &mut Apply<'_>,
) -> Result<CopyKeyPageResponse> {
    multipart::put_copy(copy, source, apply, |apply, range, part| {
        if page.end < range.1 {
            return Err(page::cannot_share("the part has too many extents"));
        }
        let shared = page::extents_for(page, range, (part.bucket, 0))?;
        store_copied_extents(apply, part, &shared)
    })?;
    done(copy, None, apply)
}

/// Adds the page to the copy, and then stages or publishes it.
fn append(
    request: &CopyKeyPageRequest,
    args: &KeyArgs,
    (page, source): (&SourcePage, &InodeRow),
    apply: &mut Apply<'_>,
) -> Result<CopyKeyPageResponse> {
    let from = request.copy.offset();
    let version = SourceVersion {
        bucket_id: page.bucket_id,
        object_id: source.object_id,
        data_version: source.data_version,
        size: source.size,
    };
    let (root, mut new) = key::new_key(&request.copy, source, apply)?;
    if from > 0 || request.staged.is_some() {
        resume(request, version, (&root, &mut new), apply)?;
    }
    let file = FileId::of(&root, &new);
    let shared = page::extents_for(page, (from, page.end), (file.bucket, from))?;
    page::check_same_storage(source, &new, &shared)?;
    let shared = store_copied_extents(apply, file, &shared)?;
    let row = with_content(args, new, (page.end, shared.clone()), &root, apply)?;
    let key = key_path::stored(apply, &root, &args.key_name);
    let path = key_path::split(&root, &key)?;
    let name = path[path.len() - 1];
    packing_queue::add(apply, &root, name, &row, &shared)?;
    if page.end < source.size {
        stage(args.session(), version, (&root, row), apply)?;
        return Ok(CopyKeyPageResponse {
            done: None,
            staged: Some(file.object.0),
            offset: Some(page.end),
        });
    }
    let args = &key::with_source_mode(args, source);
    let (dir, row) = publish(args, &root, &path, (row, WriteSource::Copy), apply)?;
    packing_queue::update_location(apply, &dir, name, &row)?;
    done(&request.copy, Some(&row), apply)
}

/// Stores an incomplete copy as an orphan of `session`.
fn stage(
    session: u64,
    version: SourceVersion,
    (root, row): (&DirRef, InodeRow),
    apply: &mut Apply<'_>,
) -> Result<()> {
    if session == 0 {
        return Err(refuse::session(session));
    }
    check_session(apply, session)?;
    let key = InodeKey::of(root, row.id());
    let held = SessionOrphanKey::of(SessionId(session), FileId::of(root, &row));
    let orphan = OrphanRow {
        version: ROW_VERSION,
        volume_id: root.volume_id,
        bucket_id: root.bucket_id,
        inode: Some(InodeRow { nlink: 0, ..row }),
        sessions: vec![session],
        death: NEVER_LINKED,
        copy_of: Some(version),
        ..Default::default()
    };
    apply.put(tables::ORPHAN, &key, &orphan);
    apply.put(tables::SESSION_ORPHAN, &held, &key);
    Ok(())
}

/// Moves the id and the map of the staged copy to `new`. Refuses to mix two versions of the source.
fn resume(
    request: &CopyKeyPageRequest,
    version: SourceVersion,
    (root, new): (&DirRef, &mut InodeRow),
    apply: &mut Apply<'_>,
) -> Result<()> {
    let session = request.copy.key_args.session();
    check_session(apply, session)?;
    let key = InodeKey::of(root, ObjectId(request.staged()));
    let staged = tables::ORPHAN
        .get(apply, &key)?
        .filter(|orphan| orphan.sessions == [session] && orphan.copy_of == Some(version))
        .and_then(|orphan| orphan.inode)
        // A commit or a truncation leaves a stamp.
        .filter(|row| row.content_stamp.is_none() && row.size == request.copy.offset())
        .filter(|row| row.replication == new.replication);
    let Some(staged) = staged else {
        let key = &request.copy.source.key_name;
        let message = format!("{key} or its incomplete copy has changed: start the copy again");
        return Err(OmError::refused(Status::AtomicWriteConflict, message));
    };
    let held = SessionOrphanKey::of(SessionId(session), FileId::of(root, &staged));
    apply.delete(tables::ORPHAN, &key);
    apply.delete(tables::SESSION_ORPHAN, &held);
    new.object_id = staged.object_id;
    new.extents = staged.extents;
    new.extents_in_table = staged.extents_in_table;
    new.allocated = staged.allocated;
    // No snapshot has had the earlier pages.
    usage::held::on_write(apply, FileId::of(root, new), new, new.allocated)
}
