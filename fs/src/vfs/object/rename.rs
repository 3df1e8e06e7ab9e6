//! Renames files and directories atomically within their bucket. Open files follow.

use bytes::Bytes;
use nix::errno::Errno;

use crate::errno::Result;
use crate::host::caller::Caller;
use crate::objects::ObjectPath;
use crate::objects::directory::ObjectDirectory;
use crate::objects::node::Node;
use crate::vfs::arguments::Target;
use crate::vfs::object::ObjectTree;
use crate::vfs::object::names::{Held, existing_path, new_path};
use crate::wire::{InodeRow, RenamePrefixRequest, RenameRequest};

impl ObjectTree {
    pub(super) async fn object_rename(
        &self,
        caller: &Caller,
        from: (ObjectDirectory, &[u8]),
        to: (ObjectDirectory, &[u8]),
        target: Target,
    ) -> Result<()> {
        let (nodes, lock) = (
            &self.objects.nodes,
            self.objects.renames.of(&from.0.location()),
        );
        let paths = || -> Result<_> {
            Ok((
                existing_path(&from.0.location(), from.1)?,
                new_path(&to.0.location(), to.1)?,
            ))
        };
        let (source, destination) = paths()?;
        if source.bucket != destination.bucket {
            return Err(Errno::EXDEV.into());
        }
        // Before the bucket's lock, so that a stuck upload holds up no other directory.
        let is_moved =
            |it: &ObjectPath| *it == source || (target == Target::Exchange && *it == destination);
        for node in self.objects.open_files(is_moved) {
            if !node.transfer.is_unlinked() {
                let mut content = node.lock().await;
                self.check_editor(caller, &content)?;
                self.store(&node, &mut content).await?;
            }
        }
        let shared = lock.read().await;
        let (from, to) = paths()?;
        let is_directory = nodes.draft_at(&from).is_none()
            && self
                .entry_at(caller, &from)
                .await?
                .ok_or(Errno::ENOENT)?
                .is_directory();
        if is_directory {
            drop(shared);
            let _exclusive = lock.write().await;
            let (from, to) = paths()?;
            self.rename_directory(caller, &from, &to, target).await?;
            nodes.record_removal(&from);
        } else {
            self.rename_file(caller, &from, &to, target).await?;
            nodes.record_removal(&from);
        }
        Ok(())
    }

    /// Publishes a draft first: the caller expects other clients to find it under the new name.
    async fn rename_file(
        &self,
        caller: &Caller,
        from: &ObjectPath,
        to: &ObjectPath,
        target: Target,
    ) -> Result<()> {
        let (nodes, exchange) = (&self.objects.nodes, target == Target::Exchange);
        let open = self.objects.open_files(|it| it == from || it == to);
        let is_moved = |node: &Node| exchange || node.location() == *from;
        let mut locked = self.lock_files(caller, &open, is_moved).await?;
        for (node, held) in &mut locked {
            if is_moved(node)
                && let Held::Content(content) = held
            {
                if let Some(Err(loss)) = content.writers.last().map(|newest| newest.check())
                    && node.object().is_some()
                    && self.entry_at(caller, to).await?.is_some()
                {
                    // An object that lacks its writes must replace no other.
                    return Err(loss);
                }
                self.publish(node, content).await?;
                self.keep_content(caller, node, content).await;
            }
        }
        let stored = self.entry_at(caller, from).await?;
        let source = stored.as_ref().and_then(|it| nodes.find(it));
        let mut other = None;
        if exchange {
            other = self
                .entry_at(caller, to)
                .await?
                .and_then(|it| nodes.find(&it));
        }
        let request = RenameRequest {
            from_dir: Some(from.bucket.root),
            from_name: Bytes::from(from.path.clone()),
            to_dir: Some(to.bucket.root),
            to_name: Bytes::from(to.path.clone()),
            no_replace: target == Target::NoReplace,
            exchange,
            ..Default::default()
        };
        let moved = self.change(caller, |ns| {
            let request = request.clone();
            async move { ns.rename(request).await }
        });
        let moved = moved.await?;
        // In a versioned bucket, the target is a new object. Elsewhere, another id means other content.
        let copy = match stored.filter(|it| it.row.object_id != moved.object_id) {
            Some(old) if old.row.object_version.is_some() => Some(moved.object_id),
            Some(old) => self.copy_at(caller, to, &old.row).await,
            None => None,
        };
        for (node, held) in &mut locked {
            let is_source = source.as_ref().is_some_and(|it| it.ino == node.ino);
            if !exchange && !is_source && node.location() == *to {
                self.unlink_open(node, held).await;
            }
        }
        if let Some(other) = other {
            nodes.rename(&other, to, from);
        }
        if let Some(source) = source {
            nodes.rename(&source, from, to);
            if let Some(id) = copy {
                nodes.set_object(&source, id);
            }
        }
        Ok(())
    }

    /// Returns the id of the object at `to`, if a rename has made it as a copy of `old`. Only a rename keeps the time.
    async fn copy_at(&self, caller: &Caller, to: &ObjectPath, old: &InodeRow) -> Option<u64> {
        let new = Box::pin(self.entry_at(caller, to)).await.ok()??.row;
        let is_copy =
            new.object_id != old.object_id && (new.mtime_ns, new.size) == (old.mtime_ns, old.size);
        is_copy.then_some(new.object_id)
    }

    /// Fails with EXDEV, so that `mv` copies, if the directory has too many keys.
    async fn rename_directory(
        &self,
        caller: &Caller,
        from: &ObjectPath,
        to: &ObjectPath,
        target: Target,
    ) -> Result<()> {
        let nodes = &self.objects.nodes;
        if target == Target::Exchange {
            return Err(Errno::EINVAL.into());
        }
        if self.has_drafts(to) {
            return Err(Errno::ENOTEMPTY.into());
        }
        let open = self.objects.open_files(|it| it.is_within(from));
        let locked = self.lock_files(caller, &open, |_| false).await?;
        let mut published = Vec::new();
        for (node, _) in &locked {
            let location = node.location();
            // The row of a node that was just published lacks the stored time.
            if let Some(object) = node.object()
                && let Some(rest) = location.path.strip_prefix(&from.prefix())
                && let Ok(Some(stored)) = self.entry_at(caller, &location).await
                && stored.row.object_id == object.object_id
            {
                published.push((*node, to.child(rest), stored.row));
            }
        }
        let request = RenamePrefixRequest {
            root: Some(from.bucket.root),
            from: from.prefix(),
            to: to.prefix(),
            no_replace: target == Target::NoReplace,
        };
        let keys = self.change(caller, |ns| {
            let request = request.clone();
            async move { ns.rename_prefix(request).await }
        });
        if keys.await?.ok_or(Errno::EXDEV)? == 0 && nodes.emptied(from).is_none() {
            return Err(Errno::ENOENT.into());
        }
        // Before the directories move, so that no lookup in them makes a second node for a copy.
        for (node, location, old) in published {
            if let Some(id) = self.copy_at(caller, &location, &old).await {
                nodes.set_object(node, id);
            }
        }
        for node in nodes.within(from) {
            nodes.rename(&node, from, to);
        }
        Ok(())
    }
}
