//! The datanodes of a file's ranges, as hints for schedulers.

use std::ops::Range;

use ozone_proto::address::CLIENT_PORT;

use super::Ofs;
use super::error::Result;
use super::path::OfsPath;
use crate::namespace::location_of;

/// A file with more blocks than this has longer ranges. Each costs a request.
const MAX_RANGES: u64 = 4096;
/// The extents at the start of a range among which a block is sought.
const SAMPLED_EXTENTS: u32 = 4;

/// A range of a file.
#[derive(Debug, Clone)]
pub struct LocatedRange {
    /// In bytes.
    pub range: Range<u64>,
    /// The host name, address and rack of each datanode with its first block. Empty for inline data and holes.
    pub datanodes: Vec<(String, String, String)>,
}

impl Ofs {
    /// Cuts a file into ranges of the block size, and returns those that overlap `wanted`.
    pub async fn locations(&self, path: &OfsPath, wanted: Range<u64>) -> Result<Vec<LocatedRange>> {
        let file = self.file(path).await?;
        let size = file.row.as_ref().map_or(0, |row| row.size);
        let step = self.client.config().block_size.max(size / MAX_RANGES + 1);
        let (mut at, mut found) = (wanted.start, Vec::new());
        while at < wanted.end.min(size) {
            let start = at - at % step;
            at = start.saturating_add(step).min(size);
            let location = location_of(&file)?.clone();
            let map = self
                .client
                .namespace()
                .get_extents(location, start, at - start, SAMPLED_EXTENTS)
                .await?;
            let pipeline = map
                .locations
                .into_iter()
                .find_map(|block| block.pipeline)
                .unwrap_or_default();
            let members = pipeline.members.iter();
            let datanodes = members.map(|node| {
                (
                    node.host_name.clone(),
                    node.address(CLIENT_PORT).unwrap_or_default(),
                    node.network_location().to_owned(),
                )
            });
            found.push(LocatedRange {
                range: start..at,
                datanodes: datanodes.collect(),
            });
        }
        Ok(found)
    }
}
