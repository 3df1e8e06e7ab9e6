//! The descriptors that a guard holds for a mount: the FUSE device, the ledger, the notes, and the locked
//! [record](crate::mount::deaths::Records) of the client, if there is one. Their order is the same in all releases.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::FileExt;
use std::path::Path;

use ozone_fs::reaper::Reaper;
use ozone_shell::MountOrigin;
use rustix::fs::{MemfdFlags, memfd_create};
use serde_json::{Value, json};

use crate::program::OWN_PROGRAM;

/// Position of the notes.
const NOTES: usize = 2;

/// The facts from the start of a mount that are not the filesystem's.
#[derive(Default)]
pub(super) struct Notes(Value);

impl Notes {
    pub(super) fn new(origin: &MountOrigin, reaper_input: &str, traits: &str) -> Self {
        Self(json!({ "origin": origin, "reaper": reaper_input, "traits": traits }))
    }

    /// Unreadable notes are empty. A mount works without them.
    pub(super) fn of(held: &[OwnedFd]) -> Self {
        let read = |notes: &OwnedFd| {
            let file = File::from(notes.try_clone().ok()?);
            let mut text = vec![0; usize::try_from(file.metadata().ok()?.len()).ok()?];
            file.read_exact_at(&mut text, 0).ok()?;
            serde_json::from_slice::<Value>(&text).ok()
        };
        held.get(NOTES).and_then(read).map(Self).unwrap_or_default()
    }

    pub(super) fn to_file(&self) -> io::Result<File> {
        let mut file = File::from(memfd_create("ozone-notes", MemfdFlags::CLOEXEC)?);
        file.write_all(self.0.to_string().as_bytes())?;
        Ok(file)
    }

    pub(super) fn origin(&self) -> Option<MountOrigin> {
        serde_json::from_value(self.0["origin"].clone()).ok()
    }

    pub(super) fn traits(&self) -> Option<&str> {
        self.0["traits"].as_str()
    }

    /// Starts the process that fails the calls on the mount, and reports its death after that of the process `server`.
    pub(super) fn start_reaper(&self, device: BorrowedFd<'_>, server: u32) -> Option<Reaper> {
        let input = self.0["reaper"].as_str().unwrap_or_default();
        Reaper::start(Path::new(OWN_PROGRAM), server, input, device)
            .inspect_err(|error| tracing::warn!(%error, "cannot report the end of the mount: others may wait for its eviction"))
            .ok()
    }
}

pub(super) fn borrowed(held: &[OwnedFd]) -> Vec<BorrowedFd<'_>> {
    held.iter().map(AsFd::as_fd).collect()
}

/// Whether the kernel still has the mount.
pub(super) fn is_connected(held: &[OwnedFd]) -> bool {
    held.first()
        .is_some_and(|device| ozone_fs::is_connected(device.as_fd()))
}
