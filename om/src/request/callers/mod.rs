//! Authentication of requests. The connection's certificate names the user, and the recorded identities supply the ids
//! and groups. Only a trusted connection may act for other users, as a gateway and a multi-user mount must: one with
//! their role or root's certificate, or any while security is off, which all come from this host.

mod directory;
mod mounts;
mod origin;

use ozone_common::caller::NOBODY;
use ozone_model::native_acl::{MISSING_RIGHT, UNMAPPED};
use ozone_proto::namespace::{Account, RequestFacts};
use ozone_proto::om::{CallContext, LeaderContext, OmRequest, Standing, Status};
use ozone_security::identity::{Role, SUPERUSER};
use prost::Message;

pub(crate) use self::directory::{Directory, Recorded};
pub(crate) use self::origin::INTERFACES;
use crate::access::identities::Person;
use crate::access::privileged_attributes;
use crate::error::{OmError, Result, refuse};
use crate::ops;
use crate::ops::credentials::users::ANONYMOUS;
use crate::request::peer::{Peer, Proof, Trust};

/// Checks the claimed user against the certificate, replaces the request's ids with verified ones, and records how rights
/// apply to it. Fails with `PERMISSION_DENIED` on a mismatch.
pub(crate) async fn authenticate(
    peer: &Peer,
    directory: &dyn Directory,
    request: &mut OmRequest,
) -> Result<()> {
    match peer.service().filter(|it| it.role == Role::Mount) {
        Some(host) => mounts::authenticate(peer, host, directory, request).await,
        None => {
            check_role(peer, request)?;
            settle_caller(peer, directory, request).await
        }
    }
}

async fn settle_caller(
    peer: &Peer,
    directory: &dyn Directory,
    request: &mut OmRequest,
) -> Result<()> {
    let is_relayed = request
        .user_info
        .as_ref()
        .is_some_and(|it| it.remote_address.is_some());
    identify(peer, directory, request).await?;
    settle_facts(peer, is_relayed, request);
    request.context.get_or_insert_default().subtree = None;
    origin::settle(peer, request)
}

/// Completes the facts for policies, or drops them if nothing reads them. `is_relayed`: the peer has named a client of its own.
fn settle_facts(peer: &Peer, is_relayed: bool, request: &mut OmRequest) {
    let are_needed = request
        .leader_context
        .is_some_and(|it| it.standing.is_some());
    let context = request.context.get_or_insert_default();
    let claimed = context.facts.take();
    if !are_needed {
        return;
    }
    let facts = match (peer.trust(), claimed) {
        (Trust::AnyUser, Some(claimed)) => RequestFacts::decode(claimed).ok(),
        (Trust::AnyUser, None) if is_relayed => None,
        _ => Some(RequestFacts::of_transport(peer.has_tls())),
    };
    if let (Some(mut facts), Some(body)) = (facts, &request.body) {
        ops::rights_of(body).facts.add_to(&mut facts);
        context.facts = Some(facts.to_bytes());
    }
}

/// Refuses a request that the role of a gateway or Recon excludes, in the name of any user.
fn check_role(peer: &Peer, request: &OmRequest) -> Result<()> {
    match (peer.service(), &request.body) {
        (Some(service), Some(body)) if !ops::rights_of(body).admits(service.role) => {
            Err(excluded(service.role))
        }
        // A gateway can obtain such a token for any user.
        (None, Some(body))
            if matches!(
                peer,
                Peer::Hadoop {
                    proof: Proof::Token(_),
                    ..
                }
            ) && !ops::rights_of(body).admits(Role::Gateway) =>
        {
            let message = "a delegation token does not allow this request: log in with Kerberos";
            Err(OmError::refused(Status::PermissionDenied, message))
        }
        _ => Ok(()),
    }
}

fn excluded(role: Role) -> OmError {
    let message = format!(
        "the role {role} may not make this request: use the certificate of a user or an administrator"
    );
    OmError::refused(Status::PermissionDenied, message)
}

async fn identify(peer: &Peer, directory: &dyn Directory, request: &mut OmRequest) -> Result<()> {
    // Only the leader may set these fields.
    request.leader_context = None;
    check_client(request)?;
    let trust = peer.trust();
    check_user(trust, request)?;
    let is_trusted = trust == Trust::AnyUser;
    let (context, claims) = (
        request.context.get_or_insert_default(),
        request.user_info.get_or_insert_default(),
    );
    context.attached_policies = None;
    if !is_trusted {
        context.signing_key = None;
        (
            context.kernel_checked,
            context.anonymous,
            context.session_policy,
        ) = (None, None, None);
        (context.s3_action, context.s3_versioned) = (None, None);
        claims.remote_address = None;
    }
    if context.anonymous() {
        claims.user_name = Some(ANONYMOUS.to_owned());
    }
    let is_gateway =
        claims.remote_address.is_some() || peer.service().is_some_and(|it| it.role != Role::Mount);
    context.unnamed_uid = None;
    // A mount asks for its guards without `kernel_checked`. Its write-back must not depend on the user database.
    if is_trusted
        && !is_gateway
        && !context.kernel_checked()
        && let Ok(uid) = claims.user_name().parse::<u32>()
        && context.uid == Some(uid)
    {
        // The kernel gives this uid the files of its user, so that user's restrictions must bind it too. It never becomes an
        // administrator: a container may have the uid of the OM's own account.
        let (admins, name) = (
            directory.administrators().await?,
            directory.name_of(uid).await?,
        );
        let person = match name {
            Some(name) => Some(directory.person(&name).await?),
            None => None,
        };
        match person.filter(|it| it.account.as_ref().is_some_and(|it| it.uid == uid)) {
            Some(it) if !admins.is_privileged(&it) => claims.user_name = Some(it.name),
            Some(it) if admins.is_admin_with(&it.name, &it.groups) => {}
            _ => context.unnamed_uid = Some(uid),
        }
    }
    let is_narrowed = context.anonymous() || context.session_policy.is_some();
    let checks_privileges = is_trusted && !context.unprivileged();
    let may_skip = checks_privileges && !is_narrowed;
    let user = claims.user_name();
    if may_skip && (context.kernel_checked() || !directory.enforces_acls() || user == SUPERUSER) {
        return Ok(());
    }
    let admins = directory.administrators().await?;
    if may_skip && admins.is_admin(user) {
        return Ok(());
    }
    let person = match context.anonymous() {
        true => Person::new(user, None),
        false => directory.person(user).await?,
    };
    let is_admin = admins.is_admin_with(user, &person.groups);
    let standing = match context.anonymous() {
        true => Standing::Anonymous,
        false => admins.standing_of(&person, directory.enforces_acls()),
    };
    person.check(standing)?;
    // A ticket, a certificate or an account may have the name of a role.
    if person.is_role && context.signing_key.is_none() {
        let message = format!(
            "'{user}' is a role, and has no{MISSING_RIGHT}the cluster without a key of an issuer: give the account another name"
        );
        return Err(OmError::refused(Status::PermissionDenied, message));
    }
    if standing != Standing::Exempt && !person.attached.policies.is_empty() {
        context.attached_policies = Some(person.attached.encode_to_vec().into());
    }
    context.groups = person.groups;
    match &person.account {
        Some(account) => set_ids(context, account),
        // An unknown administrator keeps the claimed ids, because administrators may assign any owner anyway.
        None if is_admin => {}
        None if standing == Standing::Exempt => set_unknown(context, NOBODY),
        None => set_unknown(context, UNMAPPED),
    }
    let is_checked = standing != Standing::Exempt || is_narrowed;
    let is_unprivileged = !is_admin && (!checks_privileges || standing != Standing::Exempt);
    request.leader_context = Some(LeaderContext {
        unprivileged_caller: is_unprivileged.then_some(true),
        standing: is_checked.then_some(standing.into()),
        confined: (is_checked && !is_trusted).then_some(true),
        ..Default::default()
    });
    match is_unprivileged {
        true => restrict(request),
        false => Ok(()),
    }
}

fn set_ids(context: &mut CallContext, account: &Account) {
    context.uid = Some(account.uid);
    context.gids = account.groups.iter().map(|it| it.gid).collect();
    // Keep the client's choice of primary group if the user is a member of it.
    if !context.gid.is_some_and(|gid| context.gids.contains(&gid)) {
        context.gid = Some(account.gid);
    }
}

fn set_unknown(context: &mut CallContext, id: u32) {
    (context.uid, context.gid, context.gids) = (Some(id), Some(id), vec![id]);
}

/// Refuses ids that the retry cache cannot store: a retry of such a call would be applied twice.
fn check_client(request: &OmRequest) -> Result<()> {
    let context = request.context.as_ref();
    // The retry cache drops a reply by raising its low-water mark above the call.
    if context.is_some_and(|context| context.call_id == Some(u64::MAX)) {
        return Err(refuse::invalid("the call id must be below 2^64-1"));
    }
    match context.and_then(|context| context.client_id.as_ref()) {
        Some(client) if client.len() != 16 => Err(refuse::invalid(format!(
            "the client id has {} bytes: expected 16",
            client.len()
        ))),
        _ => Ok(()),
    }
}

/// Refuses a request whose user name is missing or does not match the certificate.
fn check_user(trust: Trust<'_>, request: &OmRequest) -> Result<()> {
    let user = request.user_info.as_ref();
    let claimed = user.map_or("", |user| user.user_name());
    if claimed.is_empty() || claimed == ANONYMOUS {
        let message = "the request has no user name";
        return Err(OmError::refused(Status::PermissionDenied, message));
    }
    let caller = match trust {
        Trust::AnyUser => return Ok(()),
        Trust::Only(caller) => caller,
    };
    let uid = request.context.as_ref().and_then(|context| context.uid);
    if claimed == caller && uid != Some(0) {
        return Ok(());
    }
    let uid = uid.map_or_else(String::new, |uid| format!(" (uid {uid})"));
    Err(OmError::refused(
        Status::PermissionDenied,
        format!(
            "user {caller} may not act as user {claimed}{uid}: only {SUPERUSER} may act for other users"
        ),
    ))
}

/// Restricts the owners and modes that an unprivileged caller assigns to new objects.
fn restrict(request: &mut OmRequest) -> Result<()> {
    let context = request.context.as_ref();
    let user = request.user_info.as_ref();
    let user = user.map_or("", |user| user.user_name());
    match &mut request.body {
        Some(body) => ops::inputs(body).restrict(&privileged_attributes::Owner::of(user, context)),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests;
