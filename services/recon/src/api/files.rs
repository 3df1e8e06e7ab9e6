//! Downloads, previews and uploads. Content is streamed, and each transfer is traced.

use std::io;

use axum::body::{Body, Bytes};
use axum::http::{HeaderName, StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures::{Stream, StreamExt, TryStreamExt};
use ozone_client::objects::{KeyName, NewKey};
use ozone_client::{FileReader, Objects};
use ozone_proto::om::KeyInfo;
use ozone_telemetry::request::{begin_traced, carry};
use tokio_util::io::StreamReader;

use super::browse::in_snapshot;
use super::replies::files::Uploaded;
use super::{ApiError, Call, Json, Result, key_name, versions};

const PIECE_BYTES: u64 = 1 << 20;
/// The bytes of a text that a preview shows.
const PREVIEW_BYTES: u64 = 64 << 10;
/// The types that a browser may interpret. None of them runs scripts.
const IMAGES: [(&str, &str); 5] = [
    (".png", "image/png"),
    (".jpg", "image/jpeg"),
    (".jpeg", "image/jpeg"),
    (".gif", "image/gif"),
    (".webp", "image/webp"),
];

/// Opens a file in a snapshot, or with an empty name the current one.
pub(super) async fn open(
    objects: &Objects,
    name: KeyName<'_>,
    snapshot: &str,
) -> Result<(FileReader, KeyInfo)> {
    let key = in_snapshot(snapshot, name.key);
    let (info, reader) = objects.read_object(KeyName { key: &key, ..name }).await?;
    let special = || {
        ApiError::invalid(format!(
            "{} is not a regular file: use `cp -a` in a mount",
            name.key
        ))
    };
    Ok((reader.ok_or_else(special)?, info))
}

/// Fails with 409 if the name is taken. The commit checks that too, but only after all content is stored.
pub(super) async fn check_absent(objects: &Objects, name: KeyName<'_>) -> Result<()> {
    match objects.head_object(name).await {
        Ok(_) => Err(ApiError::new(
            StatusCode::CONFLICT,
            format!("{} exists", name.key),
        )),
        Err(_) => Ok(()),
    }
}

/// Reads the bytes from `start` to `end`.
pub(super) fn content(
    reader: FileReader,
    start: u64,
    end: u64,
) -> impl Stream<Item = io::Result<Bytes>> + Send + Unpin {
    reader.will_read_to(end);
    let next = move |(reader, at): (FileReader, u64)| async move {
        if at >= end {
            return Ok(None);
        }
        let piece = reader
            .read(at, PIECE_BYTES.min(end - at) as usize)
            .await
            .map_err(io::Error::other)?;
        let next = at + piece.len() as u64;
        match piece.is_empty() {
            true => Err(io::ErrorKind::UnexpectedEof.into()),
            false => Ok(Some((piece, (reader, next)))),
        }
    };
    futures::stream::try_unfold((reader, start), next).boxed()
}

pub(super) async fn download(call: Call) -> Result<Response> {
    let work = async {
        let (client, name) = (call.client().await?, key_name(call.text("path")));
        let key = &versions::address(name.key, call.text("version"))?;
        let (reader, _) = open(
            client.objects(),
            KeyName { key, ..name },
            call.text("snapshot"),
        )
        .await?;
        let is_preview = call.parsed("preview", false)?;
        send(reader, name.key, is_preview).await
    };
    begin_traced("console", "download", work).await
}

/// Replies with the content of the file `key`.
pub(super) async fn send(reader: FileReader, key: &str, is_preview: bool) -> Result<Response> {
    let image = IMAGES
        .iter()
        .find(|(suffix, _)| key.to_ascii_lowercase().ends_with(suffix));
    let (kind, disposition, length) = match (is_preview, image) {
        (true, Some((_, kind))) => (*kind, "inline", reader.size()),
        (true, None) => (
            "text/plain; charset=utf-8",
            "inline",
            reader.size().min(PREVIEW_BYTES),
        ),
        (false, _) => ("application/octet-stream", "attachment", reader.size()),
    };
    // The first piece is read now, so that an unreadable file gets an error and not a broken download.
    let first = carry(reader.read(0, PIECE_BYTES.min(length) as usize)).await?;
    let rest = content(reader, first.len() as u64, length);
    let headers = [
        (header::CONTENT_TYPE, kind.to_owned()),
        (header::CONTENT_LENGTH, length.to_string()),
        (header::CONTENT_DISPOSITION, disposition.to_owned()),
        (
            HeaderName::from_static("content-security-policy"),
            "sandbox; default-src 'none'".to_owned(),
        ),
    ];
    Ok((
        headers,
        Body::from_stream(futures::stream::iter([Ok(first)]).chain(rest)),
    )
        .into_response())
}

/// Fails with 409 if the file exists, unless `replace` is true. An interrupted upload changes nothing.
pub(super) async fn upload(call: Call, body: Body) -> Result<Json<Uploaded>> {
    let work = async {
        let (client, name) = (call.client().await?, key_name(call.text("path")));
        if name.key.is_empty() || name.key.ends_with('/') {
            return Err(ApiError::invalid("the path must name a file in a bucket"));
        }
        let new = NewKey {
            if_absent: !call.parsed("replace", false)?,
            ..NewKey::default()
        };
        let mut source = StreamReader::new(body.into_data_stream().map_err(io::Error::other));
        if new.if_absent
            && let Err(exists) = check_absent(client.objects(), name).await
        {
            // A browser reads no reply before it has sent the whole body.
            let _ = tokio::io::copy(&mut source, &mut tokio::io::sink()).await;
            return Err(exists);
        }
        let size = client.objects().put_key(name, source, new).await?;
        Ok(Json(Uploaded { size }))
    };
    begin_traced("console", "upload", work).await
}
