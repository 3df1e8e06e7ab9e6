//! The cluster and the directory that a mount shows. The mount table has neither: its source is free text, and lacks
//! `subdir=`. So the process of each mount states them on an abstract socket, without a call to the cluster.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;

use ozone_client::Client;
use ozone_client::objects::{BucketName, KeyName};
use ozone_common::supervisor;
use ozone_disk::mount_table::Mounted;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};

use super::table::Table;
use super::{SNAPSHOTS, names_of};
use crate::error::Result;

/// A stopped process accepts connections, and never answers.
const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_REPLY_BYTES: u64 = 64 << 10;
/// Pacing: the pause while the process has no free descriptor.
const ACCEPT_PAUSE: Duration = Duration::from_secs(1);

/// The root of a mount.
#[derive(Debug, Serialize, Deserialize)]
pub struct MountOrigin {
    pub(super) cluster: Option<String>,
    /// The names from the volume down.
    pub(super) root: Vec<String>,
    /// The [`identity`] of the root at the time of mounting.
    pub(super) identity: Option<Vec<u64>>,
}

impl MountOrigin {
    /// Describes the mount of `subdir` that `client` is about to serve.
    pub async fn of(client: &Client, subdir: &str) -> Self {
        let root: Vec<String> = names_of(subdir).map(str::to_owned).collect();
        // After a bucket link, `..` does not undo the name before it.
        let identity = if root.iter().any(|name| name == "..") {
            None
        } else {
            Box::pin(identity(client, &root)).await.ok()
        };
        Self {
            cluster: client.cluster_id().map(str::to_owned),
            root,
            identity,
        }
    }

    /// Answers for the mount at the canonical path `point`, until the process ends.
    pub async fn announce(self, point: &Path) -> io::Result<()> {
        let table = Table::read().await;
        let mount = table.mount_of(point).filter(|it| it.path == point);
        let name = socket_name(mount.ok_or(io::ErrorKind::NotFound)?).await?;
        let (listener, reply) = (UnixListener::bind(name)?, serde_json::to_vec(&self)?);
        supervisor::spawn("mount-origin", serve(listener, reply));
        Ok(())
    }

    pub(super) async fn ask(mount: &Mounted) -> io::Result<Self> {
        let stream = UnixStream::connect(socket_name(mount).await?).await?;
        // Any user can bind a free name.
        let peer = stream.peer_cred()?.uid();
        if peer != 0 && Some(peer) != mount.owner {
            return Err(io::Error::other("another user holds its socket"));
        }
        let (mut reply, mut stream) = (Vec::new(), stream.take(MAX_REPLY_BYTES));
        tokio::time::timeout(REPLY_TIMEOUT, stream.read_to_end(&mut reply)).await??;
        Ok(serde_json::from_slice(&reply)?)
    }
}

async fn serve(listener: UnixListener, reply: Vec<u8>) {
    loop {
        match listener.accept().await {
            // The reply fits in the socket's buffer, so no client can delay the next.
            Ok((mut stream, _)) => drop(stream.write_all(&reply).await),
            Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
        }
    }
}

/// The kernel reuses a device number while the process of its last mount may still run. The inode in sysfs is new.
async fn socket_name(mount: &Mounted) -> io::Result<String> {
    let entry = tokio::fs::metadata(format!("/sys/class/bdi/{}", mount.device)).await?;
    Ok(format!("\0ozone-origin-{}-{}", mount.device, entry.ino()))
}

/// Returns numbers that change if `path` comes to name another bucket, snapshot or directory.
pub(super) async fn identity(client: &Client, path: &[String]) -> Result<Vec<u64>> {
    let [volume, bucket, key @ ..] = path else {
        return Ok(Vec::new());
    };
    let objects = client.objects();
    let dir = objects.bucket_dir(volume, bucket).await?;
    let mut numbers = vec![dir.bucket_id];
    match key {
        [] => {}
        [first] if first == SNAPSHOTS => {}
        [first, name, ..] if first == SNAPSHOTS => {
            let bucket = BucketName { volume, bucket };
            numbers.push(objects.info_snapshot(bucket, name).await?.creation_time());
        }
        // There, the root is a fixed prefix.
        _ if dir.is_object_store() => {}
        _ => numbers.extend(object_id(client, volume, bucket, &key.join("/")).await?),
    }
    Ok(numbers)
}

/// Returns `None` if the key does not exist.
pub(super) async fn object_id(
    client: &Client,
    volume: &str,
    bucket: &str,
    key: &str,
) -> Result<Option<u64>> {
    let name = KeyName {
        volume,
        bucket,
        key,
    };
    match client.objects().key_info(name).await {
        Ok(info) => Ok(info.inode.and_then(|it| it.row).map(|row| row.object_id)),
        Err(error) if error.is_not_found() => Ok(None),
        Err(error) => Err(error.into()),
    }
}
