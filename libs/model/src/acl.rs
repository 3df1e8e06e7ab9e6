//! POSIX access control lists, stored as extended attributes in the format of Linux. The rules are those of acl(5).
//!
//! The OM applies them to its rows, and a mount to the rows of changes that it buffers.

use std::collections::BTreeMap;

use ozone_proto::namespace::{InodeKind, InodeRow, XAttr};

use crate::native_acl::{CopiedBits, NativeAcl, revoke_copied_bits, trim_native_acl};

/// Attribute with the ACL that access is checked against.
pub const ACCESS: &[u8] = b"system.posix_acl_access";
/// Attribute of a directory with the ACL that new children inherit.
pub const DEFAULT: &[u8] = b"system.posix_acl_default";
/// Largest ACL in bytes: 511 entries, about as many as on ext4.
pub const MAX_BYTES: usize = 4096;

const VERSION: [u8; 4] = 2u32.to_le_bytes();
const OWNER: u16 = 0x01;
const USER: u16 = 0x02;
const OWNING_GROUP: u16 = 0x04;
const GROUP: u16 = 0x08;
const MASK: u16 = 0x10;
const OTHER: u16 = 0x20;
/// The id in an entry that names no user or group.
const NO_ID: u32 = u32::MAX;

/// Whether the extended attribute holds an ACL.
pub fn is_acl(name: &[u8]) -> bool {
    name == ACCESS || name == DEFAULT
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Entry {
    tag: u16,
    permissions: u16,
    id: u32,
}

/// The grantee of an entry other than the owner, in the order of an ACL.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Class {
    User(u32),
    OwningGroup,
    Group(u32),
    Other,
}

/// The subject of an entry, in the order of an ACL.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tag {
    /// The file's owner.
    Owner,
    /// The user with this uid.
    User(u32),
    /// The file's group.
    OwningGroup,
    /// The group with this gid.
    Group(u32),
    /// The limit for named users and all groups.
    Mask,
    /// All other users.
    Other,
}

/// The `rwx` bits of each class, after the mask.
pub(crate) type ClassBits = BTreeMap<Class, u32>;

/// A valid ACL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Acl(Vec<Entry>);

impl Acl {
    /// Decodes an attribute value. Returns `None` if it is not a valid ACL.
    pub fn parse(value: &[u8]) -> Option<Self> {
        let (entries, rest) = value.strip_prefix(&VERSION)?.as_chunks::<8>();
        let decode = |bytes: &[u8; 8]| Entry {
            tag: u16::from_le_bytes([bytes[0], bytes[1]]),
            permissions: u16::from_le_bytes([bytes[2], bytes[3]]),
            id: u32::from_le_bytes([bytes[4], bytes[5], bytes[6], bytes[7]]),
        };
        let acl = Self(entries.iter().map(decode).collect());
        let count = |tag| acl.0.iter().filter(|entry| entry.tag == tag).count();
        let (named, masks) = (count(USER) + count(GROUP), count(MASK));
        let valid = rest.is_empty()
            && [OWNER, OWNING_GROUP, OTHER].map(count) == [1; 3]
            && (masks == 1 || masks + named == 0)
            && acl.0.len() == 3 + named + masks
            && acl.0.is_sorted_by_key(|entry| entry.tag)
            && acl.0.iter().all(|entry| entry.permissions <= 7);
        valid.then_some(acl)
    }

    /// Builds an ACL. Its mask also covers `unlisted`: the bits of users that it cannot name.
    pub(crate) fn from_classes(owner: u32, classes: &ClassBits, unlisted: u32) -> Self {
        let entry = |tag, id, bits: u32| Entry {
            tag,
            permissions: (bits & 7) as u16,
            id,
        };
        let (mut entries, mut mask) = (vec![entry(OWNER, NO_ID, owner)], unlisted);
        for (class, bits) in classes {
            entries.push(match *class {
                Class::User(uid) => entry(USER, uid, *bits),
                Class::OwningGroup => entry(OWNING_GROUP, NO_ID, *bits),
                Class::Group(gid) => entry(GROUP, gid, *bits),
                Class::Other => entry(OTHER, NO_ID, *bits),
            });
            mask |= if *class == Class::Other { 0 } else { *bits };
        }
        if entries.len() > 3 || Some(&mask) != classes.get(&Class::OwningGroup) {
            entries.insert(entries.len() - 1, entry(MASK, NO_ID, mask));
        }
        Self(entries)
    }

    /// The inverse of [`entries`](Self::entries). Returns `None` if a required entry is missing.
    pub fn from_entries(entries: &BTreeMap<Tag, u32>) -> Option<Self> {
        let entry = |(tag, bits): (&Tag, &u32)| {
            let (tag, id) = match *tag {
                Tag::Owner => (OWNER, NO_ID),
                Tag::User(uid) => (USER, uid),
                Tag::OwningGroup => (OWNING_GROUP, NO_ID),
                Tag::Group(gid) => (GROUP, gid),
                Tag::Mask => (MASK, NO_ID),
                Tag::Other => (OTHER, NO_ID),
            };
            Entry {
                tag,
                permissions: (bits & 7) as u16,
                id,
            }
        };
        Self::parse(
            &Self(entries.iter().map(entry).collect())
                .attribute(ACCESS)
                .value,
        )
    }

    /// The minimal ACL with these permission bits.
    pub fn of_mode(mode: u32) -> Self {
        let classes = [(Class::OwningGroup, mode >> 3 & 7), (Class::Other, mode)];
        Self::from_classes(mode >> 6, &classes.into(), 0)
    }

    /// The entries with their `rwx` bits, before the mask.
    pub fn entries(&self) -> impl Iterator<Item = (Tag, u32)> {
        self.0.iter().map(|entry| {
            let tag = match entry.tag {
                OWNER => Tag::Owner,
                USER => Tag::User(entry.id),
                OWNING_GROUP => Tag::OwningGroup,
                GROUP => Tag::Group(entry.id),
                MASK => Tag::Mask,
                _ => Tag::Other,
            };
            (tag, u32::from(entry.permissions))
        })
    }

    pub(crate) fn class_bits(&self) -> ClassBits {
        let mask = self.mode() >> 3 & 7;
        let class = |entry: &Entry| {
            let bits = u32::from(entry.permissions);
            match entry.tag {
                USER => Some((Class::User(entry.id), bits & mask)),
                OWNING_GROUP => Some((Class::OwningGroup, bits & mask)),
                GROUP => Some((Class::Group(entry.id), bits & mask)),
                OTHER => Some((Class::Other, bits)),
                _ => None,
            }
        };
        self.0.iter().filter_map(class).collect()
    }

    /// Encodes the ACL as the attribute [`ACCESS`] or [`DEFAULT`].
    pub fn attribute(&self, name: &'static [u8]) -> XAttr {
        let mut value = VERSION.to_vec();
        for entry in &self.0 {
            value.extend(entry.tag.to_le_bytes());
            value.extend(entry.permissions.to_le_bytes());
            value.extend(entry.id.to_le_bytes());
        }
        XAttr {
            name: name.into(),
            value: value.into(),
        }
    }

    /// Whether the permission bits alone can express the ACL.
    pub fn is_minimal(&self) -> bool {
        self.0.len() == 3
    }

    /// The tags that correspond to permission bits, each with the position of its bits.
    fn classes(&self) -> [(u16, u32); 3] {
        let group = if self.is_minimal() {
            OWNING_GROUP
        } else {
            MASK
        };
        [(OWNER, 6), (group, 3), (OTHER, 0)]
    }

    /// The nine permission bits that correspond to the ACL.
    pub fn mode(&self) -> u32 {
        let bits = |(tag, shift): (u16, u32)| {
            let entry = self.0.iter().find(|entry| entry.tag == tag);
            entry.map_or(0, |entry| u32::from(entry.permissions) << shift)
        };
        self.classes().into_iter().map(bits).sum()
    }

    fn with_mode(mut self, mode: u32) -> Self {
        for (tag, shift) in self.classes() {
            for entry in self.0.iter_mut().filter(|entry| entry.tag == tag) {
                entry.permissions = ((mode >> shift) & 7) as u16;
            }
        }
        self
    }

    /// Takes from each named user and group the bits that `lost` returns for it.
    pub(crate) fn without_named_bits(mut self, lost: impl Fn(Class) -> u32) -> Self {
        for entry in &mut self.0 {
            let class = match entry.tag {
                USER => Class::User(entry.id),
                GROUP => Class::Group(entry.id),
                _ => continue,
            };
            entry.permissions &= !(lost(class) as u16);
        }
        self
    }

    /// Returns the bits in the entry of a named user or group, before the mask.
    pub(crate) fn named_bits(&self, class: Class) -> Option<u16> {
        let key = match class {
            Class::User(id) => (USER, id),
            Class::Group(id) => (GROUP, id),
            Class::OwningGroup | Class::Other => return None,
        };
        let entry = self.0.iter().find(|it| (it.tag, it.id) == key)?;
        Some(entry.permissions)
    }

    /// Whether the ACL of `row` grants the `rwx` bits in `wanted` to a user other than the owner.
    pub fn allows(
        &self,
        row: &InodeRow,
        uid: u32,
        in_group: impl Fn(u32) -> bool,
        wanted: u32,
    ) -> bool {
        let mode = self.mode();
        let grants = |entry: &Entry| u32::from(entry.permissions) & (mode >> 3) & wanted == wanted;
        if let Some(own) = self.0.iter().find(|e| e.tag == USER && e.id == uid) {
            return grants(own);
        }
        let mut groups = self.0.iter().filter(|entry| match entry.tag {
            OWNING_GROUP => in_group(row.gid),
            GROUP => in_group(entry.id),
            _ => false,
        });
        match groups.next() {
            Some(first) => grants(first) || groups.any(grants),
            None => mode & wanted == wanted,
        }
    }
}

/// The mode and the POSIX ACLs of an inode.
pub trait PosixAcl {
    /// The ACL in the attribute [`ACCESS`] or [`DEFAULT`].
    fn acl(&self, name: &[u8]) -> Option<Acl>;

    /// Sets the access ACL and the permission bits that correspond to it. A minimal ACL is not stored.
    fn set_access_acl(&mut self, acl: &Acl);

    /// Sets the mode and the entries of the access ACL that correspond to it. The native ACL loses the same rights as the mode.
    fn chmod(&mut self, mode: u32, copied: CopiedBits);

    /// Restricts the mode of a new inode by the default ACL of its directory, which it inherits, or else by `umask`.
    fn inherit_permissions(&mut self, directory: &Self, umask: u32);
}

impl PosixAcl for InodeRow {
    fn acl(&self, name: &[u8]) -> Option<Acl> {
        Acl::parse(&self.xattrs.iter().find(|x| x.name == name)?.value)
    }

    fn set_access_acl(&mut self, acl: &Acl) {
        self.mode = (self.mode & !0o777) | acl.mode();
        self.xattrs.retain(|x| x.name != ACCESS);
        if !acl.is_minimal() {
            self.xattrs.push(acl.attribute(ACCESS));
        }
    }

    fn chmod(&mut self, mode: u32, copied: CopiedBits) {
        if copied == CopiedBits::Revoked {
            revoke_copied_bits(self, mode);
        }
        trim_native_acl(self, mode);
        self.mode = mode & 0o7777;
        if let Some(acl) = self.acl(ACCESS) {
            self.set_access_acl(&acl.with_mode(mode));
        }
    }

    fn inherit_permissions(&mut self, directory: &Self, umask: u32) {
        if self.kind() == InodeKind::Symlink {
            return;
        }
        if directory.acls.iter().any(|entry| entry.is_default) {
            let requested = self.mode;
            self.mode &= !(umask & 0o777);
            return self.inherit_native_acl(&directory.acls, requested);
        }
        let Some(acl) = directory.acl(DEFAULT) else {
            self.mode &= !(umask & 0o777);
            return;
        };
        if self.kind() == InodeKind::Directory {
            self.xattrs.push(acl.attribute(DEFAULT));
        }
        let mode = self.mode & acl.mode();
        self.set_access_acl(&acl.with_mode(mode));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acl(entries: &[(u16, u16, u32)]) -> Acl {
        let entry = |&(tag, permissions, id): &(u16, u16, u32)| Entry {
            tag,
            permissions,
            id,
        };
        Acl(entries.iter().map(entry).collect())
    }

    #[test]
    fn only_complete_and_ordered_acls_are_valid() {
        let valid = |tags: &[u16]| {
            let entries: Vec<_> = tags.iter().map(|tag| (*tag, 4, 0)).collect();
            Acl::parse(&acl(&entries).attribute(ACCESS).value).is_some()
        };
        assert!(valid(&[OWNER, OWNING_GROUP, OTHER]));
        assert!(valid(&[OWNER, USER, OWNING_GROUP, MASK, OTHER]));
        assert!(!valid(&[OWNER, USER, OWNING_GROUP, OTHER]));
        assert!(!valid(&[OWNING_GROUP, OWNER, OTHER]));
        assert!(!valid(&[OWNER, OWNING_GROUP, OTHER, 0x40]));
        assert!(!valid(&[]));
    }

    #[test]
    fn access_is_decided_by_user_then_groups_then_others_within_the_mask() {
        let acl = acl(&[
            (OWNER, 7, 0),
            (USER, 6, 5),
            (OWNING_GROUP, 0, 0),
            (GROUP, 4, 9),
            (MASK, 4, 0),
            (OTHER, 6, 0),
        ]);
        let row = InodeRow::default();
        let allows =
            |uid, gids: &[u32], wanted| acl.allows(&row, uid, |gid| gids.contains(&gid), wanted);
        assert!(allows(5, &[0], 4) && !allows(5, &[], 2));
        assert!(allows(6, &[0, 9], 4) && !allows(6, &[0], 4));
        assert!(allows(6, &[], 6));
    }
}
