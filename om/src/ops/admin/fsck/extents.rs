//! Lists the extents below a path. For each bucket: its names, versions, orphans and uploads, and then the names of each snapshot.
//!
//! Names are visited in table order, which the rename of a directory does not change. The rename of a file may move it
//! behind the cursor, so a second sweep lists the files that have changed since the first page.

use ozone_kv::{EncodeKey, Encoded, KeyCodec, Keys, Table};
use ozone_model::Redundancy;
use ozone_om_schema::{BucketIdKey, BucketKey, FileId, LastCommandKey, PartKey, VersionKey};
use ozone_proto::fsck::{ExtentCursor, ExtentPage, ListExtents, PartialFile, Scope, Stage};
use ozone_proto::ids::{BucketId, ObjectId};
use ozone_proto::namespace::{DirRef, InodeKind, InodeRow};

use super::page::Page;
use super::{prefixes, scope};
use crate::error::{OmError, Result};
use crate::state::namespace::versions;
use crate::state::usage::unlinked;
use crate::state::{limits, namespace, snapshots};
use crate::store::checkpoints::Checkpoints;
use crate::store::rows::Rows;
use crate::tables;

/// Most orphans of a bucket whose charges are summed. The sum needs one view of the database, and so one request.
const MAX_SUMMED_ORPHANS: usize = 50_000;

/// Returns the next page, and describes the wrong charges and index rows. It may be empty although more follow.
pub fn list(
    request: ListExtents,
    live: &impl Rows,
    checkpoints: &Checkpoints,
) -> Result<(ExtentPage, Vec<String>)> {
    let index = tables::LAST_COMMAND
        .get(live, &LastCommandKey)?
        .map_or(0, |last| last.0);
    let at = match request.cursor {
        Some(cursor) => cursor,
        None => ExtentCursor {
            scope: Some(scope::resolve(&request.path, live, checkpoints)?),
            started: index,
            ..ExtentCursor::default()
        },
    };
    let mut walk = Walk {
        scope: at.scope.clone().unwrap_or_default(),
        at,
        page: Page::new(live, request.limit),
    };
    let mut more = true;
    while more && !walk.page.is_full() {
        if walk.at.stage() == Stage::NextBucket {
            let has_checked = match walk.next_directory(live) {
                Err(error) if request.skip_faults => {
                    walk.page.add_miscount(
                        "/",
                        &format!("the remaining directories are not checked: {error}"),
                    );
                    false
                }
                outcome => outcome?,
            };
            more = has_checked || walk.next_bucket(live)? || walk.begin_second_sweep(index);
        } else if let Err(error) = walk.visit_bucket(live, checkpoints) {
            if !request.skip_faults {
                return Err(error);
            }
            walk.skip_tree(&error);
        }
        walk.page.charge(1);
    }
    let page = ExtentPage {
        files: walk.page.files,
        next: more.then_some(walk.at),
    };
    Ok((page, walk.page.miscounts))
}

struct Walk<'a> {
    scope: Scope,
    at: ExtentCursor,
    page: Page<'a>,
}

/// The live tree of a bucket, or one of its snapshots.
struct Tree<'a> {
    rows: &'a dyn Rows,
    root: DirRef,
    bucket: BucketKey,
    path: String,
    /// Whether each live key has its rows in `locationTable`.
    is_indexed: bool,
    /// The id and the path of the directory that was visited last.
    directory: Option<(ObjectId, String)>,
}

impl Tree<'_> {
    /// Returns a row that leads to the rest of a long map. In a snapshot, relocations can lengthen the map in a row too.
    fn row_to_continue(&self, object: ObjectId) -> Result<InodeRow> {
        let file = FileId::new(self.root.bucket(), object);
        if self.rows.snapshot() != 0
            && let Some(found) =
                namespace::locations::find_file_in(&self.rows, self.root.volume(), file)?
        {
            return Ok(found.row);
        }
        Ok(InodeRow {
            extents_in_table: true,
            ..InodeRow::default()
        })
    }
}

impl Walk<'_> {
    fn enter(&mut self, stage: Stage) {
        self.at.set_stage(stage);
        self.at.after.clear();
        self.at.partial = None;
    }

    fn skip_tree(&mut self, error: &OmError) {
        let mut path = String::from_utf8_lossy(&self.at.bucket).into_owned();
        if self.at.snapshot != 0 {
            path = format!("{path}/{}/#{}", snapshots::DIRECTORY, self.at.snapshot);
        }
        self.page.add_fault(
            path,
            format!("its remaining files are not checked: {error}"),
        );
        self.enter(match self.at.stage() {
            Stage::NextSnapshot => Stage::NextBucket,
            _ => Stage::NextSnapshot,
        });
    }

    /// The directories of all object stores share one range of rows, which a check of `/` visits before its first bucket.
    fn next_directory(&mut self, live: &impl Rows) -> Result<bool> {
        if self.scope.buckets != "/" || !self.at.bucket.is_empty() || self.at.second_sweep {
            return Ok(false);
        }
        let next = prefixes::check_next_row(live, &self.at.after, &mut self.page)?;
        self.at.after = next.unwrap_or_default().into();
        Ok(!self.at.after.is_empty())
    }

    /// Returns false after the last bucket.
    fn next_bucket(&mut self, live: &impl Rows) -> Result<bool> {
        let wanted = &self.scope.buckets[..];
        let rest = Keys::with_prefix(wanted).after_cursor(&self.at.bucket[..]);
        let next = tables::BUCKET
            .scan_keys(live, &rest, 1)?
            .first()
            .map(EncodeKey::encode);
        let Some(key) = next.filter(|key| wanted.ends_with(b"/") || key == wanted) else {
            return Ok(false);
        };
        self.at.bucket = key.into();
        self.at.snapshot = self.scope.snapshot();
        self.enter(match self.at.snapshot {
            snapshots::LIST => Stage::NextSnapshot,
            _ => Stage::Names,
        });
        Ok(true)
    }

    /// Returns false if none is needed.
    fn begin_second_sweep(&mut self, index: u64) -> bool {
        self.at.bucket.clear();
        let is_done = std::mem::replace(&mut self.at.second_sweep, true);
        !is_done && index != self.at.started && self.scope.snapshot() == 0
    }

    /// Skips a bucket or a snapshot that was deleted meanwhile.
    fn visit_bucket(&mut self, live: &impl Rows, checkpoints: &Checkpoints) -> Result<()> {
        let key = tables::BUCKET.decode_key(&self.at.bucket)?;
        let bucket = tables::BUCKET.get(live, &key)?;
        let Some(bucket) = bucket.filter(|row| !namespace::is_link(row)) else {
            self.enter(Stage::NextBucket);
            return Ok(());
        };
        let tree = Tree {
            rows: live,
            bucket: key,
            root: namespace::bucket_root(&bucket),
            path: format!("/{}/{}", bucket.volume, bucket.name),
            is_indexed: bucket.is_indexed,
            directory: None,
        };
        if self.at.stage() == Stage::NextSnapshot {
            return self.next_snapshot(live, tree.root.bucket());
        }
        if self.at.snapshot == 0 {
            return self.visit_tree(tree);
        }
        match snapshots::at(live, tree.root.bucket(), self.at.snapshot) {
            Ok(row) => self.visit_tree(Tree {
                rows: &checkpoints.open(&row, live)?,
                path: format!("{}/{}/{}", tree.path, snapshots::DIRECTORY, row.name),
                ..tree
            }),
            Err(error) if error.is_refusal() => self.next_snapshot(live, tree.root.bucket()),
            Err(error) => Err(error),
        }
    }

    fn next_snapshot(&mut self, live: &impl Rows, bucket: BucketId) -> Result<()> {
        let wants_all = matches!(self.scope.snapshot, None | Some(snapshots::LIST));
        let before = match self.at.snapshot {
            0 | snapshots::LIST => self.at.started.saturating_add(1),
            index => index,
        };
        match snapshots::newest_before(live, bucket, before)? {
            Some(index) if wants_all && !self.at.second_sweep => {
                self.at.snapshot = index;
                self.enter(Stage::Names);
            }
            _ => self.enter(Stage::NextBucket),
        }
        Ok(())
    }

    fn visit_tree(&mut self, mut tree: Tree<'_>) -> Result<()> {
        let after_names = if self.at.snapshot == 0 && self.scope.snapshot.is_none() {
            Stage::Orphans
        } else {
            Stage::NextSnapshot
        };
        while !self.page.is_full() {
            self.page.charge(1);
            if let Some(rest) = self.at.partial.take() {
                let row = tree.row_to_continue(ObjectId(rest.object))?;
                let file = (tree.root.bucket(), &row);
                self.at.partial = self.page.add(&tree.rows, file, rest, true)?;
                continue;
            }
            let (more, then) = match self.at.stage() {
                Stage::Names if tree.root.is_object_store() => {
                    (self.next_key(&tree)?, Stage::Versions)
                }
                Stage::Versions => (self.next_version(&tree)?, after_names),
                Stage::Names => (self.next_file(&mut tree)?, after_names),
                Stage::Orphans => (self.next_orphan(&tree)?, Stage::Uploads),
                Stage::Uploads => (self.next_part(&tree)?, Stage::NextSnapshot),
                Stage::NextSnapshot | Stage::NextBucket => break,
            };
            if !more {
                self.enter(then);
            }
        }
        Ok(())
    }

    fn next_row<K: KeyCodec, V: ozone_kv::ValueCodec>(
        &mut self,
        tree: &Tree<'_>,
        table: Table<K, V>,
        keys: Keys<K>,
    ) -> Result<Option<(K, Encoded<V>)>> {
        let row = table
            .scan_encoded(tree.rows, &keys.after_cursor(&self.at.after[..]), 1)?
            .pop();
        Ok(row.inspect(|(key, _)| self.at.after = key.encode().into()))
    }

    fn next_key(&mut self, tree: &Tree<'_>) -> Result<bool> {
        let objects = tree.bucket.objects(&self.scope.name);
        let Some((key, value)) = self.next_row(tree, tables::KEY, objects)? else {
            return Ok(false);
        };
        if self.covers(key.name()) {
            let path = format!("{}/{}", tree.path, String::from_utf8_lossy(key.name()));
            let row = tables::KEY.decode(&value)?;
            if tree.is_indexed
                && self.at.snapshot == 0
                && !self.at.second_sweep
                && let Some(fault) =
                    prefixes::check_key(&tree.rows, &tree.root, key.name(), row.id())?
            {
                self.page.add_miscount(&path, fault);
            }
            self.add(tree, path, &row)?;
        }
        Ok(true)
    }

    fn next_version(&mut self, tree: &Tree<'_>) -> Result<bool> {
        let entries = VersionKey::with_prefix(tree.root.bucket(), &self.scope.name);
        let Some((key, value)) = self.next_row(tree, tables::VERSION, entries)? else {
            return Ok(false);
        };
        let row = versions::indexed(tree.rows, &tree.root, tables::VERSION.decode(&value)?)?;
        if self.covers(&key.name.0) && !row.is_delete_marker() {
            let name = row.noncurrent_name().unwrap_or_default();
            self.add(tree, format!("{}/{name}", tree.path), &row)?;
        }
        Ok(true)
    }

    /// Returns whether the scope has a key that begins with its name.
    fn covers(&self, key: &[u8]) -> bool {
        self.scope.name.is_empty() || matches!(key.get(self.scope.name.len()), None | Some(b'/'))
    }

    fn next_file(&mut self, tree: &mut Tree<'_>) -> Result<bool> {
        let bucket = BucketIdKey::of(&tree.root);
        let only = (!self.scope.name.is_empty()).then(|| {
            bucket
                .inode(ObjectId(self.scope.directory))
                .child(&self.scope.name)
        });
        let keys = only
            .as_ref()
            .map_or_else(|| bucket.entries(), Keys::starting_with);
        let row = self.next_row(tree, tables::FILE, keys)?;
        let Some((key, value)) = row.filter(|(key, _)| only.is_none_or(|only| *key == only)) else {
            return Ok(false);
        };
        if tree
            .directory
            .as_ref()
            .is_none_or(|(id, _)| *id != key.parent())
        {
            let path = self.directory_path(tree, key.parent().0)?;
            tree.directory = path.map(|path| (key.parent(), path));
        }
        let Some((_, above)) = &tree.directory else {
            self.at.after = key.directory().cursor_after_children().into();
            return Ok(true);
        };
        let path = format!("{above}/{}", String::from_utf8_lossy(key.name()));
        let row = tables::FILE.decode(&value).map_err(OmError::from);
        let inode = row.and_then(|row| namespace::follow(&tree.rows, key, row));
        match inode {
            Ok(inode) => self.add(tree, path, &inode.row)?,
            Err(error) => self.page.add_fault(path, error.message()),
        }
        Ok(true)
    }

    /// Returns `None` for a directory outside the scope, or below a deleted one.
    fn directory_path(&mut self, tree: &Tree<'_>, mut id: u64) -> Result<Option<String>> {
        let (volume, bucket) = (tree.root.volume(), tree.root.bucket());
        let (mut names, mut is_inside) = (Vec::new(), self.scope.directory == 0);
        loop {
            is_inside |= id == self.scope.directory;
            if id == bucket.0 {
                break;
            }
            if names.len() > limits::MAX_DEPTH {
                // Renames can nest directories deeper than any path reaches.
                names.push(format!("#{id}"));
                is_inside = true;
                break;
            }
            self.page.charge(1);
            let Some(row) =
                namespace::directory_location(&tree.rows, volume, bucket, ObjectId(id))?
            else {
                return Ok(None);
            };
            names.push(String::from_utf8_lossy(&row.name).into_owned());
            id = row.parent_id;
        }
        names.push(tree.path.clone());
        names.reverse();
        Ok(is_inside.then(|| names.join("/")))
    }

    /// Compares the counters of a bucket's orphans with their charges.
    fn check_counters(&mut self, tree: &Tree<'_>) -> Result<()> {
        let orphans = BucketIdKey::of(&tree.root).inodes();
        let found = tables::ORPHAN.scan_keys(tree.rows, &orphans, MAX_SUMMED_ORPHANS + 1)?;
        self.page.charge(found.len());
        if found.len() <= MAX_SUMMED_ORPHANS
            && !unlinked::compare(&tree.rows, &tree.root)?.is_empty()
        {
            self.page.miscounts.push(format!(
                "{0}: its quotas count unlinked files and drafts wrongly: run `ozone repair om quota --buckets {0}`",
                tree.path
            ));
        }
        Ok(())
    }

    fn next_orphan(&mut self, tree: &Tree<'_>) -> Result<bool> {
        let orphans = BucketIdKey::of(&tree.root).inodes();
        let Some((_, value)) = self.next_row(tree, tables::ORPHAN, orphans)? else {
            if !self.at.second_sweep {
                self.check_counters(tree)?;
            }
            return Ok(false);
        };
        let orphan = tables::ORPHAN.decode(&value)?;
        let miscount = unlinked::miscount(&orphan).filter(|_| !self.at.second_sweep);
        let is_deleted = !orphan.kept_in.is_empty();
        let mut row = orphan.inode.unwrap_or_default();
        row.update_id = row.update_id.max(orphan.death);
        let path = match orphan.is_kept {
            true => format!(
                "{}/{} (draft {})",
                tree.path,
                String::from_utf8_lossy(&orphan.last_name),
                row.object_id
            ),
            false if is_deleted => format!("{}/#{} (deleted and kept)", tree.path, row.object_id),
            false => format!("{}/#{} (unlinked and open)", tree.path, row.object_id),
        };
        self.page
            .miscounts
            .extend(miscount.map(|it| format!("{path}: {it}")));
        self.add(tree, path, &row)?;
        Ok(true)
    }

    /// The cursor passes an upload only after its last part.
    fn next_part(&mut self, tree: &Tree<'_>) -> Result<bool> {
        let uploads = tree.bucket.uploads("").after_cursor(&self.at.after[..]);
        let Some((key, upload)) = tables::MULTIPART_INFO.scan(tree.rows, &uploads, 1)?.pop() else {
            return Ok(false);
        };
        let mut parts = PartKey::of_upload(&upload.upload_id);
        let after = std::mem::take(&mut self.at.after_part);
        if after.starts_with(parts.prefix()) {
            parts = parts.after_cursor(after);
        }
        match tables::MULTIPART_PARTS.scan(tree.rows, &parts, 1)?.pop() {
            Some((key, part)) => {
                self.at.after_part = key.encode().into();
                let path = format!(
                    "{}/{} (part {} of upload {})",
                    tree.path, upload.key_name, part.number, upload.upload_id
                );
                self.add(tree, path, &part.inode.unwrap_or_default())?;
            }
            None => self.at.after = key.encode().into(),
        }
        Ok(true)
    }

    fn add(&mut self, tree: &Tree<'_>, path: String, row: &InodeRow) -> Result<()> {
        let repeated = self.at.second_sweep;
        if namespace::kind(row) != InodeKind::File || (repeated && row.update_id <= self.at.started)
        {
            return Ok(());
        }
        let whole = PartialFile {
            path,
            object: row.object_id,
            from: 0,
            to: row.size,
            copies: Redundancy::of_row(row.replication).staged().nodes() as u32,
        };
        let file = (tree.root.bucket(), row);
        self.at.partial = self.page.add(&tree.rows, file, whole, repeated)?;
        Ok(())
    }
}
