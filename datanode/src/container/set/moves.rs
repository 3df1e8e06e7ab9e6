//! The replacement of a replica by its copy on another volume. A crash in between leaves a duplicate. All methods block.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ozone_proto::hdds::datanode::Result as Code;

use super::{ContainerSet, ImportGuard};
use crate::container::{Container, ExportGuard};
use crate::error::{OpError, OpResult};
use crate::volume::Volume;

/// A running move. It defers block deletions, and keeps imports away from the paths of both replicas.
pub(crate) struct VolumeMove {
    original: Arc<Container>,
    reservation: ImportGuard,
    _export: ExportGuard,
}

impl ContainerSet {
    /// Begins to move a replica, which may be a duplicate. Fails if `target` has a replica of the same container.
    pub(crate) fn begin_move(
        self: &Arc<Self>,
        original: Arc<Container>,
        target: &Volume,
    ) -> OpResult<VolumeMove> {
        let id = original.id;
        self.id_locks.run(id, || {
            if self.replica_on(id, target).is_some() || !self.importing.lock().insert(id) {
                let target = target.dir().display();
                let text = format!("container {id} is already on {target}, or is being imported");
                return Err(OpError::new(Code::ContainerExists, text));
            }
            Ok(VolumeMove {
                reservation: ImportGuard {
                    set: self.clone(),
                    id,
                    unerased: Vec::new(),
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

    /// Puts `copy` in the place of the original. Erases it and fails if the original has changed or gone meanwhile.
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
            let current = set.replica_on(id, &original.volume);
            let is_current = current.is_some_and(|it| Arc::ptr_eq(&it, original));
            let copy = Arc::new(copy);
            if !is_current || content(original) != content(&copy) || copy.check_readable().is_err()
            {
                set.discard(copy)?;
                let text = format!("container {id} has changed during its move");
                return Err(OpError::new(Code::InvalidContainerState, text));
            }
            // Never decremented. A DeleteBlocks command may have looked up the original just before the switch. Marking
            // the original as exporting defers the command, so SCM resends it and it reaches the copy.
            original.exports.fetch_add(1, Ordering::AcqRel);
            if set.is_in_service(original) {
                set.all.insert(id, copy);
                set.mark_changed(id);
            } else {
                set.remove_duplicate(original);
                set.add_duplicate(copy);
            }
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
        let (set, id) = (&self.reservation.set, self.original.id);
        assert!(
            !set.is_in_service(&self.original),
            "no copy has replaced container {id}"
        );
        set.discard(self.original.clone())
    }
}
