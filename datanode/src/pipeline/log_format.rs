//! The startup check of the format version of pipeline logs.

use ozone_raft::{RaftError, check_log_format};

use super::{Pipelines, id_of};
use crate::error::OpResult;
use crate::volume::run_blocking;

impl Pipelines {
    /// Returns the error for the first open pipeline whose log has an unsupported format.
    ///
    /// Such a log must stop the datanode. If it were reported like a damaged log, SCM would close the pipeline on all
    /// members, and commits that exist only in their logs would never be applied.
    pub(crate) async fn find_unsupported_log(&self) -> OpResult<Option<RaftError>> {
        let (store, disk, logs) = (self.store.clone(), self.disk.clone(), self.logs.clone());
        run_blocking(move || {
            for info in store.open_pipelines()? {
                if let Err(error) = check_log_format(&*disk, &logs, id_of(&info)?) {
                    return Ok(Some(error));
                }
            }
            Ok(None)
        })
        .await
    }
}
