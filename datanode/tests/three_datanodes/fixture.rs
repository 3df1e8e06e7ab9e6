//! Three datanodes in one process.

use std::collections::HashMap;
use std::path::{Path, PathBuf};

use ozone_datanode::DatanodeServer;
use ozone_proto::hdds::DatanodeDetailsProto;
use ozone_proto::scm::command::Body;
use ozone_proto::scm::{CloseContainer, ContainerReplica, ReplicaState};
use tempfile::TempDir;
use uuid::Uuid;

use crate::common::client::BlockWriter;
use crate::common::{Client, FakeScm, find, start, until};

/// Datanodes that can be killed one by one.
pub(crate) struct Fixture {
    pub(crate) scm: FakeScm,
    pub(crate) dirs: HashMap<Uuid, TempDir>,
    pub(crate) datanodes: HashMap<Uuid, DatanodeServer>,
    pub(crate) members: Vec<Uuid>,
    pub(crate) pipeline: String,
    pub(crate) leader: Uuid,
}

impl Fixture {
    pub(crate) async fn new(settings: &[(&str, &str)]) -> Self {
        Self::with_starter(async |scm, dir, _| start(scm, dir, settings).await).await
    }

    /// Starts each datanode with `start_one`, which receives its zero-based index.
    pub(crate) async fn with_starter(
        start_one: impl AsyncFn(&FakeScm, &Path, usize) -> DatanodeServer,
    ) -> Self {
        let scm = FakeScm::start().await;
        let (mut dirs, mut datanodes) = (HashMap::new(), HashMap::new());
        let mut members = Vec::new();
        for number in 0..3 {
            let dir = tempfile::tempdir().unwrap();
            let datanode = start_one(&scm, dir.path(), number).await;
            members.push(datanode.uuid());
            dirs.insert(datanode.uuid(), dir);
            datanodes.insert(datanode.uuid(), datanode);
        }
        let (pipeline, leader) = scm.pipeline(&members).await;
        Self {
            scm,
            dirs,
            datanodes,
            members,
            pipeline,
            leader,
        }
    }

    pub(crate) async fn client(&self, of: Uuid) -> Client {
        let address = self.datanodes[&of].addresses().client;
        Client::connect(address, self.scm.key(), &self.pipeline).await
    }

    /// Returns the leader of the running members. A pause of one second triggers an election, so callers may have to
    /// retry.
    pub(crate) async fn leader(&self) -> Uuid {
        let running: Vec<_> = self.datanodes.keys().copied().collect();
        self.scm.leader(&self.pipeline, &running).await
    }

    /// Commits a block through the current leader.
    pub(crate) async fn commit(&self, block: &BlockWriter) -> (u64, u64) {
        until("a commit", async || {
            let mut leader = self.client(self.leader().await).await;
            let committed = block.commit(&mut leader).await;
            committed.inspect_err(|e| eprintln!("commit: {e:?}")).ok()
        })
        .await
    }

    /// Returns all members except `except`.
    pub(crate) fn others(&self, except: Uuid) -> Vec<Uuid> {
        self.members
            .iter()
            .copied()
            .filter(|m| *m != except)
            .collect()
    }

    pub(crate) fn details(&self, of: &[Uuid]) -> Vec<DatanodeDetailsProto> {
        of.iter().map(|uuid| self.scm.details(*uuid)).collect()
    }

    /// Closes a container on all members and returns their reports. Retries, because the leader may change.
    pub(crate) async fn close(&self, container_id: i64) -> Vec<ContainerReplica> {
        until("closed replicas", async || {
            let mut closed = Vec::new();
            for member in &self.members {
                let close = CloseContainer {
                    container_id,
                    pipeline_id: self.pipeline.clone(),
                    force: false,
                };
                let done = self.scm.execute(*member, Body::CloseContainer(close));
                done.await.success.then_some(())?;
                let report = self.scm.last_report(*member, container_id);
                closed.extend(report.filter(|r| r.state() == ReplicaState::ReplicaClosed));
            }
            (closed.len() == self.members.len()).then_some(closed)
        })
        .await
    }

    /// Returns the path of a block file on a datanode.
    pub(crate) fn file(&self, of: Uuid, local: i64) -> Option<PathBuf> {
        find(self.dirs[&of].path(), &format!("{local}.block"))
    }

    /// Reads the block from a datanode once it has it.
    pub(crate) async fn read(&self, from: Uuid, block: (i64, i64)) -> Vec<u8> {
        let mut client = self.client(from).await;
        until("the block on every member", async || {
            client.read(block, 0, None).await.ok()
        })
        .await
    }
}

pub(crate) fn sorted(mut names: Vec<String>) -> Vec<String> {
    names.sort();
    names
}
