//! Health probes that distinguish a hung server from a CPU-starved machine.
//!
//! The *latency* of a probe is its wall-clock time. Its *hang* is the latency minus the time that the server's threads
//! or the probe itself waited for a CPU (`/proc/PID/task/*/schedstat`). A server that spins, or waits for a lock or a
//! disk, accumulates hang. On an overloaded machine the hang is a lower bound.

use std::collections::HashMap;
use std::fs;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ozone_proto::om::ServiceListRequest;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::ozone_manager_service_client::OzoneManagerServiceClient;
use ozone_tests::{Daemon, Daemons};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::secure::{TIMEOUT, User, channels};

/// Pause between two probes of a server.
const INTERVAL: Duration = Duration::from_millis(200);
/// Waiting is counted in steps, so that a pause of the probe itself counts as one step.
const STEP: Duration = Duration::from_millis(50);

/// The maxima of one kind of probe.
#[derive(Debug, Default)]
struct ProbeStats {
    probes: u64,
    latency: Duration,
    hang: Duration,
}

/// Probes that run until they are finished or dropped.
pub(crate) struct Probes {
    stopped: Arc<AtomicBool>,
    threads: Vec<(String, JoinHandle<ProbeStats>)>,
}

impl Probes {
    /// Probes `/health` of each server, and the OM also with a read that waits for all commands to be applied.
    pub(crate) fn start(cluster: &Daemons, servers: &[Daemon], user: &User) -> Self {
        let mut probes = Self {
            stopped: Arc::default(),
            threads: Vec::new(),
        };
        for server in servers {
            let (pid, port) = (cluster.pid(*server), cluster.http_port(*server));
            probes.spawn(format!("{server} health"), pid, move || health(port));
        }
        let channels = channels(&user.identity);
        let address = cluster.property("ozone.om.address").to_owned();
        let request = user.request(Some(
            Body::ServiceListRequest(ServiceListRequest::default()),
        ));
        let read = async move || {
            let mut om = OzoneManagerServiceClient::new(channels.get(&address).unwrap());
            let reply = om.submit_request(request.clone()).await;
            reply.is_ok_and(|reply| reply.get_ref().body.is_some())
        };
        probes.spawn("om read".to_owned(), cluster.pid(Daemon::Om), read);
        probes
    }

    fn spawn(&mut self, name: String, pid: u32, probe: impl AsyncFn() -> bool + Send + 'static) {
        let (stopped, label) = (self.stopped.clone(), name.clone());
        let thread = std::thread::spawn(move || {
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            let runtime = runtime.enable_all().build().unwrap();
            let mut longest = ProbeStats::default();
            while !stopped.load(Ordering::Acquire) {
                let (latency, hang) = runtime.block_on(measure(pid, &probe));
                if latency > Duration::from_secs(1) {
                    println!("{label}: latency {latency:.2?}, hang {hang:.2?}");
                }
                longest.probes += 1;
                longest.latency = longest.latency.max(latency);
                longest.hang = longest.hang.max(hang);
                std::thread::sleep(INTERVAL);
            }
            longest
        });
        self.threads.push((name, thread));
    }

    /// Prints the maxima and returns the longest hang.
    pub(crate) fn finish(mut self) -> Duration {
        self.stopped.store(true, Ordering::Release);
        let hangs = self.threads.drain(..).map(|(name, thread)| {
            let ProbeStats { probes, latency, hang } = thread.join().unwrap();
            println!("{name:>18}: {probes} probes, longest latency {latency:.2?}, longest hang {hang:.2?}");
            hang
        });
        hangs.max().unwrap()
    }
}

impl Drop for Probes {
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::Release);
    }
}

async fn health(port: u16) -> bool {
    let mut reply = Vec::new();
    let exchange = async {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
        let request = b"GET /health HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n";
        stream.write_all(request).await?;
        stream.read_to_end(&mut reply).await
    };
    exchange.await.is_ok() && reply.starts_with(b"HTTP/1.1 200")
}

/// Latency and hang of the process `pid` until `probe` succeeds.
async fn measure(pid: u32, probe: &impl AsyncFn() -> bool) -> (Duration, Duration) {
    let start = Instant::now();
    let mut success = pin!(async {
        while !probe().await {
            tokio::time::sleep(STEP).await;
        }
    });
    let (mut waited, mut before) = (Duration::ZERO, None);
    while tokio::time::timeout(STEP, &mut success).await.is_err() {
        before.get_or_insert_with(|| run_queue_waits(pid));
        waited += STEP;
        assert!(waited < TIMEOUT, "process {pid} fails its probe");
    }
    let latency = start.elapsed();
    let starved = before.map_or(0, |before| {
        let since =
            |(thread, now): (PathBuf, u64)| now.saturating_sub(*before.get(&thread).unwrap_or(&0));
        run_queue_waits(pid).into_iter().map(since).sum()
    });
    (
        latency,
        waited.saturating_sub(Duration::from_nanos(starved)),
    )
}

/// Nanoseconds for which each thread of a process has waited for a CPU.
fn run_queue_waits(pid: u32) -> HashMap<PathBuf, u64> {
    let threads = fs::read_dir(format!("/proc/{pid}/task"))
        .into_iter()
        .flatten();
    let waits = threads.filter_map(|thread| {
        let file = thread.ok()?.path().join("schedstat");
        let wait = fs::read_to_string(&file)
            .ok()?
            .split(' ')
            .nth(1)?
            .parse()
            .ok()?;
        Some((file, wait))
    });
    waits.collect()
}

#[tokio::test]
async fn slow_reply_without_cpu_starvation_counts_as_a_hang() {
    let mut idle = std::process::Command::new("sleep")
        .arg("600")
        .spawn()
        .unwrap();
    let attempts = std::cell::Cell::new(0);
    let probe = async || {
        attempts.set(attempts.get() + 1);
        attempts.get() % 10 == 0
    };
    // The process may wait for a CPU while it starts.
    let found = async { while measure(idle.id(), &probe).await.1 < STEP * 3 {} };
    let found = tokio::time::timeout(TIMEOUT, found).await;
    idle.kill().unwrap();
    idle.wait().unwrap();
    found.expect("a hang");
}
