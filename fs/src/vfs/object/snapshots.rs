//! The `.snapshot` directories of an object store. A directory has no id there, so snapshots are searched for its path.

use std::cmp::Reverse;
use std::sync::Arc;

use nix::errno::Errno;
use nix::libc;
use ozone_client::history::unless_denied;
use ozone_client::objects::ListRequest;
use ozone_client::{ClientError, Objects};

use crate::cache::numbers::SNAPSHOTS;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::objects::ObjectPath;
use crate::objects::node::{Entry, Node};
use crate::vfs::live::create::may_access;
use crate::vfs::object::ObjectTree;

impl ObjectTree {
    /// Returns `.snapshot` of a directory that has no such entry, if it is shown. Counts one lookup.
    pub(super) async fn inner_snapshots(&self, dir: &ObjectPath) -> Result<Option<Arc<Node>>> {
        let entry = self.directory_at(&dir.snapshots(), None);
        let nodes = &self.objects.nodes;
        let exists = nodes.find(&entry).is_some() || self.is_shown(&entry.location).await?;
        Ok(exists.then(|| nodes.insert(entry)))
    }

    /// Looks up an entry of such a `.snapshot`. Fails with EACCES unless the caller may search the directories that were
    /// above it, which the kernel does not pass.
    pub(super) async fn inner_snapshot(
        &self,
        caller: &Caller,
        snapshots: &ObjectPath,
        name: &str,
    ) -> Result<Option<Arc<Node>>> {
        let location = snapshots.child(name);
        let Some(entry) = self
            .entry_at(caller, &location)
            .await?
            .filter(Entry::is_directory)
        else {
            return Ok(None);
        };
        if !self.asks_om && caller.uid != 0 {
            let (groups, mut above) = (caller.groups().await, location);
            while let Some(end) = above
                .path
                .rfind('/')
                .filter(|_| !above.live_path().is_empty())
            {
                above.path.truncate(end);
                let row = self
                    .entry_at(caller, &above)
                    .await?
                    .ok_or(Errno::ENOENT)?
                    .row;
                if !may_access(&row, caller, &groups, libc::X_OK.cast_unsigned()) {
                    return Err(Errno::EACCES.into());
                }
            }
        }
        Ok(Some(self.objects.nodes.insert(entry)))
    }

    /// Whether a snapshot has the directory, and the newest such one has no stored `.snapshot` in it.
    async fn is_shown(&self, snapshots: &ObjectPath) -> Result<bool> {
        let roots = self
            .sessions
            .namespace()
            .snapshot_roots(snapshots.bucket.root)
            .await;
        let mut roots = unless_denied(roots.map(Some))?.unwrap_or_default();
        roots.sort_by_key(|root| Reverse(root.snapshot));
        let objects = self.sessions.client().objects();
        for root in roots {
            let name = root.r#ref.unwrap_or_default().name;
            let past = snapshots.child(&String::from_utf8_lossy(&name));
            if has_keys(objects, &past).await? {
                let stored = past.child(SNAPSHOTS);
                let is_file = match objects.head_object(stored.key()).await {
                    Err(error) if error.is_not_found() => false,
                    found => unless_denied(found.map(Some))?.is_some(),
                };
                return Ok(!is_file && !has_keys(objects, &stored).await?);
            }
        }
        Ok(false)
    }

    /// If `ino` is a `.snapshot` directory, returns another one whose content has the numbers of the live tree. The mount
    /// must show only one of its snapshots.
    pub(crate) fn with_live_numbers(&self, ino: u64) -> Result<u64> {
        let mut location = self.objects.nodes.get(ino)?.location();
        if !location.is_snapshot_dir() {
            return Ok(ino);
        }
        Arc::make_mut(&mut location.bucket).has_live_numbers = true;
        Ok(self
            .objects
            .nodes
            .insert(self.directory_at(&location, None))
            .ino)
    }

    /// Whether `ino` lies below a result of [`with_live_numbers`](Self::with_live_numbers).
    pub(crate) fn is_in_mounted_snapshot(&self, ino: u64) -> bool {
        self.objects
            .nodes
            .get(ino)
            .is_ok_and(|node| node.location().bucket.has_live_numbers)
    }
}

/// Whether the directory exists, and the caller may list it.
pub(super) async fn has_keys(objects: &Objects, dir: &ObjectPath) -> Result<bool, ClientError> {
    let inside = ListRequest {
        prefix: dir.prefix(),
        limit: 1,
        ..Default::default()
    };
    match objects
        .list_objects(&dir.bucket.volume, &dir.bucket.name, &inside)
        .await
    {
        Err(error) if error.is_not_found() => Ok(false),
        page => Ok(unless_denied(page.map(Some))?.is_some_and(|page| !page.objects.is_empty())),
    }
}
