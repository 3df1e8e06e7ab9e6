//! The rows of all containers in memory, at about 64 bytes each.

use ozone_common::ids::{ContainerId, DatanodeId};
use ozone_model::Redundancy;

use super::id_map::IdMap;
use super::packing::{Dictionary, Packer, Unpacker};
use super::{Container, LifeCycleState};

/// The fields that have few combinations.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Kind {
    state: LifeCycleState,
    replication: Redundancy,
    owner: String,
    emptied: bool,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct ContainerTable {
    rows: IdMap<Box<[u8]>>,
    kinds: Dictionary<Kind>,
    nodes: Dictionary<DatanodeId>,
}

impl PartialEq for ContainerTable {
    fn eq(&self, other: &Self) -> bool {
        self.iter_from(ContainerId(0))
            .eq(other.iter_from(ContainerId(0)))
    }
}

impl ContainerTable {
    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub(crate) fn contains(&self, id: ContainerId) -> bool {
        self.rows.contains(id)
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = ContainerId> {
        self.rows.ids()
    }

    pub(crate) fn get(&self, id: ContainerId) -> Option<Container> {
        self.unpack(id, self.rows.get(id)?)
    }

    pub(crate) fn iter_from(&self, first: ContainerId) -> impl Iterator<Item = Container> {
        let rows = self.rows.iter_from(first);
        rows.filter_map(|(id, row)| self.unpack(id, row))
    }

    pub(crate) fn remove(&mut self, id: ContainerId) {
        self.rows.remove(id);
    }

    pub(crate) fn insert(&mut self, container: &Container) {
        let kind = Kind {
            state: container.state,
            replication: container.replication,
            owner: container.owner.clone(),
            emptied: container.emptied,
        };
        let mut row = Packer::new();
        row.word(&mut self.kinds, kind);
        row.pipeline(container.pipeline);
        row.number(container.used_bytes);
        row.number(container.blocks);
        row.number(container.sequence_id);
        row.number(container.changed_ms);
        for nodes in [&container.members, &container.copies, &container.condemned] {
            row.number(nodes.len() as u64);
            for node in nodes {
                row.word(&mut self.nodes, *node);
            }
        }
        self.rows.insert(container.id, row.finish());
        #[cfg(test)]
        assert_eq!(self.get(container.id).as_ref(), Some(container));
    }

    fn unpack(&self, id: ContainerId, row: &[u8]) -> Option<Container> {
        let nodes = |row: &mut Unpacker<'_>| -> Option<Vec<DatanodeId>> {
            (0..row.number()?).map(|_| row.word(&self.nodes)).collect()
        };
        let mut row = Unpacker(row);
        let kind = row.word(&self.kinds)?;
        Some(Container {
            id,
            state: kind.state,
            replication: kind.replication,
            owner: kind.owner,
            emptied: kind.emptied,
            pipeline: row.pipeline()?,
            used_bytes: row.number()?,
            blocks: row.number()?,
            sequence_id: row.number()?,
            changed_ms: row.number()?,
            members: nodes(&mut row)?,
            copies: nodes(&mut row)?,
            condemned: nodes(&mut row)?,
        })
    }
}
