//! The issuers of OpenID Connect, and the rules that map their claims (docs/internals/sign-in.md).
//!
//! Users and keys store the ids of rules, not their results. So the removal of a rule takes effect at once.

use ozone_kv::Keys;
use ozone_proto::namespace::{S3SecretRow, UserRow};
use ozone_proto::sign_in::{IssuerRow, Rule, RuleKind};
use ozone_tables::IssuerRuleKey;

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

/// Returns the groups that the user's last sign-in at each issuer has given it.
pub fn claimed_groups(rows: &impl Rows, user: &UserRow) -> Result<Vec<String>> {
    let mut groups = Vec::new();
    for id in user.links.iter().flat_map(|link| &link.rules) {
        let rule = tables::ISSUER_RULE.get(rows, &IssuerRuleKey::new(*id))?;
        groups.extend(rule.map(|it| it.name));
    }
    Ok(groups)
}

/// Whether a token has obtained the key, and all rules that admitted it are removed.
pub fn has_lost_rules(rows: &impl Rows, key: &S3SecretRow) -> Result<bool> {
    for id in &key.rules {
        if tables::ISSUER_RULE.contains(rows, &IssuerRuleKey::new(*id))? {
            return Ok(false);
        }
    }
    Ok(!key.rules.is_empty())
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
