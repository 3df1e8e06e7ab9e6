//! One run of a real mount, as a process under a kernel of its own.

use std::fs::File;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ozone_client::{Client, ClientConfig};
use ozone_config::Config;
use ozone_fs::{MountError, MountOptions};
use tokio::sync::oneshot;

use super::BUCKET;
use crate::admin::VOLUME;
use crate::check::Via;
use crate::fuse::Driver;
use crate::hosts::Host;
use crate::kernel::{Process, now, one_in, pick, up_to_ms};
use crate::{network, preemption, trace};

const MAX_SKEW_MS: u64 = 5000;

pub(super) struct Mount {
    pub(super) host: Host,
    pub(super) via: Via,
    pub(super) driver: Driver,
    /// The report of its death names this.
    pub(super) client_id: [u8; 16],
    pub(super) started: Duration,
    /// The times at which a server has died, and the next has taken over.
    pub(super) takeovers: Vec<Duration>,
    guard: Guard,
    server: Server,
}

/// The parts of a mount that outlast a server.
#[derive(Clone)]
pub(super) struct Guard {
    host: Host,
    driver: Driver,
    ledger: Arc<File>,
    options: MountOptions,
    follower_reads: bool,
    skew: Duration,
}

pub(super) struct Server {
    process: Process,
    /// The id with which it has connected. Only the first server keeps that.
    client_id: [u8; 16],
    ended: oneshot::Receiver<Result<(), MountError>>,
    handover: Option<oneshot::Sender<oneshot::Sender<()>>>,
}

impl Guard {
    /// Returns when the new server has accepted the kernel.
    pub(super) async fn start_server(&self, site: &Config) -> Server {
        let (host, ledger, options) = (self.host, self.ledger.clone(), self.options.clone());
        let config = ClientConfig {
            follower_reads: self.follower_reads,
            ..options.client_config(network::client_config(host, site))
        };
        let (exited, mut ended) = oneshot::channel();
        let (device, kernel) = (self.driver.open_device(), self.driver.clone());
        let (connected, client_id) = oneshot::channel();
        let (handover, asked) = oneshot::channel();
        let process = Process::spawn(host.name(), self.skew, move || {
            preemption::runtime().block_on(async {
                let client = Client::connect(config).await.expect("an OM replies");
                connected.send(client.id()).expect("the start waits");
                let caches = Box::new(move |nodes| kernel.caches(nodes));
                let served =
                    ozone_fs::serve_device(client, device, ledger, options, caches, asked).await;
                exited.send(served).expect("only an unmount ends a mount");
                // As in a real exit, the remaining tasks are not dropped.
                std::future::pending::<()>().await;
            });
        });
        tokio::select! {
            accepted = self.driver.init() => accepted.expect("the mount accepts the kernel"),
            result = &mut ended => panic!("{host} cannot mount: {result:?}"),
        }
        Server {
            process,
            client_id: client_id.await.expect("the mount has connected"),
            ended,
            handover: Some(handover),
        }
    }
}

impl Mount {
    /// Mounts the bucket, with options that the seed chooses.
    pub(super) async fn start(host: Host, site: &Config) -> Self {
        static STARTS: AtomicUsize = AtomicUsize::new(0);
        let via = Via::Mount(STARTS.fetch_add(1, Ordering::Relaxed));
        let started = now();
        let options = MountOptions {
            source: host.to_string(),
            subdir: format!("{VOLUME}/{BUCKET}"),
            threads: 2,
            direct_io: one_in(12),
            cached_inodes: pick(&[16, 160_000]),
            ..MountOptions::default()
        };
        let guard = Guard {
            host,
            driver: Driver::new(),
            ledger: Arc::new(ozone_fs::new_ledger().expect("a memory file")),
            options,
            follower_reads: one_in(4),
            skew: up_to_ms(MAX_SKEW_MS),
        };
        trace::event("mount", format_args!("{via:?} on {host}"));
        let server = guard.start_server(site).await;
        Self {
            host,
            via,
            driver: guard.driver.clone(),
            client_id: server.client_id,
            started,
            takeovers: Vec::new(),
            guard,
            server,
        }
    }

    /// The result completes once [`kill_server`](Self::kill_server) loses nothing.
    pub(super) fn begin_handover(&mut self) -> oneshot::Receiver<()> {
        let (sender, prepared) = oneshot::channel();
        let handover = self.server.handover.take().expect("the first handover");
        handover.send(sender).expect("the server is alive");
        prepared
    }

    /// Kills only the server. Programs wait until the guard's next one is [set](Self::set_server).
    pub(super) fn kill_server(&mut self) -> Guard {
        self.server.process.kill();
        network::close_sockets(self.host);
        self.takeovers.push(now());
        for _ in 0..self.driver.resend() {
            trace::event("resent request", self.host);
        }
        self.guard.clone()
    }

    pub(super) fn set_server(&mut self, server: Server) {
        self.server = server;
    }

    /// The kernel goes on answering from its caches.
    pub(super) fn pause(&self, duration: Duration) {
        self.server.process.pause(duration);
    }

    pub(super) fn kill(&self) {
        self.server.process.kill();
        network::close_sockets(self.host);
        self.driver.disconnect();
    }

    pub(super) async fn unmount(mut self) {
        trace::event("unmount", self.host);
        self.driver.disconnect();
        let ended = (&mut self.server.ended).await.expect("the mount is alive");
        ended.expect("the unmount loses no change");
        self.kill();
    }
}
