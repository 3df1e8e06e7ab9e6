//! Selects the calls about which the OM decides after the kernel has allowed them (docs/adr/0071).

use std::iter::successors;
use std::sync::Arc;
use std::time::Duration;

use dashmap::DashMap;
use ozone_client::acl;

use crate::cache::leases::RequestEpoch;
use crate::cache::names::CachedName;
use crate::errno::Result;
use crate::host::caller::Caller;
use crate::session::callers::remember;
use crate::vfs::Vfs;
use crate::vfs::resource::Resource;
use crate::wire::check_access_request::Target;
use crate::wire::{CheckAccessRequest, CheckedRight, DirRef, GuardedCall, Guards, InodeRow};

/// Pacing: no notice tells that a user has left a group of administrators.
const MAX_AGE: Duration = Duration::from_secs(60);
/// The mount asks about a deeper path. Stale locations can form a cycle.
const MAX_DEPTH: usize = 256;

/// By uid and bucket.
pub(super) type GuardCache = DashMap<(u32, u64), CachedGuards>;

pub(super) struct CachedGuards {
    guards: Option<Arc<Guards>>,
    issued: RequestEpoch,
    until: Duration,
}

impl Vfs {
    /// Returns the caller, marked if the OM must check this call on the inode, or on its entry `name`.
    pub(super) async fn guarded(
        &self,
        caller: &Caller,
        call: GuardedCall,
        ino: u64,
        name: Option<&[u8]>,
    ) -> Result<Caller> {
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

        let bucket = self.inodes.peek(dir.bucket_id);
        let is_owner =
            bucket.is_some_and(|it| it.is_leased() && it.with_row(|row| row.uid) == caller.uid);
        // The kernel has checked a mode that no user has set, or one from release 0.4.0 in an object store.
        let is_prefix = matches!(resource, Resource::Directory(it) if it.is_object_store() && it.parent_id != it.bucket_id);
        let is_reflected = |row: &InodeRow| match is_prefix {
            true => !(row.kept || is_owner),
            false => row.follows_parent && row.uid != caller.uid,
        };
        if self
            .inodes
            .peek(ino)
            .map_or(is_prefix, |it| it.with_row(is_reflected))
        {
            return Ok(true);
        }

        if self.may_skip_acl(&resource, ino, call) {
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
        let key = self
            .leased_key(&resource, ino)
            .map(|key| [&key, name.unwrap_or_default()].concat());
        // The key of a directory may lack its slash.
        Ok(key.is_none_or(|key| {
            let key = format!("{}/", String::from_utf8_lossy(&key));
            guards.any(|it| key.starts_with(&it.prefix))
        }))
    }

    /// Whether the kernel may have ignored an ACL on the way to the inode. Linux does so if the mask is empty, and then gives
    /// the named users the rights of all others.
    fn may_skip_acl(&self, resource: &Resource, ino: u64, call: GuardedCall) -> bool {
        let is_skipped = |row: &InodeRow| {
            row.mode & 0o070 == 0
                && row.mode & 0o007 != 0
                && row.xattrs.iter().any(|it| it.name == acl::ACCESS)
        };
        if resource.is_in_snapshots() {
            return call == GuardedCall::Read;
        }
        let upwards = successors(self.inodes.peek(ino), |it| {
            self.inodes
                .peek(it.parent().parent_id)
                .filter(|parent| parent.id != it.id)
        });
        upwards.take(MAX_DEPTH).any(|it| it.with_row(is_skipped))
    }

    /// Returns `None` if no rule binds the caller.
    async fn guards_in(&self, caller: &Caller, dir: DirRef) -> Result<Option<Arc<Guards>>> {
        if dir.bucket_id == 0 {
            return Ok(None);
        }
        let (id, now) = ((caller.uid, dir.bucket_id), self.leases.now());
        if let Some(cached) = self.guards.get(&id)
            && now < cached.until
            && self.leases.are_guards_valid(cached.issued)
        {
            return Ok(cached.guards.clone());
        }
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

    /// Returns the key of a live inode if each name of it has a lease. That of a directory ends with a slash.
    fn leased_key(&self, resource: &Resource, mut ino: u64) -> Option<Vec<u8>> {
        if resource.is_in_snapshots() {
            return None;
        }
        let mut key = Vec::new();
        for _ in 0..MAX_DEPTH {
            if ino == resource.directory().bucket_id {
                return Some(key);
            }
            let inode = self.inodes.peek(ino)?;
            let at = inode.reference();
            let parent = self.inodes.peek(at.dir?.parent_id)?;
            if !matches!(parent.names().lock().find(&at.name, &self.leases), CachedName::Inode(id) if id == ino)
            {
                return None;
            }
            let slash: &[u8] = if inode.is_directory() { b"/" } else { b"" };
            (key, ino) = ([&at.name[..], slash, &key].concat(), parent.id);
        }
        None
    }
}
