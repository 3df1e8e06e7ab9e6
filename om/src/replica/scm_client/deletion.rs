//! Hands freed blocks and ranges to SCM.

use std::ops::Range;

use ozone_proto::hdds::block::scm_block_location_request::Body;
use ozone_proto::hdds::block::{
    DeleteScmKeyBlocksRequestProto, KeyBlocks, TrimBlocksRequest, Type,
};
use ozone_proto::hdds::{BlockId, BlockRanges, ContainerBlockId};
use ozone_proto::ranges::to_bounds;

use super::Blocks;
use crate::error::Result;

impl Blocks {
    /// Hands dead ranges of blocks to SCM. They must be ascending and disjoint. Datanodes free the checksum windows that
    /// lie wholly inside one range.
    pub async fn trim(&self, blocks: &[([u64; 2], Vec<Range<u64>>)]) -> Result<()> {
        let blocks = blocks
            .iter()
            .map(|([container, local], ranges)| BlockRanges {
                block: ContainerBlockId {
                    container_id: *container as i64,
                    local_id: *local as i64,
                },
                bounds: to_bounds(ranges),
            })
            .collect();
        let body = Body::TrimBlocksRequest(TrimBlocksRequest { blocks });
        self.send(Type::TrimBlocks, body).await.map(drop)
    }

    /// Hands blocks to SCM for deletion. Each is `[container, local id]`.
    pub async fn delete(&self, blocks: &[[u64; 2]]) -> Result<()> {
        let ids = blocks
            .iter()
            .map(|[container, local]| BlockId {
                container_block_id: ContainerBlockId {
                    container_id: *container as i64,
                    local_id: *local as i64,
                },
                block_commit_sequence_id: None,
            })
            .collect();
        let key = KeyBlocks {
            key: self.owner.clone(),
            blocks: ids,
            ..Default::default()
        };
        let request = DeleteScmKeyBlocksRequestProto {
            key_blocks: vec![key],
        };
        self.send(
            Type::DeleteScmKeyBlocks,
            Body::DeleteScmKeyBlocksRequest(request),
        )
        .await?;
        Ok(())
    }
}
