//! The rows of users, roles, groups and named policies, and their sum for one user (docs/design/security.md).

use std::collections::BTreeSet;

use ozone_kv::Keys;
use ozone_model::native_acl::MISSING_RIGHT;
use ozone_om_schema::{AccessId, GroupKey, IdentitiesKey, OwnerKey, PolicyKey, S3UserKey, UserKey};
use ozone_proto::identity::holder::Kind;
use ozone_proto::identity::{
    AttachedPolicies, AttachedPolicy, GroupRow, Holder, IdentitiesRow, PolicyRow,
};
use ozone_proto::namespace::{Account, AclEntry, AclType, InodeRow, UserRow};
use ozone_proto::om::{Standing, Status};
use prost::Message;

use crate::error::{OmError, Result, refuse};
use crate::state::apply::Apply;
use crate::state::namespace::ROW_VERSION;
use crate::store::layout_version::Feature;
use crate::store::rows::Rows;
use crate::tables;

/// Maximum size of the policies of one caller. Each of its commands carries them.
const MAX_POLICY_BYTES: usize = 64 << 10;

/// A user or a role, with all that decides about its rights.
#[derive(Debug, Default)]
pub struct Person {
    pub name: String,
    pub account: Option<Account>,
    /// The names of the groups from all sources.
    pub groups: Vec<String>,
    pub attached: AttachedPolicies,
    pub is_role: bool,
    /// The hosts no longer have its account, so its groups are unknown.
    pub has_lost_account: bool,
}

impl Person {
    /// Returns a user that has no more than its account.
    pub fn new(name: &str, account: Option<Account>) -> Self {
        let groups = account.iter().flat_map(|it| &it.groups);
        Self {
            name: name.to_owned(),
            groups: groups.map(|it| it.name.clone()).collect(),
            account,
            ..Self::default()
        }
    }

    /// Refuses a user whose restrictions cannot be applied: its groups are unknown, or its policies are too large.
    pub fn check(&self, standing: Standing) -> Result<()> {
        if standing == Standing::Exempt {
            return Ok(());
        }
        if self.attached.encoded_len() > MAX_POLICY_BYTES {
            let message = format!(
                "user '{}' has no{MISSING_RIGHT}the cluster while its policies take over {MAX_POLICY_BYTES} bytes: detach some",
                self.name
            );
            return Err(OmError::refused(Status::PermissionDenied, message));
        }
        if !self.has_lost_account {
            return Ok(());
        }
        let user = &self.name;
        let message = format!(
            "user '{user}' has lost its account, and has no{MISSING_RIGHT}the cluster: check `getent passwd {user}` on the \
             managers, or run `ozone user enable {user}` if the user needs no account"
        );
        Err(OmError::refused(Status::PermissionDenied, message))
    }

    /// Returns a user that has nothing but this group.
    pub fn member_of(rows: &impl Rows, name: &str) -> Result<Self> {
        Ok(Self {
            name: format!("(a member of {name})"),
            groups: vec![name.to_owned()],
            attached: attached(rows, group(rows, name)?.unwrap_or_default().policies)?,
            ..Self::default()
        })
    }

    /// `unrecorded` counts if no account is recorded.
    pub fn read(rows: &impl Rows, name: &str, unrecorded: Option<&Account>) -> Result<Self> {
        let row = user(rows, name)?.unwrap_or_default();
        let account = row.account.as_ref().or(unrecorded).filter(|_| !row.is_role);
        let mut person = Self::new(name, account.filter(|it| !it.is_lost).cloned());
        person.is_role = row.is_role;
        person.has_lost_account = account.is_some_and(|it| it.is_lost);
        let groups = &mut person.groups;
        // A new group of the hosts must not take over a stored group of the same name.
        for name in std::mem::take(groups) {
            if !is_stored_group(rows, &name)? {
                groups.push(name);
            }
        }
        groups.extend(row.groups.iter().cloned());
        groups.extend(super::issuers::claimed_groups(rows, &row)?);
        let mut seen = BTreeSet::new();
        groups.retain(|it| seen.insert(it.clone()));
        if summary(rows)?.policies == 0 {
            return Ok(person);
        }
        let mut names = BTreeSet::from_iter(row.policies.iter().cloned());
        for name in &person.groups {
            names.extend(group(rows, name)?.unwrap_or_default().policies);
        }
        let mut lapsed = BTreeSet::new();
        for name in super::issuers::lapsed_groups(rows, &row)? {
            lapsed.extend(group(rows, &name)?.unwrap_or_default().policies);
        }
        // A user must not escape a restriction by staying away from its issuer.
        let mut denials = attached(rows, lapsed.difference(&names).cloned())?.policies;
        denials.retain_mut(|it| {
            let statements = &mut it.policy.get_or_insert_default().statements;
            statements.retain(|it| it.deny);
            !statements.is_empty()
        });
        person.attached = attached(rows, names)?;
        person.attached.policies.append(&mut denials);
        Ok(person)
    }
}

fn attached(rows: &impl Rows, names: impl IntoIterator<Item = String>) -> Result<AttachedPolicies> {
    let mut policies = Vec::new();
    for name in names {
        policies.extend(policy(rows, &name)?.map(|row| AttachedPolicy {
            name,
            volume: row.volume,
            policy: row.policy,
        }));
    }
    Ok(AttachedPolicies { policies })
}

/// Refuses a change after which a holder's policies would lock it, or its members, out.
pub fn check_policy_size(rows: &impl Rows, holder: &Holder) -> Result<()> {
    let all = match holder.kind() {
        Kind::Group => attached(
            rows,
            group(rows, &holder.name)?.unwrap_or_default().policies,
        )?,
        Kind::User | Kind::Role => Person::read(rows, &holder.name, None)?.attached,
    };
    check_size(&all, holder)
}

fn check_size(all: &AttachedPolicies, holder: &Holder) -> Result<()> {
    match all.encoded_len() <= MAX_POLICY_BYTES {
        true => Ok(()),
        false => Err(refuse::invalid(format!(
            "the policies of the {holder} would take over {MAX_POLICY_BYTES} bytes: shorten or detach some"
        ))),
    }
}

/// Refuses a new text of a policy that would lock one of its holders out. May read all users.
pub fn check_new_text(rows: &impl Rows, new: AttachedPolicy) -> Result<()> {
    match policy(rows, &new.name)?.is_some_and(|it| it.attachments > 0) {
        true => check_users(rows, new, None),
        false => Ok(()),
    }
}

/// Refuses a policy for a group that would lock one of its members out. May read all users.
pub fn check_members(rows: &impl Rows, group: &str, policy: String) -> Result<()> {
    let mut new = attached(rows, [policy])?.policies.into_iter();
    new.try_for_each(|new| check_users(rows, new, Some(group)))
}

fn check_users(rows: &impl Rows, new: AttachedPolicy, group: Option<&str>) -> Result<()> {
    // While all policies together fit, those of each user do. A row is larger than its attached form.
    let mut sum = new.encoded_len();
    let all_fit = tables::POLICY.visit(rows, Keys::all(), |key, row| {
        sum += key.name().len() + row.encoded_len();
        Ok(sum <= MAX_POLICY_BYTES)
    })?;
    if all_fit {
        return Ok(());
    }
    tables::USER.for_each(rows, Keys::all(), |key, _| {
        let person = Person::read(rows, &key.name(), None)?;
        let mut all = person.attached;
        let (count, before) = (all.policies.len(), all.encoded_len());
        all.policies.retain(|it| it.name != new.name);
        let holds_it =
            all.policies.len() < count || person.groups.iter().any(|it| Some(&**it) == group);
        all.policies.push(new.clone());
        match holds_it && all.encoded_len() > before {
            true => check_size(&all, &Holder::new(Kind::User, &person.name)),
            false => Ok(()),
        }
    })
}

/// Returns whether the cluster decides about the members of this group, and not the hosts.
pub fn is_stored_group(rows: &impl Rows, name: &str) -> Result<bool> {
    Ok(group(rows, name)?.is_some_and(|it| !it.of_hosts))
}

pub fn summary(rows: &impl Rows) -> Result<IdentitiesRow> {
    let row = tables::IDENTITIES.get(rows, &IdentitiesKey)?;
    Ok(row.unwrap_or_default())
}

/// Returns the row of a user or a role.
pub fn user(rows: &impl Rows, name: &str) -> Result<Option<UserRow>> {
    tables::USER.get(rows, &UserKey::new(name))
}

pub fn group(rows: &impl Rows, name: &str) -> Result<Option<GroupRow>> {
    tables::GROUP.get(rows, &GroupKey::new(name))
}

pub fn policy(rows: &impl Rows, name: &str) -> Result<Option<PolicyRow>> {
    tables::POLICY.get(rows, &PolicyKey::new(name))
}

/// Returns whether a user, a role or a key has this name.
pub fn is_taken(rows: &impl Rows, name: &str) -> Result<bool> {
    let keys = S3UserKey::of_user(name);
    Ok(user(rows, name)?.is_some()
        || tables::S3_SECRET.contains(rows, &AccessId::new(name))?
        || !tables::S3_USER.scan_keys(rows, &keys, 1)?.is_empty())
}

/// Returns the path of a volume or a bucket where a user of this name has files, and so exists without a row.
/// With `or_rights`, it suffices that its owner, its ACL or its rules name the user. Reads all buckets.
pub fn find_traces(rows: &impl Rows, name: &str, or_rights: bool) -> Result<Option<String>> {
    let lists = |acls: &[AclEntry]| {
        let mut users = acls.iter().filter(|it| it.r#type() == AclType::User);
        users.any(|it| it.name == name)
    };
    let names = |owner: &str, inode: &Option<InodeRow>| {
        owner == name || inode.as_ref().is_some_and(|it| lists(&it.acls))
    };
    let mut found = None;
    tables::BUCKET.visit(rows, Keys::all(), |key, row| {
        let is_named = or_rights && {
            let rules = super::rules::of(rows, &row)?;
            let mut statements = rules.policy.iter().flat_map(|it| &it.statements);
            names(&row.owner, &row.inode)
                || rules.prefixes.iter().any(|it| lists(&it.acls))
                || statements.any(|it| it.users.iter().any(|it| it == name))
        };
        if is_named || tables::OWNER_USAGE.any(rows, &OwnerKey::of_user(row.id(), name))? {
            found = Some(key.to_string());
        }
        Ok(found.is_none())
    })?;
    if or_rights {
        tables::VOLUME.for_each(rows, Keys::all(), |key, row| {
            if names(&row.owner, &row.inode) {
                found = Some(key.to_string());
            }
            Ok(())
        })?;
    }
    Ok(found)
}

/// Stores a new user. Refuses a name that is taken.
pub fn add_user(apply: &mut Apply<'_>, name: &str) -> Result<UserRow> {
    if is_taken(apply, name)? {
        return Err(refuse::invalid(format!(
            "a user, a role or a key named '{name}' already exists: choose another name"
        )));
    }
    let row = UserRow {
        version: ROW_VERSION,
        added_ms: apply.time_ms().max(1),
        ..Default::default()
    };
    put_user(apply, name, &row)?;
    Ok(row)
}

pub fn put_user(apply: &mut Apply<'_>, name: &str, row: &UserRow) -> Result<()> {
    apply.put(tables::USER, &UserKey::new(name), row);
    mark_changed(apply)
}

/// Changes the summary, and lets followers notice that rights have changed.
pub fn update_summary(apply: &mut Apply<'_>, edit: impl FnOnce(&mut IdentitiesRow)) -> Result<()> {
    if apply.command.layout.has(Feature::Identities) {
        let mut row = summary(apply)?;
        (row.version, row.changed) = (ROW_VERSION, apply.command.index);
        edit(&mut row);
        apply.put(tables::IDENTITIES, &IdentitiesKey, &row);
    }
    Ok(())
}

pub fn mark_changed(apply: &mut Apply<'_>) -> Result<()> {
    update_summary(apply, |_| {})
}

/// Like [`mark_changed`], for a change that a restore should not undo. The OM then replaces its newest backup.
pub fn mark_revoked(apply: &mut Apply<'_>) -> Result<()> {
    update_summary(apply, |row| row.revoked = row.changed)
}
