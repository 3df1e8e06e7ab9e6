//! The drain of one disk. Its datanode keeps the state and does the work.

use std::path::Path;
use std::time::Duration;

use ozone_common::units::rounded_size;
use ozone_proto::scm::{DrainDisk, DrainDiskRequest, StorageReport, command::Body};
use ozone_proto::space::Space;

use crate::admin::DatanodeAdmin;
use crate::error::ScmError;
use crate::node::{CommandKey, Health, NodeCommand};

const RESEND_INTERVAL: Duration = Duration::from_secs(1);

impl DatanodeAdmin {
    /// Sends the command unless the disk's last report shows its effect, and returns that report.
    pub(crate) fn drain_disk(&self, request: &DrainDiskRequest) -> Result<StorageReport, ScmError> {
        let (name, cancel) = (&request.datanode, request.cancel);
        if name.starts_with('/') {
            return Err(ScmError::Refused(format!(
                "{name} is a rack: name one datanode"
            )));
        }
        let ids = self.cluster.resolve_datanodes(std::slice::from_ref(name))?;
        let found = self.nodes.status().into_iter().find(|(id, node)| {
            ids.contains(id)
                && node.heard
                && node.health != Health::Dead
                && !node.storage.is_empty()
        });
        let (id, node) = found.ok_or_else(|| {
            ScmError::Refused(format!(
                "Datanode {name} does not answer: repeat the command once it runs"
            ))
        })?;
        let is_named = |it: &&StorageReport| {
            it.storage_uuid == request.disk || Path::new(&it.location) == Path::new(&request.disk)
        };
        let disk = node.storage.iter().find(is_named).ok_or_else(|| {
            let all: Vec<_> = node.storage.iter().map(|it| it.location.as_str()).collect();
            ScmError::NotFound(format!(
                "Datanode {name} has no disk {}: its disks are {}",
                request.disk,
                all.join(", ")
            ))
        })?;
        if disk.failed {
            return Err(ScmError::Refused(format!(
                "The disk has failed, and SCM replaces its replicas: {}",
                disk.failure
            )));
        }
        if request.dry_run || disk.drain.is_none() == cancel {
            return Ok(disk.clone());
        }
        if !cancel {
            check_room(disk, &node.storage)?;
        }
        let command = NodeCommand {
            key: CommandKey::DrainDisk,
            body: Body::DrainDisk(DrainDisk {
                storage_uuid: disk.storage_uuid.clone(),
                cancel,
            }),
            resend_interval: RESEND_INTERVAL,
        };
        self.nodes
            .queue_command(id, command, self.clock.monotonic());
        Ok(disk.clone())
    }
}

fn check_room(disk: &StorageReport, all: &[StorageReport]) -> Result<(), ScmError> {
    let leaves = |it: &&StorageReport| it.location == disk.location || it.drain.is_some();
    let needed: u64 = all.iter().filter(leaves).map(|it| it.used).sum();
    let free = Space::of(all.iter().filter(|it| !leaves(it))).remaining;
    if free > needed {
        return Ok(());
    }
    Err(ScmError::Refused(format!(
        "The other disks of the datanode have {} free for {}: add a disk, or use `ozone admin datanode decommission`",
        rounded_size(free),
        rounded_size(needed)
    )))
}
