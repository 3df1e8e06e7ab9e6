//! Changes of the lifecycle rules of a bucket.

use std::collections::HashSet;

use ozone_proto::namespace::BucketRow;
use ozone_proto::settings::{Due, Lifecycle, LifecycleRule};

use super::{Rules, name_rules};
use crate::error::{Result, refuse};
use crate::ops::operation::Prepare;
use crate::state::apply::Apply;
use crate::state::clock;
use crate::state::lifecycle::{DAY_MS, SCHEME, actions_on_keys, transitions};

const MAX_RULES: usize = 1000;
const MAX_ID_CHARACTERS: usize = 255;
const MAX_SPARED_VERSIONS: u32 = 100;

impl Rules for Lifecycle {
    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        if !(1..=MAX_RULES).contains(&self.rules.len()) {
            return Err(refuse::invalid(format!(
                "a lifecycle configuration needs 1 to {MAX_RULES} rules"
            )));
        }
        let mut ids = HashSet::new();
        for rule in &self.rules {
            let is_repeated = !rule.id.is_empty() && !ids.insert(rule.id.clone());
            if let Some(fault) = fault_of(rule).or(is_repeated.then_some("its ID must be unique")) {
                return Err(refuse::invalid(format!(
                    "lifecycle rule {:?}: {fault}",
                    rule.id
                )));
            }
        }
        name_rules(self.rules.iter_mut().map(|it| &mut it.id), &ids);
        if self
            .rules
            .iter()
            .flat_map(transitions)
            .any(|it| it.keeps_redundancy)
        {
            ctx.leader.check_classes()?;
        }
        let mut enabled = self
            .rules
            .iter()
            .filter(|it| it.enabled)
            .flat_map(transitions);
        if enabled.any(|it| !it.keeps_redundancy) {
            Box::pin(ctx.leader.blocks.check_datanodes(SCHEME)).await?;
        }
        Ok(())
    }

    fn admit(new: Option<&Self>, _bucket: &mut BucketRow, apply: &mut Apply<'_>) -> Result<()> {
        if new.is_some() {
            clock::start(apply)?;
        }
        Ok(())
    }
}

fn fault_of(rule: &LifecycleRule) -> Option<&'static str> {
    let filter = rule.filter.clone().unwrap_or_default();
    let tag_keys: HashSet<_> = filter.tags.iter().map(|tag| &tag.key).collect();
    let needs_object =
        !filter.tags.is_empty() || filter.larger_than.or(filter.smaller_than).is_some();
    let is_immediate =
        |due: Option<Due>| due.is_some_and(|it| it.days == 0 && it.date_ms.is_none());
    let is_late = |transition: Option<Due>, expiration: Option<Due>| {
        transition.zip(expiration).is_some_and(|(a, b)| {
            a.date_ms.is_some() != b.date_ms.is_some() || (a.date_ms, a.days) >= (b.date_ms, b.days)
        })
    };
    let faults = [
        (
            rule.id.chars().count() > MAX_ID_CHARACTERS,
            "its ID must have at most 255 characters",
        ),
        (
            actions_on_keys(rule).next().is_none()
                && rule.expires_lone_markers.is_none()
                && rule.upload_days.is_none(),
            "it needs at least one action",
        ),
        (
            is_immediate(rule.expiration)
                || is_immediate(rule.noncurrent_expiration)
                || rule.upload_days == Some(0),
            "the days of an expiration must be a positive integer",
        ),
        (
            actions_on_keys(rule).any(|due| !due.date_ms().is_multiple_of(DAY_MS)),
            "a date must be at midnight UTC",
        ),
        (
            actions_on_keys(rule).any(|due| due.spared_versions > MAX_SPARED_VERSIONS),
            "it can keep at most 100 newer noncurrent versions",
        ),
        (
            is_late(rule.transition, rule.expiration)
                || is_late(rule.noncurrent_transition, rule.noncurrent_expiration),
            "a transition must precede the expiration, and both must use either days or dates",
        ),
        (
            needs_object && (rule.upload_days.is_some() || rule.expires_lone_markers()),
            "uploads and delete markers have no tags or size: give them a rule of their own",
        ),
        (
            tag_keys.len() < filter.tags.len(),
            "its filter must name each tag once",
        ),
        (
            filter
                .smaller_than
                .is_some_and(|limit| limit <= filter.larger_than()),
            "the upper size must exceed the lower one",
        ),
    ];
    faults
        .into_iter()
        .find_map(|(applies, fault)| applies.then_some(fault))
}
