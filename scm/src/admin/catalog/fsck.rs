//! SCM's answers to `ozone admin fsck`.

use ozone_kv::blocking;
use ozone_proto::fsck::{Block, BlockPage, MAX_ITEMS};
use ozone_proto::scm::DescribeContainersResponse;

use crate::admin::Catalog;
use crate::error::ScmError;

/// Deletion transactions in one page. Each has up to 5,000 blocks.
const TRANSACTIONS: usize = 200;

impl Catalog {
    /// Describes those of the containers that exist.
    pub(crate) fn describe_known(
        &self,
        ids: &[u64],
    ) -> Result<DescribeContainersResponse, ScmError> {
        if ids.len() > MAX_ITEMS {
            let text = format!("{} containers: the limit is {MAX_ITEMS}", ids.len());
            return Err(ScmError::BadRequest(text));
        }
        let nodes = self.cluster.node_views();
        let known = ids
            .iter()
            .filter_map(|id| self.known_container(id.cast_signed()).ok());
        Ok(DescribeContainersResponse {
            containers: known.map(|it| self.describe(&it, &nodes)).collect(),
            next: 0,
        })
    }

    /// Lists the blocks that await deletion. `after` is a big-endian transaction id, or empty.
    pub(crate) async fn list_deleted_blocks(&self, after: &[u8]) -> Result<BlockPage, ScmError> {
        let (store, after) = (
            self.store.clone(),
            after.try_into().map_or(0, u64::from_be_bytes),
        );
        let after = after.max(self.store.model().void_through());
        let read = blocking(move || store.deleted_blocks(after, TRANSACTIONS)).await;
        let rows = read.map_err(|_| ScmError::ShuttingDown)??;
        let blocks = rows.iter().flat_map(|(_, row)| {
            let container = row.container;
            row.local_ids
                .iter()
                .map(move |&local| Block { container, local })
        });
        let last = rows.get(TRANSACTIONS - 1);
        Ok(BlockPage {
            blocks: blocks.collect(),
            next: last.map(|(id, _)| id.to_be_bytes().to_vec().into()),
        })
    }
}
