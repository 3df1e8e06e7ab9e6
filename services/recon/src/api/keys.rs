//! Keys that are open, and keys and directories that wait to be purged.

use ozone_kv::{EncodeKey, Keys, Table};
use ozone_model::{ContentUsage, Redundancy};
use ozone_om_schema::{self as tables, InodeKey, OpenKey};
use ozone_proto::namespace::{DeletedRow, InodeRow, Usage};

use super::replies::keys::{
    DeletedDirectories, DeletedDirectoriesSummary, DeletedKey, DeletedKeys, DeletedSummary,
    KeyPage, OpenKeys, OpenSummary, PendingKey, ReplicationInfo, TotalSizes, UploadsSummary,
};
use super::{Call, Result};
use crate::namespace_copy::Total;

fn text(key: &impl EncodeKey) -> String {
    String::from_utf8_lossy(&key.encoded()).into_owned()
}

fn usage_of(inode: Option<&InodeRow>) -> Usage {
    inode.map(InodeRow::content_usage).unwrap_or_default()
}

fn entry(key: &impl EncodeKey, path: &str, since_ms: i64, inode: Option<&InodeRow>) -> PendingKey {
    let (usage, replication) = (
        usage_of(inode),
        inode
            .and_then(|inode| inode.replication)
            .unwrap_or_default(),
    );
    PendingKey {
        key: text(key),
        path: path.to_owned(),
        in_state_since: since_ms,
        size: usage.size,
        replicated_size: usage.space,
        replication_info: ReplicationInfo {
            replication_type: replication.r#type().as_str_name(),
            replication_factor: Redundancy::of_row(Some(replication)).name(),
        },
    }
}

fn listing(last: Option<&impl EncodeKey>, sum: Usage) -> KeyPage {
    KeyPage {
        status: "OK",
        last_key: last.map(text).unwrap_or_default(),
        replicated_data_size: sum.space,
        unreplicated_data_size: sum.size,
    }
}

fn sizes(sum: Usage) -> TotalSizes {
    TotalSizes {
        total_replicated_data_size: sum.space,
        total_unreplicated_data_size: sum.size,
    }
}

pub(super) async fn open(call: Call) -> Result<OpenKeys> {
    let (prefix, after, limit) = (
        call.text("startPrefix").to_owned(),
        call.text("prevKey").to_owned(),
        call.limit()?,
    );
    let wanted = [
        call.parsed("includeFso", true)?,
        call.parsed("includeNonFso", true)?,
    ];
    let rows = call
        .read(move |view| {
            tables::OPEN_KEY.scan(
                view,
                &OpenKey::with_path(&prefix).after_cursor(after),
                limit,
            )
        })
        .await?;
    let (mut lists, mut sum) = ([Vec::new(), Vec::new()], Usage::default());
    for (key, row) in &rows {
        let layout = usize::from(row.dir.is_some_and(|dir| dir.is_object_store()));
        if wanted[layout] {
            sum += usage_of(row.inode.as_ref());
            lists[layout].push(entry(key, &row.key_name, row.opened_ms, row.inode.as_ref()));
        }
    }
    let page = listing(rows.last().map(|(key, _)| key), sum);
    let [fso, non_fso] = lists;
    Ok(OpenKeys { page, fso, non_fso })
}

pub(super) async fn open_summary(call: Call) -> Result<OpenSummary> {
    let sum = call.read(|view| view.total(Total::OpenKeys)).await?;
    Ok(OpenSummary {
        total_open_keys: sum.names,
        sizes: sizes(sum),
    })
}

pub(super) async fn uploads_summary(call: Call) -> Result<UploadsSummary> {
    let sum = call.read(|view| {
        Ok(Usage {
            names: view.total(Total::Uploads)?.names,
            ..view.total(Total::Parts)?
        })
    });
    let sum = sum.await?;
    Ok(UploadsSummary {
        total_open_mpu_keys: sum.names,
        sizes: sizes(sum),
    })
}

/// A deleted inode has no name, so its path is its bucket, `#` and its id.
async fn deleted_rows(
    call: &Call,
    table: Table<InodeKey, DeletedRow>,
) -> Result<(KeyPage, Vec<PendingKey>)> {
    let (prefix, after, limit) = (
        call.text("startPrefix").to_owned(),
        call.text("prevKey").to_owned(),
        call.limit()?,
    );
    call.read(move |view| {
        let (rows, mut entries, mut sum) = (
            table.scan(view, &Keys::all().after_cursor(after), limit)?,
            Vec::new(),
            Usage::default(),
        );
        for (key, row) in &rows {
            let bucket = view
                .bucket_path(key.volume, key.bucket)?
                .unwrap_or_default();
            let path = format!(
                "{bucket}/#{}",
                row.inode.as_ref().map_or(0, |inode| inode.object_id)
            );
            if path.starts_with(&prefix) {
                sum += usage_of(row.inode.as_ref());
                entries.push(entry(key, &path, row.deleted_ms, row.inode.as_ref()));
            }
        }
        Ok((listing(rows.last().map(|(key, _)| key), sum), entries))
    })
    .await
}

pub(super) async fn deleted(call: Call) -> Result<DeletedKeys> {
    let (page, entries) = deleted_rows(&call, tables::DELETED).await?;
    let versions = |entry| DeletedKey {
        om_key_info_list: [entry],
    };
    Ok(DeletedKeys {
        page,
        deleted_key_info: entries.into_iter().map(versions).collect(),
    })
}

pub(super) async fn deleted_summary(call: Call) -> Result<DeletedSummary> {
    let sums = call
        .read(|view| view.totals(|bucket| Total::Deleted { bucket }))
        .await?;
    let sum: Usage = sums.into_iter().map(|(_, sum)| sum).sum();
    Ok(DeletedSummary {
        total_deleted_keys: sum.names,
        sizes: sizes(sum),
    })
}

pub(super) async fn deleted_directories(call: Call) -> Result<DeletedDirectories> {
    let (page, entries) = deleted_rows(&call, tables::DELETED_DIRECTORY).await?;
    Ok(DeletedDirectories {
        page,
        deleted_dir_info: entries,
    })
}

pub(super) async fn deleted_directories_summary(call: Call) -> Result<DeletedDirectoriesSummary> {
    Ok(DeletedDirectoriesSummary {
        total_deleted_directories: call
            .read(|view| view.total(Total::DeletedDirectories))
            .await?
            .names,
    })
}
