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
async fn change_snapshots(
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
async fn only_the_owner_and_administrators_change_the_snapshots_of_a_bucket() {
    let cluster = Cluster::start(ClusterOptions {
        sets: [
            "ozone.om.snapshot.rename.allowed=true",
            "ozone.administrators=gandalf",
            "ozone.s3.administrators=saruman",
        ]
        .map(str::to_owned)
        .to_vec(),
        ..ClusterOptions::default()
    });
    cluster.sh("volume create shared");
    cluster.sh("bucket create shared/owned -u bilbo");
    cluster.sh("snapshot create shared/owned old");
    let config = ClientConfig::new(vec![cluster.om_address().to_owned()]);
    let client = Client::connect(config).await.unwrap();
    for user in ["frodo", "saruman"] {
        let verbs = ["create", "rename", "delete"];
        for (verb, result) in verbs
            .iter()
            .zip(change_snapshots(&client, "owned", user).await)
        {
            let error = result.unwrap_err();
            assert_eq!(error.om_status(), Some(Status::PermissionDenied), "{error}");
            let start = format!("Only bucket owners and Ozone admins can {verb} snapshots");
            assert!(error.to_string().starts_with(&start), "{error}");
        }
    }
    for user in ["bilbo", "gandalf"] {
        let [created, renamed, deleted] = change_snapshots(&client, "owned", user).await;
        assert!(
            created.is_ok() && deleted.is_ok(),
            "{user}: {created:?} {deleted:?}"
        );
        assert!(renamed.is_ok(), "{renamed:?}");
        cluster.sh("snapshot rename shared/owned renamed old");
    }
    // Read access to a bucket includes its snapshots.
    let frodo = client.as_caller(Caller::named("frodo"));
    let of = BucketName {
        volume: "shared",
        bucket: "owned",
    };
    frodo.objects().info_snapshot(of, "old").await.unwrap();
}

#[tokio::test]
async fn only_administrators_exceed_the_limits_of_holds_and_schedules() {
    const DAY_MS: u64 = 86_400_000;
    let cluster = Cluster::shared_with(ClusterOptions::single_replica());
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
