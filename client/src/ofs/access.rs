//! The check of a caller's rights, like access(2).

use bytes::Bytes;
use ozone_proto::namespace::check_access_request::Target;
use ozone_proto::namespace::{CheckAccessRequest, CheckedRight, LookupRequest, ReadDirRequest};
use ozone_proto::om::Status;

use super::Ofs;
use super::error::{OfsError, Result};
use super::path::OfsPath;
use crate::namespace::location_of;

/// Stands for any entry of a directory.
const ANY_NAME: Bytes = Bytes::from_static(b"any-name");

impl Ofs {
    /// Fails unless the OM grants the caller the `rwx` bits in `wanted`. To execute a file is to read it.
    pub async fn check_access(&self, path: &OfsPath, wanted: u32) -> Result<()> {
        let status = self.status(path).await?;
        if wanted & 2 != 0 && path.is_snapshot_path() {
            return Err(OfsError::ReadOnly);
        }
        let needs = match &status.inode {
            Some(file) if !status.is_directory() => {
                let file = Target::Inode(location_of(file)?.clone());
                vec![
                    (5, CheckedRight::Read, file.clone()),
                    (2, CheckedRight::Write, file),
                ]
            }
            _ => {
                let dir = Some(self.dir(path).await?);
                let entry = Target::Entry(LookupRequest {
                    dir,
                    name: ANY_NAME,
                    ..Default::default()
                });
                let listing = Target::Listing(ReadDirRequest {
                    dir,
                    ..Default::default()
                });
                vec![
                    (4, CheckedRight::List, listing),
                    (2, CheckedRight::Create, entry.clone()),
                    (1, CheckedRight::Stat, entry),
                ]
            }
        };
        for (bits, right, target) in needs {
            if wanted & bits == 0 {
                continue;
            }
            let request = CheckAccessRequest {
                right: right.into(),
                target: Some(target),
                ..Default::default()
            };
            match self.client.namespace().check_access(request).await {
                Ok(_) => {}
                // ACLs are off.
                Err(error) if error.om_status() == Some(Status::InvalidRequest) => break,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}
