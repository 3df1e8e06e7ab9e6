//! Paginated directory listings.

use ozone_common::escape;
use ozone_proto::namespace::DirRef;

use super::Ofs;
use super::error::Result;
use super::path::OfsPath;
use super::status::{FileStatus, Kind};
use crate::namespace::location_of;
use crate::objects::BucketName;

/// Entries per request.
const PAGE_SIZE: u32 = 1000;

/// The entries of a directory, sorted by name.
#[derive(Debug)]
pub struct Listing {
    ofs: Ofs,
    path: OfsPath,
    dir: DirRef,
    after: Vec<u8>,
    more: bool,
}

impl Listing {
    pub(super) fn new(ofs: &Ofs, path: &OfsPath, dir: DirRef) -> Self {
        Self {
            ofs: ofs.clone(),
            path: path.clone(),
            dir,
            after: Vec::new(),
            more: true,
        }
    }

    /// Skips the entries up to and including `name`, which need not exist.
    pub fn start_after(&mut self, name: &str) {
        self.after = escape::from_text(name.as_bytes()).into_owned();
    }

    /// Whether another page may follow.
    pub fn has_more(&self) -> bool {
        self.more
    }

    /// Returns the next page, which is empty at the end.
    pub async fn next_page(&mut self) -> Result<Vec<FileStatus>> {
        if !self.more {
            return Ok(Vec::new());
        }
        let read = self
            .ofs
            .client
            .namespace()
            .read_dir(self.dir, &self.after, PAGE_SIZE);
        let (entries, more) = read.await?;
        self.more = more && !entries.is_empty();
        if let Some(last) = entries.last() {
            self.after = location_of(last)?.name.to_vec();
        }
        let in_volume = self.dir.volume_id != 0 && self.dir.bucket_id == 0;
        let mut page = Vec::with_capacity(entries.len());
        for entry in entries {
            let mut status = self.ofs.status_builder.inode(entry).await?;
            if in_volume && status.kind == Kind::Symlink {
                // Paths follow bucket links, so a link is listed as a directory.
                (status.kind, status.length) = (Kind::Directory, 0);
            }
            if self.dir.bucket_id == 0 {
                let path = self.path.child(&status.name);
                self.ofs.name_unmapped_owner(&path, &mut status).await;
            }
            if self.path.is_snapshot_dir() {
                status.length = self.snapshot_size(&status.name).await;
            }
            page.push(status);
        }
        Ok(page)
    }

    /// Returns the bytes that a snapshot references, or 0 if it was deleted meanwhile or the caller may not know.
    async fn snapshot_size(&self, name: &str) -> u64 {
        let bucket = BucketName {
            volume: self.path.volume(),
            bucket: self.path.bucket(),
        };
        let info = self.ofs.client.objects().info_snapshot(bucket, name).await;
        info.map_or(0, |info| info.referenced_size())
    }
}
