//! Lets the guard drop the pages of open files while its server is stopped, stuck or dead.
//!
//! The server [ends those pages](crate::coherence::page_lease) before the OM lets another client change them. It writes
//! the time of its next check into the ledger, and the guard steps in when that time has passed.

use std::fs::File;
use std::os::fd::BorrowedFd;
use std::time::Duration;
use std::{io, thread};

use ozone_common::clock::Clock;

use crate::cache::handles::record::peek_open_files;
use crate::fuse::kernel::drop_pages;
use crate::host::boot_clock::BootClock;
use crate::ledger::read_watchdog;
use crate::mount::epochs::peek_nodes;

/// Pacing: how often the guard looks for a new time after the last one has passed, or before the first.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// Watches the servers of the mount with these [descriptors](crate::MountedFs::descriptors) until this process ends.
pub fn watch_servers(device: BorrowedFd<'_>, ledger: BorrowedFd<'_>) -> io::Result<()> {
    let device = File::from(device.try_clone_to_owned()?);
    let ledger = File::from(ledger.try_clone_to_owned()?);
    let watching = move || {
        let mut missed = None;
        loop {
            let pause = check(&device, &ledger, &mut missed).unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot drop the pages of a silent server: reads may return old data");
                IDLE_INTERVAL
            });
            thread::sleep(pause);
        }
    };
    let builder = thread::Builder::new().name("watchdog".to_owned());
    builder.spawn(watching).map(drop)
}

/// Returns the time until the next check. `missed` is the last deadline that a server has missed.
fn check(device: &File, ledger: &File, missed: &mut Option<Duration>) -> io::Result<Duration> {
    let Some(deadline) = read_watchdog(ledger)?.filter(|it| Some(*it) != *missed) else {
        return Ok(IDLE_INTERVAL);
    };
    let left = deadline.saturating_sub(BootClock::default().monotonic());
    if !left.is_zero() {
        // A sleep does not count the time for which the machine is suspended.
        return Ok(left.min(IDLE_INTERVAL));
    }
    *missed = Some(deadline);
    let files = peek_open_files(ledger)?;
    if let Some(nodes) = peek_nodes(ledger)?.filter(|_| !files.is_empty()) {
        tracing::info!(
            files = files.len(),
            "the server is silent: dropping the pages of open files"
        );
        drop_pages(device, nodes, files)?;
    }
    Ok(Duration::ZERO)
}
