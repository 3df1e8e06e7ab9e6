//! Takes a lost disk out of service, and its replacement or the returning disk into service.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::clock::Clock;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_kv::blocking;
use ozone_macros::boxed_async;
use tokio_util::sync::CancellationToken;

use crate::container::Loaded;
use crate::error::StartError;
use crate::pipeline::Pipelines;
use crate::storage::Storage;
use crate::storage_dirs::ACCEPT_FILE;
use crate::trigger::Trigger;
use crate::volume::{Mount, Owner, Slot, Volume, VolumeOpener};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often a directory without a usable disk is inspected.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// A mounted disk, by its storage id.
type MountedDisk = (Mount, String);

/// The worker of one data directory.
pub(crate) struct VolumeMonitor {
    slot: Arc<Slot>,
    /// Failed volumes that requests still use.
    closing: Vec<Arc<Volume>>,
    /// A disk that has failed in place. Until it is mounted again, the page cache may show data that it lacks.
    quarantined: Option<MountedDisk>,
    opener: Arc<VolumeOpener>,
    owner: Owner,
    storage: Arc<Storage>,
    pipelines: Arc<Pipelines>,
    heartbeat: Trigger,
    clock: Arc<dyn Clock>,
}

#[boxed_async]
impl Worker for VolumeMonitor {
    fn name(&self) -> String {
        format!("monitor of {}", self.slot.dir().display())
    }

    async fn work(&mut self, shutdown: &CancellationToken) -> Result<Next, WorkError> {
        let round = shutdown.run_until_cancelled(self.round()).await;
        round.unwrap_or(Ok(Next::Done))
    }
}

impl VolumeMonitor {
    pub(crate) fn new(
        storage: Arc<Storage>,
        pipelines: Arc<Pipelines>,
        heartbeat: Trigger,
        clock: Arc<dyn Clock>,
        slot: Arc<Slot>,
        opener: Arc<VolumeOpener>,
        owner: Owner,
    ) -> Self {
        Self {
            slot,
            closing: Vec::new(),
            quarantined: None,
            opener,
            owner,
            storage,
            pipelines,
            heartbeat,
            clock,
        }
    }

    async fn round(&mut self) -> Result<Next, WorkError> {
        self.close_unused().await?;
        let Some(volume) = self.slot.volume() else {
            if let Err(error) = self.attach().await {
                self.set_failure(error.to_string());
            }
            return Ok(Next::After(RETRY_INTERVAL));
        };
        let pause = self.clock.until_tick(CHECK_INTERVAL);
        volume.unless_failed(self.clock.sleep(pause)).await;
        self.storage.check_volume(volume.clone(), false).await;
        let Some(reason) = volume.failure() else {
            return Ok(Next::Now);
        };
        let (opener, slot) = (self.opener.clone(), self.slot.clone());
        match blocking(move || opener.inspect(slot.dir())).await? {
            Ok(found) if !volume.is_displaced() => {
                self.quarantine((found.mount, volume.storage_id().to_owned()), &reason);
            }
            // An absent or unreadable disk is used again as soon as it can be read.
            _ => self.set_failure(reason),
        }
        self.closing.push(volume);
        Ok(Next::Now)
    }

    /// Closes the files of failed volumes, so that their disks can be unmounted.
    async fn close_unused(&mut self) -> Result<(), WorkError> {
        for volume in std::mem::take(&mut self.closing) {
            let containers = self.storage.containers().clone();
            let in_use = blocking(move || {
                // A creation or an import may have ended since the failure.
                containers.remove_all_on(&volume);
                Arc::try_unwrap(volume).err()
            });
            self.closing.extend(in_use.await?);
        }
        Ok(())
    }

    async fn attach(&mut self) -> Result<(), WorkError> {
        let Some(loaded) = self.load().await? else {
            return Ok(());
        };
        let containers = loaded.containers.len();
        self.pipelines.attach_volume(&self.slot, loaded).await?;
        tracing::info!(volume = %self.slot.dir().display(), containers, "data volume is in service");
        self.heartbeat.fire();
        self.storage.trigger_repair();
        Ok(())
    }

    /// Returns `None` while the directory holds a quarantined disk.
    async fn load(&mut self) -> Result<Option<Loaded>, WorkError> {
        let (opener, slot) = (self.opener.clone(), self.slot.clone());
        let found = blocking(move || opener.inspect(slot.dir())).await?;
        if matches!(found, Err(StartError::NotMounted { .. })) {
            self.quarantined = None;
        }
        let found = found?;
        let disk = (
            found.mount,
            found.version.map(|it| it.storage_id).unwrap_or_default(),
        );
        if self.quarantined.as_ref() == Some(&disk) && !found.is_accepted {
            return Ok(None);
        }
        self.quarantined = None;
        let (opener, slot, owner) = (self.opener.clone(), self.slot.clone(), self.owner.clone());
        match blocking(move || opener.open(slot.dir(), &owner).and_then(Loaded::new)).await? {
            // Each further attempt would read the whole write-ahead log again.
            Err(StartError::OpenDatabase { error, .. }) if error.is_corruption() => {
                self.quarantine(disk, &error.to_string());
                Ok(None)
            }
            opened => Ok(Some(opened?)),
        }
    }

    fn quarantine(&mut self, disk: MountedDisk, reason: &str) {
        self.quarantined = Some(disk);
        let accept = self.slot.dir().join(ACCEPT_FILE);
        self.set_failure(format!(
            "{reason}: replace the disk or mount it again, or create {} to retry it in place",
            accept.display()
        ));
    }

    fn set_failure(&self, reason: String) {
        if self.slot.set_failure(reason) {
            self.heartbeat.fire();
        }
    }
}
