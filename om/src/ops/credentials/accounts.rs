//! The record of the uids that have an account (docs/operations/users.md).
//!
//! A directory service may report an outage as a missing account. The record tells such a uid from one that never had an
//! account. It is replicated, because an OM may restart or take over during the outage. The user database bounds its size.

use ozone_model::native_acl::MISSING_RIGHT;
use ozone_om_schema::AccountKey;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{SetUserRequest, Status};

use crate::error::{OmError, Result};
use crate::leader::Leader;
use crate::ops::identity::current_person;
use crate::ops::operation::Proposer;
use crate::replica::Replica;
use crate::state::apply::Apply;
use crate::state::message::internal_request;
use crate::store::layout_version::Feature;
use crate::tables;

async fn is_recorded(uid: u32, replica: &Replica) -> Result<bool> {
    Ok(replica.recorded_name(uid).await?.is_some())
}

/// Records the account of `user`, if it has one.
pub(crate) async fn record(user: &str, leader: &Leader, proposer: &dyn Proposer) -> Result<()> {
    if !leader.common_layout().has(Feature::RecordedAccounts)
        || leader.administrators().await?.is_admin(user)
    {
        return Ok(());
    }
    let Some(account) = current_person(user, leader, proposer).await?.account else {
        return Ok(());
    };
    if is_recorded(account.uid, leader).await? {
        return Ok(());
    }
    let body = Body::SetUser(SetUserRequest {
        user: user.to_owned(),
        uid: Some(account.uid),
        ..Default::default()
    });
    proposer
        .propose_without_revocation(internal_request(body))
        .await
}

/// Adds the uid of the request to the record, or removes a uid that it enables.
pub(super) fn apply(request: &SetUserRequest, apply: &mut Apply<'_>) {
    if !apply.command.layout.has(Feature::RecordedAccounts) {
        return;
    }
    if let Some(uid) = request.uid {
        apply.put(tables::ACCOUNT, &AccountKey::new(uid), &request.user);
    } else if let (Some(false), Ok(uid)) = (request.disabled, request.user.parse()) {
        apply.delete(tables::ACCOUNT, &AccountKey::new(uid));
    }
}

/// Refuses a recorded uid that has no name now, because no rule for its user would bind it. A mount reports `EACCES`.
pub(crate) async fn check_unnamed(uid: u32, replica: &Replica) -> Result<()> {
    if !is_recorded(uid, replica).await? {
        return Ok(());
    }
    let message = format!(
        "uid {uid} has lost its account, and has no{MISSING_RIGHT}the cluster: check `getent passwd {uid}` on the host of the \
         mount, or run `ozone user enable {uid}` if the account was deleted"
    );
    Err(OmError::refused(Status::PermissionDenied, message))
}
