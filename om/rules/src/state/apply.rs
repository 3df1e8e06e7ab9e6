//! The context in which an operation is applied.
//!
//! Apply is deterministic. Its only inputs are the rows, the log index and the values that the leader stored in the
//! command. It has no access to a clock, random numbers or the network.

use std::cell::Cell;
use std::collections::HashSet;

use ozone_kv::{EncodeKey, Overlay, Row, RowSource, Table, TableSpec, ValueCodec};
use ozone_om_schema::{BucketKey, Counter, InodeKey, NextIdKey, RootKey, VolumeKey};
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{
    BucketRow, Change, DirRef, Inode, InodeRow, Moment, Replication, VolumeRow,
};
use ozone_proto::om::Status;
use ozone_proto::settings::Undelete;

use crate::error::{OmError, Result, refuse};
use crate::state::limits::MAX_DEPTH;
use crate::state::namespace::kept_files::Keeping;
use crate::state::namespace::{self, Level, ROW_VERSION, Slot, StoredInode, bucket_layout};
use crate::state::principal::Principal;
use crate::state::retry_cache::ClientId;
use crate::state::snapshots::change_log::{self, Changed};
use crate::state::usage::{self, PendingUsage};
use crate::state::{journal, mirror, object_lock};
use crate::store::BatchOverlay;
use crate::store::layout_version::{Feature, LayoutVersion};
use crate::store::rows::Rows;
use crate::tables;

/// The index of a trial apply, above that of every real command.
pub const TRIAL_INDEX: u64 = 1 << 62;

/// The identity of the caller, as recorded in the command.
#[derive(Debug, Clone, Default)]
pub struct Caller {
    pub user: String,
    pub uid: u32,
    pub gid: u32,
    pub gids: Vec<u32>,
    /// Whether the caller is unprivileged and may not act for other users; see
    /// [`crate::access::privileged_attributes`].
    pub ordinary: bool,
    /// The IP address of the client, also behind a gateway. Empty for the OM's own work.
    pub host: String,
    /// The interface at which the request began, such as `mount`, or the job that has made it.
    pub interface: String,
}

/// The inputs that all operations of one log command share.
#[derive(Debug, Clone, Default)]
pub struct CommandContext {
    /// Log index, plus the offset of the epoch.
    pub index: u64,
    /// The layout whose rules apply the command.
    pub layout: LayoutVersion,
    /// The leader's clock when it accepted the command, ns since the epoch.
    pub time_ns: u64,
    /// The [replicated clock](crate::state::clock) at that time.
    pub uptime_ms: u64,
    /// The leader's default, used if neither the request nor the bucket sets a replication.
    pub default_replication: Option<Replication>,
    /// The leader's default for a new bucket.
    pub default_undelete: Option<Undelete>,
    /// Rows of file maps that the operations of the command have scanned so far.
    pub scanned_rows: Cell<usize>,
    /// Extents and ancestor directories that the operations have read so far. A batch ends when they are many.
    pub items_read: Cell<usize>,
    /// Inline bytes that the command has copied from other files so far.
    pub copied_bytes: Cell<usize>,
    pub caller: Caller,
    /// Set if the caller's rights are checked.
    pub principal: Option<Principal>,
    /// Whether ACLs are enforced.
    pub private: bool,
    /// The uid of the owner that the request assigns, if the leader knows one.
    pub owner_uid: Option<u32>,
    /// The calling client; `None` for the OM's own commands.
    pub client: Option<ClientId>,
    /// Whether the OM itself has made the request. A client can omit its id.
    pub is_internal: bool,
    /// The caller's session, or 0.
    pub session: u64,
    /// Skips hole punching, so that the cost of a trial apply does not depend on the size of the holes.
    pub skip_holes: bool,
    /// Whether the leader revokes leases for the command. If not, no session but the caller's caches its rows.
    pub has_revoked: bool,
}

impl CommandContext {
    /// Log time, milliseconds since the epoch.
    pub fn time_ms(&self) -> i64 {
        i64::try_from(self.time_ns / 1_000_000).unwrap_or(i64::MAX)
    }

    /// Returns the time against which deadlines are checked.
    pub fn now(&self) -> Moment {
        Moment {
            wall_ms: self.time_ns / 1_000_000,
            uptime_ms: self.uptime_ms,
        }
    }

    pub fn count_items_read(&self, items: usize) {
        self.items_read.update(|read| read + items);
    }

    /// Returns the work that counts towards the limits of the command.
    pub fn work(&self) -> [usize; 3] {
        self.counters().map(Cell::get)
    }

    /// Returns to an earlier [`work`](Self::work), for an attempt that is repeated in another way.
    pub fn take_back(&self, work: [usize; 3]) {
        for (counter, value) in self.counters().into_iter().zip(work) {
            counter.set(value);
        }
    }

    fn counters(&self) -> [&Cell<usize>; 3] {
        [&self.scanned_rows, &self.items_read, &self.copied_bytes]
    }

    /// Applies one operation atomically: `rows` is unchanged if it fails. Returns the reply and the cache
    /// invalidations.
    pub fn apply<T>(
        &self,
        rows: &mut BatchOverlay,
        operation: impl FnOnce(&mut Apply<'_>) -> Result<T>,
    ) -> Result<(T, Vec<Change>)> {
        self.apply_checked(rows, operation, |_| Ok(()))
    }

    /// Like [`apply`](Self::apply), but `check` can refuse the operation. It gets the invalidations of the result.
    pub fn apply_checked<T>(
        &self,
        rows: &mut BatchOverlay,
        operation: impl FnOnce(&mut Apply<'_>) -> Result<T>,
        check: impl FnOnce(&[Change]) -> Result<()>,
    ) -> Result<(T, Vec<Change>)> {
        let mut apply = self.begin(rows);
        let response = operation(&mut apply)?;
        namespace::prefixes::notices::settle(&mut apply)?;
        // Before the refusals below, because all replicas must have one order.
        check(&apply.changes)?;
        let checked = apply.changes.len();
        mirror::guard(&apply)?;
        journal::former::record(&mut apply, &self.begin(rows))?;
        object_lock::guard::settle(&mut apply)?;
        usage::settle(&mut apply)?;
        usage::owners::settle(&mut apply)?;
        change_log::write(&mut apply, &self.begin(rows))?;
        let changes = apply.changes;
        debug_assert_eq!(changes.len(), checked, "an invalidation follows the check");
        rows.apply(apply.rows.into_batch());
        Ok((response, changes))
    }

    pub fn begin<'a>(&'a self, rows: &'a BatchOverlay) -> Apply<'a> {
        Apply {
            rows: Overlay::new(rows),
            index: self.index,
            time_ns: self.time_ns,
            command: self,
            inline_values: 0,
            kept_drafts: Cell::new(0),
            keeping: Keeping::default(),
            bypasses_governance: false,
            is_mirror: false,
            reachable_dirs: HashSet::new(),
            paths: namespace::paths::Cache::default(),
            acting_user: None,
            removal_index: self.index,
            changes: Vec::new(),
            changed: Vec::new(),
            unindexed_keys: Vec::new(),
            usage: PendingUsage::default(),
        }
    }
}

/// The state of one operation during apply.
pub struct Apply<'a> {
    /// The operation's writes, layered over those of earlier operations. Discarded on failure.
    pub rows: Overlay<&'a BatchOverlay>,
    /// Log index: the update id of every row that the operation writes.
    pub index: u64,
    /// Timestamp for inodes, in ns since the epoch. A part of a batch carries its own.
    pub time_ns: u64,
    /// The enclosing command, which holds the log time.
    pub command: &'a CommandContext,
    /// Number of inline values that the command has stored so far, and thus the number of the next value.
    pub inline_values: u64,
    /// Number of abandoned drafts that the operation has visited.
    pub kept_drafts: Cell<usize>,
    pub(crate) keeping: Keeping,
    /// Whether the caller has asked to override governance retention, and may do so.
    pub bypasses_governance: bool,
    /// Whether the operation has shown the token of a mirror's target.
    pub is_mirror: bool,
    /// Directories that the command has verified to be reachable from the bucket's root.
    pub reachable_dirs: HashSet<ObjectId>,
    /// The paths of the directories that the operation has looked up.
    pub paths: namespace::paths::Cache,
    /// Log index at which removed inodes left the tree; later snapshots do not contain them. This is the command's own
    /// index, except while it purges a directory that was deleted earlier.
    pub removal_index: u64,
    /// The user that has started the job or written the draft of this operation. History names it in place of the caller.
    pub acting_user: Option<String>,
    /// Invalidations for the caches of sessions.
    pub changes: Vec<Change>,
    /// Entries for the snapshot change log.
    pub changed: Vec<Changed>,
    /// The changed names in object stores that the rows of their directories do not reflect yet.
    pub(crate) unindexed_keys: Vec<(DirRef, Vec<u8>)>,
    pub usage: PendingUsage,
}

impl RowSource for Apply<'_> {
    type Error = OmError;

    fn get_raw(&self, table: TableSpec, key: &[u8]) -> Result<Option<Vec<u8>>> {
        Ok(self.rows.get_raw(table, key)?)
    }

    fn scan_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> Result<Vec<Row>> {
        Ok(self.rows.scan_raw(table, prefix, after, limit)?)
    }

    fn scan_back_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        at: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>> {
        Ok(self.rows.scan_back_raw(table, prefix, at, limit)?)
    }
}

impl Rows for Apply<'_> {
    fn layout(&self) -> LayoutVersion {
        self.command.layout
    }

    fn derived(&self) -> Option<&ozone_kv::Derived> {
        self.rows.is_empty().then(|| self.rows.base().derived())
    }
}

impl Apply<'_> {
    /// Returns the log time in ms since the epoch. The OM's own deadlines count from it.
    pub fn time_ms(&self) -> i64 {
        self.command.time_ms()
    }

    /// Returns the user to which history attributes the operation.
    pub fn user(&self) -> &str {
        self.acting_user
            .as_ref()
            .unwrap_or(&self.command.caller.user)
    }

    /// Returns whether this is a trial apply. A trial reads the database while commands change it, so invariants
    /// that span several rows need not hold in its view.
    pub fn is_trial(&self) -> bool {
        self.index == TRIAL_INDEX
    }

    /// Returns `count + delta` for the counter `name`, and asserts that it does not go below zero.
    pub fn adjust(&self, name: &str, count: u64, delta: i64) -> u64 {
        debug_assert!(
            self.is_trial() || delta >= 0 || count >= delta.unsigned_abs(),
            "{name} underflows: {count} {delta:+}"
        );
        count.saturating_add_signed(delta)
    }

    /// Adds `delta` to the link count of an inode; see [`adjust`](Self::adjust).
    pub fn adjust_nlink(&self, row: &mut InodeRow, delta: i32) {
        let nlink = self.adjust("nlink", row.nlink.into(), delta.into());
        row.nlink = u32::try_from(nlink).unwrap_or(u32::MAX);
    }

    /// Refuses a directory [below a deleted directory](namespace::check_reachable).
    pub fn check_reachable(&mut self, dir: &DirRef) -> Result<()> {
        let mut reachable_dirs = std::mem::take(&mut self.reachable_dirs);
        let known = reachable_dirs.len();
        let checked = namespace::check_reachable(self, dir, &mut reachable_dirs);
        self.command.count_items_read(match checked {
            Ok(()) => reachable_dirs.len() - known,
            // A failed walk is not cached, and may have had any length.
            Err(_) => MAX_DEPTH,
        });
        self.reachable_dirs = reachable_dirs;
        checked
    }

    /// Sets a row.
    pub fn put<K: EncodeKey, V: ValueCodec>(&mut self, table: Table<K, V>, key: &K, row: &V) {
        table.put(&mut self.rows, key, row);
    }

    /// Removes a row if it exists.
    pub fn delete<K: EncodeKey, V: ValueCodec>(&mut self, table: Table<K, V>, key: &K) {
        table.delete(&mut self.rows, key);
    }

    /// Adds, moves or removes an entry of a queue. Returns whether the queue has changed.
    pub fn move_entry<K: EncodeKey + PartialEq>(
        &mut self,
        queue: Table<K, ()>,
        old: Option<K>,
        new: Option<K>,
    ) -> bool {
        if old == new {
            return false;
        }
        if let Some(key) = old {
            queue.delete(&mut self.rows, &key);
        }
        if let Some(key) = new {
            queue.put(&mut self.rows, &key, &());
        }
        true
    }

    /// Allocates an object id. Ids start at 2, are never reused, and stay below the flag bits of bucket ids.
    pub fn next_id(&mut self) -> Result<u64> {
        self.next_ids(1)
    }

    /// Allocates `count` consecutive object ids and returns the first. Fails with `NO_SPACE` if the ids are exhausted.
    pub fn next_ids(&mut self, count: u64) -> Result<u64> {
        let next = first_unused_id(self)?;
        if next.saturating_add(count) > ObjectId::LIMIT {
            let message = format!(
                "cannot allocate {count} object ids from {next}: the id space is exhausted"
            );
            return Err(OmError::refused(Status::NoSpace, message));
        }
        self.put(tables::NEXT_ID, &NextIdKey, &Counter(next + count));
        Ok(next)
    }

    /// Records that an inode's attributes or content have changed.
    pub fn inode_changed(&mut self, object_id: u64) {
        self.changes.push(Change {
            object_id,
            ..Default::default()
        });
    }

    /// Records that an inode has lost its last name and become an orphan.
    pub fn inode_gone(&mut self, object_id: u64) {
        self.changes.push(namespace::unlink::notice(object_id));
    }

    /// Records that an entry of `dir` was added, replaced or removed.
    pub fn name_changed(&mut self, dir: &DirRef, name: &[u8]) {
        if dir.is_object_store() && self.command.layout.has(Feature::PrefixIndex) {
            let root = DirRef::root(dir.volume(), dir.bucket());
            self.unindexed_keys.push((root, name.to_vec()));
        }
        if let Level::Bucket { parent, .. } = namespace::level(dir) {
            self.log_entry_change(InodeKey::of(dir, parent), name);
        }
        self.changes.push(Change {
            object_id: namespace::id_of(dir),
            name: name.to_vec().into(),
            ..Default::default()
        });
    }

    /// Records a changed entry of `directory` for snapshot diffs.
    pub fn log_entry_change(&mut self, directory: InodeKey, name: &[u8]) {
        self.changed.push(Changed {
            inode: directory,
            name: Some(name.to_vec()),
            is_implied: self.removal_index != self.index,
        });
    }

    /// Records a change of a noncurrent version or a delete marker, for mirrors.
    pub(crate) fn log_version_change(&mut self, inode: InodeKey) {
        self.changed.push(Changed {
            inode,
            name: None,
            is_implied: false,
        });
    }

    /// Writes an inode's row to its slot, and records the change for leases and snapshot diffs.
    pub fn store(&mut self, slot: &Slot, row: &InodeRow) -> Result<()> {
        self.inode_changed(row.object_id);
        match slot {
            Slot::Key { dir, name } => self.log_entry_change(InodeKey::of(dir, dir.parent()), name),
            Slot::Directory(key) | Slot::File(key) => {
                self.log_entry_change(key.directory(), key.name())
            }
            Slot::Inode(key) => self.changed.push(Changed {
                inode: *key,
                name: None,
                is_implied: false,
            }),
            Slot::Version(key) => self.log_version_change(*key),
            Slot::Root
            | Slot::Volume(_)
            | Slot::Bucket { .. }
            | Slot::Draft(_)
            | Slot::Prefix(_)
            | Slot::Orphan(_) => {}
        }
        if row.version == ROW_VERSION && row.update_id >= self.removal_index {
            return self.store_unchanged(slot, row);
        }
        let row = InodeRow {
            version: ROW_VERSION,
            update_id: row.update_id.max(self.removal_index),
            ..row.clone()
        };
        self.store_unchanged(slot, &row)
    }

    /// Like [`store`](Self::store), but records no change.
    pub fn store_unchanged(&mut self, slot: &Slot, row: &InodeRow) -> Result<()> {
        match slot {
            Slot::Root => self.put(tables::ROOT, &RootKey, row),
            Slot::Volume(name) => {
                let mut volume = namespace::volume(self, name)?;
                volume.inode = Some(row.clone());
                self.put_volume(&volume);
            }
            Slot::Bucket { volume, bucket } => {
                let mut bucket = tables::BUCKET
                    .get(self, &BucketKey::new(volume, bucket))?
                    .ok_or_else(|| refuse::no_directory(row.object_id))?;
                bucket.inode = Some(InodeRow {
                    is_indexed: false,
                    ..row.clone()
                });
                self.put_bucket(&bucket);
            }
            Slot::Directory(key) => self.put(tables::DIRECTORY, key, row),
            Slot::File(key) => self.put(tables::FILE, key, row),
            Slot::Prefix(_) => {
                return Err(refuse::invalid("a directory of an object store has no row"));
            }
            Slot::Inode(key) | Slot::Version(key) | Slot::Draft(key) => {
                self.put(tables::INODE, key, row)
            }
            Slot::Key { dir, name } => {
                let key = bucket_layout::of(dir).row_key(self, dir, name)?;
                key.put(&mut self.rows, row);
            }
            Slot::Orphan(key) => {
                let mut orphan = tables::ORPHAN
                    .get(self, key)?
                    .ok_or_else(|| refuse::stale(row.object_id))?;
                orphan.inode = Some(row.clone());
                self.put(tables::ORPHAN, key, &orphan);
            }
        }
        Ok(())
    }

    pub fn put_volume(&mut self, volume: &VolumeRow) {
        self.put(tables::VOLUME, &VolumeKey::new(&volume.name), volume);
    }

    pub fn put_bucket(&mut self, bucket: &BucketRow) {
        self.put(tables::BUCKET, &BucketKey::of_row(bucket), bucket);
    }

    /// Updates the times of `dir` after a change of its entries, and adds `subdirectories` to its link count. Returns
    /// the new row.
    pub fn touch_directory(&mut self, dir: &DirRef, subdirectories: i32) -> Result<InodeRow> {
        let StoredInode { slot, mut row } = namespace::directory(self, dir)?;
        row.version = ROW_VERSION;
        row.update_id = self.index;
        row.mtime_ns = self.time_ns;
        row.ctime_ns = self.time_ns;
        self.adjust_nlink(&mut row, subdirectories);
        self.inode_changed(row.object_id);
        self.store_unchanged(&slot, &row)?;
        Ok(row)
    }
}

/// Returns the object id that is allocated next.
pub fn first_unused_id(rows: &impl Rows) -> Result<u64> {
    Ok(tables::NEXT_ID
        .get(rows, &NextIdKey)?
        .map_or(2, |next| next.0))
}

/// Wraps the row of a parent directory for a reply. The location is omitted.
pub fn without_location(row: InodeRow) -> Option<Inode> {
    Some(Inode {
        row: Some(row),
        ..Default::default()
    })
}
