//! Translates between S3's canned ACLs and grants, and native ACL entries (docs/guide/rights.md).

use http::HeaderMap;
use ozone_client::native_acl::{
    ALL, CREATE, DELETE, EVERY, LIST, READ, READ_ACL, WRITE, WRITE_ACL,
};
use ozone_client::objects::canned_acl;
use ozone_client::proto::{AclEntry, AclType};
use s3s::dto::{Grant, Grantee, Permission, Type};
use s3s::{S3Error, S3ErrorCode, S3Result};

use crate::error::error_with_message;

/// The canonical id that Ozone and earlier releases show for every user.
const SHARED_ID: &str = "bb2bd7ca4a327f84e6cd3979f8fa3828a50a08893c1b68f9d6715352c8d07b93";
const ALL_USERS: &str = "http://acs.amazonaws.com/groups/global/AllUsers";
const AUTHENTICATED_USERS: &str = "http://acs.amazonaws.com/groups/global/AuthenticatedUsers";

/// The name of each permission, its header, and its rights on a bucket and on a key.
const PERMISSIONS: [(&str, &str, [u32; 2]); 5] = [
    (
        "FULL_CONTROL",
        "x-amz-grant-full-control",
        [EVERY, READ | WRITE | READ_ACL | WRITE_ACL],
    ),
    ("READ", "x-amz-grant-read", [READ | LIST, READ]),
    (
        "WRITE",
        "x-amz-grant-write",
        [WRITE | CREATE | DELETE, WRITE],
    ),
    ("READ_ACP", "x-amz-grant-read-acp", [READ_ACL, READ_ACL]),
    ("WRITE_ACP", "x-amz-grant-write-acp", [WRITE_ACL, WRITE_ACL]),
];

/// The holder of an ACL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Holder {
    Bucket = 0,
    Key = 1,
}

fn invalid(message: String) -> S3Error {
    error_with_message(S3ErrorCode::InvalidArgument, message)
}

impl Holder {
    fn entry(self, (kind, name): (AclType, &str), permission: &str) -> S3Result<AclEntry> {
        let found = PERMISSIONS.iter().find(|(name, ..)| *name == permission);
        let (_, _, rights) =
            found.ok_or_else(|| invalid(format!("{permission:?} is no permission")))?;
        let rights = if permission == Permission::FULL_CONTROL {
            ALL
        } else {
            rights[self as usize]
        };
        Ok(AclEntry::new(kind, name, rights))
    }

    /// Returns the entries that a canned ACL or grant headers ask for, or `None` if there are neither.
    pub(crate) fn requested(self, headers: &HeaderMap) -> S3Result<Option<Vec<AclEntry>>> {
        let mut granted = Vec::new();
        for (permission, header, _) in PERMISSIONS {
            let values = headers
                .get_all(header)
                .iter()
                .map(|value| String::from_utf8_lossy(value.as_bytes()));
            for grantee in values
                .collect::<Vec<_>>()
                .join(",")
                .split(',')
                .filter(|it| !it.trim().is_empty())
            {
                let (kind, value) = grantee.trim().split_once('=').unwrap_or_default();
                let value = value.trim_matches('"');
                granted.push(self.entry(grantee_of(kind, value)?, permission)?);
            }
        }
        match headers.get("x-amz-acl").filter(|canned| !canned.is_empty()) {
            None => Ok(Some(granted).filter(|_| {
                PERMISSIONS
                    .iter()
                    .any(|(_, header, _)| headers.contains_key(*header))
            })),
            Some(canned) if granted.is_empty() => self
                .canned(&String::from_utf8_lossy(canned.as_bytes()))
                .map(Some),
            Some(_) => Err(error_with_message(
                S3ErrorCode::InvalidRequest,
                "Specifying both Canned ACLs and Header Grants is not allowed",
            )),
        }
    }

    /// Like [`requested`](Self::requested), for a new bucket or key. A grant to the bucket's owner, which has all rights
    /// anyway, keeps the default ACL.
    pub(crate) fn initial(self, headers: &HeaderMap) -> S3Result<Option<Vec<AclEntry>>> {
        let canned = headers.get("x-amz-acl");
        let only_widens = canned.is_some_and(|name| name.as_bytes().starts_with(b"bucket-owner-"));
        Ok(self.requested(headers)?.filter(|_| !only_widens))
    }

    fn canned(self, name: &str) -> S3Result<Vec<AclEntry>> {
        canned_acl(name, self == Self::Key).ok_or_else(|| {
            invalid(format!(
                "the canned ACL {name:?} is unknown: use private, public-read or grants"
            ))
        })
    }

    /// Converts the grants in a request's body.
    pub(crate) fn of_grants(self, grants: &[Grant]) -> S3Result<Vec<AclEntry>> {
        let mut entries = Vec::new();
        for grant in grants {
            let grantee = match grant
                .grantee
                .as_ref()
                .map(|it| (it.id.as_deref(), it.uri.as_deref()))
            {
                Some((Some(id), _)) => grantee_of("id", id)?,
                Some((None, Some(uri))) => grantee_of("uri", uri)?,
                _ => grantee_of("", "")?,
            };
            entries.push(self.entry(
                grantee,
                grant.permission.as_ref().map_or("", Permission::as_str),
            )?);
        }
        Ok(entries)
    }

    /// Returns the grants that an ACL amounts to. S3 has no form for the entries of groups and addresses.
    pub(crate) fn grants(self, entries: &[AclEntry]) -> Vec<Grant> {
        let mut grants = Vec::new();
        for entry in entries.iter().filter(|entry| !entry.is_default) {
            let is_granted = |(_, _, rights): &&(_, _, [u32; 2])| {
                entry.grants() & rights[self as usize] == rights[self as usize]
            };
            let count = if is_granted(&&PERMISSIONS[0]) {
                1
            } else {
                PERMISSIONS.len()
            };
            for (permission, ..) in PERMISSIONS[..count].iter().filter(is_granted) {
                grants.extend(grantee(entry).map(|grantee| Grant {
                    grantee: Some(grantee),
                    permission: Some(Permission::from_static(permission)),
                }));
            }
        }
        grants
    }
}

/// A user's id is its name.
fn grantee_of<'v>(kind: &str, value: &'v str) -> S3Result<(AclType, &'v str)> {
    match (&*kind.to_ascii_lowercase(), value) {
        ("id", SHARED_ID) => Err(invalid(
            "this canonical id names no user: use id=USER".to_owned(),
        )),
        ("id", name) => Ok((AclType::User, name)),
        ("uri", ALL_USERS) => Ok((AclType::Anonymous, "")),
        ("uri", AUTHENTICATED_USERS) => Ok((AclType::World, "")),
        _ => Err(invalid(format!(
            "a grantee must be id=USER, uri={ALL_USERS} or uri={AUTHENTICATED_USERS}"
        ))),
    }
}

fn grantee(entry: &AclEntry) -> Option<Grantee> {
    let (kind, id, uri) = match entry.r#type() {
        AclType::User => (Type::CANONICAL_USER, Some(&*entry.name), None),
        AclType::World => (Type::GROUP, None, Some(AUTHENTICATED_USERS)),
        AclType::Anonymous => (Type::GROUP, None, Some(ALL_USERS)),
        _ => return None,
    };
    Some(Grantee {
        display_name: id.map(|_| entry.name.clone()),
        email_address: None,
        id: id.map(str::to_owned),
        type_: Type::from_static(kind),
        uri: uri.map(str::to_owned),
    })
}
