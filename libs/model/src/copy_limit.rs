//! Keeps the copy of a key from admitting more users than its source, as `cp` does.

use ozone_proto::namespace::{InodeRow, SourceMode};

use crate::acl::{self, Class, PosixAcl};
use crate::native_acl::CopiedBits;

/// The permissions of a file, as the upper limit for those of its copies.
pub trait CopyLimit: Sized {
    /// Returns the limit for the copies of `source`.
    fn of(source: &InodeRow) -> Self;

    /// Returns the limit for a file with parts of both sources.
    #[must_use]
    fn and(self, other: Self) -> Self;

    /// Takes the permissions that the source lacks from `copy`, which a user with the primary group `own_gid` has made.
    fn narrow(self, copy: &mut InodeRow, own_gid: u32);
}

impl CopyLimit for SourceMode {
    fn of(source: &InodeRow) -> Self {
        // With an ACL, the mode shows the mask, and the owning group may have less.
        let listed = source.acl(acl::ACCESS);
        let listed = listed.and_then(|it| it.class_bits().get(&Class::OwningGroup).copied());
        Self {
            mode: source.mode & 0o077,
            gid: source.gid,
            group_bits: listed.unwrap_or(source.mode >> 3 & 7),
        }
    }

    fn and(self, other: Self) -> Self {
        Self {
            mode: self.mode & other.mode,
            gid: self.gid,
            group_bits: self.group_bits & bits_of_group(other, self.gid),
        }
    }

    fn narrow(self, copy: &mut InodeRow, own_gid: u32) {
        // The ACL or the group that a directory passes on is a decision to share. The caller's primary group is not.
        let has_acl = !copy.acls.is_empty() || copy.acl(acl::ACCESS).is_some();
        let group = match has_acl || ![self.gid, own_gid].contains(&copy.gid) {
            true => self.mode >> 3 & 7,
            false => bits_of_group(self, copy.gid),
        };
        let mode = copy.mode & (0o7700 | group << 3 | self.mode & 7);
        if mode != copy.mode {
            copy.chmod(mode, CopiedBits::Revoked);
        }
    }
}

/// Returns the bits that every member of the group `gid` has on the source.
fn bits_of_group(source: SourceMode, gid: u32) -> u32 {
    match gid == source.gid {
        true => source.group_bits & 7,
        false => source.mode & 7,
    }
}

#[cfg(test)]
mod tests {
    use ozone_proto::namespace::AclEntry;

    use super::*;
    use crate::native_acl::{AclEdit, NativeAcl};

    const OWN_GID: u32 = 1;

    fn file(mode: u32, gid: u32) -> InodeRow {
        InodeRow {
            mode,
            gid,
            ..Default::default()
        }
    }

    fn shared_with_bob() -> InodeRow {
        let (mut row, mut entry) = (file(0o600, 1), "user:bob:r".parse::<AclEntry>().unwrap());
        entry.id = Some(7);
        row.edit_native_acl(AclEdit::Add(&entry));
        row
    }

    fn narrowed(mut copy: InodeRow, source: &InodeRow) -> InodeRow {
        SourceMode::of(source).narrow(&mut copy, OWN_GID);
        copy
    }

    #[test]
    fn a_copy_admits_no_user_that_its_source_excludes() {
        for (source, copy, mode) in [
            (file(0o600, 1), file(0o644, 1), 0o600),
            (file(0o666, 1), file(0o640, 1), 0o640),
            (file(0o440, 1), file(0o664, 1), 0o640),
            (file(0o640, 2), file(0o640, 1), 0o600),
            (file(0o644, 2), file(0o640, 1), 0o640),
            (file(0o640, 1), file(0o660, 3), 0o640),
            (shared_with_bob(), file(0o640, 1), 0o600),
        ] {
            assert_eq!(narrowed(copy, &source).mode, mode, "{source:?}");
        }
    }

    #[test]
    fn the_copy_of_a_private_file_loses_inherited_entries() {
        let shared = shared_with_bob();
        assert_eq!(narrowed(shared.clone(), &shared), shared);
        let private = narrowed(shared, &file(0o600, 1));
        assert_eq!((private.mode, private.acls), (0o600, Vec::new()));
    }

    #[test]
    fn parts_of_the_files_of_two_groups_are_closed_to_both() {
        let [ours, theirs] = [1, 2].map(|gid| SourceMode::of(&file(0o640, gid)));
        let mut copy = file(0o640, 1);
        ours.and(theirs).narrow(&mut copy, OWN_GID);
        assert_eq!(copy.mode, 0o600);
    }
}
