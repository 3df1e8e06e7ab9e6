//! The bodies of responses.

use std::io;

use axum::body::Body;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, Stream, StreamExt, TryStreamExt};
use http::{HeaderValue, header};
use ozone_client::acl::is_acl;
use ozone_client::ofs::{FileStatus, Kind};
use ozone_common::caller::NOBODY;
use ozone_gateway::Memory;
use ozone_telemetry::request;
use serde_json::{Value, json};

use crate::error::{RemoteError, Result};
use crate::query::MODE_BITS;

pub(crate) type Reply = http::Response<Body>;

pub(crate) const JSON: &str = "application/json";

pub(crate) fn typed(content_type: &'static str, body: impl Into<Body>) -> Reply {
    let mut reply = Reply::new(body.into());
    reply
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    reply
}

pub(crate) fn empty() -> Reply {
    Reply::new(Body::empty())
}

pub(crate) fn document(value: &Value) -> Reply {
    typed(JSON, value.to_string())
}

/// Like [`document`], for one that is large enough to count against the memory limit.
pub(crate) fn counted(value: &Value, memory: &Memory) -> Result<Reply> {
    Ok(typed(JSON, memory.count(value.to_string().into())?))
}

pub(crate) fn boolean(value: bool) -> Reply {
    document(&json!({ "boolean": value }))
}

pub(crate) fn path(path: impl ToString) -> Reply {
    document(&json!({ "Path": path.to_string() }))
}

/// Streams `frame`, with the items of `pages` in the empty array at its end. The failure of the first page is an error
/// status. That of a later one breaks the connection, in the middle of the document.
pub(crate) async fn paged(
    frame: Value,
    pages: impl Stream<Item = Result<Vec<Value>>> + Send + 'static,
    memory: Memory,
) -> Result<Reply> {
    let mut head = frame.to_string();
    let tail = head.split_off(head.rfind(']').unwrap_or(0));
    let mut is_first = true;
    let texts = pages.map_ok(move |page| {
        let mut text = String::new();
        for item in page {
            text.extend((!std::mem::take(&mut is_first)).then_some(','));
            text += &item.to_string();
        }
        text
    });
    let mut texts = Box::pin(texts.fuse());
    head.extend(texts.next().await.transpose()?);
    let head = memory.count(head.into())?;
    // A later page cannot be refused. It waits before it is fetched, for as much memory as the previous one took.
    let rest = stream::try_unfold(
        (texts, memory, head.len()),
        |(mut texts, memory, previous)| async move {
            let mut permit = memory.room(previous).await?;
            let text: Option<String> = texts.next().await.transpose()?;
            Ok::<_, RemoteError>(text.map(|text| {
                let length = text.len();
                // If the permit cannot grow, the next page waits for the larger size.
                permit.resize(length);
                let data = ozone_admission::counted(text.into(), permit);
                (data, (texts, memory, length))
            }))
        },
    );
    let all = stream::iter([Ok(head)])
        .chain(rest)
        .chain(stream::iter([Ok(Bytes::from(tail))]));
    Ok(typed(
        JSON,
        Body::from_stream(in_request(all).map_err(|error| io::Error::other(error.message))),
    ))
}

/// Keeps the request's id and interface for a body, which the connection polls after the handler has returned.
fn in_request<T: Send + 'static>(
    items: impl Stream<Item = T> + Send + 'static,
) -> BoxStream<'static, T> {
    struct Step<T>(BoxFuture<'static, Option<(T, Step<T>)>>);

    fn step<T: Send + 'static>(mut items: BoxStream<'static, T>) -> Step<T> {
        Step(Box::pin(request::carry(async move {
            let item = items.next().await?;
            Some((item, step(items)))
        })))
    }

    stream::unfold(step(items.boxed()), |next| next.0)
        .fuse()
        .boxed()
}

/// The users without an account on this host share one uid, so their files show the stored name.
pub(crate) fn owner(status: &FileStatus) -> &str {
    let named = status
        .row()
        .filter(|row| row.uid == NOBODY && row.owner.contains(char::is_alphabetic));
    named.map_or(status.owner.as_str(), |row| row.owner.as_str())
}

pub(crate) fn permission(status: &FileStatus) -> String {
    format!("{:o}", status.mode & MODE_BITS)
}

/// `suffix` is the name in a listing of a directory, and otherwise empty.
pub(crate) fn file_status(status: &FileStatus, suffix: &str) -> Value {
    let (kind, replication, block_size) = match status.kind {
        Kind::Directory => ("DIRECTORY", 0, 0),
        Kind::Symlink => ("SYMLINK", 0, 0),
        Kind::File | Kind::Special => ("FILE", status.replication, status.block_size),
    };
    let mut value = json!({
        "pathSuffix": suffix,
        "type": kind,
        "length": status.length,
        "owner": owner(status),
        "group": status.group,
        "permission": permission(status),
        "accessTime": status.accessed_ms,
        "modificationTime": status.modified_ms,
        "blockSize": block_size,
        "replication": replication,
    });
    if let Some(row) = status.row() {
        value["fileId"] = row.object_id.into();
        if row.xattrs.iter().any(|xattr| is_acl(&xattr.name)) {
            value["aclBit"] = true.into();
        }
        if let Some(scheme) = status.scheme() {
            value["ecBit"] = true.into();
            value["ecPolicy"] = scheme.to_string().into();
        }
        if status.kind == Kind::Symlink {
            value["symlink"] = String::from_utf8_lossy(&row.symlink_target).into();
        }
    }
    value
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn all_pages_of_a_listing_are_fetched_for_its_interface() {
        let pages = stream::iter(0..3).map(|_| Ok(vec![json!(request::current_service())]));
        let reply = request::begin("httpfs", paged(json!([]), pages, Memory::new(64 << 20))).await;
        let body = axum::body::to_bytes(reply.unwrap().into_body(), usize::MAX).await;
        assert_eq!(body.unwrap(), r#"["httpfs","httpfs","httpfs"]"#);
    }

    #[tokio::test]
    async fn a_listing_without_memory_is_refused_at_once() {
        let memory = Memory::new(64 << 10);
        let list = || {
            let page = vec![json!("x".repeat(100 << 10))];
            paged(json!([]), stream::iter([Ok(page)]), memory.clone())
        };
        let unread = list().await.unwrap();
        assert!(list().now_or_never().is_some_and(|it| it.is_err()));
        drop(unread);
        assert!(list().await.is_ok());
    }
}
