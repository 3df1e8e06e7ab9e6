//! The long tests of [`crate::roles::subtree`].

use std::fs;
use std::io::{Read, Write};
use std::process::Command;

use ozone_proto::namespace::batch_part::Change;
use ozone_proto::namespace::{
    BatchPart, BatchRequest, DelegateLocksRequest, DirRef, FileLock, GetAttrRequest,
    GetExtentsRequest, InodeKind, LinkRequest, LocateRequest, QueryLockRequest, ReadDirRequest,
    ReserveQuotaRequest, SetAttrRequest, SetLocksRequest, StatFsRequest,
};
use ozone_proto::om::om_request::Body;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, Daemons};

use super::assert_fails;
use crate::roles::{issue, using, words};
use crate::secure::{self, TIMEOUT, User, create_request, dir_ref};

const REASON: &str = "is limited to";

fn work_in_mount(cluster: &mut Daemons, subtree: &str, subdir: &str) {
    let file = issue(cluster, "mount", &["--subtree", subtree]);
    cluster.spawn_with(
        Daemon::Mount,
        &[&using(&file), "-o", &format!("subdir={subdir}")],
    );
    wait_for(TIMEOUT, || cluster.ready(Daemon::Mount));
    let (dir, content) = (cluster.mountpoint().join("work"), vec![7; 300_000]);
    fs::create_dir(&dir).unwrap();
    let mut file = fs::File::create(dir.join("a")).unwrap();
    file.write_all(&content).unwrap();
    file.lock().unwrap();
    file.sync_all().unwrap();
    drop(file);
    fs::hard_link(dir.join("a"), dir.join("b")).unwrap();
    fs::rename(dir.join("b"), dir.join("c")).unwrap();
    fs::copy(dir.join("c"), dir.join("d")).unwrap();
    let seen = cluster.succeed(&["fs", "-cat", &format!("{subdir}/work/d")]);
    assert!(seen.as_bytes() == content);
    let (mut open, mut read) = (fs::File::open(dir.join("d")).unwrap(), Vec::new());
    fs::remove_file(dir.join("d")).unwrap();
    open.lock().unwrap();
    open.read_to_end(&mut read).unwrap();
    assert!(read == content);
    drop(open);
    assert!(fs::read_dir(cluster.mountpoint()).unwrap().count() > 0);
    assert!(
        Command::new("df")
            .arg(&dir)
            .output()
            .unwrap()
            .status
            .success()
    );
    fs::remove_dir_all(dir).unwrap();
    cluster.stop(Daemon::Mount);
}

async fn ids_lead_nowhere_else(cluster: &Daemons, file: &str) {
    let (root, host) = (
        User::new(cluster, "root"),
        User::with_file(cluster, "root", file),
    );
    let tree = host.bucket("tree").await;
    let home = dir_ref(&host.lookup(tree, "home").await.unwrap());
    let own = dir_ref(&host.lookup(home, "ann").await.unwrap());
    let other = root.create(home, "other", 0o666).await.r#ref;
    let create = create_request(home, "new", InodeKind::File, 0o644);
    let rename = |(from, name): (DirRef, &'static str), to| {
        Body::Rename(ozone_proto::namespace::RenameRequest {
            from_dir: Some(from),
            from_name: name.into(),
            to_dir: Some(to),
            to_name: "moved".into(),
            ..Default::default()
        })
    };
    for body in [
        Body::GetAttr(GetAttrRequest {
            r#ref: other.clone(),
            ..Default::default()
        }),
        Body::GetExtents(GetExtentsRequest {
            r#ref: other.clone(),
            ..Default::default()
        }),
        Body::Locate(LocateRequest {
            object_id: other.as_ref().unwrap().object_id,
            accepts_keys: true,
            in_snapshot: None,
        }),
        Body::Link(LinkRequest {
            source: other.clone(),
            dir: Some(own),
            name: "stolen".into(),
            known_dir: None,
        }),
        Body::Create(create.clone()),
        Body::Create(create_request(
            DirRef::default(),
            "new",
            InodeKind::Directory,
            0o755,
        )),
        Body::ReadDir(ReadDirRequest {
            dir: Some(DirRef::default()),
            ..Default::default()
        }),
        Body::ReadDir(ReadDirRequest {
            dir: Some(tree),
            ..Default::default()
        }),
        Body::ReadDir(ReadDirRequest {
            dir: Some(home),
            ..Default::default()
        }),
        rename((own, "f"), home),
        rename((home, "anna"), own),
        Body::SetAttr(SetAttrRequest {
            r#ref: root.lookup(tree, "home").await.unwrap().r#ref,
            mode: Some(0o700),
            ..Default::default()
        }),
    ] {
        let mut request = host.request(Some(body));
        let claims = request.context.as_mut().unwrap();
        (claims.subtree, claims.kernel_checked) = (Some("/vol".into()), Some(true));
        let reply = host.send(request.clone()).await;
        assert!(reply.message().contains(REASON), "{request:?}: {reply:?}");
    }
    let batch = BatchRequest {
        parts: vec![BatchPart {
            change: Some(Change::Create(create)),
            ..Default::default()
        }],
        ..Default::default()
    };
    let session = host.open_session().await;
    let mut request = host.request(Some(Body::Batch(batch)));
    request.context.as_mut().unwrap().session = Some(session);
    let reply = format!("{:?}", host.send(request).await);
    assert!(reply.contains(REASON), "{reply}");
    assert_eq!(root.lookup(home, "new").await, None);
}

async fn locks_and_usage_end_at_the_subtree(cluster: &Daemons, file: &str) {
    let (root, host) = (
        User::new(cluster, "root"),
        User::with_file(cluster, "root", file),
    );
    let enter = async |dir, name: &str| dir_ref(&root.lookup(dir, name).await.unwrap());
    let away = enter(enter(DirRef::default(), "far").await, "away").await;
    let anna = enter(enter(root.bucket("tree").await, "home").await, "anna").await;
    let unlinked = root
        .create(anna, "gone", 0o666)
        .await
        .row
        .unwrap()
        .object_id;
    cluster.succeed(&words("fs -rm -skipTrash /vol/tree/home/anna/gone"));
    let session = host.open_session().await;
    let stat_fs = |dir| {
        Body::StatFs(StatFsRequest {
            dir: Some(dir),
            out_of_space: false,
        })
    };
    let set_locks = |dir: DirRef, object_id, count| {
        Body::SetLocks(SetLocksRequest {
            session,
            bucket_id: dir.bucket_id,
            object_id,
            locks: vec![FileLock::default(); count],
            ..Default::default()
        })
    };
    for body in [
        stat_fs(away),
        stat_fs(anna),
        set_locks(anna, unlinked, 1),
        set_locks(away, unlinked, 0),
        Body::QueryLock(QueryLockRequest {
            session,
            bucket_id: anna.bucket_id,
            object_id: unlinked,
            lock: Some(FileLock::default()),
            ..Default::default()
        }),
        Body::DelegateLocks(DelegateLocksRequest {
            session,
            bucket_id: away.bucket_id,
            ..Default::default()
        }),
        Body::ReserveQuota(ReserveQuotaRequest {
            session,
            root: Some(away),
            ..Default::default()
        }),
    ] {
        let reply = host.call(body.clone()).await;
        assert!(reply.message().contains(REASON), "{body:?}: {reply:?}");
    }
    let reply = host.call(set_locks(anna, 0, 0)).await;
    assert!(reply.message().contains("the id of a file"), "{reply:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_mount_host_works_within_its_subtree_and_reaches_nothing_else() {
    let mut cluster = secure::start_with(3, true, "");
    for line in [
        "fs -mkdir -p /vol/tree/home/ann /vol/tree/home/anna /far/away",
        "fs -touch /vol/tree/home/ann/f /vol/tree/home/anna/f /far/away/f",
        "fs -chmod -R 777 /vol/tree",
        "sh bucket link far/away vol/link",
        "sh bucket setquota --space-quota 100GB vol/tree",
        "sh snapshot create vol/tree first",
    ] {
        cluster.succeed(&words(line));
    }
    let file = issue(&cluster, "mount", &["--subtree", "/vol/tree/home/ann"]);
    let as_host = |line: &str| format!("sh key {line} {}", using(&file));
    cluster.succeed(&words(&as_host("info vol/tree/home/ann/f")));
    for key in [
        "tree/home/anna/f",
        "tree/.snapshot/first/home/anna/f",
        "link/f",
    ] {
        assert_fails(
            &cluster,
            &as_host(&format!("info vol/{key}")),
            "PERMISSION_DENIED",
        );
    }
    assert_fails(&cluster, &as_host("list vol/tree"), "the role mount");
    ids_lead_nowhere_else(&cluster, &file).await;
    locks_and_usage_end_at_the_subtree(&cluster, &file).await;
    for (subtree, path, is_shown) in [
        (
            "/vol/tree/home/ann",
            "tree/home/ann/.snapshot/first/f",
            true,
        ),
        (
            "/vol/tree/home/ann",
            "tree/.snapshot/first/home/anna/f",
            false,
        ),
        ("/vol/tree/home/ann", "tree/home/anna/f", false),
        ("/vol", "tree/home/anna/f", true),
        ("/vol", "link/f", false),
    ] {
        let file = issue(&cluster, "mount", &["--subtree", subtree]);
        cluster.spawn_with(Daemon::Mount, &[&using(&file), "-o", "subdir=/vol"]);
        wait_for(TIMEOUT, || cluster.ready(Daemon::Mount));
        assert_eq!(cluster.mountpoint().join(path).exists(), is_shown, "{path}");
        cluster.stop(Daemon::Mount);
    }

    work_in_mount(&mut cluster, "/vol/tree/home/ann", "/vol/tree/home/ann");
    work_in_mount(&mut cluster, "/vol/tree", "/vol/tree");
    work_in_mount(&mut cluster, "/", "/vol/tree");
    cluster.assert_fsck_passes("/");
}
