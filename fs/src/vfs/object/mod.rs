//! System calls in object-store buckets. A directory is implied by slashes in keys, or by a marker: a key with a
//! trailing slash, which mkdir(2) creates. Files are objects: their changes become visible to other clients on close
//! ([`publish`]).
//!
//! Keys that are not valid paths are hidden: those with a NUL, or with a component that is empty, `.`, `..` or longer
//! than 255 bytes. If both `a` and `a/b` exist, `a` is the directory. Links and devices fail with EPERM.

mod content;
mod dir;
mod lookup;
mod names;
mod publish;
mod rename;
mod snapshots;
mod tree;

use std::sync::Arc;
use std::time::Duration;

use nix::errno::Errno;
use ozone_client::ClientError;
use ozone_client::namespace::Namespace;
use ozone_common::clock::Clock;
use ozone_common::names::validate_key_component;
use tokio::sync::{MutexGuard, RwLockReadGuard};

use crate::cache::attr::AttrReply;
use crate::cache::inode::Inode;
use crate::cache::inode::table::InodeTable;
use crate::cache::leases::Leases;
use crate::cache::listing::positions::Positions;
use crate::errno::{FsError, Result};
use crate::host::caller::Caller;
use crate::kernel::NodeMask;
use crate::objects::directory::ObjectDirectory;
use crate::objects::node::{Content, Node};
use crate::objects::paths::Stored;
use crate::objects::quota::UploadQuotas;
use crate::objects::{Bucket, ObjectPath, Objects};
use crate::session::callers::Callers;
use crate::session::losses::Losses;
use crate::session::release_queue::ReleaseQueue;
use crate::session::requests::Requests;
use crate::session::sessions::Sessions;
use crate::settings::Settings;
use crate::vfs::arguments::{Changes, Time};
use crate::wire::SetAttrRequest;

/// The content of all object-store buckets.
#[derive(Clone)]
pub(crate) struct ObjectTree {
    ttl: Duration,
    asks_om: bool,
    mask: NodeMask,
    leases: Arc<Leases>,
    inodes: Arc<InodeTable>,
    positions: Arc<Positions>,
    sessions: Arc<Sessions>,
    callers: Arc<Callers>,
    losses: Arc<Losses>,
    releases: Arc<ReleaseQueue>,
    objects: Arc<Objects>,
    requests: Arc<Requests>,
    upload_quotas: Arc<UploadQuotas>,
    clock: Arc<dyn Clock>,
}

impl ObjectTree {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        settings: &Settings,
        mask: NodeMask,
        leases: &Arc<Leases>,
        inodes: &Arc<InodeTable>,
        positions: &Arc<Positions>,
        sessions: &Arc<Sessions>,
        callers: &Arc<Callers>,
        losses: &Arc<Losses>,
        releases: &Arc<ReleaseQueue>,
        objects: &Arc<Objects>,
        requests: &Arc<Requests>,
        upload_quotas: &Arc<UploadQuotas>,
        clock: &Arc<dyn Clock>,
    ) -> Self {
        Self {
            ttl: settings.ttl,
            asks_om: settings.asks_om,
            mask,
            leases: leases.clone(),
            inodes: inodes.clone(),
            positions: positions.clone(),
            sessions: sessions.clone(),
            callers: callers.clone(),
            losses: losses.clone(),
            releases: releases.clone(),
            objects: objects.clone(),
            requests: requests.clone(),
            upload_quotas: upload_quotas.clone(),
            clock: clock.clone(),
        }
    }

    /// Returns a directory below the root of a bucket. Fails with ENOTDIR for a file.
    pub(super) fn directory(&self, ino: u64) -> Result<ObjectDirectory> {
        let node = self.objects.nodes.get(ino)?;
        match node.is_directory() {
            true => Ok(ObjectDirectory::Inner(node)),
            false => Err(Errno::ENOTDIR.into()),
        }
    }

    /// Returns the root of the bucket that has this live inode.
    pub(super) fn enter(&self, inode: &Inode) -> Result<ObjectDirectory> {
        Ok(ObjectDirectory::Root(ObjectPath {
            bucket: Arc::new(Bucket::of(inode, &self.inodes)?),
            path: String::new(),
        }))
    }

    /// Returns the path of a directory, and a guard that keeps this mount from changing it.
    async fn hold(&self, dir: &ObjectDirectory) -> (ObjectPath, RwLockReadGuard<'_, ()>) {
        let held = self.objects.renames.of(&dir.location()).read().await;
        (dir.location(), held)
    }

    /// Locks a node's content, and keeps this mount from changing its path. The rename of a directory locks all open
    /// files below it. So an open file, which may be stuck, needs no guard that would hold up the renames of others.
    async fn hold_node<'n>(
        &'n self,
        node: &'n Node,
    ) -> (MutexGuard<'n, Content>, Option<RwLockReadGuard<'n, ()>>) {
        let content = node.lock().await;
        if content.handles > 0 {
            return (content, None);
        }
        drop(content);
        let held = self.objects.renames.of(&node.location()).read().await;
        (node.lock().await, Some(held))
    }

    /// Returns the attributes for a reply to the kernel. Only the mount caches them under leases.
    fn attr_reply(&self, node: &Node) -> AttrReply {
        AttrReply::new(node.attr(), self.ttl)
    }

    async fn object_attr(&self, ino: u64) -> Result<AttrReply> {
        let nodes = &self.objects.nodes;
        let node = nodes.get(ino)?;
        let location = node.location();
        let is_current = node.is_directory()
            || location.is_in_snapshots()
            || nodes.draft_at(&location).is_some();
        let Some(object) = node.object().filter(|_| !is_current) else {
            return Ok(self.attr_reply(&node));
        };
        let found = match self.objects.paths.get(&location, &self.leases) {
            Some(Stored::File(found)) if found.r#ref.as_ref() == Some(&object) => Ok(*found),
            _ => self.sessions.namespace().get_attr(object).await,
        };
        match found {
            Ok(found) => nodes.refresh(&node, found.row.ok_or(Errno::EPROTO)?),
            // The object was replaced or removed. Open handles keep the old attributes.
            Err(error) if is_gone(&error) => {}
            Err(error) => return Err(error.into()),
        }
        Ok(self.attr_reply(&node))
    }

    async fn object_set_attr(
        &self,
        caller: &Caller,
        ino: u64,
        changes: Changes,
    ) -> Result<AttrReply> {
        let node = self.objects.nodes.get(ino)?;
        let (mut content, _held) = self.hold_node(&node).await;
        check_writable(&node.location())?;
        if let Some(handle) = changes.handle {
            self.objects.file(handle)?.check_no_loss()?;
        }
        let mut request = request(&changes);
        if let Some(size) = changes.size {
            self.object_resize(caller, &node, &mut content, |_| size)
                .await?;
            request.mtime_now = false;
        }
        if request == SetAttrRequest::default() {
            return Ok(self.attr_reply(&node));
        }
        if node.is_directory() {
            Box::pin(self.ensure_marker(caller, &node, &mut request)).await?;
        }
        if let Some(uid) = request.uid {
            request.owner_name = self.callers.name(uid).await;
        }
        self.check_editor(caller, &content)?;
        match &mut content.edit {
            Some(edit) => node.defer_set_attr(edit, request, self.clock.wall_ns()),
            // `tar` and `cp -a` set the time of each directory that they have made.
            None if node.is_directory() && node.row().lock.is_some() => {
                self.set_unlocked_attributes(caller, &node, request).await?
            }
            None => self.send_set_attr(caller, &node, request).await?,
        }
        Ok(self.attr_reply(&node))
    }

    async fn send_set_attr(
        &self,
        caller: &Caller,
        node: &Node,
        mut request: SetAttrRequest,
    ) -> Result<()> {
        request.r#ref = Some(node.object().ok_or(Errno::EPERM)?);
        let location = node.location();
        let found = self.change(caller, |ns| {
            let request = request.clone();
            async move { ns.set_attr(request).await }
        });
        let mut row = found.await?.row.ok_or(Errno::EPROTO)?;
        if node.is_directory() {
            row = self.directory_row(&location, Some(&row));
        }
        self.objects.nodes.refresh(node, row);
        Ok(())
    }

    /// Sends a change without the session, so that the OM first revokes this mount's leases like those of any other.
    async fn change<T, Fut>(&self, caller: &Caller, call: impl Fn(Namespace) -> Fut) -> Result<T>
    where
        Fut: Future<Output = Result<T, ClientError>>,
    {
        self.requests
            .drain_and_call(caller, move |ns| call(ns.for_session(Arc::default())))
            .await
    }

    /// With `rights=om`, fails with EACCES if another user has begun a draft. The OM cannot check the access to one.
    fn check_editor(&self, caller: &Caller, content: &Content) -> Result<()> {
        content
            .edit
            .iter()
            .try_for_each(|edit| self.check_user(caller, edit.caller.uid))
    }

    fn check_user(&self, caller: &Caller, uid: u32) -> Result<()> {
        match self.asks_om && caller.uid != uid && caller.uid != 0 {
            true => Err(Errno::EACCES.into()),
            false => Ok(()),
        }
    }
}

/// Whether `name` is valid as a directory entry.
pub(crate) fn is_valid_name(name: &str) -> bool {
    validate_key_component(name.as_bytes()).is_ok()
}

/// Fails with EROFS for `.snapshot` and the paths below it.
pub(crate) fn check_writable(location: &ObjectPath) -> Result<()> {
    match location.is_in_snapshots() {
        true => Err(Errno::EROFS.into()),
        false => Ok(()),
    }
}

fn is_gone(error: &ClientError) -> bool {
    error.is_not_found() || FsError::from(error.clone()).is(Errno::ESTALE)
}

/// Builds the request for all changes except the size.
fn request(changes: &Changes) -> SetAttrRequest {
    let at = |time: Option<Time>| match time {
        Some(Time::At(ns)) => Some(ns.cast_unsigned()),
        _ => None,
    };
    SetAttrRequest {
        mode: changes.mode,
        uid: changes.uid,
        gid: changes.gid,
        atime_ns: at(changes.atime),
        mtime_ns: at(changes.mtime),
        atime_now: changes.atime == Some(Time::Now),
        mtime_now: changes.mtime == Some(Time::Now),
        ..Default::default()
    }
}
