//! The rows of webhooks and of their deliveries.

use ozone_kv::Keys;
use ozone_om::state::webhooks::MAX_WEBHOOKS;
use ozone_om::state::{journal, namespace, webhooks};
use ozone_om::tables;
use ozone_om_schema::DeliveryKey;
use ozone_proto::namespace::BucketRow;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{DeleteBucketRequest, Status};
use ozone_proto::settings::{
    BucketSetting, Journal, NotificationRule, Notifications, SetBucketSettingRequest, SettingKind,
};
use ozone_proto::webhook::advance_deliveries_request::Advance;
use ozone_proto::webhook::{
    AdvanceDeliveriesRequest, Cursor, DeliveryRow, SetWebhookRequest, Webhook,
};

use crate::object_store::object_store;
use crate::objects::put;
use crate::support::Om;

fn start(dir: &tempfile::TempDir) -> Om {
    let mut om = Om::open(dir.path());
    object_store(&mut om);
    for name in ["a", "b"] {
        assert_eq!(set_webhook(&mut om, name, true), Status::Ok);
    }
    om
}

fn set_webhook(om: &mut Om, name: &str, exists: bool) -> Status {
    let (name, webhook) = (name.to_owned(), exists.then(Webhook::default));
    om.call(Body::SetWebhook(SetWebhookRequest { name, webhook }))
        .status()
}

fn set(om: &mut Om, kind: SettingKind, value: Option<BucketSetting>) -> Status {
    let request = SetBucketSettingRequest {
        volume: "vol".into(),
        bucket: "bucket".into(),
        kind: kind.into(),
        value,
        expected: None,
    };
    om.call(Body::SetBucketSetting(request)).status()
}

fn notify(om: &mut Om, names: &[&str]) -> Status {
    let rule = |name: &&str| NotificationRule {
        webhook: (*name).to_owned(),
        ..Default::default()
    };
    let value = Notifications {
        rules: names.iter().map(rule).collect(),
        ..Default::default()
    };
    set(
        om,
        SettingKind::Notifications,
        (!names.is_empty()).then(|| value.into()),
    )
}

fn bucket(om: &Om) -> BucketRow {
    namespace::bucket(&*om.state.store().unwrap(), "vol", "bucket").unwrap()
}

fn deliveries(om: &Om) -> Vec<(DeliveryKey, DeliveryRow)> {
    tables::DELIVERY
        .scan(&*om.state.store().unwrap(), &Keys::all(), 10)
        .unwrap()
}

/// Returns the number of entries that await each delivery.
fn waiting(om: &Om) -> Vec<usize> {
    let (store, bucket) = (om.state.store().unwrap(), bucket(om));
    let count = |(_, row): (_, DeliveryRow)| {
        let page = journal::read(&*store, &bucket, row.cursor.unwrap().position, 100).unwrap();
        assert!(!page.has_gap);
        page.entries.len()
    };
    deliveries(om).into_iter().map(count).collect()
}

#[test]
fn a_delivery_begins_with_its_rules_and_keeps_its_cursor_when_they_change() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = start(&dir);
    assert_eq!(put(&mut om, "before"), Status::Ok);
    assert_eq!(notify(&mut om, &["a"]), Status::Ok);
    assert_eq!(put(&mut om, "between"), Status::Ok);
    assert_eq!(notify(&mut om, &["b", "a", "a"]), Status::Ok);
    assert_eq!(set_webhook(&mut om, "a", true), Status::Ok);
    assert_eq!(put(&mut om, "after"), Status::Ok);
    assert_eq!(waiting(&om), [2, 1]);
    assert_eq!(notify(&mut om, &["a", "unknown"]), Status::InvalidRequest);
    assert_eq!(notify(&mut om, &["b"]), Status::Ok);
    assert_eq!(waiting(&om), [1]);
    assert_eq!(notify(&mut om, &[]), Status::Ok);
    assert_eq!(deliveries(&om), []);
}

#[test]
fn the_cursor_of_a_removed_delivery_does_not_reach_its_successor() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = start(&dir);
    let advance = |om: &mut Om, (key, row): &(DeliveryKey, DeliveryRow)| {
        let advances = vec![Advance {
            webhook_id: key.webhook,
            bucket_id: key.bucket.0,
            delivery_id: row.id,
            cursor: Some(Cursor {
                gaps: 7,
                ..Default::default()
            }),
        }];
        let body = Body::AdvanceDeliveries(AdvanceDeliveriesRequest { advances });
        assert_eq!(om.call(body).status(), Status::Ok);
        Vec::from_iter(
            deliveries(om)
                .iter()
                .map(|(_, row)| row.cursor.unwrap().gaps),
        )
    };
    notify(&mut om, &["a"]);
    let old = deliveries(&om).remove(0);
    notify(&mut om, &[]);
    assert!(advance(&mut om, &old).is_empty());
    notify(&mut om, &["a"]);
    assert_eq!(advance(&mut om, &old), [0]);
    let new = deliveries(&om).remove(0);
    assert_eq!(advance(&mut om, &new), [7]);
}

#[test]
fn the_removal_of_a_webhook_or_a_bucket_leaves_no_rule_and_no_delivery() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = start(&dir);
    notify(&mut om, &["a", "b", "a"]);
    assert_eq!(set_webhook(&mut om, "a", false), Status::Ok);
    let left = webhooks::notifications(&*om.state.store().unwrap(), &bucket(&om)).unwrap();
    assert_eq!(
        Vec::from_iter(left.rules.iter().map(|it| it.webhook.as_str())),
        ["b"]
    );
    assert_eq!(deliveries(&om).len(), 1);
    assert_eq!(set_webhook(&mut om, "b", false), Status::Ok);
    assert!(om.keys(tables::BUCKET_SETTING).is_empty());
    assert_eq!(set_webhook(&mut om, "b", false), Status::InvalidRequest);

    set_webhook(&mut om, "a", true);
    assert_eq!(notify(&mut om, &["a"]), Status::Ok);
    let request = DeleteBucketRequest {
        volume_name: "vol".into(),
        bucket_name: "bucket".into(),
    };
    assert_eq!(
        om.call(Body::DeleteBucketRequest(request)).status(),
        Status::Ok
    );
    assert_eq!(deliveries(&om), []);
}

#[test]
fn a_restore_gives_each_delivery_a_gap_and_keeps_its_waiting_entries() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = start(&dir);
    notify(&mut om, &["a"]);
    put(&mut om, "first");
    notify(&mut om, &["a", "b"]);
    put(&mut om, "second");
    let before = deliveries(&om);
    assert!(om.call(Body::BeginEpoch(Default::default())).success());
    assert_eq!(before.len(), 2);
    for ((_, old), (_, new)) in before.into_iter().zip(deliveries(&om)) {
        let read = |row: &DeliveryRow| {
            let after = row.cursor.unwrap().position;
            journal::read(&*om.state.store().unwrap(), &bucket(&om), after, 100).unwrap()
        };
        assert!(read(&new).has_gap && new.id != old.id);
        assert!(read(&new).entries.ends_with(&read(&old).entries));
    }
}

#[test]
fn notifications_and_a_journal_that_is_off_exclude_each_other() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = start(&dir);
    let turn_off = |om: &mut Om| {
        let value = Journal {
            is_off: true,
            ..Default::default()
        };
        set(om, SettingKind::Journal, Some(value.into()))
    };
    notify(&mut om, &["a"]);
    assert_eq!(turn_off(&mut om), Status::InvalidRequest);
    notify(&mut om, &[]);
    assert_eq!(turn_off(&mut om), Status::Ok);
    assert_eq!(notify(&mut om, &["a"]), Status::InvalidRequest);
}

#[test]
fn a_cluster_has_a_bounded_number_of_webhooks() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = start(&dir);
    for number in 2..MAX_WEBHOOKS {
        assert_eq!(set_webhook(&mut om, &number.to_string(), true), Status::Ok);
    }
    assert_eq!(
        set_webhook(&mut om, "further", true),
        Status::InvalidRequest
    );
    assert_eq!(set_webhook(&mut om, "a", true), Status::Ok);
}
