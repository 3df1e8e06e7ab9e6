//! Containers: SCM knows their health, and the copy of the namespace their files.

use std::collections::{BTreeMap, BTreeSet};

use ozone_common::ids::ContainerId;
use ozone_kv::EncodeKey;
use ozone_model::Redundancy;
use ozone_om_schema::{self as tables, BlockRefKey};
use ozone_proto::address::CLIENT_PORT;
use ozone_proto::hdds::{ContainerInfoProto, LifeCycleState};
use ozone_proto::scm::{
    DescribeContainersRequest, DescribeContainersResponse, GetContainerResponse,
    ListContainersRequest, ReplicaInfo, ReplicaState,
};

use super::replies::containers::{
    Block, BlocksByVersion, Container, ContainerKey, ContainerKeys, ContainerPage, Containers,
    Mismatch, Mismatches, MissingContainers, Replica, UnhealthyContainer, UnhealthyContainers,
};
use super::{ApiError, Call, Result, key_name, within_deadline};
use crate::namespace_copy::Total;

const UNHEALTHY: [&str; 7] = [
    "MISSING",
    "UNDER_REPLICATED",
    "OVER_REPLICATED",
    "MIS_REPLICATED",
    "UNHEALTHY",
    "OPEN_UNHEALTHY",
    "QUASI_CLOSED_STUCK",
];
const SCM_PAGE: u32 = 10_000;

/// Returns the next containers of SCM by id; none at the end.
pub(super) async fn page_after(
    call: &Call,
    after: u64,
) -> Result<BTreeMap<u64, ContainerInfoProto>> {
    let start = i64::try_from(after).unwrap_or(i64::MAX).saturating_add(1);
    let request = ListContainersRequest {
        start,
        count: SCM_PAGE,
    };
    let page = within_deadline(call.scm()?.list_containers(request)).await?;
    Ok(page
        .containers
        .into_iter()
        .map(|info| (info.container_id.unsigned_abs(), info))
        .collect())
}

/// Returns the number of references of files to each container.
async fn key_counts(call: &Call, ids: Vec<i64>) -> Result<Vec<i64>> {
    call.read(|view| {
        ids.into_iter()
            .map(|id| {
                Ok(view
                    .total(Total::Referenced {
                        container: id.unsigned_abs(),
                    })?
                    .names)
            })
            .collect()
    })
    .await
}

pub(super) async fn list(call: Call) -> Result<Containers> {
    let after: i64 = call.parsed("prevKey", 0)?;
    let request = DescribeContainersRequest {
        start: after.saturating_add(1).max(1),
        count: call.limit()? as u32,
        health: Vec::new(),
    };
    let found = within_deadline(call.scm()?.describe_containers(request)).await?;
    let page: Vec<_> = found
        .containers
        .into_iter()
        .filter_map(|it| Some((it.container?, it.replicas)))
        .collect();
    let counts = key_counts(
        &call,
        page.iter().map(|(info, _)| info.container_id).collect(),
    )
    .await?;
    let container =
        |((info, replicas), keys): (&(ContainerInfoProto, Vec<ReplicaInfo>), i64)| Container {
            container_id: info.container_id,
            number_of_keys: keys,
            state: info.state().as_str_name(),
            used_bytes: info.used_bytes,
            expected_replica_count: Redundancy::of_container(info).nodes() as i64,
            min_replica_count: Redundancy::of_container(info).min_readable() as i64,
            actual_replica_count: info.copies,
            replicas: replicas.iter().map(replica).collect(),
        };
    let containers: Vec<_> = page.iter().zip(counts).map(container).collect();
    let last = page.last().map_or(after, |(info, _)| info.container_id);
    Ok(Containers {
        data: ContainerPage {
            total_count: containers.len(),
            prev_key: last,
            containers,
        },
    })
}

fn replica(info: &ReplicaInfo) -> Replica {
    let (node, replica) = (
        info.datanode.clone().unwrap_or_default(),
        info.replica.clone().unwrap_or_default(),
    );
    Replica {
        container_id: replica.container_id,
        datanode_uuid: node.uuid().to_owned(),
        datanode_address: node.address(CLIENT_PORT),
        datanode_host: node.host_name,
        last_bcs_id: replica.bcsid,
        replica_index: replica.replica_index,
        state: replica.state().as_str_name().trim_start_matches("REPLICA_"),
    }
}

/// Returns the containers with one of the `health` states, and the id at which the search has stopped, or 0.
async fn search(call: &Call, health: &[&str]) -> Result<(Vec<UnhealthyContainer>, i64)> {
    let after: i64 = call.parsed("minContainerId", 0)?;
    let (limit, mut found) = (
        call.limit()?.max(1),
        DescribeContainersResponse {
            containers: Vec::new(),
            next: after.saturating_add(1).max(1),
        },
    );
    // SCM visits a bounded number of containers for each request.
    while found.next > 0 && found.containers.len() < limit {
        let request = DescribeContainersRequest {
            start: found.next,
            count: (limit - found.containers.len()) as u32,
            health: health.iter().map(|state| (*state).to_owned()).collect(),
        };
        let page = within_deadline(call.scm()?.describe_containers(request)).await?;
        found.containers.extend(page.containers);
        found.next = page.next;
    }
    let id =
        |found: &GetContainerResponse| found.container.as_ref().map_or(0, |info| info.container_id);
    let counts = key_counts(call, found.containers.iter().map(id).collect()).await?;
    let describe = |(found, keys): (&GetContainerResponse, i64)| {
        let info = found.container.clone().unwrap_or_default();
        let is_intact = |it: &&ReplicaInfo| {
            it.replica
                .as_ref()
                .is_some_and(|it| it.state() != ReplicaState::ReplicaUnhealthy)
        };
        let redundancy = Redundancy::of_container(&info);
        let parts = redundancy.scheme().map_or("copies", |_| "units");
        let (expected, actual) = (
            redundancy.nodes() as i64,
            info.copies.map_or_else(
                || found.replicas.iter().filter(is_intact).count() as i64,
                i64::from,
            ),
        );
        UnhealthyContainer {
            container_id: info.container_id,
            container_state: found.health.clone(),
            expected_replica_count: expected,
            min_replica_count: redundancy.min_readable() as i64,
            actual_replica_count: actual,
            replica_delta_count: expected - actual,
            reason: format!(
                "{actual} of {expected} {parts} are intact and on datanodes that are not dead"
            ),
            keys,
            pipeline_id: info.pipeline_id.map(|id| id.text()),
            replicas: found.replicas.iter().map(replica).collect(),
        }
    };
    Ok((
        found.containers.iter().zip(counts).map(describe).collect(),
        found.next,
    ))
}

pub(super) async fn missing(call: Call) -> Result<MissingContainers> {
    let (containers, _) = search(&call, &["MISSING"]).await?;
    Ok(MissingContainers {
        total_count: containers.len(),
        containers,
    })
}

pub(super) async fn unhealthy(call: Call) -> Result<UnhealthyContainers> {
    let states = match call.text("state") {
        "" => &UNHEALTHY[..],
        state if UNHEALTHY.contains(&state) => &[state],
        state => {
            return Err(ApiError::invalid(format!(
                "{state:?} is no state: expected one of {}",
                UNHEALTHY.join(", ")
            )));
        }
    };
    let ((containers, next), seen) = (search(&call, states).await?, call.seen());
    Ok(UnhealthyContainers {
        missing_count: seen.container_count("MISSING"),
        under_replicated_count: seen.container_count("UNDER_REPLICATED"),
        over_replicated_count: seen.container_count("OVER_REPLICATED"),
        mis_replicated_count: seen.container_count("MIS_REPLICATED"),
        last_key: (next > 0).then(|| next - 1),
        containers,
    })
}

/// `missingIn=SCM`, the default: containers that files refer to, and SCM does not have. `missingIn=OM`: closed containers
/// with blocks that nothing refers to, such as those that wait for deletion.
pub(super) async fn mismatch(call: Call) -> Result<Mismatches> {
    let is_missing_in_scm = match call.text("missingIn") {
        "" | "SCM" => true,
        "OM" => false,
        other => {
            return Err(ApiError::invalid(format!(
                "missingIn is {other:?}: expected SCM or OM"
            )));
        }
    };
    let (mut after, limit, mut found) = (
        call.parsed("prevKey", 0)?,
        call.limit()?,
        Vec::<Mismatch>::new(),
    );
    while found.len() < limit && after < u64::MAX {
        // The copy is read first: SCM has a container before any file refers to it.
        let referenced = referenced_after(&call, after).await?;
        let known = page_after(&call, after).await?;
        // Both pages are complete up to this id.
        let ends = [
            referenced.keys().nth(SCM_PAGE as usize - 1),
            known.keys().next_back(),
        ];
        after = ends
            .into_iter()
            .flatten()
            .copied()
            .min()
            .unwrap_or(u64::MAX);
        let describe = |id: &u64| Mismatch {
            container_id: *id,
            number_of_keys: referenced.get(id).copied().unwrap_or(0),
            pipelines: Vec::from_iter(
                known
                    .get(id)
                    .and_then(|info| Some(info.pipeline_id.as_ref()?.text())),
            ),
            exists_at: if is_missing_in_scm { "OM" } else { "SCM" },
        };
        if is_missing_in_scm {
            let gone = [LifeCycleState::Deleting, LifeCycleState::Deleted];
            let ids = referenced.range(..=after).map(|(id, _)| id);
            let missing =
                ids.filter(|id| known.get(*id).is_none_or(|it| gone.contains(&it.state())));
            found.extend(missing.map(describe));
        } else {
            let unused = known.range(..=after).filter(|(id, info)| {
                info.state() == LifeCycleState::Closed
                    && info.number_of_keys > 0
                    && !referenced.contains_key(*id)
            });
            found.extend(unused.map(|(id, _)| describe(id)));
        }
    }
    found.truncate(limit);
    Ok(Mismatches {
        last_key: found.last().map(|it| it.container_id),
        container_discrepancy_info: found,
    })
}

/// Returns the next containers that files or snapshots refer to, with the number of references of files. Only the
/// first [`SCM_PAGE`] are sure to have no omission between them.
async fn referenced_after(call: &Call, after: u64) -> Result<BTreeMap<u64, i64>> {
    call.read(move |view| {
        let (container, limit) = (after, SCM_PAGE as usize);
        let retained = view.totals_after(Total::Retained { container }, limit)?;
        let live = view.totals_after(Total::Referenced { container }, limit)?;
        let mut keys: BTreeMap<_, _> = retained.into_iter().map(|(id, _)| (id, 0)).collect();
        keys.extend(live.into_iter().map(|(id, sum)| (id, sum.names)));
        Ok(keys)
    })
    .await
}

/// A page has the files of `limit` references, so a file with several blocks may be on several pages.
pub(super) async fn keys(call: Call) -> Result<ContainerKeys> {
    let (container, limit): (u64, _) = (call.parsed("id", 0)?, call.limit()?);
    let after: std::result::Result<Vec<u64>, _> = call
        .text("prevKey")
        .split_terminator('-')
        .map(str::parse)
        .collect();
    let after = after.map_err(|_| ApiError::invalid("prevKey must be the lastKey of a reply"))?;
    let cursor: Vec<u8> = after.into_iter().flat_map(u64::to_be_bytes).collect();
    let rest = BlockRefKey::in_container(ContainerId(container)).after_cursor(cursor);
    call.read(move |view| {
        let references = tables::BLOCK_REF.scan_keys(view, &rest, limit)?;
        let live = references.iter().filter(|key| key.birth.is_none());
        let mut blocks = BTreeMap::<u64, BTreeSet<u64>>::new();
        for key in live {
            blocks
                .entry(key.file.object.0)
                .or_default()
                .insert(key.block.local.0);
        }
        let mut keys = Vec::new();
        for (object, locals) in blocks {
            let Some((path, row)) = view.file(object)? else {
                continue;
            };
            let (name, block) = (key_name(&path), |local| Block {
                container_id: container,
                local_id: local,
            });
            keys.push(ContainerKey {
                volume: name.volume.to_owned(),
                bucket: name.bucket.to_owned(),
                key: name.key.to_owned(),
                complete_path: path.trim_start_matches('/').to_owned(),
                data_size: row.size,
                versions: [0],
                blocks: BlocksByVersion {
                    first: locals.into_iter().map(block).collect(),
                },
                creation_time: row.birth_ms(),
                modification_time: row.mtime_ns / 1_000_000,
            });
        }
        let numbers = |key: &[u8]| {
            key.as_chunks::<8>()
                .0
                .iter()
                .map(|bytes| u64::from_be_bytes(*bytes).to_string())
                .collect::<Vec<_>>()
        };
        let last = references
            .last()
            .map(|key| numbers(&key.encode()).join("-"));
        Ok(ContainerKeys {
            total_count: view.total(Total::Referenced { container })?.names,
            last_key: last,
            keys,
        })
    })
    .await
}
