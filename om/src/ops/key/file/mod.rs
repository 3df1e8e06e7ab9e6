//! The writes of a Hadoop client, which has no session. Its open key holds its blocks (docs/design/data-path.md).

mod allocate;
pub(crate) mod commit;
pub(super) mod create;
mod hsync;

use ozone_common::ids::BlockId;
use ozone_model::ContentUsage;
use ozone_model::{DiskClass, StoragePolicy};
use ozone_proto::namespace::{Amount, DirRef};
use ozone_proto::om::KeyLocation;

use crate::error::{Result, refuse};
use crate::state::apply::Apply;
use crate::state::namespace;
use crate::state::open_keys::OpenedKey;
use crate::state::usage::limits as quotas;

/// Returns the id of the block that the leader has added to a request.
pub(crate) fn allocated(location: Option<&KeyLocation>) -> Result<(BlockId, DiskClass)> {
    let location = location.ok_or_else(refuse::not_applicable)?;
    let id = &location.block_id.container_block_id;
    let class = location
        .pipeline
        .as_ref()
        .map(|it| StoragePolicy::of_pipeline(it).class);
    Ok((
        BlockId::new(id.container_id.cast_unsigned(), id.local_id.cast_unsigned()),
        class.unwrap_or_default(),
    ))
}

/// Stops a writer early whose file in `dir` cannot fit with `space` bytes. Only the commit charges the quotas.
fn check_quotas(apply: &Apply<'_>, opened: &OpenedKey, dir: &DirRef, space: u64) -> Result<()> {
    let limits = quotas::above(apply, dir)?;
    let fits = |growth| {
        limits
            .iter()
            .all(|(quota, used, _)| quota.free(used.amount()).covers(growth))
    };
    if fits(Amount { space, names: 1 }) {
        return Ok(());
    }
    if let Some(old) = namespace::child(apply, dir, &opened.row.name)? {
        let space = space.saturating_sub(old.row.content_usage().amount().space);
        if fits(Amount { space, names: 0 }) {
            return Ok(());
        }
    }
    Err(quotas::exceeded(format!(
        "{} exceeds the quota of its bucket or of a directory: delete files, or raise the quota",
        opened.row.key_name
    )))
}
