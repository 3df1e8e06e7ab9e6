//! `ozone profile`: the calls that a mount serves during a period, by kind, by process and by file.
//!
//! Each mount listens on an abstract socket that is named after its device. It records while a client is connected, and
//! answers with JSON when the client closes its side. Root and the user of the mount get all calls. Any other user gets
//! the calls with the uid that the kernel reports for the socket.

pub(crate) mod recording;

use std::io;
use std::num::NonZeroU32;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ozone_disk::mount_table::mounted_at;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::{Instant, timeout, timeout_at};

use crate::host::caller::Caller;
use crate::profile::recording::{MAX_USERS, Profiler, Recording};
use crate::vfs::epoch::CurrentVfs;

/// Deadline: after it, a file whose name needs the OM's consent is shown by its number.
const NAMING_TIMEOUT: Duration = Duration::from_secs(5);
/// Deadline for the reply, on both sides.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// Tells the client that calls count from now on.
const STARTED: u8 = b'\n';
const MAX_REPLY_BYTES: u64 = 16 << 20;

/// The calls of one kind, of one process, or on one file.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ProfileLine {
    pub name: String,
    pub calls: u64,
    /// The calls that waited for no server.
    pub cache_hits: u64,
    pub read_bytes: u64,
    pub written_bytes: u64,
    pub total_nanos: u64,
    /// The part of the total in which the calls waited for the OM.
    pub om_nanos: u64,
    /// The same for datanodes.
    pub datanode_nanos: u64,
    pub max_nanos: u64,
}

/// All lists are sorted by total time. A call that names an entry counts for its directory.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Profile {
    /// The only user whose calls count. `None` for all users.
    pub uid: Option<u32>,
    pub calls: Vec<ProfileLine>,
    pub processes: Vec<ProfileLine>,
    pub files: Vec<ProfileLine>,
}

/// Why there is no profile.
#[derive(Debug, thiserror::Error)]
pub enum ProfileError {
    #[error("{} is not in a mount of Ozone: `findmnt -t fuse.ozone` lists them", .0.display())]
    NotMounted(PathBuf),
    #[error(
        "the mount does not answer ({0}): check that its process runs, in this network namespace. After an upgrade, run `mount -o remount`"
    )]
    Unreachable(#[from] io::Error),
    #[error(
        "the mount has refused or ended the profile: it records one for each user, and {MAX_USERS} at once. Try again later"
    )]
    Refused,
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

/// Pacing: the pause after a failed accept, such as for lack of descriptors.
const ACCEPT_RETRY: Duration = Duration::from_secs(1);

/// Answers clients until the task is dropped.
pub(crate) async fn serve(listener: UnixListener, profiler: Arc<Profiler>, vfs: Arc<CurrentVfs>) {
    let mut clients = tokio::task::JoinSet::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            tokio::time::sleep(ACCEPT_RETRY).await;
            continue;
        };
        while clients.try_join_next().is_some() {}
        let Ok(peer) = stream.peer_cred() else {
            continue;
        };
        let sees_all = [0, nix::unistd::geteuid().as_raw()].contains(&peer.uid());
        let user = (!sees_all).then(|| Caller {
            uid: peer.uid(),
            gid: peer.gid(),
            pid: peer
                .pid()
                .and_then(|it| NonZeroU32::new(it.cast_unsigned())),
            is_guarded: false,
        });
        if let Some(recording) = profiler.start(user.map(|it| it.uid)) {
            clients.spawn(answer(stream, recording, user, vfs.clone()));
        }
    }
}

async fn answer(
    mut stream: UnixStream,
    recording: Recording,
    user: Option<Caller>,
    vfs: Arc<CurrentVfs>,
) -> io::Result<()> {
    stream.write_u8(STARTED).await?;
    // An error ends the period too.
    let _ = stream.read(&mut [0]).await;
    let ((mut profile, inodes), vfs) = (recording.take(), vfs.get());
    let groups = match user {
        Some(user) => user.groups().await?,
        None => Vec::new(),
    };
    let deadline = Instant::now() + NAMING_TIMEOUT;
    for (line, ino) in profile.files.iter_mut().zip(inodes) {
        let path = timeout_at(deadline, vfs.visible_path(ino, user.as_ref(), &groups)).await;
        line.name = path.unwrap_or_else(|_| format!("#{ino}"));
    }
    let sent = timeout(
        REPLY_TIMEOUT,
        stream.write_all(&serde_json::to_vec(&profile)?),
    )
    .await;
    // The user's place bounds the unread replies too, and is free before the client sees the end.
    drop(recording);
    sent?
}

/// Records the mount that contains the absolute `path`, until `period` completes.
pub async fn profile(
    path: &Path,
    period: impl Future<Output = ()>,
) -> Result<Profile, ProfileError> {
    let owned = path.to_owned();
    let connected = tokio::task::spawn_blocking(move || {
        let find = |path: &Path| {
            let mounted = path.ancestors().find_map(|above| mounted_at(above).ok()?);
            mounted.filter(|it| it.is_ozone())
        };
        // Links come second, because their resolution waits for a mount that hangs.
        let mounted = find(&owned)
            .or_else(|| find(&owned.canonicalize().ok()?))
            .ok_or(ProfileError::NotMounted(owned))?;
        let stream = std::os::unix::net::UnixStream::connect_addr(&address(&mounted.device)?)?;
        stream.set_nonblocking(true)?;
        Ok::<_, ProfileError>(UnixStream::from_std(stream)?)
    });
    let mut stream = connected.await.map_err(io::Error::other)??;
    let started = timeout(REPLY_TIMEOUT, stream.read_u8()).await;
    started
        .map_err(io::Error::from)?
        .map_err(|_| ProfileError::Refused)?;
    let mut early = [0];
    tokio::select! {
        () = period => stream.shutdown().await?,
        _ = stream.read(&mut early) => return Err(ProfileError::Refused),
    }
    let (mut reply, mut stream) = (Vec::new(), stream.take(MAX_REPLY_BYTES));
    timeout(REPLY_TIMEOUT, stream.read_to_end(&mut reply))
        .await
        .map_err(io::Error::from)??;
    serde_json::from_slice(&reply).map_err(|_| ProfileError::Refused)
}
