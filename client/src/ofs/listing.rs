//! Paginated directory listings.

use ozone_proto::namespace::DirRef;

use super::Ofs;
use super::error::Result;
use super::status::{FileStatus, Kind, StatusBuilder};
use crate::Namespace;
use crate::namespace::location_of;

/// Entries per request.
const PAGE_SIZE: u32 = 1000;

/// The entries of a directory, sorted by name.
#[derive(Debug)]
pub struct Listing {
    namespace: Namespace,
    status_builder: StatusBuilder,
    dir: DirRef,
    after: Vec<u8>,
    more: bool,
}

impl Listing {
    pub(super) fn new(ofs: &Ofs, dir: DirRef) -> Self {
        Self {
            namespace: ofs.client.namespace().clone(),
            status_builder: ofs.status_builder.clone(),
            dir,
            after: Vec::new(),
            more: true,
        }
    }

    /// Returns the next page, which is empty at the end.
    pub async fn next_page(&mut self) -> Result<Vec<FileStatus>> {
        if !self.more {
            return Ok(Vec::new());
        }
        let read = self.namespace.read_dir(self.dir, &self.after, PAGE_SIZE);
        let (entries, more) = read.await?;
        self.more = more && !entries.is_empty();
        if let Some(last) = entries.last() {
            self.after = location_of(last)?.name.to_vec();
        }
        let in_volume = self.dir.volume_id != 0 && self.dir.bucket_id == 0;
        let mut page = Vec::with_capacity(entries.len());
        for entry in entries {
            let mut status = self.status_builder.inode(entry).await?;
            if in_volume && status.kind == Kind::Symlink {
                // Paths follow bucket links, so a link is listed as a directory.
                (status.kind, status.length) = (Kind::Directory, 0);
            }
            page.push(status);
        }
        Ok(page)
    }
}
