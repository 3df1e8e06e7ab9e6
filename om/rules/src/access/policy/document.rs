//! Parses the JSON form of S3 policies. Whatever the OM would not enforce is refused, never ignored.

use ozone_proto::namespace::{Condition, Policy, Statement};
use ozone_proto::om::Status;
use serde_json::{Map, Value};

use super::{EVERYONE, checks, condition, pattern};
use crate::error::{OmError, Result};

/// Maximum bytes of a bucket policy and of a session policy, as in AWS.
const MAX_BYTES: [usize; 2] = [20 << 10, 2 << 10];
/// Maximum number of wildcard patterns for keys. Each may scan the key of a request.
const MAX_PATTERNS: usize = 200;
/// Maximum number of `?`. Each may scan a key once more.
const MAX_QUESTION_MARKS: usize = 100;
const ARN: &str = "arn:aws:s3:::";
const FIELDS: [&str; 9] = [
    "Sid",
    "Effect",
    "Principal",
    "NotPrincipal",
    "Action",
    "NotAction",
    "Resource",
    "NotResource",
    "Condition",
];
const VERSIONS: [&str; 2] = ["2012-10-17", "2008-10-17"];

type Parsed<T> = Result<T, String>;

/// Parses the policy of `bucket`, or without one a session policy. Fails with `MALFORMED_POLICY`.
pub fn parse(document: &str, bucket: Option<&str>) -> Result<Policy> {
    policy(document, bucket, MAX_BYTES[usize::from(bucket.is_none())]).map_err(malformed)
}

/// Parses a named policy. It has the form of a session policy, and the size of a bucket's.
pub fn parse_named(document: &str) -> Result<Policy> {
    policy(document, None, MAX_BYTES[0]).map_err(malformed)
}

fn malformed(reason: String) -> OmError {
    OmError::refused(Status::MalformedPolicy, reason)
}

fn policy(document: &str, bucket: Option<&str>, limit: usize) -> Parsed<Policy> {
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
    let all = statements.iter().flat_map(super::texts);
    if all.map(|it| it.matches('?').count()).sum::<usize>() > MAX_QUESTION_MARKS {
        return Err(format!(
            "a policy may have {MAX_QUESTION_MARKS} question marks: use *"
        ));
    }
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
    let (users, except_users) = match bucket {
        Some(_) => principals(fields, deny)?,
        None if fields.keys().any(|it| it.ends_with("Principal")) => {
            return Err("only the policy of a bucket has a Principal".to_owned());
        }
        None => (vec![EVERYONE.to_owned()], false),
    };
    let ((actions, except_actions), (resources, except_resources)) =
        (either(fields, "Action")?, either(fields, "Resource")?);
    let actions = texts(actions, |text| action(text, bucket.is_some()))?;
    let sid = fields
        .get("Sid")
        .and_then(Value::as_str)
        .filter(|sid| !sid.is_empty());
    // The resources and condition keys of other services are unknown here.
    let is_foreign = !except_actions && actions.iter().all(|it| it.contains(':'));
    let (resources, conditions) = match is_foreign {
        true => (Vec::new(), Vec::new()),
        false => (
            texts(resources, |text| resource(text, bucket))?,
            fields.get("Condition").map_or(Ok(Vec::new()), conditions)?,
        ),
    };
    let statement = Statement {
        name: sid.map_or_else(|| number.to_string(), str::to_owned),
        deny,
        users,
        actions,
        except_actions,
        resources,
        except_resources,
        except_users,
        conditions,
    };
    checks::check(&statement, bucket.is_some())?;
    Ok(statement)
}

/// Returns the users of a statement, and whether it applies to all others instead.
fn principals(fields: &Map<String, Value>, deny: bool) -> Parsed<(Vec<String>, bool)> {
    let (principal, except) = either(fields, "Principal")?;
    let mut users = Vec::new();
    if principal.as_str() == Some(EVERYONE) {
        users.push(EVERYONE.to_owned());
    } else {
        for listed in object(principal, &["AWS", "CanonicalUser"])?.values() {
            users.extend(texts(listed, user)?);
        }
    }
    if users.is_empty() || (except && users.iter().any(|it| it == EVERYONE)) {
        return Err("the statement applies to no user: name one".to_owned());
    }
    if except && !deny {
        return Err("NotPrincipal needs the Effect Deny".to_owned());
    }
    Ok((users, except))
}

/// Takes a name, the ARN of a user or a role in any account, or that of an account with a user's name. Patterns, account
/// numbers and paths would match no user.
fn user(text: &str) -> Parsed<String> {
    let is_number = |text: &str| text.bytes().all(|it| it.is_ascii_digit());
    let name = match text.strip_prefix("arn:aws:iam::") {
        Some(arn) => arn
            .split_once(":user/")
            .or(arn.split_once(":role/"))
            .map(|(_, name)| name)
            .or(arn.strip_suffix(":root").filter(|it| !is_number(it)))
            .filter(|name| !name.contains('/')),
        None if text == EVERYONE => return Ok(text.to_owned()),
        None if text.len() == 12 && is_number(text) => None,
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
    let text = pattern::parse(&text.to_ascii_lowercase())?;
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
            .or(path.strip_prefix('*').filter(|rest| rest.starts_with('/')))
            .filter(|rest| rest.is_empty() || rest.starts_with(['/', '*'])),
        (path, _) => path,
    };
    let name = bucket.unwrap_or("BUCKET");
    pattern::parse(inner.ok_or_else(|| {
        format!("Policy has invalid resource {text:?}: use {ARN}{name} or {ARN}{name}/KEY")
    })?)
}

fn conditions(value: &Value) -> Parsed<Vec<Condition>> {
    let as_text = |item: &Value| match item {
        Value::Bool(_) | Value::Number(_) => Value::String(item.to_string()),
        _ => item.clone(),
    };
    let mut found = Vec::new();
    for (operator, tests) in value.as_object().ok_or("Condition must be an object")? {
        for (key, values) in tests
            .as_object()
            .filter(|tests| !tests.is_empty())
            .ok_or_else(|| format!("{operator} must be an object with a condition key"))?
        {
            let values = Value::Array(one_or_many(values).iter().map(as_text).collect());
            let values = texts(&values, |text| Ok(text.to_owned()))?;
            found.push(condition::parse(operator, key, &values)?);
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
            r#""Resource": "arn:aws:s3:::b/${aws:PrincipalTag/team}""#,
            r#""Condition": {"Bool": {"aws:SecureTransport": "no"}}"#,
            r#""Condition": {"IpAddress": {"aws:SourceIp": "nowhere"}}"#,
        ] {
            assert!(parse(&document(more), Some("b")).is_err(), "{more}");
        }
    }
}
