//! RecordLostFiles: stores the unreadable files that `ozone admin fsck` has found, for the doctor. Idempotent.

use ozone_om_schema::LostFilesKey;
use ozone_proto::fsck::{
    LostFile, LostFilesRow, MAX_LOST_FILES, MAX_LOST_PATH, RecordLostFilesRequest,
    RecordLostFilesResponse,
};

use crate::access::rights::Access;
use crate::error::{Result, refuse};
use crate::ops::operation::{Operation, Plan, RowBound, Space, Targets, Verb, WriteOperation};
use crate::state::apply::Apply;
use crate::state::content::lost_files;
use crate::tables;

/// The named entries, and one for the rest of each depth of check.
const MAX_ENTRIES: usize = MAX_LOST_FILES + 2;

impl Operation for RecordLostFilesRequest {
    type Reply = RecordLostFilesResponse;
    const VERB: Verb = Verb::write(Access::Admin, RowBound::Limited, Space::ByMessage);

    fn targets(&self, _targets: &mut Targets<'_>) {}

    fn plan(&self) -> Plan {
        Plan {
            space: Space::takes_if(!self.found.is_empty()),
            ..Self::VERB.plan()
        }
    }
}

impl WriteOperation for RecordLostFilesRequest {
    fn validate(&self) -> Result<()> {
        let is_long = |it: &LostFile| it.path.chars().count() > MAX_LOST_PATH;
        for files in [&self.checked, &self.found] {
            if files.len() > MAX_ENTRIES || files.iter().any(is_long) {
                return Err(refuse::invalid(format!(
                    "a list of lost files exceeds {MAX_ENTRIES} paths of {MAX_LOST_PATH} characters"
                )));
            }
        }
        Ok(())
    }

    fn apply(&self, ctx: &mut Apply<'_>) -> Result<Self::Reply> {
        let mut files = lost_files::list(ctx)?;
        files.retain(|it| !self.checked.contains(it));
        for found in &self.found {
            let entry = if files.len() < MAX_LOST_FILES || files.contains(found) {
                found.clone()
            } else {
                LostFile {
                    deep: found.deep,
                    ..LostFile::default()
                }
            };
            if !files.contains(&entry) {
                files.push(entry);
            }
        }
        ctx.put(tables::LOST_FILES, &LostFilesKey, &LostFilesRow { files });
        Ok(RecordLostFilesResponse {})
    }
}
