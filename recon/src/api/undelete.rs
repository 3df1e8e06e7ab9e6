//! The deleted and replaced files that a bucket keeps, for the console. The OM checks the visitor's rights on each.

use std::collections::BTreeMap;

use axum::body::Bytes;
use ozone_client::Objects;
use ozone_client::objects::{DeletedFilter, KeyName};
use ozone_proto::undelete::{DeletedEntry, Progress};

use super::browse::directory_prefix;
use super::replies::undelete::{Deleted, DeletedEntries, Undeleted};
use super::{ApiError, Call, PAGE, Result, key_name};

/// Most entries that one listing sums up.
const MAX_SUMMED: usize = 50_000;

pub(super) async fn list(call: Call) -> Result<DeletedEntries> {
    let (client, name) = (call.client().await?, key_name(call.text("path")));
    let key = &directory_prefix(name.key);
    let prefix = call.text("prefix");
    let (mut directories, mut files) = (BTreeMap::<String, Deleted>::new(), Vec::new());
    let (mut after, mut summed) = (Bytes::new(), 0);
    loop {
        let page = client
            .objects()
            .list_deleted(KeyName { key, ..name }, after)
            .await?;
        for entry in page.entries.iter().filter(|it| !it.is_back) {
            let path = String::from_utf8_lossy(&entry.path);
            let Some(rest) = path
                .strip_prefix(key)
                .filter(|it| !it.is_empty() && it.starts_with(prefix))
            else {
                continue;
            };
            let (first, below) = rest.split_once('/').unzip();
            if below.is_none() && !entry.is_directory {
                files.push(of_file(rest, entry));
                continue;
            }
            let name = first.unwrap_or(rest).to_owned();
            let sum = directories.entry(name.clone()).or_default();
            (sum.name, sum.size) = (name, sum.size.saturating_add(entry.size));
            if entry.deleted_ms >= sum.time {
                (sum.time, sum.user) = (entry.deleted_ms, entry.user.clone());
            }
        }
        (after, summed) = (page.next, summed + page.entries.len());
        if after.is_empty() || summed >= MAX_SUMMED || directories.len() + files.len() >= PAGE {
            return Ok(DeletedEntries {
                entries: directories.into_values().chain(files).collect(),
                is_complete: after.is_empty(),
            });
        }
    }
}

fn of_file(name: &str, entry: &DeletedEntry) -> Deleted {
    Deleted {
        name: name.to_owned(),
        id: Some(entry.id.to_string()),
        is_replaced: entry.is_replaced,
        size: entry.size,
        time: entry.deleted_ms,
        user: entry.user.clone(),
    }
}

/// Returns the filter for `id`, and the entries that match it.
async fn find(
    objects: &Objects,
    name: KeyName<'_>,
    id: Option<&str>,
) -> Result<(DeletedFilter, Vec<DeletedEntry>)> {
    let filter = DeletedFilter {
        id: id
            .map(str::parse::<u64>)
            .transpose()
            .map_err(ApiError::invalid)?,
        since_ms: None,
    };
    let mut entries = objects.all_deleted(name).await?;
    filter.apply(name.key, &mut entries);
    match entries.is_empty() {
        true => Err(ApiError::new(
            axum::http::StatusCode::NOT_FOUND,
            "it is no longer kept",
        )),
        false => Ok((filter, entries)),
    }
}

pub(super) async fn restore(
    objects: &Objects,
    name: KeyName<'_>,
    id: Option<&str>,
    to: &str,
) -> Result<Undeleted> {
    let (filter, entries) = find(objects, name, id).await?;
    let choice = filter.choose(name.key, entries, !to.is_empty());
    let mut sum = Undeleted {
        older: choice.older,
        ..Default::default()
    };
    objects
        .undelete(name, to, &choice.entries, |it| add(&mut sum, &it))
        .await?;
    Ok(sum)
}

pub(super) async fn purge(
    objects: &Objects,
    name: KeyName<'_>,
    id: Option<&str>,
) -> Result<Undeleted> {
    let (entries, mut sum) = (find(objects, name, id).await?.1, Undeleted::default());
    objects
        .purge_deleted(name, &entries, |it| add(&mut sum, &it))
        .await?;
    Ok(sum)
}

fn add(sum: &mut Undeleted, progress: &Progress) {
    sum.changed += u64::from(progress.changed);
    sum.skipped += progress.skipped.len();
    if let Some(first) = progress.skipped.first() {
        let path = String::from_utf8_lossy(&first.path);
        sum.first_skipped
            .get_or_insert_with(|| format!("{path}: {}", first.reason));
    }
}
