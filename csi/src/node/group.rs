//! `fsGroup`: gives the files of a volume to the group of a pod, like the kubelet's policy `OnRootMismatch`.
//!
//! The requests name inodes by id, so no symbolic link of a pod can lead them elsewhere. The root changes last, so the
//! next call repeats an interrupted walk.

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
    let mark = XAttr {
        name: MARK.into(),
        value: format!("{}:{gid}", dir.bucket_id).into(),
    };
    let request = change(&root, gid);
    if request.is_none()
        && root
            .row
            .as_ref()
            .is_some_and(|row| row.xattrs.contains(&mark))
    {
        return Ok(());
    }
    let _turn = calls.begin(id)?;
    walk(namespace, dir, gid).await?;
    let mut request = request.unwrap_or_default();
    request.r#ref = root.r#ref;
    request.set_xattrs.push(mark);
    namespace.set_attr(request).await?;
    Ok(())
}

/// Goes depth first, and so holds one page of directories for each level.
async fn walk(namespace: &Namespace, root: DirRef, gid: u32) -> Result<()> {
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
            if let Some(request) = change(entry, gid) {
                changes.push(namespace.set_attr(request));
            }
        }
        for outcome in join_all(changes).await {
            unless_gone(outcome)?;
        }
    }
    Ok(())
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
