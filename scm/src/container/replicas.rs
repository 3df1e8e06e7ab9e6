//! Replica locations: soft state from container reports.

use std::collections::{BTreeSet, HashMap};
use std::num::Wrapping;

use ozone_common::ids::{ContainerId, DatanodeId, PipelineId};
use ozone_model::{DiskClass, Scheme, UnitIndex};
use ozone_proto::scm::{ContainerReplica, ReplicaState};

use super::id_map::IdSet;
use super::replica_table::ReplicaTable;
use super::{Container, id_from_wire};
use crate::lock::RwLock;

/// The entries of a report that are applied at a time, while readers wait.
const LOCKED_ENTRIES: usize = 1000;

/// A replica as reported by its datanode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Replica {
    pub(crate) node: DatanodeId,
    pub(crate) state: ReplicaState,
    /// Bytes of block data.
    pub(crate) used_bytes: u64,
    pub(crate) blocks: u64,
    /// Sequence id of the last block commit. A unit reports its count of stripes, which [`Replicas::of`] evaluates and clears.
    pub(crate) sequence_id: u64,
    /// Id of the newest block deletion transaction that the replica has applied.
    pub(crate) delete_transaction: u64,
    /// Whether the replica holds no data.
    pub(crate) empty: bool,
    /// Committed blocks whose bytes the replica lacks.
    pub(crate) incomplete_blocks: u64,
    /// The lowest commit whose bytes the replica lacks, or 0.
    pub(crate) first_incomplete_bcsid: u64,
    /// The pipeline that wrote the container. `None` if the replica has lost its descriptor.
    pub(crate) pipeline: Option<PipelineId>,
    /// Whether its datanode wrote it as a member of that pipeline.
    pub(crate) original: bool,
    /// `None` unless the container is striped, and for a unit that has lost its descriptor.
    pub(crate) unit: Option<UnitIndex>,
    pub(crate) scheme: Option<Scheme>,
}

impl Replica {
    /// Returns its key in the sums of bytes.
    fn account(&self) -> (DatanodeId, DiskClass) {
        (
            self.node,
            DiskClass::of_pipeline(self.pipeline.unwrap_or_default().0),
        )
    }

    /// Whether it counts as a replica of `container`, whose id it has.
    pub(crate) fn belongs_to(&self, container: &Container) -> bool {
        container.may_be_on(self.node) && !self.is_foreign_to(container.pipeline)
    }

    /// Whether another pipeline wrote it, so that it shares only the id with that pipeline's container.
    pub(crate) fn is_foreign_to(&self, pipeline: PipelineId) -> bool {
        !pipeline.0.is_nil() && self.pipeline.is_some_and(|own| own != pipeline)
    }

    /// Returns the last commit up to which the replica has all bytes.
    pub(crate) fn complete_through(&self) -> u64 {
        let before_gap = self.first_incomplete_bcsid.checked_sub(1);
        before_gap.map_or(self.sequence_id, |last| last.min(self.sequence_id))
    }

    /// Whether the replica still accepts commits.
    pub(crate) fn is_unclosed(&self) -> bool {
        matches!(
            self.state,
            ReplicaState::ReplicaOpen | ReplicaState::ReplicaClosing
        )
    }
}

/// Whether the replica is closed and its metadata is usable, even if it lacks data.
pub(crate) fn has_rows(replica: &Replica) -> bool {
    !replica.is_unclosed()
        && (replica.state != ReplicaState::ReplicaUnhealthy || replica.incomplete_blocks > 0)
}

#[derive(Debug, Default)]
struct Maps {
    /// The last reports of open replicas that their datanodes no longer have, until the container has closed.
    lost: HashMap<ContainerId, Vec<Replica>>,
    by_container: ReplicaTable,
    /// In id order.
    by_node: HashMap<DatanodeId, Vec<ContainerId>>,
    /// The sum of `used_bytes`. It wraps, so that an absurd report leaves no trace.
    bytes_by_node: HashMap<(DatanodeId, DiskClass), Wrapping<u64>>,
}

#[derive(Debug, Default)]
pub(crate) struct Replicas {
    maps: RwLock<Maps>,
}

impl Replicas {
    /// Applies a container report and returns the containers that changed. A `complete` report lists all replicas of
    /// the datanode, so unlisted ones are removed.
    pub(crate) fn apply_report(
        &self,
        node: DatanodeId,
        report: &[ContainerReplica],
        complete: bool,
    ) -> Vec<ContainerId> {
        let parsed = report.iter().filter_map(|entry| {
            let parsed = id_from_wire(entry.container_id).zip(parse(node, entry));
            if parsed.is_none() {
                tracing::warn!(%node, ?entry, "ignoring a replica report with an invalid id or state");
            }
            parsed
        });
        let mut parsed: Vec<_> = parsed.collect();
        parsed.sort_by_key(|(id, _)| *id);
        let mut changed = Vec::new();
        for page in parsed.chunks(LOCKED_ENTRIES) {
            let mut maps = self.maps.write();
            for (id, replica) in page {
                let differs = match replica.state {
                    ReplicaState::ReplicaDeleted => maps.remove(*id, node),
                    _ => maps.set(*id, *replica),
                };
                changed.extend(differs.then_some(*id));
            }
        }
        if complete {
            let mut maps = self.maps.write();
            let held = maps.by_node.entry(node).or_default();
            let is_unlisted =
                |id: &mut ContainerId| parsed.binary_search_by_key(&*id, |it| it.0).is_err();
            let unlisted: Vec<_> = held.extract_if(.., is_unlisted).collect();
            held.shrink_to_fit();
            for id in unlisted {
                maps.remove(id, node);
                changed.push(id);
            }
        }
        changed
    }

    /// Removes all replicas of a datanode and returns the affected containers.
    pub(crate) fn drop_node(&self, node: DatanodeId) -> Vec<ContainerId> {
        let mut maps = self.maps.write();
        let held = maps.by_node.remove(&node).unwrap_or_default();
        for id in &held {
            maps.take(*id, node);
        }
        held
    }

    /// Returns the replicas of a container, except on datanodes that were never assigned one, and foreign ones.
    pub(crate) fn of(&self, container: &Container) -> Vec<Replica> {
        self.maps.read().of(container).collect()
    }

    /// Returns all replicas with this id, even if it has no row, or their datanodes were never assigned one.
    pub(crate) fn reported(&self, id: ContainerId) -> Vec<Replica> {
        self.maps.read().by_container.get(id)
    }

    /// Returns the last reports of the replicas that vanished while they were open.
    pub(crate) fn lost(&self, container: &Container) -> Vec<Replica> {
        let maps = self.maps.read();
        let lost = maps.lost.get(&container.id).into_iter().flatten();
        lost.filter(|replica| container.may_be_on(replica.node))
            .map(|it| Replica {
                sequence_id: if container.is_striped() {
                    0
                } else {
                    it.sequence_id
                },
                ..*it
            })
            .collect()
    }

    /// Forgets the lost replicas of all containers but those to `keep`.
    pub(crate) fn retain_lost(&self, keep: impl Fn(ContainerId) -> bool) {
        self.maps.write().lost.retain(|id, _| keep(*id));
    }

    /// Returns the bytes of block data in the largest replica.
    pub(crate) fn used_bytes(&self, container: &Container) -> u64 {
        let maps = self.maps.read();
        let used = maps.of(container).map(|replica| replica.used_bytes);
        used.max().unwrap_or(0)
    }

    /// Returns the containers of which a datanode reports a replica.
    pub(crate) fn containers_of(&self, node: DatanodeId) -> BTreeSet<ContainerId> {
        let maps = self.maps.read();
        maps.by_node
            .get(&node)
            .into_iter()
            .flatten()
            .copied()
            .collect()
    }

    /// Returns the bytes of block data in the replicas of one class on a datanode.
    pub(crate) fn bytes_on(&self, node: DatanodeId, class: DiskClass) -> u64 {
        self.maps
            .read()
            .bytes_by_node
            .get(&(node, class))
            .map_or(0, |sum| sum.0)
    }

    /// Returns the number of replicas on a datanode.
    pub(crate) fn count_of(&self, node: DatanodeId) -> usize {
        let maps = self.maps.read();
        maps.by_node.get(&node).map_or(0, Vec::len)
    }

    /// Returns the containers of which any of `nodes` reports a replica.
    pub(crate) fn held_by(&self, nodes: &[DatanodeId]) -> IdSet {
        nodes
            .iter()
            .flat_map(|node| self.containers_of(*node))
            .collect()
    }
}

impl Maps {
    fn of(&self, container: &Container) -> impl Iterator<Item = Replica> {
        let mut replicas = self.by_container.get(container.id);
        replicas.retain(|it| it.belongs_to(container));
        mark_stale_units(container, &mut replicas);
        replicas.into_iter()
    }

    fn set(&mut self, id: ContainerId, replica: Replica) -> bool {
        let mut replicas = self.by_container.get(id);
        match replicas.iter_mut().find(|old| old.node == replica.node) {
            Some(old) if *old == replica => return false,
            Some(old) => {
                *self.bytes_by_node.entry(old.account()).or_default() -= old.used_bytes;
                *old = replica;
            }
            None => {
                replicas.push(replica);
                let held = self.by_node.entry(replica.node).or_default();
                held.insert(held.partition_point(|other| *other < id), id);
            }
        }
        *self.bytes_by_node.entry(replica.account()).or_default() += replica.used_bytes;
        self.by_container.set(id, &replicas);
        true
    }

    fn take(&mut self, id: ContainerId, node: DatanodeId) -> Option<Replica> {
        let mut replicas = self.by_container.get(id);
        let replica = replicas.remove(replicas.iter().position(|it| it.node == node)?);
        *self.bytes_by_node.entry(replica.account()).or_default() -= replica.used_bytes;
        self.by_container.set(id, &replicas);
        if let Some(held) = self.by_node.get_mut(&node)
            && let Ok(position) = held.binary_search(&id)
        {
            held.remove(position);
        }
        Some(replica)
    }

    fn remove(&mut self, id: ContainerId, node: DatanodeId) -> bool {
        let removed = self.take(id, node);
        if let Some(replica) = removed.filter(Replica::is_unclosed) {
            let lost = self.lost.entry(id).or_default();
            lost.retain(|old| old.node != node);
            lost.push(replica);
        }
        removed.is_some()
    }
}

/// Marks a closed unit as damaged if enough others for decoding have committed more stripes. It may be an old copy.
/// The counts are then cleared: failed writes raise them too, so they are no sequence ids.
pub(crate) fn mark_stale_units(container: &Container, units: &mut [Replica]) {
    if !container.is_striped() {
        return;
    }
    let is_reached = |count: &u64| {
        let ahead = units
            .iter()
            .filter(|it| has_rows(it) && it.sequence_id >= *count);
        container.distinct(ahead) >= container.replication.min_readable()
    };
    let counts = units.iter().map(|it| it.sequence_id);
    let expected = counts.filter(is_reached).max().unwrap_or(0);
    for unit in units {
        if unit.state == ReplicaState::ReplicaClosed && unit.sequence_id < expected {
            (unit.state, unit.incomplete_blocks) = (ReplicaState::ReplicaUnhealthy, 1);
        }
        unit.sequence_id = 0;
    }
}

fn parse(node: DatanodeId, entry: &ContainerReplica) -> Option<Replica> {
    let state = ReplicaState::try_from(entry.state).ok()?;
    (state != ReplicaState::ReplicaUnknown).then_some(Replica {
        node,
        state,
        used_bytes: entry.used_bytes,
        blocks: entry.block_count,
        sequence_id: entry.bcsid,
        delete_transaction: entry.delete_transaction_id,
        empty: entry.empty,
        incomplete_blocks: entry.incomplete_blocks,
        first_incomplete_bcsid: entry.first_incomplete_bcsid,
        pipeline: entry.pipeline_id.parse().ok(),
        original: entry.original,
        unit: UnitIndex::new(entry.replica_index),
        scheme: entry.scheme.as_ref().and_then(Scheme::from_config),
    })
}

#[cfg(test)]
mod tests {
    use ozone_model::Redundancy;

    use super::*;
    use crate::container::LifeCycleState;
    use crate::testing::{node_id, pipeline_id};

    fn container(id: u64, members: &[u128]) -> Container {
        Container {
            id: ContainerId(id),
            state: LifeCycleState::Open,
            pipeline: pipeline_id(9),
            replication: Redundancy::THREE,
            owner: "om".to_owned(),
            used_bytes: 0,
            blocks: 0,
            sequence_id: 0,
            changed_ms: 0,
            members: members.iter().map(|n| node_id(*n)).collect(),
            copies: Vec::new(),
            condemned: Vec::new(),
            emptied: false,
        }
    }

    fn entry(id: i64, state: ReplicaState, used_bytes: u64) -> ContainerReplica {
        ContainerReplica {
            container_id: id,
            state: state as i32,
            used_bytes,
            ..ContainerReplica::default()
        }
    }

    #[test]
    fn a_unit_with_fewer_stripes_than_can_be_decoded_counts_as_damaged() {
        let striped = Container {
            replication: Redundancy::ErasureCoded(Scheme::RS_3_2),
            ..container(1, &[])
        };
        let damaged = |counts: [u64; 5]| {
            let replicas = Replicas::default();
            for (replica_index, bcsid) in (1_u32..).zip(counts) {
                let report = ContainerReplica {
                    replica_index,
                    bcsid,
                    ..entry(1, ReplicaState::ReplicaClosed, 5)
                };
                replicas.apply_report(node_id(replica_index.into()), &[report], false);
            }
            let mut units = replicas.of(&striped);
            assert!(units.iter().all(|it| it.sequence_id == 0 && has_rows(it)));
            units.retain(|it| it.state == ReplicaState::ReplicaUnhealthy);
            Vec::from_iter(units.iter().map(|it| it.node))
        };
        assert_eq!(damaged([7, 2, 7, 8, 7]), [node_id(2)]);
        assert!(damaged([7, 7, 7, 8, 8]).is_empty());
    }

    #[test]
    fn only_changed_replicas_are_returned() {
        let replicas = Replicas::default();
        let report = [entry(1, ReplicaState::ReplicaOpen, 5)];
        assert_eq!(
            replicas.apply_report(node_id(1), &report, false),
            [ContainerId(1)]
        );
        assert!(replicas.apply_report(node_id(1), &report, false).is_empty());
        replicas.apply_report(node_id(2), &[entry(1, ReplicaState::ReplicaOpen, 9)], false);
        assert_eq!(replicas.of(&container(1, &[1, 2])).len(), 2);
        assert_eq!(replicas.used_bytes(&container(1, &[1, 2])), 9);
        assert_eq!(
            replicas.of(&container(1, &[])).len(),
            2,
            "no members recorded"
        );
        // Reports from a datanode that was never assigned the container are ignored.
        assert_eq!(replicas.of(&container(1, &[1])).len(), 1);
        assert_eq!(replicas.used_bytes(&container(1, &[1])), 5);
    }

    #[test]
    fn a_replica_that_another_pipeline_wrote_does_not_count() {
        let replicas = Replicas::default();
        for (node, pipeline) in [(1, 9), (2, 8)] {
            let mut report = entry(1, ReplicaState::ReplicaClosed, 0);
            report.pipeline_id = pipeline_id(pipeline).to_string();
            replicas.apply_report(node_id(node), &[report], true);
        }
        let counted = replicas.of(&container(1, &[1, 2]));
        assert_eq!((counted.len(), counted[0].node), (1, node_id(1)));
    }

    #[test]
    fn full_report_removes_unlisted_replicas() {
        let replicas = Replicas::default();
        let open = |id| entry(id, ReplicaState::ReplicaOpen, 0);
        replicas.apply_report(node_id(1), &[open(1), open(2)], true);
        assert!(
            replicas
                .apply_report(node_id(1), &[open(1)], false)
                .is_empty()
        );
        assert_eq!(
            replicas.apply_report(node_id(1), &[open(1)], true),
            [ContainerId(2)]
        );
        assert_eq!(replicas.count_of(node_id(1)), 1);
        assert!(replicas.of(&container(2, &[])).is_empty());
    }

    #[test]
    fn deleted_replicas_and_replicas_of_dead_datanodes_are_removed() {
        let replicas = Replicas::default();
        replicas.apply_report(
            node_id(1),
            &[entry(1, ReplicaState::ReplicaClosed, 0)],
            true,
        );
        replicas.apply_report(
            node_id(2),
            &[entry(1, ReplicaState::ReplicaClosed, 0)],
            true,
        );
        let deleted = [entry(1, ReplicaState::ReplicaDeleted, 0)];
        assert_eq!(
            replicas.apply_report(node_id(1), &deleted, false),
            [ContainerId(1)]
        );
        assert_eq!(replicas.drop_node(node_id(2)), [ContainerId(1)]);
        assert!(replicas.of(&container(1, &[])).is_empty());
    }

    #[test]
    fn invalid_report_entries_are_skipped() {
        let replicas = Replicas::default();
        let mut bad = entry(2, ReplicaState::ReplicaOpen, 0);
        bad.state = 99;
        let report = [
            entry(-1, ReplicaState::ReplicaOpen, 0),
            bad,
            entry(3, ReplicaState::ReplicaOpen, 0),
        ];
        assert_eq!(
            replicas.apply_report(node_id(1), &report, true),
            [ContainerId(3)]
        );
    }

    #[test]
    fn the_bytes_of_a_datanode_follow_its_reports() {
        let (replicas, node) = (Replicas::default(), node_id(1));
        let report = |id, bytes, complete| {
            replicas.apply_report(
                node,
                &[entry(id, ReplicaState::ReplicaClosed, bytes)],
                complete,
            );
            replicas.bytes_on(node, DiskClass::Disk)
        };
        assert_eq!(
            [
                report(1, 5, false),
                report(2, 7, false),
                report(1, 3, false),
                report(2, 7, true)
            ],
            [5, 12, 10, 7]
        );
        replicas.drop_node(node);
        assert_eq!(replicas.bytes_on(node, DiskClass::Disk), 0);
    }
}
