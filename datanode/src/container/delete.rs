//! Block and container deletion: first the rows, then the files.
//!
//! A `delete_txns` row bridges the two steps, so a crash leaks no file. Block deletion and container deletion are
//! mutually exclusive: once a container is deleted, its paths and keys may belong to a new replica with the same id.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ozone_proto::hdds::datanode::Result as Code;
use parking_lot::MutexGuard;

use super::{Container, State};
use crate::error::{OpError, OpResult};
use crate::rows::Change;

/// Guard for a running export of a container to another datanode.
#[derive(Debug)]
pub struct ExportGuard(Arc<Container>);

impl Drop for ExportGuard {
    fn drop(&mut self) {
        let previous = self.0.exports.fetch_sub(1, Ordering::AcqRel);
        debug_assert!(previous > 0, "export count underflow");
    }
}

impl Container {
    /// Rejects block deletions until the guard is dropped. Otherwise the new replica could keep a deleted block,
    /// because SCM sends a deletion only to the datanodes that hold the container at that time.
    pub fn begin_export(self: &Arc<Self>) -> ExportGuard {
        let _removal_guard = self.removal_lock.lock();
        self.exports.fetch_add(1, Ordering::AcqRel);
        ExportGuard(self.clone())
    }

    /// Deletes blocks, committed or not, and returns the number of file bytes freed. Idempotent.
    pub fn delete_blocks(&self, transaction: i64, locals: &[i64]) -> OpResult<u64> {
        let _removal_guard = self.begin_removal()?;
        let trimmed = self.counters().trimmed;
        self.delete_rows(transaction, locals)?;
        let holes = trimmed - self.counters().trimmed;
        Ok(self
            .remove_files(transaction, locals)?
            .saturating_sub(holes))
    }

    /// Takes the removal lock. Fails if no data may be removed now.
    pub(super) fn begin_removal(&self) -> OpResult<MutexGuard<'_, ()>> {
        let guard = self.removal_lock.lock();
        self.volume.check_healthy()?;
        if self.exports.load(Ordering::Acquire) > 0 {
            let text = format!("container {} is being copied", self.id);
            return Err(OpError::new(Code::InvalidContainerState, text));
        }
        self.check_not_deleted()?;
        Ok(guard)
    }

    fn delete_rows(&self, transaction: i64, locals: &[i64]) -> OpResult<()> {
        let rows_guard = self.rows_lock.lock();
        let mut next = self.counters();
        let mut change = Change::new(self.id);
        let may_be_committed = self.state() <= State::QuasiClosed || self.unit().is_some();
        // A repeated id must not be subtracted from the counters twice.
        for &local in BTreeSet::from_iter(locals) {
            // Leave a tombstone: a lagging member may apply or merge a commit of the block after its deletion.
            if may_be_committed && !self.db().was_deleted(self.id, local)? {
                next.tombstones += 1;
                change.put_tombstone(local, transaction);
            }
            let Some(row) = self.db().block(self.id, local)? else {
                continue;
            };
            next.blocks = next.blocks.saturating_sub(1);
            next.bytes = next.bytes.saturating_sub(row.live_len());
            next.trimmed = next.trimmed.saturating_sub(row.trimmed);
            change.delete_block(local, &self.chunks(local)?);
            if self.unit().is_some() {
                change.delete_stripes(local);
            }
        }
        next.delete_tx = next.delete_tx.max(u64::try_from(transaction).unwrap_or(0));
        change.put_deletion(transaction, locals);
        change.counters(&next);
        self.db().write(change, true)?;
        *self.counters.lock() = next;
        drop(rows_guard);
        let (mut open, mut missing) = (self.open.lock(), self.missing.lock());
        let (mut damage, mut orphan_files) = (self.damage.lock(), self.orphan_files.lock());
        for local in locals {
            orphan_files.remove(local);
            open.remove(local);
            missing.remove(local);
            damage.remove(local);
        }
        Ok(())
    }

    fn remove_files(&self, transaction: i64, locals: &[i64]) -> OpResult<u64> {
        let mut freed = 0;
        for &local in locals {
            assert!(
                self.block(local)?.is_none(),
                "block {}/{local} is committed, and must keep its file",
                self.id
            );
            let removed = self.layout.remove_block(local);
            self.read_cache.close(local);
            freed += removed.map_err(|error| self.io_failed("remove block from", &error))?;
        }
        self.layout
            .sync_dir()
            .map_err(|error| self.sync_failed(&error))?;
        let mut change = Change::new(self.id);
        change.delete_deletion(transaction);
        self.db().write(change, false)?;
        Ok(freed)
    }

    /// Finishes deletions that a crash interrupted.
    pub(super) fn finish_deletions(&self) -> OpResult<()> {
        for (transaction, locals) in self.db().deletions(self.id)? {
            let mut gone = Vec::with_capacity(locals.len());
            for local in locals {
                // A block that was rewritten after its deletion keeps its file.
                if self.block(local)?.is_none() {
                    gone.push(local);
                }
            }
            self.remove_files(transaction, &gone)?;
        }
        Ok(())
    }

    /// Removes the container and its contents. A non-empty container requires `force`.
    pub(super) fn destroy(&self, force: bool) -> OpResult<()> {
        let _removal_guard = self.removal_lock.lock();
        self.mark_deleted(force)?;
        self.open.lock().clear();
        self.erase()
    }

    /// Marks the container as deleted, which stops all further row changes and file creation.
    fn mark_deleted(&self, force: bool) -> OpResult<()> {
        let _rows_guard = self.rows_lock.lock();
        // An earlier removal failed partway; let the caller retry it.
        if self.state() == State::Deleted {
            return Ok(());
        }
        let (blocks, files) = (self.counters().blocks, self.orphan_files.lock().len());
        if !force && (blocks > 0 || files > 0) {
            let text = format!(
                "container {} has {blocks} blocks and {files} block files without metadata",
                self.id
            );
            return Err(OpError::new(Code::DeleteOnNonEmptyContainer, text));
        }
        self.advance_state(State::Deleted)
    }

    /// Removes rows and files of a container that is marked as deleted.
    pub(super) fn erase(&self) -> OpResult<()> {
        // A partially created container has no descriptor to mark, and is loaded as unhealthy.
        assert!(
            self.state() >= State::Unhealthy,
            "container {} is in service, and must not be erased",
            self.id
        );
        let mut change = Change::new(self.id);
        change.delete_all();
        self.db().write(change, true)?;
        let disk = self.volume.disk();
        let trash = self.volume.layout().outgoing(self.id);
        let moved = match trash.parent() {
            Some(parent) => disk.create_dir_all(parent),
            None => Ok(()),
        };
        let removed = moved
            .and_then(|()| disk.remove_dir_all(&trash))
            .and_then(|()| match disk.exists(&self.dir)? {
                true => disk.rename(&self.dir, &trash),
                false => Ok(()),
            })
            .and_then(|()| disk.remove_dir_all(&trash));
        removed.map_err(|error| self.io_failed("remove", &error))?;
        let mut parents = trash.parent().into_iter().chain(self.dir.parent());
        parents
            .try_for_each(|parent| disk.sync_dir(parent))
            .map_err(|error| self.sync_failed(&error))?;
        *self.occupant.lock() = None;
        Ok(())
    }
}
