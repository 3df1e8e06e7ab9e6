//! Two clusters and an S3 store, and commands that kills interrupt at ever later points.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::thread::sleep;
use std::time::Duration;

use ozone_tests::ageing::EAGER;
use ozone_tests::erasure::SHORT_DELAY;
use ozone_tests::minio::Minio;
use ozone_tests::panics::assert_no_panic;
use ozone_tests::{Daemon, DaemonOptions, Daemons, http, metrics};
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::Value;

const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// One of the clusters.
#[derive(Debug, Clone, Copy)]
pub(super) enum Side {
    Source,
    Target,
}

pub(super) struct Sites {
    clusters: [Daemons; 2],
    minio: Minio,
    rng: StdRng,
}

impl Sites {
    pub(super) fn start(rng: StdRng) -> Self {
        let properties = [
            SHORT_DELAY,
            // The blocks of a killed command are released with its session.
            ("ozone.om.session.retention", "70s"),
            // Stripes need all five datanodes, however slowly one restarts.
            ("ozone.scm.stale.node.interval", "5m"),
            ("ozone.scm.dead.node.interval", "10m"),
        ];
        let clusters = [5, 3].map(|datanodes| {
            Daemons::start(DaemonOptions {
                datanodes,
                properties: [&EAGER[..], &properties].concat(),
                ..DaemonOptions::default()
            })
        });
        Self {
            clusters,
            minio: Minio::start(),
            rng,
        }
    }

    pub(super) fn cluster(&self, side: Side) -> &Daemons {
        &self.clusters[side as usize]
    }

    /// A path below the volume, in the mount.
    pub(super) fn path(&self, side: Side, path: &str) -> PathBuf {
        self.cluster(side).mountpoint().join("vol").join(path)
    }

    pub(super) fn target_url(&self, bucket: &str) -> String {
        let om = self.cluster(Side::Target).property("ozone.om.address");
        format!("o3://{om}/vol/{bucket}")
    }

    pub(super) fn run(&self, side: Side, line: &str) -> String {
        self.cluster(side).succeed(&Vec::from_iter(line.split(' ')))
    }

    /// Returns the output of a command, if it succeeds.
    pub(super) fn query(&self, side: Side, line: &str) -> Option<Value> {
        let output = self.cluster(side).ozone(&Vec::from_iter(line.split(' ')));
        output
            .status
            .success()
            .then(|| serde_json::from_slice(&output.stdout).unwrap())
    }

    /// Repeats a command until it succeeds. Each attempt gets further before the kill of the command, of a server on one
    /// of the `sides`, or of both. `inspect` checks the state after each kill, and returns whether the work is complete.
    pub(super) fn run_with_kills(
        &mut self,
        sides: &[Side],
        line: &str,
        inspect: impl Fn(&Self) -> bool,
    ) {
        println!("{line}");
        let log = self.cluster(Side::Source).dir().join("logs/command.log");
        let mut steps = self.rng.random_range(1..5);
        loop {
            let mut limit = self.progress(sides) + steps;
            let mut command = self.cluster(Side::Source).command(&[]);
            command.args(line.split(' ')).envs(self.minio.env());
            command.stderr(File::create(&log).unwrap());
            let mut child = command.stdout(Stdio::null()).spawn().unwrap();
            let mut is_interrupted = false;
            while child.try_wait().unwrap().is_none() {
                if self.progress(sides) >= limit {
                    print!("  after {steps} steps: ");
                    self.kill(sides, &mut child);
                    is_interrupted = true;
                    steps += self.rng.random_range(1..=2 * steps);
                    limit = self.progress(sides) + steps;
                }
                sleep(POLL_INTERVAL);
            }
            if child.wait().unwrap().success() {
                return;
            }
            let errors = fs::read_to_string(&log).unwrap();
            print!("{errors}");
            assert_no_panic(&errors);
            // Some commands refuse to repeat the work that an earlier attempt has completed.
            if inspect(self) {
                return;
            }
            assert!(is_interrupted, "{line} has failed without a kill");
        }
    }

    /// The steps that the OMs have made: requests, and commits, which include those of their own jobs.
    fn progress(&self, sides: &[Side]) -> u64 {
        let counts = sides.iter().flat_map(|side| {
            let (_, page) = http::get(self.cluster(*side).http_port(Daemon::Om), "/prom").unwrap();
            ["om_requests_total", "raft_log_fsyncs_total"]
                .map(|name| metrics::values_in(&page, name, &[]))
        });
        counts.flatten().map(|it| it.parse::<u64>().unwrap()).sum()
    }

    /// Returns once all servers run again.
    fn kill(&mut self, sides: &[Side], command: &mut Child) {
        let side = sides[self.rng.random_range(0..sides.len())];
        let cluster = &mut self.clusters[side as usize];
        let server = match self.rng.random_range(0..8) {
            0..3 => Some(Daemon::Om),
            3 => Some(Daemon::Datanode(
                self.rng.random_range(cluster.datanode_numbers()),
            )),
            4 => Some(Daemon::Scm),
            _ => None,
        };
        let kills_command = server.is_none() || self.rng.random_ratio(3, 4);
        println!("kill {server:?} of {side:?}, the command: {kills_command}");
        if kills_command {
            command.kill().unwrap();
            command.wait().unwrap();
        }
        if let Some(server) = server {
            cluster.kill9(server);
            cluster.start_one(server);
        }
    }
}
