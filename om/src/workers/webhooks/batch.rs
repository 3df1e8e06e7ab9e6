//! Turns the next entries of a journal into the requests to one webhook.

use bytes::Bytes;
use ozone_model::events::{self, Dialect, Event, EventName, Source};
use ozone_om_schema::DeliveryKey;
use ozone_proto::ids::VolumeId;
use ozone_proto::journal::{JournalEntry, JournalPosition, ReadJournalRequest};
use ozone_proto::namespace::BucketRow;
use ozone_proto::settings::Notifications;
use ozone_proto::webhook::DeliveryRow;
use serde_json::{Value, json};

use crate::access::journal;
use crate::error::{Result, refuse};
use crate::state::principal::Principal;
use crate::state::{namespace, webhooks};
use crate::store::rows::Rows;

/// Maximum number of entries in a batch, except in a tree. Each has at most two events.
const MAX_ENTRIES: u32 = 256;
/// The name of the event that announces lost events.
const GAP: &str = "Journal:Gap";

/// The start of a batch. Only `position` is stored, so the next leader repeats a tree.
#[derive(Clone)]
pub(super) struct Place {
    pub(super) position: JournalPosition,
    /// The next entry if it stands for a tree, and the last key in it that is done.
    tree: Option<(JournalEntry, Bytes)>,
}

impl Place {
    pub(super) fn after(position: JournalPosition) -> Self {
        Self {
            position,
            tree: None,
        }
    }
}

/// One request.
pub(super) struct Message {
    pub(super) key: String,
    pub(super) body: Bytes,
}

impl Message {
    fn new(key: String, record: &Value) -> Self {
        let body = json!({ "Records": [record] }).to_string().into();
        Self { key, body }
    }
}

pub(super) struct Batch {
    /// The notice of lost events, which precedes `messages`.
    pub(super) gap: Option<Message>,
    pub(super) messages: Vec<Message>,
    pub(super) next: Place,
    pub(super) is_at_end: bool,
}

/// A bucket, with its rules for one webhook.
pub(super) struct Selection {
    bucket: BucketRow,
    notifications: Notifications,
    /// Begins the prefix of each rule.
    prefix: String,
}

impl Selection {
    pub(super) fn find(
        rows: &impl Rows,
        webhook: &str,
        key: &DeliveryKey,
        delivery: &DeliveryRow,
    ) -> Result<Self> {
        let bucket = namespace::bucket_by_id(rows, VolumeId(delivery.volume_id), key.bucket)?;
        let bucket = bucket.ok_or_else(|| refuse::invalid("the bucket does not exist"))?;
        let mut notifications = webhooks::notifications(rows, &bucket)?;
        notifications.rules.retain(|it| it.webhook == webhook);
        let prefix = webhooks::common_prefix(&notifications, webhook).to_owned();
        Ok(Self {
            bucket,
            notifications,
            prefix,
        })
    }

    /// Reads the entries from `place` up to `limit` that `principal` may see, like `ozone history`.
    pub(super) fn read(
        &self,
        rows: &impl Rows,
        principal: Option<&Principal>,
        (place, limit): (Place, JournalPosition),
        now_ms: u64,
    ) -> Result<Batch> {
        let request = ReadJournalRequest {
            after: place.tree.is_none().then_some(place.position),
            // Each page of a tree reads the later entries again, so it is as large as the OM allows.
            limit: if place.tree.is_some() { 0 } else { MAX_ENTRIES },
            tree: place.tree.as_ref().and_then(|(entry, _)| entry.position),
            after_key: place
                .tree
                .as_ref()
                .map(|(_, key)| key.clone())
                .unwrap_or_default(),
            ..webhooks::journal_request(&self.bucket, &self.prefix)
        };
        let page = journal::read(rows, principal, &request)?;
        let (mut entries, end) = (page.entries, page.next.unwrap_or(place.position).min(limit));
        entries.retain(|it| it.position <= Some(limit));
        let first = place
            .tree
            .as_ref()
            .map(|(entry, _)| entry)
            .or(entries.first());
        let gap = page.has_gap.then(|| self.gap(first, end, now_ms));
        let mut is_at_end = false;
        let next = match place.tree {
            Some((entry, _)) if !page.is_at_end => Place {
                tree: Some((entry, page.last_key)),
                ..place
            },
            Some((entry, _)) => {
                let next = Place::after(entry.position.unwrap_or(place.position));
                entries.push(entry);
                next
            }
            None => match entries.iter().position(events::has_tree) {
                Some(at) => {
                    let tree = entries
                        .drain(at..)
                        .next()
                        .map(|entry| (entry, Bytes::new()));
                    let position = entries
                        .last()
                        .and_then(|it| it.position)
                        .unwrap_or(place.position);
                    Place { position, tree }
                }
                None => {
                    is_at_end = page.is_at_end;
                    Place::after(end)
                }
            },
        };
        let events = entries
            .iter()
            .flat_map(|entry| events::of_entry(entry, Dialect::Amazon));
        let messages = events.filter_map(|event| self.message(event)).collect();
        Ok(Batch {
            gap,
            messages,
            next,
            is_at_end,
        })
    }

    fn record(&self, event: &Event<'_>, rule_id: &str) -> Value {
        let source = Source {
            bucket: &self.notifications.bucket_name,
            owner: &self.bucket.owner,
            region: &self.notifications.region,
            configuration: rule_id,
        };
        event.record(&source, Dialect::Amazon)
    }

    /// An event that several rules select is sent once, under the first.
    fn message(&self, event: Event<'_>) -> Option<Message> {
        let rules = &self.notifications.rules;
        let rule = rules
            .iter()
            .find(|it| event.matches(&it.events, &it.prefix, &it.suffix))?;
        let record = self.record(&event, &rule.id);
        Some(Message::new(event.key, &record))
    }

    /// The notice has all fields of a creation, which Amazon's consumers demand. It has the time and the sequencer of the
    /// entry after the gap, so a retry makes the same one unless more is lost.
    fn gap(&self, next: Option<&JournalEntry>, end: JournalPosition, now_ms: u64) -> Message {
        let entry = &JournalEntry {
            position: next.map_or(Some(end), |it| it.position),
            time_ms: next.map_or(now_ms.cast_signed(), |it| it.time_ms),
            ..JournalEntry::default()
        };
        let event = Event {
            name: EventName::Put,
            key: self.prefix.clone(),
            entry,
        };
        let mut record = self.record(
            &event,
            self.notifications.rules.first().map_or("", |it| &it.id),
        );
        record["eventName"] = GAP.into();
        Message::new(event.key, &record)
    }
}
