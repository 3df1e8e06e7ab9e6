//! Authentication of requests. The connection's certificate names the user, and the OM's user database supplies the
//! ids. Only root's certificate may act for other users, as a multi-user mount must.
//!
//! While security is off, connections have no certificate, come from this host, and are trusted.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::caller::{Caller, NOBODY, groups_of, user_id};
use ozone_common::clock::Clock;
use ozone_proto::om::{CallContext, LeaderContext, OmRequest, Status};
use ozone_security::identity::Subject;
use parking_lot::Mutex;

use crate::admins::Admins;
use crate::error::{OmError, Result, refuse};
use crate::operation::WriteOperation;
use crate::rights;

/// The user whose certificate may act for others.
pub(crate) const SUPERUSER: &str = "root";
/// How long a result of the user database is cached.
const CACHE_TTL: Duration = Duration::from_secs(60);
/// Maximum number of cached users.
const MAX_USERS: usize = 10_000;

/// Ids of a user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Ids {
    uid: u32,
    gid: u32,
    gids: Vec<u32>,
}

impl Ids {
    /// The ids of a user that the OM's machine does not know.
    fn unknown_user() -> Self {
        Self {
            uid: NOBODY,
            gid: NOBODY,
            gids: vec![NOBODY],
        }
    }
}

/// Authenticates callers, and caches their ids from the user database of the OM's host.
pub struct Callers {
    clock: Arc<dyn Clock>,
    users: Mutex<HashMap<String, (Duration, Option<Ids>)>>,
}

impl Callers {
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            users: Mutex::default(),
        }
    }

    /// Checks the claimed user against the certificate, and replaces the request's ids with verified ones. Fails with
    /// `PERMISSION_DENIED` on a mismatch.
    pub async fn authenticate(
        &self,
        caller: Option<&Subject>,
        admins: &Admins,
        request: &mut OmRequest,
    ) -> Result<()> {
        // Only the leader may set these fields.
        request.leader_context = None;
        check_client(request)?;
        check_user(caller, request)?;
        let Some(caller) = caller.filter(|caller| caller.id != SUPERUSER) else {
            return Ok(());
        };
        let context = request.context.get_or_insert_default();
        let ordinary = !admins.is_admin(&caller.id);
        let known = self.ids_of(&caller.id).await?;
        // An unknown administrator keeps the claimed ids, because administrators may assign any owner anyway.
        if let Some(ids) = known.or_else(|| ordinary.then(Ids::unknown_user)) {
            set_ids(context, ids);
        }
        if ordinary {
            request.leader_context = Some(LeaderContext {
                unprivileged_caller: Some(true),
                ..Default::default()
            });
            restrict(request)?;
        }
        Ok(())
    }

    /// Returns the ids of a user, or `None` if this host does not know the user.
    async fn ids_of(&self, user: &str) -> Result<Option<Ids>> {
        let now = self.clock.monotonic();
        if let Some((since, ids)) = self.users.lock().get(user)
            && now.saturating_sub(*since) < CACHE_TTL
        {
            return Ok(ids.clone());
        }
        let name = user.to_owned();
        let ids = ozone_kv::blocking(move || look_up(&name)).await;
        let ids = ids.map_err(|error| OmError::Start(error.to_string()))?;
        let mut users = self.users.lock();
        if users.len() >= MAX_USERS {
            users.clear();
        }
        users.insert(user.to_owned(), (now, ids.clone()));
        Ok(ids)
    }
}

/// Queries the system's user database. Blocks.
fn look_up(user: &str) -> Option<Ids> {
    // `user_id` would accept a numeric name as a uid without a lookup.
    let known = user.parse::<u32>().is_err() && user_id(user).is_some();
    known.then(|| {
        let caller = Caller::named(user);
        Ids {
            uid: caller.uid,
            gid: caller.gid,
            gids: groups_of(user, caller.gid),
        }
    })
}

fn set_ids(context: &mut CallContext, ids: Ids) {
    context.uid = Some(ids.uid);
    // Keep the client's choice of primary group if the user is a member of it.
    if !context.gid.is_some_and(|gid| ids.gids.contains(&gid)) {
        context.gid = Some(ids.gid);
    }
    context.gids = ids.gids;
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
fn check_user(caller: Option<&Subject>, request: &OmRequest) -> Result<()> {
    let user = request.user_info.as_ref();
    let claimed = user.map_or("", |user| user.user_name());
    if claimed.is_empty() {
        let message = "the request has no user name";
        return Err(OmError::refused(Status::PermissionDenied, message));
    }
    let Some(caller) = caller.filter(|caller| caller.id != SUPERUSER) else {
        return Ok(());
    };
    let uid = request.context.as_ref().and_then(|context| context.uid);
    if claimed == caller.id && uid != Some(0) {
        return Ok(());
    }
    let uid = uid.map_or_else(String::new, |uid| format!(" (uid {uid})"));
    Err(OmError::refused(
        Status::PermissionDenied,
        format!(
            "{caller} may not act as user {claimed}{uid}: only {SUPERUSER} may act for other users"
        ),
    ))
}

/// Restricts the owners and modes that an unprivileged caller assigns to new objects.
fn restrict(request: &mut OmRequest) -> Result<()> {
    let context = request.context.as_ref();
    let user = request.user_info.as_ref();
    let user = user.map_or("", |user| user.user_name());
    match &mut request.body {
        Some(body) => body.restrict(&rights::Owner::of(user, context)),
        None => Ok(()),
    }
}

#[cfg(test)]
#[path = "callers_test.rs"]
mod tests;
