//! Keys that are open, and keys and directories that wait to be purged.

use ozone_proto::namespace::{DeletedRow, InodeRow, OpenKeyRow, Usage};
use ozone_tables::{self as tables, Table};
use serde_json::{Value, json};

use super::{Call, Result};
use crate::mirror::Total;

fn text(key: &[u8]) -> String {
    String::from_utf8_lossy(key).into_owned()
}

fn usage_of(inode: Option<&InodeRow>) -> Usage {
    inode.map(InodeRow::content_usage).unwrap_or_default()
}

fn entry(key: &[u8], path: &str, since_ms: i64, inode: Option<&InodeRow>) -> Value {
    let (usage, replication) = (
        usage_of(inode),
        inode
            .and_then(|inode| inode.replication)
            .unwrap_or_default(),
    );
    json!({
        "key": text(key),
        "path": path,
        "inStateSince": since_ms,
        "size": usage.size,
        "replicatedSize": usage.space,
        "replicationInfo": { "replicationType": replication.r#type().as_str_name(), "replicationFactor": replication.factor().as_str_name() },
    })
}

/// The fields that all listings have.
fn listing(last: Option<&[u8]>, sum: Usage) -> Value {
    json!({ "status": "OK", "lastKey": last.map(text).unwrap_or_default(), "replicatedDataSize": sum.space, "unreplicatedDataSize": sum.size })
}

fn summary(name: &str, sum: Usage) -> Value {
    json!({ name: sum.names, "totalReplicatedDataSize": sum.space, "totalUnreplicatedDataSize": sum.size })
}

pub(super) async fn open(call: Call) -> Result<Value> {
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
            view.scan::<OpenKeyRow>(tables::OPEN_KEY, prefix.as_bytes(), after.as_bytes(), limit)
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
    let mut reply = listing(rows.last().map(|(key, _)| &**key), sum);
    [reply["fso"], reply["nonFSO"]] = lists.map(Value::from);
    Ok(reply)
}

pub(super) async fn open_summary(call: Call) -> Result<Value> {
    Ok(summary(
        "totalOpenKeys",
        call.read(|view| view.total(Total::OpenKeys)).await?,
    ))
}

pub(super) async fn uploads_summary(call: Call) -> Result<Value> {
    let sum = call.read(|view| {
        Ok(Usage {
            names: view.total(Total::Uploads)?.names,
            ..view.total(Total::Parts)?
        })
    });
    Ok(summary("totalOpenMPUKeys", sum.await?))
}

/// A deleted inode has no name, so its path is its bucket, `#` and its id.
async fn deleted_rows(call: &Call, table: Table) -> Result<(Value, Vec<Value>)> {
    let (prefix, after, limit) = (
        call.text("startPrefix").to_owned(),
        call.text("prevKey").to_owned(),
        call.limit()?,
    );
    call.read(move |view| {
        let (rows, mut entries, mut sum) = (
            view.scan::<DeletedRow>(table, b"", after.as_bytes(), limit)?,
            Vec::new(),
            Usage::default(),
        );
        for (key, row) in &rows {
            let bucket = view
                .bucket_path(row.volume_id, row.bucket_id)?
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
        Ok((listing(rows.last().map(|(key, _)| &**key), sum), entries))
    })
    .await
}

pub(super) async fn deleted(call: Call) -> Result<Value> {
    let (mut reply, entries) = deleted_rows(&call, tables::DELETED).await?;
    reply["deletedKeyInfo"] = entries
        .into_iter()
        .map(|entry| json!({ "omKeyInfoList": [entry] }))
        .collect();
    Ok(reply)
}

pub(super) async fn deleted_summary(call: Call) -> Result<Value> {
    let sums = call
        .read(|view| view.totals(|bucket| Total::Deleted { bucket }))
        .await?;
    Ok(summary(
        "totalDeletedKeys",
        sums.into_iter().map(|(_, sum)| sum).sum(),
    ))
}

pub(super) async fn deleted_directories(call: Call) -> Result<Value> {
    let (mut reply, entries) = deleted_rows(&call, tables::DELETED_DIRECTORY).await?;
    reply["deletedDirInfo"] = entries.into();
    Ok(reply)
}

pub(super) async fn deleted_directories_summary(call: Call) -> Result<Value> {
    Ok(
        json!({ "totalDeletedDirectories": call.read(|view| view.total(Total::DeletedDirectories)).await?.names }),
    )
}
