//! Rewrites a policy of MinIO so that it means the same here.
//!
//! Suppose that a policy denies `s3:GetObject` on `payroll`. MinIO then refuses its versions too, but S3 checks only
//! `s3:GetObjectVersion` for a request with a version id. Against the policy of a user, MinIO also checks a request for the
//! bucket itself as if it were for the resource `payroll/`, so that `payroll/*` covers listings and settings. In S3, only
//! `payroll` covers those.

use std::collections::BTreeMap;

use serde_json::Value;

use super::policy::{ARN, members};

/// Each action with the one for versions that it includes in MinIO.
const TWINS: [(&str, &str); 7] = [
    ("s3:GetObject", "s3:GetObjectVersion"),
    ("s3:ListBucket", "s3:ListBucketVersions"),
    ("s3:DeleteObject", "s3:DeleteObjectVersion"),
    ("s3:GetObjectTagging", "s3:GetObjectVersionTagging"),
    ("s3:PutObjectTagging", "s3:PutObjectVersionTagging"),
    ("s3:DeleteObjectTagging", "s3:DeleteObjectVersionTagging"),
    ("s3:GetObjectAttributes", "s3:GetObjectVersionAttributes"),
];
/// A grant gets only so many of the twins, which read.
const GRANTED_TWINS: usize = 2;
/// An action that suffices for a request in MinIO, the further one that it needs here, and the request.
const NARROWED: [(&str, Option<&str>, &str); 7] = [
    (
        "s3:PutObject",
        Some("s3:PutObjectTagging"),
        "uploads with tags, which need s3:PutObjectTagging",
    ),
    (
        "s3:DeleteObject",
        Some("s3:DeleteObjectVersion"),
        "deleting a version, which needs s3:DeleteObjectVersion",
    ),
    (
        "s3:GetObjectTagging",
        Some("s3:GetObjectVersionTagging"),
        "reading the tags of a version, which needs s3:GetObjectVersionTagging",
    ),
    (
        "s3:PutObjectTagging",
        Some("s3:PutObjectVersionTagging"),
        "setting the tags of a version, which needs s3:PutObjectVersionTagging",
    ),
    (
        "s3:DeleteObjectTagging",
        Some("s3:DeleteObjectVersionTagging"),
        "deleting the tags of a version, which needs s3:DeleteObjectVersionTagging",
    ),
    (
        "s3:GetBucketPolicy",
        None,
        "reading a bucket's policy, which is for its owner",
    ),
    (
        "s3:PutBucketPolicy",
        None,
        "changing a bucket's policy, which is for its owner",
    ),
];

/// Adds the actions for versions, or returns why the policy cannot travel. The policy of a bucket needs no more.
pub(super) fn translate_minio_policy(document: &mut Value) -> Result<(), String> {
    for statement in members(document, "Statement") {
        let denies = statement["Effect"] == "Deny";
        for (field, restricts) in [("Action", denies), ("NotAction", !denies)] {
            let mut actions = members(statement, field).to_vec();
            let count = actions.len();
            for (at, (plain, twin)) in TWINS.into_iter().enumerate() {
                match (names(&actions, plain), names(&actions, twin)) {
                    (true, false) if restricts || at < GRANTED_TWINS => actions.push(twin.into()),
                    (false, true) if denies && !restricts => {
                        return Err(format!(
                            "a Deny spares {twin} but not {plain}, which includes it in MinIO"
                        ));
                    }
                    _ => {}
                }
            }
            if actions.len() > count {
                statement[field] = actions.into();
            }
        }
    }
    Ok(())
}

/// Rewrites the policy of a user, a group or a key, or returns why it cannot travel.
pub fn translate_minio_user_policy(document: &mut Value) -> Result<(), String> {
    translate_minio_policy(document)?;
    for statement in members(document, "Statement") {
        let denies = statement["Effect"] == "Deny";
        if !is_only_about_objects(statement) {
            add_buckets(statement, "Resource", denies);
            add_buckets(statement, "NotResource", !denies);
        }
    }
    Ok(())
}

fn is_only_about_objects(statement: &mut Value) -> bool {
    let is_about_objects = |action: &str| {
        !action.contains(['*', '?'])
            && !action.contains("Bucket")
            && (action.contains("Object") || action.contains("Multipart"))
    };
    let actions = members(statement, "Action");
    !actions.is_empty()
        && actions
            .iter()
            .all(|it| it.as_str().is_some_and(is_about_objects))
}

/// Adds the bucket of each resource in `field` that matches `BUCKET/`. `restricts` tells whether that takes permissions away.
fn add_buckets(statement: &mut Value, field: &str, restricts: bool) {
    let bucket_of = |resource: &Value| {
        let path = resource.as_str()?.strip_prefix(ARN)?;
        let bucket = path.trim_end_matches('*').strip_suffix(['/', '?'])?;
        // A pattern such as `*-logs` would also match keys with that end in any bucket, so no grant gets it.
        let is_exact = path.contains('/') && !bucket.trim_end_matches('*').contains(['*', '?']);
        let is_bucket = !bucket.is_empty() && !bucket.contains('/');
        (is_bucket && (restricts || is_exact)).then(|| Value::from(format!("{ARN}{bucket}")))
    };
    let mut resources = members(statement, field).to_vec();
    let mut buckets = Vec::from_iter(resources.iter().filter_map(bucket_of));
    buckets.retain(|it| !resources.contains(it));
    if !buckets.is_empty() {
        resources.append(&mut buckets);
        statement[field] = resources.into();
    }
}

/// Returns the requests that the policy allows in MinIO, but not here.
pub fn lost_minio_rights(document: &Value) -> Vec<&'static str> {
    let mut document = document.clone();
    let grants = members(&mut document, "Statement")
        .iter_mut()
        .filter(|it| it["Effect"] != "Deny");
    let actions = Vec::from_iter(grants.flat_map(|it| members(it, "Action").to_vec()));
    let lost = NARROWED.into_iter().filter(|(action, needed, _)| {
        names(&actions, action) && needed.is_none_or(|it| !names(&actions, it))
    });
    lost.map(|(.., request)| request).collect()
}

fn names(patterns: &[Value], action: &str) -> bool {
    patterns
        .iter()
        .filter_map(Value::as_str)
        .any(|it| matches(it, action))
}

/// Sorts all lists and fields, which MinIO exports in another order each time.
pub fn sorted_policy(value: &Value) -> Value {
    match value {
        Value::Array(items) => {
            let mut items = Vec::from_iter(items.iter().map(sorted_policy));
            items.sort_by_cached_key(Value::to_string);
            items.into()
        }
        Value::Object(fields) => {
            let fields = BTreeMap::from_iter(fields);
            Value::from_iter(
                fields
                    .into_iter()
                    .map(|(name, it)| (name, sorted_policy(it))),
            )
        }
        other => other.clone(),
    }
}

/// Whether a pattern with `*` and `?` covers the action.
fn matches(pattern: &str, action: &str) -> bool {
    // Whether the pattern so far covers each prefix of the action.
    let mut covers = Vec::from_iter((0..=action.len()).map(|at| at == 0));
    for symbol in pattern.bytes() {
        let mut next = vec![symbol == b'*' && covers[0]];
        for (at, byte) in action.bytes().enumerate() {
            next.push(match symbol {
                b'*' => next[at] || covers[at + 1],
                _ => covers[at] && (symbol == b'?' || symbol.eq_ignore_ascii_case(&byte)),
            });
        }
        covers = next;
    }
    covers[action.len()]
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_restriction_reaches_all_versions_and_a_grant_only_reads_them() {
        let both = json!([
            "s3:*Object",
            "s3:GetObjectVersion",
            "s3:DeleteObjectVersion"
        ]);
        let reads = json!(["s3:*Object", "s3:GetObjectVersion"]);
        for (effect, field, expected) in [
            ("Deny", "Action", &both),
            ("Allow", "NotAction", &both),
            ("Allow", "Action", &reads),
        ] {
            let mut policy = json!({"Statement": {"Effect": effect, field: "s3:*Object"}});
            translate_minio_policy(&mut policy).unwrap();
            assert_eq!(&policy["Statement"][field], expected);
        }
        let mut policy =
            json!({"Statement": {"Effect": "Deny", "NotAction": "s3:GetObjectVersion"}});
        assert!(translate_minio_policy(&mut policy).is_err());
    }

    #[test]
    fn a_resource_that_matches_the_bucket_in_minio_covers_it_here() {
        let arns = |paths: &[&str]| Value::from_iter(paths.iter().map(|it| format!("{ARN}{it}")));
        for (effect, field, action, given, expected) in [
            ("Deny", "Resource", "s3:*", "a/*", &["a/*", "a"][..]),
            ("Deny", "Resource", "s3:ListBucket", "a/", &["a/", "a"]),
            ("Deny", "Resource", "s3:*", "*-a/*", &["*-a/*", "*-a"]),
            ("Allow", "NotResource", "s3:*", "*-a/*", &["*-a/*", "*-a"]),
            ("Allow", "Resource", "s3:Get*", "a*/*", &["a*/*", "a*"]),
            ("Allow", "Resource", "s3:*", "*-a/*", &["*-a/*"]),
            ("Deny", "NotResource", "s3:*", "*-a/*", &["*-a/*"]),
            ("Deny", "Resource", "s3:*", "a/b/*", &["a/b/*"]),
            ("Deny", "Resource", "s3:PutObject", "a/*", &["a/*"]),
        ] {
            let statement = json!({"Effect": effect, "Action": action, field: arns(&[given])});
            let mut policy = json!({"Statement": statement});
            translate_minio_user_policy(&mut policy).unwrap();
            assert_eq!(policy["Statement"][field], arns(expected), "{statement}");
        }
    }

    #[test]
    fn a_grant_for_tags_is_named_unless_it_includes_the_versions() {
        for (action, count) in [("s3:*ObjectTagging", 3), ("s3:*Object*Tagging", 0)] {
            let policy = json!({"Statement": {"Effect": "Allow", "Action": action}});
            assert_eq!(lost_minio_rights(&policy).len(), count, "{action}");
        }
    }
}
