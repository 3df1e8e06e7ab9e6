//! `ozone profile`: the calls that a mount serves during a period, by kind and by file.
//!
//! Each mount listens on an abstract socket that is named after its device. It records while a client is connected, and
//! answers with JSON when the client closes its side. Only root and the user of the mount may ask, because the answer
//! names files.

use std::collections::HashMap;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ozone_common::mount_table::mounted_at;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

use crate::cache::inode::table::InodeTable;
use crate::kernel::NodeMask;

/// Further files count only in the calls.
const MAX_FILES: usize = 100_000;
const LISTED_FILES: usize = 100;
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_REPLY_BYTES: u64 = 16 << 20;

/// The calls of one kind, or on one file.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ProfileLine {
    pub name: String,
    pub calls: u64,
    pub total_nanos: u64,
    pub max_nanos: u64,
}

/// Both lists are sorted by total time. A call that names an entry counts for its directory.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Profile {
    pub calls: Vec<ProfileLine>,
    pub files: Vec<ProfileLine>,
}

/// Why there is no profile.
#[derive(Debug, thiserror::Error)]
pub enum ProfileError {
    #[error("{} is not in a mount of Ozone: `findmnt -t fuse.ozone` lists them", .0.display())]
    NotMounted(PathBuf),
    #[error(
        "the mount does not answer ({0}): check that its process runs, in this network namespace"
    )]
    Unreachable(#[from] io::Error),
    #[error("the mount has refused: run this as root or as its user, and only once at a time")]
    Refused,
}

#[derive(Default)]
struct Counts {
    calls: HashMap<&'static str, ProfileLine>,
    files: HashMap<u64, ProfileLine>,
}

pub(crate) struct Profiler {
    inodes: Arc<InodeTable>,
    mask: NodeMask,
    is_on: AtomicBool,
    counts: Mutex<Counts>,
}

impl ProfileLine {
    fn add(&mut self, nanos: u64) {
        self.calls += 1;
        self.total_nanos += nanos;
        self.max_nanos = self.max_nanos.max(nanos);
    }
}

impl Profiler {
    pub(crate) fn new(inodes: &Arc<InodeTable>, mask: NodeMask) -> Self {
        Self {
            inodes: inodes.clone(),
            mask,
            is_on: AtomicBool::new(false),
            counts: Mutex::default(),
        }
    }

    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    pub(crate) fn record(&self, (op, node): (&'static str, u64), took: Duration) {
        let (nanos, ino) = (
            u64::try_from(took.as_nanos()).unwrap_or(0),
            crate::cache::alias::inode_of(self.mask.toggle(node)),
        );
        let mut counts = self.counts.lock();
        counts.calls.entry(op).or_default().add(nanos);
        if counts.files.len() < MAX_FILES || counts.files.contains_key(&ino) {
            counts.files.entry(ino).or_default().add(nanos);
        }
    }
}

fn address(device: &str) -> io::Result<SocketAddr> {
    SocketAddr::from_abstract_name(format!("ozone-profile-{device}"))
}

/// Binds the socket of the mount at `path`. Blocks.
pub(crate) fn listen(path: &Path) -> io::Result<UnixListener> {
    let mounted = mounted_at(path)?.ok_or(io::ErrorKind::NotFound)?;
    let listener = std::os::unix::net::UnixListener::bind_addr(&address(&mounted.device)?)?;
    listener.set_nonblocking(true)?;
    UnixListener::from_std(listener)
}

/// Answers clients until the task is dropped.
pub(crate) async fn serve(listener: UnixListener, current: impl Fn() -> Arc<Profiler>) {
    let mut clients = tokio::task::JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        while clients.try_join_next().is_some() {}
        let may_ask = stream
            .peer_cred()
            .is_ok_and(|peer| [0, nix::unistd::geteuid().as_raw()].contains(&peer.uid()));
        let profiler = current();
        if may_ask && !profiler.is_on.swap(true, Ordering::Relaxed) {
            clients.spawn(answer(stream, profiler));
        }
    }
}

async fn answer(mut stream: UnixStream, profiler: Arc<Profiler>) -> io::Result<()> {
    *profiler.counts.lock() = Counts::default();
    // An error ends the period too.
    let _ = stream.read(&mut [0]).await;
    let counts = std::mem::take(&mut *profiler.counts.lock());
    profiler.is_on.store(false, Ordering::Relaxed);
    let profile = Profile {
        calls: largest(counts.calls, str::to_owned),
        files: largest(counts.files, |ino| path_of(&profiler.inodes, ino)),
    };
    stream.write_all(&serde_json::to_vec(&profile)?).await
}

fn largest<K>(lines: HashMap<K, ProfileLine>, name: impl Fn(K) -> String) -> Vec<ProfileLine> {
    let mut lines: Vec<_> = lines.into_iter().collect();
    lines.sort_by_key(|(_, line)| std::cmp::Reverse(line.total_nanos));
    lines
        .into_iter()
        .take(LISTED_FILES)
        .map(|(key, line)| ProfileLine {
            name: name(key),
            ..line
        })
        .collect()
}

/// Returns the path in the mount. It begins with an inode number where the mount has forgotten a name.
fn path_of(inodes: &InodeTable, mut ino: u64) -> String {
    let mut path = String::new();
    for place in inodes.ancestors(ino).map(|inode| inode.reference()) {
        if place.name.is_empty() {
            return if path.is_empty() {
                "/".to_owned()
            } else {
                path
            };
        }
        path = format!("/{}{path}", String::from_utf8_lossy(&place.name));
        match place.dir.filter(|dir| dir.volume_id != 0) {
            Some(dir) => ino = dir.parent_id,
            None => return path,
        }
    }
    format!("#{ino}{path}")
}

/// Records the mount that contains the absolute `path`, until `period` completes.
pub async fn profile(
    path: &Path,
    period: impl Future<Output = ()>,
) -> Result<Profile, ProfileError> {
    let owned = path.to_owned();
    let connected = tokio::task::spawn_blocking(move || {
        let mounted = owned
            .ancestors()
            .find_map(|above| mounted_at(above).transpose())
            .transpose()?;
        let mounted = mounted
            .filter(|it| it.kind == "fuse.ozone")
            .ok_or(ProfileError::NotMounted(owned))?;
        let stream = std::os::unix::net::UnixStream::connect_addr(&address(&mounted.device)?)?;
        stream.set_nonblocking(true)?;
        Ok::<_, ProfileError>(UnixStream::from_std(stream)?)
    });
    let mut stream = connected.await.map_err(io::Error::other)??;
    let mut early = [0];
    tokio::select! {
        () = period => stream.shutdown().await?,
        _ = stream.read(&mut early) => return Err(ProfileError::Refused),
    }
    let (mut reply, mut stream) = (Vec::new(), stream.take(MAX_REPLY_BYTES));
    tokio::time::timeout(REPLY_TIMEOUT, stream.read_to_end(&mut reply))
        .await
        .map_err(io::Error::from)??;
    serde_json::from_slice(&reply).map_err(|_| ProfileError::Refused)
}
