//! One run of a real mount, as a process under a kernel of its own.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ozone_client::{Client, ClientConfig};
use ozone_common::config::Config;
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
    process: Process,
    ended: oneshot::Receiver<Result<(), MountError>>,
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
        let config = ClientConfig {
            follower_reads: one_in(4),
            ..options.client_config(network::client_config(host, site))
        };
        trace::event("mount", format_args!("{via:?} on {host}"));
        let (driver, (exited, mut ended)) = (Driver::new(), oneshot::channel());
        let (device, kernel) = (driver.open_device(), driver.clone());
        let (connected, client_id) = oneshot::channel();
        let process = Process::spawn(host.name(), up_to_ms(MAX_SKEW_MS), move || {
            preemption::runtime().block_on(async {
                let client = Client::connect(config).await.expect("an OM replies");
                connected.send(client.id()).expect("the start waits");
                let caches = Box::new(move |nodes| kernel.caches(nodes));
                let served = ozone_fs::serve_device(client, device, options, caches).await;
                exited.send(served).expect("only an unmount ends a mount");
                // As in a real exit, the remaining tasks are not dropped.
                std::future::pending::<()>().await;
            });
        });
        tokio::select! {
            accepted = driver.init() => accepted.expect("the mount accepts the kernel"),
            result = &mut ended => panic!("{host} cannot mount: {result:?}"),
        }
        Self {
            host,
            via,
            driver,
            client_id: client_id.await.expect("the mount has connected"),
            started,
            process,
            ended,
        }
    }

    /// The kernel goes on answering from its caches.
    pub(super) fn pause(&self, duration: Duration) {
        self.process.pause(duration);
    }

    pub(super) fn kill(&self) {
        self.process.kill();
        network::close_sockets(self.host);
        self.driver.disconnect();
    }

    pub(super) async fn unmount(mut self) {
        trace::event("unmount", self.host);
        self.driver.disconnect();
        let ended = (&mut self.ended).await.expect("the mount is alive");
        ended.expect("the unmount loses no change");
        self.kill();
    }
}
