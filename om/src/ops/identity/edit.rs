//! EditIdentity: adds and removes users, groups, roles and named policies, and changes members and attachments.

use ozone_common::names::validate_volume_name;
use ozone_om_schema::{GroupKey, PolicyKey};
use ozone_proto::identity::edit_identity_request::{Add, Attachment, Edit, Members, SetPolicy};
use ozone_proto::identity::holder::Kind;
use ozone_proto::identity::{
    AttachedPolicy, EditIdentityRequest, EditIdentityResponse, GroupRow, Holder, PolicyRow,
};
use ozone_proto::namespace::{IssuerLink, UserRow};

use super::sync::{agreed_group_id, current_person, renewed_person, undecided};
use crate::access::admins::ACL_KEY;
use crate::access::identities::{self, put_user};
use crate::access::issuers;
use crate::access::policy::document;
use crate::access::rights::Access;
use crate::error::{OmError, Result, refuse};
use crate::leader::Leader;
use crate::ops::admin::revocations;
use crate::ops::credentials::{s3_keys, users};
use crate::ops::operation::{
    Operation, Plan, Prepare, Proposer, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::ops::rights::check_access::revoke_all_guards;
use crate::state::apply::Apply;
use crate::state::limits;
use crate::state::namespace::ROW_VERSION;
use crate::state::target::Target;
use crate::store::layout_version::Feature;
use crate::tables;

/// Maximum number of users in one request, and of the groups that one user can be put in.
const MAX_MEMBERSHIPS: usize = 100;
/// Maximum number of policies of one holder.
const MAX_POLICIES: usize = 20;

impl Operation for EditIdentityRequest {
    type Reply = EditIdentityResponse;
    const VERB: Verb = Verb {
        since_layout: Feature::Identities.layout(),
        ..Verb::write(Access::Admin, RowBound::Limited, Space::ByMessage)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        match &self.edit {
            Some(
                Edit::Add(Add {
                    holder: Some(it), ..
                })
                | Edit::Remove(it),
            ) => {
                targets.add(Target::Identity(it.noun(), &it.name));
            }
            Some(Edit::Members(it)) => {
                targets.add(Target::Identity("group", &it.group));
                for user in it.users.iter().take(MAX_MEMBERSHIPS) {
                    targets.add(Target::Identity("user", user));
                }
            }
            Some(Edit::SetPolicy(SetPolicy { name, .. }) | Edit::RemovePolicy(name)) => {
                targets.add(Target::Identity("policy", name));
            }
            Some(Edit::Attachment(Attachment {
                policy,
                holder: Some(it),
                ..
            })) => {
                targets.add(Target::Identity("policy", policy));
                targets.add(Target::Identity(it.noun(), &it.name));
            }
            _ => {}
        }
    }

    fn plan(&self) -> Plan {
        let (name, adds) = match &self.edit {
            Some(Edit::Add(_)) | None => ("ADD_IDENTITY", true),
            Some(Edit::Remove(_)) => ("REMOVE_IDENTITY", false),
            Some(Edit::Members(it)) if it.remove => ("REMOVE_MEMBERS", false),
            Some(Edit::Members(_)) => ("ADD_MEMBERS", true),
            Some(Edit::SetPolicy(_)) => ("SET_POLICY", true),
            Some(Edit::RemovePolicy(_)) => ("REMOVE_POLICY", false),
            Some(Edit::Attachment(it)) if it.remove => ("DETACH_POLICY", false),
            Some(Edit::Attachment(_)) => ("ATTACH_POLICY", true),
        };
        Plan {
            // Access must be revocable on a full disk.
            space: Space::takes_if(adds),
            audit_name: Some(name),
            ..Self::VERB.plan()
        }
    }
}

impl WriteOperation for EditIdentityRequest {
    fn validate(&self) -> Result<()> {
        match &self.edit {
            Some(Edit::Add(Add {
                holder: Some(it), ..
            })) => {
                users::check_name(it.noun(), &it.name)?;
                users::check_unreserved(it.noun(), &it.name)?;
                // These would mean something else in an ACL, a policy or a list of administrators.
                if it.name.contains([':', ',', '*', '?']) {
                    return Err(refuse::invalid(format!(
                        "{:?} is no name of a {}: use none of : , * ?",
                        it.name,
                        it.noun()
                    )));
                }
                Ok(())
            }
            Some(Edit::Remove(it)) => users::check_name(it.noun(), &it.name),
            Some(Edit::Members(it)) if it.users.len() <= MAX_MEMBERSHIPS => {
                users::check_name("group", &it.group)?;
                it.users
                    .iter()
                    .try_for_each(|it| users::check_name("user", it))
            }
            Some(Edit::Members(_)) => Err(refuse::invalid(format!(
                "name at most {MAX_MEMBERSHIPS} users at once"
            ))),
            Some(Edit::SetPolicy(it)) => {
                validate_volume_name(&it.volume, false)
                    .map_err(|error| refuse::invalid(error.to_string()))?;
                check_policy_name(&it.name)
            }
            Some(Edit::RemovePolicy(name)) => check_policy_name(name),
            Some(Edit::Attachment(Attachment {
                policy,
                holder: Some(it),
                ..
            })) => check_policy_name(policy).and_then(|()| users::check_name(it.noun(), &it.name)),
            _ => Err(refuse::invalid("the request names no change")),
        }
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        let (leader, proposer) = (ctx.leader, ctx.proposer);
        match &mut self.edit {
            Some(Edit::Add(add)) => Box::pin(check_new(add, leader, proposer)).await?,
            Some(Edit::Remove(it)) if it.kind() != Kind::Group => {
                Box::pin(users::check_may_disable(&it.name, leader, proposer)).await?;
            }
            Some(Edit::Members(it)) => {
                // An account suffices to be known.
                for user in &it.users {
                    Box::pin(current_person(user, leader, proposer)).await?;
                }
            }
            Some(Edit::SetPolicy(it)) => {
                it.policy = Some(document::parse_named(&it.document)?);
                let new = AttachedPolicy {
                    name: it.name.clone(),
                    volume: it.volume.clone(),
                    policy: it.policy.clone(),
                };
                let check =
                    leader.read(move |store| identities::check_new_text(&store.view(), new));
                Box::pin(check).await?;
            }
            Some(Edit::Attachment(it)) if !it.remove => {
                Box::pin(check_binds(it, leader, proposer)).await?;
                if let Some(group) = it.holder.clone().filter(|it| it.kind() == Kind::Group) {
                    let policy = it.policy.clone();
                    let check = leader.read(move |store| {
                        identities::check_members(&store.view(), &group.name, policy)
                    });
                    Box::pin(check).await?;
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        match &self.edit {
            Some(Edit::Add(Add {
                holder: Some(it),
                of_hosts,
            })) => {
                add(apply, it, *of_hosts)?;
                return Ok(EditIdentityResponse {});
            }
            Some(Edit::Remove(it)) if it.kind() == Kind::Group => remove_group(apply, &it.name)?,
            Some(Edit::Remove(it)) => remove_user(apply, it)?,
            Some(Edit::Members(it)) => set_members(apply, it)?,
            Some(Edit::SetPolicy(it)) => set_policy(apply, it)?,
            Some(Edit::RemovePolicy(name)) => remove_policy(apply, name)?,
            Some(Edit::Attachment(Attachment {
                policy,
                holder: Some(it),
                remove,
            })) => attach(apply, policy, it, *remove)?,
            _ => return Err(refuse::invalid("the request names no change")),
        }
        // A new membership or attachment may bring a `Deny`.
        identities::mark_revoked(apply)?;
        Ok(EditIdentityResponse {})
    }

    async fn finish(
        &self,
        reply: Option<&Self::Reply>,
        _client: &[u8],
        leader: &Leader,
    ) -> Result<()> {
        if reply.is_some() && !matches!(self.edit, Some(Edit::Add(_))) {
            revoke_all_guards(leader).await;
        }
        Ok(())
    }
}

fn check_policy_name(name: &str) -> Result<()> {
    limits::check_label(name)?;
    if name.is_empty()
        || name.contains(|it: char| it.is_control() || it.is_whitespace() || it == '/')
    {
        return Err(refuse::invalid(format!(
            "{name:?} is no name of a policy: use no spaces and slashes"
        )));
    }
    Ok(())
}

/// Refuses a name for a new user or role that someone without a row has: an account, an administrator, or the holder of a
/// certificate or a ticket, by its traces. `is_claimed`: the name ends in that of an issuer, so grants to it are meant for it.
pub(crate) async fn check_unused(
    name: &str,
    is_claimed: bool,
    leader: &Leader,
    proposer: &dyn Proposer,
) -> Result<()> {
    let person = renewed_person(name, leader, proposer).await?;
    if person.account.is_some() || leader.administrators().await?.is_privileged(&person) {
        return Err(refuse::invalid(format!(
            "an account or an administrator named '{name}' already exists: choose another name"
        )));
    }
    let user = name.to_owned();
    let traces =
        leader.read(move |store| identities::find_traces(&store.view(), &user, !is_claimed));
    match traces.await? {
        Some(path) => Err(refuse::invalid(format!(
            "a user named '{name}' already exists, and has files or rights in {path}: choose another name"
        ))),
        None => Ok(()),
    }
}

async fn check_new(add: &Add, leader: &Leader, proposer: &dyn Proposer) -> Result<()> {
    let Some(Holder { name, kind }) = &add.holder else {
        return Ok(());
    };
    if *kind != i32::from(Kind::Group) {
        return check_unused(name, false, leader, proposer).await;
    }
    let gid = agreed_group_id(name, leader).await?.ok_or_else(|| {
        undecided(
            &format!("the group '{name}'"),
            &format!("getent group {name}"),
        )
    })?;
    let message = match (gid.is_some(), add.of_hosts) {
        (true, false) => format!(
            "a group '{name}' already exists on the hosts: choose another name, or use it with --of-hosts"
        ),
        (false, true) => format!(
            "the hosts have no group '{name}': check `getent group {name}`, or leave out --of-hosts"
        ),
        (false, false) if leader.administrators().await?.is_privileged_group(name) => {
            format!(
                "a group '{name}' already exists in a list of administrators: add a group first, and then list it"
            )
        }
        _ => return Ok(()),
    };
    Err(refuse::invalid(message))
}

/// Refuses an attachment that would not restrict as it says.
async fn check_binds(
    attachment: &Attachment,
    leader: &Leader,
    proposer: &dyn Proposer,
) -> Result<()> {
    if !leader.enforces_acls() {
        return Err(refuse::invalid(format!(
            "a policy would not be enforced: set {ACL_KEY} to true on the OMs"
        )));
    }
    let Some(holder) = &attachment.holder else {
        return Ok(());
    };
    let admins = leader.administrators().await?;
    let is_exempt = match holder.kind() {
        Kind::Group => admins.is_admin_with("", std::slice::from_ref(&holder.name)),
        _ => admins.is_admin_with(
            &holder.name,
            &current_person(&holder.name, leader, proposer).await?.groups,
        ),
    };
    match is_exempt {
        true => Err(refuse::invalid(format!(
            "a policy does not bind administrators such as the {holder}: give them keys with a policy"
        ))),
        false => Ok(()),
    }
}

fn unknown(noun: &str, name: &str) -> OmError {
    refuse::invalid(format!(
        "there is no {noun} '{name}': see `ozone {noun} list`"
    ))
}

fn group(apply: &Apply<'_>, name: &str) -> Result<GroupRow> {
    identities::group(apply, name)?.ok_or_else(|| unknown("group", name))
}

fn policy(apply: &Apply<'_>, name: &str) -> Result<PolicyRow> {
    identities::policy(apply, name)?.ok_or_else(|| unknown("policy", name))
}

/// Returns the row of a user or a role, which a user that has only keys lacks so far. Refuses a mistyped name.
fn user(apply: &Apply<'_>, name: &str) -> Result<UserRow> {
    match identities::user(apply, name)? {
        Some(row) if !row.is_removed => Ok(row),
        None if s3_keys::has_key(apply, name)? => Ok(UserRow {
            version: ROW_VERSION,
            ..Default::default()
        }),
        _ => Err(refuse::invalid(format!(
            "there is no user or role '{name}': see `ozone user list`, or run `ozone user add {name}`"
        ))),
    }
}

fn holder_row(apply: &Apply<'_>, holder: &Holder) -> Result<UserRow> {
    let row = user(apply, &holder.name)?;
    match row.is_role == (holder.kind() == Kind::Role) {
        true => Ok(row),
        false => Err(unknown(holder.noun(), &holder.name)),
    }
}

fn add(apply: &mut Apply<'_>, holder: &Holder, of_hosts: bool) -> Result<()> {
    let name = &holder.name;
    if holder.kind() != Kind::Group {
        let mut row = identities::add_user(apply, name)?;
        row.is_role = holder.kind() == Kind::Role;
        return put_user(apply, name, &row);
    }
    if identities::group(apply, name)?.is_some() {
        return Err(refuse::invalid(format!(
            "the group '{name}' already exists"
        )));
    }
    let row = GroupRow {
        version: ROW_VERSION,
        added_ms: apply.time_ms().max(1),
        of_hosts,
        ..Default::default()
    };
    apply.put(tables::GROUP, &GroupKey::new(name), &row);
    identities::mark_changed(apply)
}

fn count_member(apply: &mut Apply<'_>, name: &str, change: i32) -> Result<()> {
    let mut row = group(apply, name)?;
    row.members = row.members.saturating_add_signed(change);
    apply.put(tables::GROUP, &GroupKey::new(name), &row);
    Ok(())
}

fn count_attachment(apply: &mut Apply<'_>, name: &str, change: i32) -> Result<()> {
    let mut row = policy(apply, name)?;
    row.attachments = row.attachments.saturating_add_signed(change);
    apply.put(tables::POLICY, &PolicyKey::new(name), &row);
    Ok(())
}

fn remove_group(apply: &mut Apply<'_>, name: &str) -> Result<()> {
    let row = group(apply, name)?;
    issuers::check_unmapped(apply, name, true)?;
    if row.members > 0 {
        return Err(refuse::invalid(format!(
            "the group '{name}' has members: take them out with `ozone group leave`"
        )));
    }
    for policy in &row.policies {
        count_attachment(apply, policy, -1)?;
    }
    apply.delete(tables::GROUP, &GroupKey::new(name));
    Ok(())
}

/// The row stays: the name still owns data, and a certificate, a ticket or an account may still prove it.
fn remove_user(apply: &mut Apply<'_>, holder: &Holder) -> Result<()> {
    let (name, now) = (&holder.name, apply.time_ms().max(1));
    let old = match identities::user(apply, name)? {
        Some(row) if row.is_removed => return Ok(()),
        _ => holder_row(apply, holder)?,
    };
    issuers::check_unmapped(apply, name, false)?;
    for group in &old.groups {
        count_member(apply, group, -1)?;
    }
    for policy in &old.policies {
        count_attachment(apply, policy, -1)?;
    }
    s3_keys::delete_all(apply, name)?;
    if old.disabled_ms == 0 && !old.is_role {
        revocations::queue_block_tokens(apply, name);
    }
    let row = UserRow {
        version: ROW_VERSION,
        disabled_ms: now,
        ended_ms: now,
        is_removed: true,
        is_role: old.is_role,
        account: old.account,
        // An older token must stay outdated.
        links: Vec::from_iter(old.links.into_iter().map(|it| IssuerLink {
            rules: Vec::new(),
            lapsed: Vec::new(),
            ..it
        })),
        quota: old.quota,
        charged_buckets: old.charged_buckets,
        ..Default::default()
    };
    put_user(apply, name, &row)
}

fn set_members(apply: &mut Apply<'_>, members: &Members) -> Result<()> {
    let name = &members.group;
    if group(apply, name)?.of_hosts {
        return Err(refuse::invalid(format!(
            "the user database of the hosts decides about the members of '{name}': change it there, and run `ozone user sync`"
        )));
    }
    for member in &members.users {
        let mut row = user(apply, member)?;
        let was_claimed =
            members.remove && issuers::withdraw(apply, &mut row, name, apply.time_ms())?;
        match (members.remove, row.groups.contains(name)) {
            (false, true) => continue,
            (false, false) if row.groups.len() >= MAX_MEMBERSHIPS => {
                return Err(refuse::invalid(format!(
                    "'{member}' is in {MAX_MEMBERSHIPS} groups, which is the limit"
                )));
            }
            (false, false) => row.groups.push(name.clone()),
            (true, true) => row.groups.retain(|it| it != name),
            (true, false) if was_claimed => {
                put_user(apply, member, &row)?;
                continue;
            }
            (true, false) => {
                return Err(refuse::invalid(format!(
                    "'{member}' is not in the group '{name}': see `ozone group show {name}`"
                )));
            }
        }
        count_member(apply, name, if members.remove { -1 } else { 1 })?;
        put_user(apply, member, &row)?;
        if !members.remove {
            identities::check_policy_size(apply, &Holder::new(Kind::User, member))?;
        }
    }
    Ok(())
}

fn set_policy(apply: &mut Apply<'_>, new: &SetPolicy) -> Result<()> {
    let old = identities::policy(apply, &new.name)?;
    if new.must_be_new
        && old
            .as_ref()
            .is_some_and(|it| it.policy != new.policy || it.volume != new.volume)
    {
        return Err(refuse::invalid(format!(
            "another policy named '{}' already exists",
            new.name
        )));
    }
    identities::update_summary(apply, |row| row.policies += u32::from(old.is_none()))?;
    let row = PolicyRow {
        version: ROW_VERSION,
        volume: new.volume.clone(),
        document: new.document.clone(),
        policy: new.policy.clone(),
        attachments: old.map_or(0, |it| it.attachments),
    };
    apply.put(tables::POLICY, &PolicyKey::new(&new.name), &row);
    Ok(())
}

fn remove_policy(apply: &mut Apply<'_>, name: &str) -> Result<()> {
    if policy(apply, name)?.attachments > 0 {
        return Err(refuse::invalid(format!(
            "the policy '{name}' is attached: see `ozone policy list`, and run `ozone policy detach`"
        )));
    }
    apply.delete(tables::POLICY, &PolicyKey::new(name));
    identities::update_summary(apply, |row| row.policies = row.policies.saturating_sub(1))
}

fn attach(apply: &mut Apply<'_>, name: &str, holder: &Holder, remove: bool) -> Result<()> {
    let edit = |policies: &mut Vec<String>| match (remove, policies.iter().any(|it| it == name)) {
        (false, true) => Ok(0),
        (false, false) if policies.len() >= MAX_POLICIES => Err(refuse::invalid(format!(
            "the {holder} has {MAX_POLICIES} policies, which is the limit: merge some"
        ))),
        (false, false) => {
            policies.push(name.to_owned());
            Ok(1)
        }
        (true, true) => {
            policies.retain(|it| it != name);
            Ok(-1)
        }
        (true, false) => Err(refuse::invalid(format!(
            "the policy '{name}' is not attached to the {holder}: see `ozone policy list`"
        ))),
    };
    let change = if holder.kind() == Kind::Group {
        let mut row = group(apply, &holder.name)?;
        let change = edit(&mut row.policies)?;
        apply.put(tables::GROUP, &GroupKey::new(&holder.name), &row);
        change
    } else {
        let mut row = holder_row(apply, holder)?;
        let change = edit(&mut row.policies)?;
        put_user(apply, &holder.name, &row)?;
        change
    };
    count_attachment(apply, name, change)?;
    match remove {
        true => Ok(()),
        false => identities::check_policy_size(apply, holder),
    }
}
