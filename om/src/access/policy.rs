//! Evaluates S3 policies by the rules of AWS IAM: an explicit Deny beats an Allow.

use std::borrow::Cow;

use ozone_model::native_acl::{Identity, is_in_network, network};
use ozone_proto::namespace::{Condition, ConditionKey, Policy, Statement};

use super::actions;

/// The policy variable for the caller's name.
pub(super) const USER_VARIABLE: &str = "${aws:username}";
/// The principal that stands for everyone, including anonymous callers.
pub(super) const EVERYONE: &str = "*";

/// A caller's request in the terms of a policy.
pub(super) struct Question<'a> {
    pub(super) caller: &'a Identity,
    /// In lower case, without `s3:`.
    pub(super) action: &'a str,
    /// Whether the request names a version of the key.
    pub(super) is_versioned: bool,
    /// In the form of [`Statement::resources`].
    pub(super) resource: &'a str,
    /// The prefix of a listing.
    pub(super) prefix: Option<&'a str>,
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

/// Returns the name of a statement that may deny the caller something below the directory in `question`.
pub(super) fn denial_below<'p>(policy: &'p Policy, question: &Question<'_>) -> Option<&'p str> {
    let directory = format!("{}/", question.resource.trim_end_matches('/'));
    let may_match = |pattern: &String| {
        let fixed = pattern.split(['*', '?', '$']).next().unwrap_or_default();
        fixed.starts_with(&directory)
            || (fixed.len() < pattern.len() && directory.starts_with(fixed))
    };
    let mut denials = policy
        .statements
        .iter()
        .filter(|it| it.deny && names_caller(it, question.caller));
    let found = denials.find(|it| it.except_resources || it.resources.iter().any(may_match));
    found.map(|statement| &*statement.name)
}

fn names_caller(statement: &Statement, caller: &Identity) -> bool {
    statement
        .users
        .iter()
        .any(|user| user == EVERYONE || (!caller.is_anonymous && *user == caller.user))
}

/// Returns whether a statement denies the caller the action in `question` on any resource.
pub(super) fn denies_anywhere(policy: &Policy, question: &Question<'_>) -> bool {
    let mut statements = policy.statements.iter();
    statements.any(|it| it.deny && applies_somewhere(it, question))
}

/// As in AWS, only fixed names and networks of at most /8 (IPv4) or /32 (IPv6) keep a statement from being public.
fn limits_callers(condition: &Condition) -> bool {
    let is_narrow = |value: &String| match condition.key() {
        ConditionKey::Prefix => false,
        ConditionKey::User => !(value.contains('*') || value.contains(USER_VARIABLE)),
        ConditionKey::SourceIp => {
            network(value).is_some_and(|it| it.prefix_len() >= it.max_prefix_len() / 4)
        }
    };
    !condition.negated && condition.values.iter().all(is_narrow)
}

/// Returns whether the policy allows anything to callers that it does not limit by name or address.
pub(crate) fn is_public(policy: &Policy) -> bool {
    let mut open = policy
        .statements
        .iter()
        .filter(|it| !it.deny && !it.conditions.iter().any(limits_callers));
    open.any(|statement| statement.users.iter().any(|user| user == EVERYONE))
}

fn applies(statement: &Statement, question: &Question<'_>) -> bool {
    let is_named = |pattern: &String| matches(pattern, question.resource, question.caller);
    applies_somewhere(statement, question)
        && statement.resources.iter().any(is_named) != statement.except_resources
}

/// Returns whether the statement's `Action` or `NotAction` covers `action`.
pub(super) fn covers(statement: &Statement, action: &str, caller: &Identity) -> bool {
    let mut patterns = statement.actions.iter();
    patterns.any(|pattern| matches(pattern, action, caller)) != statement.except_actions
}

/// Like [`applies`], whatever the resource.
fn applies_somewhere(statement: &Statement, question: &Question<'_>) -> bool {
    let is_covered = |action| covers(statement, action, question.caller);
    // The only version is the key itself, and a key that must not be read shows no tags.
    let is_implied = || {
        (question.is_versioned && is_covered(question.action))
            || (question.action == actions::READ_TAGS && is_covered("getobject"))
    };
    names_caller(statement, question.caller)
        && (is_covered(question.exact_action()) || (statement.deny && is_implied()))
        && statement
            .conditions
            .iter()
            .all(|condition| holds(condition, question))
}

fn holds(condition: &Condition, question: &Question<'_>) -> bool {
    let caller = question.caller;
    let equals = |value: &str, text: &str| match condition.like {
        true => matches(value, text, caller),
        false => expand(value, caller).is_some_and(|value| value == text),
    };
    let any = condition.values.iter().any(|value| match condition.key() {
        ConditionKey::SourceIp => is_in_network(caller.address, value),
        ConditionKey::Prefix => question.prefix.is_some_and(|prefix| equals(value, prefix)),
        ConditionKey::User => !caller.is_anonymous && equals(value, &caller.user),
    });
    any != condition.negated
}

/// Inserts the caller's name. Returns `None` if the text needs one and there is none.
fn expand<'t>(text: &'t str, caller: &Identity) -> Option<Cow<'t, str>> {
    match text.contains(USER_VARIABLE) {
        true => (!caller.is_anonymous).then(|| text.replace(USER_VARIABLE, &caller.user).into()),
        false => Some(text.into()),
    }
}

/// `*` matches any text, but not within the caller's name. Takes linear time.
pub(super) fn matches(pattern: &str, text: &str, caller: &Identity) -> bool {
    let parts: Option<Vec<_>> = pattern
        .split('*')
        .map(|part| expand(part, caller))
        .collect();
    match parts.as_deref() {
        Some([only]) => *only == text,
        Some([first, middle @ .., last]) => {
            let inner = text
                .strip_prefix(&**first)
                .and_then(|rest| rest.strip_suffix(&**last));
            let skip = |rest: &'_ str, at: usize, part: &str| {
                Some(at + rest[at..].find(part)? + part.len())
            };
            inner.is_some_and(|inner| {
                middle
                    .iter()
                    .try_fold(0, |at, part| skip(inner, at, part))
                    .is_some()
            })
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_matches_any_text_except_in_a_user_name() {
        let caller = |user: &str| Identity {
            user: user.to_owned(),
            ..Default::default()
        };
        for (pattern, text, expected) in [
            ("*", "", true),
            ("/*", "", false),
            ("/a*b*b", "/abb", true),
            ("/a*b*b", "/ab", false),
            ("a*a", "a", false),
            ("/home/${aws:username}/*", "/home/bilbo/x", true),
            ("/home/${aws:username}/*", "/home/frodo/x", false),
        ] {
            assert_eq!(
                matches(pattern, text, &caller("bilbo")),
                expected,
                "{pattern} {text}"
            );
        }
        assert!(!matches("/${aws:username}", "/bilbo", &caller("*")));
    }
}
