//! Allocates blocks, and fills them with copies.

use std::sync::Arc;

use ozone_blockio::{Datanodes, copy_ranges};
use ozone_model::StoragePolicy;
use ozone_proto::encryption::Suite;
use ozone_proto::hdds::ExcludeListProto;
use ozone_proto::hdds::block::scm_block_location_request::Body;
use ozone_proto::hdds::block::scm_block_location_response::Body as Reply;
use ozone_proto::hdds::block::{AllocateScmBlockRequestProto, Purpose, Type};
use ozone_proto::hdds::datanode::Reencryption;
use ozone_proto::namespace::{BlockLocation, BlockSource, Extent};

use super::{Blocks, unexpected};
use crate::error::{OmError, Result};

impl Blocks {
    /// Allocates blocks with write tokens. SCM reserves `size` bytes for each; the token allows up to `longest`.
    /// With erasure coding, the blocks are staged unless `is_striped`.
    pub async fn allocate(
        &self,
        count: u32,
        sizes: (u64, u64),
        policy: StoragePolicy,
        is_striped: bool,
        exclude: Option<ExcludeListProto>,
    ) -> Result<Vec<BlockLocation>> {
        self.allocate_for(Purpose::Growth, count, sizes, policy, is_striped, exclude)
            .await
    }

    /// Like [`Self::allocate`]. A `purpose` that frees space can get stripes on full datanodes.
    pub(crate) async fn allocate_for(
        &self,
        purpose: Purpose,
        count: u32,
        (size, longest): (u64, u64),
        policy: StoragePolicy,
        is_striped: bool,
        exclude: Option<ExcludeListProto>,
    ) -> Result<Vec<BlockLocation>> {
        let redundancy = policy.redundancy;
        let replication = if is_striped {
            redundancy
        } else {
            redundancy.staged()
        };
        let is_staged = replication != redundancy;
        let request = AllocateScmBlockRequestProto {
            size,
            num_blocks: count,
            r#type: replication.kind().into(),
            factor: Some(replication.factor().into()),
            owner: self.owner.clone(),
            exclude_list: exclude,
            ec_replication_config: replication.ec_config(),
            client: None,
            staged: is_staged.then_some(true),
            purpose: Some(purpose.into()),
            ssd: policy.class.is_ssd().then_some(true),
        };
        let reply = self
            .send(
                Type::AllocateScmBlock,
                Body::AllocateScmBlockRequest(request),
            )
            .await?;
        let Reply::AllocateScmBlockResponse(found) = reply else {
            return Err(unexpected());
        };
        let mut blocks = Vec::with_capacity(found.blocks.len());
        for block in found.blocks {
            let (Some(id), Some(mut pipeline)) = (block.container_block_id, block.pipeline) else {
                continue;
            };
            let (container, local) = (id.container_id as u64, id.local_id as u64);
            self.cache_location(container, pipeline.clone());
            pipeline.staged_for = redundancy.ec_config().filter(|_| is_staged);
            let token = self
                .tokens
                .write(container, local, longest.max(size), is_staged)?;
            blocks.push(BlockLocation {
                container,
                local,
                pipeline: Some(pipeline),
                token,
            });
        }
        if blocks.is_empty() {
            return Err(OmError::Scm("no block could be allocated".into()));
        }
        Ok(blocks)
    }

    /// Makes a datanode concatenate the stored bytes of `extents` in the empty block `target`. See [`copy_ranges`].
    pub async fn copy(
        &self,
        datanodes: &Arc<Datanodes>,
        target: &BlockLocation,
        extents: &[Extent],
        reencryptions: Vec<Reencryption>,
    ) -> Result<BlockSource> {
        let sources = self.locate(extents, true, None).await?;
        let tags = reencryptions
            .iter()
            .map(|it| Suite::Authenticated.stored_length(it.length) - it.length);
        let length = extents.iter().map(|extent| extent.length).chain(tags).sum();
        let token = self.tokens.copy(target.container, target.local, length)?;
        let target = BlockLocation {
            token,
            ..target.clone()
        };
        Ok(copy_ranges(datanodes, &target, &sources, extents, reencryptions).await?)
    }
}
