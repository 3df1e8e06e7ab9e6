//! Starts, stops and crashes the real servers. Each run of a server is a process with a runtime of its own.

use std::error::Error;
use std::fmt::Display;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ozone_backup::{Backup, Restore, Series};
use ozone_client::Client;
use ozone_common::clock::{Clock, SystemClock};
use ozone_common::rng::OsRng;
use ozone_config::Config;
use ozone_datanode::{DatanodeOptions, DatanodeServer};
use ozone_disk::{Disk, PowerCut, RealDisk};
use ozone_om::store::storage_dirs::StorageDirs;
use ozone_om::{OmOptions, OmServer};
use ozone_scm::{ScmOptions, ScmServer};
use ozone_tests::corrupt::find;
use tokio::runtime::Runtime;
use tokio::sync::oneshot;

use crate::disk::TimedDisk;
use crate::hosts::{GATEWAY, Host, OMS, SCMS};
use crate::kernel::{self, Process};
use crate::plan::{Fault, Feature, Plan};
use crate::{network, preemption, runtime, trace, wal};

/// The limit on the difference between two wall clocks.
const MAX_SKEW_MS: u64 = 5000;

pub(crate) struct Server {
    pub(crate) host: Host,
    pub(crate) disk: Arc<TimedDisk>,
    site: Config,
    dir: PathBuf,
    data_disks: usize,
    takes_backups: bool,
    max_skew_ms: u64,
    runtime: fn() -> Runtime,
    starts: usize,
    formatted: Arc<AtomicBool>,
    running: Option<Running>,
}

struct Running {
    process: Process,
    stop: oneshot::Sender<()>,
    stopped: oneshot::Receiver<()>,
}

/// The parameters of one run of a server.
struct Launch {
    host: Host,
    config: Config,
    disk: Arc<TimedDisk>,
    formatted: Arc<AtomicBool>,
    stop: oneshot::Receiver<()>,
}

impl Server {
    pub(crate) fn new(host: Host, plan: &Plan, site: &Config, root: &Path) -> Self {
        Self {
            host,
            disk: TimedDisk::new(),
            site: site.clone(),
            dir: root.join(host.name()),
            data_disks: plan.disks_per_datanode,
            takes_backups: plan.has(Feature::Backups) && OMS.contains(&host),
            max_skew_ms: if plan.injects(Fault::ClockSkew) {
                MAX_SKEW_MS
            } else {
                0
            },
            // More threads cost CPU time, so only some servers have them.
            runtime: match plan.injects(Fault::Preemption) && kernel::one_in(3) {
                true => preemption::runtime,
                false => runtime,
            },
            starts: 0,
            formatted: Arc::default(),
            running: None,
        }
    }

    fn config(&self) -> Config {
        // A killed process keeps its RocksDB lock, which is registered under the spelling of the path.
        let dir = format!("{}{}", self.dir.display(), "/data0/..".repeat(self.starts));
        let disks = (0..self.data_disks).map(|disk| format!("{dir}/data{disk}"));
        let ip = self.host.ip();
        let mut own = vec![
            ("hdds.datanode.hostname", ip.to_string()),
            ("hdds.datanode.client.address", ip.to_string()),
            ("hdds.datanode.http-address", format!("{ip}:9882")),
            ("hdds.datanode.dir", Vec::from_iter(disks).join(",")),
            ("ozone.metadata.dirs", dir),
            ("ozone.backup.enabled", self.takes_backups.to_string()),
        ];
        for (key, group) in [("ozone.scm.node.id", SCMS), ("ozone.om.node.id", OMS)] {
            if group.contains(&self.host) {
                own.push((key, self.host.to_string()));
            }
        }
        self.site.with(own).expect("a valid configuration")
    }

    /// Starts the process, and does not wait for it.
    pub(crate) fn start(&mut self) {
        self.start_ahead(kernel::up_to_ms(self.max_skew_ms));
    }

    /// Starts the process with a wall clock that is ahead by `skew`.
    pub(crate) fn start_ahead(&mut self, skew: Duration) {
        trace::event("start", self.host);
        for disk in 0..self.data_disks {
            let dir = self.dir.join(format!("data{disk}"));
            std::fs::create_dir_all(dir).expect("a writable directory");
        }
        network::set_power(self.host, true);
        let (stop, stop_requested) = oneshot::channel();
        let (exited, stopped) = oneshot::channel();
        let launch = Launch {
            host: self.host,
            config: self.config(),
            disk: self.disk.clone(),
            formatted: self.formatted.clone(),
            stop: stop_requested,
        };
        let runtime = self.runtime;
        let process = Process::spawn(self.host.name(), skew, move || {
            runtime().block_on(async {
                launch.run().await;
                exited.send(()).expect("only a stop ends a server");
                // As in a real exit, the remaining tasks are not dropped.
                std::future::pending::<()>().await;
            });
        });
        self.starts += 1;
        self.running = Some(Running {
            process,
            stop,
            stopped,
        });
    }

    pub(crate) fn pause(&self, duration: Duration) {
        trace::event("pause", format_args!("{} for {duration:?}", self.host));
        let running = self.running.as_ref().expect("a running server");
        running.process.pause(duration);
    }

    /// Shuts the server down, as `SIGTERM` does.
    pub(crate) async fn stop(&mut self) {
        trace::event("stop", self.host);
        let running = self.running.take().expect("a running server");
        running.stop.send(()).expect("the server is alive");
        running.stopped.await.expect("the server is alive");
        self.end(running.process);
    }

    /// Loses the memory of the process, including the memtables of RocksDB.
    pub(crate) fn kill(&mut self) {
        trace::event("kill", self.host);
        let running = self.running.take().expect("a running server");
        self.end(running.process);
    }

    /// Also loses some of the sectors and directory changes that were not fsynced.
    pub(crate) fn cut_power(&mut self) {
        trace::event("power cut", self.host);
        network::set_power(self.host, false);
        let running = self.running.take().expect("a running server");
        self.end(running.process);
        // RocksDB has fsynced the directory of each database that it has opened, but not through `Disk`.
        for lock in find(&self.dir, &|path| path.ends_with("LOCK")) {
            let synced = self
                .disk
                .faulty
                .sync_dir(lock.parent().expect("a directory"));
            synced.expect("the disk is usable");
        }
        let cut = PowerCut::Random(kernel::below(u64::MAX));
        self.disk.faulty.crash(cut).expect("the disk is usable");
        wal::cut_power(&self.dir);
    }

    /// Damages a block of this datanode, if it has one.
    pub(crate) fn flip_bit(&self) {
        let length = |path: &Path| path.metadata().expect("a file").len();
        let is_block =
            |path: &Path| path.extension().is_some_and(|it| it == "block") && length(path) > 0;
        let mut blocks = find(&self.dir, &is_block);
        blocks.sort();
        let Some(path) = blocks.get(kernel::below(blocks.len() as u64) as usize) else {
            return;
        };
        let (at, mut byte) = (kernel::below(length(path)), [0]);
        let file = File::options()
            .read(true)
            .write(true)
            .open(path)
            .expect("a block");
        file.read_exact_at(&mut byte, at).expect("a readable block");
        file.write_all_at(&[byte[0] ^ 1], at)
            .expect("a writable block");
        let name = path.file_name().expect("a name").display();
        trace::event(
            "flipped bit",
            format_args!("{}: byte {at} of {name}", self.host),
        );
    }

    /// Cuts the power, and replaces the disk with an empty one.
    pub(crate) fn lose_disk(&mut self) {
        self.cut_power();
        trace::event("lost disk", self.host);
        self.dir.set_extension("new");
        (self.disk, self.formatted) = (TimedDisk::new(), Arc::default());
    }

    /// Gives this stopped OM an empty disk, and takes the steps of `ozone admin backup restore` there.
    pub(crate) fn restore(&mut self, series: Series, backup: Backup) -> Result<(), Box<dyn Error>> {
        self.dir.set_extension("restored");
        (self.disk, self.starts) = (TimedDisk::new(), 0);
        let (config, now_ms) = (self.config(), SystemClock::new().wall_ms());
        let dirs = StorageDirs::from_config(&config)?;
        let om = ozone_om::server::survivor(&config, &RealDisk, Some(&backup.info.cluster_id))?;
        let restore = Restore::plan(series, backup, &dirs.backed_up(), om.log_dir());
        restore.download(&|_| ())?;
        restore.install(now_ms)?;
        dirs.request_epoch(&RealDisk, "the OM was restored from a backup")?;
        Ok(om.force(&RealDisk, now_ms)?)
    }

    fn end(&self, process: Process) {
        process.kill();
        network::close_sockets(self.host);
        self.disk.faulty.kill();
    }
}

impl Launch {
    /// Repeats `format` until it has succeeded once on this disk, as a service manager would.
    async fn format<T, E: Display>(&self, format: impl AsyncFn() -> Result<T, E>) {
        while !self.formatted.load(Ordering::Relaxed) {
            match format().await {
                Ok(_) => self.formatted.store(true, Ordering::Relaxed),
                Err(error) => {
                    tracing::warn!(%error, "cannot format the directories");
                    tokio::time::sleep(Duration::from_secs(1)).await;
                }
            }
        }
    }

    async fn run(self) {
        match self.host {
            host if SCMS.contains(&host) => self.scm().await,
            host if OMS.contains(&host) => self.om().await,
            GATEWAY => self.gateway().await,
            _ => self.datanode().await,
        }
    }

    async fn scm(self) {
        let options = ScmOptions {
            disk: self.disk.clone(),
            net: network::interface(self.host),
            ..ScmOptions::new(self.config.clone())
        };
        let format = async || match self.host == SCMS[0] {
            true => ozone_scm::init(&options.config, None),
            false => ozone_scm::bootstrap(&options).await,
        };
        self.format(format).await;
        let server = ScmServer::start(options).await.expect("SCM starts");
        tokio::select! {
            error = server.fatal_error() => panic!("{} has failed: {error}", self.host),
            _ = self.stop => server.shutdown().await,
        }
    }

    async fn om(self) {
        let options = OmOptions {
            config: self.config.clone(),
            clock: Arc::new(SystemClock::new()),
            rng: Arc::new(OsRng),
            net: network::interface(self.host),
            disk: self.disk.clone(),
        };
        let format = async || ozone_om::server::init(&options).await;
        self.format(format).await;
        let server = OmServer::start(options).await.expect("the OM starts");
        tokio::select! {
            error = server.fatal_error() => panic!("{} has failed: {error}", self.host),
            _ = self.stop => server.shutdown().await,
        }
    }

    async fn gateway(self) {
        let client = Client::connect(network::client_config(self.host, &self.config)).await;
        let (client, net) = (
            client.expect("an OM replies"),
            network::interface(self.host),
        );
        let server = ozone_s3::start(&self.config, &*net, client.clone()).await;
        let server = server.expect("the gateway starts");
        self.stop.await.expect("the server is stopped or killed");
        server.shutdown().await;
        client.close().await;
    }

    async fn datanode(self) {
        let options = DatanodeOptions {
            disk: self.disk,
            net: network::interface(self.host),
            ..DatanodeOptions::new(self.config)
        };
        let server = DatanodeServer::start(options).await;
        let server = server.expect("the datanode starts");
        self.stop.await.expect("the server is stopped or killed");
        server.shutdown().await;
    }
}
