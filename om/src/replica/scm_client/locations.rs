//! Locates containers, datanodes and clients. Caches bridge an outage of SCM.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ozone_proto::hdds::block::scm_block_location_request::Body;
use ozone_proto::hdds::block::scm_block_location_response::Body as Reply;
use ozone_proto::hdds::block::{
    ContainerLocation, GetContainerLocationsRequest, GetContainerLocationsResponse, Type,
};
use ozone_proto::hdds::{DatanodeDetailsProto, Pipeline};
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{BlockLocation, Extent};
use ozone_proto::om::KeyLocation;
use ozone_security::identity::Role;

use super::{Blocks, unexpected};
use crate::error::{OmError, Result};
use crate::state::principal::Principal;

/// How long a container's location is cached.
const LOCATION_TTL: Duration = Duration::from_secs(30);
/// Number of cached locations at which the older half is evicted.
const MAX_LOCATIONS: usize = 32_768;
/// How long to wait for SCM before falling back to expired cache entries.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);
/// Retry interval while SCM is still collecting container reports.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The number of datanodes that share the reads of inline data and holes.
const ANY_DATANODES: u32 = 1024;
/// How long the rack of a client is cached, and the size of that cache.
const RACK_TTL: Duration = Duration::from_secs(300);
pub(super) const RACK_CACHE_BYTES: usize = 4 << 20;

impl Blocks {
    pub(super) fn cache_location(&self, container: u64, pipeline: Pipeline) {
        let mut locations = self.locations.lock();
        if locations.len() >= MAX_LOCATIONS {
            let mut by_age: Vec<_> = locations.iter().map(|(id, (at, _))| (*at, *id)).collect();
            let median = *by_age.select_nth_unstable(MAX_LOCATIONS / 2).1;
            locations.retain(|id, (at, _)| (*at, *id) >= median);
        }
        locations.insert(container, (self.clock.monotonic(), pipeline));
    }

    /// Returns the locations of the blocks of `extents`, with read tokens. `fresh` forces a request to SCM.
    pub async fn locate(
        &self,
        extents: &[Extent],
        fresh: bool,
        principal: Option<&Principal>,
    ) -> Result<Vec<BlockLocation>> {
        let is_confined = principal.is_some_and(|principal| principal.is_confined);
        let mut blocks: BTreeMap<(u64, u64), Vec<Range<u64>>> = BTreeMap::new();
        for extent in extents {
            if let Some(Source::Block(block)) = &extent.source {
                let readable = blocks.entry((block.container, block.local)).or_default();
                readable.extend(is_confined.then(|| block.stored(extent.length)));
            }
        }
        let containers: BTreeSet<u64> = blocks.keys().map(|b| b.0).collect();
        let pipelines = self.pipelines(containers, fresh).await?;
        blocks
            .into_iter()
            .map(|((container, local), readable)| {
                let token =
                    self.tokens
                        .read(container, local, readable, pipelines.get(&container))?;
                Ok(BlockLocation {
                    container,
                    local,
                    pipeline: pipelines.get(&container).cloned(),
                    token,
                })
            })
            .collect()
    }

    /// Fills in the pipelines of a key's block locations.
    pub async fn complete(&self, keys: &mut [KeyLocation]) -> Result<()> {
        let container = |k: &KeyLocation| k.block_id.container_block_id.container_id as u64;
        let containers = keys.iter().map(container).collect();
        let pipelines = self.pipelines(containers, false).await?;
        for key in keys {
            key.pipeline = pipelines.get(&container(key)).cloned();
        }
        Ok(())
    }

    /// Returns the pipelines of the containers. With `fresh`, the call fails if SCM is unreachable. The cached
    /// locations then remain available to other callers. Only with `fresh`, a lost container has a pipeline without members.
    async fn pipelines(
        &self,
        containers: BTreeSet<u64>,
        fresh: bool,
    ) -> Result<HashMap<u64, Pipeline>> {
        let now = self.clock.monotonic();
        let mut known = HashMap::new();
        let (mut unknown, mut all_cached) = (Vec::new(), true);
        {
            let cache = self.locations.lock();
            for container in containers {
                let cached = cache.get(&container);
                let is_new = |at: Duration| now.saturating_sub(at) < LOCATION_TTL;
                if fresh || !cached.is_some_and(|(at, _)| is_new(*at)) {
                    unknown.push(container as i64);
                }
                all_cached &= cached.is_some();
                known.extend(cached.map(|(_, pipeline)| (container, pipeline.clone())));
            }
        }
        if unknown.is_empty() {
            return Ok(known);
        }
        let fetch = self.find(unknown);
        let found = match all_cached && !fresh {
            false => fetch.await?,
            true => match tokio::time::timeout(REFRESH_TIMEOUT, fetch).await {
                Ok(Ok(found)) => found,
                // Containers rarely move, and a client whose read fails requests fresh locations.
                Ok(Err(_)) | Err(_) => {
                    let old = known.iter();
                    old.for_each(|(id, pipeline)| self.cache_location(*id, pipeline.clone()));
                    return Ok(known);
                }
            },
        };
        // A restarted SCM knows no replicas yet: keep the cached locations in that case.
        for location in found {
            let (container, is_lost) = (location.container_id as u64, location.lost());
            let Some(pipeline) = location.pipeline else {
                if fresh && is_lost {
                    known.insert(container, Pipeline::default());
                } else if let Some(cached) = known.get_mut(&container) {
                    // The replicas may have moved to any datanode that is away.
                    cached.absent_holders = Some(true);
                }
                continue;
            };
            self.cache_location(container, pipeline.clone());
            known.insert(container, pipeline);
        }
        Ok(known)
    }

    /// Like [`Self::pipelines`], but `fresh` falls back to the cache if SCM is unreachable.
    pub(crate) async fn best_pipelines(
        &self,
        containers: BTreeSet<u64>,
        fresh: bool,
    ) -> Result<HashMap<u64, Pipeline>> {
        if fresh
            && let Ok(Ok(mut found)) =
                tokio::time::timeout(REFRESH_TIMEOUT, self.pipelines(containers.clone(), true))
                    .await
        {
            found.retain(|_, pipeline| !pipeline.members.is_empty());
            return Ok(found);
        }
        self.pipelines(containers, false).await
    }

    /// Returns some healthy datanodes, or the last known ones if SCM is unreachable.
    pub(crate) async fn any_datanodes(&self, fresh: bool) -> Result<Arc<[DatanodeDetailsProto]>> {
        let now = self.clock.monotonic();
        let (at, mut known) = self.datanodes.lock().clone();
        if !fresh && !known.is_empty() && now.saturating_sub(at) < LOCATION_TTL {
            return Ok(known);
        }
        if known.is_empty() {
            known = self.find_datanodes().await?;
        } else if let Ok(Ok(found)) =
            tokio::time::timeout(REFRESH_TIMEOUT, self.find_datanodes()).await
        {
            known = found;
        }
        *self.datanodes.lock() = (now, known.clone());
        Ok(known)
    }

    async fn find_datanodes(&self) -> Result<Arc<[DatanodeDetailsProto]>> {
        loop {
            let found = self.locations_of(Vec::new(), Some(ANY_DATANODES)).await?;
            if !found.any_datanodes.is_empty() {
                return Ok(found.any_datanodes.into());
            }
            if !found.awaiting_reports() {
                return Err(OmError::Scm(
                    "no healthy datanode is known: start one".into(),
                ));
            }
            self.clock.sleep(RETRY_INTERVAL).await;
        }
    }

    /// Returns whether the datanode at `address` answers a probe, or has just done so.
    pub(crate) async fn responds(&self, address: &str) -> bool {
        match self.channels.to(Role::Datanode).liveness(address) {
            Ok(liveness) => liveness.responds().await,
            Err(_) => false,
        }
    }

    /// Fetches the container locations. Retries while some are missing and SCM is still collecting reports.
    async fn find(&self, containers: Vec<i64>) -> Result<Vec<ContainerLocation>> {
        loop {
            let found = self.locations_of(containers.clone(), None).await?;
            let all = found
                .locations
                .iter()
                .all(|location| location.pipeline.is_some());
            if all || !found.awaiting_reports() {
                return Ok(found.locations);
            }
            self.clock.sleep(RETRY_INTERVAL).await;
        }
    }

    pub(super) async fn locations_of(
        &self,
        container_i_ds: Vec<i64>,
        any_datanodes: Option<u32>,
    ) -> Result<GetContainerLocationsResponse> {
        self.query_locations(GetContainerLocationsRequest {
            container_i_ds,
            any_datanodes,
            ..Default::default()
        })
        .await
    }

    /// Returns the rack of the client at `ip`, if SCM knows it and answers soon.
    pub(crate) async fn client_rack(&self, ip: String) -> Option<String> {
        let now = self.clock.monotonic();
        if let Some((_, rack)) = self.racks.get(&ip).filter(|(at, _)| now < *at + RACK_TTL) {
            return rack;
        }
        let request = GetContainerLocationsRequest {
            client_ip: Some(ip.clone()),
            ..Default::default()
        };
        let found = tokio::time::timeout(REFRESH_TIMEOUT, self.query_locations(request)).await;
        let rack = found.ok().and_then(|it| it.ok()?.client_rack);
        let weight = ip.len() + rack.as_ref().map_or(0, String::len);
        self.racks.insert(ip, (now, rack.clone()), weight);
        rack
    }

    /// Returns SCM's present answer, without the cache and without waiting for reports.
    pub(crate) async fn query_locations(
        &self,
        request: GetContainerLocationsRequest,
    ) -> Result<GetContainerLocationsResponse> {
        match self
            .send(
                Type::GetContainerLocations,
                Body::GetContainerLocationsRequest(request),
            )
            .await?
        {
            Reply::GetContainerLocationsResponse(found) => Ok(found),
            _ => Err(unexpected()),
        }
    }
}
