//! Administrators, and the requests that are reserved to them or to owners. [`crate::access`] checks all others.

use ozone_common::caller::Caller;
use ozone_common::config::Config;
use ozone_proto::om::{OmRequest, Status};

use crate::error::{OmError, Result};
use crate::ops::credentials::s3_keys;
use crate::ops::operation::Access;
use crate::replica::Replica;
use crate::state::{limits, namespace};

/// Config key that turns the enforcement of ACLs on.
pub(crate) const ACL_KEY: &str = "ozone.acl.enabled";
/// Config key that lists the cluster administrators.
const ADMINS_KEY: &str = "ozone.administrators";
/// Config key that lists the S3 administrators.
const S3_ADMINS_KEY: &str = "ozone.s3.administrators";

/// The administrators: root, the user of the OM process, and the configured users.
#[derive(Debug, Default)]
pub struct Admins {
    ozone: Vec<String>,
    groups: Vec<String>,
    readers: Vec<String>,
    reader_groups: Vec<String>,
    s3: Vec<String>,
    /// Whether other users are bound by ACLs.
    pub(crate) enforces_acls: bool,
}

impl Admins {
    pub fn from_config(config: &Config) -> Self {
        let listed = |key| -> Vec<String> {
            let names = config.get(key).into_iter().flat_map(|list| list.split(','));
            let names = names.map(|name| name.trim().to_owned());
            names.filter(|name| !name.is_empty()).collect()
        };
        let mut ozone = listed(ADMINS_KEY);
        ozone.push("root".to_owned());
        ozone.push(Caller::of_process().user);
        let switch = if config.is_set(ACL_KEY) {
            ACL_KEY
        } else {
            "ozone.security.enabled"
        };
        Self {
            ozone,
            groups: listed("ozone.administrators.groups"),
            readers: listed("ozone.readonly.administrators"),
            reader_groups: listed("ozone.readonly.administrators.groups"),
            s3: listed(S3_ADMINS_KEY),
            enforces_acls: config.get_bool(switch).unwrap_or(true),
        }
    }

    /// Returns whether the user is a cluster administrator, by name or by one of its `groups`.
    pub(crate) fn is_admin_with(&self, user: &str, groups: &[String]) -> bool {
        self.is_admin(user) || groups.iter().any(|group| self.groups.contains(group))
    }

    /// Returns whether the user may read everything.
    pub(crate) fn is_reader(&self, user: &str, groups: &[String]) -> bool {
        self.readers.iter().any(|name| name == user)
            || groups
                .iter()
                .any(|group| self.reader_groups.contains(group))
    }

    /// Returns whether the user is a cluster administrator by name.
    pub(crate) fn is_admin(&self, user: &str) -> bool {
        self.ozone.iter().any(|name| name == user)
    }

    /// Returns whether the user may manage the S3 secrets of ordinary users.
    fn is_s3_admin(&self, user: &str) -> bool {
        self.s3.iter().any(|name| name == user)
    }

    /// Returns whether the user is an administrator of any kind, or has the uid of root.
    fn is_privileged(&self, user: &str, account: Option<&Caller>) -> bool {
        let groups = account.map_or(&[][..], |account| &account.groups);
        self.is_admin_with(user, groups)
            || self.is_reader(user, groups)
            || self.is_s3_admin(user)
            || account.is_some_and(Caller::is_root)
    }
}

/// Refuses `user`, which is no cluster administrator, the keys of `owner` unless it may manage them.
async fn check_secret(user: &str, owner: &str, replica: &Replica) -> Result<()> {
    let admins = &replica.admins;
    let message = if s3_keys::is_generated(owner) {
        format!("'{owner}' is a key, not a user: use `ozone s3 deletekey`")
    } else if owner == user {
        return Ok(());
    } else if !admins.is_s3_admin(user) {
        format!(
            "Requested accessId '{owner}' doesn't belong to current user '{user}', nor does current user \
             have Ozone or S3 administrator privilege"
        )
    } else {
        limits::check_label(owner)?;
        if !admins.is_privileged(owner, replica.users.find(owner).await?.as_deref()) {
            return Ok(());
        }
        format!(
            "'{owner}' is an administrator: to manage its keys, '{user}' must be in {ADMINS_KEY}"
        )
    };
    Err(OmError::refused(Status::PermissionDenied, message))
}

fn user_of(request: &OmRequest) -> &str {
    let user = request.user_info.as_ref();
    user.map_or("", |user| user.user_name())
}

/// Refuses with `PERMISSION_DENIED` unless the request's user has the right `access`.
pub(crate) async fn authorize(
    request: &OmRequest,
    access: Access<'_>,
    replica: &Replica,
) -> Result<()> {
    let user = user_of(request);
    let context = request.context.as_ref();
    let groups = context.map_or(&[][..], |context| &context.groups);
    match access {
        Access::Right(_) => Ok(()),
        _ if context.is_some_and(|context| context.anonymous()) => {
            Err(crate::access::anonymous_refusal())
        }
        Access::Authenticated | Access::OwnCredentials => Ok(()),
        Access::Internal => Err(internal_only()),
        _ if replica.admins.is_admin_with(user, groups) => Ok(()),
        Access::BucketOwner {
            volume,
            bucket,
            action,
        } => check_bucket_owner(user, (volume, bucket), action, replica).await,
        Access::VolumeOwner { volume, action } => {
            check_volume_owner(user, volume, action, replica).await
        }
        Access::SecretOwner(owner) => check_secret(user, owner, replica).await,
        Access::Admin | Access::AllSecrets => {
            let message = format!("user '{user}' is not an administrator: see {ADMINS_KEY}");
            Err(OmError::refused(Status::PermissionDenied, message))
        }
    }
}

/// The refusal of a client's request for [`Access::Internal`].
pub(crate) fn internal_only() -> OmError {
    OmError::refused(
        Status::PermissionDenied,
        "this request type is internal to the OM",
    )
}

async fn check_volume_owner(
    user: &str,
    volume: &str,
    action: &str,
    replica: &Replica,
) -> Result<()> {
    let name = volume.to_owned();
    let owner = replica
        .read(move |rows| namespace::volume(rows, &name))
        .await?
        .owner;
    if owner == user {
        return Ok(());
    }
    let message = format!(
        "Only volume owners and Ozone admins can {action}: {volume} is owned by user '{owner}', and '{user}' is not \
         in {ADMINS_KEY}"
    );
    Err(OmError::refused(Status::PermissionDenied, message))
}

async fn check_bucket_owner(
    user: &str,
    (volume, bucket): (&str, &str),
    action: &str,
    replica: &Replica,
) -> Result<()> {
    let names = (volume.to_owned(), bucket.to_owned());
    let row = replica
        .read(move |rows| namespace::bucket(rows, &names.0, &names.1))
        .await?;
    if row.owner == user {
        return Ok(());
    }
    let message = format!(
        "Only bucket owners and Ozone admins can {action}: {volume}/{bucket} is owned by user '{}', and \
         '{user}' is not in {ADMINS_KEY}",
        row.owner
    );
    Err(OmError::refused(Status::PermissionDenied, message))
}

#[cfg(test)]
mod tests {
    use ozone_proto::om::LookupS3SecretRequest;

    use super::*;
    use crate::ops::operation::Operation;

    #[test]
    fn the_secrets_of_all_kinds_of_administrators_are_protected() {
        let config = Config::from_pairs([
            (S3_ADMINS_KEY, "gandalf, elrond"),
            ("ozone.readonly.administrators", "galadriel"),
            ("ozone.administrators.groups", "wizards"),
        ]);
        let admins = Admins::from_config(&config.unwrap());
        for user in ["root", "elrond", "galadriel"] {
            assert!(admins.is_privileged(user, None), "{user}");
        }
        let account = |uid, group: &str| Caller {
            uid,
            groups: vec![group.to_owned()],
            ..Caller::anonymous()
        };
        assert!(admins.is_privileged("saruman", Some(&account(7, "wizards"))));
        assert!(admins.is_privileged("toor", Some(&account(0, "hobbits"))));
        assert!(!admins.is_privileged("bilbo", Some(&account(7, "hobbits"))));
        assert_eq!(
            LookupS3SecretRequest::default().access(),
            Access::AllSecrets
        );
    }
}
