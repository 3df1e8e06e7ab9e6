//! The names that an ordinary user learns from object ids.

use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{
    CallContext, LeaderContext, OmRequest, OmResponse, Standing, Status, UserInfo,
};

use crate::support::{Om, id};

fn call_as_stranger(om: &mut Om, body: Body) -> OmResponse {
    let request = OmRequest {
        body: Some(body),
        user_info: Some(UserInfo {
            user_name: Some("eve".into()),
            ..Default::default()
        }),
        context: Some(CallContext {
            uid: Some(4242),
            ..Default::default()
        }),
        leader_context: Some(LeaderContext {
            standing: Some(Standing::Ordinary.into()),
            confined: Some(true),
            ..Default::default()
        }),
        ..Default::default()
    };
    om.log(request).unwrap()
}

#[test]
fn an_id_reveals_only_a_name_that_its_caller_may_list() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, _) = om.bucket();
    let directory = om.create(root, "secrets", InodeKind::Directory);
    let inside = DirRef {
        parent_id: id(&directory),
        ..root
    };
    let object_id = id(&om.create(inside, "secret", InodeKind::File));
    // The state machine checks the rights of a read, and then calls it invalid.
    for (mode, expected) in [
        (0o755, Status::InvalidRequest),
        (0o711, Status::Stale),
        (0o700, Status::PermissionDenied),
    ] {
        let chmod = |r#ref| {
            Body::SetAttr(SetAttrRequest {
                r#ref,
                mode: Some(mode),
                ..Default::default()
            })
        };
        assert_eq!(om.call(chmod(directory.r#ref.clone())).status(), Status::Ok);
        let locate = LocateRequest {
            object_id,
            ..Default::default()
        };
        let unlink = UnlinkRequest {
            dir: Some(inside),
            name: "other".into(),
            ..Default::default()
        };
        let unnamed = InodeRef {
            dir: Some(root),
            object_id,
            ..Default::default()
        };
        let replies = [
            Body::Locate(locate),
            Body::Unlink(unlink),
            chmod(Some(unnamed)),
        ]
        .map(|body| call_as_stranger(&mut om, body));
        assert_eq!(replies[0].status(), expected, "{mode:o}: {replies:?}");
        assert!(
            replies.iter().all(|it| !it.message().contains("secret")),
            "{replies:?}"
        );
    }
}
