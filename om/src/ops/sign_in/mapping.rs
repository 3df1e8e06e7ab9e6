//! Maps the claims of a verified token to a user or a role, by the rules of its issuer.

use ozone_proto::sign_in::{ClaimCondition, Rule, RuleKind};
use serde_json::Value;

/// Maximum length of the part of a user's name that a claim gives.
const MAX_NAME_BYTES: usize = 128;

/// The identity of a token.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Mapped {
    /// A user or a role.
    pub(super) user: String,
    /// Whether a claim has given the name, so that the user must be new or belong to the token's subject.
    pub(super) is_claimed: bool,
    /// The rules that admit the token. Without any, it is refused.
    pub(super) admitting: Vec<u64>,
    /// The rules that give groups.
    pub(super) groups: Vec<u64>,
    /// The users that rules give the token, also if it asks for a role.
    pub(super) token_users: Vec<String>,
    /// The rules for groups that it fails only for lack of a claim, as if its client had not asked for that.
    pub(super) undecided: Vec<u64>,
}

/// Returns a claim by its name, or by a JSON pointer. Anyone can enter an address of mail that is not verified.
fn claim<'a>(claims: &'a Value, name: &str) -> Option<&'a Value> {
    let verified = &claims["email_verified"];
    match name {
        "email" | "/email" if *verified != true && *verified != "true" => None,
        _ if name.starts_with('/') => claims.pointer(name),
        _ => claims.get(name),
    }
}

/// Whether the token says that it has the claim, but has left it out (OpenID Connect Core 5.6.2). Entra ID does so with
/// the groups of a member of over 200, and in some flows sends only `hasgroups`.
fn is_withheld(claims: &Value, name: &str) -> bool {
    let top = match name.strip_prefix('/') {
        Some(pointer) => pointer.split('/').next().unwrap_or(pointer),
        None => name,
    };
    let is_announced = claims["_claim_names"].get(top).is_some()
        || claims.pointer(&format!("/_claim_names/{top}")).is_some()
        || (top == "groups" && (claims["hasgroups"] == true || claims["hasgroups"] == "true"));
    is_announced && claim(claims, name).is_none()
}

/// `*` matches any text.
fn matches(pattern: &str, text: &str) -> bool {
    let Some((first, rest)) = pattern.split_once('*') else {
        return pattern == text;
    };
    let (middle, last) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = text
        .strip_prefix(first)
        .and_then(|it| it.strip_suffix(last));
    let skip = |inner| {
        middle
            .split('*')
            .try_fold(inner, |rest: &str, part| Some(rest.split_once(part)?.1))
    };
    inner.and_then(skip).is_some()
}

/// A list meets a condition if one of its items does.
fn meets(claims: &Value, condition: &ClaimCondition) -> bool {
    let fits = |value: &Value| match value {
        Value::String(text) => matches(&condition.pattern, text),
        Value::Bool(_) | Value::Number(_) => matches(&condition.pattern, &value.to_string()),
        _ => false,
    };
    match claim(claims, &condition.claim) {
        Some(Value::Array(items)) => items.iter().any(fits),
        found => found.is_some_and(fits),
    }
}

/// Whether the rules of any issuer can give `user` to another than this subject.
pub(super) fn is_shared(user: &str, (issuer, subject): (&str, &str), rules: &[Rule]) -> bool {
    let is_exact = |it: &ClaimCondition| {
        it.claim == "sub" && it.pattern == subject && !it.pattern.contains('*')
    };
    rules
        .iter()
        .filter(|it| it.kind() == RuleKind::User && it.name == user)
        .any(|it| it.issuer != issuer || !it.conditions.iter().any(is_exact))
}

/// Returns the user that a token has without a rule for one. The error is a reason.
pub(super) fn claimed_name(
    claims: &Value,
    (issuer, user_claim): (&str, &str),
) -> Result<String, String> {
    if user_claim.is_empty() {
        return Err(
            "no rule gives it a user, and the issuer has no --user-claim: ask for a role"
                .to_owned(),
        );
    }
    let is_plain = |it: u8| it.is_ascii_alphanumeric() || b"._-+@".contains(&it);
    let name = claim(claims, user_claim).and_then(Value::as_str);
    let name =
        name.filter(|it| (1..=MAX_NAME_BYTES).contains(&it.len()) && it.bytes().all(is_plain));
    let name = name.ok_or_else(|| {
        format!("its claim {user_claim} is missing, unverified, or no name of up to {MAX_NAME_BYTES} letters, digits and ._-+@")
    })?;
    Ok(format!("{name}@{issuer}"))
}

/// `naming` has the issuer of `rules`, and its claim for users. An empty `role` asks for the token's own user. The error is a reason.
pub(super) fn map(
    claims: &Value,
    naming: (&str, &str),
    rules: &[Rule],
    role: &str,
) -> Result<Mapped, String> {
    // Without the claim, the token would escape the Deny of a group that it belongs to.
    let mut tested = rules.iter().flat_map(|it| &it.conditions);
    if let Some(ClaimCondition { claim, .. }) = tested.find(|it| is_withheld(claims, &it.claim)) {
        return Err(format!(
            "it leaves out its claim {claim}, which a rule tests. An issuer does that if the claim is too long: \
             let it send only the groups that are assigned to this application"
        ));
    }
    let met = |kind| {
        let is_met = move |rule: &&Rule| {
            rule.kind() == kind && rule.conditions.iter().all(|it| meets(claims, it))
        };
        Vec::from_iter(rules.iter().filter(is_met))
    };
    let ids = |rules: &[&Rule]| Vec::from_iter(rules.iter().map(|it| it.id));
    let users = met(RuleKind::User);
    let token_users = Vec::from_iter(users.iter().map(|it| it.name.clone()));
    if !role.is_empty() {
        let mut roles = met(RuleKind::Role);
        roles.retain(|it| it.name == role);
        return match roles.is_empty() {
            true => Err(format!(
                "no rule gives it the role '{role}': see `ozone issuer map`"
            )),
            false => Ok(Mapped {
                user: role.to_owned(),
                admitting: ids(&roles),
                token_users,
                ..Default::default()
            }),
        };
    }
    let groups = ids(&met(RuleKind::Group));
    let may_meet = |it: &ClaimCondition| claim(claims, &it.claim).is_none() || meets(claims, it);
    let possible = rules
        .iter()
        .filter(|it| it.kind() == RuleKind::Group && it.conditions.iter().all(may_meet));
    let undecided = Vec::from_iter(possible.map(|it| it.id).filter(|it| !groups.contains(it)));
    if let Some(first) = users.first() {
        return match users.iter().find(|it| it.name != first.name) {
            Some(other) => Err(format!(
                "the rules {} and {} give it different users: remove one",
                first.id, other.id
            )),
            None => Ok(Mapped {
                user: first.name.clone(),
                admitting: ids(&users),
                groups,
                undecided,
                token_users,
                ..Default::default()
            }),
        };
    }
    Ok(Mapped {
        undecided,
        token_users,
        user: claimed_name(claims, naming)?,
        is_claimed: true,
        admitting: groups.clone(),
        groups,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_star_matches_any_text_and_the_rest_matches_exactly() {
        for (pattern, text, expected) in [
            ("a", "a", true),
            ("a", "ab", false),
            ("*", "", true),
            ("*@example.org", "ann@example.org", true),
            ("*@example.org", "ann@example.org.evil", false),
            ("ab*ba", "aba", false),
            ("a*b*c*d", "a-b-c-d", true),
            ("a*b*c*d", "a-c-b-d", false),
        ] {
            assert_eq!(matches(pattern, text), expected, "{pattern} {text}");
        }
    }

    #[test]
    fn a_token_that_leaves_out_a_tested_claim_is_refused() {
        let rule = |claim: &str| Rule {
            kind: RuleKind::Group.into(),
            conditions: vec![ClaimCondition {
                claim: claim.into(),
                pattern: "contractors".into(),
            }],
            ..Rule::default()
        };
        let pointer = json!({"sub": "ann", "_claim_names": {"groups": "src1"}});
        for (claims, tested, is_refused) in [
            (&pointer, "groups", true),
            (&pointer, "/groups", true),
            (&pointer, "roles", false),
            (&json!({"sub": "ann", "hasgroups": true}), "groups", true),
            (&json!({"sub": "ann"}), "groups", false),
        ] {
            let mapped = map(claims, ("corp", "sub"), &[rule(tested)], "");
            let reason = mapped.err().unwrap_or_default();
            assert_eq!(
                reason.contains("leaves out"),
                is_refused,
                "{claims} {tested}"
            );
        }
    }

    #[test]
    fn a_condition_reads_lists_and_nested_claims_but_no_unverified_address() {
        let claims = json!({
            "groups": ["a", "b"], "kubernetes.io": {"namespace": "n"}, "staff": true,
            "email": "ann@example.org",
        });
        for (claim, pattern, expected) in [
            ("groups", "b", true),
            ("groups", "c", false),
            ("/kubernetes.io/namespace", "n", true),
            ("kubernetes.io", "*", false),
            ("staff", "true", true),
            ("absent", "*", false),
            ("email", "*", false),
            ("/email", "*", false),
        ] {
            let condition = ClaimCondition {
                claim: claim.into(),
                pattern: pattern.into(),
            };
            assert_eq!(meets(&claims, &condition), expected, "{claim}");
        }
    }
}
