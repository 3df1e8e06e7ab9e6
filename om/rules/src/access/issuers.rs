//! The issuers of OpenID Connect, and the rules that map their claims (docs/design/security.md).
//!
//! Users and keys store the ids of rules, not their results. So the removal of a rule takes effect at once.

use ozone_kv::Keys;
use ozone_om_schema::{IssuerRuleKey, SubjectKey};
use ozone_proto::namespace::{IssuerLink, S3SecretRow, UserRow};
use ozone_proto::sign_in::{IssuerRow, Rule, RuleKind};

use crate::error::{Result, refuse};
use crate::store::rows::Rows;
use crate::tables;

/// Maximum number of issuers.
pub const MAX_ISSUERS: usize = 32;
/// Maximum number of the rules of all issuers.
pub const MAX_RULES: usize = 1000;

/// Returns all issuers, with their names.
pub fn all(rows: &impl Rows) -> Result<Vec<(String, IssuerRow)>> {
    let found = tables::ISSUER.scan(rows, &Keys::all(), MAX_ISSUERS)?;
    Ok(Vec::from_iter(
        found.into_iter().map(|(key, row)| (key.name(), row)),
    ))
}

/// Returns the rules of all issuers, the oldest first.
pub fn rules(rows: &impl Rows) -> Result<Vec<Rule>> {
    let found = tables::ISSUER_RULE.scan(rows, &Keys::all(), MAX_RULES)?;
    Ok(Vec::from_iter(found.into_iter().map(|(_, rule)| rule)))
}

/// Returns the ids of the rules that give a link its groups.
pub fn held_rules(link: &IssuerLink) -> Vec<u64> {
    Vec::from_iter(link.rules.iter().map(|it| it.id))
}

/// Returns the groups that the user's last sign-in at each issuer has given it.
pub fn claimed_groups(rows: &impl Rows, user: &UserRow) -> Result<Vec<String>> {
    groups_by(rows, user, held_rules)
}

/// Returns the claimed groups that have ended without a token that withdraws them. Only their `Deny` counts.
pub fn lapsed_groups(rows: &impl Rows, user: &UserRow) -> Result<Vec<String>> {
    groups_by(rows, user, |link| link.lapsed.clone())
}

fn groups_by(
    rows: &impl Rows,
    user: &UserRow,
    ids: fn(&IssuerLink) -> Vec<u64>,
) -> Result<Vec<String>> {
    let mut groups = Vec::new();
    let find = |id| tables::ISSUER_RULE.get(rows, &IssuerRuleKey::new(id));
    for link in &user.links {
        if link.user_rule == 0 || find(link.user_rule)?.is_some() {
            for id in ids(link) {
                groups.extend(find(id)?.map(|it| it.name));
            }
        }
    }
    Ok(groups)
}

/// Ends the claimed groups that last no longer than `until_ms`.
pub fn lapse(user: &mut UserRow, until_ms: i64) {
    for link in &mut user.links {
        let due = link.rules.iter().filter(|it| it.expires_ms <= until_ms);
        link.lapsed.extend(due.map(|it| it.id));
        link.rules.retain(|it| it.expires_ms > until_ms);
    }
}

/// Takes a claimed group from a user, so that only a token from after `now_ms` gives it back. Returns whether it had it.
pub fn withdraw(rows: &impl Rows, user: &mut UserRow, group: &str, now_ms: i64) -> Result<bool> {
    let mut giving = rules(rows)?;
    giving.retain(|it| it.kind() == RuleKind::Group && it.name == group);
    let gives = |id: &u64| giving.iter().any(|it| it.id == *id);
    let mut has_had = false;
    for link in &mut user.links {
        if held_rules(link).iter().chain(&link.lapsed).any(gives) {
            link.rules.retain(|it| !gives(&it.id));
            link.lapsed.retain(|it| !gives(it));
            link.issued = link.issued.max(now_ms.cast_unsigned() / 1000) + 1;
            has_had = true;
        }
    }
    Ok(has_had)
}

/// Returns the users as which the token of a key can act, with their rows. A role must not serve a disabled person.
pub fn token_users(rows: &impl Rows, key: &S3SecretRow) -> Result<Vec<(String, UserRow)>> {
    let claimed = tables::SUBJECT.get(rows, &SubjectKey::new(key.subject.to_vec()))?;
    let mut users = Vec::new();
    for name in key
        .token_users
        .iter()
        .cloned()
        .chain(claimed.map(|it| it.name()))
    {
        let row = super::identities::user(rows, &name)?;
        users.extend(row.map(|row| (name, row)));
    }
    Ok(users)
}

/// Whether a token has obtained the key, and has since lost its rules or a user.
pub fn has_ended(rows: &impl Rows, key: &S3SecretRow) -> Result<bool> {
    if key.rules.is_empty() {
        return Ok(false);
    }
    let ends =
        |(_, user): &(String, UserRow)| user.disabled_ms != 0 || key.created_ms <= user.ended_ms;
    Ok(has_lost_rules(rows, key)? || token_users(rows, key)?.iter().any(ends))
}

fn has_lost_rules(rows: &impl Rows, key: &S3SecretRow) -> Result<bool> {
    for id in &key.rules {
        if tables::ISSUER_RULE.contains(rows, &IssuerRuleKey::new(*id))? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Refuses the removal of an identity that a rule names, because the rule would apply to the next one with that name.
pub fn check_unmapped(rows: &impl Rows, name: &str, is_group: bool) -> Result<()> {
    let is_named = |rule: &Rule| rule.name == name && (rule.kind() == RuleKind::Group) == is_group;
    match rules(rows)?.into_iter().find(is_named) {
        Some(Rule { issuer, id, .. }) => Err(refuse::invalid(format!(
            "a rule of an issuer names '{name}': first run `ozone issuer unmap {issuer} {id}`"
        ))),
        None => Ok(()),
    }
}
