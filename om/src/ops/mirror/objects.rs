//! The keys of an object store during a round. S3 sees each object whole (docs/design/snapshots.md).
//!
//! Suppose that the source has replaced `report`. The mirror writes the new content into a draft, while S3 goes on reading
//! the old object. The command with the last data publishes the draft. Staged objects and incomplete noncurrent versions
//! are drafts too, below the name of the stage. The sweep discards all drafts that are left.

use ozone_model::ContentUsage;
use ozone_proto::journal::JournalOperation;
use ozone_proto::namespace::{
    BucketRow, DirRef, DraftRow, IncompleteFile, InodeKind, InodeRef, InodeRow, PlacedEntry,
    Receipt, ReceivedData, StagedEntry,
};
use ozone_proto::version::VersionId;

use super::content::{close_old_copy, close_outdated, with_attributes};
use super::locks;
use super::version_ids::{self, no_holders};
use crate::error::{Result, refuse, unless_refused};
use crate::ops::copy::page::MAX_EXTENTS;
use crate::ops::draft;
use crate::ops::inode::create::{Attributes, initial_row, store_entry};
use crate::state::apply::Apply;
use crate::state::content::packing_queue;
use crate::state::namespace::{
    self, Slot, StoredInode, bucket_layout, drafts, prefixes, unlink, versions,
};
use crate::state::redundancy;
use crate::state::{encryption, journal, mirror, object_lock, usage};
use crate::tables;

/// Drafts that one command discards.
const SWEEP: usize = 500;
/// The draft of an object with more bytes begins as a copy of the old one, and needs only the changed ranges.
const PATCHED_SIZE: u64 = 64 << 10;

/// An object store that receives a round.
pub(super) struct Objects<'a> {
    bucket: &'a BucketRow,
    root: DirRef,
    began: u64,
    /// Ends with a slash.
    stage: String,
}

impl<'a> Objects<'a> {
    /// Returns `None` for a bucket whose files change in place.
    pub(super) fn of(bucket: &'a BucketRow, began: u64) -> Option<Self> {
        let root = namespace::bucket_root(bucket);
        root.is_object_store().then(|| Self {
            bucket,
            root,
            began,
            stage: mirror::stage_name(bucket) + "/",
        })
    }

    /// Takes an object from its key. A version stays there, behind a delete marker.
    pub(super) fn stage(&self, apply: &mut Apply<'_>, entry: &StagedEntry) -> Result<()> {
        let (root, key) = (&self.root, &entry.path[..]);
        let Some(found) = namespace::child(apply, root, key)?.filter(|_| !entry.keeps_name) else {
            return Ok(());
        };
        let name = self.staged_name(entry.source_id);
        if self.bucket.versioning.is_some() || drafts::record(apply, root, &name)?.is_some() {
            let holders = no_holders(&found.row);
            return unlink::drop_name(apply, root, key, found, Some(&holders)).map(drop);
        }
        bucket_layout::of(root)
            .row_key(apply, root, key)?
            .delete(&mut apply.rows);
        apply.name_changed(root, key);
        journal::record(apply, JournalOperation::Delete, (root, key), &found.row)?;
        apply.account(root, -(usage::of_name(false) + found.row.content_usage()));
        self.insert_draft(
            apply,
            &name,
            InodeRow {
                has_moved: true,
                ..found.row
            },
        )
        .map(drop)
    }

    /// Returns the draft if the object needs data.
    pub(super) fn place(
        &self,
        apply: &mut Apply<'_>,
        entry: &PlacedEntry,
    ) -> Result<Option<IncompleteFile>> {
        let source = super::row_of(entry.row.as_ref())?;
        let key = source.noncurrent_key().unwrap_or(&entry.path);
        self.check(key, source)?;
        let is_current = source.noncurrent_key().is_none();
        if is_current && self.is_version(source) {
            version_ids::reinstate(apply, &self.root, key, source)?;
        }
        let is_intact = |it: &InodeRow| {
            !version_ids::is_damaged(it) && (!entry.repairs || self.is_of_this_round(it))
        };
        match self.existing(apply, key, source, entry.keeps_content)? {
            Some(found) if is_intact(&found.row) => {
                return self.update(apply, found, source).map(|()| None);
            }
            found if entry.is_skipped => self.mark_damaged(apply, key, found, source)?,
            _ => {}
        }
        let name = self.draft_name(key, source);
        let begun = drafts::at(apply, &self.root, &name)?
            .filter(|it| self.receipt(&it.row, source).is_some());
        let row = match begun {
            Some(found) => found.row,
            None => {
                self.discard(apply, &name)?;
                let row = self.begin(apply, key, source, entry)?;
                if row.receipt.as_ref().is_some_and(|it| it.is_complete) {
                    return self.publish(apply, key, row, source).map(|()| None);
                }
                self.insert_draft(apply, &name, row)?
            }
        };
        let lacks_successor = entry.is_skipped && is_current;
        if lacks_successor && self.bucket.versioning.is_some() {
            version_ids::cover_replaced(apply, &self.root, key, source)?;
        }
        // A version lives on with rights of its own, unless it must stand in for its successor.
        if self.bucket.versioning.is_none() || lacks_successor {
            let copy = namespace::child(apply, &self.root, key)?;
            close_old_copy(apply, copy, source, false)?;
        }
        Ok(Some(IncompleteFile {
            index: 0,
            r#ref: Some(InodeRef::of(self.root, &name, &row)),
            receipt: self.receipt(&row, source),
            encrypts: row.encryption.is_some() || self.bucket.encryption.is_some(),
        }))
    }

    /// Publishes a draft, once `data` has completed it.
    pub(super) fn complete(&self, apply: &mut Apply<'_>, data: &ReceivedData) -> Result<()> {
        let file = data.commit.as_ref().and_then(|it| it.r#ref.as_ref());
        let Some((file, source)) = file.zip(data.row.as_ref()) else {
            return Ok(());
        };
        let mut row = namespace::find(apply, file)?.row;
        let name = row.draft_key.clone();
        // An older layout has begun the file in place.
        if name.is_empty() {
            return Ok(());
        }
        let hidden = name.strip_prefix(self.hidden_prefix(source).as_bytes());
        let key = hidden.and_then(|it| it.strip_suffix(b"~")).unwrap_or(&name);
        self.check(key, source)?;
        drafts::take(apply, &self.root, &mut row)?;
        self.publish(apply, key, row, source)
    }

    /// Discards a page of drafts. Returns whether none is left.
    pub(super) fn sweep(&self, apply: &mut Apply<'_>) -> Result<bool> {
        let page = tables::DRAFT.scan_keys(apply, &prefixes::drafts_in(&self.root, b""), SWEEP)?;
        // The objects that they would have replaced count again.
        apply.usage.is_exempt = true;
        for key in &page {
            self.discard(apply, &key.name)?;
            // A directory that a mount has emptied before the fence has only a record.
            apply.delete(tables::DRAFT, key);
            apply.name_changed(&self.root, &key.name);
        }
        Ok(page.len() < SWEEP)
    }

    fn check(&self, key: &[u8], source: &InodeRow) -> Result<()> {
        let layout = bucket_layout::of(&self.root);
        if source.kind() != InodeKind::File {
            layout.check_filesystem()?;
        }
        if source.noncurrent_key().is_some() && self.bucket.versioning.is_none() {
            return Err(refuse::invalid(
                "the target cannot hold a noncurrent version: enable its versioning",
            ));
        }
        if source.is_delete_marker() && (source.size > 0 || source.noncurrent_key().is_none()) {
            return Err(refuse::invalid("a delete marker has a key, and no content"));
        }
        layout.check_new_name(&self.root, key)
    }

    fn staged_name(&self, source_id: u64) -> Vec<u8> {
        format!("{}{source_id}", self.stage).into_bytes()
    }

    fn hidden_prefix(&self, source: &InodeRow) -> String {
        format!("{}v{}/", self.stage, version_ms(source))
    }

    /// A key has only one draft, and the name of a draft never ends with a slash.
    fn draft_name(&self, key: &[u8], source: &InodeRow) -> Vec<u8> {
        match source.noncurrent_key().is_some() || key.ends_with(b"/") {
            true => [self.hidden_prefix(source).as_bytes(), key, b"~"].concat(),
            false => key.to_vec(),
        }
    }

    fn is_of_this_round(&self, row: &InodeRow) -> bool {
        row.receipt
            .as_ref()
            .is_some_and(|it| it.began == self.began)
    }

    /// Returns the progress of `row`, if this round has begun it for `source`.
    fn receipt(&self, row: &InodeRow, source: &InodeRow) -> Option<Receipt> {
        let wanted = (self.began, source.data_version, version_ms(source));
        row.receipt
            .as_deref()
            .copied()
            .filter(|it| (it.began, it.data_version, it.version_ms) == wanted)
    }

    fn is_version(&self, source: &InodeRow) -> bool {
        self.bucket.versioning.is_some() && source.object_version.is_some()
    }

    /// Returns the object that has the content and the place of `source` already.
    fn existing(
        &self,
        apply: &Apply<'_>,
        key: &[u8],
        source: &InodeRow,
        keeps_content: bool,
    ) -> Result<Option<StoredInode>> {
        if self.is_version(source) {
            let found = version_ids::find(apply, &self.root, key, source)?;
            if mirror::is_import(self.bucket) {
                // A store can replace a null version. A locked one would stay beside its replacement.
                return Ok(found.filter(|StoredInode { row, .. }| {
                    let received = row.receipt.as_ref().map(|it| it.data_version);
                    received == Some(source.data_version)
                        || row.object_lock().is_active(apply.command.now())
                }));
            }
            if source.noncurrent_key().is_some()
                || found
                    .as_ref()
                    .is_some_and(|it| matches!(it.slot, Slot::Key { .. }))
            {
                return Ok(found);
            }
        }
        let Some(mut current) = namespace::child(apply, &self.root, key)? else {
            return Ok(None);
        };
        let row = &mut current.row;
        if self.is_of_this_round(row) {
            let is_complete = self.receipt(row, source).is_some_and(|it| it.is_complete);
            return Ok(is_complete.then_some(current));
        }
        if !keeps_content
            || row.size != source.size
            || row.encryption.as_ref().is_some_and(|it| it.is_customer())
        {
            return Ok(None);
        }
        if !self.is_version(source) {
            return Ok(Some(current));
        }
        // An object from before the target's versioning has no version_ids, so it can take any id.
        if row.object_version.is_none() && row.lock.is_none() {
            version_ids::label(
                row,
                source,
                version_ms(source),
                source.version_id() == VersionId::Null,
            );
        }
        // The noncurrent versions of the source could hide an earlier one.
        Ok((row.version_time_ms() >= version_ms(source)).then_some(current))
    }

    /// Follows a skip. Marks a copy that later rounds would take for `source`: the version `found`, or an object with its times.
    fn mark_damaged(
        &self,
        apply: &mut Apply<'_>,
        key: &[u8],
        found: Option<StoredInode>,
        source: &InodeRow,
    ) -> Result<()> {
        let stamp = |it: &InodeRow| (it.size, it.mtime_ns, it.ctime_ns);
        let copy = match found {
            None if source.noncurrent_key().is_none() => namespace::child(apply, &self.root, key)?
                .filter(|it| stamp(&it.row) == stamp(source)),
            found => found,
        };
        let Some(StoredInode { slot, mut row }) = copy else {
            return Ok(());
        };
        version_ids::set_damaged(&mut row, true);
        close_outdated(&mut row, source, false);
        apply.store(&slot, &row)
    }

    fn update(&self, apply: &mut Apply<'_>, found: StoredInode, source: &InodeRow) -> Result<()> {
        let StoredInode { slot, row: old } = found;
        let (before, mut row) = (old.content_usage(), old.clone());
        // A closed version gets its rights back once its successor covers it.
        let stands_in = source.noncurrent_key().is_some() && matches!(slot, Slot::Key { .. });
        if !(stands_in && old.is_closed()) {
            row.receipt.take_if(|it| it.is_closed && !it.is_complete);
            row = with_attributes(apply, row, source);
        }
        if old.object_lock().is_active(apply.command.now()) {
            (row.mtime_ns, row.metadata) = (old.mtime_ns, old.metadata.clone());
            (row.checksum, row.uploaded) = (old.checksum.clone(), old.uploaded.clone());
            (row.etag_data_version, row.etag_size) = (old.etag_data_version, old.etag_size);
        }
        locks::follow(apply, self.bucket, &mut row, source);
        // Each pass of an import places all objects.
        if mirror::is_import(self.bucket) && row == old {
            return Ok(());
        }
        journal::Rights::of(&old).record_change(apply, (&slot, None), &row)?;
        apply.account_content(&self.root, &slot, before, &row)?;
        apply.store(&slot, &row)
    }

    /// Returns the inode that becomes `source`: the staged one, a copy of the old object, or an empty one.
    fn begin(
        &self,
        apply: &mut Apply<'_>,
        key: &[u8],
        source: &InodeRow,
        entry: &PlacedEntry,
    ) -> Result<InodeRow> {
        let receipt = |is_new, is_complete| {
            Some(Box::new(Receipt {
                began: self.began,
                data_version: source.data_version,
                version_ms: version_ms(source),
                offset: 0,
                is_new,
                is_complete,
                is_closed: true,
                public_etag: 0,
            }))
        };
        if self.bucket.versioning.is_none()
            && let Some(StoredInode { mut row, .. }) =
                drafts::at(apply, &self.root, &self.staged_name(source.object_id))?
        {
            drafts::take(apply, &self.root, &mut row)?;
            close_outdated(&mut row, source, true);
            if !entry.replaces {
                row.receipt = receipt(false, entry.keeps_content);
                return Ok(row);
            }
            // The last good copy follows a rename.
            packing_queue::update_location(apply, &self.root, key, &row)?;
            self.install(apply, key, row)?;
        }
        let attributes = Attributes {
            object_id: apply.next_id()?,
            kind: InodeKind::File,
            mode: 0,
            uid: 0,
            gid: 0,
            replication: redundancy::of_new_file(self.bucket, apply.command.default_replication),
            owner: apply.command.caller.user.clone(),
        };
        let mut row = initial_row(apply, attributes, &InodeRow::default())?;
        if !source.is_delete_marker() {
            row.encryption = source
                .encryption
                .clone()
                .or_else(|| encryption::default_of(self.bucket));
        }
        let has_base = !entry.replaces
            && !entry.keeps_content
            && source.size > PATCHED_SIZE
            && self.share_old_content(apply, key, &mut row)?;
        row.receipt = receipt(!has_base, source.size == 0);
        Ok(row)
    }

    /// Gives the empty `row` the content of the object that it will replace. Returns whether that was possible.
    fn share_old_content(
        &self,
        apply: &mut Apply<'_>,
        key: &[u8],
        row: &mut InodeRow,
    ) -> Result<bool> {
        let Some(StoredInode { row: old, .. }) = namespace::child(apply, &self.root, key)? else {
            return Ok(false);
        };
        // With versioning, the current object need not be that of the last round.
        if self.bucket.versioning.is_some()
            || self.is_of_this_round(&old)
            || old.encryption != row.encryption
            || apply.command.items_read.get() > MAX_EXTENTS
        {
            return Ok(false);
        }
        let Some(copy) =
            unless_refused(draft::copy(apply, &self.root, (key, row.object_id), &old))?
        else {
            // The object is too fragmented. The attempt has only read its map.
            apply.command.count_items_read(MAX_EXTENTS);
            return Ok(false);
        };
        (row.extents, row.extents_in_table) = (copy.extents, copy.extents_in_table);
        (row.size, row.allocated) = (copy.size, copy.allocated);
        (row.replication, row.first_object_id) = (copy.replication, old.first_id());
        Ok(true)
    }

    fn insert_draft(&self, apply: &mut Apply<'_>, name: &[u8], row: InodeRow) -> Result<InodeRow> {
        let base = namespace::child(apply, &self.root, name)?.map(|it| it.row);
        let record = DraftRow {
            session: drafts::MIRROR,
            base_id: base.as_ref().map_or(0, |it| it.object_id),
            credit: base
                .filter(|_| self.bucket.versioning.is_none())
                .map(|it| usage::of_name(false) + it.content_usage()),
            ..Default::default()
        };
        namespace::locations::set_key(apply, &row, &self.root, name);
        apply.name_changed(&self.root, name);
        Ok(drafts::insert(apply, &self.root, name, row, record)?.row)
    }

    fn discard(&self, apply: &mut Apply<'_>, name: &[u8]) -> Result<()> {
        let holders = drafts::at(apply, &self.root, name)?.map(|it| no_holders(&it.row));
        namespace::kept_drafts::set_aside(apply, &self.root, name, holders.as_ref())
    }

    /// `row` has no name, and the bucket does not count it.
    fn publish(
        &self,
        apply: &mut Apply<'_>,
        key: &[u8],
        row: InodeRow,
        source: &InodeRow,
    ) -> Result<()> {
        let (root, mut row) = (&self.root, with_attributes(apply, row, source));
        row.update_id = apply.index;
        if locks::has_own_retention(self.bucket) && !source.is_delete_marker() {
            object_lock::on_upload(apply, root, key, &mut row)?;
        }
        locks::follow(apply, self.bucket, &mut row, source);
        packing_queue::update_location(apply, root, key, &row)?;
        if self.is_version(source) {
            return version_ids::add(
                apply,
                root,
                key,
                row,
                source,
                mirror::is_import(self.bucket),
            );
        }
        self.install(apply, key, row)
    }

    /// Makes `row` the current object of `key`, under a version id of this bucket.
    fn install(&self, apply: &mut Apply<'_>, key: &[u8], mut row: InodeRow) -> Result<()> {
        let root = &self.root;
        if self.bucket.versioning.is_some() {
            version_ids::uncover(apply, root, key)?;
        }
        // The first entry of a key is the null version, as at the source.
        if versions::newest_time(apply, root, key)?.is_some() {
            let old = namespace::child(apply, root, key)?;
            let holders = old.as_ref().map(|it| no_holders(&it.row));
            versions::supersede(apply, (root, key), old, &mut row, holders.as_ref())?;
        }
        store_entry(apply, root, key, &mut row)?;
        journal::record(apply, JournalOperation::Write, (root, key), &row)
    }
}

fn version_ms(source: &InodeRow) -> u64 {
    source.object_version.as_ref().map_or(0, |it| it.time_ms)
}
