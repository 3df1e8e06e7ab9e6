//! The cache of block data on a local disk (docs/design/caching.md).
//!
//! The cache has its own threads, and callers wait for them with a timeout. A failed or hanging disk thus only sends
//! reads to the datanodes.

mod admission;
mod directory;
mod engine;
mod status;

use std::collections::HashMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use ozone_client::data::{PageKey, PageStore};
use ozone_common::supervisor;
use ozone_macros::boxed_async;
use ozone_telemetry::metric;
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use crate::disk_cache::admission::Admission;
use crate::disk_cache::directory::{Directory, OpenError};
use crate::disk_cache::engine::{BATCH_PAGES, Engine};

pub(crate) use directory::MIN_SIZE;
pub use status::DiskCacheStatus;
pub(crate) use status::{STATUS_XATTR, WARMUP_XATTR};

/// A disk that takes longer for a read or a batch is bypassed until that operation ends.
const STALL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long mounting waits for the cache to open, and a status or an unmount for the queue.
const WAIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Mounting waits for this many attempts to lock the directory: umount(8) returns before the previous process ends.
const LOCK_ATTEMPTS: u32 = 20;
const LOCK_INTERVAL: Duration = Duration::from_millis(100);
const IO_THREADS: usize = 16;

/// The disk cache of a mount.
pub(crate) struct DiskCache {
    /// The prefix of all keys.
    cluster_id: String,
    jobs: mpsc::Sender<Job>,
    shared: Arc<Shared>,
}

enum Job {
    Write(Bytes, Bytes),
    /// Removes an unreadable page, so that it can be written again.
    Remove(Bytes),
    /// Dropped after all earlier jobs.
    Flush(oneshot::Sender<()>),
}

/// The state that callers share with the cache's thread.
#[derive(Default)]
struct Shared {
    dir: PathBuf,
    engine: OnceLock<Engine>,
    admission: Mutex<Admission>,
    /// The pages in the queue.
    queued: Mutex<HashMap<Bytes, Bytes>>,
    overdue_reads: AtomicUsize,
    is_write_overdue: AtomicBool,
    status: Mutex<DiskCacheStatus>,
}

impl fmt::Debug for DiskCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("DiskCache").field(&self.shared.dir).finish()
    }
}

#[boxed_async]
impl DiskCache {
    /// Opens a cache of `size` bytes. A failure is logged, and a slow or locked cache enters service later.
    pub(crate) async fn open(dir: &Path, size: u64, cluster_id: Option<&str>) -> Arc<Self> {
        let shared = Arc::new(Shared {
            dir: dir.to_owned(),
            ..Shared::default()
        });
        shared.status.lock().problem =
            Some("the cache is still opening: try again later".to_owned());
        let (jobs, queue) = mpsc::channel(2 * BATCH_PAGES);
        let (opened, opening) = oneshot::channel();
        let worker = shared.clone();
        let work = move || {
            let mut opened = Some(opened);
            if let Err(error) = worker.run(size, queue, &mut opened) {
                worker.report(error);
            }
        };
        if cluster_id.is_none() {
            shared.report("the OM does not name its cluster: upgrade it");
        } else if let Err(error) = supervisor::spawn_thread("disk-cache", work) {
            shared.report(error);
        } else if timeout(WAIT_TIMEOUT, opening).await.is_err() {
            tracing::warn!(dir = %dir.display(), "the disk cache opens slowly: reads go to the datanodes meanwhile");
        }
        let cluster_id = cluster_id.unwrap_or_default().to_owned();
        Arc::new(Self {
            cluster_id,
            jobs,
            shared,
        })
    }

    /// Waits until the queued pages are written. Returns false if the disk hangs.
    pub(crate) async fn flush(&self) -> bool {
        let flush = async {
            let (done, flushed) = oneshot::channel();
            if self.is_open() && self.jobs.send(Job::Flush(done)).await.is_ok() {
                let _ = flushed.await;
            }
        };
        !self.shared.is_write_overdue.load(Relaxed) && timeout(WAIT_TIMEOUT, flush).await.is_ok()
    }

    /// Flushes, and returns the value of [`STATUS_XATTR`].
    pub(crate) async fn status(&self) -> Bytes {
        let responds = self.flush().await && self.shared.overdue_reads.load(Relaxed) == 0;
        let mut status = self.shared.status.lock().clone();
        if !responds {
            status.problem = Some("the disk does not respond: check it".to_owned());
        }
        let mut value = serde_json::to_vec(&status).unwrap_or_default();
        // A caller asks for the length first, and the counters grow meanwhile.
        value.resize(value.len().max(256), b' ');
        value.into()
    }

    /// Lets the next reads replace all cached pages.
    pub(crate) fn begin_warmup(&self) {
        self.shared.admission.lock().admit_all();
    }

    fn encode(&self, key: PageKey) -> Bytes {
        self.cluster_id.bytes().chain(key.bytes()).collect()
    }

    async fn read(&self, key: Bytes) -> Option<Bytes> {
        if let Some(page) = self.shared.queued.lock().get(&key) {
            return Some(page.clone());
        }
        if !self.shared.is_readable(&key) {
            return None;
        }
        let (shared, wanted) = (self.shared.clone(), key.clone());
        let mut read = tokio::spawn(async move { shared.engine.get()?.read(&wanted).await });
        match timeout(STALL_TIMEOUT, &mut read).await {
            Ok(Ok(Some(page))) => return Some(page),
            Ok(_) => {
                self.enqueue(|| Some(Job::Remove(key))).await;
            }
            Err(_) => {
                let shared = self.shared.clone();
                shared.overdue_reads.fetch_add(1, Relaxed);
                tokio::spawn(async move {
                    let _ = read.await;
                    shared.overdue_reads.fetch_sub(1, Relaxed);
                });
            }
        }
        self.shared.status.lock().read_errors += 1;
        metrics::counter!(metric::FS_DISK_CACHE_READ_ERRORS).increment(1);
        None
    }

    /// Waits for room in the queue (backpressure), unless the disk hangs. Returns whether there was room.
    async fn enqueue(&self, job: impl FnOnce() -> Option<Job>) -> bool {
        let room = if self.shared.is_write_overdue.load(Relaxed) {
            self.jobs.try_reserve().ok()
        } else {
            timeout(STALL_TIMEOUT, self.jobs.reserve())
                .await
                .ok()
                .and_then(Result::ok)
        };
        let Some(room) = room else {
            return false;
        };
        if let Some(job) = job() {
            room.send(job);
        }
        true
    }
}

impl PageStore for DiskCache {
    fn is_open(&self) -> bool {
        self.shared.engine.get().is_some()
    }

    fn contains(&self, key: PageKey) -> bool {
        let key = self.encode(key);
        self.shared.has(&key) || self.shared.admission.lock().declined(&key).is_some()
    }

    fn get(&self, key: PageKey) -> BoxFuture<'_, Option<Bytes>> {
        Box::pin(async move {
            let key = self.encode(key);
            let Some(page) = self.read(key.clone()).await else {
                return self.shared.admission.lock().declined(&key);
            };
            self.shared.admission.lock().record_use(&key, page.len());
            self.shared.status.lock().hit_bytes += page.len() as u64;
            metrics::counter!(metric::FS_DISK_CACHE_HIT_BYTES).increment(page.len() as u64);
            Some(page)
        })
    }

    fn put(&self, key: PageKey, page: Bytes) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let (key, length) = (self.encode(key), page.len() as u64);
            // A page that has just been stored, or found damaged, has its room already.
            if !self.shared.has(&key) && !self.shared.admission.lock().admit(&key, &page) {
                return;
            }
            let job = move || {
                let earlier = self.shared.queued.lock().insert(key.clone(), page.clone());
                earlier.is_none().then_some(Job::Write(key, page))
            };
            if !self.enqueue(job).await {
                self.shared.count_dropped(length);
            }
        })
    }
}

impl Shared {
    fn has(&self, key: &Bytes) -> bool {
        let is_queued = self.queued.lock().contains_key(key);
        is_queued || self.is_readable(key)
    }

    fn is_readable(&self, key: &Bytes) -> bool {
        self.overdue_reads.load(Relaxed) == 0
            && self.engine.get().is_some_and(|engine| engine.contains(key))
    }

    fn count_dropped(&self, bytes: u64) {
        self.status.lock().dropped_bytes += bytes;
        metrics::counter!(metric::FS_DISK_CACHE_DROPPED_BYTES).increment(bytes);
    }

    fn report(&self, problem: impl fmt::Display) {
        tracing::warn!(dir = %self.dir.display(), %problem, "the disk cache stores nothing");
        self.status.lock().problem = Some(problem.to_string());
    }

    /// Opens the cache, and serves the queue until the [`DiskCache`] is dropped. Drops `opened` to let the mount proceed.
    fn run(
        &self,
        size: u64,
        mut queue: mpsc::Receiver<Job>,
        opened: &mut Option<oneshot::Sender<()>>,
    ) -> Result<(), OpenError> {
        let mut attempts = 0_u32;
        let directory = loop {
            match Directory::open(&self.dir, size) {
                Err(OpenError::InUse) if !queue.is_closed() => {
                    attempts = attempts.saturating_add(1)
                }
                directory => break directory?,
            }
            if attempts == LOCK_ATTEMPTS {
                self.report(OpenError::InUse);
                *opened = None;
            }
            std::thread::sleep(LOCK_INTERVAL);
        };
        let runtime = tokio::runtime::Builder::new_current_thread()
            .thread_name("disk-cache-io")
            .max_blocking_threads(IO_THREADS)
            .enable_time()
            .build()?;
        let engine = runtime.block_on(Engine::open(directory))?;
        *self.status.lock() = DiskCacheStatus {
            capacity_bytes: engine.capacity(),
            ..DiskCacheStatus::default()
        };
        *self.admission.lock() = Admission::new(engine.capacity(), engine.recovered_bytes());
        let engine = self.engine.get_or_init(|| engine);
        *opened = None;
        runtime.block_on(async {
            let mut jobs = Vec::new();
            while queue.recv_many(&mut jobs, BATCH_PAGES).await > 0 {
                self.run_batch(engine, std::mem::take(&mut jobs)).await;
            }
        });
        Ok(())
    }

    async fn run_batch(&self, engine: &Engine, jobs: Vec<Job>) {
        let (mut pages, mut flushes) = (Vec::new(), Vec::new());
        for job in jobs {
            match job {
                Job::Write(key, _) if engine.contains(&key) => {
                    drop(self.queued.lock().remove(&key))
                }
                Job::Write(key, page) => pages.push((key, page)),
                Job::Remove(key) => engine.remove(&key),
                Job::Flush(done) => flushes.push(done),
            }
        }
        let bytes: u64 = pages.iter().map(|(_, page)| page.len() as u64).sum();
        // foyer loses track of its segments in a failed write, so none may follow.
        let has_failed = self.status.lock().problem.is_some();
        if has_failed {
            self.count_dropped(bytes);
        } else if self.write(engine, &pages).await {
            self.status.lock().written_bytes += bytes;
            metrics::counter!(metric::FS_DISK_CACHE_WRITTEN_BYTES).increment(bytes);
        } else {
            self.count_dropped(bytes);
            self.report("a write has failed: check the disk and mount again");
        }
        for (key, _) in &pages {
            self.queued.lock().remove(key);
        }
        drop(flushes);
    }

    async fn write(&self, engine: &Engine, pages: &[(Bytes, Bytes)]) -> bool {
        let mut write = std::pin::pin!(engine.write(pages));
        if let Ok(is_written) = timeout(STALL_TIMEOUT, &mut write).await {
            return is_written;
        }
        tracing::warn!(dir = %self.dir.display(), "the disk cache stores nothing until its disk responds");
        self.is_write_overdue.store(true, Relaxed);
        let is_written = write.await;
        self.is_write_overdue.store(false, Relaxed);
        is_written
    }
}
