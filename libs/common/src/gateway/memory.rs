//! One memory limit for the buffered data of all requests: uploads, downloads and documents.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// How long a request waits for memory.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(60);
/// Bytes per semaphore permit.
const UNIT: usize = 1024;

/// A request has waited too long for memory.
#[derive(Debug, thiserror::Error)]
#[error("Please reduce your request rate: the gateway has no memory for this request")]
pub struct NoMemory;

/// The memory that requests share. Cheap to clone.
#[derive(Clone)]
pub struct Memory {
    free: Arc<Semaphore>,
    total: usize,
    /// An eighth of the limit, reserved for small pieces of downloads. This prevents a deadlock: an upload that holds
    /// memory may be waiting for data that its client is downloading.
    reserve: Arc<Semaphore>,
    reserved: usize,
}

/// A fixed-size memory reservation, released when the last clone is dropped.
#[derive(Clone)]
pub struct Reservation {
    _permit: Arc<OwnedSemaphorePermit>,
}

/// The resizable memory reservation of an upload.
pub struct UploadReservation {
    memory: Memory,
    permit: Option<OwnedSemaphorePermit>,
}

/// A buffer that counts against the limit until it is dropped.
struct Counted {
    data: Bytes,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Memory {
    pub fn new(bytes: u64) -> Self {
        let units = usize::try_from(bytes).unwrap_or(usize::MAX) / UNIT;
        let units = units.clamp(2, u32::MAX as usize >> 1);
        let reserved = (units / 8).max(1);
        let total = units - reserved;
        debug_assert!(
            total > 0,
            "the download reserve must leave memory for uploads"
        );
        Self {
            reserve: Arc::new(Semaphore::new(reserved)),
            reserved,
            free: Arc::new(Semaphore::new(total)),
            total,
        }
    }

    fn units(&self, bytes: usize) -> u32 {
        u32::try_from(bytes.div_ceil(UNIT).min(self.total)).unwrap_or(u32::MAX)
    }

    fn try_take(&self, units: u32) -> Option<OwnedSemaphorePermit> {
        self.free.clone().try_acquire_many_owned(units).ok()
    }

    async fn take(pool: &Arc<Semaphore>, units: u32) -> Result<OwnedSemaphorePermit, NoMemory> {
        let taking = pool.clone().acquire_many_owned(units);
        match tokio::time::timeout(ACQUIRE_TIMEOUT, taking).await {
            Ok(Ok(permit)) => Ok(permit),
            _ => Err(NoMemory),
        }
    }

    /// Waits for `bytes` of memory. Fails after a minute.
    pub async fn reservation(&self, bytes: usize) -> Result<Reservation, NoMemory> {
        let permit = Self::take(&self.free, self.units(bytes)).await?;
        Ok(Reservation {
            _permit: Arc::new(permit),
        })
    }

    /// Returns an empty reservation for an upload.
    pub fn upload_reservation(&self) -> UploadReservation {
        UploadReservation {
            memory: self.clone(),
            permit: None,
        }
    }

    /// Reserves memory for a piece of a download, without waiting. Leaves half of the pool to uploads, because a slow
    /// client holds its pieces for a long time.
    pub(super) fn piece(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        let units = self.units(bytes);
        let left = self.free.available_permits().checked_sub(units as usize);
        left.filter(|left| *left >= self.total / 2)
            .and_then(|_| self.try_take(units))
    }

    /// Waits for memory for a small piece of a download. Fails after a minute.
    pub(super) async fn small_piece(&self, bytes: usize) -> Result<OwnedSemaphorePermit, NoMemory> {
        Self::take(&self.reserve, self.units(bytes.min(self.reserved * UNIT))).await
    }

    /// Waits until a part of a generated response fits the limit, and counts it until it is sent.
    pub async fn count(&self, data: Bytes) -> Result<Bytes, NoMemory> {
        let permit = match self.piece(data.len()) {
            Some(permit) => permit,
            None => self.small_piece(data.len()).await?,
        };
        Ok(counted(data, permit))
    }

    /// Whether downloads have to wait for memory.
    pub(super) fn is_exhausted(&self) -> bool {
        self.reserve.available_permits() == 0
    }
}

/// Attaches `permit` to `data`, so that the memory is released with the last reference.
pub fn counted(data: Bytes, permit: OwnedSemaphorePermit) -> Bytes {
    Bytes::from_owner(Counted {
        data,
        _permit: permit,
    })
}

impl UploadReservation {
    /// Resizes the reservation without waiting. Returns `false` if too little memory is free.
    pub fn resize(&mut self, bytes: usize) -> bool {
        let wanted = self.memory.units(bytes) as usize;
        let have = self.permit.as_ref().map_or(0, |p| p.num_permits());
        debug_assert!(
            have <= self.memory.total,
            "a reservation exceeds the memory limit"
        );
        if wanted <= have {
            let rest = self.permit.as_mut().and_then(|p| p.split(have - wanted));
            drop(rest);
            return true;
        }
        let more = u32::try_from(wanted - have).unwrap_or(u32::MAX);
        let Some(more) = self.memory.try_take(more) else {
            return false;
        };
        match &mut self.permit {
            Some(permit) => permit.merge(more),
            None => self.permit = Some(more),
        }
        true
    }

    /// Releases the reservation, then waits for `bytes`. Waiting uploads hold no memory, so they cannot deadlock.
    pub async fn wait(&mut self, bytes: usize) -> Result<(), NoMemory> {
        self.permit = None;
        let units = self.memory.units(bytes);
        self.permit = Some(Memory::take(&self.memory.free, units).await?);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn uploads_share_one_limit() {
        let memory = Memory::new(11 << 10);
        let (mut first, mut second) = (memory.upload_reservation(), memory.upload_reservation());
        assert!(first.resize(6 << 10) && second.resize(4 << 10));
        assert!(!second.resize(5 << 10));
        assert!(first.resize(1));
        assert!(second.resize(9 << 10));
        drop(second);
        first.wait(10 << 10).await.unwrap();
        assert_eq!(memory.free.available_permits(), 0);
        // A request above the limit is clamped to the limit.
        first.wait(1 << 30).await.unwrap();
        drop(first);
        assert_eq!(memory.free.available_permits(), 10);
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
    async fn a_piece_of_a_download_counts_until_it_is_sent() {
        let memory = Memory::new(11 << 10);
        let permit = memory.piece(5 << 10).unwrap();
        let data = counted(Bytes::from_static(b"hello"), permit);
        let rest = data.slice(1..);
        drop(data);
        assert!(memory.piece(1 << 10).is_none(), "half is for uploads");
        drop(rest);
        assert!(memory.piece(1 << 10).is_some());
    }
}
