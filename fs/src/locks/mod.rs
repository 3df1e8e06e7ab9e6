//! `flock`, `fcntl` and OFD locks. The mount decides conflicts among its own processes, the OM those between mounts.
//! A lock lasts as long as the mount's session. See "File locks" in docs/design/caching.md.

mod lock_delegation;
mod lost;
mod release;
mod shared_memory;
mod stores;
mod wait;

use std::pin::pin;
use std::sync::Arc;

use nix::errno::Errno;
use ozone_client::{ClientError, Session};
use ozone_common::clock::Clock;
use ozone_macros::boxed_async;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::cache::handles::HandleTable;
use crate::cache::inode::table::InodeTable;
use crate::cache::leases::Leases;
use crate::data::flush::Flusher;
use crate::errno::Result;
use crate::kernel::invalidator::Invalidator;
use crate::kernel::{NodeMask, Stale};
use crate::locks::lock_delegation::Origin;
use crate::session::lock_table::{LockedFile, Locks, Table, ranges};
use crate::session::requests::Requests;
use crate::session::sessions::Sessions;
use crate::session::tasks::Tasks;
use crate::session::timeouts::Timeouts;
use crate::wire::{FileLock, LockOutcome, SetLocksRequest};

/// The open file that a lock request came through.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OpenFile {
    /// Inode number.
    pub(crate) ino: u64,
    /// Number of the handle.
    pub(crate) handle: u64,
}

/// The reason for sending the locks on a file to the OM.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// A new lock, with which the mount asks for the file's lock delegation.
    Acquire,
    Update,
    /// The end of the lock delegation. It meets a conflict if the session has none.
    Return,
}

/// Takes and releases file locks, and keeps locked data coherent.
pub(crate) struct LockManager {
    mask: NodeMask,
    leases: Arc<Leases>,
    inodes: Arc<InodeTable>,
    handles: Arc<HandleTable>,
    locks: Arc<Locks>,
    sessions: Arc<Sessions>,
    invalidator: Arc<Invalidator>,
    requests: Arc<Requests>,
    flusher: Arc<Flusher>,
    timeouts: Arc<Timeouts>,
    clock: Arc<dyn Clock>,
    tasks: Tasks,
    stop: watch::Receiver<bool>,
    /// Cancelled once a takeover has invalidated the open files.
    pub(crate) inherited_pages: CancellationToken,
}

#[boxed_async]
impl LockManager {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        mask: NodeMask,
        leases: &Arc<Leases>,
        inodes: &Arc<InodeTable>,
        handles: &Arc<HandleTable>,
        locks: &Arc<Locks>,
        sessions: &Arc<Sessions>,
        invalidator: &Arc<Invalidator>,
        requests: &Arc<Requests>,
        flusher: &Arc<Flusher>,
        timeouts: &Arc<Timeouts>,
        clock: &Arc<dyn Clock>,
        tasks: &Tasks,
        stop: &watch::Sender<bool>,
    ) -> Arc<Self> {
        Arc::new(Self {
            mask,
            leases: leases.clone(),
            inodes: inodes.clone(),
            handles: handles.clone(),
            locks: locks.clone(),
            sessions: sessions.clone(),
            invalidator: invalidator.clone(),
            requests: requests.clone(),
            flusher: flusher.clone(),
            timeouts: timeouts.clone(),
            clock: clock.clone(),
            tasks: tasks.clone(),
            stop: stop.subscribe(),
            inherited_pages: CancellationToken::new(),
        })
    }

    /// Takes or converts a lock for the user `uid`. `interrupted` is polled while the request waits for another holder.
    ///
    /// Fails with EAGAIN on a conflict unless `blocking`, EINTR once `interrupted` completes, EDEADLK, ENOLCK above
    /// the limits of [`FileLock`], and EIO for an evicted handle or while a process relies on a lost lock on the file.
    /// Fails with ETIMEDOUT on a soft mount, or during the shutdown, and with EBUSY for the [`shared_memory`] of another mount.
    pub(crate) async fn lock(
        self: &Arc<Self>,
        open: OpenFile,
        bucket: Option<u64>,
        lock: FileLock,
        uid: u32,
        blocking: bool,
        interrupted: impl Future<Output = ()>,
    ) -> Result<()> {
        let file = self.locks.file(open.ino, bucket);
        let mut interrupted = pin!(interrupted);
        if let Some(inode) = self.inodes.peek(open.ino) {
            // A lock that is granted in memory usually revalidates nothing.
            tokio::select! {
                biased;
                () = self.invalidator.await_unfinished(&inode) => {}
                () = self.timeouts.expired() => return Err(Errno::ETIMEDOUT.into()),
                () = &mut interrupted => return Err(Errno::EINTR.into()),
            }
        }
        let is_presence = self.is_presence(&file, &lock);
        if is_presence {
            self.check_presence(&file, open.handle, &lock)?;
        }
        while !self.try_lock(&file, open.handle, lock, uid).await? {
            let converts = lock.flock && file.with(|state| state.handles.contains_key(&lock.owner));
            if !blocking || converts || (is_presence && !lock.exclusive) {
                let conflict = tokio::select! {
                    conflict = self.find_conflict(&file, lock) => conflict?,
                    () = &mut interrupted => return Err(Errno::EINTR.into()),
                };
                let Some(held) = conflict else { continue };
                self.refuse_second_mount(&file, open.handle, &lock, &held)?;
            }
            if converts {
                // flock(2): a conversion that meets a conflict releases the old lock.
                self.remove_range(&file, lock).await?;
            }
            if !blocking {
                return Err(Errno::EAGAIN.into());
            }
            tokio::select! {
                free = self.wait_until_free(&file, lock) => free?,
                () = &mut interrupted => return Err(Errno::EINTR.into()),
            }
        }
        Ok(())
    }

    /// `F_GETLK`: a lock that conflicts with `lock`. Its pid is 0 if another mount holds it.
    pub(crate) async fn test_lock(
        &self,
        open: OpenFile,
        bucket: Option<u64>,
        lock: FileLock,
    ) -> Result<Option<FileLock>> {
        let file = self.locks.file(open.ino, bucket);
        let conflict = self.find_conflict(&file, lock).await?;
        if let Some(held) = &conflict {
            self.refuse_second_mount(&file, open.handle, &lock, held)?;
        }
        Ok(conflict)
    }

    /// The session that holds the locks on the file, 0 if it has none. Fails with EIO if they were lost.
    pub(crate) async fn locking_session(&self, id: u64) -> Result<u64> {
        if !self.locks.is_locked(id) {
            return Ok(0);
        }
        let session = self.sessions.ensure_open().await?;
        self.locks.check(id).map(|()| session.id())
    }

    /// Whether the mount knows all locks on the file. A live lease proves that the session has not expired.
    fn can_decide_locally(&self, table: &mut Table, file: &LockedFile<'_>) -> bool {
        file.bucket.is_none() || (table.use_delegation(file.id) && self.leases.alive())
    }

    /// Fails with EIO for a handle of the live tree that has lost changes or locks.
    fn check_not_evicted(&self, handle: u64) -> Result<()> {
        self.handles
            .file(handle)
            .map_or(Ok(()), |file| file.check_not_evicted())
    }

    /// Whether the kernel may lack the writes of another client. A lock delegation does not exclude them.
    fn may_be_stale(&self, file: &LockedFile<'_>) -> bool {
        self.inodes
            .peek(file.id)
            .is_some_and(|inode| !inode.is_leased() || inode.unraised_size().is_some())
    }

    /// Tries once to take the lock. Returns false if there may be a conflict.
    async fn try_lock(
        self: &Arc<Self>,
        file: &LockedFile<'_>,
        handle: u64,
        lock: FileLock,
        uid: u32,
    ) -> Result<bool> {
        let _turn = file.gate.turn.lock().await;
        let uid = file.with(|state| state.uid_of(lock.owner)).unwrap_or(uid);
        let grant = |table: &mut Table, locks| {
            table.file(file.id).handles.insert(lock.owner, handle);
            table.file(file.id).uids.insert(lock.owner, uid);
            file.replace(table, locks);
        };
        self.check_not_evicted(handle)?;
        if !lock.exclusive {
            self.note_unlock(file, |owner, _| owner == lock.owner).await;
        }
        let mut is_stale = self.may_be_stale(file);
        if is_stale && self.can_decide_locally(&mut self.locks.table.lock(), file) {
            self.revalidate_locked_data(file).await?;
            self.check_not_evicted(handle)?;
            is_stale = false;
        }
        let locks = {
            let mut table = self.locks.table.lock();
            if table.file(file.id).conflict(&lock).is_some() {
                return Ok(false);
            }
            self.locks.check(file.id)?;
            let locks = ranges::with(table.file(file.id).locks(), lock);
            table.check_limits(file.id, locks.len(), uid)?;
            if !is_stale && self.can_decide_locally(&mut table, file) {
                grant(&mut table, locks);
                return Ok(true);
            }
            locks
        };
        if !lock.exclusive {
            // A downgrade admits readers.
            self.commit_locked_data(file).await;
        }
        let session = self.sessions.ensure_open().await?;
        self.locks.check(file.id)?;
        let stored = self
            .store_locks(file, &session, &locks, Purpose::Acquire)
            .await;
        if !stored.inspect_err(|_| self.sync_locks_later(file))? {
            return Ok(false);
        }
        // After a failure the OM has a lock that no process holds.
        let revalidated = self.revalidate_locked_data(file).await;
        revalidated
            .and_then(|()| self.check_not_evicted(handle))
            .inspect_err(|_| self.sync_locks_later(file))?;
        {
            let mut table = self.locks.table.lock();
            if session.check().is_err() {
                return Ok(false);
            }
            grant(&mut table, locks);
        }
        Ok(true)
    }

    /// Replaces the session's locks on the file at the OM. Returns false on a conflict or if the session has expired.
    /// The caller holds the file's turn. A request for a new lock fails with EBUSY in a database that two mounts have open.
    async fn store_locks(
        self: &Arc<Self>,
        file: &LockedFile<'_>,
        session: &Session,
        locks: &[FileLock],
        purpose: Purpose,
    ) -> Result<bool> {
        file.record();
        let delegate = file.with(|state| state.delegation.is_some())
            || (purpose == Purpose::Acquire && self.locks.table.lock().has_room_for_delegation());
        let request = SetLocksRequest {
            session: session.id(),
            bucket_id: file.bucket.unwrap_or_default(),
            object_id: file.id,
            locks: locks.iter().map(|it| self.for_om(file, *it)).collect(),
            file: self.location_of(file),
            delegate,
            contended: false,
            returns: purpose == Purpose::Return,
        };
        let reply = self.sessions.namespace().set_locks(request).await;
        match reply.map(|reply| (reply.outcome(), reply.delegated)) {
            Ok((LockOutcome::Granted, delegated)) => {
                let mut table = self.locks.table.lock();
                let current = session.check().is_ok();
                if current {
                    let state = table.file(file.id);
                    (state.stored, state.uncertain) = (locks.to_vec(), false);
                    if delegated {
                        self.begin_delegation(&mut table, file, Origin::Granted);
                    }
                }
                Ok(current)
            }
            Ok((LockOutcome::TooMany, _)) => Err(Errno::ENOLCK.into()),
            Ok(_) => Ok(false),
            Err(ClientError::SessionExpired) => {
                session.probe().await;
                Ok(false)
            }
            Err(error) => {
                file.with(|state| state.uncertain = true);
                Err(error.into())
            }
        }
    }

    /// Commits the file's buffered data for the next holder. A failure is reported by fsync and close.
    async fn commit_locked_data(&self, file: &LockedFile<'_>) {
        self.write_stores_back(file).await;
        if let Some(inode) = self.inodes.peek(file.id) {
            self.flusher.write_out(&inode).await;
        }
    }

    /// Drops cached pages that may predate the last holder's writes: a mount whose lease lapsed misses invalidations.
    /// Fails with ETIMEDOUT on a soft mount, or during the shutdown.
    async fn revalidate_locked_data(&self, file: &LockedFile<'_>) -> Result<()> {
        let Some(inode) = self.inodes.peek(file.id) else {
            return Ok(());
        };
        let refreshed = self.requests.revalidate(&inode).await.is_ok();
        let version = inode.with_row(|row| row.data_version);
        // Once per version: an invalidation disturbs the reads of processes that share the lock.
        let checked = inode.data().version_at_last_lock.lock().replace(version);
        if !refreshed || ![inode.cached(), checked].contains(&Some(version)) {
            let began = self.clock.monotonic();
            self.invalidate_locked_data(file).await;
            inode.data().end.lock().pages_dropped(began);
        }
        let settled = async {
            self.invalidator.await_unfinished(&inode).await;
            // Mappings, splice(2) and asynchronous reads never ask for the size.
            self.invalidator.raise_size(&inode).await;
            Ok(())
        };
        Box::pin(self.timeouts.run_bounded(settled)).await
    }

    async fn invalidate_locked_data(&self, file: &LockedFile<'_>) {
        self.invalidator
            .invalidate_before_reply(vec![vec![Stale::Inode(file.id)]])
            .await;
    }
}
