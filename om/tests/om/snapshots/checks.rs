//! Compares the OM with the model, and simulates crashes.

use std::collections::BTreeSet;
use std::path::Path;

use ozone_kv::Keys;
use ozone_om::state::snapshots;
use ozone_om::state::snapshots::changes::Comparison;
use ozone_om::state::snapshots::diff::compute::compute;
use ozone_om::state::snapshots::diff::store::{Report, ReportStore};
use ozone_om::store::rows::Rows;
use ozone_om::tables;
use ozone_raft::{ApplyBatch, StateMachine};

use super::model::Model;
use super::oracle::{blocks, oracle, tree};
use crate::support::Om;

impl Model {
    /// Computes the diff of two snapshots with the OM's implementation.
    pub(crate) fn diff<R: Rows>(&self, reports: &ReportStore, from: &R, to: &R) -> Report {
        let store = self.om.state.store().unwrap();
        let mut report = reports.begin().unwrap();
        let comparison = Comparison {
            lists_removed_trees: false,
            log: &*store,
            from: Some(from),
            to,
            root: self.root,
        };
        assert!(compute(&comparison, &mut report, || true).unwrap());
        report
    }

    /// Checks each snapshot against its recorded tree, and each diff against the oracle.
    pub(crate) fn check_snapshots(&self) {
        let store = self.om.state.store().unwrap();
        let opened: Vec<_> = self
            .recorded
            .values()
            .map(|(index, recorded)| {
                let row = snapshots::at(&*store, self.root.bucket(), *index).unwrap();
                let checkpoint = self.om.state.checkpoints.open(&row, &*store).unwrap();
                assert_eq!(
                    tree(&checkpoint, self.root),
                    *recorded,
                    "snapshot {}",
                    row.name
                );
                (checkpoint, recorded)
            })
            .collect();
        let scratch = tempfile::tempdir().unwrap();
        let reports = ReportStore::new(scratch.path()).unwrap();
        for (from, old) in &opened {
            for (to, new) in &opened {
                let report = self.diff(&reports, from, to);
                let found = report.page(0, usize::MAX).unwrap();
                assert_eq!(found.len() as u64, report.len());
                assert_eq!(found, oracle(old, new, self.root.parent_id));
            }
        }
    }

    /// Checks that exactly the unreferenced blocks are freed.
    pub(crate) fn check_blocks(&mut self) {
        self.reclaim_all();
        let mut seen = blocks(&self.live());
        seen.extend(self.recorded.values().flat_map(|(_, tree)| blocks(tree)));
        let store = self.om.state.store().unwrap();
        let rows = tables::FREED_BLOCK
            .scan(&store, &Keys::all(), usize::MAX)
            .unwrap();
        let freed: BTreeSet<u64> = rows.iter().map(|(key, _)| key.block.local.0).collect();
        let all: BTreeSet<u64> = (1..self.next_block).collect();
        let expected: BTreeSet<u64> = all.difference(&seen).copied().collect();
        assert_eq!(freed, expected);
    }

    /// Reopens the database without a flush, and replays the lost commands from the log.
    pub(crate) fn crash(&mut self, dir: &Path) {
        let log = self.om.log.clone();
        // Close the database first, to release its lock.
        self.om = Om::open(tempfile::tempdir().unwrap().path());
        self.om = Om {
            log: log.clone(),
            ..Om::open(dir)
        };
        let from = match self.om.state.load().unwrap() {
            Some(position) => u64::from_be_bytes(position.try_into().unwrap()),
            None => 0,
        };
        for command in &log[from as usize..] {
            let position = command.index.to_be_bytes();
            let commands = std::slice::from_ref(command);
            let batch = ApplyBatch {
                commands,
                position: &position,
            };
            self.om.state.apply(batch).unwrap();
        }
    }
}
