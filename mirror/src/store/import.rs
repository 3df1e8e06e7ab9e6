//! Copies ordinary objects into a bucket. Names each one that it must leave out.

use std::sync::Arc;
use std::vec::IntoIter;

use futures::{StreamExt, TryStreamExt, stream};
use ozone_client::proto::{InodeKind, InodeRow, MirrorRound};
use ozone_client::wire::bucket::gdpr_flag;
use ozone_client::wire::hdds::KeyValue;
use ozone_client::wire::om::{BucketInfo, BucketLayoutProto};
use ozone_client::wire::settings::{Encryption, TypedSetting};
use ozone_common::names::validate_key_component;
use sha2::{Digest, Sha256};

use super::REQUESTS;
use super::connection::Store;
use super::import_checks::{check_bucket, check_object};
use super::objects::{Object, Objects};
use crate::bucket::{Bucket, if_found};
use crate::error::Result;
use crate::meter::Meter;
use crate::protection::{Protection, Protections};
use crate::receiver::{Origin, Receiver};
use crate::source::{Content, Entry, Piece};

const READ_BYTES: u64 = 4 << 20;
const READ_AHEAD: usize = 2;
/// The headers that the S3 gateway keeps, under these names.
const HEADERS: [&str; 6] = [
    "Content-Type",
    "Cache-Control",
    "Content-Disposition",
    "Content-Encoding",
    "Content-Language",
    "Expires",
];

/// A new bucket is an object store.
pub(crate) async fn import(url: &str, to: &Bucket, meter: &Arc<Meter>) -> Result<MirrorRound> {
    let store = Store::connect(url).await?;
    let objects = Arc::new(Objects::new(store.clone())?);
    let (first, token) = objects.list("").await?;
    if first.is_empty() && token.is_none() {
        return Err(store.refusal("has no objects: check the prefix"));
    }
    let existing = if_found(to.client.objects().info_bucket(&to.volume, &to.name).await)?;
    let mut waived = to.waived.clone();
    if existing.as_ref().is_some_and(|it| {
        Encryption::find(&it.settings).is_some() || it.metadata.contains(&gdpr_flag())
    }) {
        waived.push(Protection::Encryption);
    }
    check_bucket(&objects, &waived).await?;
    let layout = existing.map_or(BucketLayoutProto::ObjectStore, |it| it.bucket_layout());
    let template = BucketInfo {
        bucket_layout: Some(layout.into()),
        ..Default::default()
    };
    let identity = format!("{}/{}", store.endpoint, store.prefix);
    let receiver = Receiver::inspect(
        to,
        Origin {
            identity,
            name: store.url.clone(),
            template,
            protections: Protections::default(),
        },
    )
    .await?;

    let (caller, now_ns) = (
        to.client.caller(),
        to.client.config().clock.wall_ms() * 1_000_000,
    );
    let mut walk = Walk {
        objects: objects.clone(),
        meter: meter.clone(),
        page: first.into_iter(),
        token,
        directories: (layout != BucketLayoutProto::ObjectStore).then(Directories::default),
        row: InodeRow {
            owner: caller.user.clone(),
            uid: caller.uid,
            gid: caller.gid,
            nlink: 1,
            atime_ns: now_ns,
            mtime_ns: now_ns,
            ctime_ns: now_ns,
            btime_ns: now_ns,
            ..Default::default()
        },
        omitted: 0,
    };
    let items = stream::try_unfold(&mut walk, Walk::step)
        .map_ok(|items| stream::iter(items).map(Result::Ok))
        .try_flatten()
        .boxed();
    let entries = items
        .map_ok(|item| entry_of(objects.clone(), item, &waived))
        .try_buffered(REQUESTS)
        .boxed();
    receiver
        .copy(MirrorRound::default(), entries, meter)
        .await?;
    match walk.omitted {
        0 => Ok(MirrorRound::default()),
        count => Err(store.refusal(format!(
            "is imported, except for the {count} objects above: copy them under other names"
        ))),
    }
}

enum Item {
    Directory(String, InodeRow),
    File(Object, InodeRow),
}

struct Walk {
    objects: Arc<Objects>,
    meter: Arc<Meter>,
    page: IntoIter<Object>,
    token: Option<String>,
    /// `None` for an object store.
    directories: Option<Directories>,
    /// The attributes that all entries share, and the last id.
    row: InodeRow,
    omitted: u64,
}

impl Walk {
    async fn step(&mut self) -> Result<Option<(Vec<Item>, &mut Self)>> {
        loop {
            if let Some(object) = self.page.next() {
                return Ok(Some((self.items(object), self)));
            }
            let Some(token) = self.token.take() else {
                return Ok(None);
            };
            let (page, token) = self.objects.list(&token).await?;
            (self.page, self.token) = (page.into_iter(), token);
        }
    }

    fn items(&mut self, object: Object) -> Vec<Item> {
        let key = &object.key;
        let parents = match &mut self.directories {
            _ if key.is_empty() && object.size == 0 => return Vec::new(),
            _ if key.is_empty() => Err("its name is the prefix"),
            _ if key.split('/').any(|it| matches!(it, "." | "..")) => Err("a URL cannot name it"),
            _ if key.split('/').next() == Some(".snapshot") => Err("that name is reserved"),
            Some(directories) => directories.add(&object),
            None => Ok(Vec::new()),
        };
        let Ok(parents) =
            parents.inspect_err(|reason| eprintln!("ozone: cannot import {key:?}: {reason}"))
        else {
            self.omitted += 1;
            return Vec::new();
        };
        let is_file = self.directories.is_none() || !key.ends_with('/');
        let mut items = Vec::new();
        for path in parents {
            let implied = key.strip_suffix('/') != Some(path);
            let row = InodeRow {
                implied,
                follows_parent: true,
                ..self.next_row(InodeKind::Directory, 0o750)
            };
            items.push(Item::Directory(path.to_owned(), row));
        }
        if is_file {
            self.meter.announce(object.size);
            items.push(Item::File(object, self.next_row(InodeKind::File, 0o640)));
        }
        items
    }

    fn next_row(&mut self, kind: InodeKind, mode: u32) -> InodeRow {
        self.row.object_id += 1;
        InodeRow {
            kind: kind.into(),
            mode,
            ..self.row.clone()
        }
    }
}

/// Derives directories from ascending keys.
#[derive(Default)]
struct Directories {
    /// The accepted keys that are prefixes of the last one, including itself.
    keys: Vec<String>,
}

impl Directories {
    /// Returns the new directories above the object, or why a filesystem cannot hold it.
    fn add<'a>(
        &mut self,
        Object { key, size, .. }: &'a Object,
    ) -> Result<Vec<&'a str>, &'static str> {
        let path = key.strip_suffix('/').filter(|_| *size == 0).unwrap_or(key);
        if path
            .split('/')
            .any(|it| validate_key_component(it.as_bytes()).is_err())
        {
            return Err("it is no valid path, so it needs an object-store bucket");
        }
        if self
            .keys
            .iter()
            .any(|file| key.strip_prefix(file).is_some_and(|it| it.starts_with('/')))
        {
            return Err("its directory is also a file, so it needs an object-store bucket");
        }
        let last = self.keys.last().map_or("", String::as_str);
        let ends = key.match_indices('/').map(|(at, _)| at);
        let new = ends
            .filter(|at| !last.starts_with(&key[..=*at]))
            .map(|at| &key[..at])
            .collect();
        self.keys.retain(|it| key.starts_with(it));
        self.keys.push(key.clone());
        Ok(new)
    }
}

async fn entry_of(objects: Arc<Objects>, item: Item, waived: &[Protection]) -> Result<Entry> {
    let (path, row, content): (_, _, Content) = match item {
        Item::Directory(path, row) => (path, row, Box::new(|_| stream::empty().boxed())),
        Item::File(object, row) => (
            object.key.clone(),
            describe(&objects, &object, row, waived).await?,
            content_of(objects, object.into()),
        ),
    };
    Ok(Entry {
        path: path.into(),
        row,
        keeps_content: false,
        has_base: false,
        content,
    })
}

async fn describe(
    objects: &Objects,
    object: &Object,
    mut row: InodeRow,
    waived: &[Protection],
) -> Result<InodeRow> {
    let pair = |key: &str, value: &[u8]| KeyValue {
        key: key.to_owned(),
        value: Some(String::from_utf8_lossy(value).into_owned()),
    };
    let headers = objects.headers(object).await?;
    check_object(objects, &object.key, &headers, waived)?;
    for (name, value) in &headers {
        let kept = HEADERS
            .into_iter()
            .find(|it| it.eq_ignore_ascii_case(name.as_str()));
        row.metadata.extend(
            name.as_str()
                .strip_prefix("x-amz-meta-")
                .or(kept)
                .map(|it| pair(it, value.as_bytes())),
        );
    }
    row.metadata
        .push(pair("ETag", object.e_tag.trim_matches('"').as_bytes()));
    if headers
        .get("x-amz-tagging-count")
        .is_some_and(|it| it != "0")
    {
        row.tags = objects
            .tags(object)
            .await?
            .iter()
            .map(|it| pair(&it.key, it.value.as_bytes()))
            .collect();
    }
    let modified: jiff::Timestamp = object
        .last_modified
        .parse()
        .map_err(|it: jiff::Error| objects.store.failure(it))?;
    let modified_ns = u64::try_from(modified.as_nanosecond()).unwrap_or(0);
    row.arrival_ms = modified_ns / 1_000_000;
    row.mtime_ns = row.described_mtime_ns().unwrap_or(modified_ns);
    // A resumed import starts a file again if this number has changed.
    row.data_version = Sha256::digest(&object.e_tag)
        .iter()
        .fold(0, |sum, byte| (sum << 8) | u64::from(*byte));
    (row.size, row.etag_size, row.etag_data_version) = (object.size, object.size, row.data_version);
    Ok(row)
}

fn content_of(objects: Arc<Objects>, object: Arc<Object>) -> Content {
    Box::new(move |wanted| {
        let offsets = stream::iter((wanted.offset..object.size).step_by(READ_BYTES as usize));
        let reads = offsets.map(move |at| {
            let (objects, object) = (objects.clone(), object.clone());
            async move {
                Ok(Piece::Data(
                    at,
                    objects
                        .read(&object, at..object.size.min(at + READ_BYTES))
                        .await?,
                ))
            }
        });
        reads.buffered(READ_AHEAD).boxed()
    })
}
