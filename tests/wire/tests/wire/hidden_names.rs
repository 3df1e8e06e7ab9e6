//! An ordinary user's raw requests for a directory that it may search, but not list.

use ozone_proto::namespace::{
    DirRef, GetAttrRequest, GetExtentsRequest, InodeKind, InodeRef, LookupRequest, OpenRequest,
    RenameRequest, RenewLeasesRequest, SetAttrRequest,
};
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;

use crate::secure::{self, TIMEOUT, UNPRIVILEGED_USER, User, create_request, dir_ref};

async fn directory(root: &User, mode: u32) -> DirRef {
    let (bucket, name) = (root.bucket("tree").await, format!("{mode:o}"));
    root.succeed(Body::Create(create_request(
        bucket,
        &name,
        InodeKind::Directory,
        mode,
    )))
    .await;
    dir_ref(&root.lookup(bucket, &name).await.unwrap())
}

fn uses(file: &InodeRef, session: u64) -> [Body; 4] {
    let file = || Some(file.clone());
    [
        Body::Open(OpenRequest {
            r#ref: file(),
            session,
            write: false,
        }),
        Body::GetAttr(GetAttrRequest {
            r#ref: file(),
            ..Default::default()
        }),
        Body::GetExtents(GetExtentsRequest {
            r#ref: file(),
            ..Default::default()
        }),
        Body::SetAttr(SetAttrRequest {
            r#ref: file(),
            size: Some(0),
            ..Default::default()
        }),
    ]
}

#[tokio::test]
async fn an_id_gives_neither_a_hidden_file_nor_its_new_name() {
    let cluster = secure::start_with(0, true, "");
    let [root, user] = ["root", UNPRIVILEGED_USER].map(|it| User::new(&cluster, it));
    let (session, mut wrong) = (user.open_session().await, Vec::new());
    for (mode, by_id) in [(0o755, Status::Ok), (0o711, Status::Stale)] {
        let dir = directory(&root, mode).await;
        let named = root.create(dir, "known", 0o666).await.r#ref.unwrap();
        let guessed = InodeRef {
            name: "guess".into(),
            ..named.clone()
        };
        let mut expect = async |case: &str, file: &InodeRef, status: Status| {
            for body in uses(file, session) {
                let reply = user.call(body).await;
                let leaks = mode == 0o711 && format!("{reply:?}").contains("secret");
                if reply.status() != status || leaks {
                    wrong.push(format!(
                        "{mode:o}, {case}: {:?}, leaks: {leaks}",
                        reply.status()
                    ));
                }
            }
        };
        expect("guessed", &guessed, by_id).await;
        expect("named", &named, Status::Ok).await;
        let rename = RenameRequest {
            from_dir: Some(dir),
            from_name: "known".into(),
            to_dir: Some(dir),
            to_name: "secret".into(),
            ..Default::default()
        };
        root.succeed(Body::Rename(rename)).await;
        expect("renamed", &named, by_id).await;
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test]
async fn a_notice_names_only_an_entry_that_its_session_may_list() {
    let cluster = secure::start_with(0, true, "");
    let [root, user] = ["root", UNPRIVILEGED_USER].map(|it| User::new(&cluster, it));
    for (mode, expected) in [(0o755, "secret"), (0o711, ".")] {
        let (dir, session) = (directory(&root, mode).await, user.open_session().await);
        let mut renewal = RenewLeasesRequest {
            session,
            ..Default::default()
        };
        let mut round = async || {
            let Reply::RenewLeases(renewed) =
                user.succeed(Body::RenewLeases(renewal.clone())).await
            else {
                panic!("no renewal");
            };
            renewal.acked_seq = renewed.seq;
            renewed
                .invalidations
                .into_iter()
                .find(|it| it.object_id == dir.parent_id && !it.name.is_empty())
        };
        // Under load, a lease may expire before the change.
        let watch = async {
            for attempt in 0_u32..u32::MAX {
                round().await;
                let mut lookup = user.request(Some(Body::Lookup(LookupRequest {
                    dir: Some(dir),
                    name: "absent".into(),
                    absent_ok: true,
                    ..Default::default()
                })));
                lookup.context.as_mut().unwrap().session = Some(session);
                assert_eq!(user.send(lookup).await.status(), Status::Ok);
                let name = format!("secret{attempt}");
                let notices = async { [round().await, round().await, round().await] };
                let (_, notices) = tokio::join!(root.create(dir, &name, 0o600), notices);
                if let Some(notice) = notices.into_iter().flatten().next() {
                    return notice.name;
                }
            }
            panic!("no notice");
        };
        let name = tokio::time::timeout(TIMEOUT, Box::pin(watch))
            .await
            .unwrap();
        assert!(name.starts_with(expected.as_bytes()), "{mode:o}: {name:?}");
    }
}
