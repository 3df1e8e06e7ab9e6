//! ManageKeys and StoreNamedKey: the named keys of encryption at rest. None is ever removed or replaced.

use ozone_kv::Keys;
use ozone_proto::encryption::manage_keys_request::Change;
use ozone_proto::encryption::{
    ManageKeysRequest, ManageKeysResponse, StoreNamedKeyRequest, StoreNamedKeyResponse, WrappingKey,
};
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;
use ozone_tables::NamedKeyId;

use crate::access::rights::Access;
use crate::error::{OmError, Result, refuse};
use crate::leader::Leader;
use crate::ops::operation::{
    LeaderOperation, Operation, Proposer, RowBound, Serve, Space, Visitor, WriteOperation,
};
use crate::replica::keyring::MAX_KEYS;
use crate::state::apply::Apply;
use crate::state::encryption::key_id;
use crate::tables;

const MAX_NAME: usize = 128;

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
        .propose_checked(Body::StoreNamedKey(StoreNamedKeyRequest { key }))
        .await
        .map(drop)
}

impl Operation for ManageKeysRequest {
    type Reply = ManageKeysResponse;

    fn access(&self) -> Access<'_> {
        Access::Admin
    }

    fn targets(&self, _visit: Visitor<'_>) {}

    fn row_bound(&self) -> RowBound {
        RowBound::Limited
    }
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

    fn access(&self) -> Access<'_> {
        Access::Internal
    }

    fn targets(&self, _visit: Visitor<'_>) {}

    fn row_bound(&self) -> RowBound {
        RowBound::Limited
    }
}

impl WriteOperation for StoreNamedKeyRequest {
    fn space(&self) -> Space {
        Space::Frees
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let mut key = self.key.clone().ok_or_else(refuse::not_applicable)?;
        let id = NamedKeyId::new(key_id(&key.name));
        let old = tables::NAMED_KEY.get(apply, &id)?;
        if old.is_none() && tables::NAMED_KEY.scan(apply, &Keys::all(), MAX_KEYS)?.len() == MAX_KEYS
        {
            return Err(refuse::invalid(format!(
                "a cluster has at most {MAX_KEYS} encryption keys: use an existing one"
            )));
        }
        if old.is_none_or(|old| old.check == key.check) {
            key.wrapped_ms = apply.time_ms();
            apply.put(tables::NAMED_KEY, &id, &key);
        }
        Ok(StoreNamedKeyResponse {})
    }
}
