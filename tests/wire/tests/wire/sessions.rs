//! The requests of a mount's session: the right to a delegation, and the end of the session.

use ozone_proto::namespace::{
    ByteRange, CloseSessionRequest, DelegateRangeRequest, GetAttrRequest, Inode, InodeKind,
    KeepAliveRequest, Recall, RenewLeasesRequest, ReturnDelegationRequest,
};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{OmResponse, Status};
use ozone_tests::cluster::EVICTION_KEY;
use ozone_tests::{Daemon, Daemons};

use crate::secure::{self, TIMEOUT, UNPRIVILEGED_USER, User, create_request};

/// A session that behaves like that of a mount.
pub(crate) struct Mount {
    pub(crate) user: User,
    pub(crate) session: u64,
    /// The last notice that it has received.
    seen: u64,
}

impl Mount {
    pub(crate) async fn open(user: User) -> Self {
        let mut mount = Self {
            session: user.open_session().await,
            user,
            seen: 0,
        };
        // The second renewal acknowledges the cache reset of the first.
        mount.renew().await;
        mount.renew().await;
        mount
    }

    pub(crate) async fn call(&self, body: Body) -> OmResponse {
        let mut request = self.user.request(Some(body));
        request.context.as_mut().unwrap().session = Some(self.session);
        self.user.send(request).await
    }

    pub(crate) async fn renew(&mut self) -> Vec<Recall> {
        let request = RenewLeasesRequest {
            session: self.session,
            acked_seq: self.seen,
            ..Default::default()
        };
        let reply = self.call(Body::RenewLeases(request)).await;
        let Some(Reply::RenewLeases(renewed)) = reply.body else {
            panic!("{reply:?}")
        };
        self.seen = renewed.seq;
        renewed.recalls
    }

    /// Renews the leases, and returns the number of a recall of `file`.
    pub(crate) async fn recall_of(&mut self, file: &Inode) -> Option<u64> {
        let recalls = self.renew().await;
        let found = recalls.iter().find(|it| it.object_ids.contains(&id(file)));
        found.map(|recall| recall.number)
    }

    pub(crate) async fn ask_for(&self, file: &Inode) -> OmResponse {
        let request = DelegateRangeRequest {
            r#ref: file.r#ref.clone(),
            bytes: Some(ByteRange {
                offset: 0,
                length: 10,
            }),
        };
        self.call(Body::DelegateRange(request)).await
    }

    pub(crate) async fn is_evicted(&self) -> bool {
        let request = KeepAliveRequest {
            session: self.session,
            ..Default::default()
        };
        self.call(Body::KeepAlive(request)).await.status() == Status::SessionExpired
    }

    /// Asks until the OM grants the delegation.
    pub(crate) async fn acquire(&self, file: &Inode) {
        let asking = async {
            loop {
                let reply = self.ask_for(file).await;
                let Some(Reply::DelegateRange(answer)) = &reply.body else {
                    panic!("{reply:?}")
                };
                if answer.granted.is_some() {
                    return;
                }
            }
        };
        let granted = tokio::time::timeout(TIMEOUT, asking).await;
        granted.expect("a delegation");
    }
}

/// Starts a cluster with ACLs, and a mount that holds `tree/dir/file` and then stays silent.
pub(crate) async fn with_silent_holder(properties: &[(&str, &str)]) -> (Daemons, Mount, Inode) {
    let properties = [properties, &[(EVICTION_KEY, "3s")]].concat();
    let cluster = secure::start_with_properties(0, true, &properties);
    cluster.succeed(&["fs", "-mkdir", "/vol/tree/dir"]);
    let holder = Mount::open(User::new(&cluster, "root")).await;
    let tree = holder.user.bucket("tree").await;
    let dir = secure::dir_ref(&holder.user.lookup(tree, "dir").await.unwrap());
    let file = holder.user.create(dir, "file", 0o644).await;
    holder.acquire(&file).await;
    (cluster, holder, file)
}

/// The new leader waits for each holder in its whole bucket.
pub(crate) fn restart_om(cluster: &mut Daemons) {
    cluster.kill9(Daemon::Om);
    cluster.start_one(Daemon::Om);
}

pub(crate) fn id(file: &Inode) -> u64 {
    file.row.as_ref().unwrap().object_id
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn only_a_caller_that_may_write_gets_a_range_or_recalls_one() {
    let cluster = secure::start_with(0, true, "");
    let mut holder = Mount::open(User::new(&cluster, "root")).await;
    let rival = Mount::open(User::new(&cluster, UNPRIVILEGED_USER)).await;
    let tree = holder.user.bucket("tree").await;
    // On a busy machine, the OM may recall the delegation because it is idle.
    for attempt in 0.. {
        assert!(attempt < 5, "a refused request recalls the delegation");
        let name = format!("read-only-{attempt}");
        let file = holder.user.create(tree, &name, 0o644).await;
        holder.acquire(&file).await;
        let refused = rival.ask_for(&file).await;
        assert_eq!(refused.status(), Status::PermissionDenied, "{refused:?}");
        if holder.recall_of(&file).await.is_none() {
            break;
        }
    }

    let file = holder.user.create(tree, "writable", 0o666).await;
    holder.acquire(&file).await;
    let give_way = async {
        let number = loop {
            if let Some(number) = holder.recall_of(&file).await {
                break number;
            }
        };
        let request = ReturnDelegationRequest {
            session: holder.session,
            number,
            object_ids: vec![id(&file)],
            ..Default::default()
        };
        holder.call(Body::ReturnDelegation(request)).await.status()
    };
    let ((), returned) = tokio::join!(rival.acquire(&file), give_way);
    assert_eq!(returned, Status::Ok);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_read_in_an_object_store_recalls_writes_before_its_mount_has_renewed() {
    let cluster = secure::start_with(0, true, "");
    cluster.succeed(&["sh", "bucket", "create", "vol/flat", "--layout", "obs"]);
    let mut holder = Mount::open(User::new(&cluster, "root")).await;
    let flat = holder.user.bucket("flat").await;
    let draft = create_request(flat, "file", InodeKind::File, 0o644);
    let Some(Reply::Create(created)) = holder.call(Body::Create(draft)).await.body else {
        panic!("no draft")
    };
    let file = created.inode.unwrap();
    holder.acquire(&file).await;
    // As at a new leader.
    let user = User::new(&cluster, "root");
    let reader = Mount {
        session: user.open_session().await,
        user,
        seen: 0,
    };
    let read = reader.call(Body::GetAttr(GetAttrRequest {
        r#ref: file.r#ref.clone(),
        ..Default::default()
    }));
    tokio::select! {
        reply = read => panic!("the read has passed the delegation: {reply:?}"),
        () = async { while holder.recall_of(&file).await.is_none() {} } => {}
    }
}

pub(crate) async fn is_kept(user: &User, file: &Inode) -> bool {
    let request = GetAttrRequest {
        r#ref: file.r#ref.clone(),
        ..Default::default()
    };
    match user.call(Body::GetAttr(request)).await.status() {
        Status::Ok => true,
        Status::Stale => false,
        other => panic!("{other:?}"),
    }
}

pub(crate) async fn until_gone(user: &User, file: &Inode) {
    let asking = async { while is_kept(user, file).await {} };
    let gone = tokio::time::timeout(TIMEOUT, asking).await;
    gone.expect("the end of the orphan");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_leader_ignores_an_announcement_that_was_meant_for_its_predecessor() {
    let mut cluster = secure::start(0);
    let user = User::new(&cluster, "root");
    let (tree, session) = (user.bucket("tree").await, user.open_session().await);
    let send = async |announcing, tenure| {
        let request = KeepAliveRequest {
            session,
            announcing,
            tenure,
            ..Default::default()
        };
        match user.succeed(Body::KeepAlive(request)).await {
            Reply::KeepAlive(reply) => reply,
            other => panic!("{other:?}"),
        }
    };
    let former = send(false, 0).await.tenure;
    let file = user.create(tree, "file", 0o644).await;
    restart_om(&mut cluster);
    let reply = send(true, former).await;
    assert!(reply.reannounce);
    cluster.succeed(&["sh", "key", "delete", "vol/tree/file"]);
    assert!(is_kept(&user, &file).await);
    assert!(!send(true, reply.tenure).await.reannounce);
    until_gone(&user, &file).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_command_of_an_ended_session_is_refused() {
    let cluster = secure::start(0);
    let mount = Mount::open(User::new(&cluster, "root")).await;
    let tree = mount.user.bucket("tree").await;
    let mkdir = |name| Body::Create(create_request(tree, name, InodeKind::Directory, 0o755));
    assert_eq!(mount.call(mkdir("early")).await.status(), Status::Ok);
    let close = CloseSessionRequest {
        session: mount.session,
        ..Default::default()
    };
    mount.user.succeed(Body::CloseSession(close)).await;
    let late = mount.call(mkdir("late")).await;
    assert_eq!(late.status(), Status::SessionExpired, "{late:?}");
    assert_eq!(mount.user.lookup(tree, "late").await, None);
}
