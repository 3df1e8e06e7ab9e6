//! Copies a file of a snapshot to its old place. As with `cp -a`, it keeps the attributes that the visitor may set.

use ozone_client::namespace::location_of;
use ozone_client::objects::{AclTarget, KeyName, NewKey};
use ozone_client::ofs::OfsPath;
use ozone_client::{Client, ClientError, Ofs};
use ozone_model::native_acl::AclEdit;
use ozone_proto::namespace::{InodeKind, InodeRow, SetAttrRequest};
use ozone_proto::om::ozone_obj::ObjectType;
use tokio_util::io::StreamReader;

use crate::api::Result;
use crate::api::browse::{in_snapshot, is_denial};
use crate::api::files::{check_absent, content, open};

/// The content appears as a whole.
pub(crate) async fn file(
    client: &Client,
    name: KeyName<'_>,
    snapshot: &str,
    replace: bool,
) -> Result<()> {
    let objects = client.objects();
    let (reader, old) = open(objects, name, snapshot).await?;
    if !replace {
        check_absent(objects, name).await?;
    }
    for (slash, _) in name.key.match_indices('/') {
        directory(
            client,
            KeyName {
                key: &name.key[..=slash],
                ..name
            },
            snapshot,
        )
        .await?;
    }
    // Private until it has its owner and its ACLs.
    let new = NewKey {
        mode: Some(0o600),
        if_absent: !replace,
        ..NewKey::default()
    };
    let size = reader.size();
    objects
        .put_copy(name, StreamReader::new(content(reader, 0, size)), new, &old)
        .await?;
    let old = old.inode.and_then(|inode| inode.row).unwrap_or_default();
    attributes(client, name, (snapshot, &old)).await
}

/// Restores a directory that is gone, without its entries. Its rights may be all that protects the file.
async fn directory(client: &Client, name: KeyName<'_>, snapshot: &str) -> Result<()> {
    let objects = client.objects();
    if !objects
        .head_object(name)
        .await
        .is_err_and(|error| error.is_not_found())
    {
        return Ok(());
    }
    let old = match objects
        .head_object(KeyName {
            key: &in_snapshot(snapshot, name.key),
            ..name
        })
        .await
    {
        // An object store has no directories.
        Err(error) if error.is_not_found() => None,
        found => found?.inode.and_then(|inode| inode.row),
    };
    let Some(old) = old.filter(|row| row.kind() == InodeKind::Directory) else {
        return Ok(());
    };
    Ofs::new(client.clone(), true)
        .mkdirs(&OfsPath::in_bucket(name.volume, name.bucket, name.key)?)
        .await?;
    attributes(client, name, (snapshot, &old)).await
}

/// A file loses set-uid and set-gid, because its owner may differ.
async fn attributes(
    client: &Client,
    name: KeyName<'_>,
    (snapshot, old): (&str, &InodeRow),
) -> Result<()> {
    let objects = client.objects();
    let inode = objects.head_object(name).await?.inode;
    // The keys of an object store have no location, and only an ACL.
    let location = inode.as_ref().and_then(|inode| location_of(inode).ok());
    let set = async |change: &(dyn Fn(&mut SetAttrRequest) + Sync)| {
        let Some(location) = location else {
            return Ok(());
        };
        let mut request = SetAttrRequest {
            r#ref: Some(location.clone()),
            ..SetAttrRequest::default()
        };
        change(&mut request);
        unless_denied(client.namespace().set_attr(request).await)
    };
    set(&|it| it.gid = Some(old.gid)).await?;
    set(&|it| (it.uid, it.owner_name) = (Some(old.uid), old.owner.clone())).await?;
    for xattr in &old.xattrs {
        set(&|it| it.set_xattrs.push(xattr.clone())).await?;
    }
    if !old.acls.is_empty() || location.is_none() {
        let (key, kind) = (in_snapshot(snapshot, name.key), ObjectType::Key);
        let copied = async {
            let (entries, _) = objects
                .acl(AclTarget {
                    kind,
                    name: KeyName { key: &key, ..name },
                })
                .await?;
            objects
                .edit_acl(AclTarget { kind, name }, AclEdit::Set(&entries))
                .await
        };
        unless_denied(copied.await)?;
    }
    let kept_bits = if old.kind() == InodeKind::Directory {
        0o3777
    } else {
        0o777
    };
    set(&|it| (it.mode, it.mtime_ns) = (Some(old.mode & kept_bits), Some(old.mtime_ns))).await
}

fn unless_denied<T>(outcome: std::result::Result<T, ClientError>) -> Result<()> {
    match outcome {
        Err(error) if !is_denial(&error) => Err(error.into()),
        _ => Ok(()),
    }
}
