//! Compact queues files for immediate compaction. GetGarbage shows its progress.

use ozone_proto::namespace::{
    CompactRequest, CompactResponse, GetGarbageRequest, GetGarbageResponse, InodeKind, Urgency,
};
use ozone_tables::FileId;

use crate::access::rights::Access;
use crate::error::{Result, refuse};
use crate::ops::operation::{Operation, ReadOperation, RowBound, Space, Visitor, WriteOperation};
use crate::state::apply::Apply;
use crate::state::content::{block_usage, fragmented_files};
use crate::state::namespace::{self, key_path, locations};
use crate::state::target::Target;
use crate::store::rows::Rows;

/// Maximum number of keys in one request.
const MAX_KEYS: usize = 1000;

impl Operation for CompactRequest {
    type Reply = CompactResponse;

    fn access(&self) -> Access<'_> {
        Access::Admin
    }

    fn targets(&self, visit: Visitor<'_>) {
        visit(Target::BucketMetadata(&self.volume, &self.bucket));
    }

    fn row_bound(&self) -> RowBound {
        RowBound::Limited
    }
}

impl WriteOperation for CompactRequest {
    fn space(&self) -> Space {
        Space::Frees
    }

    fn validate(&self) -> Result<()> {
        if self.keys.len() > MAX_KEYS {
            return Err(refuse::invalid(format!(
                "{} keys in one request: the limit is {MAX_KEYS}",
                self.keys.len()
            )));
        }
        Ok(())
    }

    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let root = namespace::root_of(apply, &self.volume, &self.bucket)?;
        let mut files = 0;
        for key in &self.keys {
            match key_path::resolve(apply, &root, key) {
                Ok(Some((dir, name, found))) if namespace::kind(&found.row) == InodeKind::File => {
                    // The backfill may not have reached the key.
                    locations::set_key(apply, &found.row, &dir, name);
                    fragmented_files::add(
                        apply,
                        FileId::of(&root, &found.row),
                        0..found.row.size,
                        Urgency::Requested,
                    )?;
                    files += 1;
                }
                Err(fault) if !fault.is_refusal() => return Err(fault),
                _ => {}
            }
        }
        Ok(CompactResponse { files })
    }
}

impl Operation for GetGarbageRequest {
    type Reply = GetGarbageResponse;

    fn access(&self) -> Access<'_> {
        Access::Admin
    }

    fn targets(&self, _visit: Visitor<'_>) {}

    fn row_bound(&self) -> RowBound {
        RowBound::Few
    }
}

impl ReadOperation for GetGarbageRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        Ok(GetGarbageResponse {
            totals: Some(block_usage::totals(rows)?),
        })
    }
}
