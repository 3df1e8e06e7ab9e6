//! Users, groups, keys, quotas and policies.

use serde::Serialize;
use utoipa::ToSchema;

use super::accounting::Content;

/// A user or a group, with the totals of its files.
#[derive(Serialize, ToSchema)]
pub(crate) struct Owner {
    #[serde(flatten)]
    pub(crate) content: Content,
    pub(crate) name: String,
}

/// An owner, with the groups that Recon's host knows.
#[derive(Serialize, ToSchema)]
pub(crate) struct User {
    #[serde(flatten)]
    pub(crate) owner: Owner,
    pub(crate) groups: Vec<String>,
}

/// The owners of files.
#[derive(Serialize, ToSchema)]
pub(crate) struct People {
    pub(crate) users: Vec<User>,
    pub(crate) groups: Vec<Owner>,
}

/// A permanent S3 key, without its secret.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AccessKey {
    pub(crate) access_key: String,
    pub(crate) user: String,
    pub(crate) created: Option<i64>,
    pub(crate) name: Option<String>,
    pub(crate) creator: Option<String>,
    pub(crate) expires: Option<i64>,
    /// Precise to an hour.
    pub(crate) last_used: Option<i64>,
    /// The policy that narrows the rights of the key's user.
    pub(crate) policy: Option<String>,
}

/// A user, a group or a role that a rule of a bucket names.
#[derive(Serialize, ToSchema)]
pub(crate) struct Grantee {
    pub(crate) name: String,
    pub(crate) rule: String,
    /// Why a request over TLS from an unknown address is refused all the same, or empty.
    pub(crate) refusal: String,
}

/// The grants of a bucket.
#[derive(Serialize, ToSchema)]
pub(crate) struct Grantees {
    pub(crate) grantees: Vec<Grantee>,
    /// Whether there are too many to list them all.
    pub(crate) more: bool,
}

/// The quotas of a volume or a bucket, and their use.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Limits {
    pub(crate) path: String,
    pub(crate) owner: String,
    pub(crate) space_quota: Option<u64>,
    pub(crate) names_quota: Option<u64>,
    pub(crate) space: u64,
    pub(crate) names: u64,
}

/// The policy of a bucket.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Policy {
    /// Empty without a policy.
    pub(crate) document: String,
    pub(crate) is_public: bool,
}
