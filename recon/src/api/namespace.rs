//! Summaries, usage, quotas and sizes of paths, and the lists of volumes and buckets, as in Apache Ozone's Recon.

use ozone_common::size_bins::end_of;
use ozone_proto::namespace::{BucketRow, InodeRow, Quota, VolumeRow};
use ozone_proto::om::BucketLayoutProto;
use serde_json::{Value, json};

use super::{ApiError, Call, Result};
use crate::mirror::{self, Child, Node, View};

/// Answers for the parameter `path`. `describe` returns the fields besides `path`, and may replace `status`.
async fn of_path(
    call: &Call,
    describe: impl FnOnce(&View<'_>, &Node) -> mirror::Result<Value> + Send + 'static,
) -> Result<Value> {
    let path = call.text("path").to_owned();
    if path.is_empty() {
        return Err(ApiError::invalid(
            "the parameter path is missing: use /, /VOLUME, /VOLUME/BUCKET or a path below",
        ));
    }
    call.read(move |view| {
        let mut reply = json!({ "status": "OK", "path": path });
        match view
            .resolve(&path)?
            .map(|node| describe(view, &node))
            .transpose()?
        {
            Some(Value::Object(fields)) => fields
                .into_iter()
                .for_each(|(name, value)| reply[name] = value),
            _ => reply["status"] = "PATH_NOT_FOUND".into(),
        }
        Ok(reply)
    })
    .await
}

fn inode_info(name: &str, inode: Option<&InodeRow>) -> Value {
    let inode = inode.cloned().unwrap_or_default();
    let acls: Vec<_> = inode.native_acl().iter().map(ToString::to_string).collect();
    json!({
        "name": name,
        "creationTime": inode.btime_ns / 1_000_000,
        "modificationTime": inode.mtime_ns / 1_000_000,
        "owner": inode.owner,
        "acls": acls,
    })
}

fn with(mut info: Value, more: Value) -> Value {
    more.as_object()
        .into_iter()
        .flatten()
        .for_each(|(name, value)| info[name] = value.clone());
    info
}

fn volume_info(volume: &VolumeRow) -> Value {
    let (space, names) = Quota::from_signed(volume.quota_bytes, volume.quota_namespace).to_signed();
    let own = json!({
        "volume": volume.name,
        "owner": volume.owner,
        "admin": volume.admin,
        "quotaInBytes": space,
        "quotaInNamespace": names,
        "usedNamespace": volume.used_namespace,
    });
    with(inode_info(&volume.name, volume.inode.as_ref()), own)
}

fn bucket_info(bucket: &BucketRow) -> Value {
    let ((space, names), link) = (bucket.quota().to_signed(), |name: &String| {
        Some(name.clone()).filter(|name| !name.is_empty())
    });
    let own = json!({
        "volumeName": bucket.volume,
        "bucketName": bucket.name,
        "owner": bucket.owner,
        "versioning": false,
        "storageType": "DISK",
        "bucketLayout": BucketLayoutProto::try_from(bucket.layout.cast_signed()).ok().map(|layout| layout.as_str_name()),
        "quotaInBytes": space,
        "quotaInNamespace": names,
        "usedBytes": bucket.used_bytes,
        "usedNamespace": bucket.used_namespace,
        "sourceVolume": link(&bucket.source_volume),
        "sourceBucket": link(&bucket.source_bucket),
    });
    with(inode_info(&bucket.name, bucket.inode.as_ref()), own)
}

/// As in Apache Ozone, a count that does not apply to the type is -1.
pub(super) async fn summary(call: Call) -> Result<Value> {
    let name = call
        .text("path")
        .trim_end_matches('/')
        .rsplit('/')
        .next()
        .unwrap_or_default()
        .to_owned();
    of_path(&call, move |view, node| {
        let (usage, buckets) = (view.usage(node)?, || view.buckets(node).map(|all| all.len() as i64));
        let (kind, volumes, buckets, info) = match node {
            Node::Root => ("ROOT", view.volumes()?.len() as i64, buckets()?, json!({})),
            Node::Volume(volume) => ("VOLUME", -1, buckets()?, volume_info(volume)),
            Node::Bucket(bucket) => ("BUCKET", -1, -1, bucket_info(bucket)),
            Node::Directory(_, row) => ("DIRECTORY", -1, -1, inode_info(&name, Some(row))),
            Node::Prefix(..) => ("DIRECTORY", -1, -1, json!({ "name": name })),
            Node::Key(row) => ("KEY", -1, -1, with(inode_info(&name, Some(row)), json!({ "dataSize": row.size }))),
        };
        let (directories, keys) = if kind == "KEY" { (-1, 0) } else { (usage.directories, usage.names - usage.directories) };
        let counts = json!({ "numVolume": volumes, "numBucket": buckets, "numDir": directories, "numKey": keys });
        Ok(json!({ "type": kind, "countStats": counts, "objectInfo": info }))
    })
    .await
}

/// `complete` is an extension: it is false if the directory has more entries than one request reads.
pub(super) async fn usage(call: Call) -> Result<Value> {
    let (with_files, with_copies) = (call.parsed("files", false)?, call.parsed("replica", false)?);
    let path = call.text("path").trim_end_matches('/').to_owned();
    of_path(&call, move |view, node| {
        let (usage, (children, is_complete)) = (view.usage(node)?, view.children(node, with_files)?);
        let copies = |space: i64| if with_copies { space } else { -1 };
        let child = |child: &Child| {
            let path = format!("{path}/{}", child.name);
            json!({ "path": path, "size": child.usage.size, "sizeWithReplica": copies(child.usage.space), "isKey": child.is_key })
        };
        let below = children.iter().filter(|child| !child.is_key).fold(0, |sum: i64, child| sum.wrapping_add(child.usage.size));
        let has_keys = matches!(node, Node::Bucket(_) | Node::Directory(..) | Node::Prefix(..));
        Ok(json!({
            "size": usage.size,
            "sizeWithReplica": copies(usage.space),
            "subPathCount": children.len(),
            "subPaths": children.iter().map(child).collect::<Vec<_>>(),
            "sizeDirectKey": if has_keys { usage.size.wrapping_sub(below) } else { -1 },
            "complete": is_complete,
        }))
    })
    .await
}

pub(super) async fn quota(call: Call) -> Result<Value> {
    let capacity = call.seen().storage().capacity.cast_signed();
    of_path(&call, move |view, node| {
        let allowed = match node {
            Node::Root => capacity,
            Node::Volume(volume) => Quota::from_signed(volume.quota_bytes, 0).to_signed().0,
            Node::Bucket(bucket) => bucket.quota().to_signed().0,
            Node::Directory(bucket, row) => {
                view.location(bucket, row.object_id)?
                    .quota
                    .unwrap_or_default()
                    .to_signed()
                    .0
            }
            Node::Prefix(..) | Node::Key(_) => {
                return Ok(json!({ "status": "TYPE_NOT_APPLICABLE" }));
            }
        };
        Ok(json!({ "allowed": allowed, "used": view.usage(node)?.space }))
    })
    .await
}

pub(super) async fn distribution(call: Call) -> Result<Value> {
    of_path(&call, |view, node| {
        let (bins, is_complete) = view.distribution(node)?;
        Ok(json!({ "dist": bins.as_slice(), "complete": is_complete }))
    })
    .await
}

/// The buckets of the parameter `volume`, or all.
fn selected_buckets(view: &View<'_>, volume: &str) -> mirror::Result<Vec<BucketRow>> {
    view.resolve(volume)?
        .map_or(Ok(Vec::new()), |node| view.buckets(&node))
}

pub(super) async fn file_count(call: Call) -> Result<Value> {
    let (volume, name, size) = (
        call.text("volume").to_owned(),
        call.text("bucket").to_owned(),
        call.parsed("fileSize", 0)?,
    );
    call.read(move |view| {
        let mut counts = Vec::new();
        for bucket in selected_buckets(view, &volume)?.iter().filter(|bucket| name.is_empty() || bucket.name == name) {
            let bins = view.sizes(bucket)?.into_iter().enumerate().map(|(bin, count)| (end_of(bin), count));
            let wanted = bins.filter(|(end, count)| *count > 0 && (size == 0 || *end == size));
            counts.extend(wanted.map(|(end, count)| json!({ "volume": bucket.volume, "bucket": bucket.name, "fileSize": end, "count": count })));
        }
        Ok(counts.into())
    })
    .await
}

pub(super) async fn volumes(call: Call) -> Result<Value> {
    let all = call.read(|view| view.volumes()).await?;
    let page: Vec<_> = all
        .iter()
        .filter(|volume| *volume.name > *call.text("prevKey"))
        .take(call.limit()?)
        .map(volume_info)
        .collect();
    Ok(json!({ "totalCount": page.len(), "volumes": page }))
}

/// `prevKey` is the name of a bucket in `volume`, or without that `VOLUME/BUCKET`.
pub(super) async fn buckets(call: Call) -> Result<Value> {
    let volume = call.text("volume").to_owned();
    let after = format!("{volume}/{}", call.text("prevKey"));
    let all = call
        .read(move |view| selected_buckets(view, &volume))
        .await?;
    let later = all.iter().filter(|bucket| {
        *format!("{}/{}", bucket.volume, bucket.name) > *after.trim_start_matches('/')
    });
    let page: Vec<_> = later.take(call.limit()?).map(bucket_info).collect();
    Ok(json!({ "totalCount": page.len(), "buckets": page }))
}
