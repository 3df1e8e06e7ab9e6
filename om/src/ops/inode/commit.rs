//! Commit: adds written data to a file. The data is already durable on the datanodes, or is inline in the command.

use std::borrow::Cow;

use bytes::Bytes;
use ozone_common::checksum::crc32c;
use ozone_common::ids::{BlockId, SessionId};
use ozone_model::{ContentUsage, preallocation};
use ozone_om_schema::FileId;
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{CommitRequest, CommitResponse, Extent, Inode, InodeKind, WriteMode};
use ozone_proto::om::Status;

use crate::access::rights::{Access, Mounts, Right};
use crate::error::{OmError, Result, refuse};
use crate::leader::grants::Leasable;
use crate::ops::draft;
use crate::ops::operation::{
    ContentAccess, Inputs, LeaseEffects, Operation, Plan, Prepare, RowBound, Space, Targets, Verb,
    WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::arrival;
use crate::state::content::file_map::{self, Change};
use crate::state::content::{
    block_refs, block_usage, extents, fencing, packing_queue, write_lease,
};
use crate::state::namespace::{self, unlink};
use crate::state::object_lock;
use crate::state::target::Target;
use crate::state::unfinished;
use crate::state::{gdpr, limits};
use crate::store::layout_version::Feature;
use crate::tables;

/// Bytes that a key or a part may carry inline.
const MAX_INLINE: usize = 64 << 10;

fn content_access(request: &CommitRequest) -> Option<ContentAccess> {
    if request.fencing_token.is_some() {
        return None;
    }
    let start = request.extents.iter().map(|it| it.file_offset).min();
    let written = start.zip(request.extents.iter().map(extents::end).max());
    let is_only_write =
        request.mode() == WriteMode::WriteThrough && request.size == 0 && request.holes.is_empty();
    Some(match written.filter(|_| is_only_write) {
        Some((start, end)) => ContentAccess::Bytes(start..end),
        None => ContentAccess::All,
    })
}

impl Operation for CommitRequest {
    type Reply = CommitResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::Writable,
        unblocks_others: true,
        ..Verb::write(
            Access::Right(Right::Write),
            RowBound::PerItem(0),
            Space::ByMessage,
        )
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Session(self.session));
        targets.add(Target::Inode(self.r#ref.as_ref()));
    }

    fn plan(&self) -> Plan {
        Plan {
            rows: RowBound::PerItem(item_count(self)),
            space: Space::takes_if(self.holes.is_empty() || !self.extents.is_empty()),
            content: content_access(self),
            effects: LeaseEffects {
                write_back: self.fencing_token.is_some(),
                ..LeaseEffects::DEFAULT
            },
            ..Self::VERB.plan()
        }
    }

    fn inputs(&mut self) -> Inputs<'_> {
        Inputs::File(self)
    }

    fn leasable<'r>(&self, reply: &'r mut Self::Reply) -> Option<Leasable<'r>> {
        Some(Leasable::inodes(&mut reply.inode))
    }
}

impl WriteOperation for CommitRequest {
    fn validate(&self) -> Result<()> {
        limits::check_label(&self.writer)
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        ctx.refresh_location(self.r#ref.as_mut());
        draft::downloads::keep(ctx, self.r#ref.as_ref()).await
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        apply(self, ctx)
    }
}

/// Returns the number of ranges that the request changes.
pub(super) fn item_count(request: &CommitRequest) -> usize {
    request.extents.len() + request.holes.len()
}

pub fn apply(request: &CommitRequest, apply: &mut Apply<'_>) -> Result<CommitResponse> {
    write(request, apply, |apply, file, extents| {
        let writer = Some(request.session);
        store_with_limit(apply, file, extents, CommitRequest::MAX_INLINE, writer)
    })
}

/// Changes the file as the request says. `store` admits the extents, like [`store_extents`].
pub(crate) fn write(
    request: &CommitRequest,
    apply: &mut Apply<'_>,
    store: impl FnOnce(&mut Apply<'_>, FileId, &[Extent]) -> Result<Vec<Extent>>,
) -> Result<CommitResponse> {
    let (location, dir) = namespace::ref_of(request.r#ref.as_ref())?;
    draft::check_editable(apply, dir)?;
    check_session(apply, request.session)?;
    let found = draft::writable(apply, location, false)?;
    let mut row = found.row;
    if namespace::kind(&row) != InodeKind::File {
        return Err(OmError::refused(
            Status::NotAFile,
            "only a regular file can be written",
        ));
    }
    write_lease::check_absent(&row)?;
    // Only an upload has content or metadata before its first commit.
    if row.content_stamp.is_none() && (row.size > 0 || !row.metadata.is_empty()) {
        namespace::implied::keep_parent(apply, dir, &found.slot)?;
    }
    fencing::check_and_stamp(&mut row.content_stamp, request.fencing_token, apply.command)?;
    if request
        .expected_data_version
        .is_some_and(|v| v != row.data_version)
    {
        return Err(OmError::refused(
            Status::AtomicWriteConflict,
            "the file was modified concurrently",
        ));
    }
    object_lock::check_commit(apply, &location.name, &row)?;
    let size = limits::file_size(request.size)?;
    let file = FileId::of(dir, &row);
    let extents = positioned(request, row.size);
    let extents = store(apply, file, &extents)?;
    let reach = extents.iter().map(extents::end).max().unwrap_or(0);
    packing_queue::add(apply, dir, &location.name, &row, &extents)?;
    let starts = extents.iter().map(|it| it.file_offset);
    if let Some(start) = starts.chain(request.holes.iter().map(|it| it.offset)).min() {
        namespace::drafts::on_change(apply, dir, &mut row, start)?;
    }
    let holes = request
        .holes
        .iter()
        .map(|h| (h.offset, h.offset.saturating_add(h.length)))
        .collect();
    let referrer = unlink::referrer(apply, file, &found.slot)?;
    let (before, previous_version) = (row.content_usage(), row.data_version);
    file_map::change(apply, referrer, &mut row, Change { holes, extents })?;
    if let Some(range) = &request.preallocate {
        limits::check_file_range(range.offset, range.length)?;
    }
    preallocation::apply(request, &mut row);
    row.size = row.size.max(size).max(reach);
    apply.account_content(dir, &found.slot, before, &row)?;
    apply.usage.is_buffered = request
        .fencing_token
        .is_some_and(|token| token != ozone_proto::UNFENCED);
    row.mtime_ns = if request.mtime_ns == 0 {
        apply.time_ns
    } else {
        request.mtime_ns
    };
    row.ctime_ns = apply.time_ns;
    arrival::record_edit(apply, &mut row, false);
    row.update_id = apply.index;
    apply.command.caller.drop_privileges_on_write(&mut row);
    apply.store(&found.slot, &row)?;
    unfinished::on_change(apply, location, &request.writer)?;
    let shows_previous = apply.command.layout.has(Feature::PreviousDataVersions);
    let inode = Inode {
        previous_data_version: shows_previous.then_some(previous_version),
        ..namespace::inode(dir, &location.name, row)
    };
    Ok(CommitResponse { inode: Some(inode) })
}

/// Returns the extents with absolute offsets. The offsets of an append are relative to the file size `size`.
fn positioned(request: &CommitRequest, size: u64) -> Cow<'_, [Extent]> {
    let mut extents = Cow::from(&request.extents);
    if matches!(request.mode(), WriteMode::Append | WriteMode::AppendPart) {
        for extent in extents.to_mut() {
            extent.file_offset = extent.file_offset.saturating_add(size);
        }
    }
    extents
}

/// Refuses a session that has ended, because it has lost its locks and blocks. Accepts 0.
pub fn check_session(apply: &Apply<'_>, session: u64) -> Result<()> {
    if session == 0 || tables::SESSION.contains(apply, &SessionId(session))? {
        return Ok(());
    }
    Err(refuse::session(session))
}

/// Stores the inline data of the extents and validates their block references. Returns the extents in stored form.
pub fn store_extents(
    apply: &mut Apply<'_>,
    file: FileId,
    extents: &[Extent],
    session: u64,
) -> Result<Vec<Extent>> {
    store_with_limit(apply, file, extents, MAX_INLINE, Some(session))
}

/// Like [`store_extents`], for extents that the OM copies from another file. The caller limits their size.
pub fn store_copied_extents(
    apply: &mut Apply<'_>,
    file: FileId,
    extents: &[Extent],
) -> Result<Vec<Extent>> {
    store_with_limit(apply, file, extents, usize::MAX, None)
}

/// `writer` is the session in the request that has brought the extents.
fn store_with_limit(
    apply: &mut Apply<'_>,
    file: FileId,
    extents: &[Extent],
    limit: usize,
    writer: Option<u64>,
) -> Result<Vec<Extent>> {
    let mut inline = InlineWriter { bytes: 0, limit };
    let mut stored = Vec::with_capacity(extents.len());
    for extent in extents {
        limits::check_file_range(extent.file_offset, extent.length)?;
        if !extent
            .framing()
            .holds(extent.source_offset(), extent.length)
        {
            return Err(refuse::invalid(
                "an extent lies outside the windows of its secret",
            ));
        }
        match &extent.source {
            Some(Source::Block(block)) => {
                limits::check_block_range(
                    block.stored(extent.length).start,
                    extent.stored_length(),
                )?;
                let allowed = match writer.filter(|_| {
                    apply
                        .command
                        .principal
                        .as_ref()
                        .is_some_and(|principal| principal.is_confined)
                }) {
                    // Any other block may hold the data of other users.
                    Some(session) => {
                        session != 0
                            && block_refs::is_open_for(
                                apply,
                                session,
                                BlockId::new(block.container, block.local),
                            )?
                    }
                    None => {
                        block_refs::may_refer(apply, BlockId::new(block.container, block.local))?
                    }
                };
                if !allowed {
                    return Err(refuse::block(block));
                }
                if writer.is_none() {
                    block_usage::share(apply, BlockId::new(block.container, block.local))?;
                }
                gdpr::check_block(block, file.bucket)?;
                let source = Some(Source::Block(*block));
                stored.push(Extent { source, ..*extent });
            }
            Some(Source::Inline(_)) => inline.store(apply, file, extent, &mut stored)?,
            None => return Err(refuse::invalid("an extent without a source")),
        }
    }
    Ok(stored)
}

/// The inline values of one operation.
struct InlineWriter {
    bytes: usize,
    /// Limit of `bytes`.
    limit: usize,
}

impl InlineWriter {
    /// Stores the data of one extent, as one value for each segment that it touches.
    fn store(
        &mut self,
        apply: &mut Apply<'_>,
        file: FileId,
        extent: &Extent,
        stored: &mut Vec<Extent>,
    ) -> Result<()> {
        let mut extent = extent.clone();
        let (data, crc) = match &mut extent.source {
            Some(Source::Inline(inline)) => {
                inline.rebase();
                (std::mem::take(&mut inline.data), inline.crc32c.take())
            }
            _ => (Bytes::new(), None),
        };
        if crc.is_some_and(|crc| crc != crc32c(&data)) {
            return Err(refuse::invalid(
                "inline data was damaged in transit: checksum mismatch",
            ));
        }
        self.bytes = self.bytes.saturating_add(extent.length as usize);
        if data.len() as u64 != extent.stored_length() || self.bytes > self.limit {
            return Err(refuse::invalid(format!(
                "inline data must match its extent's length and total at most {} bytes",
                self.limit
            )));
        }
        for (_, mut piece) in file_map::by_segment(&extent) {
            let length = piece.stored_length() as usize;
            if let Some(Source::Inline(inline)) = &mut piece.source {
                let from = inline.rebase() as usize;
                let value = data[from..from + length].to_vec();
                inline.id = file_map::inline::store(apply, file, value)?;
            }
            stored.push(piece);
        }
        Ok(())
    }
}
