//! Makes a request run once, although the kernel sends it again after the death of a server.
//!
//! One step decides whether a request has had its effect: a part in the write-back queue, or a call to the OM. The ledger
//! has that step from before its start until after the reply, and the OM keeps the outcome of the call for as long. The next
//! server asks for that outcome before it reads a request.

use std::sync::Arc;

use nix::errno::Errno;
use ozone_client::PendingCall;
use ozone_client::wire::om::om_request::Body as Request;
use parking_lot::Mutex;
use prost::Message;

use crate::errno::Result;
use crate::ledger::{Kind, Ledger, Record};
use crate::wire::batch_part::Change as PartChange;

/// `FUSE_UNIQUE_RESEND`: the bit in the id of a request that the kernel sends again.
pub(crate) const RESENT: u64 = 1 << 63;

tokio::task_local! {
    static CHANGE: Option<Arc<Change>>;
    static BATCH: Arc<BatchCall>;
}

pub(crate) fn is_resent(request: u64) -> bool {
    request & RESENT != 0
}

/// The record of a request without a reply.
#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Effect {
    /// The deciding call, while its outcome is only at the OM.
    #[prost(uint64, tag = "1")]
    pub(crate) call: u64,
    #[prost(bool, tag = "2")]
    pub(crate) is_applied: bool,
    /// The OM has dropped the outcome.
    #[prost(bool, tag = "3")]
    pub(crate) is_unknown: bool,
    /// The inode that was created, linked or moved, if the outcome names it.
    #[prost(uint64, tag = "4")]
    pub(crate) object_id: u64,
    /// The handle in the reply.
    #[prost(uint64, tag = "5")]
    pub(crate) handle: u64,
    /// The number of takeovers since.
    #[prost(uint32, tag = "6")]
    pub(crate) age: u32,
    /// The bytes that a copy has shared before `call`.
    #[prost(uint64, tag = "7")]
    pub(crate) copied: u64,
    #[prost(bool, tag = "8")]
    pub(crate) is_create: bool,
    /// The `handle` of a create may lack its record. The reply has then not been sent.
    #[prost(bool, tag = "9")]
    is_opening: bool,
    /// The create returns a handle, unlike `mkdir`, `mknod` and `symlink`.
    #[prost(bool, tag = "10")]
    pub(crate) opens_file: bool,
}

impl Effect {
    /// Whether only this record keeps the new file open, and an object unpublished. Later, that of its handle does.
    pub(crate) fn awaits_handle(&self) -> bool {
        self.is_create && (self.handle == 0 || self.is_opening)
    }
}

/// The kinds of changes that can decide a request.
#[derive(Clone, Copy)]
pub(crate) enum Step {
    Create,
    Link,
    Unlink,
    Rename,
    SetAttr,
    /// A commit of the request's own data. One of buffered data has a fencing token.
    Commit,
    /// One page of a copy.
    Copy,
}

impl Step {
    fn of_request(request: &Request) -> Option<Self> {
        match request {
            Request::Create(_) | Request::CreateSnapshotRequest(_) => Some(Self::Create),
            Request::Link(_) => Some(Self::Link),
            Request::Unlink(_) | Request::DeleteSnapshotRequest(_) => Some(Self::Unlink),
            Request::Rename(_) | Request::RenamePrefix(_) => Some(Self::Rename),
            Request::SetAttr(_) => Some(Self::SetAttr),
            Request::Commit(commit) if commit.fencing_token.is_none() => Some(Self::Commit),
            Request::CopyRange(_) => Some(Self::Copy),
            _ => None,
        }
    }

    /// A queued commit decides nothing: it holds buffered data.
    pub(crate) fn of_part(change: &PartChange) -> Option<Self> {
        match change {
            PartChange::Create(_) => Some(Self::Create),
            PartChange::Link(_) => Some(Self::Link),
            PartChange::Unlink(_) => Some(Self::Unlink),
            PartChange::Rename(_) => Some(Self::Rename),
            PartChange::SetAttr(_) => Some(Self::SetAttr),
            PartChange::Commit(commit) if commit.preallocate.is_some() => Some(Self::Commit),
            PartChange::Commit(_) | PartChange::Publish(_) => None,
        }
    }

    fn decides(self, op: &str) -> bool {
        match self {
            Self::Create => matches!(op, "create" | "mkdir" | "mknod" | "symlink"),
            Self::Link => op == "link",
            Self::Unlink => matches!(op, "unlink" | "rmdir"),
            Self::Rename => op == "rename",
            // A create truncates the file that another client has made first.
            Self::SetAttr => matches!(op, "setattr" | "setxattr" | "removexattr" | "create"),
            Self::Commit => matches!(op, "write" | "fallocate"),
            Self::Copy => op == "copy_file_range",
        }
    }
}

/// A request that changes the namespace or opens a handle. It must outlive the reply.
pub(crate) struct Change {
    ledger: Ledger,
    request: u64,
    op: &'static str,
    /// The effect of its runs in earlier servers.
    earlier: Effect,
    held: Mutex<Held>,
}

#[derive(Default)]
struct Held {
    recorded: Option<Effect>,
    call: Option<PendingCall>,
    unsent: Option<Arc<Record>>,
}

impl Change {
    /// `request` is the kernel's id. Returns `None` without a ledger.
    pub(crate) fn begin(ledger: &Ledger, request: u64, op: &'static str) -> Option<Arc<Self>> {
        if !ledger.is_kept() {
            return None;
        }
        let id = request & !RESENT;
        let recorded: Option<Effect> = is_resent(request)
            .then(|| ledger.get(Kind::Effect, id))
            .flatten();
        Some(Arc::new(Self {
            ledger: ledger.clone(),
            request: id,
            op,
            earlier: recorded.unwrap_or_default(),
            held: Mutex::new(Held {
                recorded,
                ..Held::default()
            }),
        }))
    }

    /// Runs `work` as a part of the request.
    pub(crate) fn scope<F: Future>(
        change: Option<Arc<Self>>,
        work: F,
    ) -> impl Future<Output = F::Output> {
        CHANGE.scope(change, work)
    }

    fn current() -> Option<Arc<Self>> {
        CHANGE.try_with(Option::clone).ok().flatten()
    }

    /// Returns the request of this task, if such a step decides it.
    pub(crate) fn decided_by(step: Step) -> Option<Arc<Self>> {
        Self::current().filter(|change| step.decides(change.op))
    }

    fn earlier() -> Result<Effect> {
        let earlier = Self::current()
            .map(|change| change.earlier)
            .unwrap_or_default();
        if earlier.is_unknown {
            return Err(Errno::EIO.into());
        }
        Ok(earlier)
    }

    /// Returns the [`Effect::object_id`] if an earlier server has carried out the request of this task. Fails with EIO if
    /// that is unknown.
    pub(crate) fn applied_earlier() -> Result<Option<u64>> {
        Self::earlier().map(|earlier| earlier.is_applied.then_some(earlier.object_id))
    }

    /// Like [`applied_earlier`](Self::applied_earlier), for a copy. Returns the number of bytes, if any.
    pub(crate) fn copied_earlier() -> Result<Option<u64>> {
        Self::earlier().map(|earlier| Some(earlier.copied).filter(|bytes| *bytes > 0))
    }

    /// Follows each page of the copy of this task.
    pub(crate) fn record_copied(bytes: u64) {
        if let Some(change) = Self::decided_by(Step::Copy) {
            change.record(|effect| (effect.call, effect.copied) = (0, effect.copied + bytes));
        }
    }

    /// Keeps the [`Kind::Unsent`] record of a buffered write until the reply.
    ///
    /// Suppose that a recall commits an append, and the server dies before its reply. Without the record, the next server
    /// would append the bytes again. With it, the descriptor fails.
    pub(crate) fn hold_until_reply(unsent: Option<Arc<Record>>) {
        if let Some(change) = Self::current() {
            change.held.lock().unsent = unsent;
        }
    }

    /// The id of the request in the ledger.
    pub(crate) fn id(&self) -> u64 {
        self.request
    }

    /// Returns the handle that an earlier server has opened for this request. The kernel has not received it, so the caller
    /// must close it.
    pub(crate) fn give_up_earlier_handle(&self) -> Option<u64> {
        let handle = Some(self.earlier.handle).filter(|handle| *handle != 0)?;
        self.record(|effect| effect.is_opening = effect.is_create);
        Some(handle)
    }

    fn record(&self, change: impl FnOnce(&mut Effect)) {
        let mut held = self.held.lock();
        let effect = held.recorded.get_or_insert_default();
        effect.is_create = Step::Create.decides(self.op);
        effect.opens_file = self.op == "create";
        change(effect);
        self.ledger.put(Kind::Effect, self.request, || *effect);
    }

    /// Precedes the record of a queued part, which outlasts the reply and so cannot tell whether that was sent.
    pub(crate) fn record_unanswered(&self) {
        self.record(|_| {});
    }

    pub(crate) fn record_applied(&self, object_id: u64) {
        self.record(|effect| {
            (effect.call, effect.is_applied, effect.object_id) = (0, true, object_id)
        });
    }

    /// Records the handle in the reply. `record_own` writes the record of the handle itself.
    pub(crate) fn record_handle(&self, handle: u64, record_own: impl FnOnce()) {
        let is_create = Step::Create.decides(self.op);
        self.record(|effect| (effect.handle, effect.is_opening) = (handle, is_create));
        record_own();
        if is_create {
            self.record(|effect| effect.is_opening = false);
        }
    }
}

impl Drop for Change {
    fn drop(&mut self) {
        // Precedes the end of the call, after which the OM may drop its outcome.
        if self.held.get_mut().recorded.is_some() {
            self.ledger.remove(Kind::Effect, self.request);
        }
    }
}

/// The record of the batch in flight.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct BatchRecord {
    #[prost(uint64, tag = "1")]
    pub(crate) call: u64,
    /// The ids of the records of its parts.
    #[prost(uint64, repeated, tag = "2")]
    pub(crate) parts: Vec<u64>,
    /// The request whose create follows them, or 0.
    #[prost(uint64, tag = "3")]
    pub(crate) create: u64,
}

/// The call of a batch. It must outlive the records of the parts that the OM has answered.
pub(crate) struct BatchCall {
    ledger: Ledger,
    held: Mutex<(BatchRecord, Option<PendingCall>)>,
}

impl BatchCall {
    pub(crate) fn new(ledger: &Ledger) -> Arc<Self> {
        Arc::new(Self {
            ledger: ledger.clone(),
            held: Mutex::default(),
        })
    }

    /// Records the call in which `send` sends this content.
    pub(crate) fn scope<F: Future>(
        self: Arc<Self>,
        content: BatchRecord,
        send: F,
    ) -> impl Future<Output = F::Output> {
        self.held.lock().0 = content;
        BATCH.scope(self, send)
    }

    fn record(&self, call: &PendingCall) {
        let (record, pending) = &mut *self.held.lock();
        record.call = call.id().get();
        self.ledger.put(Kind::Batch, 0, || record.clone());
        *pending = Some(call.clone());
    }
}

impl Drop for BatchCall {
    fn drop(&mut self) {
        self.ledger.remove(Kind::Batch, 0);
    }
}

/// Records a call to the OM if it decides a request or carries the queue.
pub(crate) fn watch_call(request: &Request, call: &PendingCall) {
    if matches!(request, Request::Batch(_)) {
        // Other tasks send only empty batches.
        let _ = BATCH.try_with(|batch| batch.record(call));
    } else if let Some(change) = Step::of_request(request).and_then(Change::decided_by) {
        change.record(|effect| effect.call = call.id().get());
        change.held.lock().call = Some(call.clone());
    }
}
