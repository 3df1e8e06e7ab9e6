//! A session that renews, acknowledges, rests and returns leases as a mount does. It has no cache.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use ozone_client::proto::{
    CreateRequest, DirRef, InodeKind, RenewLeasesResponse, ReturnDelegationRequest, ReturnedLeases,
    UnlinkRequest, UnsentFiles,
};
use ozone_client::{Client, ClientError, Namespace, Session};
use parking_lot::Mutex;

use crate::error::Result;

/// As in a mount: the rounds of notices after which it returns an unused directory, and the pause after a failed renewal.
const UNUSED_NOTICES: u64 = 3;
const RETRY_DELAY: Duration = Duration::from_millis(100);
const PAGE: u32 = 1000;

pub(crate) struct SimulatedMount {
    namespace: Namespace,
    session: Arc<Session>,
    is_resting: AtomicBool,
    /// The rounds of notices since the last listing.
    unused_notices: AtomicU64,
    /// The directory of that listing, and its files.
    listed: Mutex<ReturnedLeases>,
    /// When it has last got a lease after a cache reset, or has found a leader while it rests.
    recovered: Mutex<Option<Instant>>,
}

impl SimulatedMount {
    /// Returns when the session has its first lease. Its renewals end with the runtime.
    pub(crate) async fn start(client: &Client) -> Result<Arc<Self>> {
        let session = Session::open(client, "simulated mount").await?;
        let id = Arc::new(AtomicU64::new(session.id()));
        let mount = Arc::new(Self {
            namespace: client.namespace().for_session(id),
            session,
            is_resting: AtomicBool::new(false),
            unused_notices: AtomicU64::new(0),
            listed: Mutex::default(),
            recovered: Mutex::default(),
        });
        let reset = mount.session.renew_leases(0).await?;
        let seen = mount.session.renew_leases(reset.seq).await?.seq;
        tokio::spawn(mount.clone().renew(seen));
        Ok(mount)
    }

    /// Behaves like a mount that has had no call for long. An OM of release 0.5.0 knows no rest.
    pub(crate) fn rest(&self) {
        self.is_resting.store(true, Relaxed);
    }

    pub(super) fn is_lost(&self) -> bool {
        self.session.check().is_err()
    }

    pub(super) fn recovered(&self) -> Option<Instant> {
        *self.recovered.lock()
    }

    /// Gets leases on `dir` and its first files.
    pub(crate) async fn list(&self, dir: DirRef) -> Result<()> {
        let (entries, _) = self.namespace.read_dir(dir, b"", PAGE).await?;
        let files = entries.iter().filter_map(|it| it.r#ref.as_ref());
        *self.listed.lock() = ReturnedLeases {
            files: files.map(|it| it.object_id).collect(),
            directories: vec![dir.parent_id],
            ..Default::default()
        };
        self.unused_notices.store(0, Relaxed);
        Ok(())
    }

    /// Creates a file, looks it up and removes it.
    pub(super) async fn work(&self, dir: DirRef) -> Result<()> {
        let name = format!("of-{}", self.session.id());
        self.namespace.create(new_file(dir, &name)).await?;
        self.namespace.lookup(dir, name.as_bytes()).await?;
        let request = UnlinkRequest {
            dir: Some(dir),
            name: name.into(),
            ..Default::default()
        };
        self.namespace.unlink(request).await?;
        Ok(())
    }

    async fn renew(self: Arc<Self>, mut seen: u64) {
        let (mut returned, mut was_reset) = (Vec::new(), false);
        loop {
            let rests = self.is_resting.load(Relaxed) && !was_reset && returned.is_empty();
            let renewal = self.session.return_and_renew(seen, returned.clone(), rests);
            match renewal.await {
                Ok(renewal) => {
                    if renewal.invalidate_all {
                        self.session.probe().await;
                    } else if was_reset {
                        *self.recovered.lock() = Some(Instant::now());
                    }
                    returned = self.handle(&renewal).await;
                    (seen, was_reset) = (renewal.seq, renewal.invalidate_all);
                }
                Err(ClientError::SessionExpired) => return self.session.probe().await,
                Err(_) => {
                    // A failed poll ends with a keepalive.
                    if rests && !self.session.lost() {
                        *self.recovered.lock() = Some(Instant::now());
                    }
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Returns the leases to give back.
    async fn handle(&self, renewal: &RenewLeasesResponse) -> Vec<ReturnedLeases> {
        for recall in renewal.recalls.iter().filter(|it| it.is_inherited) {
            let request = ReturnDelegationRequest {
                number: recall.number,
                unsent: Some(UnsentFiles::default()),
                ..Default::default()
            };
            // A mount repeats it, but this one has no delegation for which others would wait.
            let _ = self.session.return_delegations(request).await;
        }
        let unlinked = renewal.invalidations.iter().filter(|it| it.unlinked);
        let orphans = Vec::from_iter(unlinked.map(|it| it.object_id));
        if !orphans.is_empty() {
            let _ = self.namespace.release(self.session.id(), orphans).await;
        }
        let mut returned = ReturnedLeases::default();
        let has_notice = renewal
            .invalidations
            .iter()
            .any(|it| !it.own && !it.name.is_empty());
        if has_notice && self.unused_notices.fetch_add(1, Relaxed) + 1 == UNUSED_NOTICES {
            returned = std::mem::take(&mut *self.listed.lock());
        }
        let directories = self.listed.lock().directories.clone();
        for id in &renewal.wanted_back {
            match directories.contains(id) {
                true => returned.directories.push(*id),
                false => returned.files.push(*id),
            }
        }
        let has_any = !returned.files.is_empty() || !returned.directories.is_empty();
        returned.number = renewal.seq;
        Vec::from_iter(has_any.then_some(returned))
    }
}

pub(super) fn new_file(dir: DirRef, name: &str) -> CreateRequest {
    CreateRequest {
        dir: Some(dir),
        name: name.to_owned().into(),
        kind: InodeKind::File.into(),
        mode: 0o644,
        exclusive: true,
        ..Default::default()
    }
}
