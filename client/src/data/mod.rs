//! The data path: writes to pipelines and reads from replicas.
//!
//! Integrity is checked end to end. The client computes checksums once, when it builds a chunk, and verifies every byte
//! that it reads against them.

mod block;
mod block_location;
mod chunk_builder;
mod container_replica;
mod exclude_list;
mod extent_map;
mod inspect;
mod node;
mod overlay;
mod pool;
mod read_ahead;
mod reader;
mod replica;
mod short_circuit;
mod verified;
mod writer;

use std::sync::Arc;

use ozone_proto::namespace::{DirRef, GetExtentsResponse, Inode, Replication};
use ozone_rpc::channel::Channels;
use tokio::sync::Semaphore;

use crate::Result;
use crate::config::ClientConfig;
use crate::namespace::Namespace;
use crate::session::Session;
use block_location::Member;
use exclude_list::ExcludeList;
use node::Datanodes;
use short_circuit::LocalDatanodes;
use verified::VerifiedRanges;

pub use container_replica::ContainerReplica;
pub use inspect::BlockReplica;
pub use reader::FileReader;
pub use short_circuit::passthrough::{MIN_PASSTHROUGH_SIZE, ShareOutcome, SharedBlockFile};
pub use writer::FileWriter;

pub use chunk_builder::inline_extents;
pub(crate) use pool::{BlockPool, PoolKey};

/// Prefetch budget of all readers of a client, in KiB.
const READ_AHEAD_KIB: usize = 256 << 10;

/// Maximum block files that a client has open for short-circuit reads.
const OPEN_FILES: usize = 128;

/// State shared by all readers and writers of a client.
#[derive(Debug)]
pub(crate) struct DataEnv {
    config: ClientConfig,
    nodes: Datanodes,
    local_datanodes: LocalDatanodes,
    verified: VerifiedRanges,
    exclude_list: ExcludeList,
    read_ahead_budget: Arc<Semaphore>,
    /// One permit per block file that is open for short-circuit reads.
    files: Arc<Semaphore>,
}

impl DataEnv {
    /// Probes a datanode whose reply is late, and excludes it while it is stalled.
    fn suspect_datanode(&self, member: &Member) {
        if let Some(liveness) = self.nodes.liveness(member) {
            liveness.check();
            self.exclude_list
                .add_datanode_while_stalled(&member.uuid, liveness);
        }
    }

    /// Excludes a failed datanode: until it resumes if it is stalled, otherwise for the configured time.
    fn exclude_datanode(self: &Arc<Self>, member: &Member) {
        self.exclude_list.add_datanode(&member.uuid);
        let Some(liveness) = self.nodes.liveness(member) else {
            return;
        };
        let (env, uuid) = (self.clone(), member.uuid.clone());
        env.exclude_list
            .add_datanode_while_stalled(&uuid, liveness.clone());
        tokio::spawn(async move {
            // An unreachable datanode stays excluded for the full time, because no probe reports its return.
            if !liveness.responds().await && liveness.is_unresponsive() {
                env.exclude_list.remove_datanode(&uuid);
            }
        });
    }
}

/// Access to block data. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Data {
    namespace: Namespace,
    env: Arc<DataEnv>,
}

impl Data {
    pub(crate) fn new(namespace: Namespace, config: ClientConfig, channels: Arc<Channels>) -> Self {
        let env = DataEnv {
            nodes: Datanodes::new(channels),
            local_datanodes: LocalDatanodes::default(),
            verified: VerifiedRanges::default(),
            files: Arc::new(Semaphore::new(OPEN_FILES)),
            exclude_list: ExcludeList::new(config.exclude_ttl),
            read_ahead_budget: Arc::new(Semaphore::new(READ_AHEAD_KIB)),
            config,
        };
        let env = Arc::new(env);
        Self { namespace, env }
    }

    /// Returns a handle for another caller that shares the connections.
    #[must_use]
    pub fn with(&self, namespace: Namespace) -> Self {
        let env = self.env.clone();
        Self { namespace, env }
    }

    /// Returns the client's time in milliseconds since the epoch.
    pub(crate) fn now_ms(&self) -> u64 {
        self.env.config.clock.wall_ms()
    }

    /// Creates a writer for one file, with the bucket's replication. `bucket` may be any directory in the bucket.
    pub fn writer(&self, bucket: DirRef, session: &Arc<Session>) -> FileWriter {
        self.writer_with(bucket, session, None)
    }

    /// Like [`writer`](Self::writer), but `replication` overrides the bucket's.
    pub fn writer_with(
        &self,
        bucket: DirRef,
        session: &Arc<Session>,
        replication: Option<Replication>,
    ) -> FileWriter {
        let key = PoolKey::new(bucket, replication);
        FileWriter::new(
            self.env.clone(),
            session.clone(),
            session.pool(key, &self.env),
        )
    }

    /// Creates a reader that starts with the first page of the extent map.
    pub(crate) fn reader_with_map(
        &self,
        inode: Inode,
        map: GetExtentsResponse,
    ) -> Result<FileReader> {
        let reader = self.reader(inode);
        reader.add_page(map)?;
        Ok(reader)
    }

    /// Creates a reader for one file.
    pub fn reader(&self, inode: Inode) -> FileReader {
        FileReader::new(self.env.clone(), self.namespace.clone(), inode)
    }
}
