//! Reads the journal of a bucket (docs/guide/undelete.md).

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use bytes::Bytes;
use ozone_proto::journal::{
    JournalEntry, JournalKind, JournalOperation, JournalPosition, ReadJournalRequest,
    ReadJournalResponse,
};
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;

use crate::objects::KeyName;
use crate::{ClientError, Objects, Result};

/// How long the OM holds a poll without an entry.
const POLL: Duration = Duration::from_secs(10);
/// Deadline of a poll. After it, the reader looks for another leader.
const POLL_TIMEOUT: Duration = Duration::from_secs(13);
/// Pacing: the pause of a reader that has caught up, so that it does not fetch a busy bucket's entries one by one.
const PACE: Duration = Duration::from_millis(50);

/// The entries that a reader wants.
#[derive(Debug, Clone, Default)]
pub struct Selection {
    /// The name of the volume.
    pub volume: String,
    /// The name of the bucket.
    pub bucket: String,
    /// A path in the bucket, with all below it. Empty for the whole bucket.
    pub path: Bytes,
    /// Whether `path` is any prefix of keys, as in S3.
    pub is_prefix: bool,
    /// Skips the entries before this time, in ms since the epoch.
    pub since_ms: i64,
}

impl Selection {
    /// Selects a path, with all below it, from `since_ms` on.
    pub fn of_path(name: KeyName<'_>, since_ms: i64) -> Self {
        Self {
            volume: name.volume.to_owned(),
            bucket: name.bucket.to_owned(),
            path: name.key.to_owned().into(),
            is_prefix: false,
            since_ms,
        }
    }
}

/// The place at which a reader begins.
#[derive(Debug, Clone, Copy)]
pub enum Start {
    /// At the oldest entry that the journal still has.
    Oldest,
    /// After the entries that exist at the first request.
    Now,
    /// Where an earlier reader has stopped.
    After(Cursor),
}

/// A place in the journal of one bucket. It is the same on all OMs, and its text is opaque.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cursor {
    bucket_id: u64,
    position: JournalPosition,
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let JournalPosition { index, ordinal } = self.position;
        write!(f, "{:016x}{index:016x}{ordinal:08x}", self.bucket_id)
    }
}

/// A text that is no [`Cursor`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected the `cursor` of a line of `ozone history --json`")]
pub struct InvalidCursor;

impl FromStr for Cursor {
    type Err = InvalidCursor;

    fn from_str(text: &str) -> Result<Self, InvalidCursor> {
        let parse = || {
            let bytes = hex::decode(text).ok()?;
            let (bucket, rest) = bytes.split_first_chunk()?;
            let (index, ordinal) = rest.split_first_chunk()?;
            Some(Self {
                bucket_id: u64::from_be_bytes(*bucket),
                position: JournalPosition {
                    index: u64::from_be_bytes(*index),
                    ordinal: u32::from_be_bytes(ordinal.try_into().ok()?),
                },
            })
        };
        parse().filter(|it| it.bucket_id != 0).ok_or(InvalidCursor)
    }
}

/// The result of one request. Any page may be empty.
#[derive(Debug, Clone, Default)]
pub struct JournalPage {
    /// The oldest first.
    pub entries: Vec<JournalEntry>,
    /// Entries between the previous page and this one are lost.
    pub has_gap: bool,
    /// The journal had no further entries.
    pub is_at_end: bool,
}

/// Reads the entries that its caller may see, each once and in order, also through changes of the leader. The OM checks
/// the rights for each page anew. A failed or cancelled call leaves the reader in its place.
#[derive(Debug, Clone)]
pub struct JournalReader {
    objects: Objects,
    /// For the next page.
    request: ReadJournalRequest,
    /// The last page had the newest entries.
    has_caught_up: bool,
}

impl Objects {
    /// Returns a reader of a bucket's journal. It sends no request yet.
    pub fn journal(&self, selection: Selection, start: Start) -> JournalReader {
        let cursor = match start {
            Start::After(cursor) => Some(cursor),
            Start::Oldest | Start::Now => None,
        };
        JournalReader {
            objects: self.clone(),
            has_caught_up: false,
            request: ReadJournalRequest {
                volume: selection.volume,
                bucket: selection.bucket,
                path: selection.path,
                is_prefix: selection.is_prefix,
                since_ms: selection.since_ms,
                from_now: matches!(start, Start::Now),
                after: cursor.map(|it| it.position),
                bucket_id: cursor.map_or(0, |it| it.bucket_id),
                ..Default::default()
            },
        }
    }
}

impl JournalReader {
    /// Makes the first request wait until mounts have sent their buffered changes, which interrupts their writers once.
    pub fn with_buffered_changes(mut self) -> Self {
        self.request.recalls = true;
        self
    }

    /// Returns the next page, without waiting for entries.
    pub async fn read(&mut self) -> Result<JournalPage> {
        if self.request.recalls {
            self.recall().await?;
            self.request.recalls = false;
        }
        let request = Request::ReadJournal(self.request.clone());
        let reply = self.objects.call(request).await?;
        self.advance(reply)
    }

    /// The caller may see entries although it may not list the path any more, or not yet. It then goes without a recall.
    async fn recall(&self) -> Result<()> {
        let mut path = self.request.path.to_vec();
        if !self.request.is_prefix && path.last().is_some_and(|it| *it != b'/') {
            path.push(b'/');
        }
        let request = ReadJournalRequest {
            path: path.into(),
            from_now: true,
            ..self.request.clone()
        };
        match self.objects.call(Request::ReadJournal(request)).await {
            Err(error) if error.om_status() != Some(Status::PermissionDenied) => Err(error),
            _ => Ok(()),
        }
    }

    /// Like [`read`](Self::read), but waits some seconds if there is no entry.
    pub async fn wait(&mut self) -> Result<JournalPage> {
        if self.request.recalls {
            return self.read().await;
        }
        if self.has_caught_up {
            tokio::time::sleep(PACE).await;
        }
        let request = Request::ReadJournal(ReadJournalRequest {
            wait_ms: POLL.as_millis() as u32,
            ..self.request.clone()
        });
        let om = self.objects.namespace().om();
        match om.poll(request, POLL_TIMEOUT).await {
            Some(reply) => self.advance(reply?),
            None => self.read().await,
        }
    }

    fn advance(&mut self, reply: Option<Response>) -> Result<JournalPage> {
        let reply = response_of(reply)?;
        let request = &mut self.request;
        (request.after, request.bucket_id) = (reply.next, reply.bucket_id);
        request.from_now = false;
        self.has_caught_up = reply.is_at_end && !reply.entries.is_empty();
        Ok(reply.into())
    }

    /// Returns a reader of the names below the directory of an entry that has `is_tree`.
    pub fn tree(&self, entry: &JournalEntry) -> TreeReader {
        TreeReader {
            objects: self.objects.clone(),
            request: ReadJournalRequest {
                tree: entry.position,
                ..self.request.clone()
            },
            is_at_end: false,
        }
    }

    /// Returns the place after the last page.
    pub fn cursor(&self) -> Option<Cursor> {
        Some(self.cursor_at(self.request.after?))
    }

    /// Returns the place after an entry of the last page.
    pub fn cursor_of(&self, entry: &JournalEntry) -> Cursor {
        self.cursor_at(entry.position.unwrap_or_default())
    }

    fn cursor_at(&self, position: JournalPosition) -> Cursor {
        Cursor {
            bucket_id: self.request.bucket_id,
            position,
        }
    }
}

/// Reads the rename or deletion of a directory as one entry for each name that was below it.
#[derive(Debug, Clone)]
pub struct TreeReader {
    objects: Objects,
    request: ReadJournalRequest,
    is_at_end: bool,
}

impl TreeReader {
    /// Returns the next page. After a gap, names may be missing that have gone since.
    pub async fn read(&mut self) -> Result<JournalPage> {
        let request = Request::ReadJournal(self.request.clone());
        let reply = response_of(self.objects.call(request).await?)?;
        (self.request.after_key, self.is_at_end) = (reply.last_key.clone(), reply.is_at_end);
        Ok(reply.into())
    }

    /// Whether the last page has been read.
    pub fn is_at_end(&self) -> bool {
        self.is_at_end
    }
}

fn response_of(reply: Option<Response>) -> Result<ReadJournalResponse> {
    match reply {
        Some(Response::ReadJournal(reply)) => Ok(reply),
        _ => Err(ClientError::protocol(
            "OM",
            "missing response body for ReadJournal",
        )),
    }
}

impl From<ReadJournalResponse> for JournalPage {
    fn from(reply: ReadJournalResponse) -> Self {
        Self {
            entries: reply.entries,
            has_gap: reply.has_gap,
            is_at_end: reply.is_at_end,
        }
    }
}

/// Returns the word that users see for an operation.
pub fn operation_name(operation: JournalOperation) -> &'static str {
    match operation {
        JournalOperation::Unknown => "unknown",
        JournalOperation::Create => "create",
        JournalOperation::Write => "write",
        JournalOperation::Delete => "delete",
        JournalOperation::Rename => "rename",
        JournalOperation::Link => "link",
        JournalOperation::Rights => "rights",
        JournalOperation::Undelete => "undelete",
        JournalOperation::DeleteVersion => "delete-version",
    }
}

/// Returns the word that users see for the kind of an inode.
pub fn kind_name(kind: JournalKind) -> &'static str {
    match kind {
        JournalKind::File => "file",
        JournalKind::Directory => "directory",
        JournalKind::Symlink => "symlink",
        JournalKind::Special => "special",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_survives_its_text_and_a_damaged_text_is_refused() {
        let cursor = Cursor {
            bucket_id: u64::MAX - 1,
            position: JournalPosition {
                index: 7 << 40,
                ordinal: u32::MAX,
            },
        };
        let text = cursor.to_string();
        assert_eq!(text.parse(), Ok(cursor));
        for damaged in ["", &text[2..], &format!("{text}00"), &"0".repeat(40)] {
            assert_eq!(damaged.parse::<Cursor>(), Err(InvalidCursor), "{damaged}");
        }
    }
}
