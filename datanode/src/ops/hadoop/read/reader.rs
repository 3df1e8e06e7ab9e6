//! Reads the content of a virtual block by its map.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ozone_blockio::extents::parts;
use ozone_blockio::{join, read_chunks};
use ozone_common::checksum::crc32c;
use ozone_common::ids::BlockId;
use ozone_proto::hdds::datanode::{CopyRange, CopySource, DatanodeBlockId, Result as Code};
use ozone_proto::namespace::BlockSource;
use ozone_proto::namespace::extent::Source;
use ozone_proto::virtual_block::virtual_block_service_client::VirtualBlockServiceClient;
use ozone_proto::virtual_block::{GetMapRequest, MapPage, VirtualBlock};
use ozone_rpc::load::Work;
use tokio::time::Instant;

use super::VirtualBlocks;
use crate::chunk::Chunk;
use crate::container::on_container;
use crate::error::{OpError, OpResult};
use crate::ops::{Call, block_id, gather};
use crate::tokens::{Access, block_of};
use crate::volume::Lane;

const OM_TIMEOUT: Duration = Duration::from_secs(10);

/// The source of a page of the map. A read moves to the next one when it fails.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Attempt {
    /// The cache or the token, if possible.
    Known,
    Fetched,
    /// The OM also refreshes its container locations.
    Relocated,
}

impl Attempt {
    pub(super) fn next(self) -> Option<Self> {
        match self {
            Self::Known => Some(Self::Fetched),
            Self::Fetched => Some(Self::Relocated),
            Self::Relocated => None,
        }
    }
}

/// One request's access to a virtual block.
pub(super) struct Reader<'a> {
    shared: &'a VirtualBlocks,
    token: &'a str,
    pub(super) id: BlockId,
    pub(super) block: Box<VirtualBlock>,
    in_token: Option<Arc<MapPage>>,
}

impl<'a> Reader<'a> {
    /// Fails unless the request's token describes the block.
    pub(super) fn authorize(call: &'a Call, id: &DatanodeBlockId) -> OpResult<Self> {
        let described = call.authorize_block(id, Access::Read)?.virtual_block;
        let id = block_of(id.container_id, id.local_id);
        let mut block = described.ok_or_else(|| {
            OpError::new(
                Code::ContainerNotFound,
                format!("block {id} does not exist"),
            )
        })?;
        let in_token = block.map.take().map(Arc::new);
        Ok(Self {
            shared: &call.dispatcher.virtual_blocks,
            token: call.token.as_deref().unwrap_or_default(),
            id,
            block,
            in_token,
        })
    }

    /// Returns a range of the block.
    pub(super) async fn read(&self, range: Range<u64>) -> OpResult<Bytes> {
        let (mut at, end) = (
            self.block.offset + range.start,
            self.block.offset + range.end,
        );
        let (mut page_start, mut attempt, mut pieces) =
            (self.block.offset, Attempt::Known, Vec::new());
        while at < end {
            let page = self.page(page_start, attempt).await?;
            if at < page.end {
                let until = end.min(page.end);
                match self.assemble(&page, at..until).await {
                    Ok(data) => pieces.push(data),
                    Err(error) => {
                        attempt = attempt.next().ok_or(error)?;
                        continue;
                    }
                }
                at = until;
            }
            (page_start, attempt) = (page.end, Attempt::Known);
        }
        Ok(join(pieces, (range.end - range.start) as usize))
    }

    /// Returns a range of the file that lies within `page`.
    async fn assemble(&self, page: &MapPage, range: Range<u64>) -> OpResult<Bytes> {
        let (extents, length) = (
            parts(&page.extents, range.start, range.end),
            range.end - range.start,
        );
        if let [only] = &extents[..]
            && only.length == length
            && let Some(Source::Block(source)) = only.source
            && source.secret.is_none()
            && let Ok(data) = self.read_local(source, length).await
        {
            return Ok(data);
        }
        // Ciphertext is gathered behind the content, because its windows may be longer.
        let (mut data, mut encrypted) = (vec![0; length as usize], Vec::new());
        let (mut indexes, mut sources, mut ranges) =
            (BTreeMap::new(), Vec::<BlockSource>::new(), Vec::new());
        for extent in &extents {
            let target = (extent.file_offset - range.start) as usize;
            match &extent.source {
                Some(Source::Block(block)) => {
                    let index = *indexes
                        .entry((block.container, block.local))
                        .or_insert_with(|| {
                            sources.push(*block);
                            sources.len() - 1
                        });
                    sources[index].bcsid = sources[index].bcsid.max(block.bcsid);
                    let stored = CopyRange {
                        source: index as u32,
                        offset: block.stored(extent.length).start,
                        length: extent.stored_length(),
                    };
                    if let Some(secret) = block.secret {
                        let place = data.len()..data.len() + stored.length as usize;
                        data.resize(place.end, 0);
                        ranges.push((stored, place.start));
                        encrypted.push((extent, secret, index, place));
                    } else {
                        ranges.push((stored, target));
                    }
                }
                Some(Source::Inline(inline)) => {
                    data[target..][..inline.data.len()].copy_from_slice(&inline.data)
                }
                None => {
                    return Err(OpError::internal(
                        "an extent of an unknown kind: upgrade this datanode",
                    ));
                }
            }
        }
        let sources: Vec<_> = sources
            .iter()
            .map(|source| self.locate(page, source))
            .collect();
        Box::pin(self.shared.gatherer.gather(&sources, ranges, &mut data)).await?;
        for (extent, secret, index, place) in encrypted {
            let (offset, length) = (extent.source_offset(), extent.length);
            let content = match secret.decrypt(offset, length, data[place].into()) {
                Some(content) => content,
                None => {
                    let gatherer = &self.shared.gatherer;
                    gatherer
                        .find_authentic(&sources[index], secret, offset, length)
                        .await?
                }
            };
            let target = (extent.file_offset - range.start) as usize;
            data[target..][..content.len()].copy_from_slice(&content);
        }
        data.truncate(length as usize);
        data.shrink_to_fit();
        Ok(data.into())
    }

    async fn read_local(&self, source: BlockSource, length: u64) -> OpResult<Bytes> {
        let container = self
            .shared
            .storage
            .containers()
            .get_part(source.container.cast_signed(), 0)?;
        let traffic = self.shared.storage.traffic();
        traffic.count_on_disk(container.volume(), Work::Read(length));
        on_container(&container, Lane::Read, move |container| {
            container.read_range(
                source.local.cast_signed(),
                source.bcsid,
                (source.offset, length),
            )
        })
        .await
    }

    /// Returns at least the stored chunks from `source` up to `end` of its block, from any replica.
    pub(super) async fn stored_chunks(
        &self,
        page: &MapPage,
        source: BlockSource,
        end: u64,
    ) -> OpResult<Vec<Chunk>> {
        if let Ok(container) = self
            .shared
            .storage
            .containers()
            .get_part(source.container.cast_signed(), 0)
        {
            let local = source.local.cast_signed();
            let found = on_container(&container, Lane::Read, move |container| {
                container.readable_block(local, source.bcsid)?;
                container.chunks_over(local, source.offset..end)
            });
            if let Ok(chunks) = found.await {
                return Ok(chunks);
            }
        }
        let block = gather::located(&self.locate(page, &source))?;
        let chunks = read_chunks(self.shared.gatherer.datanodes(), &block, source.bcsid).await;
        chunks
            .map_err(gather::failed)?
            .iter()
            .map(Chunk::from_info)
            .collect()
    }

    /// The token covers other files too, and never reaches the client.
    fn locate(&self, page: &MapPage, source: &BlockSource) -> CopySource {
        let block = BlockId::new(source.container, source.local);
        CopySource {
            block_id: block_id(
                source.container.cast_signed(),
                source.local.cast_signed(),
                source.bcsid,
            ),
            pipeline: page.pipelines.get(&source.container).cloned(),
            token: self
                .shared
                .tokens
                .read_token(&self.shared.storage.datanode().to_string(), block)
                .unwrap_or_default(),
        }
    }

    /// Returns the page of the map that begins at the file offset `start`.
    pub(super) async fn page(&self, start: u64, attempt: Attempt) -> OpResult<Arc<MapPage>> {
        let (cache, key) = (&self.shared.pages, (self.id, start));
        if attempt == Attempt::Known
            && let Some(page) = cache.get(&key).or_else(|| self.in_token.clone())
        {
            return Ok(page);
        }
        let request = GetMapRequest {
            container: self.id.container.0,
            local: self.id.local.0,
            token: self.token.to_owned(),
            offset: start,
            fresh_locations: attempt == Attempt::Relocated,
        };
        let mut failures = Vec::new();
        for (index, om) in self.block.oms.iter().enumerate() {
            let has_others = index + 1 < self.block.oms.len();
            match Box::pin(self.fetch(om, request.clone(), has_others)).await {
                Ok(page) => {
                    let page = Arc::new(page);
                    cache.insert(key, page.clone(), page.weight());
                    return Ok(page);
                }
                Err(reason) => failures.push(format!("OM {om}: {reason}")),
            }
        }
        Err(OpError::new(
            Code::IoException,
            format!(
                "cannot fetch the map of block {}: {}",
                self.id,
                failures.join("; ")
            ),
        ))
    }

    async fn fetch(
        &self,
        om: &str,
        request: GetMapRequest,
        has_others: bool,
    ) -> Result<MapPage, String> {
        let (channels, start) = (&self.shared.channels, request.offset);
        let channel = channels.get(om).map_err(|error| error.to_string())?;
        let liveness = channels.liveness(om).map_err(|error| error.to_string())?;
        let mut client = VirtualBlockServiceClient::new(channel)
            .max_decoding_message_size(ozone_rpc::MAX_MESSAGE);
        let page = tokio::select! {
            reply = client.get_map(request) => reply.map_err(|status| status.message().to_owned())?.into_inner(),
            () = liveness.wait_unresponsive(Instant::now()), if has_others => return Err("no response".to_owned()),
            () = self.shared.clock.sleep(OM_TIMEOUT) => return Err("timed out".to_owned()),
        };
        let is_intact = page.extents.iter().all(|extent| match &extent.source {
            Some(Source::Inline(inline)) => {
                inline.data.len() as u64 == extent.length
                    && inline.crc32c == Some(crc32c(&inline.data))
            }
            _ => true,
        });
        if !is_intact || page.end <= start {
            return Err("the response is damaged".to_owned());
        }
        Ok(page)
    }
}
