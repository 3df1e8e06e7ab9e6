//! The faults of mounts: deaths, takeovers, pauses and partitions. One ends before the next begins.

use std::time::Duration;

use libc::O_DIRECTORY;
use nix::errno::Errno;
use tokio::time::sleep;

use super::mount::Mount;
use super::round::Crash;
use super::{Mounts, PROGRAMS};
use crate::fuse::{Result, Thread};
use crate::hosts::{MOUNTS, OMS};
use crate::kernel::{self, below, one_in, pick, up_to_ms};
use crate::plan::Fault;
use crate::{network, trace};

const FAULTS: [Fault; 7] = [
    Fault::MountKill,
    Fault::MountTakeover,
    Fault::UnreportedMountKill,
    Fault::ShortMountPause,
    Fault::LongMountPause,
    Fault::MountPartition,
    Fault::MountEviction,
];
/// A silence that must lose nothing ends at most this long after the last start of a fault. With the 8 s in which faults
/// start, all outages of a run together then stay below the OM's eviction timeout of 30 s.
const MAX_OVERRUN: Duration = Duration::from_secs(16);
/// Has room for the eviction timeout after the last failover.
const EVICTING_SILENCE: Duration = Duration::from_secs(45);
const RETRY_DELAY: Duration = Duration::from_millis(200);

impl Mounts<'_> {
    /// Starts faults until the time `end`. Returns whether one of the long kinds has occurred.
    pub(super) async fn disturb(&self, end: Duration) -> bool {
        let mut had_long_fault = false;
        while kernel::now() < end {
            let victim = below(MOUNTS.len() as u64) as usize;
            self.mounts.borrow()[victim].driver.drop_caches();
            sleep(up_to_ms(1000)).await;
            if let Some(fault) = self.plan.pick_fault(&FAULTS).filter(|_| one_in(4)) {
                self.inject(fault, victim, end).await;
                had_long_fault |= !matches!(
                    fault,
                    Fault::MountKill | Fault::MountTakeover | Fault::ShortMountPause
                );
            }
        }
        had_long_fault
    }

    async fn inject(&self, fault: Fault, victim: usize, end: Duration) {
        match fault {
            Fault::MountKill => self.kill(victim, true).await,
            Fault::UnreportedMountKill => self.kill(victim, false).await,
            Fault::MountTakeover if one_in(3) => self.upgrade_server(victim).await,
            Fault::MountTakeover => self.crash_server(victim).await,
            Fault::MountEviction => self.silence_beyond_timeout(victim).await,
            Fault::ShortMountPause => {
                let duration = up_to_ms(pick(&[300, 1500]));
                self.silence(victim, duration, false).await;
            }
            _ => {
                let left = (end + MAX_OVERRUN).saturating_sub(kernel::now());
                let duration = pick(&[up_to_ms(3000), up_to_ms(20_000), Duration::from_secs(20)]);
                let duration = duration.min(left);
                let silence = self.silence(victim, duration, fault == Fault::MountPartition);
                tokio::join!(silence, self.move_leader_within(duration));
            }
        }
    }

    async fn silence(&self, victim: usize, duration: Duration, is_partition: bool) {
        let host = MOUNTS[victim];
        let details = format!("{host} for {duration:?}");
        if is_partition {
            trace::event("isolated mount", details);
            network::isolate(host, true);
        } else {
            trace::event("paused mount", details);
            self.mounts.borrow()[victim].pause(duration);
        }
        sleep(duration).await;
        network::isolate(host, false);
    }

    /// The other faults of OMs reach only the first seconds of a silence.
    async fn move_leader_within(&self, duration: Duration) {
        if self.plan.injects(Fault::Transfer) {
            sleep(duration * below(100) as u32 / 100).await;
            let to = pick(&OMS);
            if self.admin.transfer_leadership(to).await {
                trace::event("failover during a silence", to);
            }
        }
    }

    async fn silence_beyond_timeout(&self, victim: usize) {
        // A lost create leaves its name missing.
        self.begin_crash(victim, &[Errno::EIO, Errno::ESTALE, Errno::ENOENT], true);
        self.silence(victim, EVICTING_SILENCE, one_in(2)).await;
        let thread = self.mounts.borrow()[victim].driver.thread(PROGRAMS);
        while let Err(errno) = Box::pin(do_new_work(&thread)).await {
            trace::event("recovering mount", errno);
            sleep(RETRY_DELAY).await;
        }
        self.end_crash();
    }

    async fn kill(&self, victim: usize, has_reaper: bool) {
        let (host, client_id) = (MOUNTS[victim], self.mounts.borrow()[victim].client_id);
        trace::event(
            "killed mount",
            format_args!("{host}, reported: {has_reaper}"),
        );
        self.begin_crash(victim, &[Errno::ENOTCONN], true);
        self.mounts.borrow()[victim].kill();
        self.lapses
            .borrow_mut()
            .extend(self.mounts.borrow()[victim].lapses());
        sleep(up_to_ms(500)).await;
        match has_reaper {
            true => self.report_death(client_id).await,
            false => self.unreported.borrow_mut().push(client_id),
        }
        let next = Mount::start(host, &self.site).await;
        self.mounts.borrow_mut()[victim] = next;
        self.end_crash();
    }

    /// Only the descriptors with lost writes may fail, and all locks must stay.
    async fn crash_server(&self, victim: usize) {
        trace::event("killed server", MOUNTS[victim]);
        self.begin_crash(victim, &[Errno::EIO], false);
        self.replace_server(victim).await;
        self.end_crash();
    }

    /// No call may fail.
    async fn upgrade_server(&self, victim: usize) {
        let prepared = self.mounts.borrow_mut()[victim].begin_handover();
        prepared.await.expect("the server hands the mount over");
        trace::event("upgraded server", MOUNTS[victim]);
        self.replace_server(victim).await;
    }

    async fn replace_server(&self, victim: usize) {
        let guard = self.mounts.borrow_mut()[victim].kill_server();
        sleep(up_to_ms(pick(&[20, 500]))).await;
        let next = guard.start_server(&self.site).await;
        self.mounts.borrow_mut()[victim].set_server(next);
    }

    pub(super) async fn report_death(&self, client_id: [u8; 16]) {
        while let Err(error) = self.admin.client().report_death(client_id).await {
            trace::event("no result", format_args!("the report of a death: {error}"));
            sleep(RETRY_DELAY).await;
        }
    }

    fn begin_crash(&self, victim: usize, errors: &'static [Errno], ends_session: bool) {
        let (via, since) = (self.mounts.borrow()[victim].via, kernel::now());
        let crash = Crash {
            via,
            since,
            errors,
            ends_session,
            // Only a killed mount ends its connection to the kernel.
            returns: ends_session && !errors.contains(&Errno::ENOTCONN),
        };
        self.crashes.borrow_mut().push((crash, None));
    }

    fn end_crash(&self) {
        if let Some((_, recovered)) = self.crashes.borrow_mut().last_mut() {
            *recovered = Some(kernel::now());
        }
    }
}

/// Succeeds only in a session that the OM knows.
async fn do_new_work(thread: &Thread) -> Result<()> {
    let dir = format!("probe{}", kernel::now().as_micros());
    thread.mkdir(&dir).await?;
    thread.open(&dir, O_DIRECTORY).await?.fsync().await
}
