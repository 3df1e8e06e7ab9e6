//! The deletion of a volume, by requests to the OM that name its bucket. No mount takes part in it.

use ozone_client::namespace::location_of;
use ozone_client::objects::{Page, UploadsPage};
use ozone_client::proto::{Inode, InodeKind, RenameRequest, UnlinkRequest};
use ozone_client::{Client, Objects};
use uuid::Uuid;

use super::clones::TEMPORARY_PREFIX;
use super::volumes;
use crate::error::{Result, if_present};
use crate::ids::VolumeId;

const PAGE: u32 = 1000;

/// A bucket with snapshots keeps all its content. The tags go only with the bucket, so a repeated call continues.
pub(super) async fn delete(client: &Client, id: &VolumeId) -> Result<()> {
    let objects = client.objects();
    if volumes::find(objects, id).await?.is_none() {
        return Ok(());
    }
    volumes::check_own(objects, id, "delete").await?;
    remove_temporary_snapshots(objects, id).await?;
    objects.check_no_snapshots(id.name()).await?;
    abort_uploads(objects, id).await?;
    let root = objects.bucket_dir(&id.volume, &id.bucket).await?;
    let mut after = Vec::new();
    // A listing of keys would omit symbolic links, and names that are not UTF-8.
    loop {
        let (entries, more) = client.namespace().read_dir(root, &after, PAGE).await?;
        for entry in &entries {
            after = location_of(entry)?.name.to_vec();
            remove(client, id, entry).await?;
        }
        if !more {
            break;
        }
    }
    if_present(objects.delete_bucket(&id.volume, &id.bucket).await)?;
    Ok(())
}

/// The OM refuses this for the snapshot of a running clone.
async fn remove_temporary_snapshots(objects: &Objects, id: &VolumeId) -> Result<()> {
    let page = Page {
        prefix: TEMPORARY_PREFIX.to_owned(),
        ..Page::default()
    };
    for snapshot in objects.list_snapshots(id.name(), &page).await? {
        if_present(objects.delete_snapshot(id.name(), snapshot.name()).await)?;
    }
    Ok(())
}

async fn abort_uploads(objects: &Objects, id: &VolumeId) -> Result<()> {
    loop {
        let page = UploadsPage {
            limit: PAGE,
            ..UploadsPage::default()
        };
        let listed = objects.list_multipart(&id.volume, &id.bucket, page).await?;
        for upload in &listed.uploads_list {
            let key = id.key(&upload.key_name);
            objects.abort_multipart(key, &upload.upload_id).await?;
        }
        if !listed.is_truncated() {
            return Ok(());
        }
    }
}

/// Removes an entry of the root. The OM purges a tree in the background.
async fn remove(client: &Client, id: &VolumeId, entry: &Inode) -> Result<()> {
    let location = location_of(entry)?;
    let (dir, name) = (location.dir, location.name.clone());
    if entry
        .row
        .as_ref()
        .is_none_or(|row| row.kind() != InodeKind::Directory)
    {
        let request = UnlinkRequest {
            dir,
            name,
            ..UnlinkRequest::default()
        };
        if_present(client.namespace().unlink(request).await)?;
        return Ok(());
    }
    // Only a key names a tree, and not every name is a key. A pod could occupy a predictable one.
    let key = format!("csi-deleted-{}", Uuid::new_v4());
    let request = RenameRequest {
        from_dir: dir,
        from_name: name,
        to_dir: dir,
        to_name: key.clone().into(),
        ..RenameRequest::default()
    };
    client.namespace().rename(request).await?;
    Ok(client.objects().delete_tree(id.key(&key)).await?)
}
