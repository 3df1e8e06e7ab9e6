//! RecordSignIn: stores the user, the groups and the key of a token that the leader has verified.

use ozone_om_schema::{IssuerRuleKey, SubjectKey, UserKey};
use ozone_proto::namespace::{IssuerLink, S3SecretRow, UserRow};
use ozone_proto::om::Status;
use ozone_proto::sign_in::{RecordSignInRequest, RecordSignInResponse};
use ozone_security::digest;

use crate::access::rights::Access;
use crate::access::{disabled, identities, issuers};
use crate::error::{OmError, Result};
use crate::ops::credentials::{s3_keys, s3_secret};
use crate::ops::operation::{Operation, Plan, RowBound, Space, Targets, Verb, WriteOperation};
use crate::state::apply::Apply;
use crate::state::namespace::ROW_VERSION;
use crate::store::layout_version::Feature;
use crate::store::rows::Rows;
use crate::tables;

pub(super) fn denied(reason: impl Into<String>) -> OmError {
    OmError::refused(Status::PermissionDenied, reason)
}

pub(super) fn subject_key(url: &str, subject: &str) -> SubjectKey {
    SubjectKey::new(digest(format!("{url}\0{subject}").as_bytes()))
}

/// Returns the user that a claim has created for a subject. It keeps that user, so a new name does not evade a block.
pub(super) fn user_of(rows: &impl Rows, url: &str, subject: &str) -> Result<Option<String>> {
    let found = tables::SUBJECT.get(rows, &subject_key(url, subject))?;
    Ok(found.map(|key| key.name()))
}

/// Whether a claim may create the user. It does not count that the name was disabled before its first sign-in.
pub(super) fn is_free(rows: &impl Rows, name: &str) -> Result<bool> {
    let rest = |row| UserRow {
        version: 0,
        disabled_ms: 0,
        ended_ms: 0,
        ..row
    };
    Ok(
        identities::user(rows, name)?.is_none_or(|it| rest(it) == UserRow::default())
            && s3_secret::find(rows, name)?.is_none()
            && !s3_keys::has_key(rows, name)?,
    )
}

/// Binds a new user to its subject.
fn add_subject(apply: &mut Apply<'_>, name: &str, link: &IssuerLink) -> Result<()> {
    if user_of(apply, &link.url, &link.subject)?.is_some() {
        return Err(denied("it has just signed in with another name: try again"));
    }
    let key = subject_key(&link.url, &link.subject);
    apply.put(tables::SUBJECT, &key, &UserKey::new(name));
    Ok(())
}

/// Returns the user's row with the link of the request, or `None` if it needs no change. Refuses a user that the token
/// may not have.
pub(super) fn linked(rows: &impl Rows, request: &RecordSignInRequest) -> Result<Option<UserRow>> {
    let name = &request.user;
    let found = identities::user(rows, name)?;
    let Some(link) = &request.link else {
        return Ok(None);
    };
    let is_claimed = !link.subject.is_empty();
    if is_claimed
        && !is_free(rows, name)?
        && user_of(rows, &link.url, &link.subject)?.as_ref() != Some(name)
    {
        return Err(denied(format!(
            "the user '{name}' exists, and is not that of this subject: only a rule of `ozone issuer map --user` can give it"
        )));
    }
    let mut user = found.unwrap_or(UserRow {
        version: ROW_VERSION,
        ..Default::default()
    });
    match user.links.iter_mut().find(|it| it.url == link.url) {
        Some(old) => match merged(&in_force(rows, old)?, link) {
            new if new == *old => return Ok(None),
            new => *old = new,
        },
        None => user.links.push(merged(&IssuerLink::default(), link)),
    }
    Ok(Some(user))
}

/// Drops the groups that have ended with the rule for their user, so that the subject of another rule does not inherit them.
fn in_force(rows: &impl Rows, link: &IssuerLink) -> Result<IssuerLink> {
    let (mut link, key) = (link.clone(), IssuerRuleKey::new(link.user_rule));
    if link.user_rule != 0 && !tables::ISSUER_RULE.contains(rows, &key)? {
        link.rules.clear();
        link.lapsed.clear();
    }
    Ok(link)
}

/// Returns the link after a token. `token.lapsed` has the rules whose claim it lacks.
fn merged(old: &IssuerLink, token: &IssuerLink) -> IssuerLink {
    let is_newest = token.issued >= old.issued;
    let mut link = old.clone();
    if is_newest {
        // Another client of the user may get a claim that this one lacks. Its groups stay, but last no longer.
        let mut staying = issuers::held_rules(token);
        staying.extend(&token.lapsed);
        link.rules.retain(|it| staying.contains(&it.id));
        link.lapsed.retain(|it| staying.contains(it));
        link = IssuerLink {
            rules: link.rules,
            lapsed: link.lapsed,
            ..token.clone()
        };
        // The user still belongs to the subject that has claimed it.
        if link.subject.is_empty() {
            link.subject.clone_from(&old.subject);
        }
    }
    for given in &token.rules {
        if let Some(held) = link.rules.iter_mut().find(|it| it.id == given.id) {
            held.expires_ms = held.expires_ms.max(given.expires_ms);
        } else if is_newest || link.lapsed.contains(&given.id) {
            // An older token must not bring back a group that the issuer has withdrawn.
            link.lapsed.retain(|it| *it != given.id);
            link.rules.push(*given);
        }
    }
    link.rules.sort_unstable_by_key(|it| it.id);
    link
}

impl Operation for RecordSignInRequest {
    type Reply = RecordSignInResponse;
    const VERB: Verb = Verb {
        since_layout: Feature::Issuers.layout(),
        ..Verb::write(Access::Internal, RowBound::Limited, Space::ByMessage)
    };

    fn targets(&self, _targets: &mut Targets<'_>) {}

    fn plan(&self) -> Plan {
        Plan {
            space: Space::takes_if(self.key.is_some()),
            ..Self::VERB.plan()
        }
    }
}

impl WriteOperation for RecordSignInRequest {
    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        disabled::check(apply, &self.user)?;
        if let Some(mut user) = linked(apply, self)? {
            if let Some(link) = self.link.as_ref().filter(|it| !it.subject.is_empty())
                && is_free(apply, &self.user)?
            {
                add_subject(apply, &self.user, link)?;
                user.added_ms = apply.time_ms().max(1);
            }
            identities::put_user(apply, &self.user, &user)?;
        }
        if let Some(key) = &self.key {
            let key = S3SecretRow {
                created_ms: apply.time_ms(),
                ..(**key).clone()
            };
            if issuers::has_ended(apply, &key)? {
                return Err(denied("it has just lost its rule or its user"));
            }
            if s3_secret::find(apply, &self.access_id)?.is_none() {
                s3_keys::store_temporary(apply, &self.access_id, key)?;
            }
        }
        Ok(RecordSignInResponse {})
    }
}

#[cfg(test)]
mod tests {
    use ozone_proto::namespace::HeldRule;

    use super::*;

    fn link(issued: u64, rules: &[(u64, i64)], lapsed: &[u64]) -> IssuerLink {
        let held = |&(id, expires_ms): &(u64, i64)| HeldRule { id, expires_ms };
        IssuerLink {
            issued,
            rules: Vec::from_iter(rules.iter().map(held)),
            lapsed: lapsed.to_vec(),
            ..Default::default()
        }
    }

    #[test]
    fn a_token_prolongs_exactly_the_groups_that_it_confirms() {
        let old = link(5, &[(1, 100), (2, 100)], &[3]);
        for (token, expected) in [
            // It lacks the claim of 2 and 3.
            (
                link(6, &[(1, 200)], &[2, 3]),
                link(6, &[(1, 200), (2, 100)], &[3]),
            ),
            // It withdraws 2 and 3, and its key is shorter.
            (
                link(6, &[(1, 50), (4, 50)], &[]),
                link(6, &[(1, 100), (4, 50)], &[]),
            ),
            // It is older, so it neither withdraws 2 nor gives 4.
            (
                link(4, &[(1, 200), (3, 200), (4, 200)], &[]),
                link(5, &[(1, 200), (2, 100), (3, 200)], &[]),
            ),
        ] {
            assert_eq!(merged(&old, &token), expected);
            assert_eq!(merged(&expected, &token), expected);
        }
    }

    #[test]
    fn each_group_lapses_at_its_own_time() {
        let mut user = UserRow {
            links: vec![link(5, &[(1, 200), (2, 100)], &[3])],
            ..Default::default()
        };
        issuers::lapse(&mut user, 100);
        assert_eq!(user.links, [link(5, &[(1, 200)], &[3, 2])]);
    }
}
