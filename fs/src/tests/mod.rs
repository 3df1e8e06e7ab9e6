//! Tests of components that call the OM or the kernel. Both are fakes here, and the clock is manual.

mod caches;
mod fakes;
mod flush;
mod locks;
mod orphans;
mod pending_replies;
mod releases;
mod returns;
mod write_back;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ozone_client::{Client, ClientConfig, LocalOm};
use ozone_common::clock::ManualClock;

use self::fakes::{FakeKernel, FakeOm};
use crate::assembly::{Base, Metadata};
use crate::cache::inode::Inode;
use crate::host::caller::Caller;
use crate::kernel::NodeMask;
use crate::ledger::Ledger;
use crate::session::release_queue::DueReleases;
use crate::settings::Settings;
use crate::wire::{self, DirRef, InodeKind, InodeRef, InodeRow, QuotaMode};

const CALLER: Caller = Caller {
    uid: 0,
    gid: 0,
    pid: None,
    is_guarded: false,
};
const BUCKET: DirRef = DirRef {
    volume_id: 2,
    bucket_id: 3,
    parent_id: 3,
    snapshot: 0,
};
const FILE_ID: u64 = 4;
const LEASE: Duration = Duration::from_secs(60);
const DIRTY_LIMIT: usize = 8;

/// A bucket with one empty file, `file`, cached under leases. No background task runs unless the test starts it.
struct Fixture {
    om: Arc<FakeOm>,
    kernel: Arc<FakeKernel>,
    clock: Arc<ManualClock>,
    base: Base,
    due_releases: Option<DueReleases>,
    metadata: Metadata,
    dir: Arc<Inode>,
    file: Arc<Inode>,
}

impl Fixture {
    async fn new() -> Self {
        Self::with_ledger(Ledger::default()).await
    }

    async fn with_ledger(ledger: Ledger) -> Self {
        let (om, kernel) = (Arc::<FakeOm>::default(), Arc::<FakeKernel>::default());
        let mut config = ClientConfig::new(vec!["127.0.0.1:1".to_owned()]);
        config.local_om = Some(LocalOm(om.clone()));
        let client = Client::connect(config).await.unwrap();
        let settings = Settings {
            description: "test".to_owned(),
            dirty_limit: DIRTY_LIMIT,
            cached_inodes: 100,
            ttl: Duration::ZERO,
            soft: None,
            sync: false,
            asks_om: false,
            relatime: false,
            direct_io: false,
            kernel_clears_writes: false,
            read_only_snapshots: false,
            is_exclusive: false,
            ledger,
        };
        let clock = Arc::new(ManualClock::new(1));
        let (base, due_releases) = Base::connect(client, settings, clock.clone(), clock.clone())
            .await
            .unwrap();
        let metadata = Metadata::new(&base, NodeMask::default());
        metadata.invalidator.set_kernel(kernel.clone());
        base.leases.renewed(LEASE);
        base.quotas.learn(BUCKET, QuotaMode::Unlimited, None, 0);

        let issued = base.leases.request_epoch();
        let volume = DirRef {
            bucket_id: 0,
            parent_id: BUCKET.volume_id,
            ..BUCKET
        };
        let dir = leased(volume, "bucket", BUCKET.bucket_id, InodeKind::Directory);
        let dir = base.inodes.insert(dir, issued).unwrap();
        dir.names().lock().init_empty(issued);
        metadata
            .entries
            .register_entry(&dir, b"file", file(), issued)
            .unwrap();
        let file = base.inodes.get(FILE_ID).unwrap();
        Self {
            om,
            kernel,
            clock,
            base,
            due_releases: Some(due_releases),
            metadata,
            dir,
            file,
        }
    }

    /// Grants the delegation of the bucket's root, and starts to send the batches that are due.
    fn delegate_bucket(&self) {
        self.base.queue.set_ids(100..200);
        self.base
            .queue
            .add_delegation(BUCKET.parent_id, self.base.leases.request_epoch());
        tokio::spawn(
            self.metadata
                .batches
                .clone()
                .run(self.base.stop.subscribe()),
        );
    }
}

fn file() -> wire::Inode {
    leased(BUCKET, "file", FILE_ID, InodeKind::File)
}

fn leased(dir: DirRef, name: &'static str, object_id: u64, kind: InodeKind) -> wire::Inode {
    wire::Inode {
        r#ref: Some(InodeRef {
            dir: Some(dir),
            name: Bytes::from(name),
            object_id,
        }),
        row: Some(InodeRow {
            object_id,
            kind: kind.into(),
            nlink: 1,
            ..Default::default()
        }),
        leased: true,
        ..Default::default()
    }
}

/// Runs other tasks until `is_done`.
async fn until(is_done: impl Fn() -> bool) {
    let wait = async {
        while !is_done() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), wait)
        .await
        .expect("the condition holds in time");
}
