//! Content summaries of trees, and file checksums.

use ozone_common::checksum::RunningCrc;
use ozone_proto::namespace::Quota;

use super::error::{OfsError, Result};
use super::path::{Level, OfsPath};
use super::status::FileStatus;
use super::{Ofs, key_name};

/// Bytes read at a time for a checksum.
const READ_SIZE: usize = 4 << 20;
const BEING_RECOUNTED: &str =
    "The size of an object-store bucket is unknown until the OM has recounted it: try again later";

/// Totals of a tree, including its root.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ContentSummary {
    /// Number of directories.
    pub directories: u64,
    /// Number of files.
    pub files: u64,
    /// Bytes of content.
    pub length: u64,
    /// Bytes including all replicas or parity.
    pub consumed: u64,
}

/// The checksum of a file's content, which does not depend on how it is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checksum {
    /// Hadoop's name for the algorithm.
    pub algorithm: &'static str,
    /// The value, big-endian.
    pub bytes: [u8; 4],
}

/// The polynomial of a [`Checksum`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CrcKind {
    /// As on Apache Ozone.
    Crc32,
    /// As Ozone's Java client computes it from our datanodes, and as on HDFS.
    Crc32c,
}

impl ContentSummary {
    /// Counts one more file or directory.
    pub fn add(&mut self, status: &FileStatus) {
        if status.is_directory() {
            self.directories += 1;
            return;
        }
        self.merge(Self {
            directories: 0,
            files: 1,
            length: status.length,
            consumed: status.consumed(),
        });
    }

    /// Sizes saturate, because sparse files can have any length.
    fn merge(&mut self, other: Self) {
        self.directories += other.directories;
        self.files += other.files;
        self.length = self.length.saturating_add(other.length);
        self.consumed = self.consumed.saturating_add(other.consumed);
    }
}

impl Ofs {
    /// Computes the totals of the tree at `path`. Directories are read page by page.
    pub async fn content_summary(&self, path: &OfsPath) -> Result<ContentSummary> {
        let mut sum = ContentSummary::default();
        match self.status(path).await {
            Err(OfsError::Layout { .. }) if path.level() == Level::Bucket => sum.directories += 1,
            top => sum.add(&top?),
        }
        if sum.directories == 0 {
            return Ok(sum);
        }
        let mut todo = vec![path.clone()];
        while let Some(dir) = todo.pop() {
            let mut listing = match self.list(&dir).await {
                Ok(listing) => listing,
                // The directory was removed after it was listed, or is a dangling link.
                Err(OfsError::NotFound) => continue,
                // An object-store bucket has no directories to traverse.
                Err(OfsError::Layout { .. }) if dir.level() == Level::Bucket => {
                    let (content, _) = self.counters(&dir).await?;
                    sum.merge(content.ok_or(OfsError::Refused(BEING_RECOUNTED))?);
                    continue;
                }
                Err(error) => return Err(error),
            };
            loop {
                let page = listing.next_page().await?;
                if page.is_empty() {
                    break;
                }
                page.iter().for_each(|entry| sum.add(entry));
                let below = page.iter().filter(|entry| entry.is_directory());
                todo.extend(below.map(|entry| dir.child(&entry.name)));
            }
        }
        Ok(sum)
    }

    /// Like [`content_summary`](Self::content_summary), with the quota. It takes the OM's counters, at one request for each
    /// bucket, and walks only a tree that has none. The content of a file with several names counts once.
    pub async fn usage(&self, path: &OfsPath) -> Result<(ContentSummary, Quota)> {
        let is_directory = self.status(path).await?.is_directory();
        if !is_directory || path.is_snapshot_path() {
            return Ok((self.content_summary(path).await?, Quota::default()));
        }
        if matches!(path.level(), Level::Bucket | Level::Key) {
            return self.counted_usage(path).await;
        }
        let (mut sum, mut todo) = (ContentSummary::default(), vec![path.clone()]);
        while let Some(dir) = todo.pop() {
            sum.directories += 1;
            let mut listing = self.list(&dir).await?;
            while listing.has_more() {
                for entry in listing.next_page().await? {
                    let child = dir.child(&entry.name);
                    if child.level() == Level::Volume {
                        todo.push(child);
                        continue;
                    }
                    match self.counted_usage(&child).await {
                        Ok((bucket, _)) => sum.merge(bucket),
                        Err(OfsError::NotFound) => sum.directories += 1,
                        Err(error) => return Err(error),
                    }
                }
            }
        }
        // The other quota of a volume counts buckets, and not names.
        let mut quota = Quota::default();
        if path.level() == Level::Volume {
            let volume = self.client.objects().info_volume(path.volume()).await?;
            quota.space = Some(volume.quota_in_bytes()).filter(|bytes| bytes.cast_signed() > 0);
        }
        Ok((sum, quota))
    }

    async fn counted_usage(&self, dir: &OfsPath) -> Result<(ContentSummary, Quota)> {
        let (content, quota) = self.counters(dir).await?;
        let Some(mut sum) = content else {
            return Ok((self.content_summary(dir).await?, quota));
        };
        sum.directories += 1;
        Ok((sum, quota))
    }

    /// Returns the OM's totals of the entries below `dir`, unless they await a recount, and its quota.
    async fn counters(&self, dir: &OfsPath) -> Result<(Option<ContentSummary>, Quota)> {
        let found = self
            .client
            .objects()
            .usage(key_name(dir, &dir.key()))
            .await?;
        let (usage, quota) = (
            found.usage.unwrap_or_default(),
            found.quota.unwrap_or_default(),
        );
        let count = |number: i64| u64::try_from(number).unwrap_or(0);
        let sum = ContentSummary {
            directories: count(usage.directories),
            files: count(usage.names - usage.directories),
            length: count(usage.size),
            consumed: count(usage.space),
        };
        Ok(((!found.recount_due).then_some(sum), quota))
    }

    /// Reads a file and returns the checksum of its content.
    pub async fn checksum(&self, path: &OfsPath, kind: CrcKind) -> Result<Checksum> {
        let (reader, length) = self.open(path).await?;
        reader.will_read_to(length);
        let (algorithm, mut crc) = match kind {
            CrcKind::Crc32 => ("COMPOSITE-CRC32", RunningCrc::ieee()),
            CrcKind::Crc32c => ("COMPOSITE-CRC32C", RunningCrc::default()),
        };
        let mut at = 0;
        while at < length {
            let pieces = reader.read_pieces(at, READ_SIZE).await?;
            if pieces.is_empty() {
                break;
            }
            for piece in pieces {
                crc.update(&piece);
                at += piece.len() as u64;
            }
        }
        Ok(Checksum {
            algorithm,
            bytes: crc.value().to_be_bytes(),
        })
    }
}
