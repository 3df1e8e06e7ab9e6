//! The resources of this process, under the names that all of Prometheus' clients use.

use std::time::Duration;

use procfs::process::Process;
use rustix::process::{Resource, getrlimit};

use crate::metric::{self, Page};

/// The resources that this process uses.
#[derive(Debug, Clone, Copy, Default)]
pub struct ProcessUsage {
    /// User and system time.
    pub cpu: Duration,
    /// Resident memory.
    pub memory_bytes: u64,
    threads: i64,
    started_after_boot: Duration,
}

impl ProcessUsage {
    /// Returns `None` without `/proc`. Waits for no disk.
    pub fn read() -> Option<Self> {
        let stat = Process::myself().ok()?.stat().ok()?;
        let time = |ticks: u64| Duration::from_millis(ticks * 1000 / procfs::ticks_per_second());
        Some(Self {
            cpu: time(stat.utime + stat.stime),
            memory_bytes: stat.rss * procfs::page_size(),
            threads: stat.num_threads,
            started_after_boot: time(stat.starttime),
        })
    }
}

/// Leaves out the figures that it cannot read. Blocks: before Linux 6.2, it lists all descriptors.
pub(crate) fn process_page() -> Page {
    let mut page = Page::default();
    if let Some(usage) = ProcessUsage::read() {
        page.add(metric::PROCESS_CPU_SECONDS, &[], usage.cpu.as_secs_f64());
        page.add(
            metric::PROCESS_RESIDENT_MEMORY_BYTES,
            &[],
            usage.memory_bytes as f64,
        );
        page.add(metric::PROCESS_THREADS, &[], usage.threads as f64);
        if let Ok(boot) = procfs::boot_time_secs() {
            let started = boot as f64 + usage.started_after_boot.as_secs_f64();
            page.add(metric::PROCESS_START_TIME_SECONDS, &[], started);
        }
    }
    if let Ok(open) = Process::myself().and_then(|it| it.fd_count()) {
        page.add(metric::PROCESS_OPEN_FDS, &[], open as f64);
    }
    if let Some(limit) = getrlimit(Resource::Nofile).current {
        page.add(metric::PROCESS_MAX_FDS, &[], limit as f64);
    }
    page
}
