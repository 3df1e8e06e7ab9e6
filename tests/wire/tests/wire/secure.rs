//! A cluster of processes with security on, and users that send raw requests with their own certificates.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use ozone_common::caller::Caller;
use ozone_common::net::TcpNet;
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{
    AllocateBlocksRequest, BlockLocation, CreateRequest, DirRef, Extent, InlineSource, Inode,
    InodeKind, LookupRequest, OpenSessionRequest,
};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::ozone_manager_service_client::OzoneManagerServiceClient;
use ozone_proto::om::{CallContext, KeyArgs, OmRequest, OmResponse, Status, UserInfo};
use ozone_rpc::channel::{Channels, ClientIdentity};
use ozone_security::credentials::Credentials;
use ozone_security::live::LiveCredentials;
use ozone_security::tls::client_config;
use ozone_tests::{Daemon, DaemonOptions, Daemons};
use tonic::transport::Channel;

/// An unprivileged user that every Linux system has.
pub(crate) const UNPRIVILEGED_USER: &str = "daemon";
/// A server that takes longer to reply counts as hung.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(180);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Starts SCM, the OM and `datanodes` datanodes. Commands of the cluster run as root. The bucket `vol/tree` exists.
/// ACLs are off, so that the user reaches every operation.
pub(crate) fn start(datanodes: usize) -> Daemons {
    start_with(datanodes, false, "")
}

/// Like [`start`]. Under ACLs, the unprivileged user may read and create in the volume and the bucket.
/// Hadoop clients in `simple_networks` need no credentials.
pub(crate) fn start_with(datanodes: usize, acls: bool, simple_networks: &str) -> Daemons {
    let networks = ("ozone.security.simple.networks", simple_networks);
    start_with_properties(datanodes, acls, &[networks])
}

/// Like [`start_with`], with any properties.
pub(crate) fn start_with_properties(
    datanodes: usize,
    acls: bool,
    properties: &[(&str, &str)],
) -> Daemons {
    let mut cluster = Daemons::new(DaemonOptions {
        datanodes,
        replication: if datanodes < 3 { "ONE" } else { "THREE" },
        properties: vec![
            ("ozone.security.enabled", "true"),
            ("ozone.acl.enabled", if acls { "true" } else { "false" }),
            ("ozone.om.snapshot.rename.allowed", "true"),
            ("ozone.scm.stale.node.interval", "5m"),
            ("ozone.scm.dead.node.interval", "10m"),
        ],
        ..DaemonOptions::default()
    });
    for (key, value) in properties {
        cluster.set(key, value);
    }
    cluster.start_secure_scm();
    cluster.succeed(&["om", "--init"]);
    cluster.start_one(Daemon::Om);
    (1..=datanodes).for_each(|n| cluster.start_one(Daemon::Datanode(n)));
    cluster.succeed(&["sh", "volume", "create", "vol"]);
    cluster.succeed(&["sh", "bucket", "create", "vol/tree"]);
    if acls {
        let entry = format!("user:{UNPRIVILEGED_USER}:rwlc");
        cluster.succeed(&["sh", "volume", "addacl", "-a", &entry, "vol"]);
        cluster.succeed(&["sh", "bucket", "addacl", "-a", &entry, "vol/tree"]);
    }
    cluster
}

/// The path of a file in the cluster's directory.
pub(crate) fn path(cluster: &Daemons, name: &str) -> String {
    cluster.dir().join(name).display().to_string()
}

/// The TLS identity of the owner of `credentials`.
pub(crate) fn identity(credentials: Credentials) -> ClientIdentity {
    ClientIdentity::Tls(client_config(&LiveCredentials::new(credentials).unwrap()).unwrap())
}

/// Connections that present `identity`.
pub(crate) fn channels(identity: &ClientIdentity) -> Channels {
    Channels::new(TcpNet::shared(), identity.clone()).with_connect_timeout(TIMEOUT)
}

/// One client of a user with a certificate.
pub(crate) struct User {
    pub(crate) caller: Caller,
    pub(crate) identity: ClientIdentity,
    pub(crate) channels: Arc<Channels>,
    pub(crate) om: Channel,
    client_id: [u8; 16],
    calls: AtomicU64,
}

impl User {
    /// Issues a certificate for the user `name` and connects with it.
    pub(crate) fn new(cluster: &Daemons, name: &str) -> Self {
        let file = path(cluster, &format!("{name}.pem"));
        cluster.succeed(&["admin", "cert", "client", name, &file]);
        Self::with_file(cluster, name, &file)
    }

    /// Connects with the bundle in `file`, in the name of the user `name`.
    pub(crate) fn with_file(cluster: &Daemons, name: &str, file: &str) -> Self {
        let identity = identity(Credentials::load_bundle(file.as_ref()).unwrap());
        let channels = Arc::new(channels(&identity));
        Self {
            caller: Caller::named(name),
            om: channels.get(cluster.property("ozone.om.address")).unwrap(),
            identity,
            channels,
            client_id: rand::random(),
            calls: AtomicU64::new(1),
        }
    }

    /// Continues as a new client, without sessions and without entries in the retry cache.
    pub(crate) fn change_client_id(&mut self) {
        self.client_id = rand::random();
    }

    /// Builds a request with the user's real identity and a new call id. The OM ignores `cmd_type`.
    pub(crate) fn request(&self, body: Option<Body>) -> OmRequest {
        OmRequest {
            user_info: Some(UserInfo {
                user_name: Some(self.caller.user.clone()),
                ..Default::default()
            }),
            context: Some(CallContext {
                client_id: Some(Bytes::copy_from_slice(&self.client_id)),
                call_id: Some(self.calls.fetch_add(1, Ordering::Relaxed)),
                uid: Some(self.caller.uid),
                gid: Some(self.caller.gid),
                ..Default::default()
            }),
            body,
            ..Default::default()
        }
    }

    /// Sends a request, and retries the transient errors that an overloaded machine causes.
    pub(crate) async fn send(&self, request: OmRequest) -> OmResponse {
        let mut om = OzoneManagerServiceClient::new(self.om.clone())
            .max_decoding_message_size(ozone_rpc::MAX_MESSAGE);
        let transient = [Status::Timeout, Status::NotLeader, Status::RatisError];
        let start = Instant::now();
        loop {
            let reply = tokio::time::timeout(TIMEOUT, om.submit_request(request.clone())).await;
            match reply
                .expect("the OM hangs")
                .map(tonic::Response::into_inner)
            {
                Ok(reply) if !transient.contains(&reply.status()) => return reply,
                Err(status) if status.code() == tonic::Code::OutOfRange => panic!("{status}"),
                failed => assert!(start.elapsed() < TIMEOUT, "{failed:?}"),
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    pub(crate) async fn call(&self, body: Body) -> OmResponse {
        self.send(self.request(Some(body))).await
    }

    /// Sends a request that must succeed.
    pub(crate) async fn succeed(&self, body: Body) -> Reply {
        let reply = self.call(body).await;
        assert_eq!(reply.status(), Status::Ok, "{}", reply.message());
        reply.body.unwrap()
    }

    pub(crate) async fn lookup(&self, dir: DirRef, name: &str) -> Option<Inode> {
        let request = LookupRequest {
            dir: Some(dir),
            name: name.to_owned().into(),
            absent_ok: true,
            ..Default::default()
        };
        match self.succeed(Body::Lookup(request)).await {
            Reply::Lookup(found) => found.inode,
            other => panic!("{other:?}"),
        }
    }

    /// The root directory of a bucket of the volume `vol`.
    pub(crate) async fn bucket(&self, name: &str) -> DirRef {
        let volume = self.lookup(DirRef::default(), "vol").await.unwrap();
        dir_ref(&self.lookup(dir_ref(&volume), name).await.unwrap())
    }

    /// Creates a regular file, requesting root as its owner.
    pub(crate) async fn create(&self, dir: DirRef, name: &str, mode: u32) -> Inode {
        let request = create_request(dir, name, InodeKind::File, mode);
        match self.succeed(Body::Create(request)).await {
            Reply::Create(created) => created.inode.unwrap(),
            other => panic!("{other:?}"),
        }
    }

    pub(crate) async fn open_session(&self) -> u64 {
        let request = OpenSessionRequest::default();
        match self.succeed(Body::OpenSession(request)).await {
            Reply::OpenSession(opened) => opened.session,
            other => panic!("{other:?}"),
        }
    }

    /// Opens a session and allocates a block, retrying until SCM has an open pipeline.
    pub(crate) async fn allocate(&self, bucket: DirRef) -> (u64, BlockLocation) {
        let start = Instant::now();
        loop {
            let session = self.open_session().await;
            let request = AllocateBlocksRequest {
                bucket: Some(bucket),
                session,
                size: 1 << 20,
                ..Default::default()
            };
            let reply = self.call(Body::AllocateBlocks(request)).await;
            if let Some(Reply::AllocateBlocks(mut allocated)) = reply.body {
                return (session, allocated.blocks.remove(0));
            }
            assert!(start.elapsed() < TIMEOUT, "no block: {reply:?}");
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// A request for an inode that root owns.
pub(crate) fn create_request(dir: DirRef, name: &str, kind: InodeKind, mode: u32) -> CreateRequest {
    CreateRequest {
        dir: Some(dir),
        name: name.to_owned().into(),
        kind: kind.into(),
        mode,
        ..Default::default()
    }
}

/// Returns the [`DirRef`] for the children of a volume, bucket or directory.
pub(crate) fn dir_ref(directory: &Inode) -> DirRef {
    let mut dir = directory.r#ref.as_ref().unwrap().dir.unwrap();
    let id = directory.row.as_ref().unwrap().object_id;
    match (dir.volume_id, dir.bucket_id) {
        (0, _) => (dir.volume_id, dir.parent_id) = (id, id),
        (_, 0) => (dir.bucket_id, dir.parent_id) = (id, id),
        _ => dir.parent_id = id,
    }
    dir
}

/// A key of the bucket `vol/tree`.
pub(crate) fn key(name: &str) -> KeyArgs {
    KeyArgs {
        volume_name: "vol".to_owned(),
        bucket_name: "tree".to_owned(),
        key_name: name.to_owned(),
        ..Default::default()
    }
}

/// An inline extent of one byte.
pub(crate) fn byte_at(file_offset: u64) -> Extent {
    Extent {
        file_offset,
        length: 1,
        source: Some(Source::Inline(InlineSource {
            data: Bytes::from_static(b"x"),
            ..Default::default()
        })),
    }
}
