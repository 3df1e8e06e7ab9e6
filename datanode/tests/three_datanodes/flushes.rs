//! Chunks that carry their commit: the number of fsyncs, slow and failing disks, and power cuts.

use std::path::Path;
use std::sync::Arc;

use ozone_disk::{FaultyDisk, PowerCut, RealDisk};
use ozone_proto::hdds::datanode::container_command_request_proto::Body as Request;
use ozone_proto::hdds::datanode::container_command_response_proto::Body as Reply;
use ozone_proto::hdds::datanode::{ChunkCommit, Result as Code, WriteChunkResponseProto};
use uuid::Uuid;

use crate::common::{FakeScm, StalledDisk, data, start_on, until};
use crate::fixture::Fixture;

const BLOCK: (i64, i64) = (1, 7);
const APPEND: usize = 64 << 10;

/// Appends to one block of a pipeline on faulty disks.
pub(crate) struct Appender {
    pub(crate) fixture: Fixture,
    /// In the order of the members.
    pub(crate) disks: [Arc<FaultyDisk>; 3],
    acknowledged: Vec<u8>,
}

impl Appender {
    /// Returns once all members have applied a first append.
    pub(crate) async fn start() -> Self {
        let disks = [(); 3].map(|()| FaultyDisk::with_power_cuts(Arc::new(RealDisk)));
        let start_one = async |scm: &FakeScm, dir: &Path, number: usize| {
            start_on(scm, dir, disks[number].clone()).await
        };
        let fixture = Fixture::with_starter(start_one).await;
        let mut appender = Self {
            fixture,
            disks,
            acknowledged: Vec::new(),
        };
        appender.append().await;
        appender.await_replicas().await;
        appender
    }

    fn disk(&self, member: Uuid) -> &Arc<FaultyDisk> {
        let index = self.fixture.members.iter().position(|it| *it == member);
        &self.disks[index.unwrap()]
    }

    /// Sends the next chunk with its commit to `head`. The response to a failed write is empty.
    pub(crate) async fn send(&mut self, head: Uuid) -> WriteChunkResponseProto {
        let offset = self.acknowledged.len() as u64;
        let (bytes, mut client) = (data(APPEND, offset), self.fixture.client(head).await);
        let rest = self.fixture.details(&self.fixture.others(head));
        let mut request = client.write_request(BLOCK, offset, &bytes, &rest);
        if let Some(Request::WriteChunk(write)) = &mut request.body {
            (write.flush, write.commit) = (Some(true), Some(ChunkCommit::default()));
        }
        let Some(Reply::WriteChunk(response)) = client.call(request).await.body else {
            return WriteChunkResponseProto::default();
        };
        if response.committed_block_length.is_some() {
            self.acknowledged.extend(bytes);
        }
        response
    }

    pub(crate) async fn append(&mut self) -> WriteChunkResponseProto {
        until("a commit", async || {
            let leader = self.fixture.leader().await;
            Some(self.send(leader).await).filter(|it| it.committed_block_length.is_some())
        })
        .await
    }

    /// Waits until each member serves all acknowledged bytes.
    pub(crate) async fn await_replicas(&self) {
        for member in &self.fixture.members {
            until("the acknowledged bytes", async || {
                let read = self.fixture.read(*member, BLOCK).await;
                read.starts_with(&self.acknowledged).then_some(())
            })
            .await;
        }
    }

    pub(crate) async fn cut_power(&mut self, cut: PowerCut) {
        let fixture = &mut self.fixture;
        self.disks.iter().for_each(|disk| disk.power_off());
        fixture.datanodes.clear();
        for (member, disk) in fixture.members.iter().zip(&self.disks) {
            disk.crash(cut).unwrap();
            let dir = fixture.dirs[member].path();

            let datanode = start_on(&fixture.scm, dir, disk.clone()).await;
            fixture.datanodes.insert(*member, datanode);
        }
        fixture
            .scm
            .send_pipeline(&fixture.pipeline, &fixture.members);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_append_costs_each_member_one_fsync_of_the_block_and_one_of_the_log() {
    const APPENDS: u64 = 5;
    let mut appender = Appender::start().await;
    let disks = appender.disks.clone();
    let syncs = || disks.each_ref().map(|disk| disk.syncs());
    // An election or a check of the volume adds fsyncs, and a busy machine delays one.
    until("undisturbed appends", async || {
        let (before, mut are_flushed) = (syncs(), true);
        for _ in 0..APPENDS {
            are_flushed &= appender.append().await.flushed();
            appender.await_replicas().await;
        }
        (are_flushed && syncs() == before.map(|it| it + 2 * APPENDS)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hung_fsync_anywhere_in_the_chain_holds_up_no_commit() {
    let mut appender = Appender::start().await;
    for place in 0..2 {
        let follower = appender.fixture.others(appender.fixture.leader().await)[place];
        let stalled = StalledDisk::new(appender.disk(follower));
        for _ in 0..3 {
            let response = appender.append().await;
            assert_eq!((response.stored.len(), response.flushed()), (3, false));
        }
        drop(stalled);
        appender.await_replicas().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chunk_that_only_a_minority_has_fsynced_is_not_committed() {
    let mut appender = Appender::start().await;
    let leader = appender.fixture.leader().await;
    for follower in appender.fixture.others(leader) {
        appender.disk(follower).fail_sync(1);
    }
    assert_eq!(appender.send(leader).await.committed_block_length, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_stores_a_chunk_and_redirects_its_commit() {
    let mut appender = Appender::start().await;
    until("a redirect", async || {
        let leader = appender.fixture.leader().await;
        let follower = appender.fixture.others(leader)[0];
        let response = appender.send(follower).await;
        let refusal = response.refusal?;
        assert_eq!(
            (response.stored.len(), refusal.result()),
            (3, Code::PipelineNotLeader)
        );
        (refusal.leader_uuid == Some(leader.to_string())).then_some(())
    })
    .await;
}
