//! Reads from the other units of a container.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::join_all;
use ozone_blockio::erasure::Codec;
use ozone_model::UnitIndex;
use ozone_proto::hdds::datanode::{Result as Code, Stripes};
use ozone_proto::scm::ListCommitsRequest;

use super::inventory::{Inventory, Listing};
use crate::chunk::Chunk;
use crate::error::{OpError, OpResult};
use crate::peer::Peers;
use crate::replication::RepairBandwidth;
use crate::unit::Unit;
use crate::volume::run_blocking;

/// A closed unit on another datanode.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Source {
    /// The address of its peer service.
    pub(crate) address: String,
    pub(crate) unit: Unit,
    pub(crate) is_damaged: bool,
}

/// The sources for one unit, the best first.
pub(super) struct Sources<'a> {
    peers: &'a Peers,
    bandwidth: &'a RepairBandwidth,
    container: i64,
    wanted: Unit,
    codec: Arc<Codec>,
    all: Vec<Source>,
}

impl<'a> Sources<'a> {
    pub(super) fn new(
        peers: &'a Peers,
        bandwidth: &'a RepairBandwidth,
        container: i64,
        wanted: Unit,
        mut all: Vec<Source>,
    ) -> Self {
        // A copy of the wanted cell saves the decoding.
        all.sort_by_key(|it| it.unit != wanted);
        Self {
            peers,
            bandwidth,
            container,
            wanted,
            codec: Arc::new(Codec::new(wanted.scheme)),
            all,
        }
    }

    /// Lists the blocks of each source, and drops the sources that fail. Fails if too few remain.
    pub(super) async fn inventory(&mut self) -> OpResult<Inventory> {
        self.inventory_from(0).await
    }

    /// Like [`Self::inventory`], without the blocks. It keeps each further cell from waiting for a dead source.
    pub(super) async fn check_reachable(&mut self) -> OpResult<()> {
        self.inventory_from(i64::MAX).await.map(drop)
    }

    async fn inventory_from(&mut self, first: i64) -> OpResult<Inventory> {
        let listed = join_all(self.all.iter().map(|it| self.list(it, first))).await;
        let (mut listings, mut failures) = (Vec::new(), Vec::new());
        for (source, listing) in std::mem::take(&mut self.all).into_iter().zip(listed) {
            match listing {
                Ok(listing) => {
                    listings.push(listing);
                    self.all.push(source);
                }
                Err(error) => failures.push(error.message),
            }
        }
        Inventory::new(self.wanted.scheme, listings)
            .ok_or_else(|| self.too_few("the list of blocks", &failures))
    }

    async fn list(&self, source: &Source, first: i64) -> OpResult<Listing> {
        let mut listing = Listing {
            index: source.unit.index,
            is_damaged: source.is_damaged,
            delete_tx: u64::MAX,
            stripe_count: u64::MAX,
            blocks: BTreeMap::new(),
        };
        let mut next = Some(first);
        while let Some(start) = next {
            let request = ListCommitsRequest {
                container_id: self.container,
                after_bcsid: 0,
                start,
                unit: source.unit.index.get().cast_signed(),
            };
            let page = self.peers.list_commits(&source.address, request).await?;
            listing.delete_tx = listing.delete_tx.min(page.delete_transaction_id);
            listing.stripe_count = listing.stripe_count.min(page.bcsid);
            for block in page.blocks {
                let stripes = block.stripes.unwrap_or_default();
                source.unit.validate(&stripes)?;
                listing.blocks.insert(block.local_id, stripes);
            }
            next = page.next;
        }
        Ok(listing)
    }

    /// Returns the data of a `cell` of the wanted unit. A source that fails is asked last from then on.
    pub(super) async fn decode(
        &mut self,
        local: i64,
        stripes: &Arc<Stripes>,
        cell: &Chunk,
    ) -> OpResult<Bytes> {
        let Unit {
            scheme,
            index: wanted,
        } = self.wanted;
        let empty = scheme
            .indexes()
            .filter(|it| scheme.unit_length(*it, stripes.block_group_len) <= cell.offset);
        let mut known: BTreeMap<_, _> = empty.map(|it| (it, Bytes::new())).collect();
        let (mut untried, mut failures) = (self.all.clone(), Vec::new());
        while known.len() < scheme.data() {
            untried.retain(|it| !known.contains_key(&it.unit.index));
            let count = match untried.first() {
                Some(first) if first.unit.index == wanted => 1,
                Some(_) => untried.len().min(scheme.data() - known.len()),
                None => {
                    return Err(self.too_few(
                        &format!("the cell at {} of block {local}", cell.offset),
                        &failures,
                    ));
                }
            };
            let asked: Vec<_> = untried.drain(..count).collect();
            let fetched = join_all(
                asked
                    .iter()
                    .map(|it| self.fetch(it, local, stripes, cell.offset)),
            )
            .await;
            for (source, data) in asked.into_iter().zip(fetched) {
                match data {
                    Ok(data) if source.unit.index == wanted => return Ok(data),
                    Ok(data) => drop(known.insert(source.unit.index, data)),
                    Err(error) => {
                        self.all.sort_by_key(|it| *it == source);
                        failures.push(error.message);
                    }
                }
            }
        }
        let (codec, length) = (self.codec.clone(), cell.len as usize);
        run_blocking(move || {
            let known: Vec<(UnitIndex, &[u8])> = known
                .iter()
                .map(|(index, data)| (*index, &data[..]))
                .collect();
            let mut data = codec.decode(&known, &[wanted]).pop().unwrap_or_default();
            data.truncate(length);
            Ok(data)
        })
        .await
    }

    /// Returns the verified cell at `offset` of a source.
    async fn fetch(
        &self,
        source: &Source,
        local: i64,
        stripes: &Arc<Stripes>,
        offset: u64,
    ) -> OpResult<Bytes> {
        let (unit, stripes) = (source.unit, stripes.clone());
        let Some(cell) = unit.blank_cell(&stripes, offset) else {
            return Ok(Bytes::new());
        };
        self.bandwidth.acquire(cell.len.into()).await;
        let block = (self.container, local);
        let data = self
            .peers
            .fetch(&source.address, block, Some(unit.index), &cell)
            .await?
            .data;
        run_blocking(move || unit.verify_cell(&stripes, offset, &data).map(|_| data)).await
    }

    fn too_few(&self, what: &str, failures: &[String]) -> OpError {
        let text = format!(
            "container {}, {}: fewer than {} units supply {what}: {}",
            self.container,
            self.wanted,
            self.wanted.scheme.data(),
            failures.join("; ")
        );
        OpError::new(Code::UnableToFindChunk, text)
    }
}
