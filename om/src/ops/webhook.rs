//! SetWebhook, ListWebhooks and AdvanceDeliveries (docs/guide/events.md).

use std::cmp::Reverse;

use ozone_om_schema::DeliveryKey;
use ozone_proto::ids::{BucketId, VolumeId};
use ozone_proto::webhook::{
    AdvanceDeliveriesRequest, AdvanceDeliveriesResponse, DeliveryReport, ListWebhooksRequest,
    ListWebhooksResponse, SetWebhookRequest, SetWebhookResponse, WebhookReport,
};
use prost::Message;

use crate::access::identities;
use crate::access::rights::Access;
use crate::error::{Result, refuse};
use crate::leader::Leader;
use crate::ops::operation::{
    LeaderOperation, Operation, Plan, Prepare, RowBound, Serve, Space, Targets, Verb,
    WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::target::Target;
use crate::state::{journal, namespace, webhooks};
use crate::store::layout_version::Feature;
use crate::store::rows::Rows;
use crate::tables;

const MAX_NAME_BYTES: usize = 64;
const MAX_SETTINGS_BYTES: usize = 32 << 10;
/// Maximum number of the deliveries in the report of one webhook.
const MAX_REPORTED: usize = 20;

/// Refuses a name that does not fit into an ARN.
pub(crate) fn check_name(name: &str) -> Result<()> {
    let is_plain = |it: u8| it.is_ascii_alphanumeric() || b"-_".contains(&it);
    if (1..=MAX_NAME_BYTES).contains(&name.len()) && name.bytes().all(is_plain) {
        return Ok(());
    }
    Err(refuse::invalid(format!(
        "the name of a webhook needs 1 to {MAX_NAME_BYTES} of the characters a-z, A-Z, 0-9, - and _"
    )))
}

impl Operation for SetWebhookRequest {
    type Reply = SetWebhookResponse;
    const VERB: Verb = Verb {
        since_layout: Feature::Journal.layout(),
        ..Verb::write(Access::Admin, RowBound::Limited, Space::ByMessage)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::Identity("webhook", &self.name));
    }

    fn plan(&self) -> Plan {
        Plan {
            space: Space::takes_if(self.webhook.is_some()),
            audit_name: self.webhook.is_none().then_some("REMOVE_WEBHOOK"),
            ..Self::VERB.plan()
        }
    }
}

impl WriteOperation for SetWebhookRequest {
    fn validate(&self) -> Result<()> {
        check_name(&self.name)
    }

    async fn prepare(&mut self, ctx: &mut Prepare<'_>) -> Result<()> {
        let Some(webhook) = &mut self.webhook else {
            return Ok(());
        };
        if webhook.encoded_len() > MAX_SETTINGS_BYTES {
            return Err(refuse::invalid(format!(
                "the settings of a webhook may have {MAX_SETTINGS_BYTES} bytes: give only its own authority"
            )));
        }
        ozone_security::webhook::check(webhook).map_err(|it| refuse::invalid(it.to_string()))?;
        if !webhook.token.is_empty() {
            ctx.leader.encrypt_secret(&mut webhook.token).await?;
        }
        Ok(())
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let buckets = match &self.webhook {
            Some(webhook) => webhooks::set(apply, &self.name, webhook)?,
            None => webhooks::remove(apply, &self.name)?,
        };
        // The restore of a backup must not send events to a withdrawn address.
        identities::mark_revoked(apply)?;
        Ok(SetWebhookResponse {
            buckets: buckets as u64,
        })
    }
}

impl Operation for ListWebhooksRequest {
    type Reply = ListWebhooksResponse;
    const VERB: Verb = Verb::leader(Access::Admin, RowBound::Limited);

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl LeaderOperation for ListWebhooksRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        let leader = ctx.leader.clone();
        let found = ctx
            .leader
            .read(move |store| reports(&leader, &store.view()));
        Ok(ListWebhooksResponse {
            webhooks: found.await?,
        })
    }
}

/// Describes all webhooks, for administrators.
pub(crate) fn reports(leader: &Leader, rows: &impl Rows) -> Result<Vec<WebhookReport>> {
    let now_ms = leader.clock.wall_ms();
    let age = |time_ms: i64| now_ms.saturating_sub(time_ms.cast_unsigned());
    let mut reports = Vec::new();
    for (name, row) in webhooks::all(rows)? {
        let mut deliveries = Vec::new();
        for (key, delivery) in webhooks::deliveries(rows, &row)? {
            let Some(bucket) =
                namespace::bucket_by_id(rows, VolumeId(delivery.volume_id), key.bucket)?
            else {
                continue;
            };
            let cursor = delivery.cursor.unwrap_or_default();
            let waiting = journal::read(rows, &bucket, cursor.position, 1)?.entries;
            deliveries.push(DeliveryReport {
                bucket: format!("/{}/{}", bucket.volume, bucket.name),
                author: delivery.author.unwrap_or_default().user,
                lag_ms: waiting.first().map_or(0, |it| age(it.time_ms)),
                error: leader
                    .delivery_errors
                    .get(&key)
                    .map(|it| it.value().clone())
                    .unwrap_or_default(),
                gaps: cursor.gaps,
                last_gap_ms: cursor.last_gap_ms,
            });
        }
        let last_gap_ms = deliveries
            .iter()
            .filter(|it| it.gaps > 0)
            .map(|it| it.last_gap_ms)
            .max();
        let mut webhook = row.webhook.unwrap_or_default();
        let mut report = WebhookReport {
            name,
            has_token: !std::mem::take(&mut webhook.token).is_empty(),
            webhook: Some(webhook),
            buckets: deliveries.len() as u64,
            gaps: deliveries.iter().map(|it| it.gaps).sum(),
            last_gap_age_ms: last_gap_ms.map(age),
            deliveries,
        };
        report
            .deliveries
            .sort_by_key(|it| Reverse((!it.error.is_empty(), it.lag_ms, it.last_gap_ms)));
        report.deliveries.truncate(MAX_REPORTED);
        reports.push(report);
    }
    Ok(reports)
}

impl Operation for AdvanceDeliveriesRequest {
    type Reply = AdvanceDeliveriesResponse;
    const VERB: Verb = Verb {
        since_layout: Feature::Journal.layout(),
        ..Verb::write(Access::Internal, RowBound::PerItem(0), Space::Frees)
    };

    fn targets(&self, _targets: &mut Targets<'_>) {}

    fn plan(&self) -> Plan {
        Plan {
            rows: RowBound::PerItem(self.advances.len()),
            ..Self::VERB.plan()
        }
    }
}

impl WriteOperation for AdvanceDeliveriesRequest {
    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        for advance in &self.advances {
            let key = DeliveryKey::new(advance.webhook_id, BucketId(advance.bucket_id));
            let found = tables::DELIVERY.get(apply, &key)?;
            if let Some(mut row) = found.filter(|it| it.id == advance.delivery_id) {
                row.cursor = advance.cursor;
                apply.put(tables::DELIVERY, &key, &row);
            }
        }
        Ok(AdvanceDeliveriesResponse {})
    }
}
