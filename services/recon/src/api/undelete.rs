//! The deleted and replaced files that a bucket keeps, for the console. The OM checks the visitor's rights on each.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::body::Bytes;
use ozone_admission::{Limits, Permit};
use ozone_client::Objects;
use ozone_client::objects::{DeletedFilter, DeletedListing, KeyName};
use ozone_proto::undelete::{DeletedEntry, Progress};

use super::browse::directory_prefix;
use super::replies::undelete::{Deleted, DeletedEntries, Undeleted};
use super::{ApiError, Call, PAGE, Result, key_name};

/// Most entries that one listing sums up, or that one change takes.
const MAX_ENTRIES: usize = 50_000;
/// The restores and purges of all visitors. Each holds its entries in memory.
pub(crate) const UNDELETES: Limits = Limits {
    capacity: 4,
    queue: 64,
    wait: Duration::from_secs(30),
};

pub(super) async fn list(call: Call) -> Result<DeletedEntries> {
    let (client, name) = (call.client().await?, key_name(call.text("path")));
    let key = &directory_prefix(name.key);
    let prefix = call.text("prefix");
    let (mut directories, mut files) = (BTreeMap::<String, Deleted>::new(), Vec::new());
    let (mut after, mut summed) = (Bytes::new(), 0);
    loop {
        let page = client
            .objects()
            .list_deleted(KeyName { key, ..name }, prefix, after)
            .await?;
        for entry in page.entries.iter().filter(|it| !it.is_back) {
            let path = String::from_utf8_lossy(&entry.path);
            let Some(rest) = path.strip_prefix(key).filter(|it| !it.is_empty()) else {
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
        if after.is_empty() || summed >= MAX_ENTRIES || directories.len() + files.len() >= PAGE {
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

async fn turn(call: &Call) -> Result<Permit> {
    let turn = call
        .app
        .undeletes
        .acquire(call.visitor.name().unwrap_or_default(), 1);
    turn.await
        .map_err(|_| ApiError::unavailable("too many restores wait: try again"))
}

/// Returns the filter for `id`, and the entries that match it.
async fn find(
    objects: &Objects,
    name: KeyName<'_>,
    id: Option<&str>,
) -> Result<(DeletedFilter, DeletedListing)> {
    let filter = DeletedFilter {
        id: id
            .map(str::parse::<u64>)
            .transpose()
            .map_err(ApiError::invalid)?,
        since_ms: None,
    };
    let mut listing = objects.all_deleted(name, MAX_ENTRIES).await?;
    if listing.entries.len() > MAX_ENTRIES {
        return Err(ApiError::invalid(format!(
            "over {MAX_ENTRIES} names are kept there: run `ozone undelete`"
        )));
    }
    filter.apply(name.key, &mut listing.entries);
    match listing.entries.is_empty() {
        true => Err(ApiError::new(
            axum::http::StatusCode::NOT_FOUND,
            "it is no longer kept",
        )),
        false => Ok((filter, listing)),
    }
}

pub(super) async fn restore(
    call: &Call,
    name: KeyName<'_>,
    id: Option<&str>,
    to: &str,
) -> Result<Undeleted> {
    let (client, _turn) = (call.client().await?, turn(call).await?);
    let objects = client.objects();
    let (filter, listing) = find(objects, name, id).await?;
    let choice = filter.choose(name.key, listing.entries, !to.is_empty());
    let mut sum = Undeleted {
        older: choice.older,
        ..Default::default()
    };
    let lacking = Progress {
        skipped: filter.lacking(name.key, &choice.entries, &listing.missing),
        ..Default::default()
    };
    add(&mut sum, &lacking);
    objects
        .undelete(name, to, &choice.entries, |it| add(&mut sum, &it))
        .await?;
    Ok(sum)
}

pub(super) async fn purge(call: &Call, name: KeyName<'_>, id: Option<&str>) -> Result<Undeleted> {
    let (client, _turn) = (call.client().await?, turn(call).await?);
    let objects = client.objects();
    let (entries, mut sum) = (
        find(objects, name, id).await?.1.entries,
        Undeleted::default(),
    );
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
