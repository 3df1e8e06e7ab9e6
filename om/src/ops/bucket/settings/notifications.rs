//! Changes of the notification rules of a bucket.

use std::collections::HashSet;

use ozone_model::events;
use ozone_proto::namespace::BucketRow;
use ozone_proto::settings::{NotificationRule, Notifications};
use ozone_telemetry::audit::shortened;
use prost::Message;

use super::{Rules, name_rules};
use crate::access::anonymous_refusal;
use crate::access::journal::Sight;
use crate::error::{Result, refuse};
use crate::ops::operation::Prepare;
use crate::ops::webhook::check_name;
use crate::state::apply::Apply;
use crate::state::{journal, webhooks};

const MAX_RULES: usize = 100;
/// The removal of a webhook rewrites the rules of all its buckets.
const MAX_BYTES: usize = 16 << 10;

impl Rules for Notifications {
    async fn prepare(&mut self, _ctx: &mut Prepare<'_>) -> Result<()> {
        if !(1..=MAX_RULES).contains(&self.rules.len()) || self.encoded_len() > MAX_BYTES {
            return Err(refuse::invalid(format!(
                "a notification configuration needs 1 to {MAX_RULES} rules, in at most {MAX_BYTES} bytes"
            )));
        }
        let mut ids = HashSet::new();
        for rule in &self.rules {
            check_rule(rule)?;
            if !rule.id.is_empty() && !ids.insert(rule.id.clone()) {
                return Err(refuse::invalid(format!(
                    "two notification rules have the ID {:?}: rename one",
                    rule.id
                )));
            }
        }
        name_rules(self.rules.iter_mut().map(|it| &mut it.id), &ids);
        Ok(())
    }

    fn admit(new: Option<&Self>, bucket: &mut BucketRow, apply: &mut Apply<'_>) -> Result<()> {
        if let Some(new) = new {
            if !journal::is_on(bucket) {
                return Err(refuse::invalid(format!(
                    "events need the journal of the bucket: run `ozone sh bucket update {}/{} --journal on`",
                    bucket.volume, bucket.name
                )));
            }
            check_may_list(new, bucket, apply)?;
        }
        webhooks::update_deliveries(apply, bucket, new)
    }
}

fn check_rule(rule: &NotificationRule) -> Result<()> {
    check_name(&rule.webhook)?;
    if rule.events.is_empty() {
        return Err(refuse::invalid(
            "a notification rule needs an event, such as s3:ObjectCreated:*",
        ));
    }
    match rule.events.iter().find(|it| !events::is_sent(it)) {
        Some(unknown) => Err(refuse::invalid(format!(
            "the event {:?} is never sent: choose among s3:ObjectCreated:* and s3:ObjectRemoved:*, with mc by `--event put,delete`",
            shortened(unknown)
        ))),
        None => Ok(()),
    }
}

/// Events reveal names. Each delivery checks the right again.
fn check_may_list(new: &Notifications, bucket: &BucketRow, apply: &Apply<'_>) -> Result<()> {
    let Some(mut principal) = apply.command.principal.clone() else {
        return Ok(());
    };
    if principal.is_anonymous() {
        return Err(anonymous_refusal());
    }
    principal.s3_action = None;
    for webhook in webhooks::names(new) {
        let request = webhooks::journal_request(bucket, webhooks::common_prefix(new, webhook));
        Sight::of(apply, Some(&principal), &request)?;
    }
    Ok(())
}
