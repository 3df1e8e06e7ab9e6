//! Named policies, which bind a caller through its user, its groups or its role (docs/guide/permissions.md).
//!
//! Their statements join the policy of each bucket that they are about. So all that protects a `Deny` of a bucket's policy
//! against renames, links, the trash and the caches of mounts protects theirs too.

use ozone_model::native_acl::Identity;
use ozone_proto::identity::AttachedPolicy;
use ozone_proto::namespace::{BucketRow, Policy, Statement};

use super::place::{Depth, Place};
use super::policy::{self, Effect, Question};
use super::rules;
use crate::error::Result;
use crate::state::principal::Principal;
use crate::store::rows::Rows;

/// Returns the statements of a named policy that allow `user` something in `bucket`, in the form of those of a bucket.
pub fn allowances_in(policy: &Policy, bucket: &str, user: &str) -> Vec<Statement> {
    let caller = Identity {
        user: user.to_owned(),
        ..Identity::default()
    };
    let allowing = policy.statements.iter().filter(|it| !it.deny);
    allowing
        .filter_map(|it| policy::within_bucket(it, bucket, &caller))
        .collect()
}

/// Returns whether a statement in the policy of a [`Place`] is an `Allow` of a named policy.
pub(super) fn is_attached_grant(statement: &Statement) -> bool {
    !statement.deny && statement.except_users
}

impl Principal {
    fn policies_of<'a>(
        &'a self,
        volume: &'a str,
    ) -> impl Iterator<Item = (&'a AttachedPolicy, &'a Policy)> {
        let all = self.attached.policies.iter();
        all.filter(move |it| it.volume == volume)
            .filter_map(|it| Some((it, it.policy.as_ref()?)))
    }

    /// Returns the statements about a bucket, in the form of those of its own policy.
    fn statements_in(&self, volume: &str, bucket: &str) -> Vec<Statement> {
        let mut found = Vec::new();
        for (attached, policy) in self.policies_of(volume) {
            for statement in &policy.statements {
                let inner = policy::within_bucket(statement, bucket, &self.identity);
                found.extend(inner.map(|inner| Statement {
                    name: format!("{} (from the policy {})", inner.name, attached.name),
                    // It names all callers without being public, which no `Allow` of a bucket can.
                    users: Vec::new(),
                    except_users: true,
                    ..inner
                }));
            }
        }
        found
    }

    /// Adds the caller's statements to the policy of `place`. Anyone can make a link, so only a `Deny` counts for its name.
    pub(super) fn attach_to(&self, place: &mut Place, only_denials: bool) {
        if self.attached.policies.is_empty() || matches!(place.depth, Depth::Root | Depth::Volume) {
            return;
        }
        let named = (place.volume.clone(), place.bucket.clone());
        let (volume, bucket) = place.resolved.as_ref().unwrap_or(&named);
        let mut added = self.statements_in(volume, bucket);
        added.retain(|it| it.deny || !only_denials);
        if place.resolved.as_ref().is_some_and(|it| *it != named) {
            let of_link = self.statements_in(&named.0, &named.1);
            added.extend(of_link.into_iter().filter(|it| it.deny));
        }
        if !added.is_empty() {
            let policy = place.rules.policy.get_or_insert_default();
            policy.statements.extend(added);
        }
    }

    /// Returns the policy of a bucket with the caller's statements.
    pub(super) fn policy_in(&self, rows: &impl Rows, bucket: &BucketRow) -> Result<Option<Policy>> {
        let mut policy = rules::of(rows, bucket)?.policy;
        let added = self.statements_in(&bucket.volume, &bucket.name);
        if !added.is_empty() {
            policy.get_or_insert_default().statements.extend(added);
        }
        Ok(policy)
    }

    /// Returns the rule that denies `question`, whose resource lacks the bucket. Unlike the bucket's own policy, a named one also
    /// binds the owner's right to change that policy, and the listing of the volume.
    pub(super) fn check_attached(
        &self,
        place: &Place,
        question: &Question<'_>,
    ) -> Result<(), String> {
        if self.attached.policies.is_empty() {
            return Ok(());
        }
        let resolved = place
            .resolved
            .iter()
            .map(|(volume, bucket)| (volume, bucket));
        for (volume, bucket) in resolved.chain([(&place.volume, &place.bucket)]) {
            let resource = &format!("{bucket}{}", question.resource);
            let question = Question {
                resource,
                ..*question
            };
            for (attached, policy) in self.policies_of(volume) {
                if let Effect::Deny(name) = policy::evaluate(policy, &question) {
                    let policy = &attached.name;
                    return Err(format!("statement {name} of the policy {policy} denies it"));
                }
            }
        }
        Ok(())
    }
}
