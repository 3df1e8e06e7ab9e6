//! Resolves paths to drafts, directories and objects.

use std::sync::Arc;

use nix::errno::Errno;
use ozone_client::namespace::LookupResult;
use ozone_client::objects::ListRequest;

use crate::cache::numbers::{SNAPSHOTS, snapshots_mode};
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::objects::ObjectPath;
use crate::objects::node::{Entry, Node};
use crate::objects::paths::Stored;
use crate::vfs::object::ObjectTree;
use crate::wire::{self, InodeKind, InodeRow};

/// Maximum length of a key in bytes.
const MAX_KEY: usize = 1024;

impl ObjectTree {
    /// Returns the node at a path, and counts one lookup.
    pub(super) async fn node_at(
        &self,
        caller: &Caller,
        location: &ObjectPath,
    ) -> Result<Option<Arc<Node>>> {
        let nodes = &self.objects.nodes;
        loop {
            let publications = nodes.publications(location);
            if let Some(node) = nodes.look_up_draft(location) {
                return Ok(Some(node));
            }
            let entry = self.entry_at(caller, location).await?;
            let found = entry.map(|entry| nodes.insert(entry));
            if nodes.publications(location) == publications {
                return Ok(found);
            }
            // This may be a second node, of the replaced object. An append to it would undo the publication.
            if let Some(node) = found {
                nodes.forget(node.ino, 1);
            }
        }
    }

    /// Returns the directory or the published object at a path.
    pub(super) async fn entry_at(
        &self,
        caller: &Caller,
        location: &ObjectPath,
    ) -> Result<Option<Entry>> {
        let stored = match self.objects.paths.get(location, &self.leases) {
            Some(stored) => stored,
            None => Box::pin(self.fetch(caller, location)).await?,
        };
        Ok(match stored {
            Stored::File(found) => Some(file_at(location, *found)?),
            Stored::Directory(marker) => Some(self.directory_at(location, marker.map(|it| *it))),
            Stored::Absent => self.objects.nodes.emptied(location).map(|row| Entry {
                location: location.clone(),
                row,
                object: None,
            }),
        })
    }

    /// Asks the OM, and caches a leased result.
    async fn fetch(&self, caller: &Caller, location: &ObjectPath) -> Result<Stored> {
        if let Some(exists) = self.snapshots_at(caller, location).await? {
            return Ok(if exists {
                Stored::Directory(None)
            } else {
                Stored::Absent
            });
        }
        let namespace = self.callers.namespace(caller).await;
        let objects = self.sessions.client().objects().with_namespace(&namespace);
        let inside = ListRequest {
            prefix: location.prefix(),
            limit: 1,
            ..Default::default()
        };
        let issued = self.leases.request_epoch();
        let (inside, object) = futures::join!(
            objects.list_inodes(&location.bucket.volume, &location.bucket.name, &inside),
            self.fetch_object(caller, location),
        );
        let inside = inside?;
        let is_listing_leased = inside.leased();
        let (stored, is_leased) = match inside.objects.into_iter().next() {
            // A directory hides a file of the same name.
            Some(first) => {
                let is_marker = first.key() == location.prefix();
                (
                    Stored::Directory(first.inode.filter(|_| is_marker).map(Box::new)),
                    true,
                )
            }
            None => object?,
        };
        // With `rights=om`, a reply holds only for its caller.
        if is_listing_leased && is_leased && !self.asks_om {
            self.objects.paths.insert(location, &stored, issued);
        }
        Ok(stored)
    }

    /// Returns the object with exactly this key, and whether the reply has a lease.
    async fn fetch_object(&self, caller: &Caller, location: &ObjectPath) -> Result<(Stored, bool)> {
        if self.asks_om || location.is_in_snapshots() {
            let objects = self.callers.objects(caller).await;
            return match objects.head_object(location.key()).await {
                Ok(info) => Ok((
                    Stored::File(Box::new(info.inode.ok_or(Errno::EPROTO)?)),
                    false,
                )),
                Err(error) if error.is_not_found() => Ok((Stored::Absent, false)),
                Err(error) => Err(error.into()),
            };
        }
        if location.path.len() > MAX_KEY {
            return Err(Errno::ENAMETOOLONG.into());
        }
        let namespace = self.callers.namespace(caller).await;
        Ok(
            match namespace
                .find(location.bucket.root, location.path.as_bytes())
                .await?
            {
                LookupResult::Absent { leased } => (Stored::Absent, leased),
                LookupResult::Inode(found) => {
                    let leased = found.leased;
                    (Stored::File(found), leased)
                }
            },
        )
    }

    /// For `.snapshot` or a snapshot's root, returns whether it exists. Returns `None` for other paths.
    async fn snapshots_at(&self, caller: &Caller, location: &ObjectPath) -> Result<Option<bool>> {
        if location.is_snapshot_dir() {
            return Ok(Some(true));
        }
        let name = location.path.strip_prefix(SNAPSHOTS);
        let Some(name) = name.and_then(|rest| rest.strip_prefix('/')) else {
            return Ok(None);
        };
        if name.contains('/') {
            return Ok(None);
        }
        let objects = self.callers.objects(caller).await;
        match objects
            .info_snapshot(location.bucket.full_name(), name)
            .await
        {
            Ok(_) => Ok(Some(true)),
            Err(error) if error.is_not_found() => Ok(Some(false)),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns a directory with the attributes of its marker, or else of its bucket.
    pub(super) fn directory_at(&self, location: &ObjectPath, marker: Option<wire::Inode>) -> Entry {
        let marker = marker.unwrap_or_default();
        Entry {
            location: location.clone(),
            row: self.directory_row(location, marker.row.as_ref()),
            object: marker.r#ref,
        }
    }

    pub(super) fn directory_row(
        &self,
        location: &ObjectPath,
        marker: Option<&InodeRow>,
    ) -> InodeRow {
        let bucket = self.inodes.get(location.bucket.root.bucket_id);
        let bucket = bucket.map(|inode| inode.with_row(Clone::clone));
        let bucket = bucket.unwrap_or_default();
        let own = marker.cloned().unwrap_or_else(|| bucket.clone());
        // A marker created through S3 has no execute bits, which would make the directory inaccessible.
        let mode = match own.mode & 0o111 {
            0 => bucket.mode,
            _ => own.mode,
        };
        InodeRow {
            kind: InodeKind::Directory.into(),
            mode: if location.is_snapshot_dir() {
                snapshots_mode(mode, location.manages_snapshots())
            } else {
                mode
            },
            // Subdirectories are not counted.
            nlink: 1,
            size: 0,
            allocated: 0,
            ..own
        }
    }
}

/// Returns the entry of an object.
pub(super) fn file_at(location: &ObjectPath, found: wire::Inode) -> Result<Entry> {
    Ok(Entry {
        location: location.clone(),
        row: found.row.ok_or(Errno::EPROTO)?,
        object: found.r#ref,
    })
}
