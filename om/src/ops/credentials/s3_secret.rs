//! S3 secrets, with which users sign requests. The leader generates a secret and encrypts it for the command, so that
//! all replicas agree.

use ozone_model::KeyKind;
use ozone_om_schema::AccessId;
use ozone_proto::identity::SigningKey;
use ozone_proto::namespace::{S3SecretRow, UserRow};
use ozone_proto::om::{
    GetS3SecretRequest, GetS3SecretResponse, LookupS3SecretRequest, LookupS3SecretResponse,
    RevokeS3SecretRequest, RevokeS3SecretResponse, S3Secret, SetS3SecretRequest,
    SetS3SecretResponse, Status,
};
use ozone_security::data_keys::is_encrypted;
use prost::Message;

use crate::access::identities;
use crate::access::issuers;
use crate::access::rights::Access;
use crate::error::{OmError, Result, refuse};
use crate::ops::operation::{
    Operation, Plan, Prepare, ReadOperation, Rights, RowBound, Services, Space, Targets, Verb,
    WriteOperation,
};
use crate::replica::Replica;
use crate::state::apply::Apply;
use crate::state::namespace::ROW_VERSION;
use crate::state::principal::Principal;
use crate::state::target::Target;
use crate::store::layout_version::Feature;
use crate::store::rows::Rows;
use crate::tables;

/// Minimum length of a secret in bytes.
const MIN_SECRET_LEN: usize = 8;
/// Maximum length of an access id or a secret in bytes.
const MAX_LEN: usize = 1024;
/// Pacing: the precision of the last use of a key, in milliseconds. Each record is a command.
const USE_PRECISION_MS: i64 = 3_600_000;

impl Operation for GetS3SecretRequest {
    type Reply = GetS3SecretResponse;
    const VERB: Verb = Verb::write(Access::ByMessage, RowBound::Few, Space::ByMessage);

    fn rights(&self) -> Rights<'_> {
        Rights {
            access: Access::SecretOwner(&self.kerberos_id),
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Secret(&self.kerberos_id));
    }

    fn plan(&self) -> Plan {
        Plan {
            space: Space::takes_if(self.create_if_not_exist()),
            ..Self::VERB.plan()
        }
    }
}

impl WriteOperation for GetS3SecretRequest {
    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        let secret = self.generated.insert(random_hex::<32>(&*ctx.leader.rng));
        ctx.leader.encrypt_secret(secret).await
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        get(self, ctx)
    }
}

impl Operation for SetS3SecretRequest {
    type Reply = SetS3SecretResponse;
    const VERB: Verb = Verb::write(Access::ByMessage, RowBound::Few, Space::Takes);

    fn rights(&self) -> Rights<'_> {
        Rights {
            access: Access::SecretOwner(&self.access_id),
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Secret(&self.access_id));
    }
}

impl WriteOperation for SetS3SecretRequest {
    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        check_given_secret(&self.secret_key)?;
        let id = self.access_id.clone();
        // The same secret keeps its ciphertext, and so its serial number, which gateways have cached.
        if let Some(S3SecretRow { secret, .. }) =
            ctx.leader.read_cached(move |rows| find(rows, &id)).await?
        {
            let mut clear = secret.clone();
            let is_known =
                is_encrypted(&secret) && ctx.leader.secrets.decrypt(&mut clear).await.is_ok();
            if is_known && clear == self.secret_key {
                self.secret_key = secret;
                return Ok(());
            }
        }
        ctx.leader.encrypt_secret(&mut self.secret_key).await
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        set(self, ctx)
    }
}

impl Operation for RevokeS3SecretRequest {
    type Reply = RevokeS3SecretResponse;
    const VERB: Verb = Verb::write(Access::ByMessage, RowBound::Few, Space::Frees);

    fn rights(&self) -> Rights<'_> {
        Rights {
            access: Access::SecretOwner(&self.kerberos_id),
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Secret(&self.kerberos_id));
    }
}

impl WriteOperation for RevokeS3SecretRequest {
    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        revoke(self, ctx)
    }
}

impl Operation for LookupS3SecretRequest {
    type Reply = LookupS3SecretResponse;
    const VERB: Verb = Verb {
        is_cancellable: true,
        ..Verb::read(Access::AllSecrets, RowBound::Few)
    };

    fn rights(&self) -> Rights<'_> {
        Rights {
            services: match KeyKind::of(&self.access_id) {
                Some(KeyKind::Console) => Services::Recon,
                _ => Services::ByAccess,
            },
            ..Self::VERB.rights()
        }
    }

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Secret(&self.access_id));
    }
}

impl ReadOperation for LookupS3SecretRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        lookup(self, rows)
    }

    async fn complete(
        &self,
        reply: &mut Self::Reply,
        replica: &Replica,
        _: Option<&Principal>,
    ) -> Result<()> {
        let mut parents = std::mem::take(&mut reply.parent_secrets);
        for secret in parents.iter_mut().chain(&mut reply.secret_key) {
            replica.secrets.decrypt(secret).await?;
        }
        reply.records_sign_outs = Some(replica.common_layout().has(Feature::SignOuts));
        // An expired key is unknown, unless it has a session token, for which the gateway reports the expiry.
        let has_expired = reply.session_token.is_none()
            && reply
                .expires_ms
                .is_some_and(|it| it.cast_unsigned() <= replica.clock.wall_ms());
        if has_expired || parents.first() != parents.last() {
            *reply = LookupS3SecretResponse::default();
        }
        Ok(())
    }
}

/// Returns `N` random bytes in hexadecimal.
pub(crate) fn random_hex<const N: usize>(rng: &dyn ozone_common::rng::Rng) -> String {
    let mut bytes = [0; N];
    rng.fill(&mut bytes);
    hex::encode(bytes)
}

/// Creates and returns a user's secret. An existing secret is never returned: that fails with
/// `S3_SECRET_ALREADY_EXISTS`.
pub fn get(request: &GetS3SecretRequest, apply: &mut Apply<'_>) -> Result<GetS3SecretResponse> {
    let id = &request.kerberos_id;
    check_id(id)?;
    if find(apply, id)?.is_some() {
        let message = format!("Secret for '{id}' already exists");
        return Err(OmError::refused(Status::S3SecretAlreadyExists, message));
    }
    if !request.create_if_not_exist() {
        return Err(not_found(id));
    }
    let secret = request.generated.clone();
    let secret =
        secret.ok_or_else(|| refuse::invalid("the command contains no generated secret"))?;
    store(apply, id, &secret)?;
    Ok(GetS3SecretResponse {
        s3_secret: S3Secret {
            kerberos_id: id.clone(),
            aws_secret: secret,
        },
    })
}

/// Sets or replaces a secret.
pub fn set(request: &SetS3SecretRequest, apply: &mut Apply<'_>) -> Result<SetS3SecretResponse> {
    check_id(&request.access_id)?;
    if !is_encrypted(&request.secret_key) {
        check_secret(&request.secret_key)?;
    }
    store(apply, &request.access_id, &request.secret_key)?;
    Ok(SetS3SecretResponse {
        access_id: request.access_id.clone(),
        secret_key: request.secret_key.clone(),
    })
}

/// Refuses a secret that a client has chosen.
pub(super) fn check_given_secret(secret: &str) -> Result<()> {
    check_secret(secret)?;
    match is_encrypted(secret) {
        true => Err(refuse::invalid("a secret cannot begin with a NUL")),
        false => Ok(()),
    }
}

fn check_secret(secret: &str) -> Result<()> {
    if secret.is_empty() {
        return Err(refuse::invalid("secretKey cannot be null or empty."));
    }
    if !(MIN_SECRET_LEN..=MAX_LEN).contains(&secret.len()) {
        let message = format!("Secret key length should be at least {MIN_SECRET_LEN} characters");
        return Err(refuse::invalid(message));
    }
    Ok(())
}

/// Deletes a secret. Fails with `S3_SECRET_NOT_FOUND`.
pub fn revoke(
    request: &RevokeS3SecretRequest,
    apply: &mut Apply<'_>,
) -> Result<RevokeS3SecretResponse> {
    let id = &request.kerberos_id;
    check_not_given(id, &find(apply, id)?.ok_or_else(|| not_found(id))?)?;
    apply.delete(tables::S3_SECRET, &AccessId::new(id));
    identities::mark_revoked(apply)?;
    Ok(RevokeS3SecretResponse {})
}

/// The secret of an access id, if it has one and its user is enabled.
pub fn lookup(request: &LookupS3SecretRequest, rows: &impl Rows) -> Result<LookupS3SecretResponse> {
    let row = match find(rows, &request.access_id)? {
        Some(row) if has_valid_parent(rows, &row)? => row,
        _ => return Ok(LookupS3SecretResponse::default()),
    };
    let user = if row.user.is_empty() {
        &request.access_id
    } else {
        &row.user
    };
    let owner = identities::user(rows, user)?.unwrap_or_default();
    if owner.disabled_ms != 0 || has_ended(&request.access_id, &row, &owner) {
        return Ok(LookupS3SecretResponse::default());
    }
    let signing_key = SigningKey {
        access_id: request.access_id.clone(),
        serial: row.serial,
        expires_ms: row.expires_ms,
    };
    let parent = find(rows, &row.parent)?;
    Ok(LookupS3SecretResponse {
        parent_secrets: parent
            .map(|it| vec![it.secret, row.parent_secret])
            .unwrap_or_default(),
        secret_key: Some(row.secret),
        signed_out: row.signed_out,
        records_sign_outs: None,
        signing_key: Some(signing_key.encode_to_vec().into()),
        user: Some(row.user).filter(|user| !user.is_empty()),
        expires_ms: Some(row.expires_ms).filter(|ms| *ms != 0),
        session_token: Some(row.session_token).filter(|token| !token.is_empty()),
        policy: row.policy.map(|policy| policy.encode_to_vec().into()),
    })
}

/// Whether the key belongs to a session. Such a key is in no list of its user.
pub(super) fn is_temporary(id: &str, key: &S3SecretRow) -> bool {
    !key.session_token.is_empty()
        || (key.expires_ms != 0 && KeyKind::of(id) == Some(KeyKind::Console))
}

/// A temporary key does not return with its disabled user, because it is in no list from which it could be deleted.
fn has_ended(id: &str, key: &S3SecretRow, owner: &UserRow) -> bool {
    is_temporary(id, key) && owner.ended_ms != 0 && key.created_ms <= owner.ended_ms
}

/// Refuses a key that was revoked after a gateway had cached it. Returns whether its use should be recorded.
pub(crate) fn check_signing_key(rows: &impl Rows, key: &SigningKey, now_ms: i64) -> Result<bool> {
    let id = &key.access_id;
    let is_valid = |row: &S3SecretRow| -> Result<bool> {
        let owner = is_temporary(id, row).then(|| identities::user(rows, &row.user));
        let owner = owner.transpose()?.flatten().unwrap_or_default();
        Ok(row.serial == key.serial && !has_ended(id, row, &owner) && has_valid_parent(rows, row)?)
    };
    match find(rows, id)? {
        Some(row) if is_valid(&row)? => {
            Ok(!is_temporary(id, &row)
                && now_ms.saturating_sub(row.last_used_ms) >= USE_PRECISION_MS)
        }
        // A transfer may outlast its key, whose row is then removed.
        None if key.expires_ms != 0 && key.expires_ms < now_ms => Ok(false),
        _ => {
            let message = format!("the key {id} was revoked, or has a new secret");
            Err(OmError::refused(Status::PermissionDenied, message))
        }
    }
}

/// A temporary key needs the key that has obtained it, with the same secret and user. Earlier releases issued keys of
/// `ann` to `ann@example.org`. The key of a token needs a rule that has admitted it instead.
fn has_valid_parent(rows: &impl Rows, key: &S3SecretRow) -> Result<bool> {
    if key.parent.is_empty() {
        return Ok(!issuers::has_ended(rows, key)?);
    }
    Ok(find(rows, &key.parent)?.is_some_and(|parent| {
        let user = if parent.user.is_empty() {
            &key.parent
        } else {
            &parent.user
        };
        // Ciphertexts are compared once they are decrypted.
        let is_undecided = is_encrypted(&parent.secret) || is_encrypted(&key.parent_secret);
        (is_undecided || parent.secret == key.parent_secret) && *user == key.user
    }))
}

pub(crate) fn find(rows: &impl Rows, id: &str) -> Result<Option<S3SecretRow>> {
    tables::S3_SECRET.get(rows, &AccessId::new(id))
}

pub(crate) fn is_key_of(id: &str, key: &S3SecretRow, user: &str) -> bool {
    key.user == user || (key.user.is_empty() && id == user)
}

/// Returns the key whose id is the name of its user.
pub(super) fn first_key(rows: &impl Rows, user: &str) -> Result<Option<S3SecretRow>> {
    Ok(find(rows, user)?.filter(|it| is_key_of(user, it, user)))
}

/// A given id may look like a user's name. That user must not reach the key of another.
fn check_not_given(id: &str, key: &S3SecretRow) -> Result<()> {
    match KeyKind::of(id).is_some() || is_key_of(id, key, id) {
        true => Ok(()),
        false => Err(refuse::invalid(format!(
            "'{id}' is a key, not a user: use `ozone s3 deletekey`"
        ))),
    }
}

/// Refuses a lasting key for a role or for a removed user.
pub(super) fn check_may_have_keys(rows: &impl Rows, user: &str) -> Result<()> {
    match identities::user(rows, user)? {
        Some(row) if row.is_role => Err(refuse::invalid(format!(
            "'{user}' is a role, which has only the keys that an issuer gives it"
        ))),
        Some(row) if row.is_removed => Err(refuse::invalid(format!(
            "'{user}' was removed: run `ozone user enable {user}` first"
        ))),
        _ => Ok(()),
    }
}

fn store(apply: &mut Apply<'_>, id: &str, secret: &str) -> Result<()> {
    check_may_have_keys(apply, id)?;
    let old = find(apply, id)?;
    old.iter().try_for_each(|it| check_not_given(id, it))?;
    let mut row = S3SecretRow {
        version: ROW_VERSION,
        secret: secret.to_owned(),
        // The secret may be the same as before.
        signed_out: old.iter().flat_map(|it| it.signed_out.clone()).collect(),
        ..Default::default()
    };
    if apply.command.layout.has(Feature::Identities) {
        match old {
            Some(old) if old.secret == secret && old.user.is_empty() => return Ok(()),
            Some(_) => identities::mark_revoked(apply)?,
            None => {}
        }
        (row.created_ms, row.serial) = (apply.time_ms(), apply.command.index);
        row.creator.clone_from(&apply.command.caller.user);
    }
    apply.put(tables::S3_SECRET, &AccessId::new(id), &row);
    Ok(())
}

pub(crate) fn check_id(id: &str) -> Result<()> {
    let fits = !id.is_empty() && id.len() <= MAX_LEN;
    if fits && !id.contains(|c: char| c.is_control() || c == '/' || c == ' ') {
        return Ok(());
    }
    Err(refuse::invalid(format!("{id:?} is not a valid access id")))
}

pub(crate) fn not_found(id: &str) -> OmError {
    OmError::refused(
        Status::S3SecretNotFound,
        format!("Secret for '{id}' doesn't exist"),
    )
}
