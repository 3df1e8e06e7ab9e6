//! The versions of keys, for the console.

use ozone_client::objects::{ListRequest, VersionsRequest};
use ozone_proto::version::{self, VersionId};

use super::browse::{LISTED, directory_prefix};
use super::replies::browse::{Version, Versions};
use super::{ApiError, Call, Result, key_name};

pub(super) fn parse_id(text: &str) -> Result<VersionId> {
    text.parse::<VersionId>()
        .map_err(|error| ApiError::invalid(error.to_string()))
}

/// Returns the name of one version of `key`, or for an empty `id` that of the current one.
pub(super) fn address(key: &str, id: &str) -> Result<String> {
    Ok(match id {
        "" => key.to_owned(),
        id => version::address(key, parse_id(id)?),
    })
}

pub(super) async fn list(call: Call) -> Result<Versions> {
    let (client, name) = (call.client().await?, key_name(call.text("path")));
    let directory = directory_prefix(name.key);
    let (id, after) = call.text("after").split_once(':').unwrap_or_default();
    let request = VersionsRequest {
        keys: ListRequest {
            prefix: format!("{directory}{}", call.text("prefix")),
            delimiter: "/".to_owned(),
            after: after.to_owned(),
            limit: LISTED,
        },
        after_version: id.parse().ok(),
    };
    let page = client
        .objects()
        .list_versions(name.volume, name.bucket, &request)
        .await?;
    let own_name = |key: &str| {
        key.strip_prefix(&directory)
            .unwrap_or(key)
            .trim_end_matches('/')
            .to_owned()
    };
    let entries = page.objects.iter().filter(|entry| entry.key() != directory);
    let versions = entries.map(|entry| Version {
        name: own_name(entry.key()),
        id: entry.version_id().to_owned(),
        is_latest: entry.is_latest(),
        is_delete_marker: entry.is_delete_marker(),
        size: entry.size(),
        owner: entry.owner().to_owned(),
        modified: entry.modification_time(),
    });
    Ok(Versions {
        directories: page
            .common_prefixes
            .iter()
            .map(|prefix| own_name(prefix))
            .collect(),
        versions: versions.collect(),
        next: page.more().then(|| {
            format!(
                "{}:{}",
                page.last_version(),
                String::from_utf8_lossy(page.last())
            )
        }),
    })
}
