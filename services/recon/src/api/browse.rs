//! Listings and snapshot diffs for the console. The OM answers as it would to the visitor.

use std::time::Duration;

use ozone_client::objects::{BucketName, DiffPage, KeyName, ListRequest, Page, SnapshotPair};
use ozone_client::ofs::SNAPSHOTS;
use ozone_client::{ClientError, Objects};
use ozone_proto::identity::ExplainAccessRequest;
use ozone_proto::identity::explain_access_response::Verdict;
use ozone_proto::namespace::KeyRef;
use ozone_proto::om::snapshot_diff_response::JobStatusProto;
use ozone_proto::om::{BucketInfo, BucketLayoutProto, Status, VolumeInfo};
use ozone_proto::settings::Versioning;

use super::replies::browse::{Change, Diff, Entry, Listing, Snapshot};
use super::{ApiError, Call, PAGE, Result, key_name};

pub(super) const LISTED: u32 = 200;
/// Bounds the search for a bucket that the visitor can use.
const MAX_CLOSED_PAGES: usize = 20;
const DIFF_POLL: Duration = Duration::from_millis(50);
const DIFF_POLLS: usize = 100;

/// Returns the key under which `key` is found in a snapshot, or with an empty name in the bucket itself.
pub(super) fn in_snapshot(snapshot: &str, key: &str) -> String {
    match snapshot {
        "" => key.to_owned(),
        _ => format!("{SNAPSHOTS}/{snapshot}/{key}"),
    }
}

pub(super) fn directory_prefix(key: &str) -> String {
    if key.is_empty() || key.ends_with('/') {
        key.to_owned()
    } else {
        format!("{key}/")
    }
}

fn container(name: &str, owner: &str, modified: u64) -> Entry {
    Entry {
        name: name.to_owned(),
        is_directory: true,
        size: None,
        owner: Some(owner.to_owned()),
        modified: Some(modified),
        denied: Vec::new(),
    }
}

/// Returns the OM's verdict on each of the `actions` for each of the `entries` in `parent`.
async fn verdicts(
    objects: &Objects,
    parent: KeyName<'_>,
    entries: Vec<String>,
    actions: &[&str],
) -> Result<Vec<Verdict>> {
    if entries.is_empty() {
        return Ok(Vec::new());
    }
    let request = ExplainAccessRequest {
        user: objects.user().to_owned(),
        target: Some(KeyRef {
            volume: parent.volume.to_owned(),
            bucket: parent.bucket.to_owned(),
            key: directory_prefix(parent.key),
        }),
        actions: actions.iter().map(|it| (*it).to_owned()).collect(),
        entries,
        ..Default::default()
    };
    Ok(objects.accounts().explain_access(request).await?.verdicts)
}

/// Returns for each of up to [`PAGE`] buckets or directories in `parent` whether the visitor may list it.
pub(super) async fn may_list(
    objects: &Objects,
    parent: KeyName<'_>,
    entries: Vec<String>,
) -> Result<Vec<bool>> {
    let verdicts = verdicts(objects, parent, entries, &["ListBucket"]).await?;
    Ok(verdicts.iter().map(|it| it.allowed).collect())
}

/// Returns for each of `entries` in `parent` the `actions` that the OM would refuse. If it cannot tell, as during an
/// upgrade, the list is empty.
async fn denied(
    objects: &Objects,
    parent: KeyName<'_>,
    entries: Vec<String>,
    actions: &[&str],
) -> Vec<Vec<String>> {
    let all = verdicts(objects, parent, entries, actions).await;
    let refused = |verdicts: &[Verdict]| {
        let refused = verdicts.iter().filter(|it| !it.allowed);
        refused.map(|it| it.action.clone()).collect()
    };
    all.unwrap_or_default()
        .chunks(actions.len())
        .map(refused)
        .collect()
}

/// Leaves out the buckets of a volume that are neither shared with the visitor nor open to it.
async fn usable(objects: &Objects, mut buckets: Vec<BucketInfo>) -> Vec<BucketInfo> {
    let foreign = Vec::from_iter(buckets.iter().filter(|it| it.is_foreign()));
    let volume = key_name(foreign.first().map_or("", |it| &it.volume_name));
    let names = foreign.iter().map(|it| it.bucket_name.clone()).collect();
    let mut refusals = denied(objects, volume, names, &["ListBucket"])
        .await
        .into_iter();
    buckets.retain(|it| !it.is_foreign() || refusals.next().is_none_or(|it| it.is_empty()));
    buckets
}

/// Returns the usable buckets of the first page that has any, and the start of the next page.
async fn buckets(
    objects: &Objects,
    volume: &str,
    mut page: Page,
) -> Result<(Vec<Entry>, Option<String>)> {
    for _ in 0..MAX_CLOSED_PAGES {
        let all = objects.list_buckets(volume, &page).await?;
        let next = all
            .get(LISTED as usize - 1)
            .map(|it| it.bucket_name.clone());
        let entry =
            |it: &BucketInfo| container(&it.bucket_name, it.owner(), it.modification_time());
        let entries = Vec::from_iter(usable(objects, all).await.iter().map(entry));
        match next {
            Some(next) if entries.is_empty() => page.start = next,
            next => return Ok((entries, next)),
        }
    }
    Ok((Vec::new(), Some(page.start)))
}

/// `after` is the `next` of the previous page.
pub(super) async fn list(call: Call) -> Result<Listing> {
    let (client, name) = (call.client().await?, key_name(call.text("path")));
    let (objects, page) = (
        client.objects(),
        Page {
            prefix: call.text("prefix").to_owned(),
            start: call.text("after").to_owned(),
            limit: LISTED,
        },
    );
    if page.prefix.contains('/') {
        return Err(ApiError::invalid(
            "the prefix has a slash: put its directories into the path",
        ));
    }
    let above_buckets = |(entries, next)| Listing {
        entries,
        next,
        snapshots: Vec::new(),
        is_object_store: None,
        has_versions: false,
    };
    let snapshot = call.text("snapshot");
    let (mut listing, actions): (_, &[&str]) = match (name.volume, name.bucket) {
        ("", _) => {
            let all = objects.list_volumes(None, &page).await?;
            let next = all.get(LISTED as usize - 1).map(|it| it.volume.clone());
            let entry =
                |it: &VolumeInfo| container(&it.volume, &it.owner_name, it.modification_time());
            (
                above_buckets((all.iter().map(entry).collect(), next)),
                &["DeleteVolume"],
            )
        }
        (volume, "") => (
            above_buckets(buckets(objects, volume, page).await?),
            &["DeleteBucket"],
        ),
        _ => (
            in_bucket(objects, name, snapshot, page).await?,
            &["GetObject", "DeleteObject"],
        ),
    };
    if snapshot.is_empty() && call.visitor.name().is_some() {
        let names =
            listing
                .entries
                .iter()
                .map(|it| match it.is_directory && !name.bucket.is_empty() {
                    true => format!("{}/", it.name),
                    false => it.name.clone(),
                });
        let refusals = denied(objects, name, names.collect(), actions).await;
        for (entry, refused) in listing.entries.iter_mut().zip(refusals) {
            entry.denied = refused;
        }
    }
    Ok(listing)
}

async fn in_bucket(
    objects: &Objects,
    name: KeyName<'_>,
    snapshot: &str,
    wanted: Page,
) -> Result<Listing> {
    let KeyName {
        volume,
        bucket,
        key,
    } = name;
    let (key, full) = (
        directory_prefix(key),
        in_snapshot(snapshot, &directory_prefix(key)),
    );
    let request = ListRequest {
        prefix: format!("{full}{}", wanted.prefix),
        delimiter: "/".to_owned(),
        after: wanted.start,
        limit: wanted.limit,
    };
    let page = objects.list_objects(volume, bucket, &request).await?;
    let is_flat = objects
        .info_bucket(volume, bucket)
        .await
        .is_ok_and(|info| info.bucket_layout() == BucketLayoutProto::ObjectStore);
    if !is_flat && !key.is_empty() && page.objects.is_empty() && page.common_prefixes.is_empty() {
        // Tells an empty directory from a missing one.
        objects.head_object(KeyName { key: &full, ..name }).await?;
    }
    let own_name = |listed: &str| {
        listed
            .strip_prefix(&full)
            .or(listed.strip_prefix(&key))
            .unwrap_or(listed)
            .to_owned()
    };
    let directories = page.common_prefixes.iter().map(|prefix| Entry {
        name: own_name(prefix)
            .strip_suffix('/')
            .unwrap_or_default()
            .to_owned(),
        is_directory: true,
        ..Entry::default()
    });
    let files = page
        .objects
        .iter()
        .filter(|file| !own_name(file.key()).is_empty())
        .map(|file| Entry {
            name: own_name(file.key()),
            is_directory: false,
            size: Some(file.size()),
            owner: Some(file.owner().to_owned()),
            modified: Some(file.modification_time()),
            denied: Vec::new(),
        });
    let all = Page {
        limit: PAGE as u32,
        ..Page::default()
    };
    let mut snapshots = match objects
        .list_snapshots(BucketName { volume, bucket }, &all)
        .await
    {
        Err(refusal) if is_denial(&refusal) => Vec::new(),
        listed => listed?,
    };
    snapshots.sort_by_key(|it| it.creation_time());
    Ok(Listing {
        entries: directories.chain(files).collect(),
        next: page
            .more()
            .then(|| String::from_utf8_lossy(page.last()).into_owned()),
        snapshots: snapshots
            .iter()
            .map(|it| Snapshot {
                name: it.name().to_owned(),
                created: it.creation_time(),
            })
            .collect(),
        is_object_store: Some(is_flat),
        has_versions: is_flat
            && matches!(
                objects.bucket_setting::<Versioning>(volume, bucket).await,
                Ok(Some(_))
            ),
    })
}

pub(super) fn is_denial(error: &ClientError) -> bool {
    error.om_status() == Some(Status::PermissionDenied)
}

/// The first page of the changes between the snapshots `from` and `to` of the bucket of `path`.
pub(super) async fn diff(call: Call) -> Result<Diff> {
    let (client, KeyName { volume, bucket, .. }) =
        (call.client().await?, key_name(call.text("path")));
    let pair = SnapshotPair {
        of: BucketName { volume, bucket },
        from: call.text("from"),
        to: call.text("to"),
    };
    if pair.from == pair.to {
        return Ok(Diff {
            changes: Vec::new(),
            more: false,
        });
    }
    client.objects().submit_snapshot_diff(pair).await?;
    for _ in 0..DIFF_POLLS {
        let response = client
            .objects()
            .snapshot_diff(
                pair,
                &DiffPage {
                    token: String::new(),
                    size: PAGE as u32,
                },
            )
            .await?;
        match response.job_status() {
            JobStatusProto::Queued | JobStatusProto::InProgress => {
                tokio::time::sleep(DIFF_POLL).await
            }
            JobStatusProto::Done => {
                let report = response.snapshot_diff_report.unwrap_or_default();
                let changes = report.diff_list.iter().map(|it| Change {
                    kind: it.diff_type().as_str_name(),
                    path: it.source_path().to_owned(),
                    target: it.target_path.clone(),
                });
                return Ok(Diff {
                    changes: changes.collect(),
                    more: !report.token().is_empty(),
                });
            }
            failed => {
                return Err(ApiError::unavailable(format!(
                    "the comparison is {}: {}",
                    failed.as_str_name(),
                    response.reason()
                )));
            }
        }
    }
    Err(ApiError::unavailable(
        "the comparison is still running: try again soon",
    ))
}
