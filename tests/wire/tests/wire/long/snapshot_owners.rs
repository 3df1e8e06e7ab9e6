//! The long tests of [`crate::snapshot_owners`].

use ozone_client::objects::BucketName;
use ozone_client::wire::om::Status;
use ozone_client::{Client, ClientConfig};
use ozone_common::caller::Caller;
use ozone_tests::{Cluster, ClusterOptions};

use crate::snapshot_owners::change_snapshots;

#[tokio::test]
async fn only_the_owner_and_administrators_change_the_snapshots_of_a_bucket() {
    let cluster = Cluster::start(ClusterOptions {
        sets: [
            "ozone.om.snapshot.rename.allowed=true",
            "ozone.administrators=gandalf",
            "ozone.s3.administrators=saruman",
            "ozone.acl.enabled=false",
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
