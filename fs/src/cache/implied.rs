//! The permissions that the kernel sees on a directory that follows its parent (docs/guide/permissions.md).
//!
//! They only reflect the rule, from cached rows. The OM confirms each call that depends on them.

use ozone_client::model::NativeAcl;
use ozone_client::native_acl::{AclEdit, EVERY};

use crate::cache::inode::Inode;
use crate::cache::inode::table::InodeTable;
use crate::wire::{AclEntry, AclType, InodeRow};

const STICKY: u32 = 0o1000;

/// Returns the row of such a directory with the rights of its parents added, or `None` for another inode.
pub(crate) fn reflected(inodes: &InodeTable, inode: &Inode) -> Option<InodeRow> {
    let mut shown = inode.with_row(|row| row.follows_parent.then(|| row.clone()))?;
    for parent in inodes.ancestors(inode.parent().parent_id) {
        let follows = parent.with_row(|row| {
            add_rights(&mut shown, row);
            row.follows_parent
        });
        if !follows {
            return Some(shown);
        }
    }
    None
}

fn add_rights(shown: &mut InodeRow, parent: &InodeRow) {
    let owner = AclEntry {
        id: Some(parent.uid),
        ..AclEntry::new(AclType::User, "", EVERY)
    };
    let owner = (parent.uid != shown.uid && parent.uid != 0).then_some(owner);
    // The first entry is the owner's, without its uid.
    let others = parent.native_acl().into_iter().skip(1);
    for entry in others.filter(|it| !it.is_default).chain(owner) {
        shown.edit_native_acl(AclEdit::Add(&entry));
    }
    shown.mode = (shown.mode & !STICKY) | (parent.mode & STICKY);
}
