//! The data of files: joins the extent maps and block allocations of the OM with the block I/O of [`ozone_blockio`].

mod batch;
mod cache;
mod checksum;
mod extent_map;
pub(crate) mod group_commit;
mod key_pin;
mod pool;
mod probe;
mod read_ahead;
mod reader;
mod recent;
mod retries;
mod space;
pub(crate) mod uncommitted;
mod writer;

use std::sync::Arc;
use std::time::Duration;

use ozone_blockio::{Datanodes, block_replicas};
use ozone_model::Redundancy;
use ozone_proto::hdds::DatanodeDetailsProto;
use ozone_proto::monitor::LoadOrigin;
use ozone_proto::namespace::{BlockLocation, DirRef, GetExtentsResponse, Inode, Secret};
use ozone_rpc::channel::Channels;
use parking_lot::Mutex;
use tokio::time::Instant;

use self::group_commit::Groups;
use self::key_pin::KeyPin;
use self::reader::Purpose;
use self::recent::RecentReads;
use self::retries::Retries;
use self::space::Throttle;
use crate::config::ClientConfig;
use crate::namespace::Namespace;
use crate::session::Session;
use crate::{OwnSession, Result};

pub use cache::{PAGE_BYTES, PageKey, PageStore};
pub use extent_map::Run;
pub use group_commit::BUSY_BYTES;
pub use ozone_blockio::erasure::Codec;
pub use ozone_blockio::{
    BlockError, BlockReplica, ContainerReplica, ProgressWatch, inline_extents,
};
pub use probe::CONFIRM_AFTER;
pub use reader::FileReader;
pub use writer::{FileWriter, SessionAllocator};

pub(crate) use pool::{BlockPool, PoolKey};

/// Prefetch budget of all readers of a client, in KiB.
const READ_AHEAD_KIB: usize = 256 << 10;

/// State shared by all readers and writers of a client.
#[derive(Debug, Clone)]
pub(crate) struct DataEnv {
    config: ClientConfig,
    datanodes: Arc<Datanodes>,
    read_ahead_budget: Arc<read_ahead::Budget>,
    throttle: Arc<Throttle>,
    groups: Arc<Groups>,
    inline_loads: Arc<group_commit::InlineLoads>,
    pages: Option<Arc<dyn PageStore>>,
    recent: Arc<RecentReads>,
}

/// Access to block data. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Data {
    namespace: Namespace,
    env: Arc<DataEnv>,
    /// See [`Data::of_mount`].
    mount: (u64, Option<Arc<str>>),
}

impl Data {
    pub(crate) fn new(namespace: Namespace, config: ClientConfig, channels: Arc<Channels>) -> Self {
        let env = DataEnv {
            datanodes: Datanodes::new(config.blocks.clone(), channels),
            read_ahead_budget: Arc::new(read_ahead::Budget::new(READ_AHEAD_KIB)),
            throttle: Throttle::new(),
            groups: Arc::default(),
            inline_loads: Arc::default(),
            pages: None,
            recent: Arc::default(),
            config,
        };
        let env = Arc::new(env);
        Self {
            namespace,
            env,
            mount: (0, None),
        }
    }

    /// Returns a handle for another caller that shares the connections.
    #[must_use]
    pub fn with(&self, namespace: Namespace) -> Self {
        let (env, mount) = (self.env.clone(), self.mount.clone());
        Self {
            namespace,
            env,
            mount,
        }
    }

    /// Returns a handle whose load counts for the mount of `session`, and for `user` instead of the caller.
    #[must_use]
    pub fn of_mount(&self, session: u64, user: Option<Arc<str>>) -> Self {
        Self {
            mount: (session, user),
            ..self.clone()
        }
    }

    /// Returns the datanodes for a file in the directory `bucket`, so that they can attribute the load.
    fn datanodes(&self, bucket: Option<DirRef>) -> Arc<Datanodes> {
        let (caller, (session, user)) = (self.namespace.om().caller(), &self.mount);
        self.env.datanodes.with_origin(&LoadOrigin {
            user: user.as_deref().unwrap_or(&caller.user).to_owned(),
            address: caller.remote.map(|it| it.to_string()).unwrap_or_default(),
            session: *session,
            bucket,
        })
    }

    /// Returns a handle whose readers use `store`.
    pub(crate) fn with_page_store(&self, store: Arc<dyn PageStore>) -> Self {
        let env = Arc::new(DataEnv {
            pages: Some(store),
            ..DataEnv::clone(&self.env)
        });
        Self {
            env,
            ..self.clone()
        }
    }

    /// Returns the client's time in milliseconds since the epoch.
    pub(crate) fn now_ms(&self) -> u64 {
        self.env.config.clock.wall_ms()
    }

    /// Creates a writer for one file, with the bucket's replication. `bucket` may be any directory in the bucket.
    pub fn writer(&self, bucket: DirRef, session: &Arc<Session>) -> FileWriter {
        self.writer_with(bucket, session, None, false)
    }

    /// Like [`writer`](Self::writer), but `replication` overrides the bucket's. Blocks are encrypted with `encrypts`,
    /// and in a GDPR bucket.
    pub fn writer_with(
        &self,
        bucket: DirRef,
        session: &Arc<Session>,
        replication: Option<Redundancy>,
        encrypts: bool,
    ) -> FileWriter {
        self.new_writer(bucket, session, replication, encrypts, Duration::ZERO)
    }

    /// Like [`writer_with`](Self::writer_with), for a caller that cannot repeat a write. The writer waits for unreachable
    /// datanodes until the client's `data_deadline`.
    pub fn waiting_writer(
        &self,
        bucket: DirRef,
        session: &Arc<Session>,
        replication: Option<Redundancy>,
        encrypts: bool,
    ) -> FileWriter {
        let deadline = self.env.config.data_deadline;
        self.new_writer(bucket, session, replication, encrypts, deadline)
    }

    fn new_writer(
        &self,
        bucket: DirRef,
        session: &Arc<Session>,
        replication: Option<Redundancy>,
        encrypts: bool,
        deadline: Duration,
    ) -> FileWriter {
        let key = PoolKey::new(bucket, replication);
        let pool = session.pool(key, &self.env);
        let striped = session.pool(key.striped(), &self.env);
        let secret = (encrypts || bucket.bucket().is_gdpr()).then(|| self.new_secret());
        let session = session.clone();
        FileWriter::new(
            self.datanodes(Some(bucket)),
            SessionAllocator {
                session,
                pool,
                striped,
                deadline,
                env: self.env.clone(),
                confirmed: Mutex::new(Instant::now()),
            },
            secret,
            self.env.config.inline_limit,
        )
    }

    /// Draws the secret of one writer.
    pub fn new_secret(&self) -> Secret {
        Secret::generate(|| self.env.config.rng.u64())
    }

    /// Returns the bytes in flight that the streams of this client need to keep up their rates.
    pub fn write_demand(&self) -> usize {
        self.env.datanodes.write_demand()
    }

    /// Returns for how long this client has tried in vain to reach any datanode.
    pub fn silence(&self) -> std::time::Duration {
        self.env.datanodes.silence()
    }

    /// Whether a writer of this client has just found the disks full.
    pub fn is_out_of_space(&self) -> bool {
        self.env.throttle.is_out_of_space()
    }

    /// Creates a reader for the download of a key, which `session` keeps open. `map` is the first page of its extents.
    pub(crate) fn key_reader(
        &self,
        inode: Inode,
        map: Option<GetExtentsResponse>,
        session: &OwnSession,
    ) -> Result<FileReader> {
        let pin = KeyPin::start(session, &self.namespace, &inode);
        let reader = FileReader::new(self, inode, Purpose::Download(pin));
        if let Some(map) = map {
            reader.add_page(map)?;
        }
        Ok(reader)
    }

    /// Creates a reader for one file.
    pub fn reader(&self, inode: Inode) -> FileReader {
        FileReader::new(self, inode, Purpose::File)
    }

    /// A reader must not continue with the extents of a restored namespace.
    fn pinned(&self) -> Namespace {
        Namespace::new(self.namespace.om().clone().pinned())
    }

    /// Asks all datanodes of a block for its chunks, however far their replicas lag.
    pub async fn block_replicas(&self, location: &BlockLocation) -> Result<Vec<BlockReplica>> {
        Ok(block_replicas(&self.env.datanodes, location).await?)
    }

    /// Returns a handle of a replica. `token` must grant reads of the whole container.
    pub fn container_replica(
        &self,
        datanode: DatanodeDetailsProto,
        container: u64,
        token: &str,
    ) -> ContainerReplica {
        ContainerReplica::new(self.env.datanodes.clone(), datanode, container, token)
    }
}
