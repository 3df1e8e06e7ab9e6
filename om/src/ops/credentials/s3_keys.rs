//! CreateS3Key, ListS3Keys and DeleteS3Key: the further keys of a user, and the temporary ones that AssumeRole issues.
//! They are rows of the table of secrets. `metaTable` indexes the former by user, and the latter by their expiry.

use ozone_kv::{EncodeKey, Keys};
use ozone_model::KeyKind;
use ozone_proto::namespace::S3SecretRow;
use ozone_proto::om::{
    CreateS3KeyRequest, CreateS3KeyResponse, DeleteS3KeyRequest, DeleteS3KeyResponse,
    ListS3KeysRequest, ListS3KeysResponse, S3Key,
};
use ozone_tables::{AccessId, S3ExpiryKey, S3UserKey};

use super::s3_secret::{check_id, find, not_found, random_hex};
use crate::access::policy;
use crate::access::rights::Access;
use crate::error::{Result, refuse};
use crate::ops::operation::{
    Operation, Prepare, ReadOperation, Rights, RowBound, Services, Space, Targets, Verb,
    WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::namespace::ROW_VERSION;
use crate::state::target::Target;
use crate::store::rows::Rows;
use crate::tables;

/// Maximum number of further keys of one user.
const MAX_KEYS: usize = 100;
/// The lifetimes of a temporary key in seconds. AWS has the same maximum.
const LIFETIMES: std::ops::RangeInclusive<u32> = 1..=12 * 3600;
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
        (true, None) if request.document.is_none() => Ok(KeyKind::Console),
        (true, _) => Err(refuse::invalid(
            "a console key has no lifetime and no policy",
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
}

impl WriteOperation for CreateS3KeyRequest {
    fn validate(&self) -> Result<()> {
        if self
            .lifetime_seconds
            .is_some_and(|seconds| !LIFETIMES.contains(&seconds))
        {
            return Err(refuse::invalid(format!(
                "a temporary key lasts at most {} seconds",
                LIFETIMES.end()
            )));
        }
        check_id(&self.user)?;
        self.parent.as_deref().map_or(Ok(()), check_id)
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        let (rng, is_temporary) = (&*ctx.leader.rng, self.lifetime_seconds.is_some());
        let prefix = wanted_kind(self)?.prefix();
        let parse = |document: &String| policy::document::parse(document, None);
        self.policy = self.document.take().as_ref().map(parse).transpose()?;
        let mut secret = random_hex::<32>(rng);
        ctx.leader.encrypt_secret(&mut secret).await?;
        self.key = Some(S3Key {
            access_id: format!(
                "{prefix}{}",
                random_hex::<{ KeyKind::ID_BYTES }>(rng).to_uppercase()
            ),
            secret: Some(secret),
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
        key.expires_ms = self
            .lifetime_seconds
            .map(|seconds| key.created_ms().saturating_add(i64::from(seconds) * 1000));
        let id = AccessId::new(&key.access_id);
        match key.expires_ms {
            Some(expires_ms) => {
                remove_expired(apply)?;
                let index = S3ExpiryKey::new(expires_ms.cast_unsigned(), id.encode());
                apply.put(tables::S3_EXPIRY, &index, &id);
            }
            None if access_ids(apply, &self.user)?.len() >= MAX_KEYS => {
                return Err(refuse::invalid(format!(
                    "a user may have {MAX_KEYS} keys: delete one"
                )));
            }
            None => apply.put(
                tables::S3_USER,
                &S3UserKey::new(&self.user, &key.access_id),
                &id,
            ),
        }
        let row = S3SecretRow {
            version: ROW_VERSION,
            secret: key.secret().to_owned(),
            user: self.user.clone(),
            created_ms: key.created_ms(),
            expires_ms: key.expires_ms(),
            session_token: key.session_token().to_owned(),
            parent: self.parent().to_owned(),
            parent_secret: super::s3_secret::find(apply, self.parent())?
                .unwrap_or_default()
                .secret,
            policy: self.policy.clone(),
            signed_out: Vec::new(),
        };
        apply.put(tables::S3_SECRET, &id, &row);
        Ok(CreateS3KeyResponse { key })
    }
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
    Ok(find(rows, user)?.is_some() || !access_ids(rows, user)?.is_empty())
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
        for access_id in std::iter::once(self.user.clone()).chain(access_ids(rows, &self.user)?) {
            keys.extend(find(rows, &access_id)?.map(|row| S3Key {
                access_id,
                created_ms: Some(row.created_ms).filter(|ms| *ms != 0),
                ..Default::default()
            }));
        }
        Ok(ListS3KeysResponse { keys })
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
        if !find(apply, id)?
            .is_some_and(|row| row.user == self.user || (row.user.is_empty() && *id == self.user))
        {
            return Err(not_found(id));
        }
        apply.delete(tables::S3_SECRET, &AccessId::new(id));
        apply.delete(tables::S3_USER, &S3UserKey::new(&self.user, id));
        Ok(DeleteS3KeyResponse {})
    }
}
