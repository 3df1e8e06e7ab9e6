//! Scans of the whole state, which checksum entries start. One runs at a time, beside the applies.

use std::sync::{Arc, mpsc};

use tokio::sync::watch;

use super::Adapter;
use crate::{StateMachine, TableChecksum};

/// The state of the scan for one checksum entry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Scan {
    /// The scan was skipped, has failed, or was replaced by a later one.
    #[default]
    Unavailable,
    Running,
    Done(Vec<TableChecksum>),
}

/// The latest scan, and the index of its entry.
#[derive(Default)]
pub(super) struct Scans(watch::Sender<(u64, Scan)>);

/// A scan that counts as running until this value is dropped.
pub(super) struct RegisteredScan {
    latest: watch::Sender<(u64, Scan)>,
    outcome: Scan,
}

impl Scans {
    /// Returns `None` if an earlier scan is still running.
    pub(super) fn register(&self, index: u64) -> Option<RegisteredScan> {
        if self.0.borrow().1 == Scan::Running {
            return None;
        }
        self.0.send_replace((index, Scan::Running));
        Some(RegisteredScan {
            latest: self.0.clone(),
            outcome: Scan::Unavailable,
        })
    }
}

impl RegisteredScan {
    /// Blocks until the scan holds a stable view of the state.
    pub(super) fn start(self, machine: Arc<dyn StateMachine>) {
        let (pinned, waiting) = mpsc::channel::<()>();
        let mut pinned = Some(pinned);
        let scan = move || self.run(machine, &mut || pinned = None);
        match std::thread::Builder::new()
            .name("raft-checksum".into())
            .spawn(scan)
        {
            // Ends when the sender is dropped.
            Ok(_) => drop(waiting.recv()),
            Err(cause) => tracing::warn!(%cause, "cannot start a thread for checksums"),
        }
    }

    fn run(mut self, machine: Arc<dyn StateMachine>, pinned: &mut dyn FnMut()) {
        match machine.checksum(pinned) {
            Ok(tables) => self.outcome = Scan::Done(tables),
            Err(cause) => tracing::error!(%cause, "cannot compute the checksums of the state"),
        }
    }
}

impl Drop for RegisteredScan {
    fn drop(&mut self) {
        let outcome = std::mem::take(&mut self.outcome);
        self.latest.send_modify(|(_, scan)| *scan = outcome);
    }
}

impl Adapter {
    /// Returns the state of the scan for the applied entry at `index`.
    pub(crate) fn scan(&self, index: u64) -> Scan {
        match &*self.0.scans.0.borrow() {
            (at, scan) if *at == index => scan.clone(),
            _ => Scan::Unavailable,
        }
    }

    /// Waits until the entry at `index` is applied or skipped, and its scan is not running.
    pub(crate) async fn wait_scanned(&self, index: u64) {
        self.wait_passed(index).await;
        let mut latest = self.0.scans.0.subscribe();
        // The sender lives as long as this adapter.
        let _ = latest
            .wait_for(|(at, scan)| *at != index || *scan != Scan::Running)
            .await;
    }
}
