//! The floods of the heavy user.

use std::fs::{self, File};
use std::io;
use std::net::SocketAddr;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::thread;
use std::time::{Duration, Instant};

use nix::fcntl::{FcntlArg, fcntl};
use nix::libc;
use nix::unistd::{Uid, setfsuid};
use ozone_tests::cluster::Paused;
use ozone_tests::s3::{Request, S3, UNSIGNED};
use ozone_tests::wait::SetOnDrop;
use time::OffsetDateTime;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::runtime::Builder;

use super::site::{BOB, SMALL, Site};
use crate::deployed::output;
use crate::error::{BenchError, Result, system_error};
use crate::s3::{Connection, Content, request};

/// The measurement begins after this time, even if the flood still grows.
const GROWTH_LIMIT: Duration = Duration::from_secs(20);
/// The pause of a refused client, and the longest wait for a connection before the next one opens.
const BACKOFF: Duration = Duration::from_millis(250);
const LOCKS_PER_FILE: usize = 100;

/// A request that clients repeat.
#[derive(Clone, Copy)]
pub(super) enum Verb {
    Put,
    Get,
    List,
    BeginUpload,
}

impl Verb {
    fn request(self, client: usize, n: usize) -> Request {
        let key = format!("/bob/new/{client}-{n}");
        match self {
            Self::Put => request("PUT", &key, &[]),
            Self::Get => request("GET", "/bob/small", &[]),
            Self::List => request("GET", "/bob", &[("list-type", "2"), ("prefix", "list/")]),
            Self::BeginUpload => request("POST", &key, &[("uploads", "")]),
        }
    }
}

/// The bytes that a connection sends before it falls silent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sent {
    Nothing,
    Upload,
    Download,
    Listing,
}

#[derive(Clone, Copy)]
pub(super) enum Flood {
    Clients(Verb),
    Silent(Sent),
    PausedFreon,
    Locks,
    Removals,
    Snapshots,
}

/// The state that a flood shares with the measurement.
#[derive(Default)]
pub(super) struct Progress {
    grown: AtomicBool,
    stop: AtomicBool,
    /// Successful requests, or opened connections.
    pub(super) done: AtomicUsize,
    pub(super) failed: AtomicUsize,
}

impl Progress {
    fn count(&self, succeeded: bool) {
        let counter = if succeeded { &self.done } else { &self.failed };
        counter.fetch_add(1, Relaxed);
    }

    fn runs(&self) -> bool {
        !self.stop.load(Relaxed)
    }

    /// Lets the measurement begin, and waits for its end.
    fn hold(&self) {
        self.grown.store(true, Relaxed);
        wait_until(Duration::MAX, || !self.runs());
    }
}

/// Returns when `condition` holds, or after `limit`.
pub(super) fn wait_until(limit: Duration, condition: impl Fn() -> bool) {
    let began = Instant::now();
    while !condition() && began.elapsed() < limit {
        thread::sleep(Duration::from_millis(10));
    }
}

impl Flood {
    /// Runs `measure` beside a flood of `size` clients, connections, locks, files or snapshots.
    pub(super) fn beside<T>(
        self,
        site: &Site,
        size: usize,
        measure: impl FnOnce(&Progress) -> T,
    ) -> Result<T> {
        let progress = Arc::new(Progress::default());
        let measured = thread::scope(|scope| {
            let stop = SetOnDrop(&progress.stop);
            let flood = scope.spawn(|| self.run(site, size, &progress));
            wait_until(GROWTH_LIMIT, || {
                progress.grown.load(Relaxed) || flood.is_finished()
            });
            let measured = measure(&progress);
            drop(stop);
            flood
                .join()
                .unwrap_or(Err(BenchError::Panicked))
                .map(|()| measured)
        })?;
        site.settle()?;
        Ok(measured)
    }

    fn run(self, site: &Site, size: usize, progress: &Arc<Progress>) -> Result<()> {
        match self {
            Self::Clients(verb) => {
                clients(site, verb, size, progress).map_err(system_error("start clients"))
            }
            Self::Silent(sent) => {
                silent(site, sent, size, progress).map_err(system_error("open connections"))
            }
            Self::PausedFreon => {
                paused_freon(site, size, progress).map_err(system_error("run freon"))
            }
            Self::Locks => {
                locks(site, size, progress).map_err(system_error("create files for locks"))
            }
            Self::Removals => {
                removals(site, size, progress).map_err(system_error("create and remove a tree"))
            }
            Self::Snapshots => snapshots(site, size, progress),
        }
    }
}

fn clients(site: &Site, verb: Verb, size: usize, progress: &Arc<Progress>) -> io::Result<()> {
    let runtime = Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()?;
    for client in 0..size {
        let (s3, progress) = (site.bob.clone(), progress.clone());
        runtime.spawn(async move {
            while repeat(&s3, verb, client, &progress).await.is_err() {
                progress.count(false);
                tokio::time::sleep(BACKOFF).await;
            }
        });
    }
    thread::sleep(site.scale.millis(300 + 2 * size));
    progress.hold();
    Ok(())
}

async fn repeat(s3: &S3, verb: Verb, client: usize, progress: &Progress) -> Result<()> {
    let content = match verb {
        Verb::Put => Content::new(SMALL.to_vec()),
        _ => Content::empty(),
    };
    let mut connection = Connection::open(s3).await?;
    while progress.runs() {
        connection
            .call(verb.request(client, progress.done.load(Relaxed)), &content)
            .await?;
        progress.count(true);
    }
    Ok(())
}

fn silent(site: &Site, sent: Sent, size: usize, progress: &Arc<Progress>) -> io::Result<()> {
    let runtime = Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()?;
    let gateway: SocketAddr = site.bob.endpoint.parse().map_err(io::Error::other)?;
    // The result of a task keeps its connection open.
    let mut tasks = Vec::new();
    for n in (0..size).take_while(|_| progress.runs()) {
        let (head, body) = match sent {
            Sent::Nothing => (String::new(), 0),
            Sent::Download => (head(site, request("GET", "/bob/large", &[]), 0), 0),
            Sent::Listing => (head(site, Verb::List.request(n, 0), 0), 0),
            Sent::Upload => {
                // The small ones take the memory that is too little for another large one.
                let body = if n < site.scale.count(29) {
                    15 << 20
                } else {
                    900_000
                };
                (head(site, Verb::Put.request(n, 0), 100 << 20), body)
            }
        };
        let (progress, (opened, opening)) = (progress.clone(), std::sync::mpsc::channel::<()>());
        tasks.push(runtime.spawn(async move {
            let stream = send(gateway, head, body).await;
            progress.count(stream.is_ok());
            drop(opened);
            stream
        }));
        if sent != Sent::Listing {
            // Both outcomes are errors: the task has dropped the sender, or it still waits for the gateway.
            let _ = opening.recv_timeout(BACKOFF);
        }
    }
    // A burst of listings passes by itself, so the measurement begins at once.
    if sent != Sent::Listing {
        thread::sleep(site.scale.millis(2000));
    }
    progress.hold();
    drop(tasks);
    Ok(())
}

/// Returns the signed head of a request that announces `length` bytes.
fn head(site: &Site, mut request: Request, length: usize) -> String {
    site.bob
        .sign_at(&mut request, UNSIGNED, OffsetDateTime::now_utc());
    let mut lines = vec![format!("{} {} HTTP/1.1", request.method, request.target())];
    lines.extend(
        request
            .headers
            .iter()
            .map(|(name, value)| format!("{name}: {value}")),
    );
    format!("{}\r\ncontent-length: {length}\r\n\r\n", lines.join("\r\n"))
}

/// Sends `head` and `body` zeros, from another address than that of the light user.
async fn send(gateway: SocketAddr, head: String, body: u64) -> io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    // Limits the kernel's memory for unread responses.
    socket.set_recv_buffer_size(4096)?;
    socket.bind(SocketAddr::from(([127, 0, 0, 9], 0)))?;
    let mut stream = socket.connect(gateway).await?;
    stream.write_all(head.as_bytes()).await?;
    tokio::io::copy(&mut tokio::io::repeat(0).take(body), &mut stream).await?;
    Ok(stream)
}

fn paused_freon(site: &Site, size: usize, progress: &Progress) -> io::Result<()> {
    let line = format!("freon ommg -o LIST_KEYS -v s3v -b bob -p list -t {size} -f --duration 60s");
    let mut command = site.cluster.command(&[]);
    command.args(line.split(' ')).env("HADOOP_USER_NAME", "bob");
    let mut freon = command
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()?;
    thread::sleep(site.scale.millis(2000));
    if let Some(status) = freon.try_wait()? {
        return Err(io::Error::other(format!(
            "`ozone {line}` ended with {status}"
        )));
    }
    let paused = Paused::new(freon.id());
    progress.count(true);
    progress.hold();
    drop(paused);
    freon.kill()?;
    freon.wait().map(drop)
}

fn locks(site: &Site, size: usize, progress: &Progress) -> io::Result<()> {
    setfsuid(Uid::from_raw(BOB));
    let mut files = Vec::new();
    for n in (0..size / LOCKS_PER_FILE).take_while(|_| progress.runs()) {
        let file = File::create(site.home(BOB).join(format!("locked-{n}")))?;
        // The gaps keep the locks from merging.
        for l_start in (0..).step_by(2).take(LOCKS_PER_FILE) {
            let lock = libc::flock {
                l_type: libc::F_WRLCK as libc::c_short,
                l_whence: 0,
                l_start,
                l_len: 1,
                l_pid: 0,
            };
            progress.count(fcntl(&file, FcntlArg::F_SETLK(&lock)).is_ok());
        }
        files.push(file);
    }
    progress.hold();
    drop(files);
    Ok(())
}

/// The measurement begins with the first removal.
fn removals(site: &Site, size: usize, progress: &Progress) -> io::Result<()> {
    setfsuid(Uid::from_raw(BOB));
    let tree = site.home(BOB).join("tree");
    while progress.runs() {
        fs::create_dir(&tree)?;
        for n in (0..size).take_while(|_| progress.runs()) {
            fs::write(tree.join(n.to_string()), "content")?;
        }
        File::open(&tree)?.sync_all()?;
        progress.grown.store(true, Relaxed);
        for entry in fs::read_dir(&tree)? {
            fs::remove_file(entry?.path())?;
            progress.count(true);
        }
        fs::remove_dir(&tree)?;
    }
    Ok(())
}

fn snapshots(site: &Site, size: usize, progress: &Progress) -> Result<()> {
    progress.grown.store(true, Relaxed);
    for n in (0..size).take_while(|_| progress.runs()) {
        let mut command = site.cluster.command(&["sh", "snapshot", "create"]);
        output(command.args([format!("/vol/user{BOB}"), format!("snapshot{n}")]))?;
        progress.count(true);
    }
    Ok(())
}
