//! CommitKey from the first hsync on. That one publishes the file; later ones find it by its id, under any name.

use ozone_kv::EncodeKey;
use ozone_proto::namespace::{Extent, WriteLeaseRow};
use ozone_proto::om::{CommitKeyRequest, CommitKeyResponse, KeyArgs};

use super::commit::{check_size, content, publish};
use crate::error::{Result, refuse};
use crate::state::apply::Apply;
use crate::state::content::extents;
use crate::state::content::write_lease::WriteLease;
use crate::state::namespace::{ROW_VERSION, bucket_layout};
use crate::state::open_keys::OpenedKey;
use crate::tables;

/// Publishes the file, and gives its open key the write lease.
pub(super) fn begin(
    args: &KeyArgs,
    mut opened: OpenedKey,
    apply: &mut Apply<'_>,
) -> Result<CommitKeyResponse> {
    bucket_layout::of(&opened.root).check_filesystem()?;
    let mut content = content(args, &opened, apply)?;
    let tail = cut_to_synced(&mut content, args.data_size());
    opened.row.inode.get_or_insert_default().hsync_client = opened.row.client_id;
    apply.put(tables::OPEN_KEY, &opened.key, &opened.row);
    publish(args, &opened, content, apply)?;
    let row = WriteLeaseRow {
        version: ROW_VERSION,
        volume_id: opened.root.volume_id,
        open_key: opened.key.encode().into(),
        tail,
        renewed_ms: apply.time_ms(),
        grown_ms: apply.time_ms(),
        fenced: false,
    };
    WriteLease {
        file: opened.file(),
        row,
    }
    .store(apply);
    Ok(CommitKeyResponse {
        leased_bucket: Some(opened.root.bucket_id),
    })
}

/// Applies the first hsync in a further block, or the close.
pub(super) fn proceed(
    request: &CommitKeyRequest,
    opened: &OpenedKey,
    mut lease: WriteLease,
    apply: &mut Apply<'_>,
) -> Result<()> {
    if request.abandon() {
        // The leader completes the recovery, which keeps all hsynced bytes.
        lease.row.fenced = true;
        lease.store(apply);
        return Ok(());
    }
    let args = &request.key_args;
    lease.check_held(apply, &args.key_name)?;
    let mut content = content(args, opened, apply)?;
    let known = lease.row.tail.clone().unwrap_or_default();
    let (tail, covers_known) = if request.hsync() {
        let tail = cut_to_synced(&mut content, args.data_size());
        let start = tail.as_ref().map_or(0, |it| it.file_offset);
        (tail, start >= known.file_offset)
    } else {
        check_size(args, &content)?;
        (
            content.last().cloned(),
            args.data_size() >= extents::end(&known),
        )
    };
    if !covers_known {
        return Err(refuse::invalid(format!(
            "{} cannot shrink after hsync",
            args.key_name
        )));
    }
    // The bytes of the known tail belong to the file whether or not this command applies.
    apply.usage.is_exempt = lease.has_tail(tail.as_ref());
    lease.extend(apply, extents::slice(&content, known.file_offset, u64::MAX))?;
    if request.hsync() {
        (lease.row.tail, lease.row.renewed_ms) = (tail, apply.time_ms());
        lease.store(apply);
        return Ok(());
    }
    lease.end(apply)?;
    opened.remove(apply, &content)
}

/// Shortens the last block to the file size `synced`, and returns it. Other threads of the writer may have buffered
/// more. All earlier blocks are committed.
fn cut_to_synced(content: &mut Vec<Extent>, synced: u64) -> Option<Extent> {
    let mut tail = content.pop()?;
    tail.length = tail.length.min(synced.saturating_sub(tail.file_offset));
    content.extend((tail.length > 0).then(|| tail.clone()));
    Some(tail)
}
