//! `fsGroup`: gives the files of a volume to the group of a pod, like the kubelet's policy `OnRootMismatch`.
//!
//! The requests name inodes by id, so no symbolic link of a pod can lead them elsewhere. The root changes last, so the
//! next call repeats an interrupted walk. It also repeats one whose ACLs the OMs could not change before their finalization.

use futures::future::join_all;
use ozone_client::acl::{ACCESS, PosixAcl, Tag};
use ozone_client::namespace::{ROOT, dir_of, location_of};
use ozone_client::proto::{DirRef, Inode, InodeKind, SetAttrRequest, XAttr};
use ozone_client::wire::om::Status;
use ozone_client::{ClientError, Namespace};

use crate::calls::Calls;
use crate::capability::APPLY_GROUP;
use crate::error::{CsiError, Result, if_present};
use crate::ids::VolumeId;

/// Holds the ids of the bucket and the group of the last walk. A clone has today's root of its source above older files,
/// so the group of its root says nothing about them.
const MARK: &[u8] = b"trusted.csi.group";
/// The entries of one listing, and so the concurrency of their changes.
const PAGE: u32 = 64;
const SET_UID: u32 = 0o4000;
const SET_GID: u32 = 0o2000;

pub(super) async fn apply(
    namespace: &Namespace,
    calls: &Calls,
    id: &VolumeId,
    gid: u32,
) -> Result<()> {
    let volume = namespace.lookup(ROOT, id.volume.as_bytes()).await?;
    let root = namespace
        .lookup_bucket(dir_of(&volume)?, id.bucket.as_bytes())
        .await?;
    let dir = dir_of(&root)?;
    if dir.is_object_store() {
        return Err(CsiError::Invalid(format!(
            "{id} is an object store: remove the attribute {APPLY_GROUP}, and set the group with chgrp"
        )));
    }
    let mut mark = XAttr {
        name: MARK.into(),
        value: format!("{}:{gid}", dir.bucket_id).into(),
    };
    if is_applied(&root, gid, &mark) {
        return Ok(());
    }
    let _turn = calls.begin(id)?;
    let is_complete = walk(namespace, dir, gid).await?;
    if !(give(namespace, &root, gid).await? && is_complete) {
        tracing::warn!(%id, gid, "some ACLs keep the group out: finalize the upgrade, and start the pod again");
        mark.value.clear();
    }
    let request = SetAttrRequest {
        r#ref: root.r#ref,
        set_xattrs: vec![mark],
        ..SetAttrRequest::default()
    };
    namespace.set_attr(request).await?;
    Ok(())
}

/// Whether `root` has the mark, the group and the mode of a walk. Its ACL does not count, because release 0.5.0 has left that as it was.
fn is_applied(root: &Inode, gid: u32, mark: &XAttr) -> bool {
    let row = root.row.as_ref();
    row.is_some_and(|row| row.gid == gid && row.xattrs.contains(mark))
        && change(root, gid).is_none_or(|it| it.mode.is_none())
}

/// Gives an inode to the group. Returns false if its ACL must wait for the finalization.
async fn give(namespace: &Namespace, inode: &Inode, gid: u32) -> Result<bool, ClientError> {
    let Some(mut request) = change(inode, gid) else {
        return Ok(true);
    };
    let bits = request.group_bits;
    let changed = match namespace.set_attr(request.clone()).await {
        Err(error)
            if error.om_status() == Some(Status::NotSupportedOperation)
                && !unmasks(inode, bits) =>
        {
            request.group_bits = 0;
            namespace.set_attr(request).await?
        }
        outcome => outcome?,
    };
    Ok(bits == 0 || change(&changed, gid).is_none())
}

/// Whether a named user or group would gain a right if the mask of the ACL got `bits`.
fn unmasks(inode: &Inode, bits: u32) -> bool {
    let acl = inode.row.as_ref().and_then(|row| row.acl(ACCESS));
    acl.is_some_and(|acl| {
        let added = bits & !(acl.mode() >> 3);
        acl.entries()
            .any(|(tag, own)| matches!(tag, Tag::User(_) | Tag::Group(_)) && own & added != 0)
    })
}

/// Goes depth first, and so holds one page of directories for each level. Returns false if [`give`] ever does.
async fn walk(namespace: &Namespace, root: DirRef, gid: u32) -> Result<bool> {
    let mut is_complete = true;
    let mut pending = vec![(root, Vec::new())];
    while let Some((dir, after)) = pending.pop() {
        let page = unless_gone(namespace.read_dir(dir, &after, PAGE).await)?;
        let (entries, more) = page.unwrap_or_default();
        if more && let Some(last) = entries.last() {
            pending.push((dir, location_of(last)?.name.to_vec()));
        }
        let mut changes = Vec::new();
        for entry in &entries {
            if entry
                .row
                .as_ref()
                .is_some_and(|row| row.kind() == InodeKind::Directory)
            {
                pending.push((dir_of(entry)?, Vec::new()));
            }
            changes.push(give(namespace, entry, gid));
        }
        for outcome in join_all(changes).await {
            is_complete &= unless_gone(outcome)? != Some(false);
        }
    }
    Ok(is_complete)
}

/// Other pods may remove files during the walk.
fn unless_gone<T>(outcome: Result<T, ClientError>) -> Result<Option<T>> {
    match outcome {
        Err(error) if error.om_status() == Some(Status::Stale) => Ok(None),
        outcome => if_present(outcome),
    }
}

/// Returns the request that lets the group read and write `inode`, if it needs one.
fn change(inode: &Inode, gid: u32) -> Option<SetAttrRequest> {
    let row = inode.row.as_ref()?;
    let (kept, bits) = match row.kind() {
        InodeKind::Directory => (row.mode | SET_GID, 7),
        // As with chown and write, the new writers get no privileged program.
        InodeKind::File => (row.mode & !(SET_UID | SET_GID), 6),
        InodeKind::Fifo | InodeKind::Socket => (row.mode, 6),
        InodeKind::Symlink => (row.mode, 0),
        _ => return None,
    };
    let mode = Some(kept | bits << 6 | bits << 3).filter(|mode| *mode != row.mode);
    // With an ACL, the mode changes only the mask.
    let has_bits = |(tag, own): (Tag, u32)| tag == Tag::OwningGroup && own & bits == bits;
    let acl = row.acl(ACCESS);
    let lacks_bits = acl.as_ref().is_some_and(|it| !it.entries().any(has_bits));
    (mode.is_some() || lacks_bits || row.gid != gid).then(|| SetAttrRequest {
        r#ref: inode.r#ref.clone(),
        mode,
        gid: Some(gid),
        group_bits: if acl.is_some() { bits } else { 0 },
        ..SetAttrRequest::default()
    })
}

#[cfg(test)]
mod tests {
    use ozone_client::acl::Acl;
    use ozone_client::proto::InodeRow;

    use super::*;

    /// Returns a directory of the group 5, whose ACL gives that group nothing.
    fn directory(named_user: u32, mask: u32) -> Inode {
        let mut row = InodeRow {
            kind: InodeKind::Directory.into(),
            mode: SET_GID,
            gid: 5,
            xattrs: vec![XAttr::default()],
            ..InodeRow::default()
        };
        let entries = [
            (Tag::Owner, 7),
            (Tag::User(9), named_user),
            (Tag::OwningGroup, 0),
            (Tag::Mask, mask),
            (Tag::Other, 0),
        ];
        row.set_access_acl(&Acl::from_entries(&entries.into()).unwrap());
        Inode {
            row: Some(row),
            ..Inode::default()
        }
    }

    #[test]
    fn a_root_with_an_acl_that_the_previous_release_has_marked_needs_no_walk() {
        let is_done = |mask, gid| is_applied(&directory(7, mask), gid, &XAttr::default());
        assert!(is_done(7, 5) && !is_done(5, 5) && !is_done(7, 6));
    }

    #[test]
    fn the_mode_alone_must_not_give_a_named_user_a_masked_right() {
        assert!(unmasks(&directory(7, 5), 7));
        assert!(!unmasks(&directory(5, 5), 7) && !unmasks(&directory(7, 7), 7));
    }
}
