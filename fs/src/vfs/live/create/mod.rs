//! create, mkdir, mknod, symlink and link.

mod tmpfile;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use nix::errno::Errno;
use nix::libc;
use ozone_client::Namespace;
use ozone_client::acl;
use ozone_client::model::PosixAcl;
use ozone_common::in_flight::InFlightGuard;
use ozone_macros::boxed_async;

use crate::cache::attr::AttrReply;
use crate::cache::handles::HandleTable;
use crate::cache::handles::open::Opened;
use crate::cache::inode::Inode;
use crate::cache::inode::row_cache::update_parent;
use crate::cache::inode::table::InodeTable;
use crate::cache::leases::RequestEpoch;
use crate::data::flush::Flusher;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::kernel::entries::Entries;
use crate::kernel::own_changes::{OwnChange, OwnChanges};
use crate::session::callers::Callers;
use crate::session::requests::Requests;
use crate::session::sessions::Sessions;
use crate::settings::Settings;
use crate::vfs::arguments::{Changes, NewNode, check_name, check_not_reserved, wanted_access};
use crate::vfs::live::attributes::Attributes;
use crate::vfs::live::open::Opener;
use crate::vfs::resource::{ANY_NAME, Resource};
use crate::wire::{CreateRequest, CreateResponse, InodeKind, InodeRow, LinkRequest};
use crate::write_back::metadata::{MetadataWriteBack, OpenParams};
use crate::write_back::quota_modes::QuotaModes;
use crate::write_back::write_delegation::WriteDelegations;
use crate::write_back_queue::WriteBackQueue;

const SGID: u32 = 0o2000;
/// Size limit of a symbolic link's target in bytes, including the NUL.
const PATH_MAX: usize = 4096;

/// Creates inodes and names.
pub(crate) struct Creator {
    ttl: Duration,
    asks_om: bool,
    inodes: Arc<InodeTable>,
    handles: Arc<HandleTable>,
    queue: Arc<WriteBackQueue>,
    sessions: Arc<Sessions>,
    callers: Arc<Callers>,
    entries: Arc<Entries>,
    requests: Arc<Requests>,
    own_changes: Arc<OwnChanges>,
    quota_modes: Arc<QuotaModes>,
    delegations: Arc<WriteDelegations>,
    write_back: Arc<MetadataWriteBack>,
    flusher: Arc<Flusher>,
    opener: Arc<Opener>,
    attributes: Arc<Attributes>,
}

#[boxed_async]
impl Creator {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        settings: &Settings,
        inodes: &Arc<InodeTable>,
        handles: &Arc<HandleTable>,
        queue: &Arc<WriteBackQueue>,
        sessions: &Arc<Sessions>,
        callers: &Arc<Callers>,
        entries: &Arc<Entries>,
        requests: &Arc<Requests>,
        own_changes: &Arc<OwnChanges>,
        quota_modes: &Arc<QuotaModes>,
        delegations: &Arc<WriteDelegations>,
        write_back: &Arc<MetadataWriteBack>,
        flusher: &Arc<Flusher>,
        opener: &Arc<Opener>,
        attributes: &Arc<Attributes>,
    ) -> Arc<Self> {
        Arc::new(Self {
            ttl: settings.ttl,
            asks_om: settings.asks_om,
            inodes: inodes.clone(),
            handles: handles.clone(),
            queue: queue.clone(),
            sessions: sessions.clone(),
            callers: callers.clone(),
            entries: entries.clone(),
            requests: requests.clone(),
            own_changes: own_changes.clone(),
            quota_modes: quota_modes.clone(),
            delegations: delegations.clone(),
            write_back: write_back.clone(),
            flusher: flusher.clone(),
            opener: opener.clone(),
            attributes: attributes.clone(),
        })
    }

    /// Creates a directory, device, pipe, socket, symbolic link or empty file, and counts one lookup. A directory in
    /// `/` is a volume, and one in a volume is a bucket. Fails with EEXIST if the name exists.
    pub(super) async fn create_node(
        &self,
        caller: &Caller,
        parent: Arc<Inode>,
        name: &[u8],
        node: NewNode,
    ) -> Result<AttrReply> {
        let directory = node.kind == InodeKind::Directory;
        if node.target.len() >= PATH_MAX {
            return Err(Errno::ENAMETOOLONG.into());
        }
        let request = CreateRequest {
            exclusive: true,
            ..request(caller, &parent, name, node)?
        };
        self.quota_modes.learn(&parent).await;
        self.write_back.acquire_entry(&parent, name).await;
        self.queue.wait_for_room().await;
        if let Some(created) = self
            .write_back
            .queue_create(caller, &parent, &request, None)
            .await
        {
            return created.map(|(attrs, _)| attrs);
        }
        let change = self.own_changes.changing_name(&parent, name);
        let issued = parent.request_epoch();
        let created = self
            .send_create(caller, &parent, &request, (&change, issued))
            .await?;
        let attrs = self.entries.register_entry(
            &parent,
            name,
            created.inode.unwrap_or_default(),
            issued,
        )?;
        if directory && !attrs.valid.is_zero() {
            let created = self.inodes.get(attrs.attr.ino)?;
            // With `ttl`, attributes are valid without a lease too.
            if created.is_leased() {
                created.names().lock().init_empty(issued);
            }
        }
        Ok(attrs)
    }

    /// Creates and opens a file, like open(2) with `flags` and O_CREAT.
    pub(super) async fn create(
        &self,
        caller: &Caller,
        parent: Arc<Inode>,
        name: &[u8],
        node: NewNode,
        flags: i32,
    ) -> Result<(AttrReply, Opened)> {
        let session = self.sessions.ensure_open().await?;
        let request = CreateRequest {
            exclusive: flags & libc::O_EXCL != 0,
            session: session.id(),
            ..request(caller, &parent, name, node)?
        };
        let opening = OpenParams {
            session: &session,
            flags,
        };
        self.quota_modes.learn(&parent).await;
        self.write_back.acquire_entry(&parent, name).await;
        self.queue.wait_for_room().await;
        match self
            .write_back
            .queue_create(caller, &parent, &request, Some(opening))
            .await
        {
            Some(Ok((attrs, Some(opened)))) => return Ok((attrs, opened)),
            Some(Err(error)) => return Err(error),
            _ => {}
        }
        let change = self.own_changes.changing_name(&parent, name);
        let issued = parent.request_epoch();
        let creating = session.begin_create();
        let created =
            Box::pin(self.send_create(caller, &parent, &request, (&change, issued))).await?;
        let delegated = created.inode.as_ref().is_some_and(|found| found.delegated);
        let has_row = created.inode.as_ref().is_some_and(|it| it.row_delegated);
        let attrs = self.entries.register_entry(
            &parent,
            name,
            created.inode.unwrap_or_default(),
            issued,
        )?;
        let inode = self.inodes.get(attrs.attr.ino)?;
        if delegated {
            self.delegations.accept(&inode, issued);
        }
        if has_row && !self.asks_om {
            self.write_back.accept_row(&inode, issued);
        }
        let opened = if created.existed {
            // Opening can wait for a revocation, which must not wait for this reply.
            inode.kernel_view.lock().offered = false;
            Box::pin(self.open_existing(caller, &inode, flags, creating)).await
        } else {
            Ok(self.handles.opened_new(&session, &inode, flags))
        };
        match opened {
            // The open may have truncated the file.
            Ok(opened) if created.existed => Ok((
                AttrReply::new(self.entries.attr_reply(&inode).attr, self.ttl),
                opened,
            )),
            Ok(opened) => Ok((attrs, opened)),
            Err(error) => {
                // The kernel does not receive this entry, so it sends no FORGET.
                self.inodes.forget(attrs.attr.ino, 1);
                Err(error)
            }
        }
    }

    /// Creates an inode at the OM after all queued changes, and updates its parent.
    async fn send_create(
        &self,
        caller: &Caller,
        parent: &Arc<Inode>,
        request: &CreateRequest,
        (change, issued): (&OwnChange<'_>, RequestEpoch),
    ) -> Result<CreateResponse> {
        let alone = |ns: Namespace| {
            let request = request.clone();
            async move { ns.create(request).await }
        };
        // With `rights=om`, the OM takes all of a batch as approved already. In an object store, it needs a path that no rename can overtake.
        let trailing = if self.asks_om || parent.children().is_object_store() {
            self.queue.drain().await.map(|()| None)
        } else {
            self.queue.drain_and_create(caller, parent, request).await
        };
        let created = match trailing.transpose() {
            Some(created) => created,
            None => match self.requests.refuse_lost_holder(caller).await {
                Ok(()) => self.callers.call_as(caller, alone).await,
                Err(error) => Err(error),
            },
        };
        change.record_outcome(&created);
        if let Ok(created) = &created
            && !created.parent.as_ref().is_some_and(|it| it.leased)
        {
            // The lease on the new inode alone does not cover its name.
            change.invalidate_name();
        }
        update_parent(parent, created, issued, |created| created.parent.take())
    }

    /// Opens a file that another client created between the kernel's lookup and its create. Checks permissions and
    /// truncates, as the kernel would have.
    async fn open_existing(
        &self,
        caller: &Caller,
        inode: &Arc<Inode>,
        flags: i32,
        creating: InFlightGuard,
    ) -> Result<Opened> {
        let (wanted, row) = (wanted_access(flags), inode.with_row(Clone::clone));
        if self.asks_om {
            let resource = Resource::of(inode);
            resource
                .authorize(&self.callers, caller, wanted.cast_signed(), ANY_NAME)
                .await?;
        } else {
            let groups = match caller.process_groups().await {
                Some(groups) => groups,
                None if [0, row.uid].contains(&caller.uid) => Vec::new(),
                // The kernel then looks the name up again, and checks by itself.
                None => return Err(Errno::ESTALE.into()),
            };
            if !may_access(&row, caller, &groups, wanted) {
                return Err(Errno::EACCES.into());
            }
        }
        // The open can wait long for another writer, and its own lock delays a release.
        drop(creating);
        let opened = self.opener.open(caller, inode.id, flags).await?;
        if flags & libc::O_TRUNC != 0 {
            let truncate = Changes {
                size: Some(0),
                kill_privileges: caller.uid != 0,
                ..Default::default()
            };
            if let Err(error) = self
                .attributes
                .set_attr(caller, inode.id, None, truncate)
                .await
            {
                self.opener.release(opened.handle).await?;
                return Err(error);
            }
        }
        Ok(opened)
    }

    /// Creates a hard link within a bucket.
    pub(super) async fn link(
        &self,
        caller: &Caller,
        ino: u64,
        parent: Arc<Inode>,
        name: &[u8],
    ) -> Result<AttrReply> {
        let inode = self.inodes.get(ino)?;
        check_not_reserved(&parent, name)?;
        inode.check_fit_for_new_name()?;
        self.commit_before_link(&inode).await?;
        self.quota_modes.learn(&inode).await;
        let request = LinkRequest {
            source: Some(inode.reference()),
            dir: Some(parent.children()),
            name: Bytes::copy_from_slice(name),
            known_dir: None,
        };
        self.quota_modes.learn(&parent).await;
        if self.write_back.acquire_entry(&parent, name).await {
            self.write_back.acquire_inode(&inode).await;
        }
        self.queue.wait_for_room().await;
        if let Some(attrs) = self
            .write_back
            .queue_link(caller, &inode, &parent, &request)
        {
            return Ok(attrs);
        }
        self.queue.forget_files();
        // A queued commit of the file may be refused.
        self.queue.drain_inode(&inode).await?;
        inode.check_fit_for_new_name()?;
        let _links = self.own_changes.changing_inode(&inode, caller.pid);
        let change = self.own_changes.changing_name(&parent, name);
        let issued = parent.request_epoch();
        let created = self
            .requests
            .drain_and_call(caller, |ns| {
                let request = request.clone();
                async move { ns.link(request).await }
            })
            .await;
        change.record_outcome(&created);
        let created = update_parent(&parent, created, issued, |created| created.parent.take())?;
        // The new link count is not cached while a background commit is in flight.
        self.queue.drain_inode(&inode).await?;
        let created = created.inode.unwrap_or_default();
        // In an object store, the link has changed the rows of its source and of earlier copies. The OM sends no notice of that.
        for id in created.row.iter().flat_map(|row| &row.linked_copies) {
            if let Some(changed) = self.inodes.peek(*id) {
                // The link exists, even if another client has removed this file since.
                let _ = Box::pin(self.requests.refresh(&changed)).await;
            }
        }
        self.entries.register_entry(&parent, name, created, issued)
    }
}

pub(super) fn request(
    caller: &Caller,
    parent: &Inode,
    name: &[u8],
    node: NewNode,
) -> Result<CreateRequest> {
    check_not_reserved(parent, name)?;
    check_name(name)?;
    let (gid, mode) = parent.with_row(|dir| inherit(dir, caller, &node));
    Ok(CreateRequest {
        dir: Some(parent.children()),
        name: Bytes::copy_from_slice(name),
        kind: node.kind.into(),
        mode,
        uid: caller.uid,
        gid,
        umask: node.umask,
        unnamed: false,
        as_key: false,
        rdev: node.rdev,
        symlink_target: node.target,
        exclusive: false,
        session: 0,
        object_id: 0,
        known_dir: None,
    })
}

/// Returns group and mode of a new inode. It inherits the group of an sgid directory, and a subdirectory also inherits
/// the bit.
fn inherit(dir: &InodeRow, caller: &Caller, node: &NewNode) -> (u32, u32) {
    if dir.mode & SGID == 0 {
        return (caller.gid, node.mode);
    }
    let sgid = if node.kind == InodeKind::Directory {
        SGID
    } else {
        0
    };
    (dir.gid, node.mode | sgid)
}

/// Whether mode, ACL and owner grant the wanted access to a caller that is also in `groups`.
pub(crate) fn may_access(row: &InodeRow, caller: &Caller, groups: &[u32], wanted: u32) -> bool {
    if let Some(acl) = row
        .acl(acl::ACCESS)
        .filter(|_| caller.uid != 0 && caller.uid != row.uid)
    {
        return acl.allows(
            row,
            caller.uid,
            |gid| gid == caller.gid || groups.contains(&gid),
            wanted,
        );
    }
    let shift = match () {
        () if caller.uid == 0 => return true,
        () if caller.uid == row.uid => 6,
        () if caller.gid == row.gid || groups.contains(&row.gid) => 3,
        () => 0,
    };
    (row.mode >> shift) & wanted == wanted
}

#[cfg(test)]
mod tests {
    use super::*;

    const CALLER: Caller = Caller {
        uid: 5,
        gid: 6,
        pid: None,
        is_guarded: false,
    };

    #[test]
    fn new_inodes_inherit_the_group_of_an_sgid_directory() {
        let plain = InodeRow {
            mode: 0o755,
            gid: 9,
            ..Default::default()
        };
        let sgid = InodeRow {
            mode: 0o2755,
            gid: 9,
            ..Default::default()
        };
        let (file, dir) = (
            NewNode::of(InodeKind::File, 0o644),
            NewNode::of(InodeKind::Directory, 0o755),
        );
        assert_eq!(inherit(&plain, &CALLER, &file), (6, 0o644));
        assert_eq!(inherit(&sgid, &CALLER, &file), (9, 0o644));
        assert_eq!(inherit(&sgid, &CALLER, &dir), (9, 0o2755));
    }

    #[test]
    fn access_goes_by_owner_then_group_then_others() {
        let row = |mode| InodeRow {
            uid: 5,
            gid: 6,
            mode,
            ..Default::default()
        };
        let other = Caller {
            uid: 7,
            gid: 7,
            pid: None,
            is_guarded: false,
        };
        let group = Caller {
            uid: 7,
            gid: 6,
            pid: None,
            is_guarded: false,
        };
        assert!(may_access(
            &row(0o600),
            &CALLER,
            &[],
            wanted_access(libc::O_RDWR)
        ));
        assert!(!may_access(
            &row(0o077),
            &CALLER,
            &[],
            wanted_access(libc::O_RDONLY)
        ));
        assert!(may_access(
            &row(0o640),
            &group,
            &[],
            wanted_access(libc::O_RDONLY)
        ));
        assert!(!may_access(
            &row(0o640),
            &group,
            &[],
            wanted_access(libc::O_WRONLY)
        ));
        assert!(!may_access(
            &row(0o640),
            &other,
            &[],
            wanted_access(libc::O_RDONLY)
        ));
        let root = Caller {
            uid: 0,
            gid: 0,
            pid: None,
            is_guarded: false,
        };
        assert!(may_access(&row(0), &root, &[], 6));
        let read = wanted_access(libc::O_RDONLY);
        assert!(may_access(&row(0o640), &other, &[9, 6], read));
        assert!(!may_access(&row(0o604), &other, &[6], read));
    }

    #[test]
    fn truncation_needs_write_access_even_for_a_read_only_open() {
        let access = wanted_access(libc::O_RDONLY | libc::O_TRUNC);
        assert_eq!(access, wanted_access(libc::O_RDWR));
    }
}
