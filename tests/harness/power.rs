//! Simulates power loss with an ext4 image that is shut down without flushing its journal.
//!
//! The page cache survives `kill -9`, so a kill proves nothing about fsync. This disk loses data that was not fsynced.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::mount::{MntFlags, umount2};
use tempfile::TempDir;

use crate::Cluster;
use crate::daemons::unmount;
use crate::shell::run;
use crate::wait::wait_for;

/// Default size of the sparse image.
const IMAGE_BYTES: u64 = 8 << 30;
/// Unit of the kernel's block device statistics, in bytes.
const SECTOR: u64 = 512;
const DETACH_TIMEOUT: Duration = Duration::from_secs(60);
/// Shut down without writing the journal.
const GOING_FLAGS_NOLOGFLUSH: u32 = 2;

#[allow(unsafe_code, missing_docs)]
mod ioctl {
    // `EXT4_IOC_SHUTDOWN`, `_IOR('X', 125, __u32)`.
    nix::ioctl_read!(ext4_shutdown, b'X', 125, u32);
}

/// A mounted loop device. Unmounted and removed on drop.
pub struct PowerDisk {
    temp: TempDir,
}

impl PowerDisk {
    /// Creates and mounts a disk.
    pub fn new() -> Self {
        Self::sized(IMAGE_BYTES)
    }

    /// Creates and mounts a disk of the given size, for out-of-space tests.
    pub fn sized(bytes: u64) -> Self {
        assert_root();
        let temp = tempfile::Builder::new()
            .prefix("ozone-power-")
            .tempdir()
            .expect("a temporary directory");
        let image = temp.path().join("image");
        let file = File::create(&image).expect("an image");
        file.set_len(bytes).expect("the size of the image");
        fs::create_dir(temp.path().join("disk")).expect("a mount point");
        run(temp.path(), "mkfs.ext4", &["-q", "-F", "image"]);
        let disk = Self { temp };
        disk.mount();
        disk
    }

    /// The mount point.
    pub fn path(&self) -> PathBuf {
        self.temp.path().join("disk")
    }

    /// Fills the disk until only `bytes` are free.
    pub fn fill_until_free(&self, bytes: u64) {
        let stat = nix::sys::statvfs::statvfs(&self.path()).expect("statvfs");
        let available = stat.blocks_available() * stat.fragment_size();
        self.take(available.saturating_sub(bytes));
    }

    /// Writes a ballast file of `bytes`, or until the disk is full. [`Self::free`] removes it.
    pub fn take(&self, bytes: u64) {
        let mut file = File::create(self.ballast()).expect("create the ballast file");
        let piece = vec![0x55; 64 << 10];
        for _ in 0..bytes.div_ceil(piece.len() as u64) {
            match file.write_all(&piece) {
                Ok(()) => {}
                Err(full) if full.kind() == ErrorKind::StorageFull => return,
                Err(error) => panic!("cannot write the ballast file: {error}"),
            }
        }
    }

    /// Removes the ballast file.
    pub fn free(&self) {
        fs::remove_file(self.ballast()).expect("remove the ballast file");
    }

    /// Returns the device's count of written bytes.
    pub fn written(&self) -> u64 {
        let stat = fs::read_to_string(self.device().join("stat")).expect("the device statistics");
        let sectors = stat.split_whitespace().nth(6).expect("sectors written");
        SECTOR * sectors.parse::<u64>().expect("a number")
    }

    /// Returns the sysfs directory of the loop device.
    fn device(&self) -> PathBuf {
        let mounts = fs::read_to_string("/proc/self/mounts").expect("read /proc/self/mounts");
        let path = self.path();
        let line = mounts
            .lines()
            .find(|line| line.split(' ').nth(1) == path.to_str());
        let device = line.and_then(|line| line.strip_prefix("/dev/")?.split(' ').next());
        Path::new("/sys/block").join(device.expect("a mounted disk"))
    }

    fn ballast(&self) -> PathBuf {
        self.path().join("ballast")
    }

    /// Kills the cluster on this disk and power-cycles the disk.
    pub fn power_cut(&self, cluster: &mut Cluster) {
        assert!(
            cluster.dir().starts_with(self.path()),
            "the cluster is on another disk"
        );
        cluster.kill9();
        self.cut();
    }

    /// Power-cycles the disk, which loses data that was not fsynced.
    pub fn cut(&self) {
        self.fail();
        self.recover();
    }

    /// Fails all further I/O on the disk.
    pub fn fail(&self) {
        shutdown(&self.path());
    }

    /// Remounts a failed disk, which must not be in use. Fsynced data is preserved.
    pub fn recover(&self) {
        let image = self.temp.path().join("image");
        let image = image.canonicalize().expect("the image");
        let attached = self.device().join("loop/backing_file");
        unmount(&self.path());
        // A mount namespace that another test has made meanwhile holds a copy of the mount. Until the last copy is
        // gone, the kernel keeps the dead filesystem, and mounting the image would bring it back.
        wait_for(DETACH_TIMEOUT, || match fs::read_to_string(&attached) {
            Ok(file) if Path::new(file.trim_end()) == image => {
                Err("another mount namespace holds the dead disk".to_owned())
            }
            _ => Ok(()),
        });
        self.mount();
    }

    fn mount(&self) {
        // Needs root and a loop device: the message of mount(8) says which is missing.
        run(
            self.temp.path(),
            "mount",
            &["-t", "ext4", "-o", "loop", "image", "disk"],
        );
    }
}

impl Default for PowerDisk {
    fn default() -> Self {
        Self::new()
    }
}

impl Drop for PowerDisk {
    fn drop(&mut self) {
        let _ = umount2(&self.path(), MntFlags::MNT_DETACH);
    }
}

/// Panics unless the test runs as root, which mounting disks requires.
pub fn assert_root() {
    assert!(
        nix::unistd::Uid::effective().is_root(),
        "this test mounts loop devices: run it as root"
    );
}

/// Shuts down the filesystem at `path` without flushing.
#[allow(unsafe_code)]
fn shutdown(path: &Path) {
    let dir = File::open(path).expect("the root of the disk");
    let mut flags = GOING_FLAGS_NOLOGFLUSH;
    // SAFETY: the descriptor is open, and the pointer is valid for the one u32 that the kernel reads.
    let done = unsafe { ioctl::ext4_shutdown(dir.as_raw_fd(), &raw mut flags) };
    done.expect("EXT4_IOC_SHUTDOWN");
}
