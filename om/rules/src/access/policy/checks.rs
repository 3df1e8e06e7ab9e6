//! Finds the parts of a well-formed statement that could never take effect.

use ozone_model::native_acl::Identity;
use ozone_proto::namespace::Statement;

use super::pattern::matches;
use super::{covers, keys};
use crate::access::actions::{self, Scope};

/// The services whose actions the session policies of Hadoop and other tools name.
const OTHER_SERVICES: [&str; 5] = ["dynamodb:", "iam:", "kms:", "s3express:", "sts:"];

/// Checks a statement of a bucket's policy, or else of a session policy. The error names the fault and its remedy.
pub(super) fn check(statement: &Statement, of_bucket: bool) -> Result<(), String> {
    for action in &statement.actions {
        check_action(statement, action, of_bucket)?;
    }
    let conditions = statement.conditions.iter();
    let prefixes = conditions
        .filter(|it| keys::name(it) == keys::PREFIX)
        .flat_map(|it| &it.values);
    let is_strict = !is_lenient(statement, of_bucket);
    for condition in statement.conditions.iter().filter(|_| is_strict) {
        let has_key = |action: &str| keys::scope(condition).is_some_and(|it| it.includes(action));
        if !actions::all().any(|(it, _)| has_key(it) && covers(statement, it, &Identity::default()))
        {
            let key = keys::name(condition);
            return Err(format!(
                "no action of the statement has the condition key {key}: remove it"
            ));
        }
    }
    if is_strict && prefixes.clone().next().is_some() && !is_about_listings(statement, of_bucket) {
        return Err(
            "s3:prefix applies only to s3:ListBucket on the ARN of a bucket: name keys in Resource"
                .to_owned(),
        );
    }
    let keys = statement
        .resources
        .iter()
        .filter_map(|it| Some(it.split_once('/')?.1));
    let is_snapshot = |key: &&str| key.split(['/', '*']).next() == Some(".snapshot");
    match keys.chain(prefixes.map(String::as_str)).find(is_snapshot) {
        Some(key) => Err(format!(
            "{key:?} matches nothing: name a key in a snapshot without .snapshot/NAME/"
        )),
        None => Ok(()),
    }
}

/// Returns the actions that `pattern` matches.
fn named(pattern: &str) -> impl Iterator<Item = (&'static str, Scope)> {
    actions::all().filter(move |(name, _)| matches(pattern, name, &Identity::default()))
}

/// Tools generate session policies that allow more than applies, which is harmless.
fn is_lenient(statement: &Statement, of_bucket: bool) -> bool {
    !(of_bucket || statement.deny || statement.except_actions || statement.except_resources)
}

fn check_action(statement: &Statement, action: &str, of_bucket: bool) -> Result<(), String> {
    let is_lenient = is_lenient(statement, of_bucket);
    let is_foreign = OTHER_SERVICES.iter().any(|it| action.starts_with(it));
    if (is_foreign && !of_bucket) || (is_lenient && action.contains(':')) {
        return Ok(());
    }
    if named(action).next().is_none() {
        return Err(format!(
            "Policy has invalid action {action:?}: use one of S3, such as s3:GetObject"
        ));
    }
    if is_lenient
        || statement.except_actions
        || named(action).any(|(_, scope)| reaches(statement, scope, of_bucket))
    {
        return Ok(());
    }
    Err(format!(
        "s3:{action} does not apply to any resource in the statement: actions on keys need BUCKET/KEY or BUCKET/*, \
         and actions on a bucket need BUCKET"
    ))
}

/// Returns whether a resource of the statement can be of this kind.
fn reaches(statement: &Statement, scope: Scope, of_bucket: bool) -> bool {
    let fits = |resource: &String| match scope {
        Scope::Key => {
            resource.contains('*')
                || resource
                    .split_once('/')
                    .is_some_and(|(_, key)| !key.is_empty())
        }
        // The resources of a bucket's policy lack the name of the bucket.
        Scope::Bucket if of_bucket => resource.trim_matches('*').is_empty(),
        Scope::Bucket => !resource.is_empty() && !resource.contains('/'),
        Scope::Account => !of_bucket && resource == "*",
    };
    (statement.deny && statement.except_resources) || statement.resources.iter().any(fits)
}

/// Returns whether the statement applies to listings, and names no action that never has a prefix.
fn is_about_listings(statement: &Statement, of_bucket: bool) -> bool {
    let lists =
        |pattern: &String| named(pattern).any(|(name, _)| keys::Scope::Listings.includes(name));
    let has_actions = if statement.except_actions {
        covers(statement, "listbucket", &Identity::default())
    } else {
        statement.actions.iter().all(lists)
    };
    has_actions && reaches(statement, Scope::Bucket, of_bucket)
}
