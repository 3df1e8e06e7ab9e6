//! Takes a policy apart, and puts it together for a bucket of another name.

use serde_json::{Result, Value, json};

/// The start of each resource.
pub(super) const ARN: &str = "arn:aws:s3:::";
/// No bucket has this name.
const ANY_BUCKET: &str = "$BUCKET";

/// Returns the statements that deny, and those that allow. Both lists are sorted.
pub(super) fn split(document: &str) -> Result<(Vec<String>, Vec<String>)> {
    let (mut denials, mut grants) = (Vec::new(), Vec::new());
    if !document.is_empty() {
        let mut root: Value = serde_json::from_str(document)?;
        for statement in members(&mut root, "Statement") {
            rename(statement, ANY_BUCKET);
            match statement["Effect"] == "Deny" {
                true => denials.push(statement.to_string()),
                false => grants.push(statement.to_string()),
            }
        }
    }
    for list in [&mut denials, &mut grants] {
        list.sort_unstable();
        list.dedup();
    }
    Ok((denials, grants))
}

/// Reverses [`split`].
pub(super) fn join(denials: &[String], grants: &[String], bucket: &str) -> Result<String> {
    let mut statements = Vec::new();
    for text in denials.iter().chain(grants) {
        let mut statement = serde_json::from_str(text)?;
        rename(&mut statement, bucket);
        statements.push(statement);
    }
    Ok(match statements.is_empty() {
        true => String::new(),
        false => json!({"Version": "2012-10-17", "Statement": statements}).to_string(),
    })
}

/// Whether a statement treats all users alike.
pub(super) fn is_for_everyone(statement: &str) -> bool {
    let Ok(mut parsed) = serde_json::from_str::<Value>(statement) else {
        return false;
    };
    let is_anyone = [json!("*"), json!({"AWS": "*"}), json!({"AWS": ["*"]})]
        .contains(&parsed["Principal"].take());
    let text = parsed.to_string().to_ascii_lowercase();
    is_anyone
        && !["aws:user", "aws:principal"]
            .iter()
            .any(|it| text.contains(it))
}

/// A field has one value or a list.
pub(super) fn members<'a>(object: &'a mut Value, field: &str) -> &'a mut [Value] {
    match object.get_mut(field) {
        Some(Value::Array(all)) => all,
        Some(one) => std::slice::from_mut(one),
        None => &mut [],
    }
}

/// A resource can name only its own bucket, or a link through which the policy was set.
fn rename(statement: &mut Value, to: &str) {
    for field in ["Resource", "NotResource"] {
        for resource in members(statement, field) {
            if let Some(path) = resource.as_str().and_then(|it| it.strip_prefix(ARN))
                && !path.starts_with('*')
            {
                let rest = path.trim_start_matches(|it| it != '/' && it != '*');
                *resource = format!("{ARN}{to}{rest}").into();
            }
        }
    }
}
