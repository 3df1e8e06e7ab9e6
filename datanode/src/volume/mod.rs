//! The data volumes of a datanode: identity, health and free space (docs/design/repair.md).

mod disk_metrics;
mod drain;
mod fence;
mod io;
mod mount;
mod opener;
mod records;
mod set;
mod spare_time;
mod stall;
mod sync_times;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ozone_disk::mount_table::pool_of;
use ozone_disk::{Disk, OpenMode, create_dir_durably};
use ozone_kv::BlockCache;
use ozone_model::DiskClass;
use ozone_proto::hdds::datanode::Result as Code;
use ozone_proto::scm::StorageReport;
use ozone_telemetry::metric;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

pub(crate) use self::drain::Occupant;
use self::fence::{DISPLACED, FencedDisk};
use self::io::IoLanes;
pub(crate) use self::io::{Lane, run_blocking};
pub(crate) use self::mount::Mount;
pub(crate) use self::opener::VolumeOpener;
use self::records::Adoption;
pub(crate) use self::set::{Slot, VolumeSet};
use self::spare_time::SpareTime;
pub(crate) use self::stall::until_stalled;
use self::stall::{StallLimit, Watchdog};
use self::sync_times::SyncTimes;
use crate::error::{OpError, OpResult, StartError};
use crate::options::Reserve;
use crate::rows::BlockDb;
use crate::storage_dirs::{HDDS, LAYOUT_VERSION, VolumeLayout, VolumeVersion};

/// Whether an error is `ENOMEM`, `ENFILE` or `EMFILE`, which say nothing about a disk.
pub(crate) fn is_exhaustion(error: &std::io::Error) -> bool {
    matches!(error.raw_os_error(), Some(12 | 23 | 24))
}

/// The cluster and datanode that own the volumes.
#[derive(Debug, Clone)]
pub(crate) struct Owner {
    pub cluster_id: String,
    /// UUID of the datanode.
    pub datanode: String,
    /// Creation time of the cluster, in milliseconds since the Unix epoch.
    pub c_time: u64,
}

/// Allocated bytes, as `du` counts them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Footprint {
    /// Of everything but block files.
    pub(crate) metadata: u64,
    /// Of block files, minus their untrimmed lengths.
    pub(crate) slack: i64,
}

/// One data directory, formatted and open.
pub struct Volume {
    storage_id: String,
    datanode: String,
    adoption: Adoption,
    layout: VolumeLayout,
    /// The same object as `fence`.
    disk: Arc<dyn Disk>,
    fence: Arc<FencedDisk>,
    db: BlockDb,
    io: IoLanes,
    creations: Arc<Watchdog>,
    sync_times: SyncTimes,
    reserve: Reserve,
    class: DiskClass,
    spare_time: SpareTime,
    /// Identifies the underlying filesystem across all hosts.
    filesystem: String,
    failure: Mutex<Option<String>>,
    failed: CancellationToken,
    footprint: Mutex<Footprint>,
    /// Set while the volume is draining: the reason why a container cannot leave, or an empty text.
    drain: Mutex<Option<String>>,
    /// Each [`Occupant`] holds a reference.
    occupants: Arc<()>,
    /// The container id at which the next check continues. Locked during a check.
    check_cursor: Arc<tokio::sync::Mutex<i64>>,
    /// Also the claim on the storage id, so it must be dropped after `db`.
    dir: Arc<PathBuf>,
}

impl fmt::Debug for Volume {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Volume({})", self.dir.display())
    }
}

/// Creates a data directory if needed and checks that it is writable. Blocking.
fn probe(disk: &dyn Disk, dir: &Path) -> Result<(), StartError> {
    create_dir_durably(disk, dir).map_err(StartError::io("create data directory", dir))?;
    let path = dir.join(".probe");
    let written = disk
        .open(&path, OpenMode::Truncate)
        .and_then(|file| file.write_at(b"probe", 0))
        .and_then(|()| match disk.remove_file(&path) {
            // A directory that is listed twice has two probes at once.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        });
    written.map_err(StartError::io(
        "the data directory cannot be written to",
        dir,
    ))
}

/// Blocking.
fn has_containers(disk: &dyn Disk, layout: &VolumeLayout) -> Result<bool, StartError> {
    match disk.list(&layout.current()) {
        Ok(groups) => Ok(!groups.is_empty()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(false),
        Err(error) => Err(StartError::io("list", &layout.current())(error)),
    }
}

/// Rejects a volume that has containers but no database, because their contents are unknown. Blocking.
fn check_database(disk: &dyn Disk, layout: &VolumeLayout) -> Result<(), StartError> {
    let db = layout.db();
    if disk.exists(&db).map_err(StartError::io("stat", &db))? || !has_containers(disk, layout)? {
        return Ok(());
    }
    Err(StartError::Database {
        reason: format!(
            "the database is missing, but {} has containers: restore the database, or empty the disk",
            layout.current().display()
        ),
        path: db,
    })
}

/// Returns a globally unique id of the filesystem of `dir`, or an empty string if unknown. Blocking.
fn filesystem_of(disk: &dyn Disk, dir: &Path) -> String {
    // The boot id is unique per host and shared by all OS containers on that host.
    let machine = std::fs::read_to_string("/proc/sys/kernel/random/boot_id");
    match (machine, disk.metadata(dir)) {
        (Ok(machine), Ok(info)) => format!("{}/{}", machine.trim(), pool_of(dir, info.device)),
        _ => String::new(),
    }
}

impl Volume {
    /// Gives a directory without a `VERSION` file a new identity. Blocking.
    fn format(
        disk: &dyn Disk,
        dir: &Path,
        owner: &Owner,
        id: Uuid,
    ) -> Result<VolumeVersion, StartError> {
        let version = VolumeVersion {
            storage_id: format!("DS-{id}"),
            cluster_id: owner.cluster_id.clone(),
            datanode_uuid: owner.datanode.clone(),
            c_time: owner.c_time,
            layout_version: LAYOUT_VERSION,
        };
        if has_containers(
            disk,
            &VolumeLayout::new(dir, &owner.cluster_id, &version.storage_id),
        )? {
            return Err(StartError::BadFile {
                path: VolumeVersion::path(dir),
                reason: "the file is missing, but the disk has containers: restore the file, or empty the disk".to_owned(),
            });
        }
        version.write(disk, dir)?;
        Ok(version)
    }

    /// Returns the UUID of the datanode that owns the volume.
    pub(crate) fn datanode(&self) -> &str {
        &self.datanode
    }

    /// Opens a formatted data directory. Blocking.
    fn open(
        disk: &Arc<dyn Disk>,
        dir: Arc<PathBuf>,
        version: VolumeVersion,
        adoption: Adoption,
        settings: &VolumeSettings,
    ) -> Result<Self, StartError> {
        let layout = VolumeLayout::new(&dir, &version.cluster_id, &version.storage_id);
        let tmp = layout.tmp();
        for entry in disk.list(&tmp).unwrap_or_default() {
            let removed = match entry.info.is_dir {
                true if entry.path == layout.imports() => continue,
                true => disk.remove_dir_all(&entry.path),
                false => disk.remove_file(&entry.path),
            };
            removed.map_err(StartError::io("empty", &tmp))?;
        }
        check_database(&**disk, &layout)?;
        for dir in [tmp, layout.current(), layout.db()] {
            create_dir_durably(&**disk, &dir).map_err(StartError::io("create", &dir))?;
        }
        let capacity = disk.space(&dir).map_or(0, |space| space.total);
        let db = BlockDb::open(&layout.db(), &settings.cache, capacity).map_err(|error| {
            StartError::OpenDatabase {
                path: layout.db(),
                error,
            }
        })?;
        let mark = dir.join(HDDS).join(drain::DRAIN_FILE);
        let is_draining = disk.exists(&mark).map_err(StartError::io("stat", &mark))?;
        let creations = Arc::new(Watchdog::new(&settings.stall));
        let fence = FencedDisk::new(disk.clone(), dir.join(HDDS), layout.db(), creations.clone());
        let fence = Arc::new(fence.map_err(StartError::io("stat", &layout.db()))?);
        Ok(Self {
            adoption,
            storage_id: version.storage_id,
            datanode: version.datanode_uuid,
            layout,
            disk: fence.clone(),
            fence,
            db,
            io: IoLanes::new(&dir, &settings.stall),
            creations,
            sync_times: SyncTimes::new(settings.stall.clock.clone()),
            reserve: settings.reserve,
            class: DiskClass::from_ssd(settings.ssd_dirs.contains(&dir)),
            spare_time: SpareTime::default(),
            filesystem: filesystem_of(&**disk, &dir),
            failure: Mutex::new(None),
            failed: CancellationToken::new(),
            footprint: Mutex::default(),
            drain: Mutex::new(is_draining.then(String::new)),
            occupants: Arc::default(),
            check_cursor: Arc::default(),
            dir,
        })
    }

    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// `DS-<uuid>`.
    pub fn storage_id(&self) -> &str {
        &self.storage_id
    }

    pub fn layout(&self) -> &VolumeLayout {
        &self.layout
    }

    pub fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    pub fn db(&self) -> &BlockDb {
        &self.db
    }

    pub fn io(&self) -> &IoLanes {
        &self.io
    }

    pub(crate) fn class(&self) -> DiskClass {
        self.class
    }

    pub(crate) fn spare_time(&self) -> &SpareTime {
        &self.spare_time
    }

    pub(crate) fn sync_times(&self) -> &SyncTimes {
        &self.sync_times
    }

    /// Watches the creation of containers, which runs in no lane.
    pub(crate) fn creations(&self) -> &Watchdog {
        &self.creations
    }

    /// Whether any kind of I/O on this volume is stalled. Does no I/O itself.
    pub fn is_stalled(&self) -> bool {
        let mut lanes = [Lane::Read, Lane::Write, Lane::Sync].into_iter();
        self.creations.is_stalled() || lanes.any(|lane| self.io.is_stalled(lane))
    }

    /// Takes the volume out of service for good: after a failed fsync, the on-disk state is unknown.
    pub fn fail(&self, reason: &str) {
        let mut failure = self.failure.lock();
        if failure.is_none() {
            tracing::error!(volume = %self.dir.display(), reason, "data volume failed");
            metrics::counter!(metric::DATANODE_VOLUME_FAILURES).increment(1);
            *failure = Some(reason.to_owned());
            self.failed.cancel();
        }
    }

    /// Returns the reason if the volume has failed. A failure of its database also fails the volume.
    pub fn failure(&self) -> Option<String> {
        if self.fence.is_displaced() {
            self.fail(DISPLACED);
        }
        if let Some(reason) = self.db.failure() {
            self.fail(&reason);
        }
        self.failure.lock().clone()
    }

    /// Returns `None` if the volume fails first. A caller that waits with a container in hand keeps its disk busy.
    pub(crate) async fn unless_failed<T>(&self, wait: impl Future<Output = T>) -> Option<T> {
        self.failed.run_until_cancelled(wait).await
    }

    /// Returns an error if the volume has failed.
    pub fn check_healthy(&self) -> OpResult<()> {
        match self.failure() {
            None => Ok(()),
            Some(reason) => {
                let text = format!("volume {} failed: {reason}", self.dir.display());
                Err(OpError::new(Code::IoException, text))
            }
        }
    }

    /// Returns the free bytes beyond the reserved space.
    pub fn free_space(&self) -> u64 {
        let space = self.disk.space(&self.dir);
        space.map_or(0, |space| {
            space.available.saturating_sub(self.reserve.of(space.total))
        })
    }

    /// Rejects a write of `bytes` that would use the reserved space.
    pub fn check_free_space(&self, bytes: u64) -> OpResult<()> {
        self.check_space(bytes, |reserved| reserved)
    }

    /// Rejects a write of `bytes` for compaction that would use more than half of the reserved space.
    pub fn check_space_for_copy(&self, bytes: u64) -> OpResult<()> {
        self.check_space(bytes, |reserved| reserved / 2)
    }

    fn check_space(&self, bytes: u64, kept: fn(u64) -> u64) -> OpResult<()> {
        let (capacity, available) = self
            .disk
            .space(&self.dir)
            .map_or((0, 0), |space| (space.total, space.available));
        let reserved = kept(self.reserve.of(capacity));
        let free_space = available.saturating_sub(reserved);
        if bytes <= free_space {
            return Ok(());
        }
        let text = format!(
            "volume {} has {free_space} bytes free beyond the reserved {} \
             (hdds.datanode.volume.min.free.space), but {bytes} are needed",
            self.dir.display(),
            reserved
        );
        Err(OpError::new(Code::DiskOutOfSpace, text))
    }

    pub(crate) fn set_footprint(&self, footprint: Footprint) {
        *self.footprint.lock() = footprint;
    }

    /// Waits until no other check runs, and returns the container id at which this one continues.
    pub(crate) async fn begin_check(&self) -> tokio::sync::OwnedMutexGuard<i64> {
        self.check_cursor.clone().lock_owned().await
    }

    /// Whether the disk has left its directory.
    pub(crate) fn is_displaced(&self) -> bool {
        self.fence.is_displaced()
    }

    /// Fails the volume if its disk has left or cannot be read. This finds a dead disk that no fsync has reached.
    /// Blocking.
    pub(crate) fn check_presence(&self) {
        match VolumeVersion::read(&*self.disk, &self.dir) {
            Ok(Some(version)) if version.storage_id == self.storage_id => {}
            Ok(_) | Err(StartError::BadFile { .. }) => self.fence.mark_displaced(),
            Err(StartError::Io { source, .. }) if is_exhaustion(&source) => {}
            Err(_) if self.fence.is_displaced() => {}
            Err(error) => self.fail(&error.to_string()),
        }
    }

    /// Returns the storage report for SCM. `used` is the total size of the volume's containers in bytes.
    pub fn report(&self, used: u64) -> StorageReport {
        let (failure, Footprint { metadata, slack }) = (self.failure(), *self.footprint.lock());
        let (capacity, available) = self
            .disk
            .space(&self.dir)
            .map_or((0, 0), |space| (space.total, space.available));
        let reserved = available.min(self.reserve.of(capacity));
        StorageReport {
            storage_uuid: self.storage_id.clone(),
            location: self.dir.display().to_string(),
            capacity,
            used,
            remaining: if failure.is_some() {
                0
            } else {
                available - reserved
            },
            failed: failure.is_some(),
            filesystem: self.filesystem.clone(),
            failure: failure.unwrap_or_default(),
            reserved,
            metadata,
            slack,
            daily_growth: 0,
            drain: self.drain_report(),
            adopted_ms: self.adoption.at_ms,
            replaces: self.adoption.replaces.clone(),
            ssd: self.class.is_ssd(),
            spilled: 0,
        }
    }
}

/// Settings for opening a volume.
#[derive(Debug, Clone)]
struct VolumeSettings {
    reserve: Reserve,
    ssd_dirs: Vec<PathBuf>,
    stall: StallLimit,
    /// Shared by all databases.
    cache: BlockCache,
}

#[cfg(test)]
pub(crate) mod tests {
    use ozone_disk::{FaultyDisk, RealDisk};

    use super::*;

    pub(crate) fn open_on(disk: Arc<dyn Disk>, dir: &Path) -> Result<Volume, StartError> {
        let owner = Owner {
            cluster_id: "CID-1".into(),
            datanode: "dn-1".into(),
            c_time: 1,
        };
        let settings = VolumeSettings {
            reserve: Reserve::Fixed(100),
            ssd_dirs: Vec::new(),
            // Every running operation counts as stalled.
            stall: StallLimit {
                clock: Arc::new(ozone_common::clock::SystemClock::new()),
                after: std::time::Duration::ZERO,
            },
            cache: BlockCache::new(1 << 20),
        };
        let version = match VolumeVersion::read(&*disk, dir)? {
            Some(version) => version,
            None => Volume::format(&*disk, dir, &owner, Uuid::new_v4())?,
        };
        Volume::open(
            &disk,
            Arc::new(dir.to_owned()),
            version,
            Adoption::default(),
            &settings,
        )
    }

    pub(crate) fn set_of(volumes: Vec<Volume>) -> VolumeSet {
        let dirs: Vec<_> = volumes.iter().map(|it| it.dir().to_owned()).collect();
        let set = VolumeSet::new(&dirs);
        for (slot, volume) in set.slots().iter().zip(volumes) {
            slot.set_volume(Arc::new(volume));
        }
        set
    }

    #[test]
    fn nothing_is_written_to_the_place_of_a_disk_that_has_left() {
        let dir = tempfile::tempdir().unwrap();
        let volume = open_on(Arc::new(RealDisk), dir.path()).unwrap();
        std::fs::remove_dir_all(dir.path().join(HDDS)).unwrap();
        volume
            .disk()
            .create_dir_all(&volume.layout().container(1))
            .unwrap_err();
        assert!(!dir.path().join(HDDS).exists());
        assert_eq!(volume.failure().unwrap(), DISPLACED);
    }

    #[test]
    fn free_space_excludes_the_reserve() {
        let dir = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(Arc::new(RealDisk));
        let volume = open_on(disk.clone(), dir.path()).unwrap();
        disk.limit_free_space(Some(600));
        volume.check_free_space(500).unwrap();
        volume.check_space_for_copy(550).unwrap();
        volume.check_space_for_copy(551).unwrap_err();
        let error = volume.check_free_space(501).unwrap_err();
        assert_eq!(error.code, Code::DiskOutOfSpace);
        assert!(error.message.contains("min.free.space"), "{error}");
    }

    #[test]
    fn a_failed_volume_is_reported_and_never_chosen() {
        let [a, b] = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
        let disk = Arc::new(RealDisk);
        let volumes = [&a, &b].map(|dir| open_on(disk.clone(), dir.path()).unwrap());
        let set = set_of(volumes.into());
        let first = set.choose(1).unwrap();
        first.fail("fsync: EIO");
        assert_ne!(set.choose(1).unwrap().dir(), first.dir());
        assert!(first.report(0).failed);
        assert!(first.check_healthy().unwrap_err().message.contains("EIO"));
        set.choose(1).unwrap().fail("gone");
        assert!(set.choose(1).is_err());
        assert_eq!(set.failures().len(), 2);
    }

    #[test]
    fn a_stalled_volume_is_chosen_only_as_the_last_resort() {
        let dirs = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
        let volumes = dirs
            .iter()
            .map(|dir| open_on(Arc::new(RealDisk), dir.path()).unwrap());
        let set = set_of(volumes.collect());
        let while_stalled = |volume: &Volume| volume.creations().watch(|| set.choose(1)).unwrap();
        for volume in set.iter() {
            assert_ne!(while_stalled(&volume).dir(), volume.dir());
            assert!(!volume.is_stalled());
        }
        set.iter().next().unwrap().fail("gone");
        assert_eq!(
            while_stalled(&set.iter().nth(1).unwrap()).dir(),
            dirs[1].path()
        );
    }

    #[test]
    fn containers_without_their_database_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Arc::new(RealDisk);
        let layout = open_on(disk.clone(), dir.path()).unwrap().layout.clone();
        std::fs::remove_dir_all(layout.db()).unwrap();
        // Without containers, a missing database loses nothing.
        drop(open_on(disk.clone(), dir.path()).unwrap());
        std::fs::create_dir_all(layout.container(1)).unwrap();
        std::fs::remove_dir_all(layout.db()).unwrap();
        let refused = open_on(disk, dir.path()).unwrap_err().to_string();
        for words in ["container.db", "missing", "current"] {
            assert!(refused.contains(words), "{refused}");
        }
    }

    #[test]
    fn the_probe_error_names_the_unwritable_directory() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = probe(&RealDisk, file.path()).unwrap_err().to_string();
        assert!(text.contains(&file.path().display().to_string()), "{text}");
    }

    #[test]
    fn concurrent_probes_of_one_directory_all_succeed() {
        let dir = tempfile::tempdir().unwrap();
        std::thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| (0..100).for_each(|_| probe(&RealDisk, dir.path()).unwrap()));
            }
        });
    }
}
