//! Continues the work of the mount's last server from the [ledger](crate::ledger), and prepares that for the next one
//! (docs/design/caching.md).

mod calls;
mod replies;

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use dashmap::DashSet;
use nix::errno::Errno;
use ozone_client::Client;
use ozone_macros::boxed_async;
use tokio::time::{Instant, sleep, sleep_until};

use crate::assembly::{Base, DataPath, Metadata};
use crate::cache::alias::inode_of;
use crate::cache::dirty_files::DirtyFiles;
use crate::cache::inode::Inode;
use crate::cache::inode::record::DraftRecord;
use crate::data::flush::Flusher;
use crate::data::publish::Publisher;
use crate::disk_cache::DiskCache;
use crate::errno::Result;
use crate::kernel::NodeMask;
use crate::ledger::Kind;
use crate::ledger::change::Effect;
use crate::session::requests::Requests;
use crate::session::sessions::SessionRecord;
use crate::session::tasks::Tasks;
use crate::settings::Settings;
use crate::vfs::Vfs;
use crate::vfs::live::open::Opener;
use crate::wire::InodeKind;
use crate::write_back::local_opens::LocalOpens;

/// Assumption: the names and attributes that a dead server has passed to the kernel under a lease expire within this time.
/// Until then the next server renews no lease, because it could not invalidate them.
const LAST_LEASE: Duration = Duration::from_millis(1250);
/// Pacing of the checks whether all writes are committed.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Number of files, or of blocks, that one request releases.
const RELEASE_BATCH: usize = 250;

/// The components that only a takeover needs from the [`Vfs`].
pub(super) struct Takeover {
    /// The restored inodes whose rows are still incomplete. `None` in the first server.
    inherited: Option<DashSet<u64>>,
    dirty: Arc<DirtyFiles>,
    requests: Arc<Requests>,
    local_opens: Arc<LocalOpens>,
    flusher: Arc<Flusher>,
    publisher: Arc<Publisher>,
    opener: Arc<Opener>,
    tasks: Tasks,
}

impl Takeover {
    pub(super) fn new(
        base: &Base,
        metadata: &Metadata,
        data: &DataPath,
        opener: &Arc<Opener>,
    ) -> Self {
        Self {
            inherited: None,
            dirty: base.dirty.clone(),
            requests: metadata.requests.clone(),
            local_opens: metadata.local_opens.clone(),
            flusher: data.flusher.clone(),
            publisher: data.publisher.clone(),
            opener: opener.clone(),
            tasks: base.tasks.clone(),
        }
    }

    /// Publishes a draft whose last handle was being released, and ends its pin.
    fn finish_draft(&self, inode: Arc<Inode>) {
        let (publisher, opener) = (self.publisher.clone(), self.opener.clone());
        self.tasks.spawn("publish", async move {
            // The publisher records and logs a failure.
            let _ = publisher.finish(&inode).await;
            opener.drop_reference(&inode, None).await;
        });
    }
}

#[boxed_async]
impl Vfs {
    /// Like [`Vfs::start`], with the session and the state in the ledger. Waits for an unavailable OM without a limit. After
    /// an error, the ledger serves a further attempt.
    pub(crate) async fn take_over(
        client: Client,
        settings: Settings,
        disk_cache: Option<Arc<DiskCache>>,
        (mask, root): (NodeMask, u64),
    ) -> Result<Arc<Self>> {
        let (began, ledger) = (Instant::now(), settings.ledger.clone());
        let named = HashSet::from_iter(calls::settle(&client, &ledger).await);
        let (base, due) = Self::connect(client, settings, disk_cache.as_ref()).await?;
        if base.settings.is_exclusive {
            base.sessions.inherit_bucket_lock();
        }
        let inherited = base.inodes.restore();
        let drafts = restore_files(&base, &named);
        let is_open = |handle| {
            base.handles.file(handle).is_ok() || base.snapshot_inodes.handle(handle).is_ok()
        };
        let locked = base.locks.restore(is_open);
        let session: SessionRecord = ledger.get(Kind::Session, 0).unwrap_or_default();
        base.queue.restore(&base.inodes, session.first_part);
        for ino in &inherited {
            base.inodes.drop_unused(*ino);
        }
        let (mut vfs, renewer) = Self::assemble(base, due, disk_cache, mask);
        vfs.root.store(root, Ordering::Relaxed);
        vfs.fences
            .resume(LAST_LEASE.saturating_sub(began.elapsed()));
        for inode in inherited.iter().filter_map(|ino| vfs.inodes.peek(*ino)) {
            vfs.moves
                .record(&inode, inode.parent().parent_id, &inode.reference().name);
        }
        vfs.takeover.inherited = Some(inherited.into_iter().collect());
        while let Err(error) = Box::pin(vfs.catch_up(&named)).await {
            if !error.is_transient() && !error.is(Errno::ETIMEDOUT) {
                ledger.freeze();
                return Err(error);
            }
            tracing::warn!(%error, "cannot continue the session of the last server yet: retrying");
            sleep(calls::RETRY_DELAY).await;
        }
        vfs.lock_manager.resume(locked);
        for draft in drafts {
            vfs.takeover.finish_draft(draft);
        }
        let stop = vfs.stop.subscribe();
        vfs.takeover.tasks.spawn("lease-renewer", async move {
            sleep_until(began + LAST_LEASE).await;
            renewer.run(stop).await;
        });
        Ok(Arc::new(vfs))
    }

    /// Sends the restored queue. Then releases the blocks of the last server, and the files that are neither open nor `named`.
    async fn catch_up(&self, named: &HashSet<u64>) -> Result<()> {
        let (session, namespace) = (
            self.sessions.ensure_open().await?,
            self.sessions.namespace(),
        );
        session.announce_open_files().await?;
        self.queue.drain().await?;
        let (mut files, mut blocks) = session.holdings().await?;
        let is_open = |id| self.inodes.peek(id).is_some_and(|it| it.is_open_at_om());
        files.retain(|id| !named.contains(id) && !is_open(*id));
        for closed in files.chunks(RELEASE_BATCH) {
            namespace.release(session.id(), closed.to_vec()).await?;
        }
        while !blocks.is_empty() {
            for unused in blocks.chunks(RELEASE_BATCH) {
                namespace
                    .release_blocks(session.id(), unused.to_vec())
                    .await?;
            }
            blocks = session.holdings().await?.1;
        }
        Ok(())
    }

    /// Drops the pages of the inherited open files: the last server may have died before an invalidation, or with their writes.
    /// Follows [`Vfs::set_kernel`].
    pub(crate) fn drop_inherited_pages(&self) {
        if self.takeover.inherited.is_some() {
            let invalidator = self.invalidator.clone();
            let dropped = self.lock_manager.inherited_pages.clone();
            self.takeover.tasks.spawn("inherited-pages", async move {
                invalidator.invalidate_open_files().await;
                dropped.cancel();
            });
        }
    }

    /// Whether a request for `node` must call [`Vfs::complete_inherited`] first.
    pub(crate) fn is_inherited(&self, node: u64) -> bool {
        let inherited = self.takeover.inherited.as_ref();
        inherited.is_some_and(|it| it.contains(&self.nodes().ino(inode_of(node))))
    }

    /// Fetches the rows of a restored inode and of the directories above it, on which rights and new modes depend. Fails
    /// with ESTALE for a removed file that the OM no longer keeps, which would otherwise look empty.
    pub(crate) async fn complete_inherited(&self, node: u64) -> Result<()> {
        let Some(inherited) = &self.takeover.inherited else {
            return Ok(());
        };
        let path = self.inodes.ancestors(self.nodes().ino(inode_of(node)));
        let path = Vec::from_iter(path.filter(|it| inherited.contains(&it.id)));
        for inode in path.iter().rev() {
            // The request meets a refusal by itself, if that concerns it.
            if let Err(error) = self.takeover.requests.revalidate_metadata(inode).await
                && error.is_transient()
            {
                return Err(error);
            }
            if inode.is_unlinked()
                && inode.with_row(|row| row.kind() == InodeKind::File && row.update_id == 0)
            {
                return Err(Errno::ESTALE.into());
            }
            inherited.remove(&inode.id);
        }
        Ok(())
    }

    /// Stops buffering, and returns when the end of this process would lose nothing. Requests are served meanwhile and afterwards.
    pub(crate) async fn prepare_handover(&self) {
        let takeover = &self.takeover;
        takeover.dirty.close();
        self.queue.close();
        let committed = async {
            loop {
                takeover.flusher.flush_all().await;
                if self.queue.drain().await.is_ok()
                    && self.ledger.count(Kind::Unsent) == 0
                    && takeover.local_opens.report().await.is_ok()
                {
                    break;
                }
                sleep(POLL_INTERVAL).await;
            }
        };
        // A failed mount has lost its buffers already, and the ledger says which.
        let _ = self.supervisor.unless_failed(Box::pin(committed)).await;
        if let Some(cache) = &self.disk_cache {
            cache.flush().await;
        }
    }
}

/// Restores the handles, the drafts, the split appends and the losses. Returns the drafts that no handle will publish, each with a pin.
fn restore_files(base: &Base, named: &HashSet<u64>) -> Vec<Arc<Inode>> {
    let (ledger, mut unowned) = (&base.settings.ledger, Vec::new());
    base.snapshot_inodes.restore();
    base.handles.restore(&base.inodes);
    for (id, record) in ledger.all::<DraftRecord>(Kind::Draft) {
        let Some(inode) = base.inodes.peek(id) else {
            ledger.remove(Kind::Draft, id);
            continue;
        };
        base.dirty.restore_draft(&inode, &record);
        let awaits_handle = record.is_new && named.contains(&id);
        if record.exists && !awaits_handle && inode.data().editors.lock().is_empty() {
            inode.add_handle(true);
            unowned.push(inode);
        }
    }
    for (id, file) in ledger.all::<u64>(Kind::Append) {
        let record = ledger.adopt(Kind::Append, id);
        if let Some(file) = base.inodes.peek(file).filter(|it| it.is_open()) {
            file.inherit_append(record);
        }
    }
    let unsent = ledger.all::<u64>(Kind::Unsent);
    let files = BTreeSet::from_iter(unsent.iter().map(|(_, file)| *file));
    for file in files.into_iter().filter_map(|id| base.inodes.peek(id)) {
        tracing::error!(inode = file.id, name = ?file.reference().name, "the last server has ended: {}", file.describe_loss());
        file.record_crash();
    }
    for (id, _) in unsent {
        ledger.remove(Kind::Unsent, id);
    }
    if base.inodes.any(|inode| inode.check_no_loss().is_err()) {
        base.losses.record();
    }
    let session = base.sessions.current();
    for file in base.inodes.open() {
        session.track_open(file.id);
    }
    // A new leader has not seen their creates, and the resent requests will not ask it.
    for (_, effect) in ledger.all::<Effect>(Kind::Effect) {
        if effect.opens_file && effect.is_applied && effect.awaits_handle() {
            session.track_open(effect.object_id);
        }
    }
    unowned
}
