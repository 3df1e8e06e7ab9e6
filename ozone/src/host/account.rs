//! The user of a host's services: the owner of its directory.

use std::os::unix::fs::{MetadataExt, lchown};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};
use nix::unistd::{Gid, Uid, User, setgid, setgroups, setuid};
use ozone_common::config::Config;

use super::site::DIR_KEY;

/// The user that the packages create.
const PACKAGE_USER: &str = "ozone";

#[derive(Clone, Copy)]
pub(super) struct Account {
    pub(super) uid: u32,
    pub(super) gid: u32,
}

impl Account {
    pub(super) fn owner_of(dir: &Path) -> Result<Self> {
        let found = dir.metadata().with_context(|| dir.display().to_string())?;
        Ok(Self {
            uid: found.uid(),
            gid: found.gid(),
        })
    }

    /// Returns the user of the packages if root calls, and otherwise the caller.
    pub(super) fn for_new_host() -> Result<Self> {
        let (uid, gid) = match User::from_name(PACKAGE_USER)? {
            Some(user) if Uid::effective().is_root() => (user.uid, user.gid),
            _ => (Uid::effective(), Gid::effective()),
        };
        Ok(Self {
            uid: uid.as_raw(),
            gid: gid.as_raw(),
        })
    }

    /// Makes this user the owner of `path`.
    pub(super) fn take(self, path: &Path) -> Result<()> {
        if !Uid::effective().is_root() {
            return Ok(());
        }
        lchown(path, Some(self.uid), Some(self.gid))
            .with_context(|| format!("cannot give {} to user {}", path.display(), self.uid))
    }

    /// Returns a command that runs as this user.
    pub(super) fn command(self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new(program.as_ref());
        command.current_dir("/");
        if Uid::effective().as_raw() != self.uid {
            command.uid(self.uid).gid(self.gid);
        }
        command
    }
}

/// Makes a process of root continue as the user of the services, which could not open the files that root creates. Has
/// no effect on a host that was configured by hand.
pub(crate) fn become_service_user(config: &Config) -> Result<()> {
    if !config.is_set(DIR_KEY) || !Uid::effective().is_root() {
        return Ok(());
    }
    let Account { uid, gid } = Account::owner_of(Path::new(config.get_str(DIR_KEY)?))?;
    if uid == 0 {
        return Ok(());
    }
    setgroups(&[])
        .and_then(|()| setgid(Gid::from_raw(gid)))
        .and_then(|()| setuid(Uid::from_raw(uid)))
        .with_context(|| format!("cannot continue as user {uid}, the owner of {DIR_KEY}"))
}
