//! The keys that a listing of the source omits.
//!
//! MinIO lists no key below `a/` while `a` has any version, and no request reveals their names. A pass knows those that it
//! has copied before `a` appeared, and those that the operator has found on a drive. It asks for each by its name.

use std::collections::BTreeMap;
use std::path::Path;

use http::StatusCode;
use jiff::fmt::rfc2822::DateTimeParser;

use super::listing::{Object, Pages, millis, order};
use super::objects::{Objects, length, text};
use crate::error::{MirrorError, Result};

/// The most hidden keys, which a pass keeps in memory.
pub(super) const MAX_HIDDEN: usize = 1_000_000;

/// The entries of each hidden key.
pub(super) type Hidden = BTreeMap<String, Vec<Object>>;

/// Reads a file with one key of the bucket in each line.
pub(super) async fn read_names(file: &Path, prefix: &str) -> Result<Hidden> {
    let text = tokio::fs::read_to_string(file).await;
    let text =
        text.map_err(|error| MirrorError::Refused(format!("{}: {error}", file.display())))?;
    let keys = text
        .lines()
        .filter_map(|it| it.strip_prefix(prefix))
        .filter(|it| !it.is_empty());
    Ok(keys.map(|it| (it.to_owned(), Vec::new())).collect())
}

/// Returns the entry that has the key and the version of `wanted`, or without a version the newest.
pub(super) async fn look_up(objects: &Objects, wanted: &Object) -> Result<Option<Object>> {
    let response = objects.probe(wanted).await?;
    let (status, headers) = (response.status(), response.headers());
    let id = text(headers, "x-amz-version-id").unwrap_or("null");
    let is_marker = text(headers, "x-amz-delete-marker") == Some("true")
        && wanted.version.as_deref().is_none_or(|it| it == id);
    match status {
        _ if status.is_success() || is_marker => {}
        // The id of a provisional marker has a form that the source refuses.
        StatusCode::BAD_REQUEST if wanted.is_marker => return Ok(None),
        StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED => return Ok(None),
        _ => {
            let reason = format!("HEAD of {:?} has failed with {status}", wanted.name());
            return Err(objects.store.failure(reason));
        }
    }
    let date = text(headers, "last-modified")
        .and_then(|it| DateTimeParser::new().parse_timestamp(it).ok());
    // The header has no milliseconds.
    let date_ms = date
        .map(millis)
        .filter(|it| it / 1000 != wanted.date_ms / 1000);
    Ok(Some(Object {
        key: wanted.key.clone(),
        version: Some(id.to_owned()),
        size: length(headers).filter(|_| !is_marker).unwrap_or(0),
        e_tag: text(headers, "etag")
            .unwrap_or_default()
            .trim_matches('"')
            .to_owned(),
        date_ms: date_ms.unwrap_or(wanted.date_ms),
        time_ms: 0,
        is_latest: false,
        is_marker,
    }))
}

/// Returns the entries of `key`, and why they may not be all. `known` are those that the source has confirmed.
pub(super) async fn history(
    objects: &Objects,
    has_versions: bool,
    key: &str,
    mut known: Vec<Object>,
) -> Result<(Vec<Object>, Option<&'static str>)> {
    // MinIO does list `a/b/c` for a prefix that includes `a/b/`.
    let mut pages = Pages::new(objects, has_versions, key);
    while let Some(mut page) = pages.next().await? {
        let has_others = page.iter().any(|it| it.key != key);
        page.retain(|it| it.key == key);
        if !page.is_empty() {
            return Ok((page, None));
        } else if has_others {
            break;
        }
    }
    let newest = known.iter().max_by_key(|it| it.date_ms);
    let wanted = Object {
        key: key.to_owned(),
        date_ms: newest.map_or(0, |it| it.date_ms),
        ..Object::default()
    };
    let current = look_up(objects, &wanted).await?;
    if current.is_none() && known.is_empty() {
        return Ok((
            known,
            Some("is among the hidden keys, but not in the store: correct the file"),
        ));
    }
    if !has_versions {
        known.clear();
    }
    if let Some(mut current) = current.filter(|it| has_versions || !it.is_marker) {
        current.version.take_if(|_| !has_versions);
        known.retain(|it| it.version != current.version);
        current.is_latest = true;
        known.push(current);
    }
    order(&mut known);
    let problem = "may have versions that the store does not list: rename the object that has the name of its directory, or add --waive hidden-keys";
    Ok((known, has_versions.then_some(problem)))
}
