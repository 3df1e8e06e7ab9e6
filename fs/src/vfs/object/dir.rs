//! readdir in object-store buckets, based on the S3 listing with `/` as the delimiter.

use std::time::Duration;

use bytes::Bytes;
use ozone_client::objects::{ListRequest, ListedPage, Page};
use ozone_client::{ClientError, Objects};

use crate::cache::attr::{Attr, AttrReply};
use crate::cache::listing::PAGE;
use crate::cache::numbers::SNAPSHOTS;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::objects::{Handle, ObjectPath};
use crate::vfs::listing::{DirEntry, Sink};
use crate::vfs::object::lookup::file_at;
use crate::vfs::object::{ObjectTree, bucket_name, is_valid_name};
use crate::wire::{self, InodeKind, InodeRef, InodeRow};

impl ObjectTree {
    /// Implements `Vfs::read_dir`.
    pub(super) async fn object_read_dir(
        &self,
        caller: &Caller,
        handle: u64,
        position: u64,
        plus: bool,
        sink: &mut Sink<'_>,
    ) -> Result<()> {
        let handle = self.objects.handle(handle)?;
        let Handle::Directory(dir, cursor) = &*handle else {
            return Err(nix::errno::Errno::ENOTDIR.into());
        };
        let mut cursor = cursor.lock().await;
        if position == 0 {
            *cursor = Default::default();
        }
        if object_dots(dir, position, sink) {
            return Ok(());
        }
        let objects = self.callers.objects(caller).await;
        let fetch = |after: Bytes| {
            let (objects, issued) = (objects.clone(), self.inodes.request_epoch());
            async move {
                let (entries, more) = page(&objects, dir, &after).await?;
                Ok((entries, more, issued))
            }
        };
        let emit = |entry: &wire::Inode, next, _| self.emit_entry(dir, entry, next, plus, sink);
        cursor.walk(&self.positions, position, fetch, emit).await
    }

    fn emit_entry(
        &self,
        dir: &ObjectPath,
        entry: &wire::Inode,
        next: u64,
        plus: bool,
        sink: &mut Sink<'_>,
    ) -> Result<bool> {
        let key = entry.r#ref.as_ref().map(|location| &location.name[..]);
        let Some((name, _)) = key.and_then(|key| name_in(dir, key)) else {
            return Ok(false);
        };
        let location = dir.child(name);
        let found = match &entry.row {
            // An entry without a row is hidden.
            None => return Ok(false),
            Some(row) if row.kind() == InodeKind::Directory => self.directory_at(&location, None),
            Some(_) => file_at(&location, without_snapshot_prefix(entry))?,
        };
        let attrs = match plus {
            true => self.attr_reply(&self.objects.nodes.insert(found)),
            false => AttrReply::new(
                Attr::of(self.objects.nodes.number(&found), &found.row),
                Duration::ZERO,
            ),
        };
        let full = sink(DirEntry {
            name: name.as_bytes(),
            next,
            attr: attrs.attr,
            valid: attrs.valid,
        });
        if full && plus {
            self.objects.nodes.forget(attrs.attr.ino, 1);
        }
        Ok(full)
    }
}

/// Returns a key's name in `dir` and whether it is a directory; `None` if the name is invalid.
fn name_in<'k>(dir: &ObjectPath, key: &'k [u8]) -> Option<(&'k str, bool)> {
    let rest = key.strip_prefix(dir.prefix().as_bytes())?;
    let rest = std::str::from_utf8(rest).ok()?;
    let (name, directory) = match rest.strip_suffix('/') {
        Some(name) => (name, true),
        None => (rest, false),
    };
    is_valid_name(name).then_some((name, directory))
}

/// Lists one page of `dir` after the key `after`, and returns whether more follow. Entries are named and sorted by key.
/// Directories end with a slash, and hidden entries have no row.
async fn page(
    objects: &Objects,
    dir: &ObjectPath,
    after: &[u8],
) -> Result<(Vec<wire::Inode>, bool), ClientError> {
    let after = String::from_utf8_lossy(after).into_owned();
    if dir.path == SNAPSHOTS {
        return snapshots(objects, dir, after).await;
    }
    let list = ListRequest {
        prefix: dir.prefix(),
        delimiter: "/".to_owned(),
        after,
        limit: PAGE,
    };
    let (volume, bucket) = (&dir.bucket.volume, &dir.bucket.name);
    let page = objects.list_inodes(volume, bucket, &list).await?;
    let more = page.more();
    let mut entries = entries(&page);
    for entry in &mut entries {
        if is_hidden(objects, dir, &page, entry).await? {
            entry.row = None;
        }
    }
    Ok((entries, more))
}

fn entries(page: &ListedPage) -> Vec<wire::Inode> {
    let mut entries: Vec<wire::Inode> = Vec::new();
    for object in &page.objects {
        let row = object.inode.as_ref().and_then(|inode| inode.row.clone());
        let location = object.inode.as_ref().and_then(|inode| inode.r#ref.clone());
        // Uses the listed key. In a snapshot it has a prefix that the inode's own name lacks.
        let mut entry = named(object.key(), row);
        if let (Some(entry), Some(location)) = (&mut entry.r#ref, location) {
            (entry.dir, entry.object_id) = (location.dir, location.object_id);
        }
        entries.push(entry);
    }
    let directory = || InodeRow {
        kind: InodeKind::Directory.into(),
        ..Default::default()
    };
    let directories = page.common_prefixes.iter();
    entries.extend(directories.map(|key| named(key, Some(directory()))));
    entries.sort_by(|a, b| key_of(a).cmp(key_of(b)));
    entries
}

/// Strips `.snapshot/<name>/` from the entry's key.
fn without_snapshot_prefix(entry: &wire::Inode) -> wire::Inode {
    let mut found = entry.clone();
    if let Some(location) = &mut found.r#ref {
        let text = std::str::from_utf8(&location.name).unwrap_or_default();
        let in_snapshot = text
            .strip_prefix(SNAPSHOTS)
            .and_then(|rest| rest.strip_prefix('/'));
        if let Some((_, name)) = in_snapshot.and_then(|rest| rest.split_once('/')) {
            location.name = Bytes::copy_from_slice(name.as_bytes());
        }
    }
    found
}

fn named(key: &str, row: Option<InodeRow>) -> wire::Inode {
    let location = InodeRef {
        name: Bytes::copy_from_slice(key.as_bytes()),
        ..Default::default()
    };
    wire::Inode {
        r#ref: Some(location),
        row,
        ..Default::default()
    }
}

fn key_of(entry: &wire::Inode) -> &[u8] {
    entry.r#ref.as_ref().map_or(&[], |location| &location.name)
}

/// Whether the entry is a file that a directory of the same name hides. The directory sorts later, so it may be on a
/// later page.
async fn is_hidden(
    objects: &Objects,
    dir: &ObjectPath,
    page: &ListedPage,
    entry: &wire::Inode,
) -> Result<bool, ClientError> {
    let Some((name, false)) = name_in(dir, key_of(entry)) else {
        return Ok(false);
    };
    let prefix = dir.child(name).prefix();
    if page.common_prefixes.binary_search(&prefix).is_ok() {
        return Ok(true);
    }
    if !page.more() || page.last() >= prefix.as_bytes() {
        return Ok(false);
    }
    let inside = ListRequest {
        prefix,
        limit: 1,
        ..Default::default()
    };
    let (volume, bucket) = (&dir.bucket.volume, &dir.bucket.name);
    let found = objects.list_objects(volume, bucket, &inside).await?;
    Ok(!found.objects.is_empty())
}

/// Lists the bucket's snapshots as directories.
async fn snapshots(
    objects: &Objects,
    dir: &ObjectPath,
    after: String,
) -> Result<(Vec<wire::Inode>, bool), ClientError> {
    let start = after.strip_prefix(&dir.prefix()).unwrap_or_default();
    let page = Page {
        prefix: String::new(),
        start: start.trim_end_matches('/').to_owned(),
        limit: PAGE,
    };
    let found = objects.list_snapshots(bucket_name(dir), &page).await?;
    let more = found.len() >= PAGE as usize;
    let directory = InodeRow {
        kind: InodeKind::Directory.into(),
        ..Default::default()
    };
    let entry = |name: &str| {
        let key = dir.child(name).prefix();
        named(&key, Some(directory.clone()))
    };
    Ok((found.iter().map(|row| entry(row.name())).collect(), more))
}

/// Emits `.` and `..`. Returns true if the sink is full.
fn object_dots(dir: &ObjectPath, position: u64, sink: &mut Sink<'_>) -> bool {
    let row = InodeRow {
        kind: InodeKind::Directory.into(),
        ..Default::default()
    };
    let above = match dir.path.is_empty() {
        true => dir.bucket.root.volume_id,
        false => dir.parent().directory_ino(),
    };
    let dots: [(&[u8], u64); 2] = [(b".", dir.directory_ino()), (b"..", above)];
    let rest = (0..).zip(dots).skip_while(|(at, _)| *at < position);
    rest.into_iter().any(|(at, (name, ino))| {
        sink(DirEntry {
            name,
            next: at + 1,
            attr: Attr::of(ino, &row),
            valid: Duration::ZERO,
        })
    })
}
