//! RewriteExtents: redirects the extents of files and snapshots to the copy that a datanode has made of them.
//!
//! Each range names its old source, so bytes that were overwritten in the meantime are not affected. Clients see no
//! change: times, `update_id` and `data_version` stay the same.

use std::collections::BTreeSet;

use ozone_common::ids::BlockId;
use ozone_model::Redundancy;
use ozone_om_schema::FileId;
use ozone_proto::ids::{BucketId, ObjectId};
use ozone_proto::namespace::{MovedRange, RewriteExtentsRequest, RewriteExtentsResponse};

use crate::access::rights::Access;
use crate::error::{Result, refuse};
use crate::ops::compaction::settle::adopt_if_sealed;
use crate::ops::operation::{Operation, RowBound, Space, Targets, Verb, WriteOperation};
use crate::state::apply::Apply;
use crate::state::content::{block_refs, block_usage, conversion, move_log, relocation};
use crate::state::namespace::locations;
use crate::state::{limits, redundancy};

impl Operation for RewriteExtentsRequest {
    type Reply = RewriteExtentsResponse;
    const VERB: Verb = Verb::write(Access::Internal, RowBound::Limited, Space::Frees);

    fn targets(&self, _targets: &mut Targets<'_>) {}
}

impl WriteOperation for RewriteExtentsRequest {
    fn apply(&self, apply: &mut Apply<'_>) -> Result<Self::Reply> {
        let target = self.block.unwrap_or_default();
        let block = BlockId::new(target.container, target.local);
        if !block_refs::is_open_for(apply, self.session, block)? {
            return Err(refuse::block(&target));
        }
        limits::check_block_range(0, self.length)?;
        for range in &self.ranges {
            limits::check_file_range(range.file_offset, range.length)?;
            limits::check_block_range(range.old_offset.max(range.new_offset), range.length)?;
        }
        block_usage::fill(apply, block, self.length)?;
        if self.shared {
            block_usage::share(apply, block)?;
        }
        let source_of = |range: &MovedRange| BlockId::new(range.container, range.local);
        for source in self.ranges.iter().map(source_of).collect::<BTreeSet<_>>() {
            adopt_if_sealed(apply, source)?;
            block_usage::mark_moved(apply, source)?;
        }
        let is_single =
            redundancy::named(conversion::stored_as(apply, block)?) == Some(Redundancy::ONE);
        move_log::queue(apply, self, is_single);
        let file_of =
            |range: &MovedRange| FileId::new(BucketId(range.bucket_id), ObjectId(range.object_id));
        for ranges in self.ranges.chunk_by(|a, b| file_of(a) == file_of(b)) {
            let file = file_of(&ranges[0]);
            let mut live = locations::find_file(apply, file)?;
            // The bucket may have changed again during the copy.
            if let Some(found) = &live
                && (is_single || self.read_at == conversion::DESPITE_SNAPSHOTS)
                && conversion::wanted(apply, file.bucket, block, found.row.replication)?.is_some()
            {
                live = None;
            }
            relocation::move_file(apply, file, live, &target, ranges)?;
        }
        // A block that a clone shares must not displace the clone's own partial stripe.
        let owner = BucketId(self.owner);
        let exists = locations::get(apply, owner.root(), BucketId::NONE)?.is_some();
        if exists && block_refs::is_referenced(apply, block)? {
            conversion::note_partial_stripe(apply, owner, &target)?;
        }
        Ok(RewriteExtentsResponse {})
    }
}
