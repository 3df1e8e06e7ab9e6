//! Protects the attributes that grant privileges on hosts that mount a bucket: owner, set-uid and set-gid bits,
//! capabilities and device files.
//!
//! An ordinary (unprivileged) caller cannot grant more rights than it has. Trusted callers check their users'
//! permissions themselves. These are root's certificate, administrators, and this host while security is off.

use ozone_common::caller::NOBODY;
use ozone_model::acl::is_acl;
use ozone_proto::namespace::{CreateRequest, InodeKind, InodeRow, SetAttrRequest};
use ozone_proto::om::{CallContext, KeyArgs, Status};

use crate::error::{OmError, Result};
use crate::state::apply::Caller;
use crate::state::namespace::{self, SETGID};

/// Set-uid and set-gid.
pub const PRIVILEGED: u32 = 0o6000;
const GROUP_EXECUTE: u32 = 0o010;
/// The extended attribute that holds the capabilities of an executable.
const CAPABILITY: &[u8] = b"security.capability";
/// Prefix of the extended attributes that only root may set.
const TRUSTED: &[u8] = b"trusted.";

/// The ids that an ordinary caller may assign to new inodes.
#[derive(Debug, Clone, Copy)]
pub struct Owner<'a> {
    user: &'a str,
    uid: u32,
    gid: u32,
    gids: &'a [u32],
}

impl<'a> Owner<'a> {
    /// Takes the ids from the call context. Missing ids default to `nobody`.
    pub fn of(user: &'a str, context: Option<&'a CallContext>) -> Self {
        Self {
            user,
            uid: context.and_then(|c| c.uid).unwrap_or(NOBODY),
            gid: context.and_then(|c| c.gid).unwrap_or(NOBODY),
            gids: context.map(|c| c.gids.as_slice()).unwrap_or_default(),
        }
    }

    /// Refuses to create `objects` ("volumes" or "buckets") for an owner other than the caller.
    pub fn check_name(&self, owner: Option<&str>, objects: &str) -> Result<()> {
        if owner.is_none_or(|owner| owner == self.user) {
            return Ok(());
        }
        let message = format!(
            "user {} may not create {objects} for other users",
            self.user
        );
        Err(OmError::refused(Status::PermissionDenied, message))
    }

    /// Assigns the new inode to the caller, and clears set-uid and set-gid unless it is a directory.
    pub fn restrict_create(&self, request: &mut CreateRequest) {
        request.uid = self.uid;
        request.gid = self.group(request.gid);
        if request.kind() != InodeKind::Directory {
            request.mode &= !PRIVILEGED;
        }
    }

    /// Assigns the new key to the caller, and clears set-uid and set-gid.
    pub fn restrict_key(&self, args: &mut KeyArgs) {
        args.owner_name = None;
        args.uid = args.uid.map(|_| self.uid);
        args.gid = args.gid.map(|gid| self.group(gid));
        args.mode = args.mode.map(|mode| mode & !PRIVILEGED);
    }

    fn group(&self, wanted: u32) -> u32 {
        match self.gids.contains(&wanted) {
            true => wanted,
            false => self.gid,
        }
    }
}

impl Caller {
    /// Returns whether the caller is trusted and acts as root.
    pub fn is_root(&self) -> bool {
        self.uid == 0 && !self.ordinary
    }

    /// Refuses device files for an ordinary caller.
    pub fn check_new(&self, kind: InodeKind) -> Result<()> {
        let device = matches!(kind, InodeKind::CharDevice | InodeKind::BlockDevice);
        match self.ordinary && device {
            true => Err(OmError::refused(
                Status::PermissionDenied,
                "only root may create device files",
            )),
            false => Ok(()),
        }
    }

    /// Refuses attribute changes that the caller may not make. `owner` is the user name of the inode's owner.
    pub fn check_change(
        &self,
        request: &SetAttrRequest,
        row: &InodeRow,
        owner: &str,
    ) -> Result<()> {
        if !self.ordinary {
            return Ok(());
        }
        let denied = |what: &str| {
            let message = format!("user {} may not change {what}", self.user);
            Err(OmError::refused(Status::PermissionDenied, message))
        };
        let owns = owner == self.user;
        if request.uid.is_some_and(|uid| uid != row.uid) {
            return denied("the owner: only root may");
        }
        let in_group = |gid: u32| gid == self.gid || self.gids.contains(&gid);
        if let Some(gid) = request.gid.filter(|gid| *gid != row.gid)
            && !(owns && in_group(gid))
        {
            return denied("the group without owning the file and being in that group");
        }
        if let Some(mode) = request.mode.map(|mode| mode & 0o7777) {
            // Any writer may clear set-uid and set-gid.
            let drops = mode | PRIVILEGED == row.mode | PRIVILEGED && mode & !row.mode == 0;
            if !owns && !drops {
                return denied("the mode of another user's file");
            }
        }
        let set = request.set_xattrs.iter().map(|x| &x.name);
        if !owns && set.chain(&request.remove_xattrs).any(|name| is_acl(name)) {
            return denied("the ACL of another user's file");
        }
        let privileged = |name: &[u8]| name == CAPABILITY || name.starts_with(TRUSTED);
        match request.set_xattrs.iter().any(|x| privileged(&x.name)) {
            true => denied("privileged extended attributes"),
            false => Ok(()),
        }
    }

    /// Returns the mode to store. An ordinary caller can add set-uid and set-gid only to a directory.
    pub fn mode(&self, row: &InodeRow, mode: u32) -> u32 {
        let mode = mode & 0o7777;
        match self.ordinary && !namespace::is_dir(row) {
            true => mode & (!PRIVILEGED | row.mode),
            false => mode,
        }
    }

    /// Clears the privileges of a file after a write by an ordinary caller. Trusted mounts do that themselves, because
    /// they know which processes are exempt.
    pub fn drop_privileges_on_write(&self, row: &mut InodeRow) {
        if self.ordinary {
            drop_privileges(row);
        }
    }
}

/// Follows Linux: set-gid without group execute permission grants no privilege, and is kept.
pub fn drop_privileges(row: &mut InodeRow) {
    let executable = row.mode & GROUP_EXECUTE != 0;
    row.mode &= !(PRIVILEGED & !SETGID);
    if executable {
        row.mode &= !SETGID;
    }
    row.xattrs.retain(|x| x.name != CAPABILITY);
}

#[cfg(test)]
mod tests;
