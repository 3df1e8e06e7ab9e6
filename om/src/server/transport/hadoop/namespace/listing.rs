//! ListStatus and ListStatusLight: one page of a directory.
//!
//! The client drops the first entry of each later page unseen, and stops at a page without further entries.

use bytes::Bytes;
use ozone_common::escape;
use ozone_hadoop::om::{ListStatusLightResponse, ListStatusRequest, ListStatusResponse};
use ozone_model::hadoop::{join, split};
use ozone_proto::om::Status;

use super::entry::Entry;
use super::{keys, status};
use crate::error::{OmError, Result, refuse};
use crate::server::transport::hadoop::call::Call;
use crate::server::transport::hadoop::errors::unsupported;

/// Maximum length of a name in bytes.
const MAX_NAME: usize = 255;

pub(super) async fn located(
    call: &Call<'_>,
    request: ListStatusRequest,
) -> Result<ListStatusResponse> {
    let entries = page(call, &request).await?.into_iter();
    let keys = entries
        .map(|(key, entry)| entry.into_key_info(&request.key_args, &key))
        .collect();
    Ok(ListStatusResponse {
        statuses: status::located(call, keys).await,
    })
}

pub(super) async fn light(
    call: &Call<'_>,
    request: ListStatusRequest,
) -> Result<ListStatusLightResponse> {
    let entries = page(call, &request).await?.into_iter();
    let statuses = entries
        .map(|(key, entry)| status::light(&request.key_args, key, entry))
        .collect();
    Ok(ListStatusLightResponse { statuses })
}

/// Returns the entries with their keys. A file lists itself.
async fn page(call: &Call<'_>, request: &ListStatusRequest) -> Result<Vec<(String, Entry)>> {
    if request.recursive {
        return Err(unsupported("a recursive listing"));
    }
    if request.allow_partial_prefix() {
        return keys::children(call, request).await;
    }
    let (key, start) = (
        request.key_args.key_name.trim_matches('/'),
        request.start_key.trim_matches('/'),
    );
    let listed = Entry::get(call, &request.key_args, Status::FileNotFound).await?;
    if !listed.is_directory() {
        return Ok(vec![(key.to_owned(), listed)]);
    }
    let (start_directory, start_name) = split(start);
    if !start.is_empty() && start_directory != key {
        return Err(refuse::invalid(format!(
            "the start key {start} is no entry of /{key}: use the last key of the previous page"
        )));
    }
    let limit = u32::try_from(request.num_entries)
        .unwrap_or(u32::MAX)
        .max(2);
    let (mut page, mut after) = (
        Vec::new(),
        predecessor(&escape::from_text(start_name.as_bytes())),
    );
    loop {
        let (entries, more) = listed
            .children(call, after, limit)
            .await
            .map_err(as_missing)?;
        after = entries
            .last()
            .map(|last| last.location.name.clone())
            .unwrap_or_default();
        for entry in entries {
            let name = escape::to_hadoop(&entry.location.name);
            page.push((join(key, &name), entry));
        }
        if !more || page.last().is_some_and(|(last, _)| last != start) {
            break;
        }
    }
    page.truncate(limit as usize);
    if !start.is_empty() && page.first().is_some_and(|(first, _)| first != start) {
        page.insert(0, (start.to_owned(), Entry::default()));
    }
    Ok(page)
}

/// The directory was deleted after its lookup.
fn as_missing(error: OmError) -> OmError {
    match error.status() {
        Status::DirectoryNotFound => OmError::refused(Status::FileNotFound, error.message()),
        _ => error,
    }
}

/// Returns the greatest possible name below `name`.
pub(super) fn predecessor(name: &[u8]) -> Bytes {
    let mut below = name.to_vec();
    if let Some(last) = below.pop().and_then(|last| last.checked_sub(1)) {
        below.push(last);
        below.resize(MAX_NAME, u8::MAX);
    }
    below.into()
}
