//! Refuses disabled users, and enforces the requests that are reserved to administrators or owners.
//! [`crate::access`] checks all others.

use ozone_model::KeyKind;
use ozone_proto::identity::SigningKey;
use ozone_proto::om::{OmRequest, Status};
use ozone_security::identity::SUPERUSER;
use prost::Message;

use crate::access::admins::ADMINS_KEY;
use crate::access::disabled;
use crate::access::rights::Access;
use crate::error::{OmError, Result, refuse};
use crate::ops;
use crate::ops::credentials::{accounts, s3_secret};
use crate::ops::operation::Kind;
use crate::replica::Replica;
use crate::request::call::Call;
use crate::state::{limits, namespace};

/// Refuses with `PERMISSION_DENIED` unless the request's user has the access that its verb demands.
pub(crate) async fn authorize(call: &Call<'_>, replica: &Replica) -> Result<()> {
    let request = call.request;
    let user = user_of(request);
    let context = request.context.as_ref();
    if user != SUPERUSER && !is_for_all_users(call) {
        Box::pin(check_enabled(user, replica)).await?;
        if let Some(uid) = context.and_then(|it| it.unnamed_uid) {
            Box::pin(accounts::check_unnamed(uid, replica)).await?;
        }
    }
    let groups = context.map_or(&[][..], |context| &context.groups);
    let access = ops::rights_of(call.body).access;
    let is_admin = async || {
        Ok::<_, OmError>(
            user == SUPERUSER || replica.administrators().await?.is_admin_with(user, groups),
        )
    };
    match access {
        Access::Right(_) => Ok(()),
        _ if context.is_some_and(|context| context.anonymous()) => {
            Err(crate::access::anonymous_refusal())
        }
        Access::Authenticated | Access::OwnCredentials => Ok(()),
        Access::Internal | Access::ByMessage => Err(internal_only()),
        _ if Box::pin(is_admin()).await? => Ok(()),
        Access::BucketOwner {
            volume,
            bucket,
            action,
        } => check_bucket_owner(user, (volume, bucket), action, replica).await,
        Access::VolumeOwner { volume, action } => {
            check_volume_owner(user, volume, action, replica).await
        }
        Access::SecretOwner(owner) => Box::pin(check_secret(user, owner, replica)).await,
        Access::Admin | Access::AllSecrets => {
            let message = format!("user '{user}' is not an administrator: see {ADMINS_KEY}");
            Err(OmError::refused(Status::PermissionDenied, message))
        }
    }
}

/// Refuses a request whose key was revoked. Returns the id of the key if its use should be recorded.
pub(crate) async fn check_key(call: &Call<'_>, replica: &Replica) -> Result<Option<String>> {
    let Some(encoded) = call
        .request
        .context
        .as_ref()
        .and_then(|it| it.signing_key.as_deref())
    else {
        return Ok(None);
    };
    let key =
        SigningKey::decode(encoded).map_err(|_| refuse::invalid("the signing key is malformed"))?;
    let now_ms = replica.clock.wall_ms().cast_signed();
    let due = replica.read_cached(move |rows| {
        Ok(s3_secret::check_signing_key(rows, &key, now_ms)?.then(|| key.access_id.clone()))
    });
    Ok(Box::pin(due)
        .await?
        .filter(|_| replica.records_identities()))
}

/// Refuses a disabled user with `PERMISSION_DENIED`.
pub(crate) async fn check_enabled(user: &str, replica: &Replica) -> Result<()> {
    let user = user.to_owned();
    replica
        .read_cached(move |rows| disabled::check(rows, &user))
        .await
}

/// Whether the request is the OM's own, or fills or flushes the caches that the users of a trusted mount share. Such a
/// mount stops a disabled user when it asks for that user's guards.
fn is_for_all_users(call: &Call<'_>) -> bool {
    let request = call.request;
    let Some(context) = &request.context else {
        return true;
    };
    (context.kernel_checked() || request.leader_context.is_some_and(|it| it.for_any_user()))
        && (call.verb.kind != Kind::Write || call.plan.effects.write_back)
}

pub(crate) fn user_of(request: &OmRequest) -> &str {
    let user = request.user_info.as_ref();
    user.map_or("", |user| user.user_name())
}

/// The refusal of a client's request for [`Access::Internal`].
pub(crate) fn internal_only() -> OmError {
    OmError::refused(
        Status::PermissionDenied,
        "this request type is internal to the OM",
    )
}

/// Refuses `user`, which is no cluster administrator, the keys of `owner` unless it may manage them.
async fn check_secret(user: &str, owner: &str, replica: &Replica) -> Result<()> {
    let admins = replica.administrators().await?;
    let message = if KeyKind::of(owner).is_some() {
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
        if !admins.is_privileged(&replica.person(owner).await?) {
            return Ok(());
        }
        format!(
            "'{owner}' is an administrator: to manage its keys, '{user}' must be in {ADMINS_KEY}"
        )
    };
    Err(OmError::refused(Status::PermissionDenied, message))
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
    fn a_lookup_of_a_secret_needs_the_right_to_all_secrets() {
        assert_eq!(
            LookupS3SecretRequest::default().rights().access,
            Access::AllSecrets
        );
    }
}
