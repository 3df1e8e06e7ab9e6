//! The rules that keep a move to the trash from widening access (docs/guide/permissions.md).
//!
//! A key in `.Trash/<user>/<checkpoint>/` has left the directories and prefixes that protected it. So no policy and no
//! ACL opens a trash to other users, and a `Deny` for the former name of the key still holds.

use ozone_model::NativeAcl;
use ozone_model::hadoop::trash::{TRASH, spellings};
use ozone_proto::namespace::{DirRef, InodeRow};
use ozone_proto::om::Status;

use super::place::Place;
use super::policy;
use crate::access::rights::Right;
use crate::error::{OmError, Result};
use crate::state::namespace;
use crate::state::principal::Principal;
use crate::store::rows::Rows;

/// The position of a user's trash in a [`Place`]: after the volume, the bucket and `.Trash`.
const USER_LEVEL: usize = 3;

impl Principal {
    /// Returns the root of the bucket of `place`, if the rules of the trash apply in it.
    fn bucket_with_trash(&self, place: &Place) -> Option<DirRef> {
        let mut ids = place
            .above
            .iter()
            .chain(&place.target)
            .map(|row| row.object_id);
        let (volume_id, bucket_id) = (ids.next()?, ids.next()?);
        let root = DirRef {
            volume_id,
            bucket_id,
            parent_id: bucket_id,
            snapshot: 0,
        };
        (!root.is_object_store()).then_some(root)
    }

    /// Returns the path of `place` below `.Trash/`.
    fn path_in_trash<'p>(&self, place: &'p Place) -> Option<&'p str> {
        let path = place.key.strip_prefix(TRASH)?.strip_prefix('/')?;
        self.bucket_with_trash(place).map(|_| path)
    }

    /// Returns the object id of `.Trash` in the bucket of `place`.
    pub(super) fn find_trash(&self, rows: &impl Rows, place: &Place) -> Result<Option<u64>> {
        match self.bucket_with_trash(place) {
            Some(root) => namespace::subdirectory_id(rows, &root, TRASH.as_bytes()),
            None => Ok(None),
        }
    }

    /// Returns whether the entry `name` of `.Trash` is the caller's.
    pub(super) fn owns_trash(&self, name: &[u8], row: Option<&InodeRow>) -> bool {
        let caller = &self.identity;
        (!caller.is_anonymous && name == caller.user.as_bytes())
            || row.is_some_and(|row| row.is_owned_by(caller))
    }

    /// Returns whether the request reaches into another user's trash.
    pub(super) fn enters_foreign_trash(&self, right: Right, place: &Place) -> bool {
        if right == Right::Move && place.key.trim_end_matches('/') == TRASH {
            return self.bucket_with_trash(place).is_some();
        }
        let Some(path) = self.path_in_trash(place) else {
            return false;
        };
        let user = match path.split_once('/') {
            Some((user, _)) => user,
            // The entries of `.Trash` itself are no secret.
            None if path.is_empty() || matches!(right, Right::Stat | Right::List) => return false,
            None => path,
        };
        let row = place.above.iter().chain(&place.target).nth(USER_LEVEL);
        !self.owns_trash(user.as_bytes(), row)
    }

    /// Returns the user and the checkpoint, if `place` is a user's whole trash or one checkpoint of it.
    fn trash_level<'p>(&self, place: &'p Place) -> Option<(&'p str, Option<&'p str>)> {
        let mut names = self.path_in_trash(place)?.split_terminator('/');
        let level = (names.next()?, names.next());
        names.next().is_none().then_some(level)
    }

    /// Returns the name of a `Deny` that may hold for keys in `place`, if that is a trash or a checkpoint.
    fn denial_in_checkpoint<'p>(&self, place: &'p Place) -> Option<&'p str> {
        self.trash_level(place).filter(|_| place.is_directory())?;
        let question = self.question("getobject", "");
        policy::denial_below(place.rules.policy.as_ref()?, &question)
    }

    /// Under a `Deny`, a checkpoint may only get another name in the same trash: anywhere else,
    /// its keys would lose their former names.
    pub(super) fn check_checkpoint_move(&self, from: &Place, to: &Place) -> Result<()> {
        if let Some(name) = self.denial_in_checkpoint(from) {
            let level = self.trash_level(to);
            if !matches!((self.trash_level(from), level), (Some((old, Some(_))), Some((new, Some(_)))) if old == new)
            {
                return Err(OmError::refused(
                    Status::PermissionDenied,
                    format!(
                        "User {} doesn't have permission to move {} (statement {name} of the bucket policy may protect keys in it): move its entries one by one",
                        self.identity.user,
                        from.label.as_ref().unwrap_or(&from.key)
                    ),
                ));
            }
        }
        Ok(())
    }

    /// Returns the keys that `place` may have had before it moved to the trash.
    pub(super) fn former_keys(&self, right: Right, place: &Place) -> Vec<String> {
        // The trash creates and removes its own directories, also for keys that cannot be put.
        if right == Right::Create || (right == Right::Delete && place.is_directory()) {
            return Vec::new();
        }
        let key = self
            .path_in_trash(place)
            .and_then(|path| path.splitn(3, '/').nth(2));
        key.filter(|key| !key.is_empty())
            .map_or_else(Vec::new, spellings)
    }
}
