//! The users of a host's services: the owners of their directories.

use std::io;
use std::os::unix::fs::{MetadataExt, lchown};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command};

use anyhow::{Context, Result};
use nix::unistd::{Gid, Uid, User, setgid, setgroups, setuid};
use ozone_config::Config;
use rustix::thread::{
    CapabilitySet, CapabilitySets, configure_capability_in_ambient_set, set_capabilities,
    set_keep_capabilities,
};

use super::site::{DIR_KEY, WEB_DIR_KEY};

/// The services that share a user and a directory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tier {
    Servers,
    /// The gateways and the console. They face untrusted networks, so they must not read the servers' files.
    Web,
}

impl Tier {
    /// Returns `None` on a host that was configured by hand. Without a user of its own, `Web` has the servers' directory.
    pub(super) fn dir(self, config: &Config) -> Option<&Path> {
        let key = match self {
            Self::Web if config.is_set(WEB_DIR_KEY) => WEB_DIR_KEY,
            _ => DIR_KEY,
        };
        config.get(key).filter(|it| !it.is_empty()).map(Path::new)
    }

    /// Returns the user that the packages create, if it exists and root calls.
    pub(super) fn package_user(self) -> Result<Option<User>> {
        let user = User::from_name(match self {
            Self::Servers => "ozone",
            Self::Web => "ozone-web",
        })?;
        Ok(user.filter(|_| Uid::effective().is_root()))
    }
}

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
    pub(super) fn for_new_host(tier: Tier) -> Result<Self> {
        let (uid, gid) = match tier.package_user()? {
            Some(user) => (user.uid, user.gid),
            None => (Uid::effective(), Gid::effective()),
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

/// Starts `command` so that it and its children may listen on ports below 1024 after root has changed
/// to another user. Has no effect if the caller lacks that capability.
pub(super) fn spawn_with_low_ports(command: &mut Command) -> io::Result<Child> {
    const BIND: CapabilitySet = CapabilitySet::NET_BIND_SERVICE;
    let raise = || {
        if !Uid::effective().is_root() {
            let sets = CapabilitySets {
                effective: BIND,
                permitted: BIND,
                inheritable: BIND,
            };
            // Only a service with such a port needs it, and then names the missing capability.
            let _ = set_capabilities(None, sets)
                .and_then(|()| configure_capability_in_ambient_set(BIND, true));
        }
        Ok(())
    };
    // SAFETY: between fork and exec, the closure makes only system calls. It neither allocates nor locks.
    #[allow(unsafe_code)]
    unsafe {
        command.pre_exec(raise);
    }
    // The child inherits this flag of the thread, and so still has the capability after its change of user. Exec drops all others.
    let _ = set_keep_capabilities(true);
    let child = command.spawn();
    let _ = set_keep_capabilities(false);
    child
}

/// Makes a process of root continue as the user of `tier`, which could not open the files that root creates. Has
/// no effect on a host that was configured by hand.
pub(crate) fn become_service_user(config: &Config, tier: Tier) -> Result<()> {
    let Some(dir) = tier.dir(config).filter(|_| Uid::effective().is_root()) else {
        return Ok(());
    };
    let Account { uid, gid } = Account::owner_of(dir)?;
    if uid == 0 {
        return Ok(());
    }
    setgroups(&[])
        .and_then(|()| setgid(Gid::from_raw(gid)))
        .and_then(|()| setuid(Uid::from_raw(uid)))
        .with_context(|| {
            format!(
                "cannot continue as user {uid}, the owner of {}",
                dir.display()
            )
        })
}
