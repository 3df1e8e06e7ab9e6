//! The rows as a checked caller sees them.

use std::cell::RefCell;
use std::collections::HashMap;

use ozone_kv::{EncodeKey, KeyCodec, Row, RowSource, TableSpec};
use ozone_om_schema::{ChildKey, ObjectKey, VersionKey};
use ozone_proto::encryption::FileEncryption;
use ozone_proto::ids::ObjectId;
use prost::Message;

use super::{Filter, Listing};
use crate::error::{OmError, Result};
use crate::state::content::etag;
use crate::state::namespace::{self, Slot, StoredInode, key_path, markers};
use crate::state::principal::Principal;
use crate::store::layout_version::LayoutVersion;
use crate::store::rows::Rows;
use crate::tables;

/// Remembers the first few names that the check of a request resolves, because its read resolves them again.
pub struct Remembered<'a> {
    rows: &'a dyn Rows,
    names: RefCell<Vec<(TableSpec, Vec<u8>, Found)>>,
}

type Found = Option<Vec<u8>>;

impl<'a> Remembered<'a> {
    const MAX_NAMES: usize = 32;

    pub fn new(rows: &'a dyn Rows) -> Self {
        Self {
            rows,
            names: RefCell::default(),
        }
    }
}

impl RowSource for Remembered<'_> {
    type Error = OmError;

    fn get_raw(&self, table: TableSpec, key: &[u8]) -> Result<Option<Vec<u8>>> {
        if ![
            tables::FILE.spec(),
            tables::DIRECTORY.spec(),
            tables::KEY.spec(),
        ]
        .contains(&table)
        {
            return self.rows.get_raw(table, key);
        }
        let mut names = self.names.borrow_mut();
        if let Some((.., value)) = names.iter().find(|it| it.1 == key && it.0 == table) {
            return Ok(value.clone());
        }
        let value = self.rows.get_raw(table, key)?;
        if names.len() < Self::MAX_NAMES {
            names.push((table, key.to_vec(), value.clone()));
        }
        Ok(value)
    }

    fn scan_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>> {
        self.rows.scan_raw(table, prefix, after, limit)
    }

    fn scan_back_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        at: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>> {
        self.rows.scan_back_raw(table, prefix, at, limit)
    }
}

impl Rows for Remembered<'_> {
    fn layout(&self) -> LayoutVersion {
        self.rows.layout()
    }

    fn snapshot(&self) -> u64 {
        self.rows.snapshot()
    }

    fn check_may_block(&self) -> Result<()> {
        self.rows.check_may_block()
    }
}

/// One field of an `InodeRow`, which decodes without the others.
#[derive(Message)]
struct EncryptionOfRow {
    #[prost(message, optional, tag = "45")]
    encryption: Option<FileEncryption>,
}

/// Hides the entries of the directories into which a listing must not descend, the tags that a policy denies, and
/// secret digests.
pub struct Visible<'a> {
    rows: &'a dyn Rows,
    /// `None` if the caller's rights are not checked.
    filter: Option<(&'a Principal, Filter)>,
    /// By directory id.
    decided: RefCell<HashMap<ObjectId, bool>>,
    /// In an object store: the last key that was shown. The directories above it need no second check.
    last_shown: RefCell<Vec<u8>>,
}

impl<'a> Visible<'a> {
    pub fn new(rows: &'a dyn Rows, filter: Option<(&'a Principal, Filter)>) -> Self {
        Self {
            rows,
            filter,
            decided: RefCell::default(),
            last_shown: RefCell::default(),
        }
    }

    fn redact(&self, table: TableSpec, value: &mut Vec<u8>) -> Result<()> {
        let with_inodes = [
            tables::FILE.spec(),
            tables::DIRECTORY.spec(),
            tables::KEY.spec(),
            tables::INODE.spec(),
        ];
        if !with_inodes.contains(&table) {
            return Ok(());
        }
        let filter = self.filter.as_ref().map(|(_, filter)| filter);
        let hides_tags = filter.is_some_and(|it| it.hides_tags);
        // The read itself reports a corrupt row.
        let is_secret = EncryptionOfRow::decode(&value[..])
            .is_ok_and(|it| etag::is_secret(it.encryption.as_ref()));
        if hides_tags || is_secret {
            let mut row = tables::INODE.decode_value(value)?;
            if hides_tags {
                row.tags.clear();
            }
            if is_secret && filter.is_some_and(|it| !it.may_read) {
                row.checksum = None;
            }
            etag::conceal(&mut row);
            *value = row.encode_to_vec();
        }
        Ok(())
    }

    fn redact_all(&self, table: TableSpec, mut rows: Vec<Row>) -> Result<Vec<Row>> {
        for (_, value) in &mut rows {
            self.redact(table, value)?;
        }
        Ok(rows)
    }

    fn listing(&self) -> Option<(&Principal, &Listing)> {
        let (principal, filter) = self.filter.as_ref()?;
        Some((*principal, filter.listing.as_ref()?))
    }

    fn hides(&self, table: TableSpec, prefix: &[u8]) -> Result<bool> {
        if self.listing().is_none()
            || ![tables::FILE.spec(), tables::DIRECTORY.spec()].contains(&table)
        {
            return Ok(false);
        }
        ChildKey::decode(prefix).map_or(Ok(false), |entries| self.hides_entries(entries.parent()))
    }

    /// Whether the upload is another user's, and a listing of keys would not show its name.
    fn hides_upload(&self, value: &[u8]) -> Result<bool> {
        let Some((principal, listing)) = self.listing() else {
            return Ok(false);
        };
        let (upload, mut dir) = (tables::MULTIPART_INFO.decode_value(value)?, listing.root());
        if upload
            .inode
            .is_some_and(|it| !principal.is_anonymous() && it.owner == principal.identity.user)
        {
            return Ok(false);
        }
        if dir.is_object_store() {
            return Ok(self.hidden_prefix(upload.key_name.as_bytes())?.is_some());
        }
        let key = key_path::stored(self.rows, &dir, &upload.key_name);
        let mut names = key_path::split(&dir, &key)?;
        names.pop();
        for name in names {
            let Some(id) = namespace::subdirectory_id(&self.rows, &dir, name)? else {
                break;
            };
            if self.hides_entries(ObjectId(id))? {
                return Ok(true);
            }
            dir.parent_id = id;
        }
        Ok(false)
    }

    /// Returns the length of the first directory above a key of an object store into which the listing must not descend.
    fn hidden_prefix(&self, key: &[u8]) -> Result<Option<usize>> {
        let Some((principal, listing)) = self.listing() else {
            return Ok(None);
        };
        let mut last = self.last_shown.borrow_mut();
        for prefix in markers::prefixes(markers::above(key))
            .filter(|it| !markers::above(&last).starts_with(it))
        {
            if let Some(mut row) = markers::directory(&self.rows, &listing.root(), prefix)? {
                listing.controls.hide_ignored(&mut row, false);
                if !listing.start.contains(&row.object_id) && !principal.may_descend(&row) {
                    return Ok(Some(prefix.len()));
                }
            }
        }
        key.clone_into(&mut last);
        Ok(None)
    }

    /// For a hidden row, returns the key up to which all further rows are hidden too.
    fn hidden_through(&self, table: TableSpec, (key, value): &Row) -> Result<Option<Vec<u8>>> {
        if table == tables::MULTIPART_INFO.spec() {
            return Ok(self.hides_upload(value)?.then(|| key.clone()));
        }
        // No key has the byte 0xff.
        let end = |name: &[u8]| -> Result<_> {
            Ok(self
                .hidden_prefix(name)?
                .map(|length| [&name[..length], &[0xff]].concat()))
        };
        // The read itself reports a corrupt key.
        if table == tables::KEY.spec()
            && let Ok(object) = ObjectKey::decode(key)
        {
            return Ok(end(object.name())?.map(|end| object.bucket().object(&end).encode()));
        }
        let (Ok(version), Some((principal, listing))) = (VersionKey::decode(key), self.listing())
        else {
            return Ok(None);
        };
        if let Some(end) = end(&version.name.0)? {
            return Ok(Some(
                VersionKey::of(listing.root().bucket(), &end, 0).encode(),
            ));
        }
        let former = markers::former_directories(
            &self.rows,
            &listing.root(),
            &version.name.0,
            version.time_ms.0,
        )?;
        Ok(former
            .iter()
            .any(|it| !principal.may_descend(it))
            .then(|| key.clone()))
    }

    /// Scans past the rows that are hidden one by one, because a short page means the end.
    fn scan_shown(
        &self,
        table: TableSpec,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>> {
        let (mut shown, mut after) = (Vec::new(), after.map(<[u8]>::to_vec));
        loop {
            let page = self.rows.scan_raw(table, prefix, after.as_deref(), limit)?;
            let is_last = page.len() < limit;
            for row in page {
                if shown.len() == limit || after.as_ref().is_some_and(|end| row.0 <= *end) {
                    continue;
                }
                after = self.hidden_through(table, &row)?;
                if after.is_none() {
                    after = Some(row.0.clone());
                    shown.push(row);
                }
            }
            if is_last || shown.len() == limit {
                return self.redact_all(table, shown);
            }
        }
    }

    fn hides_entries(&self, directory: ObjectId) -> Result<bool> {
        let Some((principal, listing)) = self
            .listing()
            .filter(|(_, it)| !it.start.contains(&directory.0))
        else {
            return Ok(false);
        };
        if let Some(hidden) = self.decided.borrow().get(&directory) {
            return Ok(*hidden);
        }
        let dir = listing.root().with_parent(directory);
        let StoredInode { slot, mut row } = namespace::directory(&self.rows, &dir)?;
        listing.controls.hide_ignored(&mut row, false);
        let location = match &slot {
            Slot::Directory(key) => Some(key),
            _ => None,
        };
        let in_trash = location.filter(|it| Some(it.parent().0) == listing.trash);
        let hidden = (listing.follows_acls && !principal.may_descend(&row))
            || in_trash.is_some_and(|it| !principal.owns_trash(it.name(), Some(&row)));
        self.decided.borrow_mut().insert(directory, hidden);
        Ok(hidden)
    }
}

impl RowSource for Visible<'_> {
    type Error = OmError;

    fn get_raw(&self, table: TableSpec, key: &[u8]) -> Result<Option<Vec<u8>>> {
        let mut found = self.rows.get_raw(table, key)?;
        if let Some(value) = &mut found {
            self.redact(table, value)?;
        }
        Ok(found)
    }

    fn scan_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>> {
        let with_whole_keys = [
            tables::MULTIPART_INFO.spec(),
            tables::KEY.spec(),
            tables::VERSION.spec(),
        ];
        if self.listing().is_some() && with_whole_keys.contains(&table) {
            return self.scan_shown(table, prefix, after, limit);
        }
        if self.hides(table, prefix)? {
            return Ok(Vec::new());
        }
        self.redact_all(table, self.rows.scan_raw(table, prefix, after, limit)?)
    }

    fn scan_back_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        at: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>> {
        self.redact_all(table, self.rows.scan_back_raw(table, prefix, at, limit)?)
    }
}

impl Rows for Visible<'_> {
    fn layout(&self) -> LayoutVersion {
        self.rows.layout()
    }

    fn snapshot(&self) -> u64 {
        self.rows.snapshot()
    }

    fn check_may_block(&self) -> Result<()> {
        self.rows.check_may_block()
    }
}

/// The rows that decide about a read from a snapshot: its own keys and directories, but today's volume, bucket and
/// policy. A user that loses access to a bucket thus loses its snapshots too.
pub struct AsOf<'a> {
    pub snapshot: &'a dyn Rows,
    pub live: &'a dyn Rows,
}

impl AsOf<'_> {
    fn source(&self, table: TableSpec) -> &dyn Rows {
        const LIVE: [TableSpec; 5] = [
            tables::META,
            tables::VOLUME.spec(),
            tables::VOLUME_ID.spec(),
            tables::BUCKET.spec(),
            tables::BUCKET_ID.spec(),
        ];
        if LIVE.contains(&table) {
            self.live
        } else {
            self.snapshot
        }
    }
}

impl RowSource for AsOf<'_> {
    type Error = OmError;

    fn get_raw(&self, table: TableSpec, key: &[u8]) -> Result<Option<Vec<u8>>> {
        self.source(table).get_raw(table, key)
    }

    fn scan_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>> {
        self.source(table).scan_raw(table, prefix, after, limit)
    }

    fn scan_back_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        at: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>> {
        self.source(table).scan_back_raw(table, prefix, at, limit)
    }
}

impl Rows for AsOf<'_> {
    fn snapshot(&self) -> u64 {
        self.snapshot.snapshot()
    }
}
