#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use ozone_common::caller::user_id;
use ozone_common::clock::SystemClock;
use ozone_config::Config;
use ozone_proto::namespace::batch_part::Change as Part;
use ozone_proto::namespace::{BatchPart, BatchRequest, CommitRequest, CreateRequest, InodeKind};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{CreateVolumeRequest, KeyArgs, PutKeyRequest, UserInfo, VolumeInfo};
use ozone_security::identity::{Role, Subject};

use super::*;
use crate::access::admins::{AdminConfig, Admins};
use crate::access::privileged_attributes::Owner;
use crate::access::users::Users;

const LOCALHOST: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const LOOPBACK: Peer = Peer::Loopback(LOCALHOST);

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

fn caller(user: &str) -> Peer {
    let subject = Subject {
        role: Role::Client,
        host: "h".to_owned(),
        id: user.to_owned(),
        cluster_id: "CID-1".to_owned(),
    };
    Peer::Certificate {
        subject,
        address: LOCALHOST,
    }
}

/// This host's user database, and the administrator `gandalf`.
struct OwnHost(Users);

#[ozone_macros::boxed_async]
impl Directory for OwnHost {
    fn enforces_acls(&self) -> bool {
        false
    }

    async fn administrators(&self) -> Result<Admins> {
        let config = Config::from_pairs([("ozone.administrators", "gandalf")]);
        Ok(AdminConfig::from_config(&config.unwrap()).at_start())
    }

    async fn person(&self, user: &str) -> Result<Person> {
        Ok(Person::new(user, self.0.find(user).await?))
    }

    async fn name_of(&self, uid: u32) -> Result<Option<String>> {
        self.0.name_of(uid).await
    }
}

async fn authenticate(peer: &Peer, mut request: OmRequest) -> Result<OmRequest> {
    let directory = OwnHost(Users::new(Arc::new(SystemClock::default())));
    super::authenticate(peer, &directory, &mut request)
        .await
        .map(|()| request)
}

#[tokio::test]
async fn only_root_may_act_as_another_user() {
    let bilbo = caller("bilbo");
    authenticate(&bilbo, request("bilbo", 1000)).await.unwrap();
    for (user, uid) in [("frodo", 1000), ("root", 0), ("bilbo", 0), ("", 1000)] {
        let refused = authenticate(&bilbo, request(user, uid)).await;
        let status = refused.unwrap_err().status();
        assert_eq!(status, Status::PermissionDenied, "{user}");
    }
    let root = caller("root");
    authenticate(&root, request("bilbo", 1000)).await.unwrap();
    authenticate(&LOOPBACK, request("bilbo", 1000))
        .await
        .unwrap();
    authenticate(&LOOPBACK, request("", 1000))
        .await
        .unwrap_err();
    authenticate(&LOOPBACK, OmRequest::default())
        .await
        .unwrap_err();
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
    let verified = authenticate(&caller("nobody"), sent.clone()).await.unwrap();
    assert_eq!(verified.context.as_ref().unwrap().uid, Some(expected_uid));
    assert!(verified.leader_context.unwrap().unprivileged_caller());
    let Some(Body::Create(created)) = verified.body else {
        panic!("no create")
    };
    assert_eq!((created.uid, created.mode), (expected_uid, 0o755));
    let trusted = authenticate(&caller("root"), sent.clone()).await.unwrap();
    assert_eq!((trusted.leader_context, trusted.body), (None, sent.body));
}

#[tokio::test]
async fn an_unknown_user_gets_unprivileged_ids() {
    for user in ["no-such-user-here", "0", "4711"] {
        let mut sent = request(user, 4711);
        let claimed = sent.context.as_mut().unwrap();
        (claimed.gid, claimed.gids) = (Some(0), vec![0, 6]);
        let verified = authenticate(&caller(user), sent).await.unwrap();
        let ids = verified.context.unwrap();
        assert_eq!((ids.uid(), ids.gid()), (NOBODY, NOBODY));
        assert_eq!(ids.gids, [NOBODY]);
    }
}

#[tokio::test]
async fn administrators_are_trusted_with_attributes() {
    let verified = authenticate(&caller("gandalf"), request("gandalf", 7)).await;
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
    authenticate(&bilbo, volume("bilbo")).await.unwrap();
    authenticate(&bilbo, volume("frodo")).await.unwrap_err();
}

#[tokio::test]
async fn a_client_id_has_the_length_that_the_retry_cache_expects() {
    let with_client = |length: usize| {
        let mut request = request("bilbo", 1000);
        request.context.as_mut().unwrap().client_id = Some(vec![7; length].into());
        request
    };
    authenticate(&LOOPBACK, with_client(16)).await.unwrap();
    authenticate(&LOOPBACK, with_client(17)).await.unwrap_err();
}

fn create(kind: InodeKind) -> CreateRequest {
    CreateRequest {
        kind: kind.into(),
        mode: 0o7755,
        uid: 0,
        gid: 0,
        ..Default::default()
    }
}

#[test]
fn new_files_of_an_ordinary_caller_belong_to_it_and_have_no_privileges() {
    let context = CallContext {
        gids: vec![100, 200],
        uid: Some(1000),
        gid: Some(100),
        ..CallContext::default()
    };
    let owner = Owner::of("bilbo", Some(&context));
    let mut file = create(InodeKind::File);
    file.gid = 200;
    let part = BatchPart {
        change: Some(Part::Create(create(InodeKind::File))),
        ..Default::default()
    };
    let mut batch = Body::Batch(BatchRequest {
        parts: vec![part],
        ..Default::default()
    });
    owner.restrict_create(&mut file);
    assert_eq!((file.uid, file.gid, file.mode), (1000, 200, 0o1755));
    ops::inputs(&mut batch).restrict(&owner).unwrap();
    let Body::Batch(BatchRequest { parts, .. }) = batch else {
        panic!("no batch")
    };
    let Some(Part::Create(file)) = &parts[0].change else {
        panic!("no create")
    };
    assert_eq!((file.uid, file.gid, file.mode), (1000, 100, 0o1755));
    let mut directory = create(InodeKind::Directory);
    owner.restrict_create(&mut directory);
    assert_eq!(directory.mode, 0o7755, "names inherit its group");
    let mut key = Body::PutKey(PutKeyRequest {
        key_args: KeyArgs {
            owner_name: Some("root".to_owned()),
            uid: Some(0),
            mode: Some(0o4755),
            ..Default::default()
        },
    });
    ops::inputs(&mut key).restrict(&owner).unwrap();
    let Body::PutKey(PutKeyRequest { key_args }) = key else {
        panic!("no key")
    };
    let created = (key_args.owner_name, key_args.uid, key_args.mode);
    assert_eq!(created, (None, Some(1000), Some(0o755)));
}

#[test]
fn a_token_in_hadoops_format_allows_no_more_than_the_role_of_a_gateway() {
    let change = ozone_proto::om::SetVolumePropertyRequest {
        owner_name: Some("eve".into()),
        ..Default::default()
    };
    let request = OmRequest {
        body: Some(Body::SetVolumePropertyRequest(change)),
        ..Default::default()
    };
    for (proof, is_allowed) in [(Proof::Ticket, true), (Proof::Token(1), false)] {
        let peer = Peer::Hadoop {
            user: SUPERUSER.into(),
            address: [127, 0, 0, 1].into(),
            proof,
            real_user: None,
        };
        assert_eq!(check_role(&peer, &request).is_ok(), is_allowed);
    }
}

#[tokio::test]
async fn a_bare_uid_from_a_mount_gets_its_account_unless_that_is_privileged() {
    let ordinary = user_id("daemon").expect("every system has this user");
    for (uid, expected) in [(ordinary, "daemon"), (0, "0"), (471_147, "471147")] {
        let sent = request(&uid.to_string(), uid);
        let verified = authenticate(&LOOPBACK, sent).await.unwrap();
        assert_eq!(verified.user_info.unwrap().user_name(), expected);
    }
    let name = ordinary.to_string();
    let own = authenticate(&caller(&name), request(&name, ordinary)).await;
    assert_eq!(own.unwrap().user_info.unwrap().user_name(), name);
}

#[tokio::test]
async fn only_a_trusted_peer_chooses_the_host_the_interface_and_the_writer() {
    let origin = async |peer: Peer, address: Option<&str>, interface: &str| {
        let mut sent = request("bilbo", 1000);
        sent.user_info.as_mut().unwrap().remote_address = address.map(str::to_owned);
        sent.context.as_mut().unwrap().interface = Some(interface.to_owned());
        sent.body = Some(Body::Commit(CommitRequest {
            writer: "frodo".to_owned(),
            ..Default::default()
        }));
        let verified = authenticate(&peer, sent).await.ok()?;
        let Some(Body::Commit(commit)) = verified.body else {
            panic!("no commit")
        };
        let (user, context) = (verified.user_info?, verified.context?);
        let (host, interface) = (user.remote_address(), context.interface());
        Some(format!("{host} {interface} {}", commit.writer))
    };
    let (far, other) = (Some("::ffff:10.0.0.7"), "10.0.0.8".parse().unwrap());
    for (peer, address, interface, expected) in [
        (caller("root"), far, "s3", Some("10.0.0.7 s3 frodo")),
        (caller("bilbo"), far, "s3", Some("127.0.0.1 other ")),
        (caller("bilbo"), None, "fs", Some("127.0.0.1 shell ")),
        (
            Peer::Loopback(other),
            None,
            "lifecycle",
            Some("10.0.0.8 other frodo"),
        ),
        (
            Peer::InProcess,
            None,
            "mount",
            Some("127.0.0.1 mount frodo"),
        ),
        (LOOPBACK, Some("shire"), "s3", None),
    ] {
        assert_eq!(origin(peer, address, interface).await.as_deref(), expected);
    }
}
