//! A fake SCM, a client and datanodes on real sockets, for the tests of this crate.

#![allow(clippy::unwrap_used, clippy::expect_used, dead_code, unreachable_pub)]

pub mod client;
pub mod scm;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ozone_config::Config;
use ozone_datanode::{DatanodeOptions, DatanodeServer, StartError};
use ozone_disk::{Disk, FaultyDisk};

pub use client::Client;
pub use scm::FakeScm;

/// How long a test waits for a condition.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the configuration of a datanode in `dir`.
pub fn config(dir: &Path, more: &[(&str, &str)]) -> Config {
    let dir = dir.display();
    let own = [
        ("ozone.metadata.dirs", format!("{dir}/meta")),
        ("hdds.datanode.dir", format!("{dir}/data")),
        ("hdds.container.ipc.port", "0".to_owned()),
        ("hdds.container.ratis.server.port", "0".to_owned()),
        ("hdds.datanode.http-address", "127.0.0.1:0".to_owned()),
        ("hdds.datanode.volume.min.free.space", "1MB".to_owned()),
        ("hdds.heartbeat.interval", "200ms".to_owned()),
    ];
    let config = Config::from_pairs(own).unwrap();
    config.with(more.iter().copied()).unwrap()
}

/// Starts a datanode in `dir` and waits until it has registered.
pub async fn start(scm: &FakeScm, dir: &Path, more: &[(&str, &str)]) -> DatanodeServer {
    let mut options = DatanodeOptions::new(config(dir, more));
    options.scm = vec![scm.address()];
    start_with(options).await
}

/// Like [`start`], on the given disk.
pub async fn start_on(scm: &FakeScm, dir: &Path, disk: Arc<dyn Disk>) -> DatanodeServer {
    let mut options = DatanodeOptions::new(config(dir, &[]));
    options.scm = vec![scm.address()];
    options.disk = disk;
    start_with(options).await
}

/// Stalls the fsyncs of a disk until dropped.
pub struct StalledDisk(Arc<FaultyDisk>);

impl StalledDisk {
    pub fn new(disk: &Arc<FaultyDisk>) -> Self {
        disk.hold_syncs();
        Self(disk.clone())
    }

    /// Waits until `count` threads are blocked in fsync.
    pub async fn wait_blocked(&self, count: usize) {
        let disk = self.0.clone();
        let held = tokio::task::spawn_blocking(move || disk.wait_for_held_syncs(count, TIMEOUT));
        assert!(held.await.unwrap(), "expected {count} blocked fsyncs");
    }
}

impl Drop for StalledDisk {
    fn drop(&mut self) {
        self.0.release_syncs();
    }
}

/// Starts a datanode, retrying until a dropped predecessor has released the directory.
pub async fn start_with(mut options: DatanodeOptions) -> DatanodeServer {
    // Tests count the members that store a chunk, so a busy disk must not be skipped as stalled.
    options.stall_after = TIMEOUT;
    let started = async {
        loop {
            match DatanodeServer::start(options.clone()).await {
                Ok(server) => return server,
                Err(StartError::OpenDatabase {
                    error: ozone_kv::KvError::InUse { .. },
                    ..
                }) => tokio::task::yield_now().await,
                Err(error) => panic!("{error}"),
            }
        }
    };
    let server = tokio::time::timeout(TIMEOUT, started).await.unwrap();
    tokio::time::timeout(TIMEOUT, server.wait_registered())
        .await
        .unwrap()
        .unwrap();
    server
}

/// Returns deterministic pseudo-random bytes.
pub fn data(len: usize, seed: u64) -> Vec<u8> {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let mut bytes = Vec::with_capacity(len + 8);
    while bytes.len() < len {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        bytes.extend_from_slice(&state.to_le_bytes());
    }
    bytes.truncate(len);
    bytes
}

/// Polls `check` until it returns a value, yielding between attempts.
pub async fn until<T>(what: &str, mut check: impl AsyncFnMut() -> Option<T>) -> T {
    let waiting = async {
        loop {
            if let Some(found) = check().await {
                return found;
            }
            tokio::task::yield_now().await;
        }
    };
    match tokio::time::timeout(TIMEOUT, waiting).await {
        Ok(found) => found,
        Err(_) => panic!("timed out waiting for {what}"),
    }
}

/// Returns the raw HTTP response to a GET of `path`.
pub async fn http(datanode: &DatanodeServer, path: &str) -> String {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let address = datanode.addresses().http;
    let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut text = String::new();
    stream.read_to_string(&mut text).await.unwrap();
    text
}

/// Finds a file below `dir`.
pub fn find(dir: &Path, name: &str) -> Option<PathBuf> {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            if let Some(found) = find(&path, name) {
                return Some(found);
            }
        } else if path.file_name().is_some_and(|n| n == name) {
            return Some(path);
        }
    }
    None
}
