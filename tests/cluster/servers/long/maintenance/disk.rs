//! A small disk that can be mounted at one place after another.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use ozone_tests::wait::wait_for;
use tempfile::TempDir;

const NONE: Option<&str> = None;

/// A tmpfs, which keeps its content while it is not mounted for a datanode.
pub(super) struct Disk {
    device: TempDir,
    mountpoint: Option<PathBuf>,
}

impl Disk {
    pub(super) fn new(mountpoint: PathBuf) -> Self {
        let device = TempDir::with_prefix("ozone-disk-").unwrap();
        mount(
            Some("disk"),
            device.path(),
            Some("tmpfs"),
            MsFlags::empty(),
            Some("size=192m"),
        )
        .unwrap();
        let mut disk = Self {
            device,
            mountpoint: None,
        };
        disk.mount(mountpoint);
        disk
    }

    pub(super) fn mountpoint(&self) -> Option<&Path> {
        self.mountpoint.as_deref()
    }

    pub(super) fn mount(&mut self, at: PathBuf) {
        fs::create_dir_all(&at).unwrap();
        assert!(
            fs::read_dir(&at).unwrap().next().is_none(),
            "the datanode has written into the bare mount point {}",
            at.display()
        );
        mount(Some(self.device.path()), &at, NONE, MsFlags::MS_BIND, NONE).unwrap();
        self.mountpoint = Some(at);
    }

    /// Returns the former mount point.
    pub(super) fn unmount(&mut self) -> PathBuf {
        let at = self.mountpoint.take().unwrap();
        umount2(&at, MntFlags::MNT_DETACH).unwrap();
        at
    }

    /// Deletes everything, like `rm -rf`, which is repeated if a running datanode creates files meanwhile.
    pub(super) fn wipe(&self) {
        wait_for(super::TIMEOUT, || {
            let mut entries = fs::read_dir(self.device.path())
                .unwrap()
                .flatten()
                .map(|entry| entry.path());
            let removed = entries
                .try_for_each(|path| fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)));
            removed.map_err(|error| error.to_string())
        });
    }

    /// Takes all free space, until the returned file is closed.
    pub(super) fn fill(&self) -> File {
        let mut filler = tempfile::tempfile_in(self.device.path()).unwrap();
        let full = io::copy(&mut File::open("/dev/zero").unwrap(), &mut filler).unwrap_err();
        assert_eq!(full.kind(), io::ErrorKind::StorageFull);
        filler
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        for path in self.mountpoint().into_iter().chain([self.device.path()]) {
            let _ = umount2(path, MntFlags::MNT_DETACH);
        }
    }
}
