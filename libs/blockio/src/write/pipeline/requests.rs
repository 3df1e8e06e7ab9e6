//! Builds the datanode requests for a block.

use ozone_proto::hdds::datanode::container_command_request_proto::Body;
use ozone_proto::hdds::datanode::{
    BlockData, ChunkCommit, ChunkInfo, PutBlockRequestProto, WriteChunkRequestProto,
};

use super::PipelineWriter;
use crate::streams::PendingCall;
use crate::write::block;
use crate::write::chunk_builder::Chunk;

impl PipelineWriter {
    /// Sends a `WriteChunk`, to be forwarded to all other live members.
    pub(super) fn start_chunk(
        &self,
        chunk: &Chunk,
        offset: u64,
        commit: Option<ChunkCommit>,
    ) -> PendingCall {
        // The receiver skips silent members by its own probes, which take the path of the chunk.
        let live = |index: &usize| *index != self.writer && !self.dead[*index];
        let forward = (0..self.location.members.len()).filter(live);
        let body = WriteChunkRequestProto {
            block_id: self.location.id(0),
            chunk_data: Some(self.chunk_info(chunk, offset)),
            data: Some(chunk.data.clone()),
            container_auto_create: Some(true),
            uncached: self.uncached.then_some(true),
            flush: commit.is_some().then_some(true),
            commit,
            forward: forward
                .map(|index| self.location.members[index].details.clone())
                .collect(),
            ..Default::default()
        };
        self.start(self.writer, Body::WriteChunk(body))
    }

    pub(super) fn start_put(&self, chunks: usize, eof: bool) -> PendingCall {
        let put = self.uncommitted.iter().take(chunks);
        let end = put
            .clone()
            .last()
            .map_or(0, |s| s.offset + s.chunk.data.len() as u64);
        let data = BlockData {
            block_id: self.location.id(0),
            chunks: put
                .map(|sent| self.chunk_info(&sent.chunk, sent.offset))
                .collect(),
            size: Some(end as i64),
            ..Default::default()
        };
        let body = PutBlockRequestProto {
            block_data: data,
            eof: Some(eof),
            container_auto_create: Some(true),
            sync: Some(true),
            incremental: Some(true),
            stripes: None,
        };
        self.start(self.leader, Body::PutBlock(body))
    }

    fn start(&self, member: usize, body: Body) -> PendingCall {
        let member = &self.location.members[member];
        block::start(&self.datanodes, &self.location, member, body)
    }

    fn chunk_info(&self, chunk: &Chunk, offset: u64) -> ChunkInfo {
        block::chunk_info(
            &self.location,
            offset,
            chunk.data.len(),
            chunk.checksums.clone(),
        )
    }
}
