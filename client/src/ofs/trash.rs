//! The trash. Each bucket has its own `.Trash/<user>/Current`, so moving a file there is a rename. A checkpoint renames
//! `Current` to a timestamp, and expunging removes expired checkpoints.

use std::time::Duration;

use ozone_model::hadoop::trash::{
    CURRENT, PRIVATE_MODE, Privacy, TRASH, checkpoint_name, is_expired, with_suffix,
};
use ozone_proto::namespace::SetAttrRequest;
use ozone_proto::om::ServiceListRequest;
use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Reply;
use time::OffsetDateTime;

use super::Ofs;
use super::error::{OfsError, Result};
use super::path::{Level, OfsPath};
use crate::ClientError;
use crate::namespace::location_of;

/// Maximum number of names to try when the target exists.
const MAX_ATTEMPTS: u32 = 100;

/// The trash of one user, in every bucket.
#[derive(Debug, Clone)]
pub struct Trash {
    /// The owner's user name.
    pub user: String,
    /// How long a checkpoint is kept.
    pub keep: Duration,
}

/// The outcome of moving a path to the trash.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TrashOutcome {
    /// The new path in the trash.
    To(OfsPath),
    /// The path is in the trash already and can only be deleted.
    InTrash,
    /// The path contains the trash.
    ContainsTrash,
}

impl Trash {
    /// Returns the trash of the caller of `ofs`.
    pub fn of_caller(ofs: &Ofs, keep: Duration) -> Self {
        let user = ofs.client.caller().user.clone();
        Self { user, keep }
    }

    /// Returns the user's trash directory in the bucket of `path`, or `None` for a volume or the root.
    pub fn root(&self, path: &OfsPath) -> Option<OfsPath> {
        match path.level() {
            Level::Root | Level::Volume => None,
            _ => Some(path.bucket_path().child(TRASH).child(&self.user)),
        }
    }

    /// Moves a file or directory to the trash.
    pub async fn move_to_trash(&self, ofs: &Ofs, path: &OfsPath) -> Result<TrashOutcome> {
        let Some(root) = self.root(path) else {
            return Ok(TrashOutcome::ContainsTrash);
        };
        if path.is_within(&root) {
            return Ok(TrashOutcome::InTrash);
        }
        if root.is_within(path) {
            return Ok(TrashOutcome::ContainsTrash);
        }
        if path.is_snapshot_path() {
            return Err(OfsError::ReadOnly);
        }
        let current = root.child(CURRENT);
        let dir = self.directory(ofs, &current, path).await?;
        self.make_private(ofs, &root).await?;
        for attempt in 0..MAX_ATTEMPTS {
            let name = match attempt {
                0 => path.name().to_owned(),
                _ => with_suffix(path.name(), ofs.client.config().clock.wall_ms()),
            };
            let target = dir.child(&name);
            if ofs.try_status(&target).await?.is_some() {
                continue;
            }
            match ofs.rename(path, &target).await {
                Ok(()) => return Ok(TrashOutcome::To(target)),
                Err(OfsError::Exists) => {}
                // A concurrent checkpoint has renamed `Current`.
                Err(OfsError::NotFound)
                    if attempt == 0 && ofs.try_status(path).await?.is_some() =>
                {
                    ofs.mkdirs(&dir).await?;
                }
                Err(error) => return Err(error),
            }
        }
        Err(OfsError::Exists)
    }

    /// Closes a trash that was created by other means, because a mount's kernel checks only its mode.
    async fn make_private(&self, ofs: &Ofs, root: &OfsPath) -> Result<()> {
        let found = ofs.status(root).await?;
        match Privacy::of(&self.user, &found.owner, found.mode) {
            Privacy::Private => Ok(()),
            Privacy::Open => ofs.set_permission(root, PRIVATE_MODE).await,
            Privacy::Foreign => Err(OfsError::Refused(
                "Your trash belongs to another user: have it removed, or use -skipTrash",
            )),
        }
    }

    /// Recreates the ancestors of `path` under `current`, and returns the innermost. A name that a file occupies gets a
    /// timestamp suffix.
    async fn directory(&self, ofs: &Ofs, current: &OfsPath, path: &OfsPath) -> Result<OfsPath> {
        let mut dir = current.clone();
        let above = path.parent();
        let names: Vec<_> = above.prefixes().skip(2).collect();
        for above in names {
            let next = dir.child(above.name());
            dir = match ofs.try_status(&next).await? {
                Some(found) if !found.is_directory() => dir.child(&with_suffix(
                    above.name(),
                    ofs.client.config().clock.wall_ms(),
                )),
                _ => next,
            };
        }
        ofs.mkdirs(&dir).await?;
        Ok(dir)
    }

    /// Renames `Current` to a timestamp. Returns the new checkpoint, or `None` if `Current` does not exist.
    pub async fn checkpoint(&self, ofs: &Ofs, bucket: &OfsPath) -> Result<Option<OfsPath>> {
        let Some(root) = self.root(bucket) else {
            return Ok(None);
        };
        let current = root.child(CURRENT);
        if ofs.try_status(&current).await?.is_none() {
            return Ok(None);
        }
        let stamp = checkpoint_name(om_time(ofs, &root).await?);
        for attempt in 0..MAX_ATTEMPTS {
            let target = match attempt {
                0 => root.child(&stamp),
                _ => root.child(&format!("{stamp}-{attempt}")),
            };
            if ofs.try_status(&target).await?.is_some() {
                continue;
            }
            ofs.rename(&current, &target).await?;
            return Ok(Some(target));
        }
        Err(OfsError::Exists)
    }

    /// Removes the expired checkpoints of a bucket, or with `all` the whole content of the trash. Returns the removed
    /// paths. A checkpoint must have expired by this host's clock, and by the guarded clock of the OM.
    pub async fn expunge(&self, ofs: &Ofs, bucket: &OfsPath, all: bool) -> Result<Vec<OfsPath>> {
        let Some(root) = self.root(bucket) else {
            return Ok(Vec::new());
        };
        let mut listing = match ofs.list(&root).await {
            Ok(listing) => listing,
            Err(OfsError::NotFound) => return Ok(Vec::new()),
            Err(error) => return Err(error),
        };
        let oldest = OffsetDateTime::now_utc() - self.keep;
        let mut oldest_at_om = None;
        let mut removed = Vec::new();
        loop {
            let page = listing.next_page().await?;
            if page.is_empty() {
                return Ok(removed);
            }
            for entry in page {
                if !all && !is_expired(&entry.name, oldest) {
                    continue;
                }
                if !all && oldest_at_om.is_none() {
                    oldest_at_om = Some(om_cutoff(ofs, self.keep).await?);
                }
                if oldest_at_om.is_some_and(|oldest| !is_expired(&entry.name, oldest)) {
                    continue;
                }
                let path = root.child(&entry.name);
                ofs.delete(&path, true).await?;
                removed.push(path);
            }
        }
    }
}

/// Returns the time up to which the OM can prove that all timestamps are at least `age` old.
async fn om_cutoff(ofs: &Ofs, age: Duration) -> Result<OffsetDateTime> {
    let request = Request::ServiceListRequest(ServiceListRequest {
        age_ms: Some(u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
    });
    let call = ofs.client.call_om(request, |reply| match reply {
        Reply::ServiceListResponse(list) => Some(list.cutoff_ms),
        _ => None,
    });
    let cutoff_ms = call.await?.ok_or(OfsError::Refused(
        "The OM cannot tell the age of the trash, because its clock is in doubt: see `ozone doctor`",
    ))?;
    Ok(OffsetDateTime::UNIX_EPOCH.saturating_add(time::Duration::milliseconds(cutoff_ms)))
}

/// Reads the OM's clock, by recording an access to `dir`.
async fn om_time(ofs: &Ofs, dir: &OfsPath) -> Result<OffsetDateTime> {
    let access = SetAttrRequest {
        r#ref: Some(location_of(&ofs.changeable(dir).await?)?.clone()),
        accessed: true,
        ..Default::default()
    };
    let row = ofs.client.namespace().set_attr(access).await?.row;
    let row = row.ok_or_else(|| ClientError::protocol("OM", "SetAttr response has no row"))?;
    Ok(OffsetDateTime::UNIX_EPOCH + Duration::from_nanos(row.atime_ns))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_trash_of_a_user_is_in_the_bucket() {
        let trash = Trash {
            user: "me".to_owned(),
            keep: Duration::ZERO,
        };
        let path = OfsPath::parse("/vol/bucket/a/b", "").unwrap();
        let root = trash.root(&path).unwrap();
        assert_eq!(root.to_string(), "/vol/bucket/.Trash/me");
        assert!(trash.root(&OfsPath::parse("/vol", "").unwrap()).is_none());
    }
}
