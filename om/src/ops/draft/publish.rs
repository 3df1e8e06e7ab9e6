//! Publish: makes a draft the object of its key, atomically.

use ozone_proto::journal::JournalOperation;
use ozone_proto::namespace::{DirRef, InodeRow, OpenHolders, PublishRequest, PublishResponse};

use crate::access::rights::{Access, Mounts, Right};
use crate::error::{Result, refuse, unless_refused};
use crate::leader::grants::Leasable;
use crate::ops::inode::commit::check_session;
use crate::ops::operation::{
    ContentAccess, LeaseEffects, Operation, Prepare, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::content::{etag, fencing};
use crate::state::journal;
use crate::state::namespace::{self, Slot, drafts, kept_files};
use crate::state::target::Target;
use crate::state::unfinished;
use crate::store::layout_version::Feature;

impl Operation for PublishRequest {
    type Reply = PublishResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::Writable,
        content: Some(ContentAccess::All),
        effects: LeaseEffects::METADATA,
        unblocks_others: true,
        ..Verb::write(Access::Right(Right::Write), RowBound::Few, Space::Frees)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Session(self.session));
        targets.add(Target::Inode(self.r#ref.as_ref()));
    }

    fn leasable<'r>(&self, reply: &'r mut Self::Reply) -> Option<Leasable<'r>> {
        Some(Leasable::inodes(&mut reply.inode))
    }
}

impl WriteOperation for PublishRequest {
    fn validate(&self) -> Result<()> {
        let is_digest =
            [0, 32].contains(&self.md5.len()) && self.md5.bytes().all(|it| it.is_ascii_hexdigit());
        is_digest
            .then_some(())
            .ok_or_else(|| refuse::invalid("an MD5 has 32 hexadecimal digits"))
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        let location = self.r#ref.clone().unwrap_or_default();
        let file = location.object_id;
        let record = ctx.leader.read_cached(move |rows| {
            drafts::record(
                rows,
                namespace::dir_of(location.dir.as_ref())?,
                &location.name,
            )
        });
        let record = unless_refused(record.await)?.flatten();
        // A session that has neither written the draft nor opened it for writing is a reader, whatever it claims.
        self.is_reader |= record.is_none_or(|it| it.session != self.session)
            && !ctx.leader.open_files.may_have_writer(file, &[self.session]);
        let base = record.map(|it| it.base_id);
        self.holders = ctx.begin_unlink(base.filter(|id| *id != 0));
        Ok(())
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        check_session(apply, self.session)?;
        let (location, root) = namespace::ref_of(self.r#ref.as_ref())?;
        let mut row = namespace::find(apply, location)?.row;
        if super::applies(apply, root)
            && !row.draft_key.is_empty()
            && !(self.is_reader && drafts::is_abandoned(apply, root, &row)?)
        {
            let md5 = Some(&*self.md5).filter(|it| !it.is_empty() && self.md5_length == row.size);
            // A mount publishes in its own name.
            apply.acting_user = unfinished::writer(apply, apply.command.session, location)?;
            publish(apply, root, &mut row, md5, self.holders.as_ref())?;
            // An fsync publishes too, so only the writer's close announces the object.
            if !self.is_reader {
                unfinished::on_change(apply, location, "")?;
            }
        }
        Ok(PublishResponse {
            inode: Some(namespace::inode(root, &location.name, row)),
        })
    }
}

/// Publishes the draft `row`. Mounts have had its name already, so no time of its directory changes. `md5` is the digest of the
/// caller's writes, and `holders` are those of the old object.
pub(super) fn publish(
    apply: &mut Apply<'_>,
    root: &DirRef,
    row: &mut InodeRow,
    md5: Option<&str>,
    holders: Option<&OpenHolders>,
) -> Result<()> {
    let name = row.draft_key.clone();
    let displaces = drafts::is_displaced(apply, root, &name)?;
    let record = drafts::take(apply, root, row)?;
    if let Some(md5) =
        md5.filter(|_| record.has_one_writer && record.session == apply.command.session)
    {
        etag::set(row, md5);
    }
    if row.content_stamp.is_none()
        && row.size == 0
        && apply.command.layout.has(Feature::StampedEmptyObjects)
    {
        fencing::check_and_stamp(&mut row.content_stamp, None, apply.command)?;
    }
    super::settle_rights(apply, root, &name, row, record.base_id != 0 && !displaces)?;
    // No client has seen a copy that this command has made.
    let unseen = (record.began == apply.index).then(|| OpenHolders {
        object_id: record.base_id,
        sessions: Vec::new(),
    });
    let mut install = |apply: &mut Apply<'_>| {
        super::install(apply, root, &name, row, unseen.as_ref().or(holders))
    };
    match record.has_one_writer || displaces {
        true => install(apply)?,
        // An edit in place replaces no file, however often it is published.
        false => kept_files::without(apply, install)?,
    }
    // An fsync publishes too, so the content need not be finished.
    if record.base_id == 0 {
        journal::record(apply, JournalOperation::Create, (root, &name), row)?;
    }
    if let Some(version) = &mut row.object_version
        && record.base_id == 0
        && apply.command.layout.has(Feature::TemporaryVersions)
    {
        version.creator = record.session;
        let (dir, name) = (*root, name.to_vec());
        apply.store_unchanged(&Slot::Key { dir, name }, row)?;
    }
    Ok(())
}
