//! The values of `user.*` attributes need the permission to read their file.

use ozone_proto::namespace::{
    GetAttrRequest, InodeKind, LookupRequest, OpenRequest, ReadDirRequest, SetAttrRequest, XAttr,
};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{GetKeyInfoRequest, KeyArgs};
use ozone_security::settings::CLIENT_FILE;

use crate::hidden_names::directory;
use crate::secure::{self, UNPRIVILEGED_USER, User, create_request};

#[tokio::test]
async fn no_reply_shows_the_attributes_of_a_file_that_its_caller_may_not_read() {
    let cluster = secure::start_with(0, true, "");
    let [root, user] = ["root", UNPRIVILEGED_USER].map(|it| User::new(&cluster, it));
    let (dir, session) = (directory(&root, 0o755).await, user.open_session().await);
    let own = secure::path(&cluster, &format!("{UNPRIVILEGED_USER}.pem"));
    let own = format!("--set={CLIENT_FILE}={own}");
    for (kind, mode, may_read) in [
        (InodeKind::File, 0o644, true),
        (InodeKind::File, 0o622, false),
        (InodeKind::File, 0o600, false),
        (InodeKind::Directory, 0o755, true),
        (InodeKind::Directory, 0o711, false),
    ] {
        let (name, value) = (format!("{mode:o}"), format!("value-of-{mode:o}"));
        root.succeed(Body::Create(create_request(dir, &name, kind, mode)))
            .await;
        let file = root.lookup(dir, &name).await.unwrap().r#ref;
        let change = SetAttrRequest {
            r#ref: file.clone(),
            ..Default::default()
        };
        root.succeed(Body::SetAttr(SetAttrRequest {
            set_xattrs: vec![XAttr {
                name: "user.note".into(),
                value: value.clone().into(),
            }],
            ..change.clone()
        }))
        .await;
        let key_args = KeyArgs {
            volume_name: "vol".into(),
            bucket_name: "tree".into(),
            key_name: format!("755/{name}"),
            ..Default::default()
        };
        let mut requests = vec![
            Body::Lookup(LookupRequest {
                dir: Some(dir),
                name: name.clone().into(),
                ..Default::default()
            }),
            Body::GetAttr(GetAttrRequest {
                r#ref: file.clone(),
                ..Default::default()
            }),
            Body::ReadDir(ReadDirRequest {
                dir: Some(dir),
                ..Default::default()
            }),
        ];
        if mode == 0o622 {
            requests.push(Body::SetAttr(SetAttrRequest {
                size: Some(0),
                ..change
            }));
            requests.push(Body::Open(OpenRequest {
                r#ref: file,
                session,
                write: true,
            }));
        }
        for body in requests {
            let reply = format!("{:?}", user.succeed(body.clone()).await);
            assert_eq!(reply.contains(&value), may_read, "{mode:o}: {body:?}");
            assert!(reply.contains("user.note"), "{reply}");
        }
        let by_key = Body::GetKeyInfoRequest(GetKeyInfoRequest {
            key_args,
            ..Default::default()
        });
        assert!(may_read || !format!("{:?}", user.call(by_key).await).contains(&value));
        let path = format!("/vol/tree/755/{name}");
        let output = cluster.ozone(&[&own, "fs", "-getfattr", "-d", &path]);
        let shown = String::from_utf8_lossy(&output.stdout).contains(&value);
        assert_eq!(
            (output.status.success(), shown),
            (may_read, may_read),
            "{output:?}"
        );
    }
}
