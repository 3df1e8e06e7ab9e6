//! Renames files and directories atomically within their bucket. Open files follow.

use bytes::Bytes;
use nix::errno::Errno;

use crate::errno::Result;
use crate::host::caller::Caller;
use crate::objects::ObjectPath;
use crate::vfs::arguments::Target;
use crate::vfs::object::ObjectTree;
use crate::wire::{RenamePrefixRequest, RenameRequest};

impl ObjectTree {
    pub(super) async fn object_rename(
        &self,
        caller: &Caller,
        from: &ObjectPath,
        to: &ObjectPath,
        target: Target,
    ) -> Result<()> {
        if from.bucket != to.bucket {
            return Err(Errno::EXDEV.into());
        }
        let is_directory = self.objects.nodes.draft_at(from).is_none()
            && self
                .entry_at(caller, from)
                .await?
                .ok_or(Errno::ENOENT)?
                .is_directory();
        if is_directory {
            self.rename_directory(caller, from, to, target).await?;
        } else {
            self.rename_file(caller, from, to, target).await?;
        }
        self.objects.nodes.set_emptied(&from.parent(), true);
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
        let mut locked = self.lock_files(caller, &open).await?;
        for (node, content) in &mut locked {
            if exchange || node.location() == *from {
                self.publish(node, content).await?;
            }
        }
        let stored = self.entry_at(caller, from).await?;
        let source = stored.as_ref().and_then(|it| nodes.find(it));
        // The row of a node that was just published does not tell.
        let is_version = stored.is_some_and(|it| it.row.object_version.is_some());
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
        for (node, content) in &mut locked {
            let is_source = source.as_ref().is_some_and(|it| it.ino == node.ino);
            if !exchange && !is_source && node.location() == *to {
                self.unlink_open(node, content).await;
            }
        }
        if let Some(other) = other {
            nodes.rename(&other, to, from);
        }
        if let Some(source) = source {
            nodes.rename(&source, from, to);
            // In a versioned bucket, the target is a new object. Elsewhere, another id means other content.
            if is_version {
                nodes.set_object(&source, moved.object_id);
            }
        }
        Ok(())
    }

    /// Fails with EXDEV, so that `mv` copies, if the directory has too many keys or the cluster is not finalized.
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
        let _locked = self.lock_files(caller, &open).await?;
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
        for node in nodes.within(from) {
            nodes.rename(&node, from, to);
        }
        Ok(())
    }
}
