//! GetDelegationToken, VerifyDelegationToken, RenewDelegationToken and CancelDelegationToken
//! (docs/operations/security.md).
//!
//! A job authenticates with a certificate that names a token, or with the token's password. The token's row decides
//! whether that is still valid.

use ozone_kv::Keys;
use ozone_om_schema::TokenKey;
use ozone_proto::namespace::{
    CancelDelegationTokenRequest, DelegationToken, DelegationTokenResponse,
    GetDelegationTokenRequest, RenewDelegationTokenRequest, VerifyDelegationTokenRequest,
};
use ozone_proto::om::{OmRequest, Status};
use ozone_security::delegation::{Identifier, has_password};
use prost::Message;

use crate::access::rights::Access;
use crate::error::{OmError, Result, refuse};
use crate::leader::Leader;
use crate::ops::operation::{
    LeaderOperation, Operation, Prepare, RowBound, Serve, Services, Space, Targets, Verb,
    WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::limits;
use crate::store::rows::Rows;
use crate::tables;

/// Ended tokens that each new token removes.
const ENDED_PER_TOKEN: usize = 8;
/// The random bits of an id, below the hour of its creation. SCM signs any id for its caller, so a thief of short-lived
/// credentials must not guess one.
const RANDOM_BITS: u32 = 43;
const HOUR_MS: u64 = 3_600_000;
const PASSWORD_BYTES: usize = 32;

fn refused(message: String) -> OmError {
    OmError::refused(Status::PermissionDenied, message)
}

/// Returns a token that is neither cancelled nor expired.
fn find(rows: &impl Rows, id: u64, now_ms: i64) -> Result<DelegationToken> {
    let found = tables::TOKEN.get(rows, &TokenKey::new(id))?;
    found.filter(|token| now_ms < token.expires_ms).ok_or_else(|| {
        refused(format!(
            "delegation token {id} has expired or was cancelled: get a new one with `ozone sh token get`"
        ))
    })
}

/// Refuses with `PERMISSION_DENIED` unless the token is valid now.
pub(crate) async fn look_up(leader: &Leader, id: u64) -> Result<DelegationToken> {
    let now_ms = leader.clock.wall_ms().cast_signed();
    let read = || leader.read_cached(move |rows| find(rows, id, now_ms));
    if let Ok(token) = read().await {
        return Ok(token);
    }
    // A newer leader may have issued or renewed it.
    leader.tenure.read_barrier().await?;
    read().await
}

/// Returns the valid token that an identifier in Hadoop's format names. The caller must check the password.
pub(crate) async fn identify(leader: &Leader, identifier: &[u8]) -> Result<DelegationToken> {
    let identifier = Identifier::decode(identifier).map_err(|_| forged())?;
    let token = look_up(leader, identifier.id()).await?;
    identifier
        .matches(&token)
        .then_some(token)
        .ok_or_else(forged)
}

fn forged() -> OmError {
    refused("this cluster has not issued the delegation token: get a new one".to_owned())
}

/// Refuses a request that comes with an invalid token, or that would obtain credentials which
/// outlast the token.
pub(crate) async fn admit(
    leader: &Leader,
    (user, id): (&str, u64),
    request: &OmRequest,
) -> Result<()> {
    let access = request
        .body
        .as_ref()
        .map(|body| crate::ops::rights_of(body).access);
    if let Some(Access::OwnCredentials | Access::SecretOwner(_) | Access::AllSecrets) = access {
        let message = "Delegation tokens and S3 secrets are issued and renewed only with kerberos or a client \
                       certificate, not with a delegation token: unset HADOOP_TOKEN_FILE_LOCATION";
        return Err(refused(message.to_owned()));
    }
    if look_up(leader, id).await?.owner != user {
        return Err(refused(format!(
            "delegation token {id} is not that of {user}"
        )));
    }
    Ok(())
}

fn store(apply: &mut Apply<'_>, mut token: DelegationToken) -> DelegationToken {
    token.expires_ms = apply
        .time_ms()
        .saturating_add(token.renewal_ms)
        .min(token.max_ms);
    apply.put(tables::TOKEN, &TokenKey::new(token.id), &token);
    token
}

/// A renewer or an administrator needs only the id of a token, and must not learn its password.
fn without_password(mut token: DelegationToken) -> DelegationTokenResponse {
    token.password.clear();
    DelegationTokenResponse { token: Some(token) }
}

macro_rules! token_operations {
    ($($request:ty => $verb:expr),*) => {$(
        impl Operation for $request {
            type Reply = DelegationTokenResponse;
            const VERB: Verb = Verb {
                services: Services::Gateway,
                ..$verb
            };

            fn targets(&self, _targets: &mut Targets<'_>) {}
        }
    )*};
}

token_operations!(
    GetDelegationTokenRequest => Verb::write(Access::OwnCredentials, RowBound::Limited, Space::Takes),
    RenewDelegationTokenRequest => Verb::write(Access::OwnCredentials, RowBound::Limited, Space::Frees),
    CancelDelegationTokenRequest => Verb::write(Access::Authenticated, RowBound::Limited, Space::Frees),
    VerifyDelegationTokenRequest => Verb::leader(Access::Authenticated, RowBound::Limited)
);

impl LeaderOperation for VerifyDelegationTokenRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        let token = identify(ctx.leader, &self.identifier).await?;
        if !has_password(&token, &self.password) {
            return Err(forged());
        }
        Ok(without_password(token))
    }
}

impl WriteOperation for GetDelegationTokenRequest {
    fn validate(&self) -> Result<()> {
        limits::check_label(&self.renewer)
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        let periods = ctx.leader.token_periods;
        (self.renewal_ms, self.lifetime_ms) = (periods.renewal_ms, periods.lifetime_ms);
        let hour = ctx.leader.clock.wall_ms() / HOUR_MS;
        self.id = hour << RANDOM_BITS | ctx.leader.rng.u64() >> (u64::BITS - RANDOM_BITS);
        self.password.clear();
        if self.with_password {
            let mut password = vec![0; PASSWORD_BYTES];
            ctx.leader.rng.fill(&mut password);
            self.password = password.into();
        }
        Ok(())
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        for (key, token) in tables::TOKEN.scan(apply, &Keys::all(), ENDED_PER_TOKEN)? {
            if token.max_ms <= apply.time_ms() {
                apply.delete(tables::TOKEN, &key);
            }
        }
        if tables::TOKEN.contains(apply, &TokenKey::new(self.id))? {
            return Err(refuse::invalid(
                "the new token's id is taken: repeat the command",
            ));
        }
        let owner = apply.command.caller.user.clone();
        let renewer = Some(&self.renewer).filter(|name| self.with_password || !name.is_empty());
        let token = DelegationToken {
            id: self.id,
            renewer: renewer.unwrap_or(&owner).clone(),
            owner,
            issued_ms: apply.time_ms(),
            max_ms: apply.time_ms().saturating_add(self.lifetime_ms),
            renewal_ms: self.renewal_ms,
            expires_ms: 0,
            password: self.password.clone(),
        };
        Ok(DelegationTokenResponse {
            token: Some(store(apply, token)),
        })
    }
}

impl WriteOperation for RenewDelegationTokenRequest {
    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let token = find(apply, self.id, apply.time_ms())?;
        let user = &apply.command.caller.user;
        if *user != token.renewer {
            let (id, renewer) = (self.id, &token.renewer);
            return Err(refused(format!(
                "{user} tries to renew token {id} with non-matching renewer {renewer}"
            )));
        }
        Ok(without_password(store(apply, token)))
    }
}

impl WriteOperation for CancelDelegationTokenRequest {
    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let token = find(apply, self.id, apply.time_ms())?;
        let caller = &apply.command.caller;
        if caller.ordinary && caller.user != token.owner && caller.user != token.renewer {
            let (user, id) = (&caller.user, self.id);
            return Err(refused(format!(
                "{user} is not authorized to cancel token {id}: only its owner, its renewer and administrators are"
            )));
        }
        apply.delete(tables::TOKEN, &TokenKey::new(self.id));
        Ok(without_password(token))
    }
}
