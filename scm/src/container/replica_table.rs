//! The reported replicas of all containers in memory, at about 32 bytes each.

use ozone_common::ids::{ContainerId, DatanodeId, PipelineId};
use ozone_model::{Scheme, UnitIndex};
use ozone_proto::scm::ReplicaState;

use super::id_map::IdMap;
use super::packing::{Dictionary, Packer, Unpacker};
use super::replicas::Replica;

/// The fields that have few combinations.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Kind {
    node: DatanodeId,
    state: ReplicaState,
    empty: bool,
    original: bool,
    unit: Option<UnitIndex>,
    scheme: Option<Scheme>,
    pipeline: PipelineField,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum PipelineField {
    Absent,
    /// As in the previous replica.
    Repeated,
    Follows,
}

#[derive(Debug, Default)]
pub(super) struct ReplicaTable {
    rows: IdMap<Box<[u8]>>,
    kinds: Dictionary<Kind>,
}

impl ReplicaTable {
    pub(super) fn get(&self, id: ContainerId) -> Vec<Replica> {
        let (mut replicas, mut previous) = (Vec::new(), None);
        if let Some(row) = self.rows.get(id) {
            let mut row = Unpacker(row);
            while let Some(replica) = self.unpack(&mut row, previous) {
                previous = replica.pipeline;
                replicas.push(replica);
            }
        }
        replicas
    }

    pub(super) fn set(&mut self, id: ContainerId, replicas: &[Replica]) {
        if replicas.is_empty() {
            self.rows.remove(id);
            return;
        }
        let (mut row, mut previous) = (Packer::new(), None);
        for replica in replicas {
            self.pack(&mut row, replica, previous);
            previous = replica.pipeline;
        }
        self.rows.insert(id, row.finish());
        #[cfg(test)]
        assert_eq!(self.get(id), replicas);
    }

    fn pack(&mut self, row: &mut Packer, replica: &Replica, previous: Option<PipelineId>) {
        let kind = Kind {
            node: replica.node,
            state: replica.state,
            empty: replica.empty,
            original: replica.original,
            unit: replica.unit,
            scheme: replica.scheme,
            pipeline: match replica.pipeline {
                None => PipelineField::Absent,
                own if own == previous => PipelineField::Repeated,
                Some(_) => PipelineField::Follows,
            },
        };
        row.word(&mut self.kinds, kind);
        if let Some(pipeline) = replica.pipeline.filter(|own| Some(*own) != previous) {
            row.pipeline(pipeline);
        }
        row.number(replica.used_bytes);
        row.number(replica.blocks);
        row.number(replica.sequence_id);
        row.number(replica.delete_transaction);
        row.number(replica.incomplete_blocks);
        row.number(replica.first_incomplete_bcsid);
    }

    fn unpack(&self, row: &mut Unpacker<'_>, previous: Option<PipelineId>) -> Option<Replica> {
        let kind = row.word(&self.kinds)?;
        Some(Replica {
            node: kind.node,
            state: kind.state,
            empty: kind.empty,
            original: kind.original,
            unit: kind.unit,
            scheme: kind.scheme,
            pipeline: match kind.pipeline {
                PipelineField::Absent => None,
                PipelineField::Repeated => previous,
                PipelineField::Follows => Some(row.pipeline()?),
            },
            used_bytes: row.number()?,
            blocks: row.number()?,
            sequence_id: row.number()?,
            delete_transaction: row.number()?,
            incomplete_blocks: row.number()?,
            first_incomplete_bcsid: row.number()?,
        })
    }
}
