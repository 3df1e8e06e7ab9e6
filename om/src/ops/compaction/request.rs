//! Compact queues files for immediate compaction. GetGarbage shows its progress.

use ozone_om_schema::FileId;
use ozone_proto::namespace::{
    CompactRequest, CompactResponse, GetGarbageRequest, GetGarbageResponse, InodeKind, Urgency,
};

use crate::access::rights::Access;
use crate::error::{Result, refuse};
use crate::ops::operation::{
    Operation, ReadOperation, RowBound, Space, Targets, Verb, WriteOperation,
};
use crate::state::apply::Apply;
use crate::state::content::{block_usage, fragmented_files};
use crate::state::namespace::{self, key_path, locations};
use crate::state::target::Target;
use crate::store::rows::Rows;

/// Maximum number of keys in one request.
const MAX_KEYS: usize = 1000;

impl Operation for CompactRequest {
    type Reply = CompactResponse;
    const VERB: Verb = Verb::write(Access::Admin, RowBound::Limited, Space::Frees);

    fn targets(&self, targets: &mut Targets<'_>) {
        targets.add(Target::BucketMetadata(&self.volume, &self.bucket));
    }
}

impl WriteOperation for CompactRequest {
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
                    locations::set_key(apply, &found.row, &dir, &name);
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
    const VERB: Verb = Verb::read(Access::Admin, RowBound::Few);

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl ReadOperation for GetGarbageRequest {
    fn read(&self, rows: &impl Rows) -> Result<Self::Reply> {
        Ok(GetGarbageResponse {
            totals: Some(block_usage::totals(rows)?),
        })
    }
}
