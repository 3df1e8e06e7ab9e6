//! The layout of a service: the version of the commands and formats that its members may write (docs/design/raft.md).
//!
//! The membership records it for each member. Newer software does not raise it, only a finalization does.

use std::path::Path;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver;
use ozone_common::supervisor;
use ozone_disk::version_file::VersionFile;

use super::Group;
use crate::{MemberInfo, RaftError, Result};

const RETRY_DELAY: Duration = Duration::from_secs(10);

impl Group {
    /// Returns `None` until the founder has described itself. Members differ only if an older release has recorded them.
    fn recorded_layout(&self) -> Option<u32> {
        let stored = self.membership();
        let layouts = stored.nodes().map(|(_, info)| info.layout_version);
        layouts.filter(|layout| *layout != 0).min()
    }

    /// Returns the finalized layout, which all members can apply. It is 0 outside of a service.
    pub fn common_layout(&self) -> u32 {
        let initial = || Some(self.service.config()?.layout.initial);
        self.recorded_layout().or_else(initial).unwrap_or(0)
    }

    /// Returns the newest layout that this member can apply.
    pub(super) fn software_layout(&self) -> u32 {
        let config = self.service.config();
        config.map_or(0, |config| config.own.layout_version)
    }

    /// Returns a server's description for the membership.
    pub(super) fn at_common_layout(&self, info: &MemberInfo) -> MemberInfo {
        MemberInfo {
            layout_version: info.layout_version.min(self.common_layout()),
            ..info.clone()
        }
    }

    /// Raises the layout to that of this software. Fails with [`RaftError::Members`] unless all members
    /// answer that they support it. Must be called on the leader.
    pub fn finalize(&self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let _changing = self.service.changing_members.lock().await;
            let Some(config) = self.service.config().filter(|_| self.is_leader()) else {
                let leader = self.leader();
                return Err(RaftError::NotLeader { leader });
            };
            let (stored, layout_version) = (self.membership(), self.software_layout());
            if self.common_layout() >= layout_version {
                return Ok(());
            }
            let others = stored.nodes().filter(|(id, _)| **id != self.me);
            let checks = others.map(|(_, other)| self.check_upgraded(other, &config.own));
            join_all(checks).await.into_iter().collect::<Result<()>>()?;
            let raised = stored.nodes().map(|(id, info)| {
                let info = MemberInfo {
                    layout_version,
                    ..info.clone()
                };
                (*id, info)
            });
            self.change(ChangeMembers::SetNodes(raised.collect()))
                .await?;
            tracing::info!(layout_version, "the upgrade is finalized");
            Ok(())
        })
    }

    async fn check_upgraded(&self, other: &MemberInfo, own: &MemberInfo) -> Result<()> {
        let problem = match self.announce(&other.address, own, false).await {
            Some(reply) if reply.software_layout >= own.layout_version => return Ok(()),
            Some(_) => "runs an older release: upgrade",
            None => "does not answer: start",
        };
        Err(RaftError::Members(format!(
            "{} at {} {problem} or decommission it",
            other.name, other.address
        )))
    }

    /// Waits for the finalization, and notes it in the `VERSION` file of `dir`. Older software then refuses to start.
    pub(super) async fn record_finalization(&self, dir: &Path) {
        let (mut changes, layout) = (self.raft.server_metrics(), self.software_layout());
        while self.recorded_layout() < Some(layout) {
            if changes.changed().await.is_err() {
                return;
            }
        }
        loop {
            let (disk, dir) = (self.options.disk.clone(), dir.to_owned());
            let raise = move || VersionFile::raise_layout(&*disk, &dir, layout);
            let Ok(Err(cause)) = supervisor::spawn_blocking(raise).await else {
                return;
            };
            tracing::warn!(%cause, "cannot record the finalized layout: retrying");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}
