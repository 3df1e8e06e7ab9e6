//! The replacement of a replica by its copy on another volume. A crash in between leaves a duplicate. All methods block.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ozone_proto::hdds::datanode::Result as Code;

use super::{ContainerSet, ImportGuard};
use crate::container::{Container, ExportGuard};
use crate::error::{OpError, OpResult};

/// A running move. It defers block deletions, and keeps imports away from the paths of both replicas.
pub(crate) struct VolumeMove {
    original: Arc<Container>,
    reservation: ImportGuard,
    _export: ExportGuard,
}

impl ContainerSet {
    pub(crate) fn begin_move(self: &Arc<Self>, id: i64) -> OpResult<VolumeMove> {
        self.id_locks.run(id, || {
            let original = self.get(id)?;
            if self.duplicates.lock().contains_key(&id) || !self.importing.lock().insert(id) {
                let text =
                    format!("container {id} is on two disks until the scanner has verified it");
                return Err(OpError::new(Code::ContainerExists, text));
            }
            Ok(VolumeMove {
                reservation: ImportGuard {
                    set: self.clone(),
                    id,
                },
                _export: original.begin_export(),
                original,
            })
        })
    }
}

impl VolumeMove {
    pub(crate) fn original(&self) -> &Arc<Container> {
        &self.original
    }

    /// Takes `copy` into service. Erases it and fails if the original has changed or gone meanwhile.
    pub(crate) fn switch_to(&self, copy: Container) -> OpResult<()> {
        let (set, original, id) = (&self.reservation.set, &self.original, copy.id);
        let content = |it: &Container| {
            let report = it.report();
            (
                it.state(),
                report.state,
                report.bcsid,
                report.block_count,
                report.used_bytes,
            )
        };
        set.id_locks.run(id, || {
            let _rows_guard = original.rows_lock.lock();
            let is_current = set.find(id).is_some_and(|it| Arc::ptr_eq(&it, original));
            if !is_current || content(original) != content(&copy) || copy.check_readable().is_err()
            {
                copy.destroy(true)?;
                let text = format!("container {id} has changed during its move");
                return Err(OpError::new(Code::InvalidContainerState, text));
            }
            // Never decremented. A DeleteBlocks command may have looked up the original just before the switch. Marking
            // the original as exporting defers the command, so SCM resends it and it reaches the copy.
            original.exports.fetch_add(1, Ordering::AcqRel);
            set.all.insert(id, Arc::new(copy));
            set.mark_changed(id);
            Ok(())
        })
    }

    /// Whether a request may still read the original. Does not block.
    pub(crate) fn is_original_in_use(&self) -> bool {
        // This value and its export guard hold one reference each.
        Arc::strong_count(&self.original) > 2
    }

    /// Ends a move after [`Self::switch_to`].
    pub(crate) fn erase_original(self) -> OpResult<()> {
        let id = self.original.id;
        let serving = self.reservation.set.find(id);
        assert!(
            serving.is_none_or(|it| !Arc::ptr_eq(&it, &self.original)),
            "no copy has replaced container {id}"
        );
        self.original.destroy(true)
    }
}
