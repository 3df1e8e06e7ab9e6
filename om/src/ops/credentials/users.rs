//! SetUser and ListUsers: the record of a user (docs/design/security.md). A user needs no record to work.

use std::collections::BTreeSet;

use ozone_common::caller::NOBODY;
use ozone_kv::Keys;
use ozone_model::KeyKind;
use ozone_om_schema::UserKey;
use ozone_proto::namespace::UserRow;
use ozone_proto::om::{
    ListUsersRequest, ListUsersResponse, SetUserRequest, SetUserResponse, UserSummary,
};

use super::accounts;
use super::s3_keys::access_ids;
use super::s3_secret::{check_id, first_key, is_temporary};
use crate::access::admins::ADMINS_KEY;
use crate::access::rights::Access;
use crate::access::{identities, issuers};
use crate::error::{OmError, Result, refuse};
use crate::leader::Leader;
use crate::ops::admin::revocations;
use crate::ops::operation::{
    Operation, Plan, Prepare, Proposer, ReadOperation, RowBound, Services, Space, Targets, Verb,
    WriteOperation,
};
use crate::ops::rights::check_access::revoke_all_guards;
use crate::ops::{identity, quota};
use crate::replica::Replica;
use crate::state::apply::Apply;
use crate::state::limits;
use crate::state::namespace::ROW_VERSION;
use crate::state::principal::Principal;
use crate::state::target::Target;
use crate::state::usage;
use crate::store::layout_version::Feature;
use crate::store::rows::Rows;
use crate::tables;

/// Maximum number of users in one reply.
const MAX_PAGE: usize = 1000;
/// The user of unsigned requests, in the log and as the owner of their keys. No user may have it.
pub(crate) const ANONYMOUS: &str = "(anonymous)";

/// `noun` is `user`, `role` or `group`.
pub(crate) fn check_name(noun: &str, name: &str) -> Result<()> {
    limits::check_label(name)?;
    if check_id(name).is_err() || KeyKind::of(name).is_some() || name == "*" {
        return Err(refuse::invalid(format!(
            "{name:?} is not a {noun} name: expected a name without spaces and slashes, no pattern, and no id of a key"
        )));
    }
    Ok(())
}

/// Refuses a name under which callers without a name own their files: a new holder of it would get those.
pub(crate) fn check_unreserved(noun: &str, name: &str) -> Result<()> {
    let owner = match name.parse::<u32>() {
        Ok(_) => "an id without an account",
        Err(_) if name == ANONYMOUS => "unsigned requests",
        Err(_) => return Ok(()),
    };
    Err(refuse::invalid(format!(
        "{name:?} is no name of a new {noun}, because it stands for {owner}: choose another name"
    )))
}

/// Like [`check_unreserved`], but admits a user that was added earlier.
async fn check_may_add(user: &str, leader: &Leader) -> Result<()> {
    let Err(refusal) = check_unreserved("user", user) else {
        return Ok(());
    };
    let name = user.to_owned();
    let row = leader.read(move |store| identities::user(store, &name));
    match row.await?.is_some_and(|it| it.added_ms != 0) {
        true => Ok(()),
        false => Err(refusal),
    }
}

/// Refuses to disable or remove a user that would keep its rights. Returns the uid of its account.
pub(crate) async fn check_may_disable(
    user: &str,
    leader: &Leader,
    proposer: &dyn Proposer,
) -> Result<Option<u32>> {
    let person = match identity::renewed_person(user, leader, proposer).await {
        // Access must be revocable while the hosts differ.
        Err(OmError::UserDatabase(_)) => leader.person(user).await?,
        person => person?,
    };
    // The groups of its tokens end with the same command.
    let name = user.to_owned();
    let row = leader.read(move |store| identities::user(store, &name));
    let mut groups = row.await?.unwrap_or_default().groups;
    groups.extend(
        person
            .account
            .iter()
            .flat_map(|it| &it.groups)
            .map(|it| it.name.clone()),
    );
    let uid = person.account.map(|it| it.uid);
    if uid.is_some_and(|it| [0, NOBODY].contains(&it)) {
        return Err(refuse::invalid(format!(
            "mounts act as '{user}' for all their users: delete its keys and revoke its certificates instead"
        )));
    }
    // SCM would still obey a disabled administrator.
    if leader.administrators().await?.is_admin_with(user, &groups) {
        return Err(refuse::invalid(format!(
            "'{user}' is an administrator: first remove it from {ADMINS_KEY} and {ADMINS_KEY}.groups. The user \
             that runs the OM always stays one"
        )));
    }
    Ok(uid)
}

impl Operation for SetUserRequest {
    type Reply = SetUserResponse;
    const VERB: Verb = Verb {
        services: Services::Recon,
        ..Verb::write(Access::Admin, RowBound::Limited, Space::ByMessage)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Secret(&self.user));
    }

    fn plan(&self) -> Plan {
        Plan {
            // The user that fills the disk can still be disabled or limited.
            space: Space::takes_if(
                self.disabled.is_none() && self.max_space.or(self.max_names).is_none(),
            ),
            audit_name: self.disabled.map(|disabled| {
                if disabled {
                    "DISABLE_USER"
                } else {
                    "ENABLE_USER"
                }
            }),
            ..Self::VERB.plan()
        }
    }
}

impl WriteOperation for SetUserRequest {
    fn validate(&self) -> Result<()> {
        check_name("user", &self.user)?;
        limits::check_label(self.bucket())
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        // A uid without an account can be disabled, enabled and limited. A request without a change is the trial of an addition.
        let restricts = self.disabled.is_some() || self.max_space.or(self.max_names).is_some();
        if self.bucket.is_some() || !restricts {
            Box::pin(check_may_add(&self.user, ctx.leader)).await?;
        }
        Box::pin(quota::user::prepare(self, ctx)).await?;
        self.uid = None;
        if self.disabled() {
            self.uid = Box::pin(check_may_disable(&self.user, ctx.leader, ctx.proposer)).await?;
        } else {
            Box::pin(identity::renewed_person(
                &self.user,
                ctx.leader,
                ctx.proposer,
            ))
            .await?;
        }
        Ok(())
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let (key, now) = (UserKey::new(&self.user), apply.time_ms().max(1));
        let empty = UserRow {
            version: ROW_VERSION,
            ..Default::default()
        };
        let mut row = tables::USER
            .get(apply, &key)?
            .unwrap_or_else(|| empty.clone());
        let was_disabled = row.disabled_ms != 0;
        match self.disabled {
            Some(true) if row.disabled_ms == 0 => row.disabled_ms = now,
            Some(false) => row.disabled_ms = 0,
            _ => {}
        }
        if self.disabled() && !was_disabled {
            revocations::queue_block_tokens(apply, &self.user);
        }
        if self.disabled.is_some() && apply.command.layout.has(Feature::Identities) {
            if self.disabled() {
                row.ended_ms = now;
                issuers::lapse(&mut row, i64::MAX);
                identities::mark_revoked(apply)?;
            } else {
                row.is_removed = false;
                // The return of a disabled user during an outage must not make it a stranger.
                row.account.take_if(|it| it.is_lost && !was_disabled);
                identities::mark_changed(apply)?;
            }
        }
        if let Some(bucket) = &self.bucket {
            row.bucket.clone_from(bucket);
            if row.added_ms == 0 {
                row.added_ms = now;
            }
        }
        quota::user::apply(self, apply, &mut row)?;
        accounts::apply(self, apply);
        match row == empty {
            true => apply.delete(tables::USER, &key),
            false => apply.put(tables::USER, &key, &row),
        }
        Ok(SetUserResponse {})
    }

    async fn finish(
        &self,
        reply: Option<&Self::Reply>,
        _client: &[u8],
        leader: &Leader,
    ) -> Result<()> {
        // A mount then asks for the user's guards again, and the OM refuses.
        if reply.is_some() && self.disabled() {
            revoke_all_guards(leader).await;
        }
        Ok(())
    }
}

impl Operation for ListUsersRequest {
    type Reply = ListUsersResponse;
    const VERB: Verb = Verb {
        services: Services::Recon,
        ..Verb::read(Access::Admin, RowBound::Limited)
    };

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl ReadOperation for ListUsersRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        let limit = match self.limit() {
            0 => MAX_PAGE,
            limit => MAX_PAGE.min(limit as usize),
        };
        let mut names = BTreeSet::new();
        let mut add = |name: String| {
            if name.as_str() > self.start() {
                names.insert(name);
            }
            if names.len() > limit + 1 {
                names.pop_last();
            }
        };
        for name in &self.include {
            limits::check_label(name)?;
            add(name.clone());
        }
        if !self.only_included() {
            let recorded = Keys::<UserKey>::all().after_name(self.start().as_bytes());
            tables::USER.for_each(rows, recorded, |key, row| {
                // Each account that makes a request gets a row.
                let is_bare = row.account.as_ref().is_some_and(|it| !it.is_lost)
                    && UserRow {
                        version: 0,
                        account: None,
                        ..row.clone()
                    } == UserRow::default();
                if !is_bare && !row.is_removed {
                    add(key.name());
                }
                Ok(())
            })?;
            // No table has the keys in the order of their users' names.
            tables::S3_SECRET.for_each(rows, Keys::all(), |id, row| {
                let id = id.to_string();
                if !is_temporary(&id, &row) {
                    add(if row.user.is_empty() { id } else { row.user });
                }
                Ok(())
            })?;
        }
        let more = Some(names.len() > limit);
        let users = names
            .into_iter()
            .take(limit)
            .map(|name| summary(rows, name));
        Ok(ListUsersResponse {
            users: users.collect::<Result<_>>()?,
            more,
        })
    }

    async fn complete(
        &self,
        reply: &mut Self::Reply,
        replica: &Replica,
        _: Option<&Principal>,
    ) -> Result<()> {
        let admins = replica.administrators().await?;
        for user in &mut reply.users {
            let person = replica.person(&user.name).await?;
            user.administrator = admins.is_admin_with(&user.name, &person.groups);
            (user.uid, user.groups) = (person.account.map(|it| it.uid), person.groups);
        }
        Ok(())
    }
}

fn summary(rows: &impl Rows, name: String) -> Result<UserSummary> {
    let mut user = UserSummary {
        row: tables::USER
            .get(rows, &UserKey::new(&name))?
            .unwrap_or_default(),
        s3_keys: u32::from(first_key(rows, &name)?.is_some()),
        name,
        ..Default::default()
    };
    if user.row.quota.is_some() {
        let buckets = usage::users::charged(rows, &user.row)?;
        user.used = Some(usage::users::used(rows, &buckets)?);
        // They would make a page too large.
        user.row.charged_buckets.clear();
    }
    for id in access_ids(rows, &user.name)? {
        match KeyKind::of(&id) {
            Some(KeyKind::Console) => user.console_keys += 1,
            _ => user.s3_keys += 1,
        }
    }
    Ok(user)
}

#[cfg(test)]
mod tests {
    use ozone_kv::EncodeKey;
    use ozone_proto::namespace::S3SecretRow;
    use prost::Message;

    use super::*;
    use crate::store::memory_rows::MemoryRows;

    #[test]
    fn pages_merge_the_users_with_records_keys_and_certificates() {
        let mut rows = MemoryRows::default();
        for (id, user, expires_ms) in [("ann", "", 0), ("K1", "ann-x", 0), ("K2", "gone", 1)] {
            let row = S3SecretRow {
                user: user.to_owned(),
                expires_ms,
                session_token: if expires_ms == 0 { "" } else { "token" }.to_owned(),
                ..Default::default()
            };
            rows.0
                .insert((tables::S3_SECRET.name(), id.into()), row.encode_to_vec());
        }
        for name in ["ann", "cy"] {
            rows.0.insert(
                (tables::USER.name(), UserKey::new(name).encode()),
                Vec::new(),
            );
        }
        for (start, expected, more) in
            [("", ["ann", "ann-x"], true), ("ann-x", ["bo", "cy"], false)]
        {
            let request = ListUsersRequest {
                start: Some(start.to_owned()),
                limit: Some(2),
                include: vec!["bo".to_owned()],
                ..Default::default()
            };
            let page = request.read(&rows).unwrap();
            assert_eq!(page.more(), more);
            assert_eq!(
                Vec::from_iter(page.users.into_iter().map(|it| it.name)),
                expected
            );
        }
    }
}
