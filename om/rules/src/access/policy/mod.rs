//! Evaluates S3 policies by the rules of AWS IAM: an explicit Deny beats an Allow.

mod checks;
mod condition;
pub mod document;
mod keys;
mod pattern;
#[cfg(test)]
mod tests;

use ozone_model::native_acl::{Identity, network};
use ozone_proto::hdds::KeyValue;
use ozone_proto::namespace::{Condition, ConditionKey, Policy, RequestFacts, Statement};
use ozone_proto::version::VersionId;

use self::condition::{holds, holds_at_completion, limits_callers};
use self::keys::Scope;
pub use self::keys::{BEGINS_UPLOAD, add_lock_facts};
use self::pattern::matches;
use super::actions;
use crate::state::principal::Principal;

/// The principal that stands for everyone, including anonymous callers.
const EVERYONE: &str = "*";

/// A caller's request in the terms of a policy.
pub(super) struct Question<'a> {
    pub(super) caller: &'a Identity,
    /// In lower case, without `s3:`.
    pub(super) action: &'a str,
    /// Whether the request names a version of the key.
    pub(super) is_versioned: bool,
    /// Whether the bucket has versioning. Otherwise the only version is the key itself.
    pub(super) has_versions: bool,
    /// In the form of [`Statement::resources`].
    pub(super) resource: &'a str,
    /// The prefix of a listing.
    pub(super) prefix: Option<&'a str>,
    pub(super) version: Option<VersionId>,
    /// The tags of the key. `None` if the question is not about one key.
    pub(super) tags: Option<&'a [KeyValue]>,
    pub(super) facts: Option<&'a RequestFacts>,
    /// Seconds since the epoch.
    pub(super) time_s: u64,
}

impl Principal {
    /// Returns a question without a prefix, a version and tags.
    pub(super) fn question<'a>(&'a self, action: &'a str, resource: &'a str) -> Question<'a> {
        Question {
            caller: &self.identity,
            action,
            is_versioned: false,
            has_versions: false,
            resource,
            prefix: None,
            version: None,
            tags: None,
            facts: self.facts.as_ref(),
            time_s: self.time_ns / 1_000_000_000,
        }
    }
}

impl<'a> Question<'a> {
    /// Returns the action that an Allow must name.
    pub(super) fn exact_action(&self) -> &'a str {
        if self.is_versioned {
            actions::of_version(self.action)
        } else {
            self.action
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Effect<'p> {
    Allow,
    /// With the name of the statement.
    Deny(&'p str),
    Silent,
}

pub(super) fn evaluate<'p>(policy: &'p Policy, question: &Question<'_>) -> Effect<'p> {
    let mut effect = Effect::Silent;
    for statement in policy.statements.iter().filter(|it| applies(it, question)) {
        if statement.deny {
            return Effect::Deny(&statement.name);
        }
        effect = Effect::Allow;
    }
    effect
}

/// Returns a statement whose resources name buckets in the form of one of `bucket`, or `None` if it is not about that bucket.
pub(super) fn within_bucket(
    statement: &Statement,
    bucket: &str,
    caller: &Identity,
) -> Option<Statement> {
    let patterns = statement.resources.iter();
    let mut resources = Vec::from_iter(patterns.flat_map(|it| pattern::after(it, bucket, caller)));
    resources.retain(|it| it.is_empty() || it.starts_with(['/', '*', '?']));
    (statement.except_resources || !resources.is_empty()).then(|| Statement {
        resources,
        ..statement.clone()
    })
}

/// Returns the name of a statement that may deny the caller something below the directory in `question`.
pub(super) fn denial_below<'p>(policy: &'p Policy, question: &Question<'_>) -> Option<&'p str> {
    first_denial_below(policy, question, |_| true)
}

/// Like [`denial_below`], for the action in `question` alone.
pub(super) fn denial_of_action_below<'p>(
    policy: &'p Policy,
    question: &Question<'_>,
) -> Option<&'p str> {
    first_denial_below(policy, question, |it| {
        covers(it, question.action, question.caller)
    })
}

fn first_denial_below<'p>(
    policy: &'p Policy,
    question: &Question<'_>,
    is_relevant: impl Fn(&Statement) -> bool,
) -> Option<&'p str> {
    let directory = format!("{}/", question.resource.trim_end_matches('/'));
    let may_match = |pattern: &String| may_match_below(pattern, &directory);
    // Release 0.3 assumes that its conditions hold.
    let may_hold = |it: &Condition| it.key() != ConditionKey::Named || holds(it, true, question);
    let mut denials = policy
        .statements
        .iter()
        .filter(|it| it.deny && names_caller(it, question.caller) && is_relevant(it))
        .filter(|it| general_conditions(it).all(may_hold));
    let found = denials.find(|it| it.except_resources || it.resources.iter().any(may_match));
    found.map(|statement| &*statement.name)
}

/// Returns whether one statement allows the action for every key below the directory in `question`.
pub(super) fn allows_all_below(policy: &Policy, question: &Question<'_>) -> bool {
    let directory = format!("{}/", question.resource.trim_end_matches('/'));
    policy.statements.iter().any(|it| {
        !it.deny
            && !it.except_resources
            && general_conditions(it).count() == it.conditions.len()
            && applies_somewhere(it, question)
            && names_all_below(it, &directory, question.caller)
    })
}

/// `directory` is a resource that ends with a slash.
fn names_all_below(statement: &Statement, directory: &str, caller: &Identity) -> bool {
    let mut patterns = statement.resources.iter();
    patterns.any(|pattern| pattern.ends_with('*') && matches(pattern, directory, caller))
}

/// `directory` is a resource that ends with a slash.
fn may_match_below(pattern: &str, directory: &str) -> bool {
    let fixed = pattern.split(['*', '?', '$']).next().unwrap_or_default();
    fixed.starts_with(directory) || (fixed.len() < pattern.len() && directory.starts_with(fixed))
}

/// Whether only the last name of a key in either directory decides about a match, as with `/photos/*.jpg` below `/photos/`.
fn ignores_directory(pattern: &str, directories: [&str; 2]) -> bool {
    pattern.split_once('*').is_some_and(|(start, end)| {
        !start.contains(['?', '$'])
            && !end.contains(['*', '?', '$', '/'])
            && directories.iter().all(|it| it.starts_with(start))
    })
}

/// Returns whether a statement may allow something below the second prefix that it does not allow below the first.
pub(super) fn may_allow_more(policy: &Policy, prefixes: [&str; 2], caller: &Identity) -> bool {
    let [from, to] = prefixes.map(|prefix| format!("/{prefix}"));
    policy.statements.iter().filter(|it| !it.deny).any(|it| {
        let has_all = |dir: &str| names_all_below(it, dir, caller);
        it.except_resources
            || (it.resources.iter().any(|pattern| {
                may_match_below(pattern, &to) && !ignores_directory(pattern, [&from, &to])
            }) && !(has_all(&from) && has_all(&to)))
    })
}

/// Returns the statements that may deny the caller something on its connection, at any time.
pub(super) fn possible_denials<'p>(
    policy: &'p Policy,
    question: &Question<'_>,
) -> Vec<&'p Statement> {
    let may_hold = |it: &Condition| it.name != "aws:securetransport" || holds(it, true, question);
    let all = policy.statements.iter();
    all.filter(|it| {
        it.deny && names_caller(it, question.caller) && it.conditions.iter().all(may_hold)
    })
    .collect()
}

/// Returns the beginnings of all keys for which the statement may apply to `action`.
pub(super) fn denied_prefixes<'s>(
    statement: &'s Statement,
    action: &str,
    caller: &Identity,
) -> Vec<&'s str> {
    if !covers(statement, action, caller) {
        return Vec::new();
    }
    if statement.except_resources {
        return vec![""];
    }
    let prefix = |pattern: &'s String| match (action, pattern.strip_prefix('/')) {
        ("listbucket" | "putbucketacl", Some(_)) => None,
        ("listbucket" | "putbucketacl", None) => Some(""),
        (_, Some(keys)) => keys.split(['*', '?', '$']).next(),
        (_, None) => (!pattern.is_empty()).then_some(""),
    };
    statement.resources.iter().filter_map(prefix).collect()
}

/// Returns the names with which the conditions of a statement compare the caller.
pub fn users_in_conditions(statement: &Statement) -> Vec<String> {
    let is_about_user = |it: &&Condition| {
        it.key() == ConditionKey::User
            || [keys::USER, keys::USER_ID, keys::USER_ARN].contains(&it.name.as_str())
    };
    let conditions = statement.conditions.iter().filter(is_about_user);
    let names = conditions
        .flat_map(|it| &it.values)
        .filter_map(|it| it.rsplit('/').next());
    names.map(str::to_owned).collect()
}

fn names_caller(statement: &Statement, caller: &Identity) -> bool {
    statement
        .users
        .iter()
        .any(|user| user == EVERYONE || (!caller.is_anonymous && *user == caller.user))
        != statement.except_users
}

/// Returns whether a statement denies the caller the action in `question` on any resource.
pub(super) fn denies_anywhere(policy: &Policy, question: &Question<'_>) -> bool {
    let mut statements = policy.statements.iter();
    statements.any(|it| it.deny && applies_somewhere(it, question))
}

/// Returns whether a statement allows the caller the action on the resource, given suitable headers.
pub(super) fn allows_some_request(policy: &Policy, question: &Question<'_>) -> bool {
    policy.statements.iter().any(|it| {
        !it.deny
            && names_caller(it, question.caller)
            && covers(it, question.action, question.caller)
            && names_resource(it, question)
            && general_conditions(it).all(|condition| holds(condition, false, question))
    })
}

/// Returns the conditions that depend neither on the action nor on the resource.
fn general_conditions(statement: &Statement) -> impl Iterator<Item = &Condition> {
    let all = statement.conditions.iter();
    all.filter(|it| keys::scope(it) == Some(Scope::All))
}

/// Returns whether a network is too small to count as the public.
pub(super) fn is_narrow_network(text: &str) -> bool {
    network(text).is_some_and(|it| it.prefix_len() >= it.max_prefix_len() / 4)
}

/// Returns all texts that may be patterns.
fn texts(statement: &Statement) -> impl Iterator<Item = &String> {
    let values = statement.conditions.iter().flat_map(|it| &it.values);
    values.chain(&statement.actions).chain(&statement.resources)
}

/// Returns whether the policy allows anything to callers that it does not limit by name or address.
pub fn is_public(policy: &Policy) -> bool {
    let mut open = policy
        .statements
        .iter()
        .filter(|it| !it.deny && !it.conditions.iter().any(limits_callers));
    open.any(|statement| statement.users.iter().any(|user| user == EVERYONE))
}

fn applies(statement: &Statement, question: &Question<'_>) -> bool {
    applies_somewhere(statement, question) && names_resource(statement, question)
}

fn names_resource(statement: &Statement, question: &Question<'_>) -> bool {
    let is_named = |pattern: &String| matches(pattern, question.resource, question.caller);
    statement.resources.iter().any(is_named) != statement.except_resources
}

/// Returns whether the statement's `Action` or `NotAction` covers `action`.
fn covers(statement: &Statement, action: &str, caller: &Identity) -> bool {
    let mut patterns = statement.actions.iter();
    patterns.any(|pattern| matches(pattern, action, caller)) != statement.except_actions
}

/// Like [`applies`], whatever the resource.
fn applies_somewhere(statement: &Statement, question: &Question<'_>) -> bool {
    let is_covered = |action: &str| covers(statement, action, question.caller);
    let is_denied = |action: &str| match question.is_versioned && question.has_versions {
        true => is_covered(actions::of_version(action)),
        false => is_covered(action),
    };
    // A key that must not be read shows no tags or attributes.
    let is_implied = || {
        is_denied(question.action)
            || (matches!(question.action, actions::READ_TAGS | "getobjectattributes")
                && is_denied("getobject"))
    };
    // The completion of an upload shows no attributes, so a Deny of them must act at its start.
    let denies_attributes = || {
        let mut scopes = statement.conditions.iter().map(keys::scope);
        statement.deny && scopes.any(|it| it == Some(Scope::Attributes))
    };
    names_caller(statement, question.caller)
        && (is_covered(question.exact_action()) || (statement.deny && is_implied()))
        && statement.conditions.iter().all(|condition| {
            holds(condition, statement.deny, question)
                || (holds_at_completion(condition, question) && denies_attributes())
        })
}
