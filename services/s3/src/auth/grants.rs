//! Translates between S3's canned ACLs and grants, and native ACL entries (docs/guide/permissions.md).

use http::HeaderMap;
use ozone_client::native_acl::{
    ALL, CREATE, DELETE, EVERY, LIST, READ, READ_ACL, WRITE, WRITE_ACL, s3,
};
use ozone_client::objects::{bucket_owner_grants, canned_acl};
use ozone_client::proto::{AclEntry, AclType};
use s3s::dto::{Grant, Grantee, Permission, Type};
use s3s::{S3Error, S3ErrorCode, S3Result};

use crate::error::error_with_message;

/// The canonical id that Ozone and earlier releases show for every user.
const SHARED_ID: &str = "bb2bd7ca4a327f84e6cd3979f8fa3828a50a08893c1b68f9d6715352c8d07b93";
const ALL_USERS: &str = "http://acs.amazonaws.com/groups/global/AllUsers";
const AUTHENTICATED_USERS: &str = "http://acs.amazonaws.com/groups/global/AuthenticatedUsers";

/// The name of each permission, its header, its bit, and its rights on a bucket and on a key.
#[rustfmt::skip]
const PERMISSIONS: [(&str, &str, u32, [u32; 2]); 5] = [
    ("READ", "x-amz-grant-read", s3::READ, [READ | LIST, READ]),
    ("WRITE", "x-amz-grant-write", s3::WRITE, [WRITE | CREATE | DELETE, WRITE]),
    ("READ_ACP", "x-amz-grant-read-acp", s3::READ_ACP, [READ_ACL, READ_ACL]),
    ("WRITE_ACP", "x-amz-grant-write-acp", s3::WRITE_ACP, [WRITE_ACL, WRITE_ACL]),
    ("FULL_CONTROL", "x-amz-grant-full-control", s3::FULL_CONTROL, [EVERY, READ | WRITE | READ_ACL | WRITE_ACL]),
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
        let (_, _, bit, rights) =
            found.ok_or_else(|| invalid(format!("{permission:?} is no permission")))?;
        let rights = if permission == Permission::FULL_CONTROL {
            ALL
        } else {
            rights[self as usize]
        };
        Ok(AclEntry {
            s3_grants: bit | s3::COMPLETE,
            ..AclEntry::new(kind, name, rights)
        })
    }

    /// Returns the entries that a canned ACL or grant headers ask for, or `None` if there are neither.
    pub(crate) fn requested(self, headers: &HeaderMap) -> S3Result<Option<Vec<AclEntry>>> {
        let mut granted = Vec::new();
        for (permission, header, ..) in PERMISSIONS {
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
            None => Ok(PERMISSIONS
                .iter()
                .any(|(_, header, ..)| headers.contains_key(*header))
                .then_some(granted)),
            Some(canned) if granted.is_empty() => self
                .canned(&String::from_utf8_lossy(canned.as_bytes()))
                .map(Some),
            Some(_) => Err(error_with_message(
                S3ErrorCode::InvalidRequest,
                "Specifying both Canned ACLs and Header Grants is not allowed",
            )),
        }
    }

    /// Like [`requested`](Self::requested), for a new bucket or key. A grant to the bucket's owner keeps the default ACL.
    pub(crate) fn initial(self, headers: &HeaderMap) -> S3Result<Option<Vec<AclEntry>>> {
        let only_widens = of_bucket_owner(headers).is_some();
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
                _ if grant
                    .grantee
                    .as_ref()
                    .is_some_and(|it| it.email_address.is_some()) =>
                {
                    grantee_of("emailaddress", "")?
                }
                _ => grantee_of("", "")?,
            };
            entries.push(self.entry(
                grantee,
                grant.permission.as_ref().map_or("", Permission::as_str),
            )?);
        }
        Ok(entries)
    }

    /// Returns the grants that an ACL amounts to, the public ones first. S3 has no form for the entries of groups and
    /// addresses.
    pub(crate) fn grants(self, entries: &[AclEntry], owner: &str) -> Vec<Grant> {
        let is_complete = entries.iter().any(|it| it.s3_grants & s3::COMPLETE != 0);
        let mut entries: Vec<_> = entries.iter().filter(|it| !it.is_default).collect();
        entries.sort_by_key(|it| it.r#type() == AclType::User);
        let mut grants = Vec::new();
        for entry in entries {
            let shown = match is_complete && entry.r#type() == AclType::User && entry.name == owner
            {
                true => entry.s3_grants,
                false => entry.s3_grants | self.native_grants(entry),
            };
            for (permission, ..) in PERMISSIONS.iter().filter(|(_, _, bit, _)| shown & bit != 0) {
                grants.extend(grantee(entry).map(|grantee| Grant {
                    grantee: Some(grantee),
                    permission: Some(Permission::from_static(permission)),
                }));
            }
        }
        grants
    }

    /// Returns the fewest permissions that stand for those rights of the entry that S3 has not granted.
    fn native_grants(self, entry: &AclEntry) -> u32 {
        let all = PERMISSIONS.map(|(_, _, bit, rights)| (bit, rights[self as usize]));
        let granted = all.iter().filter(|(bit, _)| entry.s3_grants & bit != 0);
        let mut covered = granted.fold(0, |sum, (_, rights)| sum | rights);
        let mut found = 0;
        for (bit, rights) in all.into_iter().rev() {
            if entry.grants() & rights == rights && rights & !covered != 0 {
                found |= bit;
                covered |= rights;
            }
        }
        found
    }
}

/// Returns the grants that a canned ACL gives to the owner of the bucket.
pub(crate) fn of_bucket_owner(headers: &HeaderMap) -> Option<u32> {
    bucket_owner_grants(headers.get("x-amz-acl")?.to_str().ok()?)
}

/// A user's id is its name.
fn grantee_of<'v>(kind: &str, value: &'v str) -> S3Result<(AclType, &'v str)> {
    match (&*kind.to_ascii_lowercase(), value) {
        ("id", SHARED_ID) => Err(invalid(
            "this canonical id names no user: use id=USER".to_owned(),
        )),
        ("id", name) => Ok((AclType::User, name)),
        ("emailaddress", _) => Err(error_with_message(
            S3ErrorCode::UnresolvableGrantByEmailAddress,
            "users have no email addresses: use id=USER",
        )),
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
