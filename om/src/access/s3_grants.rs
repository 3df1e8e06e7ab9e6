//! Gives the grants of S3 Amazon's meaning, where that differs from native entries.

use ozone_model::NativeAcl;
use ozone_model::native_acl::{DELETE, LIST, READ, READ_ACL, WRITE_ACL};
use ozone_proto::namespace::InodeRow;

use super::place::{Depth, Place};
use super::policy;
use super::rights::Right;
use crate::state::principal::Principal;
use crate::store::layout_version::Feature;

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
        let wanted = match right {
            Right::Read => READ,
            Right::ReadAcl => READ_ACL,
            Right::WriteAcl => WRITE_ACL,
            _ => return false,
        };
        let is_writer = |key: &InodeRow| {
            let resource = format!("/{}", place.key);
            let question = self.question("putobject", &resource);
            let stored = place.rules.policy.as_ref();
            // Otherwise a write-only policy stays write-only, as in release 0.3.
            let has_opted_in =
                place.controls.names_object_writer() || key.acls.iter().any(|it| it.s3_grants != 0);
            right != Right::WriteAcl
                && has_opted_in
                && key.is_owned_by(&self.identity)
                && stored.is_some_and(|it| policy::allows_some_request(it, &question))
        };
        self.layout.has(Feature::S3Access)
            && place.depth == Depth::Key
            && !place.is_in_snapshot
            && place
                .target
                .as_ref()
                .is_some_and(|key| self.granted_by_s3(key) & wanted != 0 || is_writer(key))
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
