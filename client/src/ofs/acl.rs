//! POSIX ACLs in Hadoop's notation, such as `user:ann:rw-,default:group::r-x`, and their changes as in setfacl(1).

use std::collections::BTreeMap;

use ozone_common::caller::{group_id, group_name, user_id, user_name};
use ozone_model::PosixAcl;
use ozone_model::acl::{ACCESS, Acl, DEFAULT, Tag};
use ozone_proto::namespace::{InodeRow, SetAttrRequest};

use super::error::{OfsError, Result};
use super::path::OfsPath;
use super::{Ofs, with_user_database};

/// Maximum number of entries in a text. Each may cost a lookup in the user database.
const MAX_ENTRIES: usize = 1024;
/// The entries that every ACL has.
const BASE: [Tag; 3] = [Tag::Owner, Tag::OwningGroup, Tag::Other];

type Entries = BTreeMap<Tag, u32>;

/// Entries of an access ACL and of a default ACL.
#[derive(Debug, Clone, Default)]
pub struct AclSpec {
    access: Entries,
    default: Entries,
}

/// A change of the two ACLs. One that the entries do not mention stays as it is.
#[derive(Debug, Clone)]
pub enum AclChange {
    /// Adds or replaces entries.
    Modify(AclSpec),
    /// Removes entries.
    Remove(AclSpec),
    /// Replaces whole ACLs.
    Set(AclSpec),
    /// Removes the default ACL.
    RemoveDefault,
    /// Keeps only the entries of the owner, the group and the others.
    RemoveAll,
}

/// Formats three permission bits.
pub fn rwx(bits: u32) -> &'static str {
    ["---", "--x", "-w-", "-wx", "r--", "r-x", "rw-", "rwx"][bits as usize & 7]
}

/// The inverse of [`rwx`].
pub fn parse_rwx(text: &str) -> Option<u32> {
    (0..8).find(|bits| rwx(*bits) == text)
}

/// Returns an entry without its permissions, such as `user:ann`. Blocks on the user database.
pub fn acl_subject(tag: Tag) -> String {
    match tag {
        Tag::Owner => "user:".to_owned(),
        Tag::User(uid) => format!("user:{}", user_name(uid)),
        Tag::OwningGroup => "group:".to_owned(),
        Tag::Group(gid) => format!("group:{}", group_name(gid)),
        Tag::Mask => "mask:".to_owned(),
        Tag::Other => "other:".to_owned(),
    }
}

impl AclSpec {
    /// Parses entries, and resolves their names on this host. Those of a removal need no permissions.
    pub async fn parse(text: &str, needs_permissions: bool) -> Result<Self> {
        if text.split(',').count() > MAX_ENTRIES {
            return Err(OfsError::Invalid(format!(
                "An ACL specification has at most {MAX_ENTRIES} entries"
            )));
        }
        let text = text.to_owned();
        let parse = move || {
            let mut spec = Self::default();
            let added = text
                .split(',')
                .try_for_each(|entry| spec.add(entry, needs_permissions));
            added.map(|()| spec)
        };
        with_user_database(parse).await?
    }

    fn add(&mut self, entry: &str, needs_permissions: bool) -> Result<()> {
        let invalid = || {
            OfsError::Invalid(format!(
                "Invalid or repeated ACL entry {entry:?}: expected [default:]user|group|mask|other:[NAME]:rwx"
            ))
        };
        let (entries, rest) = match entry.strip_prefix("default:") {
            Some(rest) => (&mut self.default, rest),
            None => (&mut self.access, entry),
        };
        let mut parts = rest.splitn(3, ':');
        let [kind, name, permissions] = [(); 3].map(|()| parts.next().unwrap_or_default());
        // The largest id stands for none, and Linux refuses an ACL that names it.
        let known = |kind: &'static str, id: Option<u32>| {
            id.filter(|id| *id != u32::MAX)
                .ok_or_else(|| OfsError::Unknown {
                    kind,
                    name: name.to_owned(),
                })
        };
        let tag = match (kind, name) {
            ("user", "") => Tag::Owner,
            ("user", _) => Tag::User(known("user", user_id(name))?),
            ("group", "") => Tag::OwningGroup,
            ("group", _) => Tag::Group(known("group", group_id(name))?),
            ("mask", "") => Tag::Mask,
            ("other", "") => Tag::Other,
            _ => return Err(invalid()),
        };
        let bits =
            parse_rwx(permissions).or((!needs_permissions && permissions.is_empty()).then_some(0));
        match entries.insert(tag, bits.ok_or_else(invalid)?) {
            Some(_) => Err(invalid()),
            None => Ok(()),
        }
    }
}

impl AclChange {
    /// Returns the part that applies to the files of a recursive change.
    pub fn without_defaults(mut self) -> Self {
        if let Self::Modify(spec) | Self::Remove(spec) | Self::Set(spec) = &mut self {
            spec.default.clear();
        }
        self
    }

    fn request(&self, row: &InodeRow) -> Result<SetAttrRequest> {
        let mut access: Entries = row
            .acl(ACCESS)
            .unwrap_or_else(|| Acl::of_mode(row.mode))
            .entries()
            .collect();
        let mut default: Entries = row
            .acl(DEFAULT)
            .map(|acl| acl.entries().collect())
            .unwrap_or_default();
        let (changes_access, changes_default) = match self {
            Self::Modify(spec) | Self::Remove(spec) | Self::Set(spec) => {
                self.edit(&mut access, &spec.access, &Entries::new());
                self.edit(&mut default, &spec.default, &access);
                (!spec.access.is_empty(), !spec.default.is_empty())
            }
            Self::RemoveDefault | Self::RemoveAll => {
                access.retain(|tag, _| BASE.contains(tag));
                default.clear();
                (matches!(self, Self::RemoveAll), true)
            }
        };
        let valid = |entries: &Entries| {
            let text = "Invalid ACL: it needs entries for user, group and other, and a mask if it has named entries";
            Acl::from_entries(entries).ok_or_else(|| OfsError::Invalid(text.to_owned()))
        };
        let mut request = SetAttrRequest::default();
        if changes_access {
            request.set_xattrs.push(valid(&access)?.attribute(ACCESS));
        }
        if changes_default && default.is_empty() {
            request.remove_xattrs.push(DEFAULT.into());
        } else if changes_default {
            request.set_xattrs.push(valid(&default)?.attribute(DEFAULT));
        }
        Ok(request)
    }

    /// Applies the `given` entries to one ACL. Missing base entries come from `fallback`.
    fn edit(&self, entries: &mut Entries, given: &Entries, fallback: &Entries) {
        if given.is_empty() {
            return;
        }
        match self {
            Self::Remove(_) => entries.retain(|tag, _| !given.contains_key(tag)),
            Self::Set(_) => entries.clone_from(given),
            _ => entries.extend(given),
        }
        if entries.is_empty() {
            return;
        }
        for (tag, bits) in fallback.iter().filter(|(tag, _)| BASE.contains(tag)) {
            entries.entry(*tag).or_insert(*bits);
        }
        if !given.contains_key(&Tag::Mask) && entries.len() > BASE.len() {
            let masked = entries.range(Tag::User(0)..Tag::Mask);
            let mask = masked.fold(0_u32, |mask, (_, bits)| mask | bits);
            entries.insert(Tag::Mask, mask);
        }
    }
}

impl Ofs {
    /// Reads the ACLs and stores the changed ones, atomically.
    pub async fn change_acl(&self, path: &OfsPath, change: &AclChange) -> Result<()> {
        self.edit_attributes(path, |row| change.request(row)).await
    }
}
