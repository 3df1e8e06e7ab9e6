//! Test fixture that applies operations without a database.
#![allow(clippy::unwrap_used, clippy::expect_used)]

use std::cell::RefCell;
use std::collections::BTreeMap;

use ozone_common::ids::PipelineId;
use ozone_model::Redundancy;

use super::{AddContainer, AddDatanode, AddPipeline, Op, OpenPipeline, Outcome, Refusal};
use crate::state::model::{Change, DeletedQueue, Model, QueueError, View};
use crate::state::rows::{DeletedBlocksRow, uuid_bytes};
pub(crate) use crate::testing::{details, node_id, pipeline_id};

/// A model and an in-memory deletion queue.
#[derive(Default)]
pub(crate) struct Fixture {
    pub(crate) model: Model,
    queue: RefCell<BTreeMap<u64, DeletedBlocksRow>>,
}

impl DeletedQueue for Fixture {
    fn transaction(&self, id: u64) -> Result<Option<DeletedBlocksRow>, QueueError> {
        Ok(self.queue.borrow().get(&id).cloned())
    }
}

impl Fixture {
    /// Validates and applies an operation.
    pub(crate) fn run(&mut self, op: &impl Op) -> Result<Outcome, Refusal> {
        let view = View {
            model: &self.model,
            queue: self,
        };
        op.validate(view)?;
        let mut out = Vec::new();
        let outcome = op.apply(view, &mut out).expect("queue in memory");
        for change in out {
            match &change {
                Change::DeletedBlocks(id, row) => {
                    self.queue.borrow_mut().insert(*id, row.clone());
                }
                Change::DeletedBlocksRemoved(id) => {
                    self.queue.borrow_mut().remove(id);
                }
                _ => {}
            }
            assert!(self.model.allows(&change), "illegal change: {change:?}");
            self.model.apply(&change);
        }
        Ok(outcome)
    }

    pub(crate) fn queue(&self) -> BTreeMap<u64, DeletedBlocksRow> {
        self.queue.borrow().clone()
    }

    /// Creates a fixture with datanodes 1 to `count`.
    pub(crate) fn with_datanodes(count: u128) -> Self {
        let mut fixture = Self::default();
        for n in 1..=count {
            fixture.run(&add_datanode(n)).unwrap();
        }
        fixture
    }

    /// Adds and opens a pipeline.
    pub(crate) fn open_pipeline(&mut self, id: u128, members: &[u128]) -> PipelineId {
        self.run(&add_pipeline(id, members)).unwrap();
        let id = pipeline_id(id);
        self.run(&OpenPipeline { id: uuid_bytes(id) }).unwrap();
        id
    }

    pub(crate) fn add_container(&mut self, pipeline: PipelineId) -> u64 {
        let op = AddContainer {
            pipeline: uuid_bytes(pipeline),
            owner: "om".to_owned(),
            at_ms: 1,
            members: Vec::new(),
        };
        match self.run(&op).unwrap() {
            Outcome::First(id) => id,
            other => panic!("{other:?}"),
        }
    }
}

pub(crate) fn add_datanode(n: u128) -> AddDatanode {
    AddDatanode {
        details: Some(details(n)),
        layout_version: 1,
        at_ms: 1,
    }
}

pub(crate) fn add_pipeline(id: u128, members: &[u128]) -> AddPipeline {
    let replication = match members.len() {
        1 => Redundancy::ONE,
        _ => Redundancy::THREE,
    };
    AddPipeline {
        id: uuid_bytes(pipeline_id(id)),
        factor: replication.factor() as i32,
        members: members.iter().map(|m| uuid_bytes(node_id(*m))).collect(),
        suggested_leader: uuid_bytes(node_id(members[0])),
        at_ms: 1,
        ..AddPipeline::default()
    }
}
