//! Statuses, listings and changes of names.

use std::time::Duration;

use futures::stream::{self, Stream, TryStreamExt};
use ozone_client::ofs::{FileStatus, Kind, Level, Listing, OfsError, Trash};
use ozone_gateway::Ticket;
use ozone_telemetry::metric;
use serde_json::{Value, json};

use crate::call::Call;
use crate::error::{Exception, RemoteError, Result};
use crate::reply::{self, Reply, file_status};

/// A response extension with the reason for which a request has failed despite its status.
#[derive(Clone)]
pub(crate) struct NoEffect(pub(crate) String);

pub(super) async fn status(call: Call) -> Result<Reply> {
    let mut status = file_status(&call.ofs.status(&call.path).await?, "");
    if call.path.level() == Level::Bucket {
        status["snapshotEnabled"] = true.into();
    }
    Ok(reply::document(&json!({ "FileStatus": status })))
}

pub(super) async fn link_target(call: Call) -> Result<Reply> {
    let status = call.ofs.status(&call.path).await?;
    let link = status.row().filter(|_| status.kind == Kind::Symlink);
    let link =
        link.ok_or_else(|| Exception::Io.with(format!("{} is not a symbolic link", call.path)))?;
    Ok(reply::path(String::from_utf8_lossy(&link.symlink_target)))
}

pub(super) fn pages(
    listing: Listing,
    ticket: Ticket,
) -> impl Stream<Item = Result<Vec<FileStatus>>> + Send {
    stream::try_unfold((listing, ticket), |(mut listing, ticket)| async move {
        let page = ticket.page(listing.next_page()).await??;
        Ok::<_, RemoteError>((!page.is_empty()).then_some((page, (listing, ticket))))
    })
}

fn entries(page: Vec<FileStatus>) -> Vec<Value> {
    page.iter()
        .map(|entry| file_status(entry, &entry.name))
        .collect()
}

fn statuses(entries: &[Value]) -> Value {
    json!({ "FileStatuses": { "FileStatus": entries } })
}

/// The listing of a file is its own status.
async fn own_status(call: &Call) -> Result<Value> {
    Ok(statuses(&[file_status(
        &call.ofs.status(&call.path).await?,
        "",
    )]))
}

pub(super) async fn list(call: Call) -> Result<Reply> {
    match call.ofs.list(&call.path).await {
        Err(OfsError::NotADirectory) => Ok(reply::document(&own_status(&call).await?)),
        listing => {
            reply::paged(
                statuses(&[]),
                pages(listing?, call.ticket.clone()).map_ok(entries),
                call.memory(),
            )
            .await
        }
    }
}

/// `remainingEntries` is 1 as long as any remain: counting them would cost a scan.
pub(super) async fn list_batch(call: Call) -> Result<Reply> {
    let (page, more) = match call.ofs.list(&call.path).await {
        Err(OfsError::NotADirectory) => (own_status(&call).await?, false),
        listing => next_batch(listing?, call.query.get("startafter").unwrap_or_default()).await?,
    };
    let mut batch = json!({ "DirectoryListing": { "remainingEntries": u8::from(more) } });
    batch["DirectoryListing"]["partialListing"] = page;
    reply::counted(&batch, &call.memory())
}

async fn next_batch(mut listing: Listing, after: &str) -> Result<(Value, bool)> {
    listing.start_after(after);
    let mut page = listing.next_page().await?;
    if listing.has_more() {
        // The client continues after the last name, which must therefore be exact.
        let last = page
            .iter()
            .rposition(|entry| !entry.name.contains(char::REPLACEMENT_CHARACTER));
        page.truncate(
            1 + last.ok_or_else(|| {
                Exception::Io.with("Too many names are not UTF-8: use LISTSTATUS")
            })?,
        );
    }
    Ok((statuses(&entries(page)), listing.has_more()))
}

pub(super) async fn mkdirs(call: Call) -> Result<Reply> {
    call.ofs
        .mkdirs_with(&call.path, call.query.new_mode()?)
        .await?;
    Ok(reply::boolean(true))
}

/// Whether the client is Hadoop's, whose `FileSystem.rename` must return `false` for a failure. Java names itself in each request.
fn is_hadoop(call: &Call) -> bool {
    let agent = call.head.headers.get(http::header::USER_AGENT);
    agent.is_some_and(|it| it.to_str().is_ok_and(|it| it.contains("Java/")))
}

/// With options, this is the rename of Hadoop's `FileContext`, which reports each failure as an exception. Without them,
/// HDFS answers a failure with the status 200 and `false`. fsspec and opendal read only the status, so only Hadoop gets that.
pub(super) async fn rename(call: Call) -> Result<Reply> {
    let (from, to) = (
        &call.path,
        call.absolute("destination", call.query.required("destination")?)?,
    );
    if call.query.get("renameoptions").is_some() {
        let [replace, ..] = call
            .query
            .words("renameoptions", ["OVERWRITE", "NONE", "TO_TRASH"])?;
        return match call.ofs.rename_exactly(from, &to, replace).await {
            Ok(()) => Ok(reply::empty()),
            Err(OfsError::IsADirectory) => {
                Err(Exception::Io.with(format!("A file cannot replace the directory {to}")))
            }
            Err(error) => Err(error.into()),
        };
    }
    let renamed = if to == *from || to == from.parent() {
        call.ofs.status(from).await.map(drop)
    } else {
        call.ofs.rename(from, &to).await
    };
    match renamed {
        Ok(()) => Ok(reply::boolean(true)),
        Err(
            reason @ (OfsError::NotFound
            | OfsError::Exists
            | OfsError::NotADirectory
            | OfsError::Refused(_)),
        ) if is_hadoop(&call) => {
            metrics::counter!(metric::HTTPFS_FALSE_RENAMES).increment(1);
            let mut reply = reply::boolean(false);
            reply.extensions_mut().insert(NoEffect(reason.to_string()));
            Ok(reply)
        }
        Err(error) => Err(error.into()),
    }
}

pub(super) async fn delete(call: Call) -> Result<Reply> {
    match call
        .ofs
        .delete(&call.path, call.query.flag("recursive", false)?)
        .await
    {
        Ok(()) => Ok(reply::boolean(true)),
        Err(OfsError::NotFound | OfsError::NotADirectory) => Ok(reply::boolean(false)),
        Err(error) => Err(error.into()),
    }
}

pub(super) async fn home(call: Call) -> Result<Reply> {
    Ok(reply::path(format!("/user/{}", call.user())))
}

pub(super) async fn trash_root(call: Call) -> Result<Reply> {
    let root = Trash::of_caller(&call.ofs, Duration::ZERO).root(&call.path);
    root.map(reply::path)
        .ok_or_else(|| Exception::Io.with("Each bucket has its own trash: name a path in a bucket"))
}
