//! An ordinary user's raw requests for a directory that it may search, but not list.

use ozone_proto::namespace::{
    BatchPart, BatchRequest, DirRef, GetAttrRequest, GetExtentsRequest, InodeKind, InodeRef,
    LocateRequest, LookupRequest, OpenRequest, ReadDirRequest, RenameRequest, SetAttrRequest,
    UnlinkRequest, batch_part,
};
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;
use ozone_security::settings::CLIENT_FILE;

use crate::secure::{self, UNPRIVILEGED_USER, User, create_request, dir_ref};

pub(crate) async fn directory(root: &User, mode: u32) -> DirRef {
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
async fn an_id_opens_a_hidden_subdirectory_only_with_its_name() {
    let cluster = secure::start_with(0, true, "");
    let [root, user] = ["root", UNPRIVILEGED_USER].map(|it| User::new(&cluster, it));
    for (mode, by_id) in [(0o755, Status::Ok), (0o711, Status::PermissionDenied)] {
        let mut dir = directory(&root, mode).await;
        for name in ["secret", "below"] {
            let request = create_request(dir, name, InodeKind::Directory, 0o755);
            root.succeed(Body::Create(request)).await;
            dir = dir_ref(&root.lookup(dir, name).await.unwrap());
        }
        let file = root.create(dir, "index", 0o644).await.r#ref;
        for body in [
            Body::ReadDir(ReadDirRequest {
                dir: Some(dir),
                ..Default::default()
            }),
            Body::Lookup(LookupRequest {
                dir: Some(dir),
                name: "index".into(),
                ..Default::default()
            }),
            Body::GetExtents(GetExtentsRequest {
                r#ref: file.clone(),
                ..Default::default()
            }),
            Body::Locate(LocateRequest {
                object_id: dir.parent_id,
                ..Default::default()
            }),
        ] {
            for (name, expected) in [("guess", by_id), ("secret", Status::Ok)] {
                let mut request = user.request(Some(body.clone()));
                let context = request.context.as_mut().unwrap();
                (context.known_names, context.interface) =
                    (vec![name.into()], Some("hadoop".into()));
                let reply = user.send(request).await;
                assert_eq!(reply.status(), expected, "{mode:o}, {name}: {body:?}");
                assert!(!reply.message().contains("secret"), "{reply:?}");
            }
        }
    }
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
async fn an_id_allows_a_change_in_a_hidden_subdirectory_only_with_its_name() {
    let cluster = secure::start_with(0, true, "");
    let [root, user] = ["root", UNPRIVILEGED_USER].map(|it| User::new(&cluster, it));
    let (top, session) = (directory(&root, 0o711).await, user.open_session().await);
    let request = create_request(top, "secret", InodeKind::Directory, 0o777);
    root.succeed(Body::Create(request)).await;
    let dir = dir_ref(&root.lookup(top, "secret").await.unwrap());
    let file = root.create(dir, "index", 0o666).await.r#ref;
    root.create(dir, "other", 0o666).await;
    let truncate = SetAttrRequest {
        r#ref: file.clone(),
        size: Some(0),
        ..Default::default()
    };
    for body in [
        Body::Open(OpenRequest {
            r#ref: file,
            session,
            write: true,
        }),
        Body::SetAttr(truncate.clone()),
        Body::Batch(BatchRequest {
            parts: vec![BatchPart {
                change: Some(batch_part::Change::SetAttr(truncate)),
                ..Default::default()
            }],
            ..Default::default()
        }),
        Body::Create(create_request(dir, "new", InodeKind::File, 0o644)),
        Body::Rename(RenameRequest {
            from_dir: Some(dir),
            from_name: "other".into(),
            to_dir: Some(dir),
            to_name: "moved".into(),
            ..Default::default()
        }),
        Body::Unlink(UnlinkRequest {
            dir: Some(dir),
            name: "moved".into(),
            ..Default::default()
        }),
    ] {
        for (name, expected) in [("guess", Status::PermissionDenied), ("secret", Status::Ok)] {
            let mut request = user.request(Some(body.clone()));
            request.context.as_mut().unwrap().known_names = vec![name.into()];
            let reply = user.send(request).await;
            assert_eq!(reply.status(), expected, "{name}: {body:?}: {reply:?}");
            assert!(!reply.message().contains("secret"), "{reply:?}");
        }
    }
    // A client supplies the names by itself.
    let own = secure::path(&cluster, &format!("{UNPRIVILEGED_USER}.pem"));
    let own = format!("--set={CLIENT_FILE}={own}");
    let (index, local) = (
        "/vol/tree/711/secret/index",
        secure::path(&cluster, "local"),
    );
    std::fs::write(&local, "text").unwrap();
    for command in [
        &["-setfattr", "-n", "user.note", "-v", "1", index][..],
        &["-appendToFile", &local, index],
        &["-mv", index, "/vol/tree/711/secret/renamed"],
    ] {
        cluster.succeed(&[&[&own, "fs"], command].concat());
    }
}
