//! Finds the write leases of a request from the rows that it reads.

use ozone_proto::om::om_request::Body;

use super::recorder::Recorder;
use crate::error::Result;
use crate::ops;
use crate::ops::operation::Kind;
use crate::request::read::read_checked;
use crate::state::content::write_lease::WriteLease;
use crate::state::namespace::{self, key_path};
use crate::state::principal::Principal;
use crate::state::target::Target;
use crate::store::rows::Rows;

/// Returns the leases of the files that a read shows, or that a write names.
pub(crate) fn of(
    body: &Body,
    principal: Option<&Principal>,
    rows: &impl Rows,
) -> Result<Vec<WriteLease>> {
    let recorder = Recorder::new(rows, false);
    let mut errors = Vec::new();
    if ops::kind(body) == Kind::Read {
        errors.extend(read_checked(body, principal, &recorder).err());
    } else {
        ops::targets(body, &mut |target| {
            errors.extend(read_target(target, &recorder).err())
        });
    }
    // The request itself reports a refusal.
    if let Some(fault) = errors.into_iter().find(|error| !error.is_refusal()) {
        return Err(fault);
    }
    recorder
        .into_tails()
        .filter_map(|file| WriteLease::find(rows, file).transpose())
        .collect()
}

fn read_target(target: Target<'_>, rows: &impl Rows) -> Result<()> {
    match target {
        Target::Key(volume, bucket, key) => {
            key_path::resolve(rows, &namespace::root_of(rows, volume, bucket)?, key).map(drop)
        }
        Target::Inode(Some(inode)) => namespace::find(rows, inode).map(drop),
        _ => Ok(()),
    }
}
