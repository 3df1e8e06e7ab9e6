//! The cluster under test: an OM, an SCM, a datanode, a gateway and a mount, as processes on loopback.

use std::fs;
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use nix::unistd::Uid;
use ozone_tests::content::bytes;
use ozone_tests::s3::{Gateway, S3};
use ozone_tests::{Daemon, DaemonOptions, Daemons};
use procfs::process::Process;

use crate::daemons::{NO_REPAIRS, daemons_in};
use crate::error::{BenchError, Result, io_error};

/// The content of small objects and files.
pub(super) const SMALL: &[u8] = &[7; 4096];
/// The uid of the light user in the mount.
pub(super) const ANN: u32 = 1;
/// The uid of the flooding user.
pub(super) const BOB: u32 = 2;

/// Shrinks the counts and times of a quick run.
#[derive(Clone, Copy)]
pub(super) struct Scale {
    pub(super) quick: bool,
}

impl Scale {
    pub(super) fn count(self, full: usize) -> usize {
        full.div_ceil(if self.quick { 25 } else { 1 })
    }

    pub(super) fn millis(self, full: usize) -> Duration {
        Duration::from_millis(self.count(full) as u64)
    }
}

/// Starts the servers of this build, or those of `older`.
pub(super) fn start_servers(dir: &Path, older: Option<PathBuf>) -> Daemons {
    let mut cluster = daemons_in(
        dir,
        DaemonOptions {
            properties: NO_REPAIRS.to_vec(),
            old_binary: older,
            ..DaemonOptions::single_replica()
        },
    );
    cluster.start_servers();
    cluster
}

/// Returns the CPU seconds that the processes have used.
pub(super) fn cpu_seconds(pids: &[u32]) -> Result<f64> {
    let ticks = |pid: &u32| -> Result<u64> {
        let stat = Process::new(pid.cast_signed())?.stat()?;
        Ok(stat.utime + stat.stime)
    };
    Ok(pids.iter().map(ticks).sum::<Result<u64>>()? as f64 / procfs::ticks_per_second() as f64)
}

/// Returns the cores that the processes use during the next `time`.
pub(super) fn cores(pids: &[u32], time: Duration) -> Result<f64> {
    let before = cpu_seconds(pids)?;
    thread::sleep(time);
    Ok((cpu_seconds(pids)? - before) / time.as_secs_f64())
}

/// Sends a request on a new connection, and returns the body of a successful response.
pub(super) fn call(s3: &S3, method: &'static str, path: &str, body: &[u8]) -> Result<Vec<u8>> {
    let mut request = crate::s3::request(method, path, &[]);
    request.body = body.to_vec();
    s3.sign(&mut request);
    let problem = match s3.try_send(&request) {
        Ok(response) if response.status == 200 => return Ok(response.body),
        Ok(response) => format!("{} {}", response.status, response.code()),
        Err(_) => "no response".to_owned(),
    };
    Err(BenchError::S3 {
        endpoint: s3.endpoint.clone(),
        problem: format!("{method} {path}: {problem}"),
    })
}

pub(super) struct Site {
    gateway: Gateway,
    pub(super) cluster: Daemons,
    pub(super) ann: S3,
    pub(super) bob: S3,
    pub(super) scale: Scale,
}

impl Site {
    /// Only root gets a mount, because no other can act as two users there.
    pub(super) fn start(dir: &Path, older: Option<PathBuf>, scale: Scale) -> Result<Self> {
        let mut cluster = start_servers(dir, older);
        if Uid::effective().is_root() {
            cluster.start_one(Daemon::Mount);
            for uid in [ANN, BOB] {
                let home = cluster.bucket("vol", &format!("user{uid}")).join("home");
                let created = fs::create_dir(&home).and_then(|()| chown(&home, Some(uid), None));
                created.map_err(io_error("create", &home))?;
            }
        }
        // The gateway logs to the terminal.
        cluster.environment.push(("OZONE_LOGLEVEL", "error".into()));
        let gateway = Gateway::start(&cluster, "bob");
        let bob = gateway.s3.clone();
        let ann = S3 {
            id: "ann".to_owned(),
            ..bob.clone()
        };
        cluster.succeed(&["s3", "setsecret", "-u", "ann", "-s", &ann.secret]);
        for user in [&ann, &bob] {
            call(user, "PUT", &format!("/{}", user.id), &[])?;
            call(user, "PUT", &format!("/{}/small", user.id), SMALL)?;
        }
        call(&bob, "PUT", "/bob/large", &bytes(1, scale.count(32 << 20)))?;
        for n in 0..scale.count(1000) {
            call(&bob, "PUT", &format!("/bob/list/{n}"), &[])?;
        }
        Ok(Self {
            gateway,
            cluster,
            ann,
            bob,
            scale,
        })
    }

    /// Returns a user's directory in the mount.
    pub(super) fn home(&self, uid: u32) -> PathBuf {
        self.cluster
            .mountpoint()
            .join(format!("vol/user{uid}/home"))
    }

    /// Returns the processes of the gateway and of the OM.
    pub(super) fn pids(&self) -> [u32; 2] {
        [self.gateway.child.id(), self.cluster.pid(Daemon::Om)]
    }

    /// Waits up to ten seconds for the end of the work that a flood has left.
    pub(super) fn settle(&self) -> Result<()> {
        for _ in 0..50 {
            if cores(&self.pids(), self.scale.millis(200))? < 0.2 {
                break;
            }
        }
        Ok(())
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        // Without SCM, the harness skips its final fsck, which reads every key.
        self.cluster.kill9(Daemon::Scm);
    }
}
