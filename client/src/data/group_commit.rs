//! Group commit of small uploads (docs/design/data-path.md). The uploads that complete while a group is being stored form the next
//! group. They share one lookup of the bucket, one block and its flushes. Each then commits its own key.
//!
//! Example: a gateway stores upload A at once, in a new block. Meanwhile B and C arrive. When A is durable, their group
//! takes over its writer and appends both. The OM refuses B, whose bytes become garbage. No further group waits, so the
//! block is released after the last of the three commits.
//!
//! An upload within the inline limit joins a group only under load, when a block costs less than the OM's log and database.

use std::collections::HashMap;
use std::mem::take;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use ozone_model::Redundancy;
use ozone_proto::namespace::{DirRef, Extent};
use ozone_telemetry::request::carry;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, timeout};

use super::{Data, FileWriter, uncommitted};
use crate::session::Session;
use crate::{Claims, ClientError, Result};

/// Uploads below this size may join a group. No erasure code has a smaller cell, so each alone would fill none.
pub(crate) const SMALL_UPLOAD_BYTES: u64 = 512 << 10;
/// A group of this size starts at once on a new block, so that one pipeline does not limit a bucket.
const GROUP_BYTES: usize = 2 << 20;
/// A writer that has stored so much takes no further group. This bounds the garbage that one key can keep.
const WRITER_BYTES: usize = 4 << 20;
/// Behind so many bytes of inline files for one bucket, a block costs less than the OM's log and database. Further uploads
/// of that scope then join its groups.
pub const BUSY_BYTES: usize = 256 << 10;
/// Deadline after which such an upload is stored inline after all, because that needs no datanode.
const INLINE_TIMEOUT: Duration = Duration::from_secs(2);
/// Pacing: no such upload joins a group for so long after one has missed that deadline.
const INLINE_PAUSE: Duration = Duration::from_secs(30);
/// Pacing: the longest wait for the previous group, and for the lookup of another key. Only a stall reaches it.
const STALL_TIMEOUT: Duration = Duration::from_millis(500);

/// Dropping the last clone releases the blocks.
pub(crate) type SharedWriter = Arc<tokio::sync::Mutex<FileWriter>>;

/// Uploads of one scope may share a block.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Scope {
    /// Only the first member's rights are checked before the data is stored, so all need the same credential.
    pub(crate) identity: (String, Option<IpAddr>, Claims),
    pub(crate) volume: String,
    pub(crate) bucket: String,
    pub(crate) replication: Option<Redundancy>,
}

/// The bucket and the owner of new blocks.
pub(crate) struct Destination {
    pub(crate) dir: DirRef,
    pub(crate) encrypts: bool,
    pub(crate) session: Arc<Session>,
}

/// The durable data of one upload.
#[derive(Debug)]
pub(crate) struct Stored {
    pub(crate) extents: Vec<Extent>,
    pub(crate) session: u64,
    /// Must outlive the commit.
    pub(crate) writer: SharedWriter,
}

/// The newest group of each scope, until it ends.
#[derive(Debug, Default)]
pub(super) struct Groups(Mutex<HashMap<Scope, Newest>>);

/// The bytes of the uploads of each scope that could be inline, from the end of their data until their commit.
#[derive(Debug, Default)]
pub(super) struct InlineLoads {
    bytes: Mutex<HashMap<Scope, usize>>,
    /// The last time that one has missed its deadline.
    timed_out: Mutex<Option<Instant>>,
}

/// Counts one upload in [`InlineLoads`] until dropped.
#[derive(Debug)]
pub(crate) struct InlineLoad {
    all: Arc<InlineLoads>,
    scope: Scope,
    bytes: usize,
    /// Whether the upload should join a group.
    pub(crate) is_busy: bool,
}

impl InlineLoad {
    /// Waits for the upload's group. Returns `None` if the upload must be stored inline after all.
    pub(crate) async fn await_group(
        &self,
        storing: impl Future<Output = Option<Result<Stored>>>,
    ) -> Option<Stored> {
        let stored = timeout(INLINE_TIMEOUT, storing).await;
        if stored.is_err() {
            *self.all.timed_out.lock() = Some(Instant::now());
        }
        stored.ok()??.ok()
    }
}

impl Drop for InlineLoad {
    fn drop(&mut self) {
        let mut all = self.all.bytes.lock();
        let Some(bytes) = all.get_mut(&self.scope) else {
            return;
        };
        *bytes -= self.bytes;
        if *bytes == 0 {
            all.remove(&self.scope);
        }
    }
}

#[derive(Debug)]
struct Newest {
    group: Arc<Group>,
    /// Resolves when the group ends, with its writer if the next group may use that.
    ended: oneshot::Receiver<GroupWriter>,
}

#[derive(Debug, Default)]
struct Group {
    members: Mutex<Members>,
    full: Notify,
}

#[derive(Debug, Default)]
struct Members {
    contents: Vec<Bytes>,
    /// Dropped if the upload must be stored alone.
    replies: Vec<oneshot::Sender<Result<Stored>>>,
    bytes: usize,
    is_closed: bool,
}

#[derive(Debug)]
struct GroupWriter {
    shared: SharedWriter,
    dir: DirRef,
    session: u64,
    is_plain: bool,
    bytes: usize,
}

/// Why a group was not stored.
enum Failure {
    /// It may concern only the key of the first member.
    Lookup(ClientError),
    Write(ClientError),
    /// The remaining members are stored alone.
    Dissolved,
}

impl Group {
    /// Returns `None` if the group is full or has started.
    fn add(&self, content: &Bytes) -> Option<oneshot::Receiver<Result<Stored>>> {
        let mut members = self.members.lock();
        if members.is_closed {
            return None;
        }
        let (reply, outcome) = oneshot::channel();
        members.contents.push(content.clone());
        members.replies.push(reply);
        members.bytes += content.len();
        if members.bytes >= GROUP_BYTES {
            members.is_closed = true;
            self.full.notify_one();
        }
        Some(outcome)
    }

    /// Waits until the group is due. Returns the writer of the previous group, if that has passed it on.
    async fn await_turn(&self, previous: Option<Newest>) -> Option<GroupWriter> {
        let ended = previous?.ended;
        tokio::select! {
            biased;
            writer = ended => writer.ok(),
            () = self.full.notified() => None,
            () = sleep(STALL_TIMEOUT) => None,
        }
    }

    /// Returns the members. A cancelled one keeps its place, without content.
    fn close(&self) -> Members {
        let mut open = self.members.lock();
        let mut members = take(&mut *open);
        open.is_closed = true;
        for (content, reply) in members.contents.iter_mut().zip(&members.replies) {
            if reply.is_closed() {
                *content = Bytes::new();
            }
        }
        members
    }
}

impl Data {
    /// Counts an upload of at least one byte that is within the inline limit.
    pub(crate) fn count_inline(&self, scope: Scope, bytes: usize) -> InlineLoad {
        let all = self.env.inline_loads.clone();
        let before = {
            let mut loads = all.bytes.lock();
            let load = loads.entry(scope.clone()).or_default();
            std::mem::replace(load, *load + bytes)
        };
        let is_paused = (*all.timed_out.lock()).is_some_and(|it| it.elapsed() < INLINE_PAUSE);
        InlineLoad {
            all,
            scope,
            bytes,
            is_busy: before >= BUSY_BYTES && !is_paused,
        }
    }

    /// Makes a small upload durable together with others of its scope. Returns `None` if the caller must store it alone.
    /// Only the `lookup` of a group's first member runs. Cancel safe.
    pub(crate) async fn store_in_group(
        &self,
        scope: Scope,
        content: &Bytes,
        lookup: BoxFuture<'static, Result<Destination>>,
    ) -> Option<Result<Stored>> {
        self.join_group(scope, content, lookup)?.await.ok()
    }

    fn join_group(
        &self,
        scope: Scope,
        content: &Bytes,
        lookup: BoxFuture<'static, Result<Destination>>,
    ) -> Option<oneshot::Receiver<Result<Stored>>> {
        let mut groups = self.env.groups.0.lock();
        if let Some(outcome) = groups.get(&scope).and_then(|it| it.group.add(content)) {
            return Some(outcome);
        }
        let (group, (end, ended)) = (Arc::new(Group::default()), oneshot::channel());
        let outcome = group.add(content);
        let newest = Newest {
            group: group.clone(),
            ended,
        };
        let (data, previous) = (self.clone(), groups.insert(scope.clone(), newest));
        drop(groups);
        // In its own task, so that no member depends on the request of another.
        tokio::spawn(carry(Box::pin(async move {
            let writer = group.await_turn(previous).await;
            let Members {
                contents,
                mut replies,
                ..
            } = group.close();
            let outcome = tokio::select! {
                biased;
                _ = join_all(replies.iter_mut().map(|it| it.closed())) => Err(Failure::Dissolved),
                outcome = data.store_group(contents, lookup, scope.replication, writer) => outcome,
            };
            // Before the replies, so that consecutive uploads of one client never share a block.
            data.env.groups.remove(&scope, &group);
            if let Some(writer) = reply(replies, outcome) {
                // There may be no next group.
                let _ = end.send(writer);
            }
        })));
        outcome
    }

    /// The lookup begins after the last member has arrived, so each sees all earlier changes of the bucket.
    async fn store_group(
        &self,
        contents: Vec<Bytes>,
        lookup: BoxFuture<'static, Result<Destination>>,
        replication: Option<Redundancy>,
        previous: Option<GroupWriter>,
    ) -> Result<(Vec<Vec<Extent>>, GroupWriter), Failure> {
        let is_shared = contents.len() > 1;
        let found = match is_shared {
            // A paused mount may hold the directory of the first key.
            true => timeout(STALL_TIMEOUT, lookup)
                .await
                .map_err(|_| Failure::Dissolved)?,
            false => lookup.await,
        };
        let Destination {
            dir,
            encrypts,
            session,
        } = found.map_err(Failure::Lookup)?;
        // Each key of a GDPR bucket needs a secret of its own.
        if is_shared && dir.bucket().is_gdpr() {
            return Err(Failure::Dissolved);
        }
        // A secret serves one group, because the bucket may have another key for the next.
        let is_plain = !encrypts && !dir.bucket().is_gdpr();
        let mut writer = previous
            .filter(|it| is_plain && it.is_plain && it.bytes < WRITER_BYTES)
            .filter(|it| (it.dir, it.session) == (dir, session.id()))
            .unwrap_or_else(|| GroupWriter {
                shared: Arc::new(
                    self.waiting_writer(dir, &session, replication, encrypts)
                        .into(),
                ),
                dir,
                session: session.id(),
                is_plain,
                bytes: 0,
            });
        let maps = writer.store(&contents).await.map_err(Failure::Write)?;
        Ok((maps, writer))
    }
}

impl Groups {
    /// Forgets the scope, unless a newer group follows `group`.
    fn remove(&self, scope: &Scope, group: &Arc<Group>) {
        let mut groups = self.0.lock();
        if groups
            .get(scope)
            .is_some_and(|it| Arc::ptr_eq(&it.group, group))
        {
            groups.remove(scope);
        }
    }
}

impl GroupWriter {
    async fn store(&mut self, contents: &[Bytes]) -> Result<Vec<Vec<Extent>>> {
        self.bytes += contents.iter().map(Bytes::len).sum::<usize>();
        let files = Vec::from_iter(contents.iter().map(|content| match content.is_empty() {
            true => Vec::new(),
            false => vec![(0, content.clone())],
        }));
        let mut writer = self.shared.lock().await;
        let maps = writer.store_files(&files).await?;
        Box::pin(uncommitted::confirm(&mut writer, &maps.concat())).await?;
        Ok(maps)
    }
}

/// Answers the members that still wait. Returns the writer after a success: a failed one still buffers its data.
fn reply(
    replies: Vec<oneshot::Sender<Result<Stored>>>,
    outcome: Result<(Vec<Vec<Extent>>, GroupWriter), Failure>,
) -> Option<GroupWriter> {
    let (error, concerned) = match outcome {
        Ok((maps, writer)) => {
            for (reply, extents) in replies.into_iter().zip(maps) {
                let _ = reply.send(Ok(Stored {
                    extents,
                    session: writer.session,
                    writer: writer.shared.clone(),
                }));
            }
            return Some(writer);
        }
        Err(Failure::Lookup(error)) => (error, 1),
        Err(Failure::Write(error)) => (error, replies.len()),
        Err(Failure::Dissolved) => return None,
    };
    for reply in replies.into_iter().take(concerned) {
        let _ = reply.send(Err(error.clone()));
    }
    None
}
