//! A mount host that is limited to a subtree, or squashes root.

use ozone_proto::namespace::{GetExtentsRequest, SetAttrRequest};
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;

use super::issue;
use crate::secure::{self, User};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn no_claim_of_a_host_that_squashes_root_opens_the_files_of_root() {
    let cluster = secure::start_with(1, true, "");
    let root = User::new(&cluster, "root");
    let host = User::with_file(
        &cluster,
        "root",
        &issue(&cluster, "mount", &["--squash-root"]),
    );
    let tree = root.bucket("tree").await;
    for (name, mode, status) in [
        ("public", 0o644, Status::Ok),
        ("private", 0o660, Status::PermissionDenied),
    ] {
        let file = root.create(tree, name, mode).await.r#ref;
        let read = Body::GetExtents(GetExtentsRequest {
            r#ref: file.clone(),
            ..Default::default()
        });
        let truncate = Body::SetAttr(SetAttrRequest {
            r#ref: file,
            size: Some(0),
            ..Default::default()
        });
        for (body, status) in [(read, status), (truncate, Status::PermissionDenied)] {
            for user in ["root", "games"] {
                let mut request = host.request(Some(body.clone()));
                request.user_info.as_mut().unwrap().user_name = Some(user.into());
                request.context.as_mut().unwrap().kernel_checked = Some(true);
                assert_eq!(
                    host.send(request).await.status(),
                    status,
                    "{user}: {body:?}"
                );
            }
        }
    }
}
