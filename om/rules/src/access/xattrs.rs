//! Keeps the values of `user.*` attributes from callers that may not read their file, as xattr(7) demands.

use ozone_proto::namespace::{DirRef, Inode, InodeRef, InodeRow, XAttr};

use super::place::{Depth, Place};
use super::rights::Right;
use crate::error::Result;
use crate::state::namespace;
use crate::state::principal::Principal;
use crate::state::target::Target;
use crate::store::rows::Rows;

fn is_protected(xattr: &XAttr) -> bool {
    xattr.name.starts_with(b"user.")
}

/// Whether `inode` has attributes whose values need the permission to read.
pub fn has_protected(inode: &Inode) -> bool {
    inode.row.iter().flat_map(|it| &it.xattrs).any(is_protected)
}

/// Removes those values. Their names stay, because listxattr(2) needs no permission.
pub fn withhold(inode: &mut Inode) {
    if let Some(row) = &mut inode.row {
        row.withholds_xattrs = true;
        let protected = row.xattrs.iter_mut().filter(|it| is_protected(it));
        protected.for_each(|it| it.value.clear());
    }
}

impl Principal {
    /// Whether the caller may read the attributes of an `inode` in a reply. That may be from a snapshot, or already
    /// unlinked, so its own row decides instead of the one in `rows`.
    pub fn may_read_xattrs(&self, inode: &Inode, rows: &impl Rows) -> Result<bool> {
        let (Some(location), Some(row)) = (&inode.r#ref, &inode.row) else {
            return Ok(false);
        };
        let right = match namespace::is_dir(row) {
            true => Right::List,
            false => Right::Read,
        };
        match self.place_of(location, row, right, rows) {
            Ok(place) => Ok(place.is_some_and(|it| self.decide(right, None, &it).is_ok())),
            Err(error) if error.is_refusal() => Ok(false),
            Err(fault) => Err(fault),
        }
    }

    fn place_of(
        &self,
        location: &InodeRef,
        row: &InodeRow,
        right: Right,
        rows: &impl Rows,
    ) -> Result<Option<Place>> {
        let dir = DirRef {
            snapshot: 0,
            ..location.dir.unwrap_or_default()
        };
        let live = InodeRef {
            dir: Some(dir),
            ..location.clone()
        };
        match Place::find(rows, right, Target::Inode(Some(&live)), self) {
            Ok(Some(mut place)) if place.depth == Depth::Key => {
                let mut row = row.clone();
                place.controls.hide_ignored(&mut row, false);
                place.target = Some(row);
                Ok(Some(place))
            }
            Err(error) if error.is_refusal() => {
                let root = dir.with_parent(dir.bucket().root());
                let path = std::iter::once(row.clone());
                Place::of_former(rows, (&root, &[]), path, right, self).map(Some)
            }
            found => found,
        }
    }
}
