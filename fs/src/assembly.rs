//! Builds the components below the trees, from the bottom up, and starts their tasks.
//!
//! The groups exist only during the start. Each component keeps just the arguments of its constructor.

use std::sync::Arc;

use ozone_client::{Claims, Client};
use ozone_common::clock::Clock;
use ozone_macros::boxed_async;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::cache::dirty_files::DirtyFiles;
use crate::cache::handles::HandleTable;
use crate::cache::inode::table::InodeTable;
use crate::cache::inode::{ROOT, ROOT_DIR};
use crate::cache::leases::Leases;
use crate::cache::listing::positions::Positions;
use crate::cache::snapshot_inodes::SnapshotInodes;
use crate::coherence::orphans::{OrphanQueue, OrphanReleaser};
use crate::coherence::page_lease::PageLease;
use crate::coherence::recalls::Recalls;
use crate::coherence::renewal::LeaseRenewer;
use crate::coherence::revoke::Revoker;
use crate::coherence::stalls::StallReporter;
use crate::data::background::BackgroundFlusher;
use crate::data::commit::Committer;
use crate::data::flush::Flusher;
use crate::data::neighbours::Neighbours;
use crate::data::publish::Publisher;
use crate::data::ranges::RangeDelegations;
use crate::data::read::DataReader;
use crate::data::reservations::Reservations;
use crate::data::write::DataWriter;
use crate::data::write_through::WriteThrough;
use crate::errno::Result;
use crate::kernel::NodeMask;
use crate::kernel::entries::Entries;
use crate::kernel::eviction::Evictor;
use crate::kernel::fences::Fences;
use crate::kernel::invalidator::Invalidator;
use crate::kernel::moves::Moves;
use crate::kernel::overlay::Overlays;
use crate::kernel::own_changes::OwnChanges;
use crate::kernel::pending_replies::PendingReplies;
use crate::ledger::Kind;
use crate::locks::LockManager;

use crate::session::callers::Callers;
use crate::session::eviction::Eviction;
use crate::session::lock_holders::LockHolders;
use crate::session::lock_table::Locks;
use crate::session::losses::Losses;
use crate::session::release_queue::{DueReleases, ReleaseQueue};
use crate::session::requests::Requests;
use crate::session::sessions::Sessions;
use crate::session::tasks::Tasks;
use crate::session::timeouts::Timeouts;
use crate::settings::Settings;
use crate::wire;
use crate::write_back::approvals::Approvals;
use crate::write_back::batches::BatchSender;
use crate::write_back::content::ContentWriteBack;
use crate::write_back::directory_delegation::DirectoryDelegations;
use crate::write_back::local_opens::LocalOpens;
use crate::write_back::metadata::MetadataWriteBack;
use crate::write_back::quota_modes::QuotaModes;
use crate::write_back::quotas::Quotas;
use crate::write_back::releases::Releaser;
use crate::write_back::write_delegation::WriteDelegations;
use crate::write_back_queue::WriteBackQueue;

/// The session, and the tables in memory.
pub(crate) struct Base {
    pub(crate) settings: Settings,
    pub(crate) clock: Arc<dyn Clock>,
    /// Lets the FUSE threads spawn tasks.
    pub(crate) runtime: Handle,
    pub(crate) tasks: Tasks,
    /// Ends the background tasks.
    pub(crate) stop: watch::Sender<bool>,
    pub(crate) leases: Arc<Leases>,
    pub(crate) inodes: Arc<InodeTable>,
    pub(crate) snapshot_inodes: Arc<SnapshotInodes>,
    pub(crate) neighbours: Arc<Neighbours>,
    pub(crate) handles: Arc<HandleTable>,
    pub(crate) positions: Arc<Positions>,
    pub(crate) dirty: Arc<DirtyFiles>,
    pub(crate) queue: Arc<WriteBackQueue>,
    pub(crate) locks: Arc<Locks>,
    pub(crate) sessions: Arc<Sessions>,
    pub(crate) callers: Arc<Callers>,
    /// For queued changes, which the kernel or the OM has checked already.
    pub(crate) checked_callers: Arc<Callers>,
    /// Set with `rights=om`.
    pub(crate) approvals: Option<Arc<Approvals>>,
    pub(crate) timeouts: Arc<Timeouts>,
    pub(crate) losses: Arc<Losses>,
    pub(crate) releases: Arc<ReleaseQueue>,
    pub(crate) quotas: Arc<Quotas>,
}

#[boxed_async]
impl Base {
    /// Opens a session with the OM, and reads the root.
    pub(crate) async fn connect(
        client: Client,
        settings: Settings,
        clock: Arc<dyn Clock>,
        lease_clock: Arc<dyn Clock>,
    ) -> Result<(Self, DueReleases)> {
        debug_assert!(!settings.asks_om || settings.ttl.is_zero());
        let (client, ledger) = (client.with_directories(), settings.ledger.clone());
        if let Some(directories) = client
            .namespace()
            .directories()
            .filter(|_| ledger.is_kept())
        {
            let saved = ledger
                .all::<wire::DirectoryNumber>(Kind::Directory)
                .into_iter()
                .map(|(_, entry)| entry);
            directories.keep_in(Box::new(ledger.clone()), saved.collect());
        }
        let checked_by_kernel = |kernel_checked| {
            let claims = Claims {
                kernel_checked,
                ..Claims::default()
            };
            client.with_claims(client.caller(), claims)
        };
        let (client, for_users, guarded) = (
            checked_by_kernel(true),
            checked_by_kernel(!settings.asks_om),
            checked_by_kernel(false),
        );
        if settings.asks_om {
            client.namespace().check_access(Default::default()).await?;
        }
        let leases = Arc::new(Leases::new(lease_clock));
        let locks = Arc::new(Locks::new(ledger.clone()));
        let queue = Arc::new(WriteBackQueue::new(
            clock.clone(),
            leases.clone(),
            ledger.clone(),
        ));
        let location = wire::InodeRef {
            dir: Some(ROOT_DIR),
            name: bytes::Bytes::new(),
            object_id: ROOT,
        };
        let root = client.namespace().get_attr(location).await?;
        let root = root.row.unwrap_or_default();
        let inodes = Arc::new(InodeTable::new(root, leases.clone(), ledger.clone()));
        let (dirty, losses) = (
            Arc::new(DirtyFiles::new(settings.dirty_limit)),
            Arc::<Losses>::default(),
        );
        let eviction = Eviction {
            leases: leases.clone(),
            inodes: inodes.clone(),
            dirty: dirty.clone(),
            queue: queue.clone(),
            locks: locks.clone(),
            losses: losses.clone(),
            clock: clock.clone(),
        };
        let description = settings.description.clone();
        let sessions = Sessions::open(&client, description, eviction, ledger.clone()).await?;
        let [for_users, guarded] = [for_users, guarded].map(|client| {
            let namespace = client.namespace().for_session(sessions.number());
            Callers::new(client, namespace)
        });
        let callers = Arc::new(for_users.with_guarded(guarded));
        let checked_callers = Arc::new(Callers::new(client, sessions.namespace().clone()));
        let (releases, due) = ReleaseQueue::new();
        let base = Self {
            runtime: Handle::current(),
            tasks: Tasks::new(),
            stop: watch::Sender::new(false),
            inodes,
            snapshot_inodes: Arc::new(SnapshotInodes::new(ledger.clone())),
            neighbours: Arc::new(Neighbours::new(&Handle::current())),
            handles: Arc::new(HandleTable::new(&settings)),
            positions: Arc::new(Positions::new(ledger.clone())),
            dirty,
            sessions: Arc::new(sessions),
            approvals: settings.asks_om.then(|| Approvals::new(&queue, &callers)),
            callers,
            checked_callers,
            timeouts: Arc::new(Timeouts::new(settings.soft, clock.clone())),
            losses,
            releases: Arc::new(releases),
            quotas: Arc::new(Quotas::restore(ledger)),

            settings,
            clock,
            leases,
            queue,
            locks,
        };
        Ok((base, due))
    }
}

/// The kernel's caches, requests to the OM, and write-back.
pub(crate) struct Metadata {
    pub(crate) invalidator: Arc<Invalidator>,
    pub(crate) overlays: Arc<Overlays>,
    pub(crate) fences: Arc<Fences>,
    pub(crate) moves: Arc<Moves>,
    pub(crate) entries: Arc<Entries>,
    pub(crate) replies: Arc<PendingReplies>,
    pub(crate) requests: Arc<Requests>,
    pub(crate) own_changes: Arc<OwnChanges>,
    pub(crate) quota_modes: Arc<QuotaModes>,

    pub(crate) delegations: Arc<WriteDelegations>,
    pub(crate) local_opens: Arc<LocalOpens>,
    pub(crate) content: Arc<ContentWriteBack>,
    pub(crate) write_back: Arc<MetadataWriteBack>,
    pub(crate) batches: Arc<BatchSender>,
}

impl Metadata {
    pub(crate) fn new(base: &Base, mask: NodeMask) -> Self {
        let (leases, inodes, clock) = (&base.leases, &base.inodes, &base.clock);
        let invalidator = Invalidator::new(inodes, clock, &base.runtime, base.tasks.supervisor());
        let overlays = Overlays::new(inodes);
        let ledger = &base.settings.ledger;
        let fences = Fences::new(&invalidator, &overlays, ledger, clock, &base.tasks);
        let moves = Moves::new(inodes, &invalidator, &fences, clock);
        let entries = Entries::new(
            &base.settings,
            leases,
            inodes,
            &invalidator,
            &overlays,
            &fences,
            &moves,
            clock,
            &base.runtime,
        );
        let replies = PendingReplies::new(inodes, &invalidator, &entries, &fences, clock);
        let holders = LockHolders {
            locks: base.locks.clone(),
            shown_number: Box::new(move |id| mask.toggle(id)),
        };
        let requests = Requests::new(&base.queue, &base.sessions, &base.callers, holders);
        let own_changes = OwnChanges::new(
            leases,
            &base.sessions,
            &replies,
            clock,
            &base.tasks,
            &base.stop,
        );
        let quota_modes =
            QuotaModes::new(leases, inodes, &base.queue, &base.sessions, &base.quotas);

        let delegations =
            WriteDelegations::new(leases, &base.dirty, &base.queue, &base.quotas, clock);
        let content = ContentWriteBack::new(
            &base.settings,
            leases,
            inodes,
            &base.dirty,
            &base.queue,
            &base.locks,
            &base.sessions,
            &delegations,
            clock,
            &base.runtime,
        );
        let directories =
            DirectoryDelegations::new(leases, inodes, &base.queue, &base.sessions, &entries, clock);
        let write_back = MetadataWriteBack::new(
            &base.settings,
            base.approvals.as_ref(),
            &base.callers,
            &directories,
            leases,
            inodes,
            &base.handles,
            &base.queue,
            &base.quotas,
            &entries,
            &replies,
            &content,
            clock,
        );
        let batches = BatchSender::new(
            leases,
            inodes,
            &base.queue,
            &base.sessions,
            &base.checked_callers,
            &base.timeouts,
            &base.losses,
            &base.releases,
            &invalidator,
            &delegations,
            &content,
            clock,
        );
        Self {
            invalidator,
            overlays,
            fences,
            moves,
            entries,
            replies,
            requests,
            own_changes,
            quota_modes,

            delegations,
            local_opens: LocalOpens::new(&base.sessions, &base.releases),
            content,
            write_back,
            batches,
        }
    }
}

/// Reads, writes and flushes.
pub(crate) struct DataPath {
    pub(crate) committer: Arc<Committer>,
    pub(crate) flusher: Arc<Flusher>,
    pub(crate) publisher: Arc<Publisher>,
    pub(crate) background: Arc<BackgroundFlusher>,
    pub(crate) reader: Arc<DataReader>,
    pub(crate) writer: Arc<DataWriter>,
}

impl DataPath {
    pub(crate) fn new(base: &Base, metadata: &Metadata) -> Self {
        let committer = Committer::new(
            &base.queue,
            &base.locks,
            &base.sessions,
            &metadata.requests,
            &metadata.content,
        );
        let flusher = Flusher::new(
            &base.settings,
            &base.inodes,
            &base.dirty,
            &base.queue,
            &base.locks,
            &base.sessions,
            &base.timeouts,
            &base.losses,
            &metadata.invalidator,
            &metadata.content,
            &committer,
            &base.clock,
            &base.tasks,
        );
        let background = BackgroundFlusher::new(
            &base.inodes,
            &base.dirty,
            &base.queue,
            &flusher,
            &base.clock,
            &base.tasks,
        );
        let reader = DataReader::new(
            &base.inodes,
            &base.queue,
            &base.sessions,
            &metadata.requests,
            &base.neighbours,
        );
        let write_through = WriteThrough::new(
            &base.locks,
            &base.sessions,
            &base.timeouts,
            &base.dirty,
            &metadata.invalidator,
            &metadata.delegations,
            &committer,
            &flusher,
            &base.clock,
        );
        let ranges = RangeDelegations::new(
            &base.leases,
            &base.sessions,
            &metadata.requests,
            &base.quotas,
            &metadata.delegations,
            &base.clock,
        );
        let writer = DataWriter::new(
            &base.handles,
            &base.dirty,
            &base.locks,
            &base.losses,
            &metadata.invalidator,
            &metadata.delegations,
            &flusher,
            &ranges,
            &reader,
            &write_through,
            &base.timeouts,
            &base.clock,
            &base.tasks,
        );
        let publisher = Publisher::new(
            (&base.dirty, &base.handles),
            &base.queue,
            &base.sessions,
            &metadata.requests,
            &base.losses,
            &metadata.content,
            &flusher,
        );
        Self {
            committer,
            flusher,
            publisher,
            background,
            reader,
            writer,
        }
    }
}

/// Builds the component for file locks.
pub(crate) fn lock_manager(
    mask: NodeMask,
    base: &Base,
    metadata: &Metadata,
    data: &DataPath,
) -> Arc<LockManager> {
    LockManager::new(
        mask,
        &base.leases,
        &base.inodes,
        &base.handles,
        &base.locks,
        &base.sessions,
        &metadata.invalidator,
        &metadata.requests,
        &data.flusher,
        &base.timeouts,
        &base.clock,
        &base.tasks,
        &base.stop,
    )
}

/// Starts the background tasks, except the renewer that it returns. They run until [`Base::stop`].
pub(crate) fn spawn_tasks(
    base: &Base,
    metadata: &Metadata,
    data: &DataPath,
    lock_manager: &Arc<LockManager>,
    due: DueReleases,
) -> Arc<LeaseRenewer> {
    let evictor = Evictor::new(
        &base.settings,
        &base.inodes,
        &base.snapshot_inodes,
        &base.sessions,
        &metadata.invalidator,
        &base.clock,
    );
    let releaser = Releaser::new(
        &base.inodes,
        &base.queue,
        &base.sessions,
        &base.releases,
        &metadata.delegations,
        &metadata.local_opens,
        &metadata.replies,
        &base.clock,
    );
    let reservations = Reservations::new(
        &base.dirty,
        &base.queue,
        &base.sessions,
        &base.quotas,
        &data.flusher,
        &base.clock,
    );
    let revoker = Revoker::new(
        &base.settings,
        &base.leases,
        &base.inodes,
        &metadata.invalidator,
        &metadata.entries,
        &metadata.fences,
        &metadata.own_changes,
        &metadata.local_opens,
        &base.clock,
    );
    let stalls = StallReporter::new(
        &base.dirty,
        &base.queue,
        &base.sessions,
        &metadata.requests,
        &metadata.replies,
        &metadata.delegations,
        &base.clock,
    );
    let recalls = Recalls::new(
        &metadata.replies,
        &base.inodes,
        &base.dirty,
        &base.queue,
        &base.sessions,
        &base.quotas,
        &metadata.delegations,
        &metadata.local_opens,
        &data.flusher,
        stalls,
        lock_manager,
        &base.clock,
        &base.tasks,
    );
    let orphan_releaser = OrphanReleaser::new(&base.inodes, &base.sessions, &base.releases);
    let (orphans, due_orphans) = OrphanQueue::new();
    let renewer = LeaseRenewer::new(
        &base.leases,
        &base.inodes,
        &metadata.requests,
        &base.sessions,
        &base.quotas,
        &metadata.invalidator,
        &metadata.entries,
        &metadata.fences,
        &revoker,
        &recalls,
        orphans,
        page_lease(base, metadata),
        &base.clock,
    );
    let (tasks, stop) = (&base.tasks, || base.stop.subscribe());
    tasks.spawn("flusher", data.background.clone().run(stop()));
    tasks.spawn(
        "batch-sender",
        base.queue
            .sender
            .scope(metadata.batches.clone().run(stop())),
    );
    tasks.spawn("releaser", releaser.run(due, stop()));
    tasks.spawn("orphan-releaser", orphan_releaser.run(due_orphans, stop()));
    tasks.spawn("evictor", evictor.run(stop()));
    tasks.spawn("reservations", reservations.run(stop()));
    close_session_after_panic(base);
    renewer
}

fn page_lease(base: &Base, metadata: &Metadata) -> PageLease {
    PageLease {
        leases: base.leases.clone(),
        handles: base.handles.clone(),
        invalidator: metadata.invalidator.clone(),
        ledger: base.settings.ledger.clone(),
        clock: base.clock.clone(),
        tasks: base.tasks.clone(),
    }
}

/// A failed mount answers no recall. The end of its session frees its locks and delegations for other clients.
pub(crate) fn close_session_after_panic(base: &Base) {
    let (supervisor, sessions) = (base.tasks.supervisor().clone(), base.sessions.clone());
    let mut stop = base.stop.subscribe();
    tokio::spawn(async move {
        if let Err(panic) = supervisor.unless_failed(stop.changed()).await {
            tracing::error!(%panic, "the mount has lost its buffered changes, and all calls fail with EIO: mount again");
            sessions.close().await;
        }
    });
}
