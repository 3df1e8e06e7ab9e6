//! The OM refuses a client of an older release where it would misread a reply.

use ozone_proto::GDPR_CLIENT_VERSION;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{KeyArgs, ListBucketsRequest, ReadKeyRequest, Status};
use tokio::runtime::Runtime;

use crate::secure::{User, start};

#[test]
fn an_older_client_can_list_a_gdpr_bucket_but_cannot_read_in_it() {
    let (cluster, runtime) = (start(1), Runtime::new().unwrap());
    let _inside = runtime.enter();
    cluster.succeed(&["sh", "volume", "create", "people"]);
    cluster.succeed(&["sh", "bucket", "create", "-g", "people/gdpr"]);
    cluster.succeed(&["sh", "bucket", "create", "people/plain"]);
    let user = User::new(&cluster, "root");
    let send = |body| {
        let mut request = user.request(Some(body));
        request.version = Some(GDPR_CLIENT_VERSION - 1);
        runtime.block_on(user.send(request))
    };
    let read = |bucket: &str, key: &str| {
        let key_args = KeyArgs {
            volume_name: "people".to_owned(),
            bucket_name: bucket.to_owned(),
            key_name: key.to_owned(),
            ..Default::default()
        };
        send(Body::ReadKey(ReadKeyRequest { key_args }))
    };
    for key in ["key", ".snapshot/snap1/key"] {
        let refused = read("gdpr", key);
        assert!(
            refused.message().contains("upgrade the client"),
            "{refused:?}"
        );
    }
    assert_eq!(read("plain", "key").status(), Status::KeyNotFound);
    let list = ListBucketsRequest {
        volume_name: "people".to_owned(),
        ..Default::default()
    };
    assert_eq!(send(Body::ListBucketsRequest(list)).status(), Status::Ok);
}
