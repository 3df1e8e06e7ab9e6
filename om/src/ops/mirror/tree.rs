//! The names of a target during a round.
//!
//! An entry that loses its name is staged under its object id at the source, where a new name finds it. So is a link to
//! each file with several names. The stage is a closed directory in the root, or a prefix in an object store.
//!
//! A file that arrives whole is a draft in the stage until its last data. If the mirror cannot read the new `report`, it
//! leaves that draft to the sweep, and the old `report` keeps its name.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use ozone_model::ContentUsage;
use ozone_proto::journal::JournalOperation;
use ozone_proto::namespace::{
    BucketRow, DirRef, IncompleteFile, InodeKind, InodeRef, InodeRow, LinkRequest, OpenHolders,
    PlacedEntry, Receipt, ReceivedData, RenameRequest, StagedEntry,
};

use super::content::{close_old_copy, close_outdated, with_attributes};
use crate::error::{Result, refuse, unless_refused};
use crate::ops::inode::create::{Attributes, initial_row, insert_entry};
use crate::ops::inode::unlink::detach_tree;
use crate::ops::inode::{link, rename};
use crate::state::apply::Apply;
use crate::state::namespace::{self, StoredInode, bucket_layout, unlink, versions};
use crate::state::redundancy;
use crate::state::{encryption, journal, mirror};

/// Staged entries that one command removes.
const SWEEP: usize = 500;

struct Name {
    dir: DirRef,
    name: Bytes,
}

impl Name {
    fn find(&self, apply: &Apply<'_>) -> Result<Option<StoredInode>> {
        namespace::child(apply, &self.dir, &self.name)
    }

    fn reference(&self, row: &InodeRow) -> Option<InodeRef> {
        Some(InodeRef {
            dir: Some(self.dir),
            name: self.name.clone(),
            object_id: row.object_id,
        })
    }
}

/// The changes of one command.
pub(super) struct Tree<'a> {
    bucket: &'a BucketRow,
    root: DirRef,
    began: u64,
    stage: Name,
    /// The directories whose entries change, as they were before.
    touched: BTreeMap<u64, InodeRow>,
}

impl<'a> Tree<'a> {
    pub(super) fn new(bucket: &'a BucketRow, began: u64) -> Self {
        let root = namespace::bucket_root(bucket);
        let name = mirror::stage_name(bucket).into();
        Self {
            bucket,
            root,
            began,
            stage: Name { dir: root, name },
            touched: BTreeMap::new(),
        }
    }

    /// Does nothing if an earlier attempt has staged the entry or one of its ancestors.
    pub(super) fn stage(&mut self, apply: &mut Apply<'_>, entry: &StagedEntry) -> Result<()> {
        let Some(at) = self.resolve(apply, &entry.path)? else {
            return Ok(());
        };
        let Some(found) = at.find(apply)? else {
            return Ok(());
        };
        let staged = self.open_stage(apply, entry.source_id)?;
        // A version stays with its key.
        let is_needless = self.bucket.versioning.is_some() || staged.find(apply)?.is_some();
        match (is_needless, entry.keeps_name) {
            (true, true) => Ok(()),
            (true, false) => self.remove(apply, &at, found),
            (false, true) => self.link(apply, at.reference(&found.row), &staged),
            (false, false) => self.rename(apply, &at, &staged),
        }
    }

    /// Returns the file if it needs data. It then gets its attributes with the last of that.
    pub(super) fn place(
        &mut self,
        apply: &mut Apply<'_>,
        entry: &PlacedEntry,
    ) -> Result<Option<IncompleteFile>> {
        let source = entry
            .row
            .as_ref()
            .ok_or_else(|| refuse::invalid("an entry has no attributes"))?;
        if entry.path.is_empty() {
            let root = namespace::directory(apply, &self.root)?;
            return self.complete(apply, root, source).map(|()| None);
        }
        let missing = || refuse::not_found(&entry.path);
        let at = self.resolve(apply, &entry.path)?.ok_or_else(missing)?;
        if entry.replaces && source.kind() == InodeKind::File && self.has_drafts() {
            let draft = self.replace(apply, &at, source)?;
            if draft.is_some() && entry.is_skipped {
                // The mirror reports a skip only to close the copy, which may have the mode 0 already.
                let copy = at.find(apply)?;
                close_old_copy(apply, copy, source, true)?;
            }
            return Ok(draft);
        }
        let mut found = at.find(apply)?;
        if let Some(other) = found.take_if(|it| !self.can_become(&it.row, source)) {
            self.remove(apply, &at, other)?;
        }
        let has_moved = found.is_none();
        if has_moved {
            self.provide(apply, &at, source)?;
            found = at.find(apply)?;
        }
        let mut found = found.ok_or_else(missing)?;
        if found.row.kind() == InodeKind::File
            && !entry.keeps_content
            && self.receipt(&found.row).is_none()
        {
            found.row.receipt = Some(self.new_receipt(source, false).into());
            apply.store(&found.slot, &found.row)?;
        }
        match self.receipt(&found.row).filter(|it| !it.is_complete) {
            None => self.complete(apply, found, source).map(|()| None),
            Some(receipt) => {
                if !receipt.is_new && close_outdated(&mut found.row, source, has_moved) {
                    apply.store(&found.slot, &found.row)?;
                }
                Ok(Some(self.incomplete(&at, &found.row)))
            }
        }
    }

    /// Gives a draft its name, once `data` has completed it.
    pub(super) fn publish(&mut self, apply: &mut Apply<'_>, data: &ReceivedData) -> Result<()> {
        if let Some(source) = data.row.as_ref().filter(|it| it.kind() == InodeKind::File)
            && !data.path.is_empty()
            && self.has_drafts()
        {
            let at = self
                .resolve(apply, &data.path)?
                .ok_or_else(|| refuse::not_found(&data.path))?;
            if self.replace(apply, &at, source)?.is_some() {
                return Err(refuse::invalid(
                    "the data does not belong to the draft of its path",
                ));
            }
        }
        Ok(())
    }

    /// The drafts of an object store are not in its stage.
    fn has_drafts(&self) -> bool {
        !self.root.is_object_store()
    }

    /// Returns the draft of a file while it needs data. Afterwards gives it the name.
    fn replace(
        &mut self,
        apply: &mut Apply<'_>,
        at: &Name,
        source: &InodeRow,
    ) -> Result<Option<IncompleteFile>> {
        if let Some(found) = at
            .find(apply)?
            .filter(|it| self.has_arrived(&it.row, source))
        {
            return self.complete(apply, found, source).map(|()| None);
        }
        let draft = self.open_stage(apply, format_args!("draft-{}", source.object_id))?;
        let row = match draft.find(apply)? {
            Some(found) if self.can_become(&found.row, source) => found.row,
            other => {
                other.map_or(Ok(()), |it| self.remove(apply, &draft, it))?;
                self.create(apply, &draft, source)?
            }
        };
        if !self.has_arrived(&row, source) {
            // The last good copy follows a rename.
            let staged = self.open_stage(apply, source.object_id)?;
            for (name, has_moved) in [(&staged, true), (at, false)] {
                let copy = name.find(apply)?;
                close_old_copy(apply, copy, source, has_moved)?;
            }
            self.take(apply, &staged, at, source)?;
            return Ok(Some(self.incomplete(&draft, &row)));
        }
        self.take(apply, &draft, at, source)?;
        let found = at.find(apply)?.ok_or_else(|| refuse::not_found(&at.name))?;
        self.complete(apply, found, source).map(|()| None)
    }

    /// Whether this round has sent all of `source` into the new file `row`.
    fn has_arrived(&self, row: &InodeRow, source: &InodeRow) -> bool {
        self.can_become(row, source)
            && self
                .receipt(row)
                .is_some_and(|it| it.is_new && it.is_complete)
    }

    fn incomplete(&self, at: &Name, row: &InodeRow) -> IncompleteFile {
        IncompleteFile {
            index: 0,
            r#ref: at.reference(row),
            receipt: self.receipt(row),
            encrypts: row.encryption.is_some() || self.bucket.encryption.is_some(),
        }
    }

    /// Puts an entry of the stage in the place of any other at `to`. Returns false if the stage lacks it.
    fn take(
        &mut self,
        apply: &mut Apply<'_>,
        staged: &Name,
        to: &Name,
        source: &InodeRow,
    ) -> Result<bool> {
        let Some(found) = staged.find(apply)? else {
            return Ok(false);
        };
        if let Some(other) = to.find(apply)? {
            self.remove(apply, to, other)?;
        }
        match has_links(source) {
            true => self.link(apply, staged.reference(&found.row), to)?,
            false => self.rename(apply, staged, to)?,
        }
        Ok(true)
    }

    /// Removes a page of staged entries. Returns whether the stage is gone.
    pub(super) fn sweep(&mut self, apply: &mut Apply<'_>) -> Result<bool> {
        let Some(Name { dir, name: prefix }) = self.in_stage(apply, "")? else {
            return Ok(true);
        };
        let mut page = bucket_layout::of(&dir).children(&*apply, &dir, &prefix, SWEEP)?;
        page.retain(|(name, _)| name.starts_with(&prefix));
        let is_last = page.len() < SWEEP;
        let names = page.into_iter().map(|(name, _)| Name {
            dir,
            name: name.into(),
        });
        let stage = Name {
            dir: self.root,
            name: self.stage.name.clone(),
        };
        for at in names.chain(is_last.then_some(stage)) {
            if let Some(found) = at.find(apply)? {
                self.remove(apply, &at, found)?;
            }
        }
        Ok(is_last)
    }

    /// Reverses the effects of new and removed entries on their directories, whose attributes come from the source.
    pub(super) fn finish(self, apply: &mut Apply<'_>) -> Result<()> {
        for (parent_id, before) in self.touched {
            let dir = DirRef {
                parent_id,
                ..self.root
            };
            if let Some(found) = unless_refused(namespace::directory(apply, &dir))? {
                apply.store_unchanged(&found.slot, &with_attributes(apply, found.row, &before))?;
            }
        }
        Ok(())
    }

    /// Returns the inode that has `path`.
    pub(super) fn find(&self, apply: &Apply<'_>, path: &Bytes) -> Result<Option<StoredInode>> {
        self.resolve(apply, path)?
            .map_or(Ok(None), |at| at.find(apply))
    }

    /// Returns `None` if the parent is missing.
    fn resolve(&self, apply: &Apply<'_>, path: &Bytes) -> Result<Option<Name>> {
        let mut at = Name {
            dir: self.root,
            name: path.clone(),
        };
        while !self.root.is_object_store()
            && let Some(slash) = at.name.iter().position(|byte| *byte == b'/')
        {
            let Some(id) = namespace::subdirectory_id(apply, &at.dir, &at.name[..slash])? else {
                return Ok(None);
            };
            (at.dir.parent_id, at.name) = (id, at.name.slice(slash + 1..));
        }
        Ok(Some(at))
    }

    fn in_stage(&self, apply: &Apply<'_>, name: &str) -> Result<Option<Name>> {
        self.resolve(
            apply,
            &[&self.stage.name[..], b"/", name.as_bytes()]
                .concat()
                .into(),
        )
    }

    /// Creates the stage if it is missing, and returns the place of an entry there.
    fn open_stage(&mut self, apply: &mut Apply<'_>, name: impl ToString) -> Result<Name> {
        let name = name.to_string();
        if let Some(found) = self.in_stage(apply, &name)? {
            return Ok(found);
        }
        let mut row = self.closed_row(apply, InodeKind::Directory)?;
        self.touch(apply, self.root)?;
        insert_entry(apply, &self.root, &self.stage.name, &mut row)?;
        let at = (&self.root, &self.stage.name[..]);
        journal::record(apply, JournalOperation::Create, at, &row)?;
        Ok(Name {
            dir: self.root.with_parent(row.id()),
            name: name.into(),
        })
    }

    fn receipt(&self, row: &InodeRow) -> Option<Receipt> {
        row.receipt
            .as_deref()
            .copied()
            .filter(|it| it.began == self.began)
    }

    fn new_receipt(&self, source: &InodeRow, is_new: bool) -> Receipt {
        Receipt {
            began: self.began,
            data_version: source.data_version,
            version_ms: 0,
            offset: 0,
            is_new,
            is_complete: is_new && source.size == 0,
            is_closed: false,
            public_etag: 0,
        }
    }

    /// False for a file that a mirror in the other direction has omitted, and for an object that has changed since a pass
    /// of an import.
    fn can_become(&self, row: &InodeRow, source: &InodeRow) -> bool {
        row.kind == source.kind
            && !row.encryption.as_ref().is_some_and(|it| it.is_customer())
            && self
                .receipt(row)
                .is_none_or(|it| it.data_version == source.data_version)
    }

    /// Gives the free name to the staged inode, or else to a new one.
    fn provide(&mut self, apply: &mut Apply<'_>, at: &Name, source: &InodeRow) -> Result<()> {
        if let Some(staged) = self.in_stage(apply, &source.object_id.to_string())?
            && self.take(apply, &staged, at, source)?
        {
            return Ok(());
        }
        let row = self.create(apply, at, source)?;
        if has_links(source) {
            let staged = self.open_stage(apply, source.object_id)?;
            self.link(apply, at.reference(&row), &staged)?;
        }
        Ok(())
    }

    fn create(&mut self, apply: &mut Apply<'_>, at: &Name, source: &InodeRow) -> Result<InodeRow> {
        let layout = bucket_layout::of(&at.dir);
        layout.check_new_name(&at.dir, &at.name)?;
        let mut row = self.closed_row(apply, source.kind())?;
        if source.kind() == InodeKind::File {
            row.encryption = source
                .encryption
                .clone()
                .or_else(|| encryption::default_of(self.bucket));
            row.receipt = Some(self.new_receipt(source, true).into());
        } else {
            layout.check_filesystem()?;
            row.rdev = source.rdev;
        }
        if source.kind() == InodeKind::Symlink {
            row.symlink_target = source.symlink_target.clone();
            row.size = row.symlink_target.len() as u64;
        }
        self.touch(apply, at.dir)?;
        versions::supersede(apply, (&at.dir, &at.name), None, &mut row, None)?;
        insert_entry(apply, &at.dir, &at.name, &mut row)?;
        // No data follows for an empty file.
        let operation = match (source.kind(), source.size) {
            (InodeKind::File, 0) => JournalOperation::Write,
            _ => JournalOperation::Create,
        };
        journal::record(apply, operation, (&at.dir, &at.name), &row)?;
        Ok(row)
    }

    /// Returns a new inode that grants no rights.
    fn closed_row(&self, apply: &mut Apply<'_>, kind: InodeKind) -> Result<InodeRow> {
        let attributes = Attributes {
            object_id: apply.next_id()?,
            kind,
            mode: 0,
            uid: 0,
            gid: 0,
            replication: redundancy::of_new_file(self.bucket, apply.command.default_replication),
            owner: apply.command.caller.user.clone(),
        };
        initial_row(apply, attributes, &InodeRow::default())
    }

    fn complete(
        &mut self,
        apply: &mut Apply<'_>,
        found: StoredInode,
        source: &InodeRow,
    ) -> Result<()> {
        self.touched.remove(&found.row.object_id);
        let (before, rights) = (found.row.content_usage(), journal::Rights::of(&found.row));
        let row = with_attributes(apply, found.row, source);
        rights.record_change(apply, (&found.slot, None), &row)?;
        apply.account_content(&self.root, &found.slot, before, &row)?;
        apply.store(&found.slot, &row)
    }

    fn touch(&mut self, apply: &Apply<'_>, dir: DirRef) -> Result<()> {
        if let Entry::Vacant(entry) = self.touched.entry(dir.parent_id) {
            entry.insert(namespace::directory(apply, &dir)?.row);
        }
        Ok(())
    }

    fn link(&mut self, apply: &mut Apply<'_>, source: Option<InodeRef>, to: &Name) -> Result<()> {
        self.touch(apply, to.dir)?;
        link::apply(
            &LinkRequest {
                source,
                dir: Some(to.dir),
                name: to.name.clone(),
                known_dir: None,
            },
            apply,
        )
        .map(drop)
    }

    fn rename(&mut self, apply: &mut Apply<'_>, from: &Name, to: &Name) -> Result<()> {
        self.touch(apply, from.dir)?;
        self.touch(apply, to.dir)?;
        let request = RenameRequest {
            from_dir: Some(from.dir),
            from_name: from.name.clone(),
            to_dir: Some(to.dir),
            to_name: to.name.clone(),
            no_replace: true,
            ..Default::default()
        };
        rename::apply(&request, apply).map(drop)
    }

    fn remove(&mut self, apply: &mut Apply<'_>, at: &Name, found: StoredInode) -> Result<()> {
        self.touch(apply, at.dir)?;
        if namespace::is_dir(&found.row) {
            let id = found.row.id();
            let has_entries = !namespace::is_empty(apply, &at.dir.with_parent(id))?;
            detach_tree(apply, (&at.dir, &at.name), id, has_entries)?;
            let death = apply.index;
            unlink::reclaim(apply, at.dir.volume(), at.dir.bucket(), found.row, death);
            return Ok(());
        }
        let holders = OpenHolders {
            object_id: found.row.object_id,
            sessions: Vec::new(),
        };
        let (slot, ctime_ns) = (found.slot.clone(), found.row.ctime_ns);
        let row = unlink::drop_name(apply, &at.dir, &at.name, found, Some(&holders))?;
        if row.nlink > 0 {
            apply.store(&slot, &InodeRow { ctime_ns, ..row })?;
        }
        Ok(())
    }
}

fn has_links(row: &InodeRow) -> bool {
    row.nlink > 1 && !namespace::is_dir(row)
}
