//! Monitors the free space for the Raft log and the database. A failed log write stops the OM, so writes that need
//! space are refused while a disk is nearly full. Writes that free space continue.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use ozone_common::disk::Disk;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;
use tokio_util::sync::CancellationToken;

use crate::error::{OmError, Result};
use crate::operation::{Space, WriteOperation};

/// Bytes to keep free: two log segments, one database flush, and the writes between two checks.
pub const RESERVE: u64 = 64 << 20;
/// Interval between checks.
const INTERVAL: Duration = Duration::from_millis(500);

/// The result of the latest check.
#[derive(Debug, Default)]
pub struct DiskSpace {
    low: AtomicBool,
}

impl DiskSpace {
    /// Returns whether a disk has less than [`RESERVE`] free.
    pub fn is_low(&self) -> bool {
        self.low.load(Ordering::Relaxed)
    }

    /// Refuses a write that needs space with `NO_SPACE` while space is low.
    ///
    /// Batches are admitted, because mounts have already acknowledged their content. Their volume is bounded, since no
    /// bucket is delegated while space is low.
    pub fn check(&self, body: &Body) -> Result<()> {
        if !self.is_low() || !takes_space(body) {
            return Ok(());
        }
        let message = "no space left on the disk of the OM: free disk space or delete files";
        Err(OmError::refused(Status::NoSpace, message))
    }
}

fn takes_space(body: &Body) -> bool {
    body.space() == Space::Takes
}

/// Checks the free space periodically.
pub struct DiskSpaceMonitor {
    /// Receives the result.
    pub disk_space: Arc<DiskSpace>,
    pub disk: Arc<dyn Disk>,
    /// The directories of the log and the database.
    pub dirs: Vec<PathBuf>,
}

#[async_trait]
impl Worker for DiskSpaceMonitor {
    fn name(&self) -> String {
        "disk-space".to_owned()
    }

    async fn work(&mut self, _gate: &CancellationToken) -> Result<Next, WorkError> {
        let (disk, dirs) = (self.disk.clone(), self.dirs.clone());
        let low = ozone_kv::blocking(move || {
            let mut low = dirs
                .iter()
                .map(|dir| Ok(disk.space(dir)?.available < RESERVE));
            low.try_fold(false, |any, one: std::io::Result<bool>| {
                Ok::<_, std::io::Error>(any | one?)
            })
        });
        let low = low.await??;
        if self.disk_space.low.swap(low, Ordering::Relaxed) != low {
            match low {
                true => {
                    tracing::error!(dirs = ?self.dirs, "disk nearly full: writes that need space are refused until space is freed")
                }
                false => tracing::info!("disk space recovered: writes are accepted again"),
            }
        }
        Ok(Next::After(INTERVAL))
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use ozone_proto::hdds::KeyValue;
    use ozone_proto::namespace::*;
    use ozone_proto::om::*;

    use super::*;

    #[test]
    fn low_space_refuses_only_writes_that_need_space() {
        let disk_space = DiskSpace::default();
        disk_space.check(&Body::Create(Default::default())).unwrap();
        disk_space.low.store(true, Ordering::Relaxed);
        let refused = disk_space
            .check(&Body::Create(Default::default()))
            .unwrap_err();
        assert!(refused.to_string().contains("space"), "{refused}");
        // Mounts have already acknowledged the content of a batch.
        disk_space.check(&Body::Batch(Default::default())).unwrap();
        disk_space.check(&Body::Unlink(Default::default())).unwrap();
        disk_space
            .check(&Body::DeleteKeyRequest(Default::default()))
            .unwrap();
    }

    #[test]
    fn deletions_and_their_prerequisites_need_no_space() {
        for body in [
            Body::OpenSession(Default::default()),
            Body::CloseSession(Default::default()),
            Body::Rename(Default::default()),
            Body::RenameKeyRequest(Default::default()),
            Body::DeleteSnapshotRequest(Default::default()),
            Body::AbortMultiPartUploadRequest(Default::default()),
            Body::RevokeS3SecretRequest(Default::default()),
            Body::PutObjectTaggingRequest(Default::default()),
            Body::GetS3SecretRequest(GetS3SecretRequest {
                create_if_not_exist: Some(false),
                ..Default::default()
            }),
            Body::SetAttr(SetAttrRequest {
                size: Some(0),
                ..Default::default()
            }),
            Body::SetAttr(SetAttrRequest {
                mode: Some(0o700),
                ..Default::default()
            }),
            Body::Commit(CommitRequest {
                holes: vec![ByteRange::default()],
                ..Default::default()
            }),
        ] {
            assert!(!takes_space(&body), "{body:?}");
        }
    }

    #[test]
    fn other_writes_need_space() {
        let tagged = KeyArgs {
            tags: vec![KeyValue::default()],
            ..Default::default()
        };
        for body in [
            Body::CompleteMultiPartUploadRequest(Default::default()),
            Body::CreateSnapshotRequest(Default::default()),
            Body::RenameSnapshotRequest(Default::default()),
            Body::ReserveIds(Default::default()),
            Body::GetS3SecretRequest(Default::default()),
            Body::SetS3SecretRequest(Default::default()),
            Body::PutObjectTaggingRequest(PutObjectTaggingRequest { key_args: tagged }),
            Body::SetAttr(SetAttrRequest {
                mtime_now: true,
                ..Default::default()
            }),
            Body::SetAttr(SetAttrRequest {
                size: Some(0),
                set_xattrs: vec![XAttr::default()],
                ..Default::default()
            }),
            Body::Commit(CommitRequest {
                holes: vec![ByteRange::default()],
                extents: vec![Extent::default()],
                ..Default::default()
            }),
            Body::Commit(Default::default()),
        ] {
            assert!(takes_space(&body), "{body:?}");
        }
    }
}
