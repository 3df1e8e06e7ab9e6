//! The requests that resolve file handles.

use ozone_proto::namespace::{DirRef, LocateRequest};
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;

use crate::secure::{UNPRIVILEGED_USER, User, path, start_with};

#[tokio::test(flavor = "multi_thread")]
async fn a_guessed_id_reveals_no_key_to_a_user_or_from_another_bucket() {
    let cluster = start_with(1, true, "");
    let empty = path(&cluster, "empty");
    std::fs::write(&empty, "").unwrap();
    cluster.succeed(&["sh", "bucket", "create", "--layout", "obs", "vol/flat"]);
    cluster.succeed(&["sh", "key", "put", "vol/flat/secret", &empty]);
    let [root, user] = ["root", UNPRIVILEGED_USER].map(|name| User::new(&cluster, name));
    let key = root
        .lookup(root.bucket("flat").await, "secret")
        .await
        .unwrap();
    let object_id = key.row.unwrap().object_id;
    let mut cases = vec![(None, Status::Ok)];
    for (name, expected) in [("flat", Status::Ok), ("tree", Status::Stale)] {
        cluster.succeed(&["sh", "snapshot", "create", &format!("vol/{name}"), "first"]);
        let list = ozone_client::namespace::snapshots_of(root.bucket(name).await);
        let snapshot = root.lookup(list, "first").await.unwrap().snapshot;
        cases.push((Some(DirRef { snapshot, ..list }), expected));
    }
    for (in_snapshot, expected) in cases {
        let locate = Body::Locate(LocateRequest {
            object_id,
            accepts_keys: true,
            in_snapshot,
        });
        assert_eq!(root.call(locate.clone()).await.status(), expected);
        let refusal = user.call(locate).await;
        assert_eq!(refusal.status(), Status::Stale);
        assert!(!refusal.message().contains("secret"));
    }
}
