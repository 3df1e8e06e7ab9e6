//! `listKeys` of the Java API. In an object store the client sends ListKeysLight. It walks a filesystem bucket itself.

use bytes::Bytes;
use ozone_common::escape;
use ozone_hadoop::om::{BasicKeyInfo, ListKeysLightResponse, ListStatusRequest};
use ozone_model::hadoop::{join, split};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{KeyInfo, ListKeysRequest};

use super::entry::Entry;
use super::listing::predecessor;
use crate::error::Result;
use crate::server::transport::hadoop::call::{Call, reply_of};

pub(super) async fn light(
    call: &Call<'_>,
    request: ListKeysRequest,
) -> Result<ListKeysLightResponse> {
    let page = reply_of!(
        call.read(Body::ListKeysRequest(request)).await?,
        ListKeysResponse
    )?;
    let basic = |key: KeyInfo| BasicKeyInfo {
        key_name: Some(key.key_name),
        data_size: Some(key.data_size),
        creation_time: Some(key.creation_time),
        modification_time: Some(key.modification_time),
        r#type: Some(key.r#type),
        factor: key.factor,
        ec_replication_config: key.ec_replication_config,
        e_tag: key.etag,
        owner_name: key.owner_name,
        is_encrypted: None,
        is_file: key.is_file,
    };
    Ok(ListKeysLightResponse {
        basic_key_info: page.key_info.into_iter().map(basic).collect(),
        is_truncated: page.is_truncated,
    })
}

/// Returns one step of the client's walk: the entries after the start key, with their keys. The requested key is a
/// directory, or else a prefix of names in its parent. The client leaves the directory at an empty page.
pub(super) async fn children(
    call: &Call<'_>,
    request: &ListStatusRequest,
) -> Result<Vec<(String, Entry)>> {
    let args = &request.key_args;
    let (mut key, mut prefix) = (args.key_name.trim_matches('/'), "");
    let mut listed = Entry::find(call, args, key)
        .await?
        .filter(Entry::is_directory);
    if listed.is_none() && !args.key_name.ends_with('/') {
        (key, prefix) = split(key);
        listed = Entry::find(call, args, key)
            .await?
            .filter(Entry::is_directory);
    }
    let (start_directory, start) = split(request.start_key.trim_matches('/'));
    // A start key at another level says that the client has finished this directory.
    let Some(listed) = listed.filter(|_| start.is_empty() || start_directory == key) else {
        return Ok(Vec::new());
    };
    let [prefix, start] = [prefix, start].map(|it| escape::from_text(it.as_bytes()));
    let after = predecessor(&prefix).max(Bytes::copy_from_slice(&start));
    let limit = u32::try_from(request.num_entries)
        .unwrap_or(u32::MAX)
        .max(1);
    let (entries, _) = listed.children(call, after, limit).await?;
    let shown = entries
        .into_iter()
        .filter(|entry| entry.location.name.starts_with(&prefix))
        .map(|entry| (join(key, &escape::to_text(&entry.location.name)), entry));
    Ok(shown.collect())
}
