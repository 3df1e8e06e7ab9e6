//! The webhooks, and the deliveries that the notification rules of buckets imply (docs/design/metadata.md).

use std::collections::BTreeSet;

use ozone_kv::Keys;
use ozone_om_schema::{BucketSettingKey, DeliveryKey, WebhookKey};
use ozone_proto::ids::VolumeId;
use ozone_proto::journal::ReadJournalRequest;
use ozone_proto::namespace::BucketRow;
use ozone_proto::om::Status;
use ozone_proto::settings::{BucketSetting, Notifications, SettingKind, TypedSetting};
use ozone_proto::webhook::{Author, Cursor, DeliveryRow, Webhook, WebhookRow};

use crate::error::{OmError, Result, refuse};
use crate::state::apply::Apply;
use crate::state::journal;
use crate::state::namespace::ROW_VERSION;
use crate::store::rows::Rows;
use crate::tables;

/// Maximum number of webhooks.
pub const MAX_WEBHOOKS: usize = 32;
/// Maximum number of the buckets that send events to one webhook. Its removal changes them all.
pub const MAX_BUCKETS: usize = 1000;

/// Returns all webhooks, with their names.
pub fn all(rows: &impl Rows) -> Result<Vec<(String, WebhookRow)>> {
    let found = tables::WEBHOOK.scan(rows, &Keys::all(), MAX_WEBHOOKS)?;
    Ok(Vec::from_iter(
        found.into_iter().map(|(key, row)| (key.name(), row)),
    ))
}

/// Refuses a name that no webhook has.
pub fn find(rows: &impl Rows, name: &str) -> Result<WebhookRow> {
    let found = tables::WEBHOOK.get(rows, &WebhookKey::new(name))?;
    found.ok_or_else(|| {
        refuse::invalid(format!(
            "the webhook '{name}' does not exist: an administrator can run `ozone webhook list` and `ozone webhook add`"
        ))
    })
}

/// Returns the deliveries to one webhook.
pub fn deliveries(
    rows: &impl Rows,
    webhook: &WebhookRow,
) -> Result<Vec<(DeliveryKey, DeliveryRow)>> {
    tables::DELIVERY.scan(rows, &DeliveryKey::of_webhook(webhook.id), MAX_BUCKETS)
}

fn setting_key(key: &DeliveryKey, row: &DeliveryRow) -> BucketSettingKey {
    BucketSettingKey::new(
        SettingKind::Notifications as u64,
        VolumeId(row.volume_id),
        key.bucket,
    )
}

fn stored(rows: &impl Rows, key: &BucketSettingKey) -> Result<Notifications> {
    let setting = tables::BUCKET_SETTING.get(rows, key)?;
    Ok(setting
        .as_ref()
        .and_then(Notifications::of)
        .cloned()
        .unwrap_or_default())
}

/// Returns the notifications of a bucket. They have no rule if they are not set.
pub fn notifications(rows: &impl Rows, bucket: &BucketRow) -> Result<Notifications> {
    stored(
        rows,
        &BucketSettingKey::of(bucket, SettingKind::Notifications),
    )
}

/// Refuses a user that the webhook does not list.
pub fn check_user(name: &str, row: &WebhookRow, user: &str) -> Result<()> {
    let mut users = row.webhook.iter().flat_map(|it| &it.users).peekable();
    if users.peek().is_none() || users.any(|it| it == user) {
        return Ok(());
    }
    let message = format!(
        "user '{user}' may not send events to the webhook '{name}': an administrator can allow it with `ozone webhook add --user`"
    );
    Err(OmError::refused(Status::PermissionDenied, message))
}

/// Adds a webhook, or replaces its settings. Returns the number of its buckets.
pub fn set(apply: &mut Apply<'_>, name: &str, webhook: &Webhook) -> Result<usize> {
    let all = all(apply)?;
    let old = all.iter().find(|(it, _)| it == name).map(|(_, row)| row.id);
    if old.is_none() && all.len() == MAX_WEBHOOKS {
        return Err(refuse::invalid(format!(
            "a cluster may have {MAX_WEBHOOKS} webhooks: remove one"
        )));
    }
    let row = WebhookRow {
        version: ROW_VERSION,
        id: old.unwrap_or(apply.index),
        webhook: Some(webhook.clone()),
    };
    apply.put(tables::WEBHOOK, &WebhookKey::new(name), &row);
    Ok(deliveries(apply, &row)?.len())
}

/// Removes a webhook with its rules, which would otherwise pass to the next one of that name. Returns the number of its buckets.
pub fn remove(apply: &mut Apply<'_>, name: &str) -> Result<usize> {
    let deliveries = deliveries(apply, &find(apply, name)?)?;
    for (key, row) in &deliveries {
        apply.delete(tables::DELIVERY, key);
        let key = setting_key(key, row);
        let mut left = stored(apply, &key)?;
        left.rules.retain(|it| it.webhook != name);
        match left.rules.is_empty() {
            true => apply.delete(tables::BUCKET_SETTING, &key),
            false => apply.put(tables::BUCKET_SETTING, &key, &BucketSetting::from(left)),
        }
    }
    apply.delete(tables::WEBHOOK, &WebhookKey::new(name));
    Ok(deliveries.len())
}

/// Gives each delivery a gap. After a restore from a backup, its receiver may have heard of changes that are undone.
pub fn interrupt(apply: &mut Apply<'_>) -> Result<()> {
    for (name, webhook) in all(apply)? {
        // This write makes the leader load its deliveries again.
        apply.put(tables::WEBHOOK, &WebhookKey::new(&name), &webhook);
        for (key, mut row) in deliveries(apply, &webhook)? {
            let position = row
                .cursor
                .get_or_insert_default()
                .position
                .get_or_insert_default();
            // No entry has this position, and it skips none.
            (position.index, position.ordinal) = (position.index.saturating_sub(1), u32::MAX);
            row.id = apply.index;
            apply.put(tables::DELIVERY, &key, &row);
        }
    }
    Ok(())
}

/// Returns the longest text that begins the prefix of each rule for `webhook`.
pub fn common_prefix<'a>(notifications: &'a Notifications, webhook: &str) -> &'a str {
    let rules = notifications
        .rules
        .iter()
        .filter(|it| it.webhook == webhook);
    let common = rules.map(|it| it.prefix.as_str()).reduce(|a, b| {
        let same = a.chars().zip(b.chars()).take_while(|(a, b)| a == b);
        &a[..same.map(|(it, _)| it.len_utf8()).sum::<usize>()]
    });
    common.unwrap_or_default()
}

/// Returns the request with which a delivery reads the journal, and for which its author needs the right.
pub fn journal_request(bucket: &BucketRow, prefix: &str) -> ReadJournalRequest {
    ReadJournalRequest {
        volume: bucket.volume.clone(),
        bucket: bucket.name.clone(),
        path: prefix.to_owned().into(),
        is_prefix: true,
        ..Default::default()
    }
}

/// Returns the webhooks that the rules name.
pub fn names(notifications: &Notifications) -> BTreeSet<&str> {
    notifications
        .rules
        .iter()
        .map(|it| it.webhook.as_str())
        .collect()
}

/// Makes the deliveries of `bucket` follow its `new` notifications, before they are stored. A new delivery begins at the end of
/// the journal. One that stays keeps its cursor, so that a change of the rules loses no event.
pub fn update_deliveries(
    apply: &mut Apply<'_>,
    bucket: &BucketRow,
    new: Option<&Notifications>,
) -> Result<()> {
    let (old, new) = (
        notifications(apply, bucket)?,
        new.map(names).unwrap_or_default(),
    );
    for name in names(&old).difference(&new) {
        let key = DeliveryKey::new(find(apply, name)?.id, bucket.id());
        apply.delete(tables::DELIVERY, &key);
    }
    for name in new {
        let webhook = find(apply, name)?;
        check_user(name, &webhook, &apply.command.caller.user)?;
        let key = DeliveryKey::new(webhook.id, bucket.id());
        let mut row = match tables::DELIVERY.get(apply, &key)? {
            Some(row) => row,
            None => new_delivery(apply, name, &webhook, bucket)?,
        };
        row.author = Some(author(apply));
        apply.put(tables::DELIVERY, &key, &row);
    }
    Ok(())
}

fn new_delivery(
    apply: &Apply<'_>,
    name: &str,
    webhook: &WebhookRow,
    bucket: &BucketRow,
) -> Result<DeliveryRow> {
    let others =
        tables::DELIVERY.scan_keys(apply, &DeliveryKey::of_webhook(webhook.id), MAX_BUCKETS)?;
    if others.len() == MAX_BUCKETS {
        return Err(refuse::invalid(format!(
            "{MAX_BUCKETS} buckets send events to the webhook '{name}' already: ask an administrator for a further webhook"
        )));
    }
    let position = journal::end(apply, bucket.id())?;
    Ok(DeliveryRow {
        version: ROW_VERSION,
        id: apply.index,
        volume_id: bucket.volume_id,
        author: None,
        cursor: Some(Cursor {
            position: Some(position),
            ..Cursor::default()
        }),
    })
}

fn author(apply: &Apply<'_>) -> Author {
    let principal = apply.command.principal.as_ref();
    let address = principal.and_then(|it| it.identity.address);
    Author {
        user: apply.command.caller.user.clone(),
        address: address.map(|it| it.to_string()).unwrap_or_default(),
        session_policy: principal.and_then(|it| it.session_policy.clone()),
        facts: principal.and_then(|it| it.facts.clone()),
    }
}
