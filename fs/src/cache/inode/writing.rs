//! Whether this mount has finished a file: it has changed the content, and no handle may write any more.
//!
//! The OM then announces the file in the journal of its bucket. It knows itself whether the content has changed, so a needless
//! report has no effect. After a lost one, it announces the file when the mount has released it.

use std::sync::Arc;

use super::Inode;

#[derive(Default)]
pub(crate) struct Writing {
    /// Number of handles that may write.
    handles: u32,
    stage: Stage,
    /// The user of the last change.
    user: Option<Arc<str>>,
}

#[derive(Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Reported,
    Changed,
    /// The OM has yet to learn of it.
    Finished,
}

impl Writing {
    fn is_due(&self) -> bool {
        self.stage == Stage::Changed && self.handles == 0
    }
}

impl Inode {
    fn with_writing<T: Default>(&self, action: impl FnOnce(&mut Writing) -> T) -> T {
        let data = self.data_if_any();
        data.map_or_else(T::default, |data| action(&mut data.writing.lock()))
    }

    pub(crate) fn add_writing_handle(&self) {
        self.data().writing.lock().handles += 1;
    }

    pub(crate) fn drop_writing_handle(&self) {
        self.with_writing(|it| it.handles -= 1);
    }

    /// Records that `user` creates the file or changes its content.
    pub(crate) fn note_edit(&self, user: Option<&Arc<str>>) {
        let mut writing = self.data().writing.lock();
        writing.stage = Stage::Changed;
        if user.is_some() {
            writing.user = user.cloned();
        }
    }

    /// Returns the user of the last change, or an empty text.
    pub(crate) fn writer_name(&self) -> String {
        self.with_writing(|it| it.user.as_deref().unwrap_or_default().to_owned())
    }

    /// Whether the file has changed, and no handle may write to it.
    pub(crate) fn awaits_finish(&self) -> bool {
        self.with_writing(|it| it.is_due())
    }

    /// Finishes the file if it [awaits that](Self::awaits_finish). All its changes must be queued or committed.
    pub(crate) fn finish(&self) -> bool {
        self.with_writing(|it| {
            let is_due = it.is_due();
            if is_due {
                it.stage = Stage::Finished;
            }
            is_due
        })
    }

    /// Whether the file is finished, and the OM has yet to learn of it.
    pub(crate) fn is_finished(&self) -> bool {
        self.with_writing(|it| it.stage == Stage::Finished)
    }

    /// Returns whether the file [is finished](Self::is_finished). The caller must then tell the OM.
    /// A file that is open for writing again waits for that close, because its next change could overtake the report.
    pub(crate) fn take_finished(&self) -> bool {
        self.with_writing(|it| {
            if it.stage != Stage::Finished {
                return false;
            }
            it.stage = match it.handles {
                0 => Stage::Reported,
                _ => Stage::Changed,
            };
            it.stage == Stage::Reported
        })
    }
}
