//! The long tests of [`crate::sessions`].

use std::time::Duration;

use ozone_om::state::namespace::unlink::UNKNOWN_HOLDERS;
use ozone_proto::namespace::{
    CloseSessionRequest, CommitRequest, CreateRequest, FinishFilesRequest, Inode, InodeKind,
    KeepAliveRequest, ReleaseRequest, RenewLeasesRequest, ReturnDelegationRequest, UnsentFile,
    UnsentFiles,
};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{CreateSnapshotRequest, Status};
use ozone_tests::Daemon;
use ozone_tests::cluster::EVICTION_MESSAGE;
use ozone_tests::wait::{outlast, wait_for};

use crate::secure;
use crate::secure::{TIMEOUT, UNPRIVILEGED_USER, User, create_request};
use crate::sessions::{Mount, id, is_kept, restart_om, until_gone, with_silent_holder};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_retention_of_a_dead_mount_ends_although_no_leader_lasts_that_long() {
    let (mut cluster, ..) = with_silent_holder(&[("ozone.om.session.retention", "12s")]).await;
    wait_for(TIMEOUT, || {
        outlast(Duration::from_secs(9), || ());
        if cluster.log(Daemon::Om).contains(EVICTION_MESSAGE) {
            return Ok(());
        }
        restart_om(&mut cluster);
        Err("the session remains".to_owned())
    });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_unlink_before_many_announcements_costs_few_commands_and_keeps_the_open_files() {
    const MOUNTS: u64 = 60;
    let mut cluster = secure::start(0);
    let user = User::new(&cluster, "root");
    let (tree, mut sessions) = (user.bucket("tree").await, Vec::new());
    for _ in 0..MOUNTS {
        sessions.push(user.open_session().await);
    }
    let early = user.create(tree, "early", 0o644).await;
    let late = user.create(tree, "late", 0o644).await;
    let closed = user.create(tree, "closed", 0o644).await;
    restart_om(&mut cluster);
    for name in ["early", "late", "closed"] {
        cluster.succeed(&["sh", "key", "delete", &format!("vol/tree/{name}")]);
    }
    let close = CloseSessionRequest {
        session: UNKNOWN_HOLDERS,
        ..Default::default()
    };
    let forged = user.call(Body::CloseSession(close)).await;
    assert_eq!(forged.status(), Status::PermissionDenied);
    restart_om(&mut cluster);
    assert!(is_kept(&user, &closed).await);

    let log_index = async |name| user.create(tree, name, 0o644).await.row.unwrap().update_id;
    let announce = async |session: u64, files: &[&Inode]| {
        let request = KeepAliveRequest {
            session,
            announcing: true,
            open_files: files.iter().map(|it| id(it)).collect(),
            ..Default::default()
        };
        user.succeed(Body::KeepAlive(request)).await
    };
    let (before, first, last) = (
        log_index("before").await,
        sessions[0],
        sessions.pop().unwrap(),
    );
    let rest = RenewLeasesRequest {
        session: last,
        is_resting: true,
        ..Default::default()
    };
    let reply = user.succeed(Body::RenewLeases(rest)).await;
    let wakes = matches!(reply, Reply::RenewLeases(it) if it.invalidate_all);
    assert!(wakes, "a resting mount would never announce its files");
    announce(first, &[&early]).await;
    for session in &sessions[1..] {
        announce(*session, &[]).await;
    }
    assert!(is_kept(&user, &closed).await, "the last may have it open");
    announce(last, &[&late]).await;
    until_gone(&user, &closed).await;
    assert!(log_index("after").await - before < MOUNTS / 2);
    for (session, file) in [(first, &early), (last, &late)] {
        assert!(is_kept(&user, file).await);
        let request = ReleaseRequest {
            session,
            object_ids: vec![id(file)],
            ..Default::default()
        };
        user.succeed(Body::Release(request)).await;
        until_gone(&user, file).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_caller_without_the_right_evicts_no_mount() {
    let (mut cluster, holder, file) = with_silent_holder(&[]).await;
    restart_om(&mut cluster);
    let stranger = Mount::open(User::new(&cluster, UNPRIVILEGED_USER)).await;
    assert_eq!(
        stranger.ask_for(&file).await.status(),
        Status::PermissionDenied
    );
    assert!(!holder.is_evicted().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn an_announcement_does_not_release_an_unnamed_file_that_is_being_created() {
    let cluster = secure::start(0);
    let user = User::new(&cluster, "root");
    let tree = user.bucket("tree").await;
    for _ in 0..100 {
        let session = user.open_session().await;
        let create = async || {
            let request = CreateRequest {
                unnamed: true,
                session,
                ..create_request(tree, "", InodeKind::File, 0o600)
            };
            match user.succeed(Body::Create(request)).await {
                Reply::Create(created) => created.inode.unwrap(),
                other => panic!("{other:?}"),
            }
        };
        let announce = async {
            for _ in 0..4 {
                let request = KeepAliveRequest {
                    session,
                    announcing: true,
                    ..Default::default()
                };
                user.succeed(Body::KeepAlive(request)).await;
            }
        };
        let (first, second, ()) = tokio::join!(create(), create(), announce);
        assert!(is_kept(&user, &first).await && is_kept(&user, &second).await);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_background_snapshot_passes_a_silent_mount_but_recalls_the_writes_of_others() {
    let (mut cluster, silent, _) = with_silent_holder(&[]).await;
    let mut writer = Mount::open(User::new(&cluster, "root")).await;
    let tree = writer.user.bucket("tree").await;
    let file = writer.user.create(tree, "written", 0o644).await;
    writer.acquire(&file).await;
    restart_om(&mut cluster);
    let files = vec![UnsentFile {
        bucket_id: tree.bucket_id,
        object_id: id(&file),
    }];
    let reclaim = ReturnDelegationRequest {
        number: writer.renew().await[0].number,
        session: writer.session,
        unsent: Some(UnsentFiles { files }),
        ..Default::default()
    };
    writer.user.succeed(Body::ReturnDelegation(reclaim)).await;

    let snapshot = Body::CreateSnapshotRequest(CreateSnapshotRequest {
        volume_name: Some("vol".to_owned()),
        bucket_name: Some("tree".to_owned()),
        ..Default::default()
    });
    let mut request = writer.user.request(Some(snapshot));
    request.context.as_mut().unwrap().background = Some(true);
    assert_eq!(writer.user.send(request).await.status(), Status::Ok);
    assert!(!silent.is_evicted().await);
    assert!(writer.recall_of(&file).await.is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_new_directory_quota_does_not_bypass_the_writes_of_a_silent_mount() {
    let (cluster, holder, _) = with_silent_holder(&[]).await;
    cluster.succeed(&["sh", "key", "setquota", "vol/tree/dir", "--space-quota=1MB"]);
    assert!(holder.is_evicted().await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_leader_announces_the_closed_file_of_a_mount_that_reports_none() {
    let cluster = secure::start(0);
    let mount = Mount::open(User::new(&cluster, UNPRIVILEGED_USER)).await;
    let tree = mount.user.bucket("tree").await;
    let file = mount.user.create(tree, "file", 0o644).await.r#ref;
    let commit = Body::Commit(CommitRequest {
        r#ref: file.clone(),
        extents: vec![secure::byte_at(0)],
        // Only a trusted mount may name another user.
        writer: "root".to_owned(),
        ..Default::default()
    });
    assert_eq!(mount.call(commit.clone()).await.status(), Status::Ok);
    let finish = Body::FinishFiles(FinishFilesRequest {
        session: mount.session,
        files: Vec::from_iter(file),
        locks: false,
    });
    assert_eq!(mount.call(finish).await.status(), Status::PermissionDenied);
    let entry = wait_for(TIMEOUT, || {
        let history = cluster.succeed(&["history", "--json", "/vol/tree/file"]);
        let entry = history.lines().find(|it| it.contains(r#""size":1,"#));
        entry.map(str::to_owned).ok_or(history.clone())
    });
    let user = format!(r#""user":"{UNPRIVILEGED_USER}""#);
    assert!(entry.contains(&user), "{entry}");
    assert_eq!(mount.call(commit).await.status(), Status::Ok, "it lives");
}
