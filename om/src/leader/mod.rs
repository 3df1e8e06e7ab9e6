//! The leader's soft state: grants, lock waits and open files.

pub(crate) mod comparisons;
mod discoveries;
mod evictions;
mod expiry;
pub mod grants;
mod identity_checks;
mod lease_clock;
mod lifecycle_status;
pub(crate) mod locks;
mod narrowed_keys;
pub mod open_files;
pub mod pending;
mod schedule_status;
mod space_pressure;
pub(crate) mod waits;
pub(crate) mod witness;
mod write_lease_buckets;

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64};
use std::time::Duration;

use dashmap::DashMap;
use ozone_common::in_flight::InFlight;
use ozone_kv::{Keys, Machine};
use ozone_model::StoragePolicy;
use ozone_om_schema::{DeliveryKey, LastSnapshotKey};
use ozone_proto::epoch::Position;
use ozone_proto::namespace::{
    Change, DirRef, InodeRef, Moment, OpenHolders, Replication, SessionRow,
};
use ozone_proto::om::KeyArgs;
use ozone_raft::Tenure;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::error::Result;
use crate::leader::comparisons::Comparisons;
use crate::leader::discoveries::Discoveries;
use crate::leader::evictions::Evictions;
use crate::leader::expiry::ExpiryClock;
use crate::leader::grants::Grants;
use crate::leader::identity_checks::IdentityChecks;
use crate::leader::lifecycle_status::LifecycleStatus;
use crate::leader::locks::Locks;
use crate::leader::narrowed_keys::NarrowedKeys;
use crate::leader::open_files::OpenFiles;
use crate::leader::pending::{EntryName, Pending, PendingGuard};
use crate::leader::schedule_status::ScheduleStatus;
use crate::leader::space_pressure::SpacePressure;
use crate::leader::waits::Waits;
use crate::leader::witness::Witnessed;
use crate::leader::write_lease_buckets::WriteLeaseBuckets;
use crate::replica::Replica;
use crate::state::clock;
use crate::state::namespace::{self, key_path};
use crate::store::layout_version::Feature;
use crate::tables;

/// The OM during one tenure as the leader. All fields are soft state, which ends with the tenure.
pub struct Leader {
    replica: Arc<Replica>,
    pub tenure: Tenure,
    /// Identifies the tenure in positions.
    pub(crate) tenure_id: u64,
    /// The index of the last snapshot that an earlier leader has created, or 0.
    pub(crate) inherited_snapshot: u64,
    pub(crate) expiry: Arc<ExpiryClock>,
    /// Locked during an exchange with SCM.
    pub(crate) witnessed: tokio::sync::Mutex<Witnessed>,
    /// The open files of each session.
    pub open_files: OpenFiles,
    /// Unlinks that are prepared but not applied yet, by object id.
    pub pending_unlinks: Pending<u64>,
    /// Creates whose open is not registered yet.
    pub pending_creates: Pending<EntryName>,
    /// Commands from their proposal until the files that they have opened are registered.
    pub proposals: InFlight,
    /// Leases and delegations.
    pub grants: Grants,
    pub(crate) evictions: Evictions,
    /// Deadline: the silence after which a mount is evicted for a rival.
    pub(crate) eviction_timeout: Duration,
    lease_clock: Arc<lease_clock::LeaseClock>,
    /// Requests that wait for file locks.
    pub locks: Locks,
    pub(crate) write_lease_buckets: WriteLeaseBuckets,
    pub(crate) comparisons: Comparisons,
    pub(crate) discoveries: Discoveries,
    /// Why the last attempt of a delivery to a webhook has failed.
    pub(crate) delivery_errors: DashMap<DeliveryKey, String>,
    pub(crate) narrowed_keys: NarrowedKeys,
    pub(crate) waits: Waits,
    pub(crate) identities: IdentityChecks,
    pub(crate) lifecycle: LifecycleStatus,
    pub(crate) schedules: ScheduleStatus,
    /// The ids of buckets in which mounts get no quota reserved, because a command is about to change their limits or scopes.
    pub(crate) reservation_pauses: Pending<u64>,
    pub(crate) space_pressure: SpacePressure,
    /// Wakes the worker that recounts buckets.
    pub(crate) recount_due: Notify,
    /// Wakes the worker that advances restores and clones.
    pub(crate) restore_due: Notify,
    /// Inline data that is due by this time, in ms since the epoch, is packed at once. A clone waits for it.
    pub(crate) pack_until_ms: AtomicI64,
    /// Asks for the purge of deleted files before its regular round.
    pub(crate) purge_due: AtomicBool,
    /// Ends the waits of readers when the OM stops. The tenure of a sole OM lasts until its requests are complete.
    pub(crate) stopping: CancellationToken,
}

/// A leader is also a replica.
impl Deref for Leader {
    type Target = Replica;

    fn deref(&self) -> &Replica {
        &self.replica
    }
}

impl Leader {
    /// Begins a tenure. No earlier leader has granted a lease after `since`. Every session must announce its open files
    /// again.
    pub async fn take_over(
        replica: Arc<Replica>,
        tenure: Tenure,
        since: Duration,
        eviction_timeout: Duration,
    ) -> Result<Self> {
        let sessions = replica.read(|rows| {
            let rows = tables::SESSION.scan(rows, &Keys::all(), usize::MAX)?;
            Ok(rows.into_iter().map(|(_, row)| row).collect())
        });
        let sessions: Vec<SessionRow> = sessions.await?;
        let write_lease_buckets = replica.read(WriteLeaseBuckets::load).await?;
        let last_tick = replica.read(clock::last_tick).await?;
        let last_snapshot = replica.read(|rows| tables::LAST_SNAPSHOT.get(rows, &LastSnapshotKey));
        let inherited_snapshot = last_snapshot.await?.map_or(0, |row| row.index);
        let lease_clock = Arc::new(lease_clock::LeaseClock::new(replica.clock.clone()));
        let clients = sessions.iter().map(|row| (row.id, row.client_id.clone()));
        let open_files = OpenFiles::awaiting(clients, replica.now());
        let leader = Self {
            tenure,
            tenure_id: replica.clock.wall_ns(),
            inherited_snapshot,
            purge_due: AtomicBool::new(false),
            stopping: CancellationToken::new(),
            expiry: Arc::new(ExpiryClock::new(replica.clock.clone(), last_tick)),
            witnessed: tokio::sync::Mutex::default(),
            open_files,
            pending_unlinks: Pending::default(),
            pending_creates: Pending::default(),
            proposals: InFlight::default(),
            grants: Grants::new(lease_clock.clone()).sized_for(Machine::of_process().memory),
            evictions: Evictions::default(),
            eviction_timeout,
            lease_clock,
            locks: Locks::default(),
            write_lease_buckets,
            comparisons: Comparisons::default(),
            discoveries: Discoveries::default(),
            delivery_errors: DashMap::new(),
            narrowed_keys: NarrowedKeys::default(),
            waits: Waits::default(),
            identities: IdentityChecks::default(),
            lifecycle: LifecycleStatus::default(),
            schedules: ScheduleStatus::new(replica.now()),
            reservation_pauses: Pending::default(),
            space_pressure: SpacePressure::default(),
            recount_due: Notify::new(),
            restore_due: Notify::new(),
            pack_until_ms: AtomicI64::new(0),
            replica,
        };
        let caching = sessions.iter().filter(|session| !session.without_leases);
        leader.grants.take_over(&Vec::from_iter(caching), since);
        for session in &sessions {
            let dormancy = Duration::from_millis(session.dormant_ms);
            leader.open_files.inherit_dormancy(session.id, dormancy);
            if session.without_leases {
                leader.open_files.set_only_downloads(session.id);
            }
        }
        Ok(leader)
    }

    /// Returns the time that a command would get now.
    pub(crate) fn moment(&self) -> Moment {
        self.expiry.now()
    }

    /// See [`ExpiryClock::cutoff`].
    pub(crate) async fn cutoff(&self, age: Duration) -> Result<Option<i64>> {
        let expiry = self.expiry.clone();
        self.read_cached(move |rows| expiry.cutoff(rows, age)).await
    }

    /// Like [`Replica::has_passed`], but `false` is final. Fails if this OM no longer leads.
    pub(crate) async fn descends_from(&self, seen: Position) -> Result<bool> {
        if self.has_passed(seen).await? {
            return Ok(true);
        }
        self.tenure.read_barrier().await?;
        self.has_passed(seen).await
    }

    /// Drops the soft state of a session.
    pub(crate) fn session_closed(&self, session: u64) {
        self.open_files.session_closed(session);
        self.grants.session_closed(session);
        self.locks.wake_all();
    }

    /// Returns the object id of an entry that is about to be removed, if it exists.
    pub async fn child(&self, dir: Option<DirRef>, name: Vec<u8>) -> Result<Option<u64>> {
        let dir = *namespace::dir_of(dir.as_ref())?;
        let found = self.read_cached(move |rows| {
            let found = namespace::entry(rows, &dir, &name)?;
            Ok(found.map(|found| InodeRef::of(dir, &name, &found.row)))
        });
        Ok(self.await_create(found.await?).await)
    }

    /// Returns the object id in `found`, once the open of the inode's creator is registered.
    pub(crate) async fn await_create(&self, found: Option<InodeRef>) -> Option<u64> {
        let found = found?;
        let entry = entry_name(&found.dir?, &found.name);
        self.pending_creates.wait_applied(&entry).await;
        Some(found.object_id)
    }

    /// Like [`Self::await_create`], after apply, for the orphans among the `changes` of a command.
    ///
    /// Suppose that an unlink is prepared before the create of its name is applied, and follows it in the log. It has found
    /// no file to wait for, and keeps the new one for all sessions. If it finishes first, it must not release the file for
    /// the creator. This wait cannot replace the earlier one: an unlink that finds the file keeps it only for known holders.
    pub(crate) async fn await_creators(&self, changes: &[Change]) {
        if !changes.iter().any(|change| change.unlinked) {
            return;
        }
        for change in changes {
            let entry = (change.object_id, change.name.clone());
            self.pending_creates.wait_applied(&entry).await;
        }
    }

    /// Like [`Self::child`], for a key.
    pub async fn key(&self, args: &KeyArgs) -> Result<Option<u64>> {
        let found = self.key_location(args).await?;
        Ok(self.await_create(found).await)
    }

    /// Returns the location and object id of a key, if it exists.
    pub async fn key_location(&self, args: &KeyArgs) -> Result<Option<InodeRef>> {
        let (volume, bucket, key) = (
            args.volume_name.clone(),
            args.bucket_name.clone(),
            args.key_name.clone(),
        );
        self.read_cached(move |rows| {
            let root = namespace::root_of(rows, &volume, &bucket)?;
            let found = key_path::resolve_with_markers(rows, &root, &key)?;
            Ok(found.map(|(dir, name, found)| InodeRef::of(dir, &name, &found.row)))
        })
        .await
    }

    /// Returns the effective replication of a bucket, or `None` if the bucket does not exist.
    pub async fn bucket_replication(&self, dir: DirRef) -> Result<Option<Replication>> {
        let bucket = self
            .read_cached(move |rows| namespace::bucket_by_id(rows, dir.volume(), dir.bucket()))
            .await?;
        let default = Some(self.default_replication.into());
        Ok(bucket.and_then(|it| crate::state::redundancy::of_new_file(&it, default)))
    }

    /// Returns how the new files of a bucket are stored.
    pub(crate) async fn storage_policy(&self, dir: DirRef) -> Result<StoragePolicy> {
        let replication = self.bucket_replication(dir).await?;
        let default = self.default_replication.into();
        Ok(replication.map_or(default, |it| StoragePolicy::of_row(Some(it))))
    }

    /// Begins an unlink by the session `by`, and returns the sessions for which the inode must be kept. Opens of the
    /// inode wait until the guard is dropped, so the list stays complete.
    pub fn begin_unlink(
        &self,
        inode: Option<u64>,
        by: u64,
    ) -> Option<(PendingGuard<'_, u64>, OpenHolders)> {
        let object_id = inode?;
        let pending_unlink = self.pending_unlinks.begin(object_id);
        let keep = OpenHolders {
            object_id,
            sessions: self.holders(object_id, by),
        };
        Some((pending_unlink, keep))
    }

    /// Returns the sessions that have the inode open, plus the leaseholders other than `by`, which may still open it by
    /// a cached name.
    fn holders(&self, object: u64, by: u64) -> Vec<u64> {
        let may_summarize = self.common_layout().has(Feature::UnknownHolders);
        let mut held = self.open_files.holders(object, may_summarize);
        held.extend(
            self.grants
                .listeners(object)
                .filter(|session| *session != by),
        );
        held.sort_unstable();
        held.dedup();
        held
    }
}

/// Returns the entry `name` of `dir`, as a notice names it.
pub(crate) fn entry_name(dir: &DirRef, name: &bytes::Bytes) -> EntryName {
    let (dir, last) = ozone_model::prefixes::entry_of(dir, name);
    (dir.parent_id, name.slice_ref(last))
}
