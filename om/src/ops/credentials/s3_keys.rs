//! CreateS3Key, ListS3Keys and DeleteS3Key: the further keys of a user, and the temporary ones that AssumeRole issues.
//! They are rows of the table of secrets. `metaTable` indexes the former by user, and the latter by their expiry.

use ozone_kv::{EncodeKey, Keys};
use ozone_model::KeyKind;
use ozone_om_schema::{AccessId, S3ExpiryKey, S3UserKey};
use ozone_proto::identity::SigningKey;
use ozone_proto::namespace::S3SecretRow;
use ozone_proto::om::{
    CreateS3KeyRequest, CreateS3KeyResponse, DeleteS3KeyRequest, DeleteS3KeyResponse,
    ListS3KeysRequest, ListS3KeysResponse, S3Key, Status,
};
use ozone_security::identity::SUPERUSER;
use prost::Message;

use super::s3_secret::{
    check_given_secret, check_id, check_may_have_keys, find, first_key, is_key_of, not_found,
    random_hex,
};
use crate::access::rights::Access;
use crate::access::{identities, policy};
use crate::error::{OmError, Result, refuse};
use crate::ops::operation::{
    Operation, Plan, Prepare, ReadOperation, Rights, RowBound, Services, Space, Targets, Verb,
    WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::limits;
use crate::state::namespace::ROW_VERSION;
use crate::state::target::Target;
use crate::store::layout_version::Feature;
use crate::store::rows::Rows;
use crate::tables;

/// Maximum number of further keys of one user.
const MAX_KEYS: usize = 100;
/// The lifetimes of a temporary key in seconds. AWS has the same maximum.
const LIFETIMES: std::ops::RangeInclusive<u32> = 1..=12 * 3600;
/// The lifetimes of a key without a session token in seconds: up to a century.
const VALIDITIES: std::ops::RangeInclusive<u64> = 1..=100 * 366 * 86_400;
/// Maximum number of keys in a list of those that a user has made for others.
const MAX_LISTED: usize = 500;
/// Expired keys that each new temporary key removes.
const EXPIRED_PER_KEY: usize = 8;

/// A client asks for a console key with the prefix as the access id.
fn wanted_kind(request: &CreateS3KeyRequest) -> Result<KeyKind> {
    let wanted = request.key.as_ref().map(|key| key.access_id.as_str());
    match (
        wanted == Some(KeyKind::Console.prefix()),
        request.lifetime_seconds,
    ) {
        (false, None) => Ok(KeyKind::Permanent),
        (false, Some(_)) => Ok(KeyKind::Temporary),
        (true, None)
            if request.document.is_none()
                && request.valid_seconds.is_none()
                && request.given_id.is_none() =>
        {
            Ok(KeyKind::Console)
        }
        (true, _) => Err(refuse::invalid(
            "a console key has no lifetime and no policy, and its id is generated",
        )),
    }
}

impl Operation for CreateS3KeyRequest {
    type Reply = CreateS3KeyResponse;
    const VERB: Verb = Verb::write(Access::ByMessage, RowBound::Limited, Space::Takes);

    fn rights(&self) -> Rights<'_> {
        // A gateway serves AssumeRole.
        let is_temporary = self.lifetime_seconds.is_some() && !self.parent().is_empty();
        Rights {
            access: Access::SecretOwner(&self.user),
            services: if is_temporary {
                Services::Both
            } else {
                Services::ByAccess
            },
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Secret(&self.user));
    }

    fn plan(&self) -> Plan {
        let mut plan = Self::VERB.plan();
        if self.has_details() {
            plan.since_layout = Feature::Identities.layout();
        }
        plan
    }
}

impl WriteOperation for CreateS3KeyRequest {
    fn validate(&self) -> Result<()> {
        if self
            .lifetime_seconds
            .is_some_and(|seconds| !LIFETIMES.contains(&seconds))
        {
            return Err(refuse::invalid(format!(
                "a temporary key lasts at least 1 and at most {} seconds",
                LIFETIMES.end()
            )));
        }
        if self
            .valid_seconds
            .is_some_and(|it| !VALIDITIES.contains(&it))
        {
            return Err(refuse::invalid("a key lasts from a second to a century"));
        }
        if self.lifetime_seconds.is_some() && self.has_details() {
            return Err(refuse::invalid(
                "a temporary key has no name, no given id and no other expiry",
            ));
        }
        if let Some(id) = &self.given_id {
            check_id(id)?;
            if KeyKind::of(id).is_some_and(|it| it != KeyKind::Permanent) {
                return Err(refuse::invalid(format!(
                    "{id} is the id of another kind of key: choose another"
                )));
            }
        }
        limits::check_label(self.name())?;
        check_id(&self.user)?;
        self.parent.as_deref().map_or(Ok(()), check_id)
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        let (rng, is_temporary) = (&*ctx.leader.rng, self.lifetime_seconds.is_some());
        let prefix = wanted_kind(self)?.prefix();
        let parse = |document: &String| policy::document::parse(document, None);
        self.policy = self.document.as_ref().map(parse).transpose()?;
        // A user could otherwise take the name of a future user, or the id of a key that is about to be imported.
        if self.given_id.is_some() && !ctx.is_admin().await? {
            let message = "only administrators may choose the id of a key";
            return Err(OmError::refused(Status::PermissionDenied, message));
        }
        self.given_secret
            .as_deref()
            .map_or(Ok(()), check_given_secret)?;
        let mut secret = self
            .given_secret
            .take()
            .unwrap_or_else(|| random_hex::<32>(rng));
        ctx.leader.encrypt_secret(&mut secret).await?;
        let earlier_creators = Box::pin(creators_behind(ctx)).await?;
        let generate = || {
            format!(
                "{prefix}{}",
                random_hex::<{ KeyKind::ID_BYTES }>(rng).to_uppercase()
            )
        };
        self.key = Some(S3Key {
            access_id: self.given_id.clone().unwrap_or_else(generate),
            secret: Some(secret),
            earlier_creators,
            session_token: is_temporary.then(|| random_hex::<32>(rng)),
            ..Default::default()
        });
        Ok(())
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let mut key = self
            .key
            .clone()
            .ok_or_else(|| refuse::invalid("the command contains no generated key"))?;
        key.created_ms = Some(apply.time_ms());
        let seconds = self.lifetime_seconds.map(u64::from).or(self.valid_seconds);
        key.expires_ms = seconds.map(|it| {
            key.created_ms()
                .saturating_add_unsigned(it.saturating_mul(1000))
        });
        let mut row = S3SecretRow {
            secret: key.secret().to_owned(),
            user: self.user.clone(),
            expires_ms: key.expires_ms(),
            session_token: key.session_token().to_owned(),
            parent: self.parent().to_owned(),
            parent_secret: find(apply, self.parent())?.unwrap_or_default().secret,
            policy: self.policy.clone(),
            ..Default::default()
        };
        if apply.command.layout.has(Feature::Identities) {
            row.creator.clone_from(&apply.command.caller.user);
            row.earlier_creators = std::mem::take(&mut key.earlier_creators);
            (row.name, row.scope) = (self.name().to_owned(), self.document().to_owned());
        }
        check_may_have_keys(apply, &self.user)?;
        match self.lifetime_seconds {
            Some(_) => store_temporary(apply, &key.access_id, row)?,
            None => store_lasting(apply, &key.access_id, row)?,
        }
        Ok(CreateS3KeyResponse { key })
    }
}

/// Returns the users that have made the key with which the request is signed. Each of them may be its sender.
async fn creators_behind(ctx: &Prepare<'_>) -> Result<Vec<String>> {
    let encoded = ctx
        .request
        .context
        .as_ref()
        .and_then(|it| it.signing_key.as_deref());
    let key = encoded.and_then(|it| SigningKey::decode(it).ok());
    let Some(SigningKey { access_id, .. }) = key.filter(|_| ctx.leader.records_identities()) else {
        return Ok(Vec::new());
    };
    let row = ctx.leader.read_cached(move |rows| find(rows, &access_id));
    let row = row.await?.unwrap_or_default();
    let mut creators = row.earlier_creators;
    if !["", SUPERUSER].contains(&&*row.creator) && !creators.contains(&row.creator) {
        creators.push(row.creator);
    }
    Ok(creators)
}

fn store(apply: &mut Apply<'_>, id: &AccessId, mut row: S3SecretRow) {
    (row.version, row.created_ms) = (ROW_VERSION, apply.time_ms());
    if apply.command.layout.has(Feature::Identities) {
        row.serial = apply.command.index;
    }
    apply.put(tables::S3_SECRET, id, &row);
}

/// Stores a key that is removed after its expiry.
pub(crate) fn store_temporary(
    apply: &mut Apply<'_>,
    access_id: &str,
    row: S3SecretRow,
) -> Result<()> {
    remove_expired(apply)?;
    let id = AccessId::new(access_id);
    let index = S3ExpiryKey::new(row.expires_ms.cast_unsigned(), id.encode());
    apply.put(tables::S3_EXPIRY, &index, &id);
    store(apply, &id, row);
    Ok(())
}

/// Stores a key that stays in the list of its user, also after an expiry.
fn store_lasting(apply: &mut Apply<'_>, access_id: &str, row: S3SecretRow) -> Result<()> {
    let is_first = access_id == row.user;
    if find(apply, access_id)?.is_some() || (!is_first && identities::is_taken(apply, access_id)?) {
        let message = format!("a key or a user named '{access_id}' already exists");
        return Err(OmError::refused(Status::S3SecretAlreadyExists, message));
    }
    let id = AccessId::new(access_id);
    if !is_first {
        if access_ids(apply, &row.user)?.len() >= MAX_KEYS {
            return Err(refuse::invalid(format!(
                "a user may have {MAX_KEYS} keys: delete one"
            )));
        }
        apply.put(tables::S3_USER, &S3UserKey::new(&row.user, access_id), &id);
    }
    store(apply, &id, row);
    Ok(())
}

fn delete(apply: &mut Apply<'_>, user: &str, id: &str) {
    apply.delete(tables::S3_SECRET, &AccessId::new(id));
    apply.delete(tables::S3_USER, &S3UserKey::new(user, id));
}

/// Deletes the keys in the list of `user`.
pub(crate) fn delete_all(apply: &mut Apply<'_>, user: &str) -> Result<()> {
    let first = first_key(apply, user)?.map(|_| user.to_owned());
    for id in first.into_iter().chain(access_ids(apply, user)?) {
        delete(apply, user, &id);
    }
    Ok(())
}

fn remove_expired(apply: &mut Apply<'_>) -> Result<()> {
    let now = apply.time_ms().cast_unsigned();
    let oldest = tables::S3_EXPIRY.scan(apply, &Keys::all(), EXPIRED_PER_KEY)?;
    for (index, access_id) in oldest
        .into_iter()
        .filter(|(index, _)| index.expires_ms < now)
    {
        apply.delete(tables::S3_EXPIRY, &index);
        apply.delete(tables::S3_SECRET, &access_id);
    }
    Ok(())
}

pub(super) fn access_ids(rows: &impl Rows, user: &str) -> Result<Vec<String>> {
    let found = tables::S3_USER.scan(rows, &S3UserKey::of_user(user), MAX_KEYS)?;
    Ok(found.iter().map(|(_, id)| id.to_string()).collect())
}

/// Returns whether the user has a permanent key.
pub(crate) fn has_key(rows: &impl Rows, user: &str) -> Result<bool> {
    Ok(first_key(rows, user)?.is_some() || !access_ids(rows, user)?.is_empty())
}

impl Operation for ListS3KeysRequest {
    type Reply = ListS3KeysResponse;
    const VERB: Verb = Verb::read(Access::ByMessage, RowBound::Limited);

    fn rights(&self) -> Rights<'_> {
        Rights {
            access: Access::SecretOwner(&self.user),
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Secret(&self.user));
    }
}

impl ReadOperation for ListS3KeysRequest {
    /// The first key is that of `getsecret`, whose access id is the user's name.
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        let mut keys = Vec::new();
        if self.made_for_others() {
            tables::S3_SECRET.for_each(rows, Keys::all(), |id, row| {
                let id = id.to_string();
                if (row.creator == self.user || row.earlier_creators.contains(&self.user))
                    && !is_key_of(&id, &row, &self.user)
                    && keys.len() < MAX_LISTED
                {
                    keys.push(describe(id, row));
                }
                Ok(())
            })?;
            return Ok(ListS3KeysResponse { keys });
        }
        keys.extend(first_key(rows, &self.user)?.map(|row| describe(self.user.clone(), row)));
        for id in access_ids(rows, &self.user)? {
            keys.extend(find(rows, &id)?.map(|row| describe(id, row)));
        }
        Ok(ListS3KeysResponse { keys })
    }
}

fn describe(access_id: String, row: S3SecretRow) -> S3Key {
    let (time, text) = (
        |ms: i64| (ms != 0).then_some(ms),
        |it: String| (!it.is_empty()).then_some(it),
    );
    let unknown_scope = row
        .policy
        .map(|_| "a policy whose text an earlier release has not kept".to_owned());
    S3Key {
        created_ms: time(row.created_ms),
        expires_ms: time(row.expires_ms),
        last_used_ms: time(row.last_used_ms),
        user: text(row.user).or_else(|| Some(access_id.clone())),
        name: text(row.name),
        creator: text(row.creator),
        earlier_creators: row.earlier_creators,
        scope: text(row.scope).or(unknown_scope),
        access_id,
        ..Default::default()
    }
}

impl Operation for DeleteS3KeyRequest {
    type Reply = DeleteS3KeyResponse;
    const VERB: Verb = Verb::write(Access::ByMessage, RowBound::Few, Space::Frees);

    fn rights(&self) -> Rights<'_> {
        Rights {
            access: Access::SecretOwner(&self.user),
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Secret(&self.user));
    }
}

impl WriteOperation for DeleteS3KeyRequest {
    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let id = &self.access_id;
        if !find(apply, id)?.is_some_and(|row| is_key_of(id, &row, &self.user)) {
            return Err(not_found(id));
        }
        delete(apply, &self.user, id);
        identities::mark_revoked(apply)?;
        Ok(DeleteS3KeyResponse {})
    }
}
