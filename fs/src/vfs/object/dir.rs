//! readdir in object-store buckets, based on the S3 listing with `/` as the delimiter.

use std::time::Duration;

use bytes::Bytes;
use ozone_client::objects::{ListRequest, ListedPage, Page};
use ozone_client::{ClientError, Objects};

use crate::cache::attr::{Attr, AttrReply};
use crate::cache::leases::RequestEpoch;
use crate::cache::listing::PAGE;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::objects::{Handle, ObjectPath};
use crate::vfs::listing::{DirEntry, Sink};
use crate::vfs::object::lookup::file_at;
use crate::vfs::object::snapshots::has_keys;
use crate::vfs::object::{ObjectTree, is_valid_name};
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
        let (dir, _held) = &self.hold(dir).await;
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
                let prefix = dir.prefix();
                let after = format!("{prefix}{}", String::from_utf8_lossy(&after));
                // First, so that a file that is published meanwhile is in one of the two.
                let drafts = self.drafts_in(dir, &after);
                let (mut entries, more) = page(&objects, dir, after).await?;
                for draft in drafts {
                    if let Err(at) = entries.binary_search_by(|it| key_of(it).cmp(key_of(&draft)))
                        && (at < entries.len() || !more)
                    {
                        entries.insert(at, draft);
                    }
                }
                // Without the prefix, a position stays valid when the directory is renamed.
                for entry in entries.iter_mut().filter_map(|it| it.r#ref.as_mut()) {
                    let name = entry.name.strip_prefix(prefix.as_bytes());
                    entry.name = entry.name.slice_ref(name.unwrap_or_default());
                }
                Ok((entries, more, issued))
            }
        };
        let emit = |entry: &wire::Inode, next, issued| {
            self.emit_entry(dir, entry, next, issued, plus, sink)
        };
        cursor.walk(&self.positions, position, fetch, emit).await
    }

    /// Returns the files of `dir` that have a draft and follow the key `after`. Their entries name no object.
    fn drafts_in(&self, dir: &ObjectPath, after: &str) -> Vec<wire::Inode> {
        let drafts = self
            .objects
            .nodes
            .drafts(dir.bucket.root.bucket_id, &dir.prefix());
        drafts
            .iter()
            .map(|node| (node.location(), node))
            .filter(|(at, _)| at.parent() == *dir && at.path.as_str() > after)
            .map(|(at, node)| named(&at.path, Some(node.row())))
            .collect()
    }

    fn emit_entry(
        &self,
        dir: &ObjectPath,
        entry: &wire::Inode,
        next: u64,
        issued: RequestEpoch,
        plus: bool,
        sink: &mut Sink<'_>,
    ) -> Result<bool> {
        let Some((name, _)) = parse_name(key_of(entry)) else {
            return Ok(false);
        };
        let location = dir.child(name);
        let found = match &entry.row {
            // An entry without a row is hidden.
            None => return Ok(false),
            Some(row) if row.kind() == InodeKind::Directory => self.directory_at(&location, None),
            Some(_) => file_at(&location, object_at(&location, entry))?,
        };
        // A listing lacks the markers of directories and the objects of drafts, and its page may be older than a node.
        let (nodes, id) = (&self.objects.nodes, Some(found.row.object_id));
        let is_exact =
            found.object.is_some() && !self.objects.paths.is_overtaken(&location, id, issued);
        let attrs = match plus {
            true if is_exact => self.attr_reply(&nodes.insert(found)),
            true => AttrReply::new(nodes.find_or_insert(found).attr(), Duration::ZERO),
            false => AttrReply::new(Attr::of(nodes.number(&found), &found.row), Duration::ZERO),
        };
        let full = sink(DirEntry {
            name: name.as_bytes(),
            next,
            attr: attrs.attr,
            valid: attrs.valid,
        });
        if full && plus {
            nodes.forget(attrs.attr.ino, 1);
        }
        Ok(full)
    }
}

/// Returns the name in the `rest` of a key after its directory, and whether it is a directory; `None` if it is invalid.
fn parse_name(rest: &[u8]) -> Option<(&str, bool)> {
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
    after: String,
) -> Result<(Vec<wire::Inode>, bool), ClientError> {
    if dir.is_snapshot_dir() {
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

/// Names a listed object by its key, which lacks `.snapshot/<name>/`.
fn object_at(location: &ObjectPath, entry: &wire::Inode) -> wire::Inode {
    let key = location.live_path();
    let mut found = entry.clone();
    found.r#ref.take_if(|it| it.object_id == 0);
    if let Some(object) = &mut found.r#ref {
        object.name = Bytes::copy_from_slice(key.as_bytes());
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
    let rest = key_of(entry).strip_prefix(dir.prefix().as_bytes());
    let Some((name, false)) = rest.and_then(parse_name) else {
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
    let found = objects
        .list_snapshots(dir.bucket.full_name(), &page)
        .await?;
    let more = found.len() >= PAGE as usize;
    let directory = InodeRow {
        kind: InodeKind::Directory.into(),
        ..Default::default()
    };
    let mut entries = Vec::new();
    for snapshot in &found {
        let is_shown =
            dir.manages_snapshots() || has_keys(objects, &dir.child(snapshot.name())).await?;
        let key = format!("{}{}/", dir.prefix(), snapshot.name());
        entries.push(named(&key, is_shown.then(|| directory.clone())));
    }
    Ok((entries, more))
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
