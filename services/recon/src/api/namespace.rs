//! Summaries, usage, quotas and sizes of paths, and the lists of volumes and buckets, as in Apache Ozone's Recon.

use ozone_common::size_bins::end_of;
use ozone_model::NativeAcl;
use ozone_proto::namespace::{BucketRow, InodeRow, Quota, VolumeRow};
use ozone_proto::om::BucketLayoutProto;

use super::replies::Empty;
use super::replies::namespace::{
    BucketInfo, Buckets, ChildUsage, Counts, Distribution, FileCount, InodeInfo, KeyInfo,
    ObjectInfo, OfPath, PathUsage, QuotaUsage, Summary, VolumeInfo, Volumes,
};
use super::{ApiError, Call, Result};
use crate::namespace_copy::{self, Child, Node, View};

/// Answers for the parameter `path`. `describe` returns `None` if the question does not apply to the node.
async fn of_path<T: Send + 'static>(
    call: &Call,
    describe: impl FnOnce(&View<'_>, &Node) -> namespace_copy::Result<Option<T>> + Send + 'static,
) -> Result<OfPath<T>> {
    let path = call.text("path").to_owned();
    if path.is_empty() {
        return Err(ApiError::invalid(
            "the parameter path is missing: use /, /VOLUME, /VOLUME/BUCKET or a path below",
        ));
    }
    call.read(move |view| {
        let Some(node) = view.resolve(&path)? else {
            return Ok(OfPath::PathNotFound { path });
        };
        Ok(match describe(view, &node)? {
            Some(fields) => OfPath::Ok { path, fields },
            None => OfPath::TypeNotApplicable { path },
        })
    })
    .await
}

fn inode_info(name: &str, inode: Option<&InodeRow>) -> InodeInfo {
    let inode = inode.cloned().unwrap_or_default();
    let acls: Vec<_> = inode.native_acl().iter().map(ToString::to_string).collect();
    InodeInfo {
        name: name.to_owned(),
        creation_time: inode.birth_ms(),
        modification_time: inode.mtime_ns / 1_000_000,
        owner: inode.owner,
        acls,
    }
}

fn volume_info(volume: &VolumeRow) -> VolumeInfo {
    let (space, names) = Quota::from_signed(volume.quota_bytes, volume.quota_namespace).to_signed();
    VolumeInfo {
        inode: InodeInfo {
            owner: volume.owner.clone(),
            ..inode_info(&volume.name, volume.inode.as_ref())
        },
        volume: volume.name.clone(),
        admin: volume.admin.clone(),
        quota_in_bytes: space,
        quota_in_namespace: names,
        used_namespace: volume.used_namespace,
    }
}

fn bucket_info(bucket: &BucketRow) -> BucketInfo {
    let ((space, names), link) = (bucket.quota().to_signed(), |name: &String| {
        Some(name.clone()).filter(|name| !name.is_empty())
    });
    BucketInfo {
        inode: InodeInfo {
            owner: bucket.owner.clone(),
            ..inode_info(&bucket.name, bucket.inode.as_ref())
        },
        volume_name: bucket.volume.clone(),
        bucket_name: bucket.name.clone(),
        versioning: false,
        storage_type: if bucket.ssd { "SSD" } else { "DISK" },
        bucket_layout: BucketLayoutProto::try_from(bucket.layout.cast_signed())
            .ok()
            .map(|layout| layout.as_str_name()),
        quota_in_bytes: space,
        quota_in_namespace: names,
        used_bytes: bucket.used_bytes,
        used_namespace: bucket.used_namespace,
        source_volume: link(&bucket.source_volume),
        source_bucket: link(&bucket.source_bucket),
    }
}

pub(super) async fn summary(call: Call) -> Result<OfPath<Summary>> {
    let name = call
        .text("path")
        .trim_end_matches('/')
        .rsplit('/')
        .next()
        .unwrap_or_default()
        .to_owned();
    of_path(&call, move |view, node| {
        let (usage, buckets) = (view.usage(node)?, || {
            view.buckets(node).map(|all| all.len() as i64)
        });
        let (kind, volumes, buckets, info) = match node {
            Node::Root => (
                "ROOT",
                view.volumes()?.len() as i64,
                buckets()?,
                ObjectInfo::Root(Empty {}),
            ),
            Node::Volume(volume) => (
                "VOLUME",
                -1,
                buckets()?,
                ObjectInfo::Volume(volume_info(volume)),
            ),
            Node::Bucket(bucket) => ("BUCKET", -1, -1, ObjectInfo::Bucket(bucket_info(bucket))),
            Node::Directory(_, row) => (
                "DIRECTORY",
                -1,
                -1,
                ObjectInfo::Directory(inode_info(&name, Some(row))),
            ),
            Node::Prefix(..) => ("DIRECTORY", -1, -1, ObjectInfo::Prefix { name }),
            Node::Key(row) => (
                "KEY",
                -1,
                -1,
                ObjectInfo::Key(KeyInfo {
                    inode: inode_info(&name, Some(row)),
                    data_size: row.size,
                }),
            ),
        };
        let (directories, keys) = if kind == "KEY" {
            (-1, 0)
        } else {
            (usage.directories, usage.names - usage.directories)
        };
        let counts = Counts {
            num_volume: volumes,
            num_bucket: buckets,
            num_dir: directories,
            num_key: keys,
        };
        Ok(Some(Summary {
            kind,
            count_stats: counts,
            object_info: info,
        }))
    })
    .await
}

pub(super) async fn usage(call: Call) -> Result<OfPath<PathUsage>> {
    let (with_files, with_copies) = (call.parsed("files", false)?, call.parsed("replica", false)?);
    let path = call.text("path").trim_end_matches('/').to_owned();
    of_path(&call, move |view, node| {
        let (usage, (children, is_complete)) =
            (view.usage(node)?, view.children(node, with_files)?);
        let copies = |space: i64| if with_copies { space } else { -1 };
        let child = |child: &Child| {
            let path = format!("{path}/{}", child.name);
            ChildUsage {
                path,
                size: child.usage.size,
                size_with_replica: copies(child.usage.space),
                is_key: child.is_key,
            }
        };
        let below = children
            .iter()
            .filter(|child| !child.is_key)
            .fold(0, |sum: i64, child| sum.wrapping_add(child.usage.size));
        let has_keys = matches!(
            node,
            Node::Bucket(_) | Node::Directory(..) | Node::Prefix(..)
        );
        Ok(Some(PathUsage {
            size: usage.size,
            size_with_replica: copies(usage.space),
            sub_path_count: children.len(),
            sub_paths: children.iter().map(child).collect(),
            size_direct_key: if has_keys {
                usage.size.wrapping_sub(below)
            } else {
                -1
            },
            complete: is_complete,
        }))
    })
    .await
}

pub(super) async fn quota(call: Call) -> Result<OfPath<QuotaUsage>> {
    let capacity = call.seen().storage().capacity.cast_signed();
    of_path(&call, move |view, node| {
        let allowed = match node {
            Node::Root => capacity,
            Node::Volume(volume) => Quota::from_signed(volume.quota_bytes, 0).to_signed().0,
            Node::Bucket(bucket) => bucket.quota().to_signed().0,
            Node::Directory(bucket, row) => {
                view.location(bucket, row.id())?
                    .quota
                    .unwrap_or_default()
                    .to_signed()
                    .0
            }
            Node::Prefix(..) | Node::Key(_) => {
                return Ok(None);
            }
        };
        Ok(Some(QuotaUsage {
            allowed,
            used: view.usage(node)?.space,
        }))
    })
    .await
}

pub(super) async fn distribution(call: Call) -> Result<OfPath<Distribution>> {
    of_path(&call, |view, node| {
        let (bins, is_complete) = view.distribution(node)?;
        Ok(Some(Distribution {
            dist: bins.to_vec(),
            complete: is_complete,
        }))
    })
    .await
}

/// The buckets of the parameter `volume`, or all.
fn selected_buckets(view: &View<'_>, volume: &str) -> namespace_copy::Result<Vec<BucketRow>> {
    view.resolve(volume)?
        .map_or(Ok(Vec::new()), |node| view.buckets(&node))
}

pub(super) async fn file_count(call: Call) -> Result<Vec<FileCount>> {
    let (volume, name, size) = (
        call.text("volume").to_owned(),
        call.text("bucket").to_owned(),
        call.parsed("fileSize", 0)?,
    );
    call.read(move |view| {
        let mut counts = Vec::new();
        for bucket in selected_buckets(view, &volume)?
            .iter()
            .filter(|bucket| name.is_empty() || bucket.name == name)
        {
            let bins = view
                .sizes(bucket)?
                .into_iter()
                .enumerate()
                .map(|(bin, count)| (end_of(bin), count));
            let wanted = bins.filter(|(end, count)| *count > 0 && (size == 0 || *end == size));
            counts.extend(wanted.map(|(end, count)| FileCount {
                volume: bucket.volume.clone(),
                bucket: bucket.name.clone(),
                file_size: end,
                count,
            }));
        }
        Ok(counts)
    })
    .await
}

pub(super) async fn volumes(call: Call) -> Result<Volumes> {
    let all = call.read(|view| view.volumes()).await?;
    let page: Vec<_> = all
        .iter()
        .filter(|volume| *volume.name > *call.text("prevKey"))
        .take(call.limit()?)
        .map(volume_info)
        .collect();
    Ok(Volumes {
        total_count: page.len(),
        volumes: page,
    })
}

/// `prevKey` is the name of a bucket in `volume`, or without that `VOLUME/BUCKET`.
pub(super) async fn buckets(call: Call) -> Result<Buckets> {
    let volume = call.text("volume").to_owned();
    let after = format!("{volume}/{}", call.text("prevKey"));
    let all = call
        .read(move |view| selected_buckets(view, &volume))
        .await?;
    let later = all.iter().filter(|bucket| {
        *format!("{}/{}", bucket.volume, bucket.name) > *after.trim_start_matches('/')
    });
    let page: Vec<_> = later.take(call.limit()?).map(bucket_info).collect();
    Ok(Buckets {
        total_count: page.len(),
        buckets: page,
    })
}
