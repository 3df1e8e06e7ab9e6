//! The right to set a bucket's object ownership, which decides the owner of new files.

use ozone_client::wire::om::Status;
use ozone_client::wire::settings::Ownership;
use ozone_client::{Client, ClientConfig};
use ozone_common::caller::Caller;
use ozone_tests::{Cluster, ClusterOptions};

#[tokio::test]
async fn only_the_owner_changes_the_object_ownership_while_acls_are_off() {
    let cluster = Cluster::shared_with(ClusterOptions::single_replica().without_acls());
    let vol = cluster.volume();
    cluster.sh(&format!("volume create {vol}"));
    cluster.sh(&format!("bucket create {vol}/owned -u bilbo"));
    let config = ClientConfig::new(vec![cluster.om_address().to_owned()]);
    let client = Client::connect(config).await.unwrap();
    for (user, expected) in [
        ("frodo", Err(Some(Status::PermissionDenied))),
        ("bilbo", Ok(())),
    ] {
        let client = client.as_caller(Caller::named(user));
        let objects = client.objects();
        let set = objects.set_bucket_setting(&vol, "owned", Ownership::default());
        assert_eq!(set.await.map_err(|it| it.om_status()), expected, "{user}");
    }
}
