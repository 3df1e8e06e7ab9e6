//! The content of files.

use std::sync::Arc;

use axum::body::Body;
use http::{StatusCode, header};
use http_body_util::BodyExt;
use ozone_client::ofs::{CrcKind, LocatedRange, NewFile, OfsError, OutputStream};
use ozone_gateway::{BODY_TIMEOUT, Download, DownloadError};
use serde_json::{Value, json};
use tokio_stream::wrappers::ReceiverStream;

use crate::call::Call;
use crate::error::{Exception, Result};
use crate::query::invalid;
use crate::reply::{self, Reply};

/// Only Hadoop's own client sends this header.
const HADOOP_HEADER: &str = "x-hadoop-accept-ez";
/// The algorithm and the value with which HDFS and Ozone's Java client describe every empty file.
const EMPTY_CHECKSUM: (&str, &str) = (
    "MD5-of-0MD5-of-0CRC32",
    "00000000000000000000000070bc8f4b72a86921468bf8e8441dce51",
);

/// Sends the data at once, because fsspec takes an error after a redirect for content. Hadoop's client discards the body
/// of its first request, and so gets a redirect.
pub(super) async fn open(call: Call) -> Result<Reply> {
    let wanted = call.query.range()?;
    let (reader, length) = call.ofs.open(&call.path).await?;
    if !call.has_data()?
        && (call.query.flag("noredirect", false)? || call.head.headers.contains_key(HADOOP_HEADER))
    {
        return call.redirect();
    }
    // A range beyond the end is empty. After an error, Hadoop's stream would take the whole file for empty.
    let (reader, range) = (
        Arc::new(reader),
        wanted.start.min(length)..wanted.end.min(length),
    );
    reader.will_read_to(range.end);
    let read = move |offset, length| {
        let reader = reader.clone();
        async move { reader.read(offset, length).await }
    };
    let body = match Download::start(read, range.clone(), call.memory()).await {
        Ok(Download::Whole(data)) => Body::from(data),
        Ok(Download::Streamed(pieces)) => Body::from_stream(ReceiverStream::new(pieces)),
        Err(DownloadError::Read(error)) => return Err(error.into()),
        Err(error) => return Err(Exception::Unavailable.with(error)),
    };
    let mut reply = reply::typed("application/octet-stream", body);
    reply
        .headers_mut()
        .insert(header::CONTENT_LENGTH, (range.end - range.start).into());
    Ok(reply)
}

/// The bucket decides about replication, because Hadoop's client asks for three replicas unless it is configured.
pub(super) async fn create(mut call: Call) -> Result<Reply> {
    let known = [
        "OVERWRITE",
        "CREATE",
        "SYNC_BLOCK",
        "LAZY_PERSIST",
        "NO_LOCAL_WRITE",
        "IGNORE_CLIENT_LOCALITY",
    ];
    let [overwrite, ..] = call.query.words("createflag", known)?;
    let new = NewFile {
        overwrite: overwrite || call.query.flag("overwrite", false)?,
        replication: None,
        source_mode: None,
    };
    let (mode, make_parents) = (
        call.query.new_mode()?,
        call.query.flag("createparent", true)?,
    );
    let mut stream = match call
        .ofs
        .create_stream(&call.path, new, mode, make_parents)
        .await
    {
        Err(OfsError::IsADirectory) => {
            return Err(Exception::FileAlreadyExists.with("Path already exists as a directory"));
        }
        opened => opened?,
    };
    if !call.has_data()? {
        stream.upload().check().await?;
        return call.redirect();
    }
    let created = call.location(StatusCode::CREATED, "")?;
    receive(&mut call, stream).await?;
    Ok(created)
}

/// The first step pins the file by its id: for the client it is open from then on, and may be renamed.
pub(super) async fn append(mut call: Call) -> Result<Reply> {
    let mut stream = match call.query.number::<u64>("fileid")? {
        Some(id) => call.ofs.append_again(&call.path, id).await?,
        None => call.ofs.append(&call.path).await?,
    };
    if !call.has_data()? {
        stream.upload().check().await?;
        call.query
            .set("fileid", stream.file_id().map(|id| id.to_string()));
        return call.redirect();
    }
    receive(&mut call, stream).await?;
    Ok(reply::empty())
}

/// Commits the body if all of it arrives. When memory is exhausted, it flushes the buffered data and waits.
async fn receive(call: &mut Call, mut stream: OutputStream) -> Result<()> {
    let (upload, mut reservation) = (stream.upload(), call.memory().upload_reservation());
    loop {
        let next = tokio::time::timeout(BODY_TIMEOUT, call.body.frame());
        let Some(next) = reservation.unless_recalled(next).await else {
            upload.drain().await?;
            reservation.flushed(upload.pending());
            continue;
        };
        let data = match next {
            Ok(Some(Ok(frame))) => frame.into_data().unwrap_or_default(),
            Ok(None) => break,
            Ok(Some(Err(error))) => {
                return Err(Exception::Io.with(format!("The body is incomplete: {error}")));
            }
            Err(_) => {
                return Err(
                    Exception::Io.with(format!("No data for {BODY_TIMEOUT:?}: nothing was stored"))
                );
            }
        };
        if !reservation.resize(upload.pending() + data.len()) {
            upload.drain().await?;
            reservation.wait(upload.pending() + data.len()).await?;
        }
        upload.write(data).await?;
        reservation.resize(upload.pending());
    }
    Ok(stream.close().await?)
}

pub(super) async fn truncate(call: Call) -> Result<Reply> {
    let length: u64 = call
        .query
        .number("newlength")?
        .ok_or_else(|| invalid("newlength", "a number"))?;
    call.ofs.truncate(&call.path, length).await?;
    Ok(reply::boolean(true))
}

pub(super) async fn concat(call: Call) -> Result<Reply> {
    let mut sources = Vec::new();
    for source in call.query.required("sources")?.split(',') {
        sources.push(call.absolute("sources", source)?);
    }
    call.ofs.concat(&call.path, &sources).await?;
    Ok(reply::empty())
}

pub(super) async fn checksum(call: Call) -> Result<Reply> {
    let is_empty = call.ofs.status(&call.path).await?.length == 0;
    let sum = call.ofs.checksum(&call.path, CrcKind::Crc32c).await?;
    let digits = hex::encode(sum.bytes);
    let (algorithm, bytes) = if is_empty {
        EMPTY_CHECKSUM
    } else {
        (sum.algorithm, digits.as_str())
    };
    Ok(reply::document(
        &json!({ "FileChecksum": { "algorithm": algorithm, "bytes": bytes, "length": bytes.len() / 2 } }),
    ))
}

pub(super) async fn locations(call: Call) -> Result<Reply> {
    let ranges = call.ofs.locations(&call.path, call.query.range()?).await?;
    let blocks: Vec<_> = ranges.into_iter().map(block_location).collect();
    reply::counted(
        &json!({ "BlockLocations": { "BlockLocation": blocks } }),
        &call.memory(),
    )
}

fn block_location(LocatedRange { range, datanodes }: LocatedRange) -> Value {
    let paths: Vec<_> = datanodes
        .iter()
        .map(|(_, name, rack)| format!("{rack}/{name}"))
        .collect();
    let (hosts, names): (Vec<_>, Vec<_>) = datanodes
        .into_iter()
        .map(|(host, name, _)| (host, name))
        .unzip();
    json!({
        "offset": range.start,
        "length": range.end - range.start,
        "corrupt": false,
        "hosts": hosts,
        "names": names,
        "topologyPaths": paths,
        "cachedHosts": [],
        "storageTypes": vec!["DISK"; names.len()],
    })
}
