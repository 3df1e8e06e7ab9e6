//! The files of `mc admin cluster iam export`.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result};
use jiff::Timestamp;
use ozone_mirror::{sorted_policy, translate_minio_user_policy};
use ozone_proto::om::CreateS3KeyRequest;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct User {
    pub(super) secret_key: String,
    pub(super) status: String,
}

#[derive(Deserialize)]
pub(super) struct Group {
    pub(super) status: String,
    pub(super) members: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ServiceAccount {
    pub(super) parent: String,
    pub(super) secret_key: String,
    status: String,
    name: Option<String>,
    session_policy: Option<Value>,
    expiration: Option<String>,
}

impl ServiceAccount {
    /// Returns the request for this key of `owner`, or why it cannot travel.
    pub(super) fn request(&self, owner: &str, now_ms: i64) -> Result<CreateS3KeyRequest, String> {
        let policy = self.session_policy.as_ref();
        let policy = policy.filter(|it| !it["Statement"].is_null());
        let end = self.expiration.as_deref().map(str::parse).transpose();
        let end = end.map_err(|_| "its expiry is malformed")?;
        // MinIO writes the epoch, or the year 1, for a key without an end.
        let end_ms = end.map(Timestamp::as_millisecond).filter(|it| *it > 0);
        let reason = if matches!(&*self.status, "off" | "disabled") {
            "it is disabled, which no key here can be"
        } else if end_ms.is_some_and(|it| it - now_ms < 1000) {
            "it has expired"
        } else if owner != self.parent && policy.is_some_and(uses_name) {
            "its policy depends on the old name of its user"
        } else {
            return Ok(CreateS3KeyRequest {
                user: owner.to_owned(),
                name: self.name.clone().filter(|it| !it.is_empty()),
                valid_seconds: end_ms.map(|it| (it - now_ms).unsigned_abs() / 1000),
                document: policy.map(translated).transpose()?,
                ..Default::default()
            });
        };
        Err(reason.to_owned())
    }
}

#[derive(Deserialize)]
pub(super) struct Mapping {
    /// Names, separated by commas.
    policy: String,
}

pub(super) struct Export {
    pub(super) policies: BTreeMap<String, Value>,
    pub(super) users: BTreeMap<String, User>,
    pub(super) groups: BTreeMap<String, Group>,
    pub(super) accounts: BTreeMap<String, ServiceAccount>,
    pub(super) of_users: BTreeMap<String, Mapping>,
    pub(super) of_groups: BTreeMap<String, Mapping>,
    /// The policies of users that sign in through LDAP or OpenID Connect.
    pub(super) of_others: BTreeMap<String, Mapping>,
}

impl Export {
    pub(super) fn read(dir: &Path) -> Result<Self> {
        fn file<T: DeserializeOwned>(dir: &Path, name: &str) -> Result<T> {
            let path = dir.join(format!("{name}.json"));
            let text = std::fs::read(&path).with_context(|| {
                format!(
                    "cannot read {}: unzip the export, and name its directory iam-assets",
                    path.display()
                )
            })?;
            // The parser's message could repeat a secret.
            let parsed = serde_json::from_slice(&text).ok();
            parsed.with_context(|| format!("{} is no export of MinIO", path.display()))
        }
        Ok(Self {
            policies: file(dir, "policies")?,
            users: file(dir, "users")?,
            groups: file(dir, "groups")?,
            accounts: file(dir, "svcaccts")?,
            of_users: file(dir, "user_mappings")?,
            of_groups: file(dir, "group_mappings")?,
            of_others: file(dir, "stsuser_mappings")?,
        })
    }

    /// Returns the enabled groups of a user.
    pub(super) fn groups_of<'a>(&'a self, user: &'a str) -> impl Iterator<Item = &'a str> {
        let all = self.groups.iter();
        all.filter(move |(_, it)| {
            it.status == "enabled" && it.members.iter().flatten().any(|it| it == user)
        })
        .map(|(name, _)| name.as_str())
    }

    /// Each MinIO has some policies, whether it uses them or not.
    pub(super) fn is_used(&self, policy: &str) -> bool {
        [&self.of_users, &self.of_groups].into_iter().any(|all| {
            all.keys()
                .any(|holder| policies_of(all, holder).contains(&policy))
        })
    }

    pub(super) fn has_denial(&self, policy: &str) -> bool {
        let document = self.policies.get(policy);
        document.is_some_and(|it| {
            values(&it["Statement"])
                .iter()
                .any(|it| it["Effect"] == "Deny")
        })
    }
}

pub(super) fn policies_of<'a>(
    mappings: &'a BTreeMap<String, Mapping>,
    holder: &str,
) -> Vec<&'a str> {
    let names = mappings
        .get(holder)
        .into_iter()
        .flat_map(|it| it.policy.split(','));
    names.map(str::trim).filter(|it| !it.is_empty()).collect()
}

/// A field of a policy has one value or a list.
fn values(field: &Value) -> &[Value] {
    field
        .as_array()
        .map_or(std::slice::from_ref(field), Vec::as_slice)
}

/// Returns the document that means the same here.
pub(super) fn translated(policy: &Value) -> Result<String, String> {
    let mut policy = policy.clone();
    translate_minio_user_policy(&mut policy)?;
    Ok(sorted_policy(&policy).to_string())
}

/// Whether the policy would mean other files to a user with another name.
pub(super) fn uses_name(policy: &Value) -> bool {
    policy.to_string().to_ascii_lowercase().contains("aws:user")
}

fn grants(policy: &Value) -> impl Iterator<Item = &Value> {
    values(&policy["Statement"])
        .iter()
        .filter(|it| it["Effect"] != "Deny")
}

pub(super) fn administers(policy: &Value) -> bool {
    let actions = grants(policy).flat_map(|it| values(&it["Action"]));
    actions
        .filter_map(Value::as_str)
        .any(|it| it.starts_with("admin:") || it.starts_with("kms:"))
}

/// Whether the policy may allow something in the bucket.
pub(super) fn opens(policy: &Value, bucket: &str) -> bool {
    let covers = |resource: &str| {
        let path = resource.trim_start_matches("arn:aws:s3:::");
        let pattern = path.split('/').next().unwrap_or_default();
        match pattern.split_once(['*', '?', '$']) {
            Some((start, _)) => bucket.starts_with(start),
            None => bucket == pattern,
        }
    };
    grants(policy).any(|it| {
        !it["NotResource"].is_null()
            || values(&it["Resource"])
                .iter()
                .filter_map(Value::as_str)
                .any(covers)
    })
}
