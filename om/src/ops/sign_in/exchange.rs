//! SignIn: exchanges a token, or the code of a browser, for a temporary key.

use ozone_model::KeyKind;
use ozone_proto::namespace::{HeldRule, IssuerLink, S3SecretRow, UserRow};
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;
use ozone_proto::sign_in::sign_in_request::Proof;
use ozone_proto::sign_in::{
    AuthorizationCode, Issuer, IssuerRow, RecordSignInRequest, SignInRequest, SignInResponse,
};
use ozone_security::digest;
use ozone_security::oidc::calls;
use ozone_security::oidc::token::{self, TokenError};
use ozone_telemetry::audit::shortened;
use prost::Message;
use serde_json::Value;

use super::issuers::find;
use super::mapping::{self, Mapped};
use super::published;
use super::record::{denied, is_free, linked, subject_key, user_of};
use crate::access::rights::Access;
use crate::access::{disabled, identities, issuers, policy};
use crate::error::{OmError, Result, refuse};
use crate::ops::credentials::s3_secret::{self, random_hex};
use crate::ops::identity::check_unused;
use crate::ops::operation::{
    LeaderOperation, Operation, Rights, RowBound, Serve, Services, Targets, Verb,
};
use crate::ops::rights::check_access::revoke_all_guards;
use crate::state::limits;

/// The expiry of a key is rounded by at most so many seconds, and by a tenth of its lifetime.
const MAX_ROUNDING_SECONDS: u32 = 60;

/// A token that has passed all checks.
struct Verified {
    /// The name of its issuer.
    name: String,
    issuer: Issuer,
    claims: Value,
}

impl Verified {
    fn subject(&self) -> &str {
        self.claims["sub"].as_str().unwrap_or_default()
    }
}

fn invalid(reason: impl ToString) -> OmError {
    OmError::refused(Status::InvalidToken, reason.to_string())
}

async fn read_issuer(ctx: &Serve<'_>, name: &str) -> Result<IssuerRow> {
    let name = name.to_owned();
    ctx.leader.read(move |store| find(store, &name)).await
}

/// Calls the issuer only for a key that is not stored.
async fn verify(
    ctx: &Serve<'_>,
    token: &str,
    (name, row): (String, IssuerRow),
    audiences: &[String],
) -> Result<Verified> {
    let issuer = row.issuer.clone().unwrap_or_default();
    let check = |row: IssuerRow| {
        token::verify(
            token,
            &row.published.unwrap_or_default().keys,
            &issuer.url,
            audiences,
        )
    };
    let mut verdict = check(row);
    // An issuer may replace a key under the same id.
    if let Err(error @ (TokenError::UnknownKey(_) | TokenError::Signature)) = verdict.clone() {
        let failure = published::refresh(&name, ctx.leader, ctx.proposer).await?;
        verdict = check(read_issuer(ctx, &name).await?);
        if failure.is_some() && matches!(verdict, Err(TokenError::UnknownKey(_))) {
            let message = format!("issuer '{name}': {error}, and does not answer now");
            return Err(OmError::refused(Status::IssuerUnavailable, message));
        }
    }
    let claims = verdict.map_err(|error| invalid(format!("issuer '{name}': {error}")))?;
    Ok(Verified {
        name,
        issuer,
        claims,
    })
}

async fn verify_token(ctx: &Serve<'_>, token: &str) -> Result<Verified> {
    let url = token::claimed_issuer(token).map_err(invalid)?;
    let all = ctx.leader.read(issuers::all).await?;
    let found = all.into_iter().find_map(|(name, row)| {
        let audiences = row
            .issuer
            .as_ref()
            .filter(|it| it.url == url)?
            .audiences
            .clone();
        Some(((name, row), audiences))
    });
    let (issuer, audiences) = found.ok_or_else(|| {
        invalid(format!(
            "the token has the unknown issuer {:?}: see `ozone issuer list`",
            shortened(&url)
        ))
    })?;
    if audiences.is_empty() {
        return Err(invalid(format!(
            "the issuer '{}' has no audience for programs",
            issuer.0
        )));
    }
    verify(ctx, token, issuer, &audiences).await
}

async fn verify_code(ctx: &Serve<'_>, code: &AuthorizationCode) -> Result<Verified> {
    let (name, row) = (code.issuer.clone(), read_issuer(ctx, &code.issuer).await?);
    let mut issuer = row.issuer.clone().unwrap_or_default();
    if issuer.client_id.is_empty() {
        return Err(invalid(format!(
            "the issuer '{name}' has no client id for the console"
        )));
    }
    ctx.leader
        .secrets
        .decrypt(&mut issuer.client_secret)
        .await?;
    let endpoint = row.published.as_ref().map_or("", |it| &it.token_endpoint);
    let token = calls::redeem(&issuer, endpoint, code).await;
    let token = token.map_err(|error| {
        invalid(format!(
            "issuer '{name}' has not accepted the code: {error}"
        ))
    })?;
    let verified = verify(
        ctx,
        &token,
        (name, row),
        std::slice::from_ref(&issuer.client_id),
    )
    .await?;
    if !is_of_sign_in(&verified.claims, &code.nonce, &issuer.client_id) {
        return Err(invalid("the token belongs to another sign-in: try again"));
    }
    Ok(verified)
}

/// Whether the issuer has made an ID token for this flow of this client.
fn is_of_sign_in(claims: &Value, nonce: &str, client_id: &str) -> bool {
    claims["nonce"] == nonce && claims.get("azp").is_none_or(|it| *it == client_id)
}

impl Operation for SignInRequest {
    type Reply = SignInResponse;
    const VERB: Verb = Verb::leader(Access::AllSecrets, RowBound::Limited);

    fn rights(&self) -> Rights<'_> {
        Rights {
            // A gateway must not obtain a console key.
            services: match self.proof {
                Some(Proof::Code(_)) => Services::Recon,
                _ => Services::Gateway,
            },
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl LeaderOperation for SignInRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        limits::check_label(&self.role)?;
        let (verified, kind) = match &self.proof {
            Some(Proof::Token(token)) => (
                Box::pin(verify_token(ctx, token.trim())).await?,
                KeyKind::Temporary,
            ),
            Some(Proof::Code(code)) if self.role.is_empty() && self.document.is_none() => {
                (Box::pin(verify_code(ctx, code)).await?, KeyKind::Console)
            }
            _ => {
                return Err(refuse::invalid(
                    "a sign-in needs a token, or a code without a role and a policy",
                ));
            }
        };
        let own = ctx.leader.blocks.cluster_id();
        if !self.cluster.is_empty() && self.cluster != own {
            return Err(denied(format!(
                "the role belongs to the cluster {:?}: name this one in arn:aws:iam::{own}:role/ROLE",
                shortened(&self.cluster)
            )));
        }
        let issued = Box::pin(issue(self, &verified, kind, ctx)).await;
        issued.map_err(|error| match error.status() {
            Status::PermissionDenied => denied(format!(
                "subject {:?} of issuer '{}' is refused: {}",
                verified.subject(),
                verified.name,
                error.message()
            )),
            _ => error,
        })
    }
}

/// Returns the key without its secrets.
fn wanted_key(
    request: &SignInRequest,
    verified: &Verified,
    mapped: &Mapped,
    now_ms: u64,
) -> Result<S3SecretRow> {
    let (now, most) = (now_ms / 1000, verified.issuer.max_key_seconds);
    let step = u64::from((request.seconds.min(most) / 10).clamp(1, MAX_ROUNDING_SECONDS));
    let wanted = (now + 1 + u64::from(request.seconds)).next_multiple_of(step);
    let expires = wanted.min((now + u64::from(most)) / step * step);
    let parse = |document: &String| policy::document::parse(document, None);
    Ok(S3SecretRow {
        user: mapped.user.clone(),
        creator: format!("{} at {}", verified.subject(), verified.name),
        expires_ms: (expires * 1000).cast_signed(),
        policy: request.document.as_ref().map(parse).transpose()?,
        rules: mapped.admitting.clone(),
        subject: subject_key(&verified.issuer.url, verified.subject())
            .digest
            .into(),
        token_users: mapped.token_users.clone(),
        ..Default::default()
    })
}

/// Equal requests share a key until their rounded expiry changes, so a client that asks in a loop fills neither the log
/// nor the table. `ended_ms` keeps it apart from the keys that ended when the user was disabled.
fn access_id(kind: KeyKind, key: &S3SecretRow, ended_ms: i64) -> String {
    let hash = digest(&[&ended_ms.to_be_bytes()[..], &key.encode_to_vec()].concat());
    format!(
        "{}{}",
        kind.prefix(),
        hex::encode_upper(&hash[..KeyKind::ID_BYTES])
    )
}

async fn identify(verified: &Verified, role: &str, ctx: &Serve<'_>) -> Result<Mapped> {
    let mut rules = ctx.leader.read(issuers::rules).await?;
    rules.retain(|it| it.issuer == verified.name);
    let naming = (&*verified.name, &*verified.issuer.user_claim);
    let mut mapped = mapping::map(&verified.claims, naming, &rules, role).map_err(denied)?;
    let (url, subject) = (verified.issuer.url.clone(), verified.subject().to_owned());
    let known = ctx.leader.read(move |store| user_of(store, &url, &subject));
    match known.await? {
        Some(known) if mapped.is_claimed => mapped.user = known,
        None if !role.is_empty() && mapped.token_users.is_empty() => {
            if let Ok(name) = mapping::claimed_name(&verified.claims, naming) {
                match Box::pin(add_person(&name, verified, ctx)).await {
                    Ok(()) => {}
                    // The name is disabled or taken. The key then ends with that user.
                    Err(error) if error.status() == Status::PermissionDenied => {
                        mapped.token_users.push(name)
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        _ => {}
    }
    Ok(mapped)
}

/// Adds the user of a person that assumes a role, so that `ozone user disable` can end its keys, also after a rename.
async fn add_person(name: &str, verified: &Verified, ctx: &Serve<'_>) -> Result<()> {
    let record = RecordSignInRequest {
        user: name.to_owned(),
        link: Some(IssuerLink {
            url: verified.issuer.url.clone(),
            subject: verified.subject().to_owned(),
            ..Default::default()
        }),
        ..Default::default()
    };
    let own = record.clone();
    let check = ctx.leader.read(move |store| {
        let rows = store.view();
        disabled::check(&rows, &own.user).and_then(|()| linked(&rows, &own))
    });
    check.await?;
    check_new_user(name, ctx).await?;
    ctx.proposer
        .propose_checked(Body::RecordSignIn(record))
        .await?;
    Ok(())
}

/// Refuses a claimed name that has no user, but serves someone in another way.
async fn check_new_user(name: &str, ctx: &Serve<'_>) -> Result<()> {
    let is_new = || {
        let own = name.to_owned();
        ctx.leader.read(move |store| is_free(&store.view(), &own))
    };
    if !is_new().await? {
        return Ok(());
    }
    match check_unused(name, true, ctx.leader, ctx.proposer).await {
        // The traces may be those of a sign-in that has just overtaken this one.
        Err(error) if error.status() == Status::InvalidRequest => match is_new().await? {
            true => Err(denied(error.message())),
            false => Ok(()),
        },
        outcome => outcome,
    }
}

/// Refuses a token if several subjects would share claimed groups. `user` is the row as the token would leave it.
async fn check_unshared(
    verified: &Verified,
    mapped: &Mapped,
    user: UserRow,
    ctx: &Serve<'_>,
) -> Result<()> {
    let (name, brings_groups) = (mapped.user.clone(), !mapped.groups.is_empty());
    let (issuer, subject) = (verified.name.clone(), verified.subject().to_owned());
    let is_shared = ctx.leader.read(move |store| {
        let rows = store.view();
        if !brings_groups && issuers::claimed_groups(&rows, &user)?.is_empty() {
            return Ok(false);
        }
        // The subject whose claim has created the user needs no rule.
        let has_other_owner = issuers::all(&rows)?.into_iter().any(|(other, row)| {
            let url = row.issuer.unwrap_or_default().url;
            let mut owners = user
                .links
                .iter()
                .filter(|it| it.url == url && !it.subject.is_empty());
            owners.any(|it| other != issuer || it.subject != subject)
        });
        let rules = issuers::rules(&rows)?;
        Ok(has_other_owner
            || mapping::is_shared(&name, (issuer.as_str(), subject.as_str()), &rules))
    });
    match is_shared.await? {
        true => Err(denied(format!(
            "other subjects can act as '{}', and would get its groups: leave that user to one sub, see `ozone issuer list`",
            mapped.user
        ))),
        false => Ok(()),
    }
}

/// Returns the link that the token gives its user.
fn link_of(verified: &Verified, mapped: &Mapped, expires_ms: i64) -> Result<IssuerLink> {
    let issued = verified.claims["iat"].as_f64();
    let held = |&id: &u64| HeldRule { id, expires_ms };
    let mut link = IssuerLink {
        url: verified.issuer.url.clone(),
        rules: Vec::from_iter(mapped.groups.iter().map(held)),
        lapsed: mapped.undecided.clone(),
        issued: issued.ok_or_else(|| denied("its token lacks the claim iat"))? as u64,
        ..Default::default()
    };
    match mapped.is_claimed {
        true => link.subject = verified.subject().to_owned(),
        false => link.user_rule = mapped.admitting.first().copied().unwrap_or_default(),
    }
    Ok(link)
}

async fn issue(
    request: &SignInRequest,
    verified: &Verified,
    kind: KeyKind,
    ctx: &Serve<'_>,
) -> Result<SignInResponse> {
    let leader = ctx.leader;
    let mapped = identify(verified, &request.role, ctx).await?;
    let mut key = wanted_key(request, verified, &mapped, leader.clock.wall_ms())?;
    let mut record = RecordSignInRequest {
        user: mapped.user.clone(),
        link: request
            .role
            .is_empty()
            .then(|| link_of(verified, &mapped, key.expires_ms))
            .transpose()?,
        ..Default::default()
    };
    let (own, wanted) = (record.clone(), key.clone());
    let read = leader.read(move |store| {
        let rows = store.view();
        disabled::check(&rows, &own.user)?;
        let user = identities::user(&rows, &own.user)?;
        let mut ended_ms = user.as_ref().map_or(0, |it| it.ended_ms);
        for (name, row) in issuers::token_users(&rows, &wanted)? {
            disabled::check(&rows, &name)?;
            ended_ms = ended_ms.max(row.ended_ms);
        }
        Ok((user, linked(&rows, &own)?, ended_ms))
    });
    let (user, changed, ended_ms) = read.await?;
    let groups_of = |user: Option<&UserRow>| {
        let link = user?
            .links
            .iter()
            .find(|it| it.url == verified.issuer.url)?;
        Some((issuers::held_rules(link), link.lapsed.clone()))
    };
    let before = groups_of(user.as_ref()).unwrap_or_default();
    let after = groups_of(changed.as_ref()).unwrap_or_else(|| before.clone());
    let store = async |record: RecordSignInRequest| {
        ctx.proposer
            .propose_checked(Body::RecordSignIn(record))
            .await?;
        // Mounts know only the users that have existed before.
        if before != after && user.is_some() {
            revoke_all_guards(leader).await;
        }
        Ok::<_, OmError>(())
    };
    if mapped.is_claimed && !mapped.admitting.iter().any(|it| after.0.contains(it)) {
        // The user's other keys lose the groups too.
        if user.is_some() && changed.is_some() {
            store(record).await?;
        }
        return Err(denied(
            "no rule gives it a user or a group, by its newest token: see `ozone issuer map`",
        ));
    }
    if request.role.is_empty() {
        let row = changed.as_ref().or(user.as_ref()).cloned();
        Box::pin(check_unshared(
            verified,
            &mapped,
            row.unwrap_or_default(),
            ctx,
        ))
        .await?;
    }
    if mapped.is_claimed {
        Box::pin(check_new_user(&mapped.user, ctx)).await?;
    }
    let id = access_id(kind, &key, ended_ms);
    let stored = || {
        let id = id.clone();
        leader.read(move |store| s3_secret::find(store, &id))
    };
    if changed.is_some() || stored().await?.is_none() {
        if key.policy.is_some() && !leader.narrowed_keys.admit(&key.subject, leader.now()) {
            return Err(denied(
                "it has had too many keys with a policy in this hour: reuse them",
            ));
        }
        key.secret = random_hex::<32>(&*leader.rng);
        leader.encrypt_secret(&mut key.secret).await?;
        if kind == KeyKind::Temporary {
            key.session_token = random_hex::<32>(&*leader.rng);
        }
        (record.access_id, record.key) = (id.clone(), Some(Box::new(key)));
        store(record).await?;
    }
    let mut key = stored()
        .await?
        .ok_or_else(|| denied("its key was just deleted"))?;
    leader.secrets.decrypt(&mut key.secret).await?;
    Ok(SignInResponse {
        access_id: id,
        secret: key.secret,
        session_token: key.session_token,
        expires_ms: key.expires_ms,
        user: key.user,
        issuer: verified.name.clone(),
        subject: verified.subject().to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_id_token_needs_the_nonce_of_its_flow_and_no_other_authorized_party() {
        for (claims, is_accepted) in [
            (json!({ "nonce": "own" }), true),
            (json!({ "nonce": "own", "azp": "console" }), true),
            (json!({ "nonce": "other", "azp": "console" }), false),
            (json!({ "nonce": ["own"] }), false),
            (json!({ "azp": "console" }), false),
            (json!({ "nonce": "own", "azp": "other" }), false),
            (json!({ "nonce": "own", "azp": null }), false),
        ] {
            assert_eq!(
                is_of_sign_in(&claims, "own", "console"),
                is_accepted,
                "{claims}"
            );
        }
        assert!(!is_of_sign_in(&json!({}), "", "console"));
    }
}
