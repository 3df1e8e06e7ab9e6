//! Follows this OM's role. Each tenure as the leader gets new soft state and its own background workers.

use std::sync::Arc;
use std::time::Duration;

use ozone_common::config::Config;
use ozone_common::worker::Workers;
use ozone_raft::Tenure;
use ozone_rpc::channel::Channels;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::error::{OmError, Result};
use crate::leader::Leader;
use crate::replica::Replica;
use crate::request::runner::Runner;
use crate::server::start;
use crate::state::usage::recount::Recount;
use crate::workers::block_writer::BlockWriter;
use crate::workers::inline_packing::worker::InlinePacker;
use crate::workers::{
    EmptyTrash, OpenKeyCleanup, Reclaim, ReclaimSnapshots, RetainedSessions, SessionWatch,
    SteadyClock, UploadCleanup, bootstrap,
};

/// How long a request waits for an OM that has won an election to begin its tenure.
const TAKE_OVER_WAIT: Duration = Duration::from_millis(500);
/// Pause between the attempts of a corrupt OM to begin a tenure.
const DAMAGED_PAUSE: Duration = Duration::from_secs(1);

/// The runner of the current tenure, if this OM has one.
#[derive(Clone, Default)]
pub(crate) struct Serving(watch::Sender<Option<Arc<Runner>>>);

impl Serving {
    pub(crate) fn runner(&self) -> Option<Arc<Runner>> {
        self.0.borrow().clone()
    }

    /// Like [`runner`](Self::runner), but waits briefly if a tenure is about to begin.
    pub(crate) async fn runner_soon(&self, replica: &Replica) -> Option<Arc<Runner>> {
        if let Some(runner) = self.runner() {
            return Some(runner);
        }
        if replica.group.is_leader() && replica.group.has_quorum() {
            tokio::select! {
                () = self.wait() => {}
                () = replica.clock.sleep(TAKE_OVER_WAIT) => {}
            }
        }
        self.runner()
    }

    /// Releases the runner at shutdown, and with it the database.
    pub(crate) fn clear(&self) {
        self.0.send_replace(None);
    }

    /// Waits until this OM serves as the leader.
    pub(crate) async fn wait(&self) {
        // `self` holds the sender.
        let _ = self.0.subscribe().wait_for(Option::is_some).await;
    }
}

/// Begins and ends the tenures of one OM.
pub(crate) struct Tenures {
    pub(crate) replica: Arc<Replica>,
    pub(crate) serving: Serving,
    pub(crate) config: Config,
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
        let leader = Arc::new(Leader::take_over(self.replica.clone(), tenure, since).await?);
        match bootstrap::assign_root_owner(&leader).await {
            // The next leader tries again.
            Ok(()) | Err(OmError::Raft(_)) => {}
            Err(error) => return Err(error),
        }
        let runner = Arc::new(Runner {
            leader: leader.clone(),
        });
        // The workers start after the sessions are loaded, so that they reclaim no open file.
        let workers = self.start_workers(&runner)?;
        tracing::info!(term, "this OM is the leader");
        self.serving.0.send_replace(Some(runner));
        tokio::select! {
            () = self.stop.cancelled() => workers.shutdown().await,
            () = leader.tenure.ended() => {
                self.serving.0.send_replace(None);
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
            last_check: None,
        });
        workers.spawn(RetainedSessions {
            runner: runner.clone(),
            retention: duration("ozone.om.session.retention")?,
        });
        let channels = self.channels.clone();
        workers.spawn(InlinePacker::new(runner.clone(), BlockWriter { channels }));
        workers.spawn(Reclaim {
            runner: runner.clone(),
            interval: duration("ozone.block.deleting.service.interval")?,
            grace: duration("ozone.om.freed.block.grace")?,
            steady_clock: SteadyClock::new(&*self.replica.clock),
        });
        workers.spawn(ReclaimSnapshots {
            runner: runner.clone(),
            interval: duration("ozone.snapshot.deleting.service.interval")?,
        });
        workers.spawn(OpenKeyCleanup {
            runner: runner.clone(),
            interval: duration("ozone.om.open.key.cleanup.service.interval")?,
            age: duration("ozone.om.open.key.expire.threshold")?,
        });
        workers.spawn(UploadCleanup {
            runner: runner.clone(),
            interval: duration("ozone.om.open.mpu.cleanup.service.interval")?,
            age: duration("ozone.om.open.mpu.expire.threshold")?,
        });
        workers.spawn(Recount(runner.leader.clone()));
        if let Some(emptier) = EmptyTrash::from_config(&self.config, runner)? {
            workers.spawn(emptier);
        }
        Ok(workers)
    }
}
