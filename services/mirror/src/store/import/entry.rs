//! Turns a listed object into the entry that a receiver writes.

use std::collections::HashSet;
use std::fmt::Display;
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use http::HeaderMap;
use ozone_client::proto::{
    InodeKind, InodeLock, InodeRow, Moment, ObjectVersion, PartRun, Receipt, UploadedParts,
};
use ozone_client::wire::encryption::{FileEncryption, KeyKind};
use ozone_client::wire::hdds::KeyValue;
use ozone_client::wire::settings::RetentionMode;
use parking_lot::Mutex;
use sha2::{Digest, Sha256};

use super::digest::{self, Verifier};
use super::listing::{Object, millis};
use super::objects::{Objects, length, text};
use super::settings::{key_name, retention_mode};
use crate::error::{MirrorError, Result};
use crate::join::Named;
use crate::meter::Meter;
use crate::protection::Protection;
use crate::source::{Content, Entry, Piece};

const READ_BYTES: u64 = 4 << 20;
const READ_AHEAD: usize = 2;
/// A longer piece is hashed on a thread of its own.
const SHORT_PIECE: usize = 64 << 10;
/// The most entries that a pass leaves out, each of which takes memory.
const MAX_OMITTED: usize = 1_000_000;
/// Ends an ETag that is no MD5 although its object is not encrypted. Clients would report such content as damaged.
pub(super) const NO_DIGEST: &str = "-0";
/// The headers that the S3 gateway keeps, under these names.
const HEADERS: [&str; 6] = [
    "Content-Type",
    "Cache-Control",
    "Content-Disposition",
    "Content-Encoding",
    "Content-Language",
    "Expires",
];

/// Reads the objects of one pass.
pub(super) struct Reader {
    pub(super) objects: Arc<Objects>,
    pub(super) meter: Arc<Meter>,
    pub(super) waived: Vec<Protection>,
    pub(super) has_locks: bool,
    /// The owner of all entries.
    pub(super) template: InodeRow,
    pub(super) omitted: Mutex<Omitted>,
}

/// The entries that the source cannot give, or no bucket can hold.
#[derive(Default)]
pub(super) struct Omitted {
    pub(super) count: u64,
    keys: HashSet<u64>,
    paths: HashSet<u64>,
}

impl Omitted {
    pub(super) fn has(&self, object: &Object) -> bool {
        self.paths.contains(&hash(object.path()))
    }

    pub(super) fn has_version_of(&self, key: &str) -> bool {
        self.keys.contains(&hash(key))
    }
}

fn hash(data: impl AsRef<[u8]>) -> u64 {
    let digest = Sha256::digest(data);
    digest
        .iter()
        .fold(0, |sum, byte| (sum << 8) | u64::from(*byte))
}

/// No inode of a cluster has such an id.
fn source_id(path: impl AsRef<[u8]>) -> u64 {
    hash(path) | 1 << 63
}

fn pair(key: &str, value: &[u8]) -> KeyValue {
    KeyValue {
        key: key.to_owned(),
        value: Some(String::from_utf8_lossy(value).into_owned()),
    }
}

fn entry(path: &str, row: InodeRow, content: Content) -> Entry {
    Entry {
        path: Bytes::copy_from_slice(path.as_bytes()),
        row,
        keeps_content: false,
        has_base: false,
        content,
    }
}

fn no_content() -> Content {
    Box::new(|_| stream::iter([Err(MirrorError::Postponed)]).boxed())
}

/// Returns the fields by which the target finds a version.
pub(super) fn identity(object: &Object) -> InodeRow {
    let is_current = object.is_latest && !object.is_marker;
    let version = object.version.clone().map(|id| ObjectVersion {
        time_ms: object.time_ms,
        is_null: id == "null",
        is_delete_marker: object.is_marker,
        key: if is_current {
            Bytes::new()
        } else {
            object.key.clone().into()
        },
        foreign_id: id,
        ..Default::default()
    });
    InodeRow {
        object_id: source_id(object.path()),
        object_version: version.map(Box::new),
        ..Default::default()
    }
}

impl Reader {
    /// Names and counts an object that does not arrive.
    pub(super) fn omit(&self, object: &Object, reason: impl Display) -> Result<()> {
        self.meter.skip(object.name().as_bytes(), reason);
        let mut omitted = self.omitted.lock();
        omitted.count += 1;
        omitted.keys.insert(hash(&object.key));
        omitted.paths.insert(hash(object.path()));
        if omitted.paths.len() <= MAX_OMITTED {
            return Ok(());
        }
        Err(self.objects.store.refusal(format!(
            "has over {MAX_OMITTED} entries that cannot be imported: remove the cause above"
        )))
    }

    /// Accounts for the failure of one object. Returns any other error.
    fn settle(&self, object: &Object, error: MirrorError) -> Result<()> {
        match error {
            MirrorError::Damaged(reason) => return self.omit(object, reason),
            MirrorError::Postponed => self.meter.count_postponed(),
            error => return Err(error),
        }
        Ok(())
    }

    /// No attribute depends on the time of the pass, so that an unchanged object changes no row.
    fn row(&self, object: &Object, kind: InodeKind, mode: u32) -> InodeRow {
        let (date_ns, id) = (object.date_ms.saturating_mul(1_000_000), identity(object));
        InodeRow {
            object_id: id.object_id,
            object_version: id.object_version,
            kind: kind.into(),
            mode,
            nlink: 1,
            atime_ns: date_ns,
            mtime_ns: date_ns,
            ctime_ns: date_ns,
            btime_ns: date_ns,
            ..self.template.clone()
        }
    }

    /// Returns the directory `path`, which is above the object or has it as its marker.
    pub(super) fn directory(&self, object: &Object, path: &str) -> Entry {
        let row = InodeRow {
            object_id: source_id(path),
            implied: object.key.strip_suffix('/') != Some(path),
            follows_parent: true,
            ..self.row(object, InodeKind::Directory, 0o750)
        };
        entry(path, row, no_content())
    }

    /// Names the marker of a directory if it has attributes, which a directory of a filesystem cannot keep. Returns no entry.
    pub(super) async fn check_marker(self: Arc<Self>, object: Object) -> Result<Option<Entry>> {
        if self.waived.contains(&Protection::Settings) {
            return Ok(None);
        }
        match self.objects.headers(&object).await {
            Ok(headers) => {
                if has_tags(&headers)
                    || headers
                        .keys()
                        .any(|it| it.as_str().starts_with("x-amz-meta-"))
                {
                    let reason = "a directory keeps no metadata or tags: name an object-store bucket, or add --waive settings";
                    self.omit(&object, reason)?;
                }
            }
            Err(error) => self.settle(&object, error)?,
        }
        Ok(None)
    }

    /// Returns `None` for an object that has changed since its listing. Reads no content.
    pub(super) async fn file(self: Arc<Self>, object: Object) -> Result<Option<Entry>> {
        let mode = if object.is_marker { 0o444 } else { 0o640 };
        let mut row = self.row(&object, InodeKind::File, mode);
        (row.size, row.arrival_ms) = (object.size, object.date_ms);
        // The target asks for the content if this number differs. HEAD shows no milliseconds.
        row.data_version = hash(format!(
            "{} {} {}",
            object.e_tag,
            object.size,
            object.date_ms / 1000
        ));
        (row.etag_size, row.etag_data_version) = (row.size, row.data_version);
        if object.is_marker {
            return Ok(Some(entry(&object.key, row, no_content())));
        }
        match self.describe(&object, &mut row).await {
            Ok(verifier) => {
                // Also if an earlier pass has read the content: that has had no digest either.
                if verifier.is_none() && object.size > 0 {
                    self.meter.count_unverified();
                }
                let key = object.key.clone();
                Ok(Some(entry(
                    &key,
                    row,
                    self.content(object.into(), verifier),
                )))
            }
            Err(error) => {
                let covers = object.is_latest
                    && object.version.is_some()
                    && !matches!(error, MirrorError::Postponed);
                self.settle(&object, error)?;
                // The target must learn of this version, or it would serve the previous one as current.
                (row.size, row.data_version) = (row.size.max(1), !row.data_version);
                Ok(covers.then(|| entry(&object.key, row, no_content())))
            }
        }
    }

    async fn describe(&self, object: &Object, row: &mut InodeRow) -> Result<Option<Verifier>> {
        let headers = self.objects.headers(object).await?;
        if length(&headers).is_some_and(|it| it != object.size) {
            return Err(MirrorError::Postponed);
        }
        if !self.waived.contains(&Protection::Settings)
            && let Some(what) = self.lost_attribute(object, &headers).await?
        {
            return Err(MirrorError::Damaged(format!(
                "an import cannot carry its {what}: add --waive settings"
            )));
        }
        for (name, value) in &headers {
            let kept = HEADERS
                .into_iter()
                .find(|it| it.eq_ignore_ascii_case(name.as_str()));
            let name = name.as_str().strip_prefix("x-amz-meta-").or(kept);
            row.metadata
                .extend(name.map(|it| pair(it, value.as_bytes())));
        }
        // A store may send its headers in any order.
        row.metadata.sort_by(|a, b| a.key.cmp(&b.key));
        row.mtime_ns = row.described_mtime_ns().unwrap_or(row.mtime_ns);
        if has_tags(&headers) {
            let document = self.objects.tags(object).await?;
            let tags = document.all("TagSet").flat_map(|it| it.all("Tag"));
            row.tags = tags
                .map(|it| pair(it.text("Key"), it.text("Value").as_bytes()))
                .collect();
            row.tags.sort_by(|a, b| a.key.cmp(&b.key));
        }
        if self.has_locks {
            // HEAD omits the locks that this user may not read.
            for (header, name) in [
                ("x-amz-object-lock-mode", "retention"),
                ("x-amz-object-lock-legal-hold", "legal-hold"),
            ] {
                if !headers.contains_key(header) && self.objects.denies(object, name).await? {
                    return Err(MirrorError::Damaged(format!(
                        "the store does not show its {name} to this user: grant that right, or add --waive locks"
                    )));
                }
            }
            row.lock = Some(lock(&headers)?.into());
        }

        row.encryption = encryption(&headers).map(Box::new);
        let is_opaque = row
            .encryption
            .as_ref()
            .is_some_and(|it| it.kind() == KeyKind::Named);
        let count = digest::part_count(&object.e_tag);
        let mut shown = object.e_tag.clone();
        if is_opaque && count.is_none() && self.waived.contains(&Protection::Encryption) {
            shown.push_str(NO_DIGEST);
        }
        if !object.e_tag.is_empty() {
            row.metadata.push(pair("ETag", shown.as_bytes()));
        }
        row.receipt = Some(Box::new(Receipt {
            public_etag: InodeRow::hash_of_etag(&shown),
            ..Default::default()
        }));
        let sizes = match count {
            Some(count) => self.objects.part_sizes(object, count).await?,
            None => None,
        };
        row.uploaded = sizes.as_deref().map(parts).map(Box::new);
        if self.waived.contains(&Protection::Digests) {
            return Ok(None);
        }
        row.checksum = digest::checksum(&headers, count, self.objects.is_minio).map(Box::new);
        let e_tag = if is_opaque { "" } else { &object.e_tag };
        Ok(Verifier::new(
            row.checksum.as_deref(),
            e_tag,
            sizes.as_deref(),
        ))
    }

    async fn lost_attribute(
        &self,
        object: &Object,
        headers: &HeaderMap,
    ) -> Result<Option<&'static str>> {
        Ok(if headers.contains_key("x-amz-website-redirect-location") {
            Some("redirect")
        } else if text(headers, "x-amz-storage-class").is_some_and(|it| it != "STANDARD") {
            Some("storage class")
        } else if headers
            .values()
            .any(|it| std::str::from_utf8(it.as_bytes()).is_err())
        {
            Some("metadata that is no UTF-8")
        } else {
            // MinIO has no ACLs.
            (!self.objects.is_minio && self.objects.has_grants(object).await?).then_some("ACL")
        })
    }

    /// Always starts at the first byte, because the digest covers all. A mismatch keeps back the last piece.
    fn content(self: Arc<Self>, object: Arc<Object>, verifier: Option<Verifier>) -> Content {
        Box::new(move |_| {
            self.meter.announce(object.size);
            let (objects, source, size) = (self.objects.clone(), object.clone(), object.size);
            let reads = stream::iter((0..size).step_by(READ_BYTES as usize)).map(move |at| {
                let (objects, object) = (objects.clone(), source.clone());
                // A task goes on reading while the writer waits for its datanodes.
                let read = tokio::spawn(async move {
                    objects.read(&object, at..size.min(at + READ_BYTES)).await
                });
                async move { Result::<_>::Ok((at, read.await??)) }
            });
            let state = (reads.buffered(READ_AHEAD).boxed(), verifier);
            let pieces = stream::try_unfold(state, move |(mut reads, verifier)| async move {
                let Some((at, data)) = reads.try_next().await? else {
                    return Result::<_>::Ok(None);
                };
                let verifier =
                    verify(verifier, data.clone(), at + data.len() as u64 == size).await?;
                Ok(Some((Piece::Data(at, data), (reads, verifier))))
            });
            let settled = move |error| {
                self.settle(&object, error)
                    .err()
                    .unwrap_or(MirrorError::Postponed)
            };
            pieces.map_err(settled).boxed()
        })
    }
}

async fn verify(
    verifier: Option<Verifier>,
    data: Bytes,
    is_last: bool,
) -> Result<Option<Verifier>> {
    let Some(mut verifier) = verifier else {
        return Ok(None);
    };
    let is_short = data.len() <= SHORT_PIECE;
    let work = move || {
        verifier.update(&data);
        verifier
    };
    let verifier = match is_short {
        true => work(),
        false => tokio::task::spawn_blocking(work).await?,
    };
    if is_last && !verifier.matches() {
        return Err(MirrorError::Damaged(format!(
            "its content does not match its {}: repair it at the source, or add --waive digests if the store makes them up",
            verifier.name
        )));
    }
    Ok(Some(verifier))
}

fn has_tags(headers: &HeaderMap) -> bool {
    text(headers, "x-amz-tagging-count").is_some_and(|it| it != "0")
}

fn parts(sizes: &[u64]) -> UploadedParts {
    let runs = sizes.chunk_by(|a, b| a == b).map(|it| PartRun {
        size: it[0],
        count: it.len() as u32,
    });
    UploadedParts {
        runs: runs.collect(),
        ..Default::default()
    }
}

/// The leader replaces an empty name by that of the default key.
fn encryption(headers: &HeaderMap) -> Option<FileEncryption> {
    let kind = match text(headers, "x-amz-server-side-encryption")? {
        "AES256" => KeyKind::Default,
        _ => KeyKind::Named,
    };
    let id = text(headers, "x-amz-server-side-encryption-aws-kms-key-id");
    Some(FileEncryption {
        kind: kind.into(),
        key_name: key_name(id.unwrap_or_default()),
        ..Default::default()
    })
}

fn lock(headers: &HeaderMap) -> Result<InodeLock> {
    let header = |name: &str| text(headers, name).filter(|it| !it.is_empty());
    let mut lock = InodeLock {
        legal_hold: header("x-amz-object-lock-legal-hold")
            .map(|it| !it.eq_ignore_ascii_case("OFF")),
        ..Default::default()
    };
    if let Some(mode) = header("x-amz-object-lock-mode") {
        let (mode, date) = (
            retention_mode(mode),
            header("x-amz-object-lock-retain-until-date"),
        );
        let until = date
            .and_then(|it| it.parse().ok())
            .filter(|_| mode != RetentionMode::None);
        let malformed =
            || MirrorError::Damaged("its retention is malformed: set it again".to_owned());
        lock.until = Some(Moment {
            wall_ms: millis(until.ok_or_else(malformed)?),
            uptime_ms: 0,
        });
        lock.set_mode(mode);
    }
    Ok(lock)
}
