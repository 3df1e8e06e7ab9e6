//! Concurrent edits of a bucket's settings.

use std::sync::Once;

use ozone_client::wire::settings::{Lifecycle, LifecycleRule};
use ozone_client::{Client, ClientConfig, ClientError};
use ozone_tests::{Cluster, ClusterOptions};

#[tokio::test]
async fn an_edit_keeps_the_rule_that_another_client_has_added_since_its_read() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
    let vol = cluster.volume();
    cluster.sh(&format!("volume create {vol}"));
    cluster.sh(&format!("bucket create {vol}/bucket"));
    let config = ClientConfig::new(vec![cluster.om_address().to_owned()]);
    let client = Client::connect(config).await.unwrap();
    let (objects, first) = (client.objects(), Once::new());
    let edit = |old: Option<Lifecycle>| -> Result<Option<Lifecycle>, ClientError> {
        first.call_once(|| {
            cluster.sh(&format!(
                "bucket lifecycle set {vol}/bucket --id other --expire 30"
            ));
        });
        let mut lifecycle = old.unwrap_or_default();
        lifecycle.rules.push(LifecycleRule {
            id: "own".to_owned(),
            enabled: true,
            upload_days: Some(7),
            ..Default::default()
        });
        Ok(Some(lifecycle))
    };
    let edited = objects.edit_bucket_setting(&vol, "bucket", edit);
    edited.await.unwrap();
    let stored = objects.bucket_setting::<Lifecycle>(&vol, "bucket");
    let rules = stored.await.unwrap().unwrap().rules;
    let ids = Vec::from_iter(rules.into_iter().map(|it| it.id));
    assert_eq!(ids, ["other", "own"]);

    for (id, exists) in [("own", true), ("own", false), ("other", true)] {
        let deleted = objects.delete_lifecycle_rule(&vol, "bucket", id);
        assert_eq!(deleted.await.unwrap(), exists, "{id}");
    }
    let stored = objects.bucket_setting::<Lifecycle>(&vol, "bucket");
    assert_eq!(stored.await.unwrap(), None);
}
