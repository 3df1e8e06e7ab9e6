//! An entry of Apache Ozone's access control lists: its bits, text form and wire form.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;

use crate::namespace::{AclEntry, AclType};
use crate::om::OzoneAclInfo;
use crate::om::ozone_acl_info::OzoneAclScope;

pub const READ: u32 = 1;
pub const WRITE: u32 = 1 << 1;
pub const CREATE: u32 = 1 << 2;
pub const LIST: u32 = 1 << 3;
pub const DELETE: u32 = 1 << 4;
pub const READ_ACL: u32 = 1 << 5;
pub const WRITE_ACL: u32 = 1 << 6;
/// Stands for [`EVERY`].
pub const ALL: u32 = 1 << 7;
/// Voids its entry.
pub const NONE: u32 = 1 << 8;
/// The seven rights.
pub const EVERY: u32 = ALL - 1;

/// The bits of [`AclEntry::s3_grants`]. Native rights alone cannot tell which grants S3 must show.
pub mod s3 {
    pub const READ: u32 = 1;
    pub const WRITE: u32 = 1 << 1;
    pub const READ_ACP: u32 = 1 << 2;
    pub const WRITE_ACP: u32 = 1 << 3;
    pub const FULL_CONTROL: u32 = 1 << 4;
    /// The entry belongs to a complete list of grants, so the owner shows only those of its own entry.
    pub const COMPLETE: u32 = 1 << 5;
}

/// The letter and the name of each bit.
const RIGHTS: [(char, &str); 9] = [
    ('r', "READ"),
    ('w', "WRITE"),
    ('c', "CREATE"),
    ('l', "LIST"),
    ('d', "DELETE"),
    ('x', "READ_ACL"),
    ('y', "WRITE_ACL"),
    ('a', "ALL"),
    ('n', "NONE"),
];
const TYPES: [(AclType, &str); 5] = [
    (AclType::User, "user"),
    (AclType::Group, "group"),
    (AclType::World, "world"),
    (AclType::Anonymous, "anonymous"),
    (AclType::ClientIp, "ip"),
];
/// Maximum length of a name in bytes.
const MAX_NAME: usize = 255;

/// Parses an address, or a network in CIDR notation.
pub fn network(text: &str) -> Option<IpNet> {
    let single = || text.parse::<IpAddr>().ok().map(IpNet::from);
    text.parse().ok().or_else(single)
}

impl AclEntry {
    /// Creates an ACCESS entry.
    pub fn new(kind: AclType, name: &str, rights: u32) -> Self {
        let name = match kind {
            AclType::World => "WORLD",
            AclType::Anonymous => "ANONYMOUS",
            _ => name,
        };
        Self {
            r#type: kind.into(),
            name: name.to_owned(),
            rights,
            ..Self::default()
        }
    }

    /// Creates an entry that only shows the S3 grants of an owner. With rights, it would outlast the ownership.
    pub fn nominal(owner: &str, s3_grants: u32) -> Self {
        Self {
            s3_grants,
            ..Self::new(AclType::User, owner, NONE)
        }
    }

    /// Returns whether the entry is a [`nominal`](Self::nominal) one.
    pub fn is_nominal(&self) -> bool {
        self.rights == NONE && self.s3_grants != 0
    }

    /// Returns the rights, with [`ALL`] and [`NONE`] resolved.
    pub fn grants(&self) -> u32 {
        match self.rights {
            rights if rights & NONE != 0 => 0,
            rights if rights & ALL != 0 => EVERY,
            rights => rights,
        }
    }

    fn listed(&self) -> impl Iterator<Item = (char, &'static str)> {
        let bits = RIGHTS.into_iter().enumerate();
        bits.filter_map(|(bit, right)| (self.rights >> bit & 1 == 1).then_some(right))
    }

    /// Returns the names of the rights, in Ozone's order.
    pub fn right_names(&self) -> Vec<&'static str> {
        self.listed().map(|(_, name)| name).collect()
    }

    /// Checks an entry from a client. The error names the fault.
    pub fn validate(&self) -> Result<(), String> {
        let is_name =
            (1..=MAX_NAME).contains(&self.name.len()) && !self.name.contains(char::is_control);
        match self.r#type() {
            AclType::Unknown => {
                Err("the type must be user, group, world, anonymous or ip".to_owned())
            }
            _ if !is_name => Err(format!(
                "the name must have 1 to {MAX_NAME} bytes, and no control character"
            )),
            AclType::ClientIp if network(&self.name).is_none() => Err(format!(
                "{:?} is no address or network, such as 10.0.0.0/8",
                self.name
            )),
            _ if self.rights == 0 => {
                Err("the entry has no right: add letters of rwcldxyan".to_owned())
            }
            _ => Ok(()),
        }
    }
}

/// `type:name:rights[SCOPE]`. The alternate form leaves out `[ACCESS]`.
impl fmt::Display for AclEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = TYPES.iter().find(|(kind, _)| *kind == self.r#type());
        let name = match self.r#type() {
            AclType::World | AclType::Anonymous => "",
            _ => &self.name,
        };
        let letters: String = self.listed().map(|(letter, _)| letter).collect();
        let scope = match (self.is_default, f.alternate()) {
            (true, _) => "[DEFAULT]",
            (false, true) => "",
            (false, false) => "[ACCESS]",
        };
        write!(
            f,
            "{}:{name}:{letters}{scope}",
            kind.map_or("?", |(_, text)| text)
        )
    }
}

impl FromStr for AclEntry {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let malformed = || {
            "ACLs are not in expected format: use TYPE:NAME:RIGHTS[SCOPE], such as user:bilbo:rw"
                .to_owned()
        };
        let (kind, rest) = text.trim().split_once(':').ok_or_else(malformed)?;
        let (name, rights) = rest.rsplit_once(':').ok_or_else(malformed)?;
        let (letters, is_default) = match rights.split_once('[') {
            None => (rights, false),
            Some((letters, "ACCESS]")) => (letters, false),
            Some((letters, "DEFAULT]")) => (letters, true),
            Some(_) => return Err("the scope must be [ACCESS] or [DEFAULT]".to_owned()),
        };
        let kind = TYPES
            .iter()
            .find(|(_, text)| text.eq_ignore_ascii_case(kind));
        let mut entry = Self::new(kind.map_or(AclType::Unknown, |(kind, _)| *kind), name, 0);
        if !name.is_empty() && !name.eq_ignore_ascii_case(&entry.name) {
            return Err(format!("the name of this type must be empty, not {name:?}"));
        }
        for letter in letters.chars() {
            let bit = RIGHTS.iter().position(|(known, _)| *known == letter);
            entry.rights |= 1
                << bit
                    .ok_or_else(|| format!("{letter:?} is no right: use letters of rwcldxyan"))?;
        }
        entry.is_default = is_default;
        entry.validate().map(|()| entry)
    }
}

impl From<&OzoneAclInfo> for AclEntry {
    fn from(info: &OzoneAclInfo) -> Self {
        let byte = |at: usize| u32::from(info.rights.get(at).copied().unwrap_or_default());
        let kind = AclType::try_from(info.r#type).unwrap_or_default();
        Self {
            is_default: info.acl_scope() == OzoneAclScope::Default,
            id: info.id,
            s3_grants: info.s3_grants(),
            ..Self::new(kind, &info.name, byte(0) | (byte(1) & 1) << 8)
        }
    }
}

impl From<AclEntry> for OzoneAclInfo {
    fn from(entry: AclEntry) -> Self {
        let length = if entry.rights & NONE == 0 { 1 } else { 2 };
        Self {
            r#type: entry.r#type,
            rights: entry.rights.to_le_bytes()[..length].to_vec().into(),
            acl_scope: i32::from(entry.is_default),
            id: entry.id,
            s3_grants: Some(entry.s3_grants).filter(|it| *it != 0),
            name: entry.name,
        }
    }
}
