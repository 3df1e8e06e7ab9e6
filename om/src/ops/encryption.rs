//! ManageKeys and StoreNamedKey: the named keys of encryption at rest. None is ever removed or replaced.

use ozone_kv::Keys;
use ozone_om_schema::NamedKeyId;
use ozone_proto::encryption::manage_keys_request::Change;
use ozone_proto::encryption::{
    KeyGrant, ManageKeysRequest, ManageKeysResponse, StoreNamedKeyRequest, StoreNamedKeyResponse,
    WrappingKey,
};
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;

use crate::access::admins::ACL_KEY;
use crate::access::rights::Access;
use crate::error::{OmError, Result, refuse};
use crate::leader::Leader;
use crate::ops::operation::{
    LeaderOperation, Operation, Proposer, RowBound, Serve, Space, Targets, Verb, WriteOperation,
};
use crate::replica::keyring::MAX_KEYS;
use crate::state::apply::Apply;
use crate::state::encryption::key_id;
use crate::state::limits;
use crate::state::principal::Principal;
use crate::tables;

const MAX_NAME: usize = 128;
/// Maximum number of users and groups of one key.
const MAX_USERS: usize = 100;

/// Refuses a caller that may not choose the key. The refusal does not tell whether the key exists.
pub(crate) async fn check_user(
    name: &str,
    principal: Option<&Principal>,
    leader: &Leader,
) -> Result<()> {
    let is_open = name == leader.keyring.name_or_default("");
    let Some(Principal { identity, .. }) = principal.filter(|it| it.is_bound_by_acls() && !is_open)
    else {
        return Ok(());
    };
    let id = key_id(name);
    let key = leader
        .read_cached(move |rows| tables::NAMED_KEY.get(rows, &NamedKeyId::new(id)))
        .await?;
    let names_caller = |entry: &String| match entry.strip_prefix('@') {
        Some(group) => identity.groups.iter().any(|it| it == group),
        None => entry == "*" || *entry == identity.user,
    };
    if key.is_some_and(|key| key.users.iter().any(names_caller)) {
        return Ok(());
    }
    check_name(name)?;
    let user = &identity.user;
    let message = format!(
        "user {user} may not use the encryption key {name}: ask for `ozone admin encryption grant {name} {user}`"
    );
    Err(OmError::refused(Status::PermissionDenied, message))
}

fn apply_grant(grant: &KeyGrant, apply: &mut Apply<'_>) -> Result<()> {
    let KeyGrant { name, user, revoke } = grant;
    let id = NamedKeyId::new(key_id(name));
    let mut key = tables::NAMED_KEY.get(apply, &id)?.ok_or_else(|| {
        let message =
            format!("the encryption key {name} does not exist: see `ozone admin encryption list`");
        OmError::refused(Status::BucketEncryptionKeyNotFound, message)
    })?;
    key.users.retain(|it| it != user);
    key.users.extend((!revoke).then(|| user.clone()));
    if key.users.len() > MAX_USERS {
        return Err(refuse::invalid(format!(
            "an encryption key has at most {MAX_USERS} users: use groups"
        )));
    }
    apply.put(tables::NAMED_KEY, &id, &key);
    Ok(())
}

/// Returns a key. Creates the default key, and any key that the KMS has, at its first use.
pub(crate) async fn provide(
    name: &str,
    leader: &Leader,
    proposer: &dyn Proposer,
) -> Result<WrappingKey> {
    if let Some(key) = leader.find_key(key_id(name)).await? {
        return Ok(key);
    }
    check_name(name)?;
    if !leader.keyring.creates_on_demand(name) {
        let message = format!(
            "the encryption key {name} does not exist: run `ozone admin encryption create {name}`"
        );
        return Err(OmError::refused(
            Status::BucketEncryptionKeyNotFound,
            message,
        ));
    }
    Box::pin(create(name, leader, proposer)).await
}

fn check_name(name: &str) -> Result<()> {
    let is_allowed = |it: char| it.is_ascii_alphanumeric() || "-_.".contains(it);
    if name.len() <= MAX_NAME
        && name.starts_with(char::is_alphanumeric)
        && name.chars().all(is_allowed)
    {
        return Ok(());
    }
    let message = format!(
        "the name of an encryption key has up to {MAX_NAME} letters and digits, and after the first also `-_.`"
    );
    Err(OmError::refused(
        Status::BucketEncryptionKeyNotFound,
        message,
    ))
}

/// Returns the key that has the name afterwards, which may be an earlier one.
async fn create(name: &str, leader: &Leader, proposer: &dyn Proposer) -> Result<WrappingKey> {
    let mut bytes = [0; 32];
    leader.rng.fill(&mut bytes);
    store(
        name,
        WrappingKey::new(key_id(name), bytes),
        leader,
        proposer,
    )
    .await?;
    leader.wrapping_key(key_id(name)).await
}

async fn store(
    name: &str,
    key: WrappingKey,
    leader: &Leader,
    proposer: &dyn Proposer,
) -> Result<()> {
    let key = Some(leader.wrap_key(name, key).await?);
    proposer
        .propose_checked(Body::StoreNamedKey(StoreNamedKeyRequest {
            key,
            grant: None,
        }))
        .await
        .map(drop)
}

impl Operation for ManageKeysRequest {
    type Reply = ManageKeysResponse;
    const VERB: Verb = Verb::leader(Access::Admin, RowBound::Limited);

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl LeaderOperation for ManageKeysRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        let leader = ctx.leader;
        match &self.change {
            Some(Change::Create(name)) => {
                check_name(name)?;
                Box::pin(create(name, leader, ctx.proposer)).await?;
            }
            Some(Change::Rewrap(name)) => {
                let key = leader.wrapping_key(key_id(name)).await?;
                Box::pin(store(name, key, leader, ctx.proposer)).await?;
            }
            Some(Change::RenewMasterKey(_)) => Box::pin(leader.renew_master_key()).await?,
            Some(Change::Grant(grant)) => {
                check_name(&grant.name)?;
                limits::check_label(&grant.user)?;
                if grant.name == leader.keyring.name_or_default("") || !leader.enforces_acls() {
                    return Err(refuse::invalid(format!(
                        "all users may choose the default key, and without {ACL_KEY}=true any key"
                    )));
                }
                let store = StoreNamedKeyRequest {
                    key: None,
                    grant: Some(grant.clone()),
                };
                ctx.proposer
                    .propose_checked(Body::StoreNamedKey(store))
                    .await?;
            }
            None => {}
        }
        let rows = leader.named_keys().await?;
        Ok(ManageKeysResponse {
            keys: rows.iter().map(|row| leader.keyring.status(row)).collect(),
        })
    }
}

impl Operation for StoreNamedKeyRequest {
    type Reply = StoreNamedKeyResponse;
    const VERB: Verb = Verb::write(Access::Internal, RowBound::Limited, Space::Frees);

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl WriteOperation for StoreNamedKeyRequest {
    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        if let Some(grant) = &self.grant {
            return apply_grant(grant, apply).map(|()| StoreNamedKeyResponse {});
        }
        let mut key = self.key.clone().ok_or_else(refuse::not_applicable)?;
        let id = NamedKeyId::new(key_id(&key.name));
        let old = tables::NAMED_KEY.get(apply, &id)?;
        if old.is_none() && tables::NAMED_KEY.scan(apply, &Keys::all(), MAX_KEYS)?.len() == MAX_KEYS
        {
            return Err(refuse::invalid(format!(
                "a cluster has at most {MAX_KEYS} encryption keys: use an existing one"
            )));
        }
        if old.as_ref().is_none_or(|old| old.check == key.check) {
            key.users = old.map(|old| old.users).unwrap_or_default();
            key.wrapped_ms = apply.time_ms();
            apply.put(tables::NAMED_KEY, &id, &key);
        }
        Ok(StoreNamedKeyResponse {})
    }
}
