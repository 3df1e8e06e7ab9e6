//! The history of a path, for the console. The OM answers as it would to the visitor.

use std::collections::VecDeque;

use ozone_client::journal::{Selection, Start, kind_name, operation_name};
use ozone_proto::journal::{JournalEntry, JournalOperation};
use tokio::time::Instant;

use super::replies::history::{PathChange, PathHistory};
use super::{ApiError, Call, DEADLINE, Result, key_name};

pub(super) async fn list(call: Call) -> Result<PathHistory> {
    let (name, limit) = (key_name(call.text("path")), call.limit()?);
    if name.bucket.is_empty() {
        return Err(ApiError::invalid(
            "each bucket has its own history: give /VOLUME/BUCKET, or a path in it",
        ));
    }
    let selection = Selection::of_path(name, call.parsed("since", 0)?);
    let client = call.client().await?;
    let reader = client.objects().journal(selection, Start::Oldest);
    let mut reader = reader.with_buffered_changes();
    let (mut newest, mut more, began) = (VecDeque::new(), false, Instant::now());
    loop {
        let page = reader.read().await?;
        newest.extend(page.entries);
        more |= page.has_gap || newest.len() > limit;
        newest.drain(..newest.len().saturating_sub(limit));
        if page.is_at_end {
            let changes = newest.into_iter().rev().map(change).collect();
            return Ok(PathHistory { changes, more });
        }
        if began.elapsed() > DEADLINE {
            return Err(ApiError::invalid(
                "the journal is too long for this page: choose a shorter period, or run `ozone history`",
            ));
        }
    }
}

fn change(entry: JournalEntry) -> PathChange {
    let text = |path: &[u8]| String::from_utf8_lossy(path).into_owned();
    PathChange {
        time: entry.time_ms,
        operation: operation_name(entry.operation()),
        kind: kind_name(entry.kind()),
        key: text(&entry.path),
        new_key: (entry.operation() == JournalOperation::Rename).then(|| text(&entry.new_path)),
        user: entry.user,
        host: entry.host,
        interface: entry.interface,
    }
}
