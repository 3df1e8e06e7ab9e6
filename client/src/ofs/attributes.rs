//! Modes, owners and times.

use ozone_common::caller::{group_id, user_id};
use ozone_model::native_acl::UNMAPPED;
use ozone_proto::namespace::{Inode, InodeRow, SetAttrRequest};
use ozone_proto::om::Status;

use super::error::{OfsError, Result};
use super::path::{Level, OfsPath};
use super::status::FileStatus;
use super::{Ofs, with_user_database};
use crate::namespace::location_of;

/// An edit starts again only after another client has succeeded with its own.
const MAX_EDIT_ATTEMPTS: u32 = 100;

/// New timestamps in milliseconds since the epoch. `None` leaves a timestamp unchanged.
#[derive(Debug, Clone, Copy, Default)]
pub struct Times {
    /// Modification time.
    pub modified_ms: Option<u64>,
    /// Access time.
    pub accessed_ms: Option<u64>,
}

impl Ofs {
    /// Sets the permission bits.
    pub async fn set_permission(&self, path: &OfsPath, mode: u32) -> Result<()> {
        let change = SetAttrRequest {
            mode: Some(mode & 0o7777),
            ..Default::default()
        };
        self.set(path, change).await
    }

    /// Sets the owner and the group, each given as a name on this host or as a numeric id.
    pub async fn set_owner(
        &self,
        path: &OfsPath,
        owner: Option<String>,
        group: Option<String>,
    ) -> Result<()> {
        let is_name = |owner: &String| owner.parse::<u32>().is_err();
        let change = SetAttrRequest {
            owner_name: owner.clone().filter(is_name).unwrap_or_default(),
            // As in HDFS, a user that this host does not know can own a file, by name.
            uid: id_of("user", owner, |name| user_id(name).or(Some(UNMAPPED))).await?,
            gid: id_of("group", group, group_id).await?,
            ..Default::default()
        };
        self.set(path, change).await
    }

    /// Sets the modification and access times.
    pub async fn set_times(&self, path: &OfsPath, times: Times) -> Result<()> {
        let ns = |ms: u64| ms.saturating_mul(1_000_000);
        let change = SetAttrRequest {
            atime_ns: times.accessed_ms.map(ns),
            mtime_ns: times.modified_ms.map(ns),
            ..Default::default()
        };
        self.set(path, change).await
    }

    /// Returns the status of `path`, or `None` if it does not exist.
    pub async fn try_status(&self, path: &OfsPath) -> Result<Option<FileStatus>> {
        match self.status(path).await {
            Ok(status) => Ok(Some(status)),
            Err(OfsError::NotFound) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn set(&self, path: &OfsPath, change: SetAttrRequest) -> Result<()> {
        self.set_on(&self.changeable(path).await?, change).await
    }

    /// Resolves a path whose attributes can change.
    pub(super) async fn changeable(&self, path: &OfsPath) -> Result<Inode> {
        if path.is_snapshot_path() {
            return Err(OfsError::ReadOnly);
        }
        if path.level() == Level::Root {
            return Err(OfsError::Refused(
                "Cannot change the attributes of the root directory",
            ));
        }
        self.inode(path).await
    }

    /// Makes the change that `edit` derives from the row. If another client changes that meanwhile, `edit` runs again.
    pub(super) async fn edit_attributes(
        &self,
        path: &OfsPath,
        edit: impl Fn(&InodeRow) -> Result<SetAttrRequest>,
    ) -> Result<()> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            let mut inode = self.changeable(path).await?;
            let row = inode.row.take().unwrap_or_default();
            let change = SetAttrRequest {
                expected_update_id: Some(row.update_id),
                ..edit(&row)?
            };
            match self.set_on(&inode, change).await {
                Err(OfsError::Client(error))
                    if error.om_status() == Some(Status::AtomicWriteConflict)
                        && attempts < MAX_EDIT_ATTEMPTS => {}
                outcome => return outcome,
            }
        }
    }

    pub(super) async fn set_on(&self, inode: &Inode, change: SetAttrRequest) -> Result<()> {
        let change = SetAttrRequest {
            r#ref: Some(location_of(inode)?.clone()),
            ..change
        };
        let owner = change.owner_name.clone();
        let is_other =
            |actual: &String| !owner.is_empty() && !actual.is_empty() && *actual != owner;
        match self.client.namespace().set_attr(change).await {
            // Unknown users share one uid, so the OM sees no change between two of them that it must refuse.
            Ok(inode) if inode.row.as_ref().is_some_and(|row| is_other(&row.owner)) => Err(
                OfsError::Refused("Only an administrator may change the owner"),
            ),
            // The file was removed or replaced after the lookup. As on ext4, the change is ordered before that.
            Err(error) if error.errno() == libc::ESTALE => Ok(()),
            outcome => Ok(outcome.map(drop)?),
        }
    }
}

/// Resolves a user or group name on a blocking thread.
async fn id_of(
    kind: &'static str,
    name: Option<String>,
    look_up: fn(&str) -> Option<u32>,
) -> Result<Option<u32>> {
    let Some(name) = name else { return Ok(None) };
    let query = name.clone();
    match with_user_database(move || look_up(&query)).await? {
        Some(id) => Ok(Some(id)),
        None => Err(OfsError::Unknown { kind, name }),
    }
}
