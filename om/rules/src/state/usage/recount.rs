//! Recounts a bucket while it is in use.
//!
//! The leader compares each directory's counters with its entries in one view of the database, and proposes the
//! differences. A difference commutes with all later operations, so none has to wait.

use ozone_kv::Keys;
use ozone_model::{BucketQuota, ContentUsage};
use ozone_om_schema::{BucketIdKey, BucketKey, FileId, PartKey};
use ozone_proto::namespace::{BucketRow, Correction, DirRef, Usage};

use crate::error::Result;
use crate::state::namespace::{self, StoredInode, bucket_layout, links, unlink};
use crate::state::usage;
use crate::store::rows::Rows;
use crate::tables;

/// Rows read at a time.
const PAGE: usize = 256;

pub fn due_buckets(rows: &impl Rows) -> Result<Vec<DirRef>> {
    let mut due = Vec::new();
    tables::BUCKET.for_each(rows, Keys::all(), |_, bucket| {
        if bucket.is_recount_due() && !namespace::is_link(&bucket) {
            due.push(namespace::bucket_root(&bucket));
        }
        Ok(())
    })?;
    Ok(due)
}

/// Receives each correction, and `None` after each page of entries. An error ends the comparison.
type Report<'a> = &'a mut dyn FnMut(Option<Correction>) -> Result<()>;

/// Reports each directory of a bucket whose counters differ from the sum of its entries. Blocks.
pub fn compare(rows: &impl Rows, root: &DirRef, report: Report<'_>) -> Result<()> {
    let Some(bucket) = namespace::bucket_by_id(rows, root.volume(), root.bucket())? else {
        return Ok(());
    };
    for correction in usage::unlinked::compare(rows, root)? {
        report(Some(correction))?;
    }
    let mut check = |directory, stored: Usage| {
        let dir = DirRef {
            parent_id: directory,
            ..*root
        };
        let mut change = sum_of_entries(rows, &dir, report)? - stored;
        if directory == root.bucket_id {
            change = change.without_link_balance() + sum_of_versions(rows, root, report)?;
        }
        report((change != Usage::default()).then_some(Correction {
            directory,
            change: Some(change),
            unlinked: None,
        }))
    };
    tables::DIRECTORY_ID.for_each(rows, BucketIdKey::of(root).inodes(), |key, row| {
        check(key.object.0, row.usage.unwrap_or_default())
    })?;
    check(
        root.bucket_id,
        bucket.usage() - sum_of_parts(rows, &bucket)?,
    )
}

/// Returns the usage of the entries of `dir`, with the counters of its subdirectories as they are stored.
fn sum_of_entries(rows: &impl Rows, dir: &DirRef, report: Report<'_>) -> Result<Usage> {
    let (mut sum, mut after) = (Usage::default(), Vec::new());
    loop {
        let page = bucket_layout::of(dir).children(rows, dir, &after, PAGE)?;
        let is_last = page.len() < PAGE;
        for (name, found) in page {
            sum += of_entry(rows, dir, &name, &found)?;
            after = name;
        }
        if is_last {
            return Ok(sum);
        }
        report(None)?;
    }
}

fn of_entry(rows: &impl Rows, dir: &DirRef, name: &[u8], found: &StoredInode) -> Result<Usage> {
    let row = &found.row;
    if namespace::is_dir(row) {
        return Ok(usage::of_name(true) + usage::below(rows, dir, row.id())?);
    }
    if !unlink::is_shared(&found.slot) {
        return Ok(usage::of_name(false) + row.content_usage());
    }
    let file = FileId::of(dir, row);
    let mut sum = usage::of_name(false) + links::balance(file, 1);
    if links::first(rows, file)?.is_some_and(|first| first.0 == dir.parent() && first.1 == name) {
        sum += row.content_usage() - links::balance(file, row.nlink.into());
    }
    Ok(sum)
}

/// Returns the usage of noncurrent versions, delete markers and drafts.
fn sum_of_versions(rows: &impl Rows, root: &DirRef, report: Report<'_>) -> Result<Usage> {
    let mut sum = Usage::default();
    if root.is_object_store() {
        tables::DRAFT.for_each(
            rows,
            namespace::prefixes::drafts_in(root, b""),
            |_, draft| {
                sum += -draft.credit.unwrap_or_default();
                Ok(())
            },
        )?;
        tables::INODE.for_each(rows, BucketIdKey::of(root).inodes(), |_, row| {
            let credit = super::shared::credit(rows, FileId::of(root, &row))?;
            sum += usage::of_name(false) + row.content_usage() - credit;
            if sum.names % PAGE as i64 == 0 {
                report(None)?;
            }
            Ok(())
        })?;
    }
    Ok(sum)
}

fn sum_of_parts(rows: &impl Rows, bucket: &BucketRow) -> Result<Usage> {
    let mut sum = Usage::default();
    let uploads = BucketKey::of_row(bucket).uploads("");
    tables::MULTIPART_INFO.for_each(rows, uploads, |_, upload| {
        let parts = PartKey::of_upload(&upload.upload_id);
        tables::MULTIPART_PARTS.for_each(rows, parts, |_, part| {
            sum += usage::of_part(&part.inode.unwrap_or_default());
            Ok(())
        })
    })?;
    Ok(sum)
}
