//! Selects the calls about which the OM decides after the kernel has allowed them (docs/design/caching.md).

use std::sync::Arc;
use std::time::Duration;

use dashmap::DashMap;
use ozone_client::acl;
use ozone_common::escape::KeyPart;
use ozone_macros::boxed_async;

use crate::cache::inode::Inode;
use crate::cache::leases::RequestEpoch;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::session::callers::remember;
use crate::vfs::Vfs;
use crate::vfs::resource::Resource;
use crate::wire::check_access_request::Target;
use crate::wire::{CheckAccessRequest, CheckedRight, DirRef, GuardedCall, Guards, InodeRow};

/// Pacing: no notice tells that a user has left a group of administrators.
const MAX_AGE: Duration = Duration::from_secs(60);

/// The uid, whether it has an account, and the bucket.
type GuardKey = (u32, bool, u64);
pub(super) type GuardCache = DashMap<GuardKey, CachedGuards>;

pub(super) struct CachedGuards {
    guards: Option<Arc<Guards>>,
    issued: RequestEpoch,
    until: Duration,
}

#[boxed_async]
impl Vfs {
    /// Returns the caller, marked if the OM must check this call on the inode, or on its entry `name`.
    pub(super) async fn guarded(
        &self,
        caller: &Caller,
        call: GuardedCall,
        ino: u64,
        name: Option<&[u8]>,
    ) -> Result<Caller> {
        self.callers.identify(caller).await?;
        // The OM checks all calls of these mounts anyway, but they may buffer a new mode.
        let is_checked = call != GuardedCall::SetMode
            && (self.asks_om() || self.sessions.client().config().is_single_user);
        let is_guarded = caller.is_guarded
            || (caller.uid != 0
                && !is_checked
                && Box::pin(self.meets_guard(caller, call, ino, name)).await?);
        Ok(Caller {
            is_guarded,
            ..*caller
        })
    }

    /// Asks the OM about a guarded call that sends no request of its own, or a later one.
    pub(super) async fn confirm(
        &self,
        caller: &Caller,
        call: GuardedCall,
        ino: u64,
        name: Option<&[u8]>,
    ) -> Result<()> {
        let caller = self.guarded(caller, call, ino, name).await?;
        if !caller.is_guarded {
            return Ok(());
        }
        Box::pin(async {
            self.queue.drain().await?;
            let request = match self
                .inodes
                .peek(ino)
                .filter(|_| call == GuardedCall::SetMode)
            {
                Some(inode) => CheckAccessRequest {
                    right: CheckedRight::SetMode.into(),
                    target: Some(Target::Inode(inode.reference())),
                    ..Default::default()
                },
                None => self.resource(ino)?.question(call, name),
            };
            self.callers
                .namespace(&caller)
                .await
                .check_access(request)
                .await?;
            Ok(())
        })
        .await
    }

    /// Like [`Self::confirm`], for a change of attributes that may include the mode or an ACL.
    pub(super) async fn confirm_change(
        &self,
        caller: &Caller,
        ino: u64,
        sets_mode: bool,
    ) -> Result<()> {
        if sets_mode {
            self.confirm(caller, GuardedCall::SetMode, ino, None)
                .await?;
        }
        self.confirm(caller, GuardedCall::Write, ino, None).await
    }

    async fn meets_guard(
        &self,
        caller: &Caller,
        call: GuardedCall,
        ino: u64,
        name: Option<&[u8]>,
    ) -> Result<bool> {
        let resource = self.resource(ino)?;
        if resource.is_in_snapshots() && !matches!(call, GuardedCall::Read | GuardedCall::List) {
            return Ok(false);
        }
        let dir = resource.directory();
        let Some(all) = self.guards_in(caller, dir).await? else {
            return Ok(false);
        };

        let path = Vec::from_iter(self.inodes.ancestors(ino));
        let bucket = self.inodes.peek(dir.bucket_id);
        let is_owner =
            bucket.is_some_and(|it| it.with_row(|row| row.uid) == caller.uid && it.is_leased());
        // The kernel has checked a mode that no user has set, or one from release 0.4.0 in an object store.
        let is_prefix = matches!(resource, Resource::Directory(it) if it.is_object_store() && it.parent_id != it.bucket_id);
        let is_reflected = |row: &InodeRow| match is_prefix {
            true => !(row.kept || is_owner),
            false => row.follows_parent && row.uid != caller.uid,
        };
        if path
            .first()
            .map_or(is_prefix, |it| it.with_row(is_reflected))
        {
            return Ok(true);
        }

        if Self::may_skip_acl(&resource, &path, call) {
            return Ok(true);
        }
        let mut guards = all
            .guards
            .iter()
            .filter(|it| it.call() == call && !(it.spares_owner && is_owner))
            .peekable();
        if guards.peek().is_none() {
            return Ok(false);
        }
        Ok(self.leased_key(&resource, path, name).is_none_or(|key| {
            let key = String::from_utf8_lossy(&key);
            guards.any(|it| key.starts_with(&it.prefix))
        }))
    }

    /// Whether the kernel may have ignored an ACL on the way to the inode. Linux does so if the mask is empty, and then gives
    /// the named users the rights of all others.
    fn may_skip_acl(resource: &Resource, path: &[Arc<Inode>], call: GuardedCall) -> bool {
        let is_skipped = |row: &InodeRow| {
            row.mode & 0o070 == 0
                && row.mode & 0o007 != 0
                && row.xattrs.iter().any(|it| it.name == acl::ACCESS)
        };
        if resource.is_in_snapshots() {
            return call == GuardedCall::Read;
        }
        path.iter().any(|it| it.with_row(is_skipped))
    }

    /// Returns `None` if no rule binds the caller.
    async fn guards_in(&self, caller: &Caller, dir: DirRef) -> Result<Option<Arc<Guards>>> {
        if dir.bucket_id == 0 {
            return Ok(None);
        }
        let has_account = self.callers.account(caller.uid).await?.is_some();
        let id = (caller.uid, has_account, dir.bucket_id);
        if let Some(cached) = self.guards.get(&id)
            && self.leases.now() < cached.until
            && self.leases.are_guards_valid(cached.issued)
        {
            return Ok(cached.guards.clone());
        }
        Box::pin(self.fetch_guards(caller, dir, id)).await
    }

    async fn fetch_guards(
        &self,
        caller: &Caller,
        dir: DirRef,
        id: GuardKey,
    ) -> Result<Option<Arc<Guards>>> {
        let now = self.leases.now();
        let issued = self.leases.request_epoch();
        let request = CheckAccessRequest {
            guards_of: Some(dir),
            ..Default::default()
        };
        let namespace = self
            .callers
            .namespace(&Caller {
                is_guarded: true,
                ..*caller
            })
            .await;
        let guards = namespace.check_access(request).await?.guards.map(Arc::new);
        remember(
            &self.guards,
            id,
            CachedGuards {
                guards: guards.clone(),
                issued,
                until: now + MAX_AGE,
            },
        );
        Ok(guards)
    }

    /// Returns the key of a live inode or of its entry, if each name has a lease. It ends with a slash, as that of a directory.
    fn leased_key(
        &self,
        resource: &Resource,
        path: Vec<Arc<Inode>>,
        name: Option<&[u8]>,
    ) -> Option<Vec<u8>> {
        if resource.is_in_snapshots() {
            return None;
        }
        let (places, mut key) = (self.inodes.leased_path(path)?, Vec::new());
        for name in places.iter().rev().map(|it| &it.name[..]).chain(name) {
            key.extend_from_slice(match resource.directory().is_object_store() {
                true => KeyPart::of_entry(name).text,
                false => name,
            });
            key.push(b'/');
        }
        Some(key)
    }
}
