//! Set-user-id, set-group-id and capabilities, which a write clears.

use crate::cache::inode::Inode;
use crate::wire::{InodeKind, InodeRow, SetAttrRequest};

const SUID: u32 = 0o4000;
pub(crate) const SGID: u32 = 0o2000;
const GROUP_EXEC: u32 = 0o0010;
/// The extended attribute that gives an executable its capabilities.
pub(crate) const CAPABILITY: &[u8] = b"security.capability";

/// Whether a write by a user other than root may clear privileges of the file.
pub(crate) fn has_privileges(inode: &Inode) -> bool {
    inode.with_row(|row| drop_privileges(&mut SetAttrRequest::default(), row, true))
}

pub(crate) fn has_capabilities(inode: &Inode) -> bool {
    inode.with_row(|row| row.xattrs.iter().any(|x| x.name == CAPABILITY))
}

/// Extends `request` to clear the file's privileges, and returns whether it has any. Set-group-id without group
/// execution is cleared only by an `outsider` to the file's group.
pub(crate) fn drop_privileges(
    request: &mut SetAttrRequest,
    row: &InodeRow,
    outsider: bool,
) -> bool {
    if row.kind() == InodeKind::Directory {
        return false;
    }
    let mut mode = row.mode & !SUID;
    if mode & GROUP_EXEC != 0 || outsider {
        mode &= !SGID;
    }
    if mode != row.mode {
        request.mode = Some(mode);
    }
    let capable = row.xattrs.iter().find(|x| x.name == CAPABILITY);
    request
        .remove_xattrs
        .extend(capable.map(|x| x.name.clone()));
    mode != row.mode || capable.is_some()
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::wire::XAttr;

    fn dropped(kind: InodeKind, mode: u32) -> Option<u32> {
        let mut request = SetAttrRequest::default();
        let row = InodeRow {
            kind: kind.into(),
            mode,
            ..Default::default()
        };
        drop_privileges(&mut request, &row, false);
        request.mode
    }

    #[test]
    fn privileges_are_cleared_as_on_ext4() {
        assert_eq!(dropped(InodeKind::File, 0o6755), Some(0o755));
        assert_eq!(dropped(InodeKind::File, 0o4644), Some(0o644));
        // Without group execution sgid meant mandatory locking, and stays.
        assert_eq!(dropped(InodeKind::File, 0o2644), None);
        assert_eq!(dropped(InodeKind::File, 0o755), None);
        assert_eq!(dropped(InodeKind::Fifo, 0o6755), Some(0o755));
        assert_eq!(dropped(InodeKind::Directory, 0o6755), None);
    }

    #[test]
    fn capabilities_are_cleared_with_privileges() {
        let capability = XAttr {
            name: Bytes::from_static(CAPABILITY),
            value: Bytes::from_static(b"x"),
        };
        let row = InodeRow {
            kind: InodeKind::File.into(),
            xattrs: vec![capability],
            ..Default::default()
        };
        let mut request = SetAttrRequest::default();
        assert!(drop_privileges(&mut request, &row, false));
        assert_eq!(request.remove_xattrs, [CAPABILITY]);
        assert_eq!(request.mode, None);
    }
}
