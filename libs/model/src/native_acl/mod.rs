//! Apache Ozone's access control lists (docs/guide/permissions.md): the rights that they grant, and their changes.
//!
//! An inode has one set of rights. Its native entries are shown in its mode and POSIX ACL as far as these can express
//! them, and what only these grant is shown as native entries (`posix.rs`).

mod posix;

use std::net::IpAddr;

use ozone_proto::namespace::{AclEntry, AclType};
use ozone_proto::om::om_request::Body;

pub use ozone_proto::acl_entry::{
    ALL, CREATE, DELETE, EVERY, LIST, NONE, READ, READ_ACL, WRITE, WRITE_ACL, network, s3,
};
pub use posix::{CopiedBits, NativeAcl};
pub(crate) use posix::{revoke_copied_bits, trim_native_acl};

/// The uid and gid of users that the OM's host does not know. It matches no caller: such users count by name.
pub const UNMAPPED: u32 = u32::MAX - 1;

/// Marks the message of a `PERMISSION_DENIED` from an ACL or a policy, as in Apache Ozone. It is part of the protocol:
/// the OMs store and compare their replies, so a field in its place needs a new layout version.
pub const MISSING_RIGHT: &str = " permission to access ";

/// Precedes the id at the end of a `PERMISSION_DENIED` that asks for the name of a directory.
pub const HIDDEN_DIRECTORY: &str =
    "the request lacks the name of a directory whose parent its user may not list: #";
/// The most `known_names` of a request that the OM reads. It limits the guesses in one request.
pub const MAX_KNOWN_NAMES: usize = 256;

/// Returns the id of the directory for whose name the message of a refusal asks.
pub fn hidden_directory(message: &str) -> Option<u64> {
    message.strip_prefix(HIDDEN_DIRECTORY)?.parse().ok()
}

/// Whether the request can reveal the entries or the content below a directory that it names by id. None of these enters the log.
pub fn needs_known_names(request: &Body) -> bool {
    matches!(
        request,
        Body::Lookup(_)
            | Body::ReadDir(_)
            | Body::DelegateDirectory(_)
            | Body::GetAttr(_)
            | Body::Open(_)
            | Body::GetExtents(_)
            | Body::GetUsage(_)
            | Body::Locate(_)
            | Body::CheckAccess(_)
    )
}

/// Begins the message of an `INVALID_REQUEST` for an ACL in a bucket that has disabled them. Release 0.3 would take a
/// new status for success.
pub const ACLS_DISABLED: &str = "The bucket does not allow ACLs";
/// Like [`ACLS_DISABLED`], for the attempt to disable ACLs while that of the bucket has grants.
pub const ACL_IN_USE: &str = "The ACL of the bucket has grants";

/// The caller whose rights are computed.
#[derive(Debug, Clone, Default)]
pub struct Identity {
    pub user: String,
    pub groups: Vec<String>,
    pub uid: Option<u32>,
    pub gids: Vec<u32>,
    pub address: Option<IpAddr>,
    /// An anonymous caller matches only entries of the types `anonymous` and `ip`.
    pub is_anonymous: bool,
}

impl Identity {
    fn matches(&self, entry: &AclEntry) -> bool {
        match entry.r#type() {
            AclType::Anonymous => true,
            AclType::ClientIp => is_in_network(self.address, &entry.name),
            _ if self.is_anonymous => false,
            AclType::World => true,
            AclType::User if entry.name.is_empty() => entry.id.is_some() && entry.id == self.uid,
            AclType::User => entry.name == self.user,
            AclType::Group if entry.name.is_empty() => {
                entry.id.is_some_and(|gid| self.gids.contains(&gid))
            }
            AclType::Group => self.groups.contains(&entry.name),
            AclType::Unknown => false,
        }
    }

    /// Returns the rights that the ACCESS entries among `entries` grant.
    pub fn granted_by(&self, entries: &[AclEntry]) -> u32 {
        let own = entries
            .iter()
            .filter(|entry| !entry.is_default && self.matches(entry));
        own.fold(0, |rights, entry| rights | entry.grants())
    }
}

/// Returns whether the [`network`] `text` contains `address`.
pub fn is_in_network(address: Option<IpAddr>, text: &str) -> bool {
    let both = address.zip(network(text));
    both.is_some_and(|(address, network)| network.contains(&address.to_canonical()))
}

/// A change of an ACL.
#[derive(Debug, Clone, Copy)]
pub enum AclEdit<'a> {
    Add(&'a AclEntry),
    Remove(&'a AclEntry),
    Set(&'a [AclEntry]),
}

impl AclEdit<'_> {
    /// Applies the change to a list, in which each grantee has one entry for each scope.
    pub fn apply(self, list: &mut Vec<AclEntry>) {
        match self {
            Self::Add(new) => match list.iter_mut().find(|old| has_same_grantee(old, new)) {
                Some(old) => {
                    if old.is_nominal() {
                        old.rights = new.rights;
                    } else if !new.is_nominal() {
                        old.rights |= new.rights;
                    }
                    old.s3_grants |= new.s3_grants;
                }
                None => list.push(new.clone()),
            },
            Self::Remove(gone) => {
                for old in list.iter_mut().filter(|old| has_same_grantee(old, gone)) {
                    remove_rights(old, gone.rights);
                }
                list.retain(|entry| entry.rights != 0);
            }
            Self::Set(entries) => {
                list.clear();
                entries
                    .iter()
                    .for_each(|entry| AclEdit::Add(entry).apply(list));
            }
        }
    }
}

fn remove_rights(entry: &mut AclEntry, gone: u32) {
    if entry.grants() & gone != 0 {
        entry.s3_grants = 0;
    }
    if gone & ALL != 0 {
        entry.rights = 0;
    } else if entry.rights & ALL != 0 && gone & EVERY != 0 {
        entry.rights = entry.rights & NONE | EVERY;
    }
    entry.rights &= !gone;
}

/// An entry that stems from a POSIX ACL has an id, but no name.
fn has_same_grantee(entry: &AclEntry, other: &AclEntry) -> bool {
    let is_same = match entry.name.is_empty() || other.name.is_empty() {
        true => entry.id == other.id,
        false => entry.name == other.name,
    };
    is_same && (entry.r#type, entry.is_default) == (other.r#type, other.is_default)
}

#[cfg(test)]
mod tests;
