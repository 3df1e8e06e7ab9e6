//! Follows this OM's role. Each tenure as the leader gets new soft state and its own background workers.

use std::sync::Arc;
use std::time::Duration;

use ozone_backup::Backups;
use ozone_common::supervisor;
use ozone_common::worker::Workers;
use ozone_config::Config;
use ozone_disk::Disk;
use ozone_raft::Tenure;
use ozone_rpc::channel::Channels;
use ozone_security::identity::Role;
use tokio_util::sync::CancellationToken;

use crate::error::{OmError, Result};
use crate::leader::Leader;
use crate::replica::Replica;
use crate::request::activity::Activity;
use crate::request::runner::Runner;
use crate::request::serving::Serving;
use crate::server::epochs::EpochKeeper;
use crate::server::start;
use crate::store::storage_dirs::StorageDirs;
use crate::workers::assignment::Assigner;
use crate::workers::clock::ClockTicker;
use crate::workers::compaction::worker::{Compactor, Settings};
use crate::workers::drafts::{DraftCleanup, DraftExpiry};
use crate::workers::identities::IdentityWatch;
use crate::workers::inline_packing::worker::InlinePacker;
use crate::workers::issuer_keys::IssuerKeys;
use crate::workers::kept_files::KeptFileCleanup;
use crate::workers::lifecycle::LifecycleWorker;
use crate::workers::missing_copies::MissingCopySearch;
use crate::workers::moves::follower::MoveFollower;
use crate::workers::prefix_index::PrefixIndexer;
use crate::workers::recount::Recount;
use crate::workers::restore::Restorer;
use crate::workers::revocations::RevocationDelivery;
use crate::workers::s3_secrets::EncryptSecrets;
use crate::workers::schedules::Scheduler;
use crate::workers::stalls::StallWatch;
use crate::workers::unfinished::UnfinishedFiles;
use crate::workers::webhooks::Dispatcher;
use crate::workers::write_leases::WriteLeaseWatch;
use crate::workers::{
    BackupGate, EmptyTrash, MoveLogWriter, OpenKeyCleanup, Reclaim, ReclaimSnapshots,
    RetainedSessions, SessionWatch, UploadCleanup, bootstrap,
};

/// Pause between the attempts of a corrupt OM to begin a tenure.
const DAMAGED_PAUSE: Duration = Duration::from_secs(1);

/// Begins and ends the tenures of one OM.
pub(crate) struct Tenures {
    pub(crate) replica: Arc<Replica>,
    pub(crate) serving: Serving,
    pub(crate) activity: Arc<Activity>,
    pub(crate) config: Config,
    pub(crate) backups: Arc<Backups>,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) channels: Arc<Channels>,
    /// The start of the process, if this OM was the only member then. It has granted no lease since.
    pub(crate) alone_since: Option<Duration>,
    pub(crate) stop: CancellationToken,
}

impl Tenures {
    /// Runs until `stop` is cancelled, or until an error that needs a restart. Requests in flight keep their runner.
    pub(crate) async fn run(mut self) -> Result<()> {
        loop {
            let tenure = tokio::select! {
                biased;
                () = self.stop.cancelled() => return Ok(()),
                tenure = self.replica.group.next_tenure() => tenure?,
            };
            if let Err(error) = self.serve(tenure).await {
                let group = &self.replica.group;
                if !group.is_damaged() || group.is_sole_voter() {
                    return Err(error);
                }
                tracing::error!(%error, "this OM cannot lead until it has a new copy of the database");
                self.replica.clock.sleep(DAMAGED_PAUSE).await;
            }
        }
    }

    async fn serve(&mut self, tenure: Tenure) -> Result<()> {
        let term = tenure.term();
        let alone_since = self
            .alone_since
            .take()
            .filter(|_| self.replica.group.members().len() == 1);
        let since = alone_since.unwrap_or_else(|| self.replica.now());
        let timeout = self
            .config
            .get_duration("ozone.om.session.eviction.timeout")
            .map_err(start)?;
        let leader =
            Arc::new(Leader::take_over(self.replica.clone(), tenure, since, timeout).await?);
        let tracking = Leader::track_quorum(Arc::downgrade(&leader), self.stop.clone());
        supervisor::spawn("quorum-tracker", tracking);
        let runner = Arc::new(Runner::new(leader.clone(), self.activity.clone()));
        let storage = (self.disk.clone(), StorageDirs::from_config(&self.config)?);
        let mut epoch =
            match EpochKeeper::start(runner.clone(), storage, alone_since.is_some()).await {
                // The next tenure tries again.
                Err(OmError::Raft(_)) => return Ok(()),
                started => started?,
            };
        match bootstrap::assign_root_owner(&runner).await {
            // The next leader tries again.
            Ok(()) | Err(OmError::Raft(_)) => {}
            Err(error) => return Err(error),
        }

        let mut follower = MoveFollower::new(runner.clone());
        follower.prepare_tenure().await;

        // The workers start after the sessions are loaded, so that they reclaim no open file.
        let workers = self.start_workers(&runner)?;
        workers.spawn(follower);
        tracing::info!(term, "this OM is the leader");
        self.serving.set(runner);
        tokio::select! {
            () = self.stop.cancelled() => {
                workers.shutdown().await;
                epoch.finish().await;
                leader.stopping.cancel();
            }
            fatal = epoch.run() => {
                self.serving.clear();
                workers.shutdown_token().cancel();
                return Err(fatal);
            }
            () = leader.tenure.ended() => {
                self.serving.clear();
                tracing::info!(term, "this OM is no longer the leader");
                // A round may be waiting for SCM. It can propose nothing, so the next tenure need not wait for it.
                workers.shutdown_token().cancel();
            }
        }
        Ok(())
    }

    fn start_workers(&self, runner: &Arc<Runner>) -> Result<Workers> {
        let workers = Workers::new(self.replica.clock.clone());
        let duration = |key| self.config.get_duration(key).map_err(start);
        workers.spawn(SessionWatch {
            runner: runner.clone(),
            retention: duration("ozone.om.session.retention")?,
            last_check: None,
        });
        workers.spawn(RetainedSessions {
            runner: runner.clone(),
            retention: duration("ozone.om.session.retention")?,
        });
        let channels = self.channels.clone();
        workers.spawn(StallWatch::new(runner.clone(), channels.clone()));
        workers.spawn(InlinePacker::new(runner.clone(), channels));
        let compaction = Settings {
            enabled: self
                .config
                .get_bool("ozone.om.compaction.enabled")
                .map_err(start)?,
            delay: duration("ozone.om.compaction.delay")?,
            conversion_delay: duration("ozone.om.conversion.delay")?,
            rate: self
                .config
                .get_size("ozone.om.compaction.rate")
                .map_err(start)?,
        };
        workers.spawn(Compactor::new(
            runner.clone(),
            self.channels.clone(),
            compaction,
        ));
        workers.spawn(Reclaim {
            journal: MoveLogWriter::new(runner.clone(), self.channels.clone()),
            gate: BackupGate::new(self.backups.clone(), Arc::new(self.channels.to(Role::Om))),
            runner: runner.clone(),
            interval: duration("ozone.block.deleting.service.interval")?,
            grace: duration("ozone.om.freed.block.grace")?,
            due: Duration::ZERO,
        });
        workers.spawn(ReclaimSnapshots {
            runner: runner.clone(),
            interval: duration("ozone.snapshot.deleting.service.interval")?,
        });
        workers.spawn(DraftCleanup::new(runner.clone()));
        workers.spawn(KeptFileCleanup::new(runner.clone()));
        workers.spawn(DraftExpiry {
            runner: runner.clone(),
            age: duration("ozone.om.draft.expire.threshold")?,
        });
        workers.spawn(OpenKeyCleanup {
            runner: runner.clone(),
            interval: duration("ozone.om.open.key.cleanup.service.interval")?,
            age: duration("ozone.om.open.key.expire.threshold")?,
        });
        workers.spawn(UnfinishedFiles::new(runner.clone()));
        workers.spawn(UploadCleanup {
            runner: runner.clone(),
            interval: duration("ozone.om.open.mpu.cleanup.service.interval")?,
            age: duration("ozone.om.open.mpu.expire.threshold")?,
        });
        workers.spawn(WriteLeaseWatch::new(
            runner.clone(),
            duration("ozone.om.lease.hard.limit")?,
        ));
        workers.spawn(EncryptSecrets(runner.clone()));
        workers.spawn(IdentityWatch(runner.clone(), Default::default()));
        workers.spawn(IssuerKeys(runner.clone()));
        workers.spawn(RevocationDelivery::new(runner.clone()));
        workers.spawn(Dispatcher::new(runner.clone()));
        workers.spawn(PrefixIndexer::new(runner.clone()));
        workers.spawn(Recount(runner.clone()));
        workers.spawn(Restorer(runner.clone()));
        workers.spawn(Assigner(runner.clone()));
        workers.spawn(MissingCopySearch::new(runner.clone()));
        workers.spawn(Scheduler::new(runner.clone()));
        workers.spawn(ClockTicker::new(runner.clone()));
        let has_lifecycle = self.config.get_bool("ozone.lifecycle.service.enabled");
        workers.spawn(LifecycleWorker::new(
            runner.clone(),
            has_lifecycle.map_err(start)?,
            duration("ozone.lifecycle.service.interval")?,
            duration("ozone.lifecycle.day")?,
        ));
        if let Some(emptier) = EmptyTrash::from_config(&self.config, runner)? {
            workers.spawn(emptier);
        }
        Ok(workers)
    }
}
