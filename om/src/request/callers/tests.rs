#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::sync::Arc;

use ozone_common::caller::user_id;
use ozone_common::clock::SystemClock;
use ozone_common::config::Config;
use ozone_proto::namespace::{CreateRequest, InodeKind};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{CreateVolumeRequest, UserInfo, VolumeInfo};
use ozone_security::identity::Role;

use super::*;

fn request(user: &str, uid: u32) -> OmRequest {
    OmRequest {
        user_info: Some(UserInfo {
            user_name: Some(user.to_owned()),
            ..UserInfo::default()
        }),
        context: Some(CallContext {
            uid: Some(uid),
            gid: Some(uid),
            ..CallContext::default()
        }),
        ..OmRequest::default()
    }
}

fn caller(user: &str) -> Subject {
    Subject {
        role: Role::Client,
        host: "h".to_owned(),
        id: user.to_owned(),
        cluster_id: "CID-1".to_owned(),
    }
}

async fn authenticate(caller: Option<&Subject>, mut request: OmRequest) -> Result<OmRequest> {
    let config = [("ozone.administrators", "gandalf")];
    let admins = Admins::from_config(&Config::from_pairs(config).unwrap());
    let users = Users::new(Arc::new(SystemClock::default()));
    let peer = Peer {
        certificate: caller,
        address: None,
    };
    super::authenticate(peer, &admins, &users, &mut request)
        .await
        .map(|()| request)
}

#[tokio::test]
async fn only_root_may_act_as_another_user() {
    let bilbo = caller("bilbo");
    authenticate(Some(&bilbo), request("bilbo", 1000))
        .await
        .unwrap();
    for (user, uid) in [("frodo", 1000), ("root", 0), ("bilbo", 0), ("", 1000)] {
        let refused = authenticate(Some(&bilbo), request(user, uid)).await;
        let status = refused.unwrap_err().status();
        assert_eq!(status, Status::PermissionDenied, "{user}");
    }
    let root = caller("root");
    authenticate(Some(&root), request("bilbo", 1000))
        .await
        .unwrap();
    authenticate(None, request("bilbo", 1000)).await.unwrap();
    authenticate(None, request("", 1000)).await.unwrap_err();
    authenticate(None, OmRequest::default()).await.unwrap_err();
}

#[tokio::test]
async fn ids_come_from_the_certificate_and_not_from_the_request() {
    let expected_uid = user_id("nobody").expect("every system has this user");
    let mut sent = request("nobody", 4711);
    sent.leader_context = Some(LeaderContext::default());
    sent.body = Some(Body::Create(CreateRequest {
        kind: InodeKind::File.into(),
        mode: 0o4755,
        uid: 0,
        gid: 0,
        ..Default::default()
    }));
    let verified = authenticate(Some(&caller("nobody")), sent.clone())
        .await
        .unwrap();
    assert_eq!(verified.context.as_ref().unwrap().uid, Some(expected_uid));
    assert!(verified.leader_context.unwrap().unprivileged_caller());
    let Some(Body::Create(created)) = verified.body else {
        panic!("no create")
    };
    assert_eq!((created.uid, created.mode), (expected_uid, 0o755));
    let trusted = authenticate(Some(&caller("root")), sent.clone())
        .await
        .unwrap();
    assert_eq!((trusted.leader_context, trusted.body), (None, sent.body));
}

#[tokio::test]
async fn an_unknown_user_gets_unprivileged_ids() {
    for user in ["no-such-user-here", "0", "4711"] {
        let mut sent = request(user, 4711);
        let claimed = sent.context.as_mut().unwrap();
        (claimed.gid, claimed.gids) = (Some(0), vec![0, 6]);
        let verified = authenticate(Some(&caller(user)), sent).await.unwrap();
        let ids = verified.context.unwrap();
        assert_eq!((ids.uid(), ids.gid()), (NOBODY, NOBODY));
        assert_eq!(ids.gids, [NOBODY]);
    }
}

#[tokio::test]
async fn administrators_are_trusted_with_attributes() {
    let verified = authenticate(Some(&caller("gandalf")), request("gandalf", 7)).await;
    assert_eq!(
        verified.unwrap().leader_context.unwrap_or_default(),
        Default::default()
    );
}

#[tokio::test]
async fn an_ordinary_user_cannot_create_a_volume_for_another_user() {
    let volume = |owner: &str| OmRequest {
        body: Some(Body::CreateVolumeRequest(CreateVolumeRequest {
            volume_info: VolumeInfo {
                owner_name: owner.to_owned(),
                ..Default::default()
            },
        })),
        ..request("bilbo", 1000)
    };
    let bilbo = caller("bilbo");
    authenticate(Some(&bilbo), volume("bilbo")).await.unwrap();
    authenticate(Some(&bilbo), volume("frodo"))
        .await
        .unwrap_err();
}

#[tokio::test]
async fn a_client_id_has_the_length_that_the_retry_cache_expects() {
    let with_client = |length: usize| {
        let mut request = request("bilbo", 1000);
        request.context.as_mut().unwrap().client_id = Some(vec![7; length].into());
        request
    };
    authenticate(None, with_client(16)).await.unwrap();
    authenticate(None, with_client(17)).await.unwrap_err();
}
