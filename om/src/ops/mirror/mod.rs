//! The verbs by which `ozone mirror` fills its target (docs/design/snapshots.md).

mod content;
mod locks;
mod objects;
mod receive;
mod tree;
mod update;
mod version_ids;

use ozone_proto::namespace::{BucketRow, InodeRow};
use ozone_proto::om::Status;

use crate::error::{OmError, Result, refuse};

/// Refuses a mirror that has missed an update of the bucket's state.
fn check_token(bucket: &BucketRow, token: u64) -> Result<()> {
    if bucket.mirror.as_ref().map_or(0, |it| it.token) == token {
        return Ok(());
    }
    let message = format!(
        "a failover or another `ozone mirror` has taken over {}/{}: see `ozone mirror status`",
        bucket.volume, bucket.name
    );
    Err(OmError::refused(Status::Fenced, message))
}

fn row_of(row: Option<&InodeRow>) -> Result<&InodeRow> {
    row.ok_or_else(|| refuse::invalid("an entry has no attributes"))
}
