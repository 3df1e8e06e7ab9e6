//! Keeps the epoch of one tenure: begins a requested one, and reports the position to SCM (docs/design/raft.md).

use std::sync::Arc;
use std::time::Duration;

use ozone_backup::EpochRequest;
use ozone_disk::Disk;
use tokio::time::timeout;

use crate::error::{OmError, Result};
use crate::ops::epoch::witness::Witness;
use crate::request::runner::Runner;
use crate::server::{blocking, start};
use crate::store::storage_dirs::StorageDirs;

/// The reason of the epoch that `--init --force` requests.
pub(super) const FORCED_INIT: &str = "an empty namespace was forced";
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// How long a stopping OM waits for SCM, which may have stopped first.
const LAST_REPORT_TIMEOUT: Duration = Duration::from_millis(300);

/// The refusal of an empty namespace.
pub(super) fn data_exists() -> OmError {
    start(
        "the datanodes of this cluster hold data, but this OM has no namespace: mount the disk of ozone.om.db.dirs, run \
         `ozone admin backup restore`, or join running OMs with `ozone om --bootstrap`; `ozone om --init --force` gives up \
         all files",
    )
}

pub(super) struct EpochKeeper {
    runner: Arc<Runner>,
    request: EpochRequest,
    /// Whether the tenure began with an empty namespace, and SCM has yet to say that no data exists.
    may_hide_data: bool,
}

impl EpochKeeper {
    /// Runs before the tenure serves. With `asks_scm`, it waits briefly for SCM's record; a failover does not. Fails if
    /// this OM must not serve.
    pub(super) async fn start(
        runner: Arc<Runner>,
        (disk, dirs): (Arc<dyn Disk>, StorageDirs),
        asks_scm: bool,
    ) -> Result<Self> {
        let request =
            blocking(move || EpochRequest::read(disk, &dirs.current()).map_err(start)).await?;
        let leader = runner.leader.clone();
        let (is_empty, has_scm) = (
            leader.state.position().index == 0,
            leader.blocks.has_answered(),
        );
        let mut keeper = Self {
            runner: runner.clone(),
            may_hide_data: is_empty && request.pending().is_none(),
            request,
        };
        if keeper.request.pending().as_deref() == Some(FORCED_INIT) && !is_empty {
            // Another founder has led first.
            keeper.request.fulfil().await;
        }
        if has_scm
            && let Err(fatal @ OmError::Start(_)) =
                keeper.check_empty(runner.witness().with_deadline()).await
        {
            return Err(fatal);
        }
        let asks_scm =
            has_scm && !keeper.may_hide_data && (asks_scm || keeper.request.pending().is_some());
        match keeper.begin_requested().await {
            Err(error) if error.is_refusal() => {
                tracing::error!(%error, "the new epoch is postponed")
            }
            begun => begun?,
        }
        if asks_scm
            && let Err(fatal @ OmError::Start(_)) = runner.witness().with_deadline().confirm().await
        {
            return Err(fatal);
        }
        Ok(keeper)
    }

    /// Reports the position regularly, and at once after the tenure's first command. Returns only if this OM must stop.
    pub(super) async fn run(&mut self) -> OmError {
        let leader = self.runner.leader.clone();
        loop {
            let tenure = leader.state.written_tenure();
            match self.report().await {
                Ok(()) => {}
                Err(fatal @ OmError::Start(_)) => return fatal,
                Err(error) => tracing::debug!(%error, "cannot report the position to SCM"),
            }
            tokio::select! {
                biased;
                () = leader.state.tenure_changed(tenure) => {}
                () = leader.clock.sleep(REPORT_INTERVAL) => {}
            }
        }
    }

    /// Reports the last position of a stopping OM.
    pub(super) async fn finish(&self) {
        let leader = &self.runner.leader;
        let report = async {
            let reported = leader.witnessed.lock().await.position;
            if reported.is_some_and(|reported| reported != leader.state.position()) {
                self.runner.witness().confirm().await?;
            }
            Ok::<(), OmError>(())
        };
        if !matches!(timeout(LAST_REPORT_TIMEOUT, report).await, Ok(Ok(()))) {
            tracing::debug!("SCM has not stored the last position");
        }
    }

    /// Fails with [`OmError::Start`] if the namespace is empty although the datanodes hold data.
    async fn check_empty(&mut self, witness: Witness<'_>) -> Result<()> {
        if self.may_hide_data
            && witness.holds_data().await?
            && self.runner.leader.state.position().index == 0
        {
            return Err(data_exists());
        }
        self.may_hide_data = false;
        Ok(())
    }

    async fn report(&mut self) -> Result<()> {
        let runner = self.runner.clone();
        self.check_empty(runner.witness()).await?;
        self.begin_requested().await?;
        self.runner.witness().confirm().await
    }

    async fn begin_requested(&self) -> Result<()> {
        let Some(reason) = &self.request.pending() else {
            return Ok(());
        };
        self.runner.witness().begin_requested(reason).await?;
        self.request.fulfil().await;
        Ok(())
    }
}
