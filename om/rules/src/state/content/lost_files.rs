//! The unreadable files that `ozone admin fsck` has found.

use ozone_common::ids::BlockId;
use ozone_om_schema::LostFilesKey;
use ozone_proto::fsck::LostFile;

use crate::error::Result;
use crate::state::content::block_refs;
use crate::store::rows::Rows;
use crate::tables;

/// Returns the recorded files, except those whose lost block no file or snapshot needs any more.
pub fn list(rows: &impl Rows) -> Result<Vec<LostFile>> {
    let row = tables::LOST_FILES.get(rows, &LostFilesKey)?;
    let mut files = Vec::new();
    for file in row.unwrap_or_default().files {
        let block = file.block.map(|it| BlockId::new(it.container, it.local));
        if block.map_or(Ok(true), |it| block_refs::is_referenced(rows, it))? {
            files.push(file);
        }
    }
    Ok(files)
}
