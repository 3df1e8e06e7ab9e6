//! Parses the JSON form of S3 policies. Whatever the OM would not enforce is refused, never ignored.

use ozone_model::native_acl::network;
use ozone_proto::namespace::{Condition, ConditionKey, Policy, Statement};
use ozone_proto::om::Status;
use serde_json::{Map, Value};

use super::policy::{EVERYONE, USER_VARIABLE};
use super::policy_checks;
use crate::error::{OmError, Result};

/// Maximum bytes of a bucket policy and of a session policy, as in AWS.
const MAX_BYTES: [usize; 2] = [20 << 10, 2 << 10];
/// Maximum number of wildcard patterns for keys. Each may scan the key of a request.
const MAX_PATTERNS: usize = 200;
const ARN: &str = "arn:aws:s3:::";
const FIELDS: [&str; 8] = [
    "Sid",
    "Effect",
    "Principal",
    "Action",
    "NotAction",
    "Resource",
    "NotResource",
    "Condition",
];
const VERSIONS: [&str; 2] = ["2012-10-17", "2008-10-17"];

type Parsed<T> = Result<T, String>;

/// Parses the policy of `bucket`, or without one a session policy. Fails with `MALFORMED_POLICY`.
pub(crate) fn parse(document: &str, bucket: Option<&str>) -> Result<Policy> {
    policy(document, bucket).map_err(|reason| OmError::refused(Status::MalformedPolicy, reason))
}

fn policy(document: &str, bucket: Option<&str>) -> Parsed<Policy> {
    let limit = MAX_BYTES[usize::from(bucket.is_none())];
    if document.len() > limit {
        return Err(format!(
            "the policy has {} bytes: the limit is {limit}",
            document.len()
        ));
    }
    let root: Value = serde_json::from_str(document)
        .map_err(|error| format!("the policy is not valid JSON: {error}"))?;
    if written_members(document) != members(&root) {
        return Err("an object of the policy has two members with one name: merge them".to_owned());
    }
    let root = object(&root, &["Version", "Id", "Statement"])?;
    if let Some(version) = root.get("Version")
        && !VERSIONS.contains(&version.as_str().unwrap_or_default())
    {
        return Err(format!(
            "the Version {version} is unknown: use {}",
            VERSIONS[0]
        ));
    }
    let listed = root
        .get("Statement")
        .map(one_or_many)
        .filter(|listed| !listed.is_empty());
    let listed = listed
        .ok_or("the policy has no Statement")?
        .iter()
        .enumerate();
    let statements = listed.map(|(at, value)| {
        statement(value, at + 1, bucket).map_err(|why| format!("statement {}: {why}", at + 1))
    });
    let statements = statements.collect::<Parsed<Vec<_>>>()?;
    let patterns = |it: &Statement| {
        it.resources.len()
            + it.conditions
                .iter()
                .map(|it| it.values.len())
                .sum::<usize>()
    };
    match statements.iter().map(patterns).sum::<usize>() {
        ..=MAX_PATTERNS => Ok(Policy { statements }),
        _ => Err(format!(
            "a policy may have {MAX_PATTERNS} resources and condition values"
        )),
    }
}

/// Counts the members of all objects in valid JSON. The parser keeps only the last of those with one name.
fn written_members(document: &str) -> usize {
    let unescaped = document.replace(r"\\", "").replace("\\\"", "");
    let outside_strings = unescaped.split('"').step_by(2);
    outside_strings.map(|text| text.matches(':').count()).sum()
}

fn members(value: &Value) -> usize {
    match value {
        Value::Object(fields) => fields.values().map(|it| 1 + members(it)).sum(),
        Value::Array(items) => items.iter().map(members).sum(),
        _ => 0,
    }
}

fn object<'v>(value: &'v Value, fields: &[&str]) -> Parsed<&'v Map<String, Value>> {
    let object = value
        .as_object()
        .ok_or_else(|| format!("expected an object with {}", fields.join(", ")))?;
    match object.keys().find(|name| !fields.contains(&name.as_str())) {
        Some(name) => Err(format!(
            "{name} is not supported: use {}",
            fields.join(", ")
        )),
        None => Ok(object),
    }
}

fn one_or_many(value: &Value) -> &[Value] {
    value
        .as_array()
        .map_or(std::slice::from_ref(value), Vec::as_slice)
}

fn texts(value: &Value, convert: impl Fn(&str) -> Parsed<String>) -> Parsed<Vec<String>> {
    let text = |item: &Value| {
        convert(
            item.as_str()
                .ok_or_else(|| format!("{item} is not a string"))?,
        )
    };
    match one_or_many(value) {
        [] => Err("a list is empty".to_owned()),
        items => items.iter().map(text).collect(),
    }
}

/// Returns the field `name` or its negation, and whether it is the latter.
fn either<'v>(fields: &'v Map<String, Value>, name: &str) -> Parsed<(&'v Value, bool)> {
    match (fields.get(name), fields.get(&format!("Not{name}"))) {
        (Some(value), None) => Ok((value, false)),
        (None, Some(value)) => Ok((value, true)),
        _ => Err(format!("expected either {name} or Not{name}")),
    }
}

fn statement(value: &Value, number: usize, bucket: Option<&str>) -> Parsed<Statement> {
    let fields = object(value, &FIELDS)?;
    let deny = match fields.get("Effect").and_then(Value::as_str) {
        Some("Allow") => false,
        Some("Deny") => true,
        _ => return Err("Effect must be Allow or Deny".to_owned()),
    };
    let users = match (fields.get("Principal"), bucket) {
        (None, None) => vec![EVERYONE.to_owned()],
        (Some(_), None) => return Err("a session policy has no Principal".to_owned()),
        (None, Some(_)) => return Err("Principal is missing".to_owned()),
        (Some(Value::String(all)), _) if all == EVERYONE => vec![all.clone()],
        (Some(principal), _) => texts(
            object(principal, &["AWS"])?
                .get("AWS")
                .unwrap_or(&Value::Null),
            user,
        )?,
    };
    let ((actions, except_actions), (resources, except_resources)) =
        (either(fields, "Action")?, either(fields, "Resource")?);
    let actions = texts(actions, |text| action(text, bucket.is_some()))?;
    let sid = fields
        .get("Sid")
        .and_then(Value::as_str)
        .filter(|sid| !sid.is_empty());
    let statement = Statement {
        name: sid.map_or_else(|| number.to_string(), str::to_owned),
        deny,
        users,
        actions,
        except_actions,
        resources: texts(resources, |text| resource(text, bucket))?,
        except_resources,
        conditions: fields.get("Condition").map_or(Ok(Vec::new()), conditions)?,
    };
    policy_checks::check(&statement, bucket.is_some())?;
    Ok(statement)
}

/// Takes a name, or the ARN of a user in any account. Patterns, accounts, roles and paths would match no user.
fn user(text: &str) -> Parsed<String> {
    let name = match text.strip_prefix("arn:aws:iam::") {
        Some(arn) => arn
            .split_once(":user/")
            .map(|(_, name)| name)
            .filter(|name| !name.contains('/')),
        None if text == EVERYONE => return Ok(text.to_owned()),
        None if text.len() == 12 && text.bytes().all(|it| it.is_ascii_digit()) => None,
        None => Some(text),
    };
    let is_name =
        |name: &&str| !name.is_empty() && name.trim() == *name && !name.contains(['*', '?', ':']);
    let name = name.filter(is_name).map(str::to_owned);
    name.ok_or_else(|| {
        format!("{text:?} is no principal: use *, a user name or arn:aws:iam:::user/NAME")
    })
}

/// A session policy may name the actions of other services, which then match nothing.
fn action(text: &str, only_s3: bool) -> Parsed<String> {
    let text = pattern(&text.to_ascii_lowercase())?;
    match text.strip_prefix("s3:") {
        Some(action) => Ok(action.to_owned()),
        None if text == "*" || (!only_s3 && text.contains(':')) => Ok(text),
        None => Err(format!("{text:?} is no action of S3, such as s3:GetObject")),
    }
}

fn resource(text: &str, bucket: Option<&str>) -> Parsed<String> {
    let path = text.strip_prefix(ARN).or((text == "*").then_some(text));
    let inner = match (path, bucket) {
        (Some(path), Some(bucket)) if path != "*" => path
            .strip_prefix(bucket)
            .filter(|rest| rest.is_empty() || rest.starts_with(['/', '*'])),
        (path, _) => path,
    };
    let name = bucket.unwrap_or("BUCKET");
    pattern(inner.ok_or_else(|| {
        format!("Policy has invalid resource {text:?}: use {ARN}{name} or {ARN}{name}/KEY")
    })?)
}

fn pattern(text: &str) -> Parsed<String> {
    match text.contains('?') || text.replace(USER_VARIABLE, "").contains("${") {
        true => Err(format!(
            "{text:?}: only * and {USER_VARIABLE} are supported in patterns"
        )),
        false => Ok(text.to_owned()),
    }
}

fn conditions(value: &Value) -> Parsed<Vec<Condition>> {
    let operators = [
        "IpAddress",
        "NotIpAddress",
        "StringEquals",
        "StringNotEquals",
        "StringLike",
        "StringNotLike",
    ];
    let mut found = Vec::new();
    for (operator, tests) in object(value, &operators)? {
        for (key, values) in tests
            .as_object()
            .filter(|tests| !tests.is_empty())
            .ok_or_else(|| format!("{operator} must be an object with a condition key"))?
        {
            let key = match (&*key.to_ascii_lowercase(), operator.ends_with("IpAddress")) {
                ("aws:sourceip", true) => ConditionKey::SourceIp,
                ("s3:prefix", false) => ConditionKey::Prefix,
                ("aws:username", false) => ConditionKey::User,
                _ => {
                    return Err(format!(
                        "{operator} of {key} is not supported: use aws:SourceIp, s3:prefix or aws:username"
                    ));
                }
            };
            let value = |text: &str| match key {
                ConditionKey::SourceIp if network(text).is_none() => {
                    Err(format!("{text:?} is no address or network"))
                }
                ConditionKey::SourceIp
                    if network(text).is_some_and(|it| it.addr().to_canonical() != it.addr()) =>
                {
                    Err(format!("{text:?} matches no caller: write it as IPv4"))
                }
                _ => pattern(text),
            };
            found.push(Condition {
                key: key.into(),
                values: texts(values, value)?,
                negated: operator.contains("Not"),
                like: operator.ends_with("Like"),
            });
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whatever_would_not_be_enforced_is_refused() {
        let document = |more: &str| {
            let mut statement = serde_json::json!({"Effect": "Deny", "Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::b/*"});
            let more: Map<_, _> = serde_json::from_str(&format!("{{{more}}}")).unwrap_or_default();
            more.into_iter()
                .for_each(|(name, value)| statement[&name] = value);
            serde_json::json!({"Statement": [statement]}).to_string()
        };
        assert!(parse(&document(""), Some("b")).is_ok() && parse(&document(""), None).is_err());
        for more in [
            r#""Action": "s3:*Tagging", "Sid": "a\":\\""#,
            r#""Action": "s3:ListBucket", "Resource": "*", "Condition": {"StringLike": {"s3:prefix": "a/*"}}"#,
        ] {
            assert_ne!(document(more), document(""));
            assert!(parse(&document(more), Some("b")).is_ok(), "{more}");
        }
        let twice = document("").replace(r#""Deny""#, r#""Deny","Effect":"Allow""#);
        assert!(parse(&twice, Some("b")).is_err());
        for more in [
            r#""NotPrincipal": "*""#,
            r#""Principal": {"AWS": "arn:aws:iam::1:root"}"#,
            r#""Principal": {"AWS": "guest-*"}"#,
            r#""Principal": {"AWS": "123456789012"}"#,
            r#""Principal": {"AWS": "arn:aws:sts::1:assumed-role/a/b"}"#,
            r#""Action": ["s3:GetObject", "s3:DeleteObjects"]"#,
            r#""Action": "s3:Remove*""#,
            r#""Action": "s3:ListBucket""#,
            r#""Action": "s3:GetObject", "Resource": "arn:aws:s3:::b""#,
            r#""Action": "s3:GetObject", "Resource": "arn:aws:s3:::b/""#,
            r#""Resource": "arn:aws:s3:::b/.snapshot/*""#,
            r#""Condition": {"StringLike": {"s3:prefix": "a/*"}}"#,
            r#""Condition": {"IpAddress": {}}"#,
            r#""Condition": {"IpAddress": {"aws:SourceIp": "::ffff:10.0.0.1"}}"#,
            r#""Resource": "arn:aws:s3:::bb/*""#,
            r#""Resource": "arn:aws:s3:::b/${aws:userid}""#,
            r#""Condition": {"Bool": {"aws:SecureTransport": "false"}}"#,
            r#""Condition": {"IpAddress": {"aws:SourceIp": "nowhere"}}"#,
        ] {
            assert!(parse(&document(more), Some("b")).is_err(), "{more}");
        }
    }
}
