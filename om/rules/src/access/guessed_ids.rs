//! Keeps names and hidden files from callers that guess object ids, which are consecutive.

use ozone_model::NativeAcl;
use ozone_model::native_acl::{HIDDEN_DIRECTORY, LIST};
use ozone_proto::om::{Standing, Status};

use super::decision::Ground;
use super::place::{BUCKET, Depth, Place};
use super::rights::Right;
use crate::error::{OmError, Result, refuse};
use crate::state::namespace;
use crate::state::principal::Principal;
use crate::state::target::Target;
use crate::store::layout_version::Feature;
use crate::store::rows::Rows;

impl Principal {
    /// Whether the caller is a trusted mount, a gateway or an administrator.
    pub fn may_resolve_ids(&self) -> bool {
        !self.is_confined || self.is_for_any_user || self.standing == Standing::Exempt
    }

    /// Returns the text that a refusal shows in place of the path: only the name in the request.
    pub(super) fn label(&self, target: Target<'_>) -> Option<String> {
        if self.may_resolve_ids() || !self.layout.has(Feature::RefusalsWithoutPaths) {
            return None;
        }
        let name: &[u8] = match target {
            Target::Entry(_, name) | Target::EntryInBucket(_, name) => name,
            Target::Inode(inode) => &inode?.name,
            Target::Listing(page) => page.prefix(),
            Target::ObjectId(_) => b"",
            _ => return None,
        };
        Some(String::from_utf8_lossy(name).into_owned())
    }

    /// Refuses a request that asks for the name of an id, or uses a file without its name, unless the caller may list that
    /// name, owns the inode, or may enter it. Requests name a directory only by its id, and `.snapshot` needs the path of
    /// each one in which a user can work. After `STALE`, clients search by name.
    pub(super) fn check_name_known(
        &self,
        right: Right,
        target: Target<'_>,
        place: &Place,
    ) -> Result<()> {
        let lacks_name = match target {
            Target::ObjectId(_) => right == Right::Stat,
            Target::Inode(Some(inode)) if place.is_directory() => {
                right == Right::Stat && place.is_in_snapshot && inode.name.is_empty()
            }
            // The holder of a lock must be able to release it after a rename.
            Target::Inode(Some(inode)) => {
                inode.name != place.name
                    && !matches!(right, Right::Name | Right::Lock)
                    && self.layout.has(Feature::RefusalsWithoutPaths)
            }
            _ => false,
        };
        let is_checked = lacks_name && place.depth == Depth::Key && !self.may_resolve_ids();
        let Some(row) = place.target.as_ref().filter(|_| is_checked) else {
            return Ok(());
        };
        let is_shown = row.is_owned_by(&self.identity)
            || (place.is_directory() && row.may_search(&self.identity))
            || self.decide(Right::List, None, &parent(place)).is_ok();
        is_shown
            .then_some(())
            .ok_or_else(|| refuse::stale(row.object_id))
    }

    /// Like [`check_path_known`](Self::check_path_known), for a change. Only the leader checks that, before it proposes the
    /// command, so that the names need not enter the log. A target that does not exist yet is left to apply.
    pub fn check_change_known(
        &self,
        known: &[String],
        right: Right,
        target: Target<'_>,
        rows: &impl Rows,
    ) -> Result<()> {
        // The holder of a lock must be able to release it after a rename.
        if matches!(right, Right::Name | Right::Lock) || matches!(target, Target::Key(..)) {
            return Ok(());
        }
        let place = match Place::find(rows, right, target, self) {
            Ok(Some(place)) => place,
            Err(fault) if !fault.is_refusal() => return Err(fault),
            _ => return Ok(()),
        };
        // The writer of a new file must be able to finish it after a rename above it.
        let is_own_file = matches!(target, Target::Inode(_))
            && !place.is_directory()
            && (place.target.as_ref()).is_some_and(|it| it.is_owned_by(&self.identity));
        let ground = self.decide(right, None, &place);
        match is_own_file || ground.is_ok_and(|it| it != Ground::Acl) {
            true => Ok(()),
            false => self.check_path_known(known, target, &place),
        }
    }

    /// Refuses a request by id below a directory whose name the caller has no way to learn, unless that name is `known`.
    /// A secret name in a directory of mode 0711 then protects a subdirectory, as it does on a local filesystem.
    pub(super) fn check_path_known(
        &self,
        known: &[String],
        target: Target<'_>,
        place: &Place,
    ) -> Result<()> {
        // The id of a directory in an object store is a hash of its path.
        if self.may_resolve_ids() || place.flat_root.is_some() {
            return Ok(());
        }
        let given = String::from_utf8_lossy(match target {
            Target::Entry(_, name) | Target::EntryInBucket(_, name) => &name[..],
            Target::Inode(Some(inode)) => &inode.name[..],
            Target::Listing(_) | Target::ObjectId(_) => &[],
            _ => return Ok(()),
        });
        let path = Vec::from_iter(place.above.iter().chain(&place.target).skip(BUCKET));
        let names = Vec::from_iter(place.key.split('/'));
        for (depth, (pair, name)) in path.windows(2).zip(&names).enumerate() {
            let (above, directory) = (pair[0], pair[1]);
            let may_list = || {
                let listing = Place {
                    depth: if depth == 0 {
                        Depth::Bucket
                    } else {
                        Depth::Key
                    },
                    above: place.above[..BUCKET + depth].to_vec(),
                    target: Some(above.clone()),
                    key: names[..depth].iter().flat_map(|it| [*it, "/"]).collect(),
                    version: None,
                    ..place.clone()
                };
                self.decide(Right::List, None, &listing).is_ok()
            };
            let is_known = !namespace::is_dir(directory)
                || above.rights_of(&self.identity) & LIST != 0
                || directory.is_owned_by(&self.identity)
                || given == *name
                || known.iter().any(|it| it == name)
                || may_list();
            if !is_known {
                let message = format!("{HIDDEN_DIRECTORY}{}", directory.object_id);
                return Err(OmError::refused(Status::PermissionDenied, message));
            }
        }
        Ok(())
    }
}

/// Returns the directory of a key.
fn parent(place: &Place) -> Place {
    let mut parent = place.clone();
    (parent.target, parent.version) = (parent.above.pop(), None);
    let slash = place.key.trim_end_matches('/').rfind('/');
    parent.key.truncate(slash.map_or(0, |at| at + 1));
    if parent.above.len() == BUCKET {
        parent.depth = Depth::Bucket;
    }
    parent
}
