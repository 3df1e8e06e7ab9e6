//! One memory limit for the buffered data of all requests: uploads, downloads and documents. Users share it fairly.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::slots::MAX_CONNECTIONS;
use ozone_admission::{Admission, Busy, Limits, Permit, counted};

/// How long a request waits for memory or for its turn.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(60);
/// Bytes per read of a download when memory is short.
pub(super) const SMALL_PIECE_SIZE: usize = 64 << 10;
/// A smaller response needs no permit: it takes no more than the buffers of its connection.
const LARGE_RESPONSE: usize = 16 << 10;
/// How long an upload may pause with full buffers when memory is short.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// The memory that requests share. Cheap to clone.
#[derive(Clone)]
pub struct Memory {
    pool: Admission,
    /// An eighth of the limit, reserved for small pieces of downloads. This prevents a deadlock: an upload that holds
    /// memory may be waiting for data that its client is downloading.
    reserve: Admission,
    user: Arc<str>,
}

/// A fixed-size memory reservation, released when the last clone is dropped.
#[derive(Clone)]
pub struct Reservation {
    _permit: Arc<Permit>,
}

/// The resizable memory reservation of an upload.
pub struct UploadReservation {
    memory: Memory,
    permit: Permit,
    /// Whether another flush would free nothing.
    is_flushed: bool,
}

impl Memory {
    /// Returns the memory of a gateway. Requests use it through [`of`](Self::of).
    pub fn new(bytes: u64) -> Self {
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        let limits = |capacity| Limits {
            capacity,
            queue: MAX_CONNECTIONS,
            wait: MAX_WAIT,
        };
        Self {
            pool: Admission::new("gateway_memory", limits(bytes - bytes / 8)),
            reserve: Admission::new("gateway_downloads", limits(bytes / 8)),
            user: "".into(),
        }
    }

    /// Returns the same memory, charged to `user`.
    pub fn of(&self, user: &str) -> Self {
        Self {
            user: user.into(),
            ..self.clone()
        }
    }

    /// Waits for `bytes` of memory. Fails after a minute.
    pub async fn reservation(&self, bytes: usize) -> Result<Reservation, Busy> {
        let permit = self.pool.acquire(&self.user, bytes).await?;
        Ok(Reservation {
            _permit: Arc::new(permit),
        })
    }

    /// Returns an empty reservation for an upload.
    pub fn upload_reservation(&self) -> UploadReservation {
        UploadReservation {
            memory: self.clone(),
            permit: self.pool.empty(&self.user),
            is_flushed: true,
        }
    }

    /// Reserves memory for a piece of a download, without waiting. Leaves half of the pool to uploads, because a slow
    /// client holds its pieces for a long time.
    pub(super) fn piece(&self, bytes: usize) -> Option<Permit> {
        let left = self.pool.free().checked_sub(bytes);
        left.filter(|left| *left >= self.pool.capacity() / 2)
            .and_then(|_| self.pool.try_acquire(&self.user, bytes))
    }

    /// Waits for memory for a small piece of a download. Fails after a minute.
    pub(super) async fn small_piece(&self, bytes: usize) -> Result<Permit, Busy> {
        self.reserve.acquire(&self.user, bytes).await
    }

    /// Counts a generated response until it is sent. Never waits, because the data would take the memory all the same.
    pub fn count(&self, data: Bytes) -> Result<Bytes, Busy> {
        let bytes = data.len();
        if bytes < LARGE_RESPONSE {
            return Ok(data);
        }
        let permit = self
            .piece(bytes)
            .or_else(|| self.reserve.try_acquire(&self.user, bytes))
            .ok_or_else(|| self.reserve.refuse())?;
        Ok(counted(data, permit))
    }

    /// Waits for memory for the next part of a response, before that part is generated. Fails after a minute.
    pub async fn room(&self, estimate: usize) -> Result<Permit, Busy> {
        let bytes = estimate.max(LARGE_RESPONSE);
        match self.piece(bytes) {
            Some(permit) => Ok(permit),
            None => self.small_piece(bytes).await,
        }
    }

    /// Whether the memory for the responses to `user` is nearly used up, so that a large one would wait or fail.
    pub(super) fn is_exhausted_for(&self, user: &str) -> bool {
        let large = SMALL_PIECE_SIZE.max(self.reserve.share() / 16);
        self.reserve.try_acquire(user, large).is_none()
    }

    fn is_short(&self) -> bool {
        self.pool.free() < self.pool.capacity() / 2 || self.pool.waiting() > 0
    }
}

impl UploadReservation {
    /// Resizes the reservation without waiting. Returns `false` if the user may not take more now.
    pub fn resize(&mut self, bytes: usize) -> bool {
        self.is_flushed = false;
        self.permit.resize(bytes)
    }

    /// Releases the reservation, then waits for `bytes`. Waiting uploads hold no memory, so they cannot deadlock.
    pub async fn wait(&mut self, bytes: usize) -> Result<(), Busy> {
        self.permit.resize(0);
        self.permit = self.memory.pool.acquire(&self.memory.user, bytes).await?;
        Ok(())
    }

    /// Waits for the client's `next` data. Returns `None` if the client pauses while memory is short. The upload must
    /// then store its buffers, and call [`flushed`](Self::flushed).
    pub async fn unless_recalled<F: Future>(&self, next: F) -> Option<F::Output> {
        let mut next = std::pin::pin!(next);
        loop {
            if let Ok(data) = tokio::time::timeout(MAX_PAUSE, &mut next).await {
                return Some(data);
            }
            if !self.is_flushed && self.memory.is_short() {
                return None;
            }
        }
    }

    /// Shrinks the reservation to the `bytes` that a flush has left.
    pub fn flushed(&mut self, bytes: usize) {
        self.permit.resize(bytes);
        self.is_flushed = true;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn uploads_share_one_limit() {
        // The pool has 56 KiB, and one user gets 49.
        let memory = Memory::new(64 << 10);
        let (mut first, mut second) = (memory.upload_reservation(), memory.upload_reservation());
        assert!(first.resize(45 << 10) && second.resize(4 << 10));
        assert!(!second.resize(5 << 10));
        assert!(first.resize(1));
        assert!(second.resize(48 << 10));
        drop(second);
        first.wait(49 << 10).await.unwrap();
        assert_eq!(memory.pool.free(), 7 << 10);
        // A request above the limit is clamped to the limit.
        first.wait(1 << 30).await.unwrap();
        drop(first);
        assert_eq!(memory.pool.free(), 56 << 10);
    }

    #[tokio::test]
    async fn paused_transfers_leave_memory_to_another_user() {
        let memory = Memory::new(64 << 20);
        let (ann, bob) = (memory.of("ann"), memory.of("bob"));
        let mut upload = bob.upload_reservation();
        assert!(upload.resize(usize::MAX) && !bob.upload_reservation().resize(1));
        let _unread = bob.small_piece(usize::MAX).await.unwrap();
        assert!(memory.is_exhausted_for("bob") && !memory.is_exhausted_for("ann"));
        assert!(ann.upload_reservation().resize(1 << 20));

        let next = upload.unless_recalled(std::future::pending::<()>());
        assert_eq!(next.await, None);
        upload.flushed(0);
        assert!(ann.upload_reservation().resize(40 << 20));
    }

    #[tokio::test]
    async fn small_pieces_are_within_the_limit_and_do_not_wait_for_uploads() {
        let memory = Memory::new(16 << 10);
        let mut upload = memory.upload_reservation();
        assert!(upload.resize(14 << 10) && !memory.upload_reservation().resize(1));
        let first = memory.small_piece(2 << 10).await.unwrap();
        let mut second = std::pin::pin!(memory.small_piece(1));
        assert!(
            tokio::time::timeout(Duration::ZERO, &mut second)
                .await
                .is_err()
        );
        drop(first);
        assert!(second.await.is_ok());
    }

    #[tokio::test]
    async fn unread_responses_are_refused_only_for_their_user() {
        let memory = Memory::new(64 << 20);
        let (ann, bob) = (memory.of("ann"), memory.of("bob"));
        let page = Bytes::from(vec![0; 300 << 10]);
        let count = |_| bob.count(page.clone()).ok();
        let mut unread: Vec<_> = (0..1000).map_while(count).collect();
        // Half of the pool, and seven eighths of the reserve.
        assert_eq!(unread.len(), (28 << 10) / 300 + (7 << 10) / 300);
        assert!(memory.is_exhausted_for("bob") && !memory.is_exhausted_for("ann"));
        assert!(ann.count(page.clone()).is_ok() && bob.count(page.slice(..100)).is_ok());
        unread.pop();
        assert!(bob.count(page).is_ok());
    }

    #[tokio::test]
    async fn a_piece_of_a_download_counts_until_it_is_sent() {
        let memory = Memory::new(12 << 10);
        let permit = memory.piece(5 << 10).unwrap();
        let data = counted(Bytes::from_static(b"hello"), permit);
        let rest = data.slice(1..);
        drop(data);
        assert!(memory.piece(1 << 10).is_none(), "half is for uploads");
        drop(rest);
        assert!(memory.piece(1 << 10).is_some());
    }
}
