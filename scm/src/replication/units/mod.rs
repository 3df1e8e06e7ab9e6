//! Chooses the next step for a closed striped container, which needs each of its units once.

use std::cmp::Reverse;

use ozone_common::ids::DatanodeId;
use ozone_model::UnitIndex;

use super::repair::Load;
use super::{FAILED, ReplicationTask, ReplicationView, has_rows, is_damaged};
use crate::container::replicas::Replica;

/// A unit with a stripe that cannot be decoded stays damaged on every target, so it gets only this many.
const MAX_DAMAGED_HOLDERS: usize = 2;

impl ReplicationView<'_> {
    /// Returns the unit that a datanode reports, or else the one that it has written.
    pub(super) fn unit_on(&self, node: DatanodeId) -> Option<UnitIndex> {
        let (container, scheme) = (self.container, self.container.replication.scheme()?);
        if let Some(reported) = self.replicas.iter().find(|it| it.node == node) {
            return reported.unit;
        }
        let position = container.members.iter().position(|id| *id == node)?;
        scheme
            .indexes()
            .nth(position)
            .filter(|_| container.has_ordered_members() && !container.copies.contains(&node))
    }

    /// Whether a closed container is striped and was never written. It only awaits its deletion.
    pub(super) fn needs_no_units(&self) -> bool {
        self.container.is_striped() && !self.has_data() && self.replicas.iter().all(|it| it.empty)
    }

    pub(super) fn decide_units(&self, load: Load<'_>) -> Option<ReplicationTask> {
        if self.needs_no_units() {
            return None;
        }
        if !self.is_under_replicated() {
            return self
                .delete_surplus_unit()
                .or_else(|| self.correct_placement(load));
        }
        let units = self.container.replication.scheme()?.indexes();
        let lacking = units.filter(|unit| self.staying().all(|it| it.unit != Some(*unit)));
        let resting: Vec<_> = self
            .in_maintenance()
            .filter_map(|id| self.unit_on(id))
            .collect();
        let may_rest =
            self.distinct(self.staying()) >= super::min_in_service(self.container.replication);
        let tasks = lacking
            .filter(|unit| !(may_rest && resting.contains(unit)))
            .filter_map(|unit| Some((unit, self.restore_unit(unit, load)?)));
        let urgent = tasks.min_by_key(|(unit, task)| {
            let exists = self.sources().any(|it| it.unit == Some(*unit));
            (has_failed(*task, load), exists || resting.contains(unit))
        });
        let urgent = urgent.map(|(_, task)| task);
        urgent
            .filter(|task| !has_failed(*task, load))
            .or_else(|| self.delete_surplus_unit())
            .or_else(|| self.delete_unusable_unit(urgent.is_none()))
            .or(urgent)
    }

    fn staying(&self) -> impl Iterator<Item = &Replica> {
        self.lasting().filter(|it| self.in_service(it.node))
    }

    /// Returns the units that can be read. A damaged one still has good cells.
    fn sources(&self) -> impl Iterator<Item = &Replica> {
        self.replicas
            .iter()
            .filter(|it| !it.is_unclosed() && self.usable(it.node))
    }

    /// Prefers a repair in place to a copy, and that to a reconstruction, unless it has just failed.
    fn restore_unit(&self, unit: UnitIndex, load: Load<'_>) -> Option<ReplicationTask> {
        let held = || self.sources().filter(|it| it.unit == Some(unit));
        let damaged = || {
            held().filter(|it| {
                is_damaged(it)
                    && has_rows(it)
                    && self.writable(it.node)
                    && !self.is_condemned(it.node)
            })
        };
        let others = self.sources().filter(|it| it.unit != Some(unit));
        let can_decode = self.distinct(others) >= self.container.replication.min_readable();
        let reconstruct =
            |target| can_decode.then_some(ReplicationTask::Reconstruct { target, unit });
        let in_place = damaged()
            .min_by_key(|it| (load(it.node) == FAILED, it.incomplete_blocks))
            .map(|it| it.node);
        let source = held()
            .filter(|it| !is_damaged(it))
            .map(|it| it.node)
            .min_by_key(|id| load(*id));
        let target = self.unit_target(load);
        let options = [
            in_place.and_then(reconstruct),
            source
                .zip(target)
                .map(|(source, target)| ReplicationTask::Copy { source, target }),
            target
                .filter(|_| damaged().count() < MAX_DAMAGED_HOLDERS)
                .and_then(reconstruct),
        ];
        options
            .into_iter()
            .flatten()
            .min_by_key(|task| has_failed(*task, load))
    }

    fn unit_size(&self) -> u64 {
        self.replicas
            .iter()
            .map(|it| it.used_bytes)
            .max()
            .unwrap_or(0)
    }

    fn unit_target(&self, load: Load<'_>) -> Option<DatanodeId> {
        let size = self.unit_size();
        let free = self.nodes.iter().filter(|node| {
            node.is_writable()
                && node.remaining > size
                && self.replicas.iter().all(|it| it.node != node.id)
        });
        let holders: Vec<_> = self.staying().map(|it| it.node).collect();
        self.choose_target(&holders, free, load)
    }

    /// Picks a unit of which another datanode has a safe copy, in the order of [`Self::delete`]. Of two with the same
    /// deletions, the one with fewer blocks may come from an old disk.
    fn delete_surplus_unit(&self) -> Option<ReplicationTask> {
        let (replication, safe) = (self.container.replication, self.distinct(self.safe()));
        if safe < replication.min_readable() {
            return None;
        }
        let is_replaced = |own: &Replica| match own.unit {
            Some(_) => self
                .safe()
                .any(|it| it.unit == own.unit && it.node != own.node && !it.is_unclosed()),
            None => safe == replication.nodes(),
        };
        let is_bad = |it: &Replica| !self.is_good(it) || self.is_condemned(it.node);
        let holders = self.safe_holders();
        let surplus = self
            .sources()
            .filter(|it| is_replaced(it) && (is_bad(it) || self.in_service(it.node)));
        let worst = surplus.min_by_key(|it| {
            let crowding = Reverse(self.placement().crowding(&holders, it.node));
            (
                !is_bad(it),
                it.delete_transaction,
                it.blocks,
                crowding,
                self.remaining(it.node),
                it.node,
            )
        })?;
        Some(ReplicationTask::Delete { node: worst.node })
    }

    /// Frees a target by deleting a unit that cannot be completed in place, while the others have one to spare. Without a
    /// spare, only a unit that no reconstruction can read is deleted, and only as the last resort.
    fn delete_unusable_unit(&self, is_last_resort: bool) -> Option<ReplicationTask> {
        let good = self.lasting().filter(|it| self.usable(it.node));
        let spare = self
            .distinct(good)
            .checked_sub(self.container.replication.min_readable())?;
        let unusable = self.sources().find(|it| {
            is_damaged(it)
                && (spare > 0 || (is_last_resort && !has_rows(it)))
                && (!has_rows(it) || it.unit.is_none() || self.is_condemned(it.node))
                && self.writable(it.node)
                && self.remaining(it.node) > self.unit_size()
        })?;
        Some(ReplicationTask::Delete {
            node: unusable.node,
        })
    }
}

fn has_failed(task: ReplicationTask, load: Load<'_>) -> bool {
    task.involved().any(|node| load(node) == FAILED)
}

#[cfg(test)]
mod tests;
