//! Jobs that make a live tree equal to a snapshot.

pub use crate::generated::ozone::restore::*;
use crate::namespace::DirRef;

impl RestoreJob {
    /// Whether the job has not ended yet.
    pub fn is_running(&self) -> bool {
        self.state() == RestoreState::Running
    }

    /// Returns the root of the snapshot.
    pub fn source_root(&self) -> DirRef {
        self.source.unwrap_or_default()
    }

    /// Returns the root of the bucket that the job changes.
    pub fn target_root(&self) -> DirRef {
        self.target.unwrap_or_default()
    }

    /// Whether the snapshot is one of the bucket that the job changes.
    pub fn is_in_place(&self) -> bool {
        self.source_root().bucket_id == self.target_root().bucket_id
    }

    /// Returns the phase of the next command.
    pub fn phase(&self) -> RestorePhase {
        self.cursor
            .as_ref()
            .map_or(RestorePhase::Move, RestoreCursor::phase)
    }
}

impl RestoreCursor {
    /// Returns the beginning of a phase.
    pub fn at(phase: RestorePhase) -> Self {
        Self {
            phase: phase.into(),
            ..Self::default()
        }
    }
}

impl RestoreStep {
    /// Whether the step creates a directory with a quota.
    pub fn sets_quota(&self) -> bool {
        matches!(&self.action, Some(restore_step::Action::Copy(copy)) if copy.quota.is_some())
    }
}
