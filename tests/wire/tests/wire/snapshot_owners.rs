//! Only the bucket owner and administrators may change a bucket's snapshots. The tests use the client
//! library, because their users have no system accounts to run commands under.

use ozone_client::objects::{BucketName, NewSnapshot};
use ozone_client::wire::om::Status;
use ozone_client::wire::settings::SnapshotSchedule;
use ozone_client::{Client, ClientConfig, ClientError};
use ozone_common::caller::Caller;
use ozone_common::clock::{Clock, SystemClock};
use ozone_tests::{Cluster, ClusterOptions};

/// Tries to create, rename and delete a snapshot as `user`.
pub(crate) async fn change_snapshots(
    client: &Client,
    bucket: &str,
    user: &str,
) -> [Result<(), ClientError>; 3] {
    let client = client.as_caller(Caller::named(user));
    let of = BucketName {
        volume: "shared",
        bucket,
    };
    let (objects, new) = (client.objects(), format!("of-{user}"));
    let snapshot = NewSnapshot {
        name: &new,
        no_flush: false,
    };
    [
        objects.create_snapshot(of, snapshot).await.map(drop),
        objects.rename_snapshot(of, "old", "renamed").await,
        objects.delete_snapshot(of, &new).await,
    ]
}

#[tokio::test]
async fn only_administrators_exceed_the_limits_of_holds_and_schedules() {
    const DAY_MS: u64 = 86_400_000;
    let cluster = Cluster::shared_with(ClusterOptions::single_replica().without_acls());
    let vol = cluster.volume();
    cluster.sh(&format!("volume create {vol}"));
    cluster.sh(&format!("bucket create {vol}/owned -u bilbo"));
    cluster.sh(&format!("snapshot create {vol}/owned old"));
    let config = ClientConfig::new(vec![cluster.om_address().to_owned()]);
    let client = Client::connect(config).await.unwrap();
    let (volume, bucket) = (vol.as_str(), "owned");
    let of = BucketName { volume, bucket };
    let in_days = |days: u64| Some(SystemClock::new().wall_ms() + days * DAY_MS);
    let plan = |daily, days: u64| SnapshotSchedule {
        daily,
        hold_ms: days * DAY_MS,
        ..Default::default()
    };
    for (user, allowed) in [("frodo", 0), ("bilbo", 5), ("root", 8)] {
        let client = client.as_caller(Caller::named(user));
        let objects = client.objects();
        let outcomes = [
            objects.hold_snapshot(of, "old", user, None).await,
            objects.release_snapshot(of, "old", user).await.map(drop),
            objects.hold_snapshot(of, "old", user, in_days(30)).await,
            objects
                .set_bucket_setting(volume, bucket, plan(7, 31))
                .await,
            objects
                .remove_bucket_setting::<SnapshotSchedule>(volume, bucket)
                .await,
            objects.hold_snapshot(of, "old", user, in_days(32)).await,
            objects
                .set_bucket_setting(volume, bucket, plan(7, 32))
                .await,
            objects
                .set_bucket_setting(volume, bucket, plan(1001, 0))
                .await,
        ];
        for (n, outcome) in outcomes.into_iter().enumerate() {
            let expected = (n >= allowed).then_some(Some(Status::PermissionDenied));
            assert_eq!(
                outcome.err().map(|it| it.om_status()),
                expected,
                "{user}: {n}"
            );
        }
    }
}
