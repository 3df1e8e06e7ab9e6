//! Builds the datanode requests for a block, and the extents of its committed chunks.

use ozone_proto::hdds::datanode::container_command_request_proto::Body;
use ozone_proto::hdds::datanode::{
    BlockData, ChunkInfo, ContainerCommandRequestProto as Request, PutBlockRequestProto, Type,
    WriteChunkRequestProto,
};
use ozone_proto::namespace::{BlockSource, Extent, extent::Source};

use super::{DurableExtent, PipelineWriter, SentChunk};
use crate::datanodes::streams::{Lane, PendingCall};
use crate::location::LocatedBlock;
use crate::write::chunk_builder::Chunk;

impl PipelineWriter {
    /// Sends a `WriteChunk`, to be forwarded to all other live members.
    pub(super) fn start_chunk(&self, chunk: &Chunk, offset: u64) -> PendingCall {
        let live =
            |index: &usize| *index != self.writer && !self.dead[*index] && !self.is_silent(*index);
        let forward = (0..self.location.members.len()).filter(live);
        let body = WriteChunkRequestProto {
            block_id: self.location.id(0),
            chunk_data: Some(self.chunk_info(chunk, offset)),
            data: Some(chunk.data.clone()),
            container_auto_create: Some(true),
            uncached: self.uncached.then_some(true),
            forward: forward
                .map(|index| self.location.members[index].details.clone())
                .collect(),
            ..Default::default()
        };
        self.start(
            self.writer,
            Lane::Write,
            Type::WriteChunk,
            Body::WriteChunk(body),
        )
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
                .clone()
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
            short_circuit: put.clone().any(|sent| sent.in_place).then_some(true),
            stripes: None,
        };
        self.start(
            self.leader,
            Lane::Commit,
            Type::PutBlock,
            Body::PutBlock(body),
        )
    }

    fn start(&self, member: usize, lane: Lane, command: Type, body: Body) -> PendingCall {
        let request = Request {
            cmd_type: command.into(),
            container_id: self.location.container as i64,
            pipeline_id: Some(self.location.pipeline.clone()),
            encoded_token: Some(self.location.token.clone()),
            body: Some(body),
            ..Default::default()
        };
        let member = &self.location.members[member];
        self.datanodes
            .streams
            .start(member, lane, request, self.datanodes.config.write_timeout)
    }

    fn chunk_info(&self, chunk: &Chunk, offset: u64) -> ChunkInfo {
        ChunkInfo {
            chunk_name: format!("{}_chunk_{offset}", self.location.local),
            offset,
            len: chunk.data.len() as u64,
            metadata: Vec::new(),
            checksum_data: chunk.checksums.clone(),
            stripe_checksum: None,
        }
    }
}

/// Returns the extents of a committed chunk.
pub(super) fn extents(location: &LocatedBlock, sent: &SentChunk, bcsid: u64) -> Vec<DurableExtent> {
    let mut offset = sent.offset;
    let secret = sent.chunk.secret.map(|secret| secret.moved(0, sent.offset));
    let runs = sent.chunk.runs.iter().map(|run| {
        let source = BlockSource {
            offset,
            bcsid,
            secret,
            ..location.source()
        };
        offset += run.length;
        DurableExtent {
            seq: sent.chunk.seq,
            extent: Extent {
                file_offset: run.file_offset,
                length: run.length,
                source: Some(Source::Block(source)),
            },
        }
    });
    runs.collect()
}
