//! The upload of queued content that is too large, or too plentiful, to be stored inline.
//!
//! Files that are closed in quick succession form a group, which shares one block, and thus its requests and fsyncs.
//! The batch waits for the group. An upload keeps its bytes, and returns them inline if the group fails. Acknowledged
//! content therefore needs no datanode, and a hanging one delays the queue only for [`TIMEOUT`].

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use ozone_client::data::BUSY_BYTES;
use ozone_client::model::Redundancy;
use ozone_client::timesheet::Waiting;
use ozone_client::{ClientError, FileWriter, inline_extents};
use ozone_macros::boxed_async;
use ozone_telemetry::request::carry;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use crate::cache::write_buffer::dirty_map::Piece;
use crate::wire::{self, DirRef, Extent};
use crate::write_back_queue::WRITE_BACK_AGE;

/// A change waits this long in the queue anyway, unless a program or another client asks for it.
const TIMEOUT: Duration = WRITE_BACK_AGE;
/// How long a group waits for more files, unless it is full or a batch needs it.
const LINGER: Duration = Duration::from_millis(50);
/// Capacity of a group.
const GROUP_BYTES: usize = 2 << 20;
/// A file of this size has its own block, whose space its deletion frees without a compaction.
const OWN_BLOCK_BYTES: usize = 1 << 20;

/// The durable extents of each file, and the writer that keeps their blocks allocated until they are committed.
type Stored = Arc<(Vec<Vec<Extent>>, FileWriter)>;

/// Starts uploads.
pub(crate) struct Uploader {
    runtime: Handle,
    newest: Mutex<Weak<Group>>,
    /// The bucket of the latest small files, and at most how many of their bytes are queued.
    small_files: Mutex<(u64, usize)>,
    failed: Arc<AtomicBool>,
}

/// Files of one bucket, session, redundancy and encryption. Dropping the group releases its blocks.
struct Group {
    bucket: u64,
    session: u64,
    redundancy: Option<Redundancy>,
    encrypts: bool,
    intake: Arc<Intake>,
    stored: Shared<BoxFuture<'static, Option<Stored>>>,
}

/// Collects the files of a group.
struct Intake {
    /// `None` once they are being written.
    files: Mutex<Option<Files>>,
    due: Notify,
}

struct Files {
    contents: Vec<Vec<Piece>>,
    /// Bytes that still fit.
    room: usize,
}

/// The upload of one file.
pub(crate) struct Upload {
    group: Arc<Group>,
    index: usize,
    pieces: Vec<Piece>,
}

impl Uploader {
    pub(crate) fn new(runtime: &Handle) -> Self {
        Self {
            runtime: runtime.clone(),
            newest: Mutex::default(),
            small_files: Mutex::default(),
            failed: Arc::default(),
        }
    }

    /// True from a failed upload until [`resume`](Self::resume).
    pub(crate) fn has_failed(&self) -> bool {
        self.failed.load(Ordering::Relaxed)
    }

    /// Records that datanodes store data again.
    pub(crate) fn resume(&self) {
        self.failed.store(false, Ordering::Relaxed);
    }

    /// Counts a file in `dir` that could be inline, and returns whether to upload it. The whole queue has `queued` bytes.
    /// Files of alternating buckets, or with secrets of their own, stay inline, because each would get its own block.
    pub(crate) fn prefers_block(&self, dir: DirRef, bytes: usize, queued: usize) -> bool {
        let mut latest = self.small_files.lock();
        let before = match latest.0 == dir.bucket_id {
            true => latest.1.min(queued),
            false => 0,
        };
        *latest = (dir.bucket_id, before + bytes);
        bytes > 0 && before >= BUSY_BYTES && !dir.bucket().is_gdpr()
    }

    /// Uploads `pieces` for a file in `dir`. `writer` creates a writer of `session`.
    pub(crate) fn start(
        &self,
        dir: DirRef,
        session: u64,
        redundancy: Option<Redundancy>,
        encrypts: bool,
        pieces: Vec<Piece>,
        writer: impl FnOnce() -> FileWriter,
    ) -> Upload {
        let mut newest = self.newest.lock();
        if let Some(group) = newest.upgrade() {
            // Each file of a GDPR bucket needs a secret of its own.
            if (
                group.bucket,
                group.session,
                group.redundancy,
                group.encrypts,
            ) == (dir.bucket_id, session, redundancy, encrypts)
                && !dir.bucket().is_gdpr()
                && let Some(index) = group.intake.add(&pieces)
            {
                return Upload {
                    group,
                    index,
                    pieces,
                };
            }
            group.intake.due.notify_one();
        }
        let intake = Arc::new(Intake {
            files: Mutex::new(Some(Files {
                contents: vec![pieces.clone()],
                room: GROUP_BYTES - space_for(&pieces),
            })),
            due: Notify::new(),
        });
        let task = write_group(intake.clone(), writer(), self.failed.clone());
        let task = AbortOnDropHandle::new(self.runtime.spawn(carry(task)));
        let group = Arc::new(Group {
            bucket: dir.bucket_id,
            redundancy,
            encrypts,
            session,
            intake,
            stored: async move { task.await.ok().flatten() }.boxed().shared(),
        });
        *newest = Arc::downgrade(&group);
        Upload {
            group,
            index: 0,
            pieces,
        }
    }
}

impl Intake {
    /// Returns the index of the file, or `None` if it is too late or too large.
    fn add(&self, pieces: &[Piece]) -> Option<usize> {
        let mut files = self.files.lock();
        let files = files.as_mut()?;
        files.room = files.room.checked_sub(space_for(pieces))?;
        files.contents.push(pieces.to_vec());
        Some(files.contents.len() - 1)
    }

    async fn close(&self) -> Vec<Vec<Piece>> {
        let _ = timeout(LINGER, self.due.notified()).await;
        let files = self.files.lock().take();
        files.map(|files| files.contents).unwrap_or_default()
    }
}

/// Returns the bytes of a group's capacity that a file takes.
fn space_for(pieces: &[Piece]) -> usize {
    let size = pieces.iter().map(|(_, data)| data.len()).sum();
    if size < OWN_BLOCK_BYTES {
        size
    } else {
        GROUP_BYTES
    }
}

async fn write_group(
    intake: Arc<Intake>,
    mut writer: FileWriter,
    failed: Arc<AtomicBool>,
) -> Option<Stored> {
    let stored = timeout(TIMEOUT, async {
        writer.store_files(&intake.close().await).await
    })
    .await;
    let error = match stored {
        Ok(Ok(extents)) => return Some(Arc::new((extents, writer))),
        Ok(Err(error)) => error.to_string(),
        Err(elapsed) => elapsed.to_string(),
    };
    if !failed.swap(true, Ordering::Relaxed) {
        tracing::warn!(
            error,
            "cannot upload a closed file: the OM stores it, and closes wait for datanodes"
        );
    }
    None
}

#[boxed_async]
impl Upload {
    pub(super) fn pieces(&self) -> &[Piece] {
        &self.pieces
    }

    /// Waits for the end of the upload. Returns inline extents if it failed.
    pub(super) async fn extents(&self) -> Vec<Extent> {
        self.group.intake.due.notify_one();
        let _waiting = Waiting::for_datanodes();
        match self.group.stored.clone().await {
            Some(stored) => stored.0[self.index].clone(),
            None => inline_extents(self.pieces.clone()),
        }
    }
}

/// Makes `pieces` and all earlier data of `writer` durable, and returns their extents.
pub(crate) async fn store(
    writer: &mut FileWriter,
    pieces: Vec<Piece>,
) -> std::result::Result<Vec<wire::Extent>, ClientError> {
    let _waiting = Waiting::for_datanodes();
    for (offset, bytes) in pieces {
        writer.write(offset, bytes).await?;
    }
    writer.flush().await
}
