//! Gives the grants of S3 Amazon's meaning, where that differs from native entries.

use ozone_model::NativeAcl;
use ozone_model::native_acl::{DELETE, LIST, READ, READ_ACL, WRITE_ACL, s3};
use ozone_proto::namespace::InodeRow;

use super::place::{Depth, Place};
use super::rights::Right;
use super::{policy, rules};
use crate::state::principal::Principal;

/// Returns the native right and the S3 permission for a right that the owner of a key controls.
fn key_grant(right: Right) -> Option<(u32, u32)> {
    match right {
        Right::Read => Some((READ, s3::READ)),
        Right::ReadAcl => Some((READ_ACL, s3::READ_ACP)),
        Right::WriteAcl => Some((WRITE_ACL, s3::WRITE_ACP)),
        _ => None,
    }
}

impl Principal {
    /// Returns the caller's rights from the entries that S3 has made.
    fn granted_by_s3(&self, row: &InodeRow) -> u32 {
        let entries = row.acls.iter().filter(|it| it.s3_grants != 0);
        entries.fold(0, |all, it| {
            all | self.identity.granted_by(std::slice::from_ref(it))
        })
    }

    /// Returns whether the caller needs no right on the bucket of the key: it has a grant, or the policy has let it write
    /// the key. In a snapshot, a grant could not be revoked.
    pub(super) fn passes_bucket(&self, right: Right, place: &Place) -> bool {
        let Some((wanted, _)) = key_grant(right) else {
            return false;
        };
        let is_writer = |key: &InodeRow| {
            let resource = format!("/{}", place.key);
            let question = self.question("putobject", &resource);
            let stored = place.rules.policy.as_ref();
            right != Right::WriteAcl
                && place.controls.writers_control_keys()
                && key.is_owned_by(&self.identity)
                && stored.is_some_and(|it| policy::allows_some_request(it, &question))
        };
        place.depth == Depth::Key
            && !place.is_in_snapshot
            && place
                .target
                .as_ref()
                .is_some_and(|key| self.granted_by_s3(key) & wanted != 0 || is_writer(key))
    }

    /// Returns whether the caller, which owns the bucket, lacks the right because another user controls the key.
    pub(super) fn is_excluded_by_writer(&self, right: Right, place: &Place) -> bool {
        let (Some((wanted, permission)), Some(key)) = (key_grant(right), &place.target) else {
            return false;
        };
        // Tags and locks remain visible to the bucket's owner.
        let action = self.s3_action.as_deref();
        if !place.controls.writers_control_keys()
            || place.depth != Depth::Key
            || place.is_directory()
            || action.is_some_and(|it| it != "getobjectattributes")
        {
            return false;
        }
        let caller = &self.identity;
        let by_prefix = caller.granted_by(rules::prefix_acl(&place.rules, &place.key)) & !WRITE_ACL;
        let mut own = key
            .acls
            .iter()
            .filter(|it| it.is_nominal() && it.name == caller.user);
        (key.rights_of(caller) | by_prefix) & wanted == 0
            && !own.any(|it| it.s3_grants & (permission | s3::FULL_CONTROL) != 0)
    }

    /// Returns the rights on the target that a grant gives only for its content: WRITE on a bucket allows neither
    /// DeleteBucket nor HeadBucket.
    pub(super) fn rights_only_inside(&self, place: &Place) -> u32 {
        let Some(bucket) = place
            .target
            .as_ref()
            .filter(|_| place.depth == Depth::Bucket)
        else {
            return 0;
        };
        if self.granted_by_s3(bucket) & DELETE == 0 {
            return 0;
        }
        let native: Vec<_> = bucket
            .acls
            .iter()
            .filter(|it| it.s3_grants == 0)
            .cloned()
            .collect();
        let is_head = self.s3_action.as_deref() == Some("listbucket");
        let withheld = match is_head && bucket.rights_of(&self.identity) & LIST == 0 {
            true => DELETE | READ,
            false => DELETE,
        };
        withheld & !self.identity.granted_by(&native)
    }
}
