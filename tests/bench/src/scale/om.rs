//! The OM under test: a process of its own, with an SCM and no datanode.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use ozone_client::{Client, ClientConfig};
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons, memory};
use procfs::process::Process;

use super::cgroup::Cgroup;
use crate::error::{Result, io_error};

const START_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) struct Om {
    /// Dropped before the cgroup.
    daemons: Daemons,
    cgroup: Option<Cgroup>,
    database: PathBuf,
    log: PathBuf,
}

impl Om {
    /// A `memory` of 0 bytes sets no limit.
    pub(super) fn start(dir: &Path, memory: u64) -> Result<Self> {
        let cgroup = (memory > 0).then(|| Cgroup::create(memory)).transpose()?;
        let (database, log) = (dir.join("database"), dir.join("log"));
        let mut daemons = Daemons::new(DaemonOptions::single_replica());
        daemons.set("ozone.om.db.dirs", &database.to_string_lossy());
        daemons.set("ozone.om.ratis.storage.dir", &log.to_string_lossy());
        daemons.succeed(&["scm", "--init"]);
        daemons.start_one(Daemon::Scm);
        daemons.succeed(&["om", "--init"]);
        let mut om = Self {
            daemons,
            cgroup,
            database,
            log,
        };
        om.restart();
        Ok(om)
    }

    /// Starts the process, and waits until it is healthy.
    pub(super) fn restart(&mut self) {
        let mut command = self.daemons.daemon_command(Daemon::Om);
        if let Some(cgroup) = &self.cgroup {
            command = cgroup.wrap(&command);
        }
        self.daemons.spawn_command(Daemon::Om, command);
        wait_for(START_TIMEOUT, || self.daemons.ready(Daemon::Om));
    }

    pub(super) fn kill(&mut self) {
        self.daemons.kill9(Daemon::Om);
    }

    pub(super) fn stop(&mut self) {
        self.daemons.stop(Daemon::Om);
    }

    pub(super) async fn connect(&self) -> Result<Client> {
        let address = self.daemons.property("ozone.om.address").to_owned();
        Ok(Client::connect(ClientConfig::new(vec![address])).await?)
    }

    pub(super) fn cpu_seconds(&self) -> Result<f64> {
        let stat = Process::new(self.daemons.pid(Daemon::Om).cast_signed())?.stat()?;
        Ok((stat.utime + stat.stime) as f64 / procfs::ticks_per_second() as f64)
    }

    /// Returns the largest resident set since the last start.
    pub(super) fn peak_bytes(&self) -> u64 {
        memory::peak_kib(self.daemons.pid(Daemon::Om)) << 10
    }

    /// Returns the sizes of the database and of the Raft log. The OM must not run.
    pub(super) fn disk_bytes(&self) -> Result<(u64, u64)> {
        let size = |dir: &Path| {
            let mut sum = 0;
            let visited = for_each_file(dir, &mut |file| {
                sum += file.metadata()?.blocks() * 512;
                Ok(())
            });
            visited.map(|()| sum).map_err(io_error("measure", dir))
        };
        Ok((size(&self.database.join("om.db"))?, size(&self.log)?))
    }

    /// Evicts the OM's files from the page cache. The OM must not run.
    pub(super) fn drop_page_cache(&self) -> Result<()> {
        for dir in [&self.database, &self.log] {
            let evicted = for_each_file(dir, &mut |file| {
                file.sync_data()?;
                Ok(posix_fadvise(
                    file,
                    0,
                    0,
                    PosixFadviseAdvice::POSIX_FADV_DONTNEED,
                )?)
            });
            evicted.map_err(io_error("evict", dir))?;
        }
        Ok(())
    }
}

impl Drop for Om {
    fn drop(&mut self) {
        // Without SCM, the harness skips its final fsck, which reads every key.
        self.daemons.kill9(Daemon::Scm);
    }
}

/// Skips the checkpoints of snapshots, which are deleted but may not be reclaimed yet.
fn for_each_file(
    dir: &Path,
    visit: &mut dyn FnMut(&File) -> std::io::Result<()>,
) -> std::io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if !path.is_dir() {
            visit(&File::open(path)?)?;
        } else if !path.ends_with("snapshots") {
            for_each_file(&path, visit)?;
        }
    }
    Ok(())
}
