//! The steps of `ozone user`, except the issue of certificates, which Recon's role excludes.

use ozone_client::accounts::certificates_by_user;
use ozone_proto::om::{SetUserRequest, UserSummary};

use super::replies::actions::{AddedUser, CreatedKey};
use super::replies::users::{UserInfo, Users};
use super::{ApiError, Call, Result, protection};

/// The OM looks up the account of each.
const LISTED_USERS: u32 = 100;

fn s3_volume(call: &Call) -> Result<&str> {
    let name = call.app.config.get_str("ozone.s3g.volume.name");
    name.map_err(ApiError::unavailable)
}

pub(super) async fn list(call: Call) -> Result<Users> {
    let certificates = certificates_by_user(protection::certificate_list(&call).await?);
    let client = call.client().await?;
    let objects = client.objects();
    let page = objects
        .accounts()
        .list_users(call.text("after"), LISTED_USERS, &certificates)
        .await?;
    let volume = s3_volume(&call)?;
    let info = |user: &UserSummary| UserInfo {
        name: user.name.clone(),
        is_disabled: user.row.disabled_ms != 0,
        is_administrator: user.administrator,
        bucket: (!user.row.bucket.is_empty()).then(|| format!("/{volume}/{}", user.row.bucket)),
        s3_keys: user.s3_keys,
        console_keys: user.console_keys,
        certificates: certificates.get(&user.name).copied().unwrap_or(0),
        space_quota: user.row.quota.and_then(|it| it.space),
        names_quota: user.row.quota.and_then(|it| it.names),
        space: user.used.map(|it| it.space),
        names: user.used.map(|it| it.names),
    };
    Ok(Users {
        users: page.users.iter().map(info).collect(),
        next: page
            .users
            .last()
            .filter(|_| page.more())
            .map(|it| it.name.clone()),
    })
}

pub(super) async fn add(call: &Call, name: &str, bucket: Option<&str>) -> Result<AddedUser> {
    call.visitor.check_administrator()?;
    let client = call.client().await?;
    let (objects, volume) = (client.objects(), s3_volume(call)?);
    let user = objects
        .accounts()
        .prepare_user(name, volume, bucket)
        .await?;
    let [s3, console] = objects.accounts().create_first_keys(&user).await?;
    objects.accounts().complete_user(&user).await?;
    Ok(AddedUser {
        bucket: format!("/{volume}/{}", user.row.bucket),
        s3_key: s3.map(CreatedKey::from),
        console_key: console.map(CreatedKey::from),
        has_account: user.uid.is_some(),
        needs_certificate: call.app.secure,
    })
}

pub(super) async fn change(
    call: &Call,
    user: String,
    disabled: Option<bool>,
    [max_space, max_names]: [Option<i64>; 2],
) -> Result<()> {
    // The OM cannot tell that an administrator has shown only an S3 key.
    call.visitor.check_administrator()?;
    let request = SetUserRequest {
        user,
        disabled,
        max_space,
        max_names,
        ..Default::default()
    };
    let client = call.client().await?;
    client.accounts().set_user(request).await?;
    Ok(())
}
