//! The caller's identity, which a request carries from the frontend that received it to the authorization check.

use std::ffi::CString;
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use nix::errno::Errno;
use nix::unistd::{Gid, Group, Uid, User, getgrouplist, getgroups};

/// The user on whose behalf a request runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    /// The whole user name. No interface shortens it: `ann@example.org` and `ann` are two users.
    pub user: String,
    /// Names of the user's groups.
    pub groups: Vec<String>,
    /// POSIX user id.
    pub uid: u32,
    /// POSIX primary group id.
    pub gid: u32,
    /// POSIX supplementary group ids.
    pub gids: Vec<u32>,
    /// Source address of a request that arrived over the network.
    pub remote: Option<IpAddr>,
}

impl Caller {
    /// Returns this process's effective user, with names from the system's user database.
    pub fn of_process() -> Self {
        let (uid, gid) = (Uid::effective(), Gid::effective());
        let gids = getgroups().unwrap_or_default();
        Self {
            user: user_name(uid.as_raw()),
            groups: gids.iter().map(|g| group_name(g.as_raw())).collect(),
            uid: uid.as_raw(),
            gid: gid.as_raw(),
            gids: gids.into_iter().map(Gid::as_raw).collect(),
            remote: None,
        }
    }

    /// Returns a caller identified only by name, as in S3 requests. Ids come from the system's user database; an
    /// unknown user gets id 65534. Fails if that database does.
    pub fn try_named(user: &str) -> Result<Self, LookupError> {
        let entry = answer(User::from_name(user), "user", user)?;
        Ok(Self::of_entry(user, entry))
    }

    /// Like [`Self::try_named`], for a process that names its own user. A failed lookup counts as an unknown user.
    pub fn named(user: &str) -> Self {
        Self::try_named(user).unwrap_or_else(|_| Self::of_entry(user, None))
    }

    /// Returns the account of `user` with all its groups, or `None` if it has none. Fails if the user database does.
    pub fn of_account(user: &str) -> Result<Option<Self>, LookupError> {
        let Some(entry) = answer(User::from_name(user), "user", user)? else {
            return Ok(None);
        };
        let mut caller = Self::of_entry(user, Some(entry));
        (caller.gids, caller.groups) = (groups_of(user, caller.gid)?, Vec::new());
        for gid in &caller.gids {
            caller
                .groups
                .push(find_group_name(*gid)?.unwrap_or_else(|| gid.to_string()));
        }
        Ok(Some(caller))
    }

    fn of_entry(user: &str, entry: Option<User>) -> Self {
        let (uid, gid) = entry.map_or((NOBODY, NOBODY), |e| (e.uid.as_raw(), e.gid.as_raw()));
        Self {
            user: user.to_owned(),
            groups: vec![group_name(gid)],
            uid,
            gid,
            gids: vec![gid],
            remote: None,
        }
    }

    /// Returns a caller that has not authenticated.
    pub fn anonymous() -> Self {
        Self {
            user: "anonymous".to_owned(),
            groups: Vec::new(),
            uid: NOBODY,
            gid: NOBODY,
            gids: Vec::new(),
            remote: None,
        }
    }

    /// Returns whether `gid` is the caller's primary group or a supplementary group.
    pub fn in_group(&self, gid: u32) -> bool {
        self.gid == gid || self.gids.contains(&gid)
    }

    /// Whether the caller is the POSIX superuser.
    pub fn is_root(&self) -> bool {
        self.uid == 0
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (uid {}, gid {})", self.user, self.uid, self.gid)
    }
}

/// The uid and gid of unknown users.
pub const NOBODY: u32 = 65_534;

/// Pacing: how long a cache keeps a missing entry. Some directory services report an outage in that way.
pub const MISSING_TTL: Duration = Duration::from_secs(1);

/// The user database has failed, so the account may or may not exist.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot look up the {subject}: {errno}: check the user database of that host with `getent`"
)]
pub struct LookupError {
    subject: String,
    errno: Errno,
}

fn answer<T>(
    result: nix::Result<Option<T>>,
    kind: &str,
    key: impl fmt::Display,
) -> Result<Option<T>, LookupError> {
    match result {
        // Some sources of getpwnam(3) report a missing entry in this way.
        Err(Errno::ENOENT | Errno::ESRCH) => Ok(None),
        result => result.map_err(|errno| LookupError {
            subject: format!("{kind} {key}"),
            errno,
        }),
    }
}

/// Returns the name of a user, or `None` for a uid without an account. Fails if the user database does.
pub fn find_user_name(uid: u32) -> Result<Option<String>, LookupError> {
    Ok(answer(User::from_uid(Uid::from_raw(uid)), "uid", uid)?.map(|it| it.name))
}

/// Like [`find_user_name`], for a group.
pub fn find_group_name(gid: u32) -> Result<Option<String>, LookupError> {
    Ok(answer(Group::from_gid(Gid::from_raw(gid)), "gid", gid)?.map(|it| it.name))
}

/// Reverses [`find_group_name`].
pub fn find_group_id(name: &str) -> Result<Option<u32>, LookupError> {
    Ok(answer(Group::from_name(name), "group", name)?.map(|it| it.gid.as_raw()))
}

/// Returns the name of a user, or else the id as text. It hides a failed lookup, so no restriction may depend on it.
pub fn user_name(uid: u32) -> String {
    find_user_name(uid)
        .ok()
        .flatten()
        .unwrap_or_else(|| uid.to_string())
}

/// Like [`user_name`], for a group.
pub fn group_name(gid: u32) -> String {
    find_group_name(gid)
        .ok()
        .flatten()
        .unwrap_or_else(|| gid.to_string())
}

/// Returns all group ids of a user with the primary group `gid`. Fails if the user database does.
pub fn groups_of(user: &str, gid: u32) -> Result<Vec<u32>, LookupError> {
    let Ok(name) = CString::new(user) else {
        return Ok(vec![gid]);
    };
    // getgrouplist(3) silently skips a source that fails. The search for a missing group asks each source, and has errors.
    let probe = || answer(Group::from_name("ozone-no-such-group"), "groups of", user);
    probe()?;
    let groups = getgrouplist(&name, Gid::from_raw(gid)).map_err(|errno| LookupError {
        subject: format!("groups of {user}"),
        errno,
    })?;
    probe()?;
    Ok(groups.into_iter().map(Gid::as_raw).collect())
}

/// Resolves a user name or a numeric id. Returns `None` for an unknown name.
pub fn user_id(name: &str) -> Option<u32> {
    let entry = User::from_name(name).ok().flatten();
    entry
        .map(|entry| entry.uid.as_raw())
        .or_else(|| name.parse().ok())
}

/// Resolves a group name or a numeric id. Returns `None` for an unknown name.
pub fn group_id(name: &str) -> Option<u32> {
    let entry = find_group_id(name).ok().flatten();
    entry.or_else(|| name.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_process_has_a_name_and_ids_that_agree() {
        let caller = Caller::of_process();
        assert_eq!(caller.uid, Uid::effective().as_raw());
        assert_eq!(caller.user, user_name(caller.uid));
        assert!(caller.in_group(caller.gid));
    }

    #[test]
    fn groups_include_the_primary_group() {
        assert!(groups_of("root", 0).unwrap().contains(&0));
        assert_eq!(groups_of("no-such-user-here", 7).unwrap(), [7]);
    }

    #[test]
    fn unknown_users_get_the_overflow_id() {
        let caller = Caller::named("no-such-user-here");
        assert_eq!((caller.uid, caller.gid), (NOBODY, NOBODY));
        assert!(!caller.is_root());
        assert!(Caller::named("root").is_root());
    }
}
