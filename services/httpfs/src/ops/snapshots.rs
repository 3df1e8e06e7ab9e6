//! The snapshots of buckets.

use futures::stream::{self, TryStreamExt};
use ozone_client::ofs::{FileStatus, Level, OfsPath, SNAPSHOTS};
use ozone_client::wire::om::DiffReportEntryProto;
use serde_json::{Value, json};

use super::names::pages;
use crate::call::Call;
use crate::error::{Exception, Result};
use crate::reply::{self, Reply};

fn bucket(call: &Call) -> Result<&OfsPath> {
    let path = Some(&call.path).filter(|path| path.level() == Level::Bucket);
    path.ok_or_else(|| Exception::Io.with("Snapshots are taken of buckets"))
}

/// Every bucket allows snapshots already.
pub(super) async fn allow(call: Call) -> Result<Reply> {
    call.ofs.status(bucket(&call)?).await?;
    Ok(reply::empty())
}

pub(super) async fn create(call: Call) -> Result<Reply> {
    let name = call.query.get("snapshotname").unwrap_or_default();
    Ok(reply::path(
        call.ofs.create_snapshot(&call.path, name).await?,
    ))
}

pub(super) async fn rename(call: Call) -> Result<Reply> {
    let from = call.query.required("oldsnapshotname")?;
    let to = call.query.required("snapshotname")?;
    call.ofs.rename_snapshot(&call.path, from, to).await?;
    Ok(reply::empty())
}

pub(super) async fn delete(call: Call) -> Result<Reply> {
    call.ofs
        .delete_snapshot(&call.path, call.query.required("snapshotname")?)
        .await?;
    Ok(reply::empty())
}

pub(super) async fn list(call: Call) -> Result<Reply> {
    let dir = bucket(&call)?.child(SNAPSHOTS);
    let listing = call.ofs.list(&dir).await?;
    let describe = move |page: Vec<FileStatus>| {
        page.iter()
            .map(|root| snapshot_status(&dir, root))
            .collect::<Vec<_>>()
    };
    reply::paged(
        json!({ "SnapshotList": [] }),
        pages(listing, call.ticket.clone()).map_ok(describe),
        call.memory(),
    )
    .await
}

fn snapshot_status(dir: &OfsPath, root: &FileStatus) -> Value {
    json!({
        "snapshotID": root.inode.as_ref().map(|inode| inode.snapshot),
        "deletionStatus": "ACTIVE",
        "fullPath": dir.child(&root.name).to_string(),
        "dirStatus": reply::file_status(root, &root.name),
    })
}

/// Returns the names of a diff. That of the live tree is empty.
fn compared(call: &Call) -> [&str; 2] {
    ["oldsnapshotname", "snapshotname"].map(|name| call.query.get(name).unwrap_or_default())
}

pub(super) async fn diff(call: Call) -> Result<Reply> {
    let ([from, to], memory) = (compared(&call), call.memory());
    let frame = json!({ "SnapshotDiffReport": {
        "snapshotRoot": call.path.to_string(),
        "fromSnapshot": from,
        "toSnapshot": to,
        "diffList": [],
    } });
    reply::paged(
        frame,
        stream::try_unfold((call, Some(String::new())), diff_page),
        memory,
    )
    .await
}

/// A request for a diff, and the token of its next page.
type DiffCursor = (Call, Option<String>);

async fn diff_page((call, token): DiffCursor) -> Result<Option<(Vec<Value>, DiffCursor)>> {
    let Some(token) = token else { return Ok(None) };
    let [from, to] = compared(&call);
    let report = call.ofs.snapshot_diff(&call.path, from, to, token).await?;
    let next = report.token.filter(|token| !token.is_empty());
    Ok(Some((
        report.diff_list.iter().map(diff_entry).collect(),
        (call, next),
    )))
}

fn diff_entry(entry: &DiffReportEntryProto) -> Value {
    let mut value = json!({ "type": entry.diff_type().as_str_name(), "sourcePath": entry.source_path().trim_start_matches("./") });
    if let Some(target) = &entry.target_path {
        value["targetPath"] = target.trim_start_matches("./").into();
    }
    value
}
