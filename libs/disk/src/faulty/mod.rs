//! A disk with fault injection: failed fsyncs, ENOSPC and power cuts.

mod buffered;
mod gate;
mod names;

use std::fmt;
use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use rand::SeedableRng;
use rand::rngs::StdRng;

use self::buffered::BufferedFile;
use self::gate::Gate;
use self::names::{Names, is_hidden};
use super::{DirEntry, Disk, DiskFile, DiskSpace, FileInfo, OpenMode};

/// Which unsynced changes survive a power cut.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PowerCut {
    /// None.
    Clean,
    /// A subset chosen by the seed: individual sectors of each write, and a prefix of each directory's changes.
    Random(u64),
}

/// Wraps another disk and injects faults.
///
/// In [`with_power_cuts`](Self::with_power_cuts) mode, writes stay in memory until the file is fsynced, and directory
/// changes can be undone until the directory is fsynced. Paths must be spelled the same way in every call.
pub struct FaultyDisk {
    below: Arc<dyn Disk>,
    shared: Arc<Shared>,
}

struct Shared {
    buffered: bool,
    state: Mutex<State>,
    syncs: Gate,
}

#[derive(Default)]
struct State {
    off: bool,
    /// Number of crashes and kills so far. Each one invalidates all open handles.
    epoch: u64,
    syncs: u64,
    fail_sync: Option<u64>,
    /// Changes left until the power goes off.
    changes_until_off: Option<u64>,
    free_bytes: Option<u64>,
    names: Names,
}

impl fmt::Debug for FaultyDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FaultyDisk")
            .field("below", &self.below)
            .finish_non_exhaustive()
    }
}

fn power_is_off() -> io::Error {
    io::Error::other("the power is off")
}

impl Shared {
    /// Locks the state for a mutating call, and counts the call towards a scheduled power-off.
    fn lock_for_change(&self, epoch: Option<u64>) -> io::Result<MutexGuard<'_, State>> {
        let mut state = self.lock_if_powered(epoch)?;
        state.count_change()?;
        Ok(state)
    }

    fn lock_if_powered(&self, epoch: Option<u64>) -> io::Result<MutexGuard<'_, State>> {
        let state = self.state.lock();
        if state.off || epoch.is_some_and(|p| p != state.epoch) {
            return Err(power_is_off());
        }
        Ok(state)
    }
}

impl State {
    /// Restores power and invalidates all open handles.
    fn restart(&mut self) {
        self.off = false;
        self.changes_until_off = None;
        self.epoch += 1;
    }

    /// Counts one change, and fails if the power-off is due.
    fn count_change(&mut self) -> io::Result<()> {
        match &mut self.changes_until_off {
            None => return Ok(()),
            Some(0) => {}
            Some(left) => {
                *left -= 1;
                return Ok(());
            }
        }
        self.off = true;
        Err(power_is_off())
    }

    fn consume_space(&mut self, bytes: u64) -> io::Result<()> {
        let Some(left) = self.free_bytes else {
            return Ok(());
        };
        let Some(rest) = left.checked_sub(bytes) else {
            return Err(io::Error::from_raw_os_error(nix::libc::ENOSPC));
        };
        self.free_bytes = Some(rest);
        Ok(())
    }

    /// Counts an fsync. Returns false if this fsync must fail.
    fn count_sync(&mut self) -> bool {
        self.syncs += 1;
        match self.fail_sync {
            Some(n) if self.syncs >= n => {
                self.fail_sync = None;
                false
            }
            _ => true,
        }
    }
}

impl FaultyDisk {
    /// Forwards all calls to `below` until a fault is injected.
    pub fn new(below: Arc<dyn Disk>) -> Arc<Self> {
        Self::build(below, false)
    }

    /// Buffers unsynced changes, so that [`crash`](Self::crash) can lose them.
    pub fn with_power_cuts(below: Arc<dyn Disk>) -> Arc<Self> {
        Self::build(below, true)
    }

    fn build(below: Arc<dyn Disk>, buffered: bool) -> Arc<Self> {
        Arc::new(Self {
            below,
            shared: Arc::new(Shared {
                buffered,
                state: Mutex::default(),
                syncs: Gate::default(),
            }),
        })
    }

    /// Makes the `nth` fsync from now on (1 is the next) of a file or directory fail.
    pub fn fail_sync(&self, nth: u64) {
        let mut state = self.shared.state.lock();
        state.fail_sync = Some(state.syncs + nth);
    }

    /// Fails writes with ENOSPC after `bytes` more bytes. `None` removes the limit.
    pub fn limit_free_space(&self, bytes: Option<u64>) {
        self.shared.state.lock().free_bytes = bytes;
    }

    /// Returns the number of file and directory fsyncs so far.
    pub fn syncs(&self) -> u64 {
        self.shared.state.lock().syncs
    }

    /// Blocks all file fsyncs until [`release_syncs`](Self::release_syncs).
    pub fn hold_syncs(&self) {
        self.shared.syncs.close();
    }

    /// Unblocks all fsyncs.
    pub fn release_syncs(&self) {
        self.shared.syncs.open();
    }

    /// Waits until `count` fsyncs are blocked concurrently. Returns false if `limit` expires first.
    pub fn wait_for_held_syncs(&self, count: usize, limit: Duration) -> bool {
        self.shared.syncs.wait_for_blocked(count, limit)
    }

    /// Turns the power off after `changes` more writes, fsyncs or directory changes.
    pub fn power_off_after(&self, changes: u64) {
        self.shared.state.lock().changes_until_off = Some(changes);
    }

    /// Everything fails from now on, until [`crash`](Self::crash).
    pub fn power_off(&self) {
        self.shared.state.lock().off = true;
    }

    /// Simulates `kill -9`: open handles fail from now on. All written data stays visible, but a later power cut can
    /// still lose the unsynced part.
    pub fn kill(&self) {
        self.shared.state.lock().restart();
    }

    /// Simulates a power cycle: unsynced changes are lost according to `cut`, and open handles fail from now on.
    pub fn crash(&self, cut: PowerCut) -> io::Result<()> {
        let mut state = self.shared.state.lock();
        let mut rng = match cut {
            PowerCut::Clean => None,
            PowerCut::Random(seed) => Some(StdRng::seed_from_u64(seed)),
        };
        state.names.cut(&*self.below, &mut rng)?;
        state.restart();
        Ok(())
    }
}

struct FaultyFile {
    shared: Arc<Shared>,
    file: Arc<BufferedFile>,
    epoch: u64,
    writable: bool,
}

impl fmt::Debug for FaultyFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FaultyFile").finish_non_exhaustive()
    }
}

impl FaultyFile {
    fn writable(&self) -> io::Result<()> {
        if self.writable {
            return Ok(());
        }
        Err(io::Error::from_raw_os_error(nix::libc::EBADF))
    }
}

impl DiskFile for FaultyFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        drop(self.shared.lock_if_powered(Some(self.epoch))?);
        self.file.read_at(buf, offset)
    }

    fn write_vectored_at(&self, bufs: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.writable()?;
        let bytes: usize = bufs.iter().map(|b| b.len()).sum();
        self.shared
            .lock_for_change(Some(self.epoch))?
            .consume_space(bytes as u64)?;
        if self.shared.buffered {
            self.file.buffer_write(bufs, offset);
            return Ok(());
        }
        self.file.below().write_vectored_at(bufs, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        let fine = self.shared.lock_for_change(Some(self.epoch))?.count_sync();
        self.shared.syncs.pass();
        if !fine {
            self.file.lose_pending();
            return Err(io::Error::from_raw_os_error(nix::libc::EIO));
        }
        if self.shared.buffered {
            return self.file.write_pending();
        }
        self.file.below().sync_data()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.writable()?;
        drop(self.shared.lock_for_change(Some(self.epoch))?);
        if self.shared.buffered {
            self.file.buffer_len(len);
            return Ok(());
        }
        self.file.below().set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        drop(self.shared.lock_if_powered(Some(self.epoch))?);
        self.file.len()
    }
}

impl Disk for FaultyDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.shared.lock_if_powered(None)?;
        let below = &*self.below;
        let exists = below.exists(path)?;
        if !exists && !matches!(mode, OpenMode::Read | OpenMode::Write) {
            state.count_change()?;
            below.open(path, OpenMode::CreateNew)?;
            state.names.created(path);
        } else if exists && mode == OpenMode::CreateNew {
            return Err(io::ErrorKind::AlreadyExists.into());
        }
        let file = state.names.track(below, path)?;
        if exists && mode == OpenMode::Truncate {
            if self.shared.buffered {
                file.buffer_len(0);
            } else {
                file.below().set_len(0)?;
            }
        }
        Ok(Arc::new(FaultyFile {
            shared: self.shared.clone(),
            file,
            epoch: state.epoch,
            writable: mode != OpenMode::Read,
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.shared.lock_for_change(None)?;
        if self.shared.buffered {
            return state.names.rename(&*self.below, from, to);
        }
        self.below.rename(from, to)?;
        state.names.moved(from, to);
        Ok(())
    }

    fn hard_link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.shared.lock_for_change(None)?;
        self.below.hard_link(from, to)?;
        state.names.linked(from, to);
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.remove(path, |disk| disk.remove_file(path))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        if !self.exists(path)? {
            return Ok(());
        }
        self.remove(path, |disk| disk.remove_dir_all(path))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let mut state = self.shared.lock_for_change(None)?;
        let missing: Vec<&Path> = path
            .ancestors()
            .take_while(|dir| {
                !dir.as_os_str().is_empty() && !self.below.exists(dir).unwrap_or(true)
            })
            .collect();
        self.below.create_dir_all(path)?;
        for dir in missing.into_iter().rev() {
            state.names.created_dir(dir);
        }
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>> {
        let state = self.shared.lock_if_powered(None)?;
        let mut entries = self.below.list(dir)?;
        entries.retain(|entry| !is_hidden(&entry.name));
        for entry in &mut entries {
            if let Some(file) = state.names.tracked(&entry.path) {
                entry.info.len = file.len()?;
            }
        }
        Ok(entries)
    }

    fn metadata(&self, path: &Path) -> io::Result<FileInfo> {
        let state = self.shared.lock_if_powered(None)?;
        let mut info = self.below.metadata(path)?;
        if let Some(file) = state.names.tracked(path) {
            info.len = file.len()?;
        }
        Ok(info)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        let mut state = self.shared.lock_for_change(None)?;
        if !state.count_sync() {
            return Err(io::Error::from_raw_os_error(nix::libc::EIO));
        }
        if self.shared.buffered {
            return state.names.sync_dir(&*self.below, dir);
        }
        drop(state);
        self.below.sync_dir(dir)
    }

    fn space(&self, path: &Path) -> io::Result<DiskSpace> {
        let free_bytes = self.shared.lock_if_powered(None)?.free_bytes;
        let mut space = self.below.space(path)?;
        space.available = space.available.min(free_bytes.unwrap_or(u64::MAX));
        Ok(space)
    }
}

impl FaultyDisk {
    fn remove(&self, path: &Path, now: impl Fn(&dyn Disk) -> io::Result<()>) -> io::Result<()> {
        let mut state = self.shared.lock_for_change(None)?;
        if self.shared.buffered {
            return state.names.hide(&*self.below, path);
        }
        now(&*self.below)?;
        state.names.untrack(path);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
