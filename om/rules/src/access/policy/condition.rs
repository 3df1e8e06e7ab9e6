//! Parses and evaluates one condition of a statement.

use std::cmp::Ordering;

use ozone_model::native_acl::{Identity, is_in_network, network};
use ozone_proto::namespace::condition::{Quantifier, Test};
use ozone_proto::namespace::{Condition, ConditionKey, RequestFacts};

use super::keys::{self, Kind, Scope};
use super::{Question, pattern};

/// Returns the test of an operator without its modifiers, if that applies to keys of this kind.
fn test_of(operator: &str, kind: Kind) -> Option<Test> {
    let relation = match kind {
        Kind::Number => operator.strip_prefix("Numeric"),
        Kind::Date => operator
            .strip_prefix("Date")
            .or(operator.strip_prefix("Numeric")),
        _ => None,
    };
    Some(match (relation, operator, kind) {
        (Some("Equals" | "NotEquals"), ..) => Test::Equal,
        (Some("LessThan"), ..) => Test::Less,
        (Some("LessThanEquals"), ..) => Test::AtMost,
        (Some("GreaterThan"), ..) => Test::Greater,
        (Some("GreaterThanEquals"), ..) => Test::AtLeast,
        (_, "Null", _) => Test::Absent,
        (_, "IpAddress" | "NotIpAddress", Kind::Address) => Test::Network,
        (_, "StringEqualsIgnoreCase" | "StringNotEqualsIgnoreCase", Kind::Text) => {
            Test::TextIgnoringCase
        }
        (_, "Bool", Kind::Bool)
        | (_, "StringEquals" | "StringNotEquals", Kind::Text | Kind::Bool | Kind::Number)
        | (_, "StringLike" | "StringNotLike", Kind::Text)
        | (_, "ArnEquals" | "ArnNotEquals" | "ArnLike" | "ArnNotLike", Kind::Text) => Test::Text,
        _ => return None,
    })
}

/// The error names the fault and its remedy.
pub(super) fn parse(operator: &str, key: &str, values: &[String]) -> Result<Condition, String> {
    let name = key.to_ascii_lowercase();
    let (kind, _) = keys::find(&name).ok_or_else(|| {
        format!("the condition key {key} is not supported: see docs/guide/permissions.md")
    })?;
    let (quantifier, rest) = match operator.split_once(':') {
        Some(("ForAnyValue", rest)) => (Quantifier::Any, rest),
        Some(("ForAllValues", rest)) => (Quantifier::All, rest),
        _ => (Quantifier::Single, operator),
    };
    let plain = rest.strip_suffix("IfExists").unwrap_or(rest);
    let test = test_of(plain, kind)
        .filter(|test| *test != Test::Absent || plain == operator)
        .ok_or_else(|| format!("{operator} is no operator for {key}, whose type is {kind:?}"))?;
    let values = values.iter().map(|text| value(text, &name, kind, test));
    let mut condition = Condition {
        values: values.collect::<Result<_, _>>()?,
        negated: plain.contains("Not"),
        like: plain.ends_with("Like") || plain.starts_with("Arn"),
        if_exists: plain != rest,
        quantifier: quantifier.into(),
        ..Default::default()
    };
    let key = match (&*name, test, plain == operator) {
        (keys::SOURCE_IP, Test::Network, true) => ConditionKey::SourceIp,
        (keys::PREFIX, Test::Text, true) => ConditionKey::Prefix,
        (keys::USER, Test::Text, true) => ConditionKey::User,
        _ => ConditionKey::Named,
    };
    condition.set_key(key);
    if key == ConditionKey::Named {
        condition.name = name;
        condition.set_test(test);
    }
    Ok(condition)
}

fn number(text: &str) -> Option<f64> {
    text.parse().ok().filter(|it: &f64| it.is_finite())
}

/// Returns the stored form of a value.
fn value(text: &str, name: &str, kind: Kind, test: Test) -> Result<String, String> {
    let same = || text.to_owned();
    let (parsed, expected) = match if test == Test::Absent {
        Kind::Bool
    } else {
        kind
    } {
        Kind::Text if name == keys::USER_ARN => (user_arn(text), "arn:aws:iam:::user/NAME"),
        Kind::Text if name == keys::KMS_KEY => return pattern::parse(kms_key_pattern(text)),
        Kind::Text => return pattern::parse(text),
        Kind::Bool => {
            let lower = text.to_ascii_lowercase();
            (
                lower.parse::<bool>().is_ok().then_some(lower),
                "true or false",
            )
        }
        Kind::Number if name == keys::TLS_VERSION => {
            let is_decided = number(text).is_some_and(|it| match test {
                Test::Less | Test::AtLeast => Some(it) <= number(keys::OLDEST_TLS),
                _ => Some(it) < number(keys::OLDEST_TLS),
            });
            (
                is_decided.then(same),
                "a test that treats 1.2 and 1.3 alike",
            )
        }
        Kind::Number => (number(text).map(|_| same()), "a number"),
        Kind::Date => (
            keys::date(text).map(|it| it.to_string()),
            "a time such as 2030-01-31T12:00:00Z",
        ),
        Kind::Address => {
            let found = network(text).filter(|it| it.addr().to_canonical() == it.addr());
            (
                found.map(|_| same()),
                "an address or network, and IPv4 in its own form",
            )
        }
    };
    parsed.ok_or_else(|| format!("{text:?} is invalid for {name}: use {expected}"))
}

/// Like [`keys::kms_key_name`], but the colon of a variable separates nothing.
fn kms_key_pattern(text: &str) -> &str {
    match text.split_once("${") {
        Some((fixed, _)) => &text[fixed.rfind(['/', ':']).map_or(0, |at| at + 1)..],
        None => keys::kms_key_name(text),
    }
}

/// Removes the account.
fn user_arn(text: &str) -> Option<String> {
    let (_, name) = text.strip_prefix("arn:aws:iam::")?.split_once(":user/")?;
    let name = pattern::parse(name).ok().filter(|it| !it.contains('/'))?;
    Some(format!("{}{name}", keys::USER_ARN_START))
}

fn test(condition: &Condition) -> Test {
    match condition.key() {
        ConditionKey::SourceIp => Test::Network,
        _ => condition.test(),
    }
}

fn compare(condition: &Condition, actual: &str, listed: &str, caller: &Identity) -> bool {
    let order = || number(actual)?.partial_cmp(&number(listed)?);
    let text = || pattern::expand(listed, caller);
    match test(condition) {
        Test::Text if condition.like => pattern::matches(listed, actual, caller),
        Test::Text | Test::Absent => text().is_some_and(|it| it == actual),
        Test::TextIgnoringCase => text().is_some_and(|it| it.eq_ignore_ascii_case(actual)),
        Test::Network => is_in_network(actual.parse().ok(), listed),
        Test::Equal => order().is_some_and(Ordering::is_eq),
        Test::Less => order().is_some_and(Ordering::is_lt),
        Test::AtMost => order().is_some_and(Ordering::is_le),
        Test::Greater => order().is_some_and(Ordering::is_gt),
        Test::AtLeast => order().is_some_and(Ordering::is_ge),
    }
}

/// Returns whether a condition of a Deny, or else of an Allow, holds. Unknown values count against the caller.
pub(super) fn holds(condition: &Condition, of_deny: bool, question: &Question<'_>) -> bool {
    if question.facts.is_some_and(|it| it.continues_upload)
        && keys::scope(condition) == Some(Scope::Attributes)
        && Scope::Attributes.includes(question.action)
    {
        // The request that began the upload has passed this test.
        return !of_deny;
    }
    let Some(actual) = keys::values(keys::name(condition), question) else {
        return of_deny;
    };
    let passes = |actual: &str| {
        let mut listed = condition.values.iter();
        listed.any(|it| compare(condition, actual, it, question.caller)) != condition.negated
    };
    match condition.quantifier() {
        _ if test(condition) == Test::Absent => passes(&actual.is_empty().to_string()),
        _ if actual.is_empty() && condition.if_exists => true,
        Quantifier::Single if actual.is_empty() => condition.negated,
        // A second value must neither earn an Allow nor avert a Deny.
        Quantifier::Single if of_deny => actual.iter().any(|it| passes(it)),
        Quantifier::Any => actual.iter().any(|it| passes(it)),
        Quantifier::Single | Quantifier::All => actual.iter().all(|it| passes(it)),
    }
}

/// Returns whether the request begins an upload whose completion will meet this condition on the creation of an object.
pub(super) fn holds_at_completion(condition: &Condition, question: &Question<'_>) -> bool {
    if keys::name(condition) != keys::CREATES_OBJECT
        || keys::values(keys::BEGINS_UPLOAD, question).is_none_or(|it| it.is_empty())
    {
        return false;
    }
    let mut facts = RequestFacts::default();
    facts.add(keys::CREATES_OBJECT, "true");
    let completion = Question {
        facts: Some(&facts),
        ..*question
    };
    holds(condition, true, &completion)
}

/// As in AWS, only fixed names and networks of at most /8 (IPv4) or /32 (IPv6) keep a statement from being public.
pub(super) fn limits_callers(condition: &Condition) -> bool {
    let is_narrow = |value: &String| match keys::name(condition) {
        keys::USER | keys::USER_ARN => pattern::is_fixed(value),
        keys::USER_ID => pattern::is_fixed(value) && !value.eq_ignore_ascii_case("anonymous"),
        keys::SOURCE_IP => super::is_narrow_network(value),
        _ => false,
    };
    let holds_without_value = condition.negated
        || condition.if_exists
        || condition.quantifier() == Quantifier::All
        || test(condition) == Test::Absent;
    !holds_without_value && condition.values.iter().all(is_narrow)
}
