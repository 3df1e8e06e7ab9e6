//! Converts volumes, buckets and inodes to the messages of Apache Ozone's client protocol.

use ozone_model::{NativeAcl, Redundancy};
use ozone_proto::bucket::{GDPR_FLAG, gdpr_flag};
use ozone_proto::hdds::{
    BlockId, ContainerBlockId, DefaultReplicationConfig, KeyValue, ReplicationType,
};
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{AclType, BucketRow, Extent, Inode, InodeKind, InodeRow, VolumeRow};
use ozone_proto::om::{
    BucketInfo, KeyInfo, KeyLocation, KeyLocationList, OzoneAclInfo, StorageTypeProto, VolumeInfo,
};

use crate::state::content::etag;
use crate::state::namespace;

/// The full name of a key.
#[derive(Clone, Copy)]
pub struct Names<'a> {
    pub volume: &'a str,
    pub bucket: &'a str,
    /// The path within the bucket.
    pub key: &'a str,
}

fn ms(ns: u64) -> u64 {
    ns / 1_000_000
}

/// Returns the size that S3 and Hadoop show. A special file has one byte, because a client may copy an empty file without
/// the read that would fail.
pub fn listed_size(row: &InodeRow) -> u64 {
    row.size.max(namespace::is_special(row).into())
}

/// Converts an inode to a key. `inode_ref` is an extension for this project's clients, which read by inode.
pub fn of(names: Names<'_>, row: InodeRow, inode_ref: Option<Inode>) -> KeyInfo {
    let replication = row.replication.unwrap_or_default();
    let config = DefaultReplicationConfig::from(Redundancy::of_row(row.replication));
    let directory = namespace::is_dir(&row);
    let mut key = names.key.to_owned();
    if directory && !key.ends_with('/') {
        key.push('/');
    }
    KeyInfo {
        volume_name: names.volume.to_owned(),
        bucket_name: names.bucket.to_owned(),
        key_name: key,
        data_size: row.size,
        r#type: match replication.r#type() {
            ReplicationType::NoneType => ReplicationType::Ratis.into(),
            _ => replication.r#type,
        },
        factor: config.factor,
        ec_replication_config: config.ec_replication_config,
        key_location_list: vec![KeyLocationList {
            version: Some(0),
            key_locations: row.extents.iter().filter_map(location).collect(),
            is_multipart_key: Some(false),
        }],
        creation_time: ms(row.btime_ns),
        modification_time: ms(row.mtime_ns),
        latest_version: Some(0),
        etag: (!directory).then(|| etag::of(&row)),
        metadata: metadata(&row, inode_ref.as_ref()),
        tags: row.tags.clone(),
        object_id: Some(row.object_id),
        update_id: Some(row.update_id),
        is_file: Some(namespace::kind(&row) == InodeKind::File),
        owner_name: Some(row.owner.clone()),
        inode: inode_ref,
        ..Default::default()
    }
}

/// Returns the metadata of a key. The GDPR flag follows from the bucket, whatever a client has stored.
fn metadata(row: &InodeRow, inode: Option<&Inode>) -> Vec<KeyValue> {
    let mut metadata = etag::metadata(row);
    metadata.retain(|pair| pair.key != GDPR_FLAG);
    let dir = inode.and_then(|inode| inode.r#ref.as_ref()?.dir);
    if dir.is_some_and(|dir| dir.bucket().is_gdpr()) && !namespace::is_dir(row) {
        metadata.push(gdpr_flag());
    }
    metadata
}

/// Only for `ozone sh key info`. These locations omit inline data and holes, so they have no tokens, and no reader uses them.
fn location(extent: &Extent) -> Option<KeyLocation> {
    let Some(Source::Block(block)) = &extent.source else {
        return None;
    };
    Some(KeyLocation {
        block_id: BlockId {
            container_block_id: ContainerBlockId {
                container_id: block.container as i64,
                local_id: block.local as i64,
            },
            block_commit_sequence_id: Some(block.bcsid),
        },
        offset: block.offset,
        length: extent.length,
        ..Default::default()
    })
}

/// The metadata of a file whose content is visible while `client` has it open.
pub fn hsync_mark(client: u64) -> KeyValue {
    KeyValue {
        key: "hsyncClientId".to_owned(),
        value: Some(client.to_string()),
    }
}

/// Converts a volume's row.
pub fn volume(row: VolumeRow) -> VolumeInfo {
    let inode = row.inode.unwrap_or_default();
    VolumeInfo {
        volume_acls: acls(inode.clone(), &row.owner),
        admin_name: row.admin,
        owner_name: row.owner,
        volume: row.name,
        quota_in_bytes: u64::try_from(row.quota_bytes).ok(),
        creation_time: Some(ms(inode.btime_ns)),
        object_id: Some(inode.object_id),
        update_id: Some(inode.update_id),
        modification_time: Some(ms(inode.mtime_ns)),
        quota_in_namespace: Some(row.quota_namespace),
        used_namespace: Some(row.used_namespace),
        ref_count: Some(0),
        ..Default::default()
    }
}

/// Converts a bucket's row.
pub fn bucket(row: BucketRow) -> BucketInfo {
    let settings = row.settings();
    let link = namespace::is_link(&row);
    let inode = row.inode.unwrap_or_default();
    BucketInfo {
        settings,
        mirror: row.mirror,
        volume_name: row.volume,
        bucket_name: row.name,
        is_version_enabled: row.versioning.is_some_and(|it| it.enabled),
        metadata: Vec::from_iter(BucketId(inode.object_id).is_gdpr().then(gdpr_flag)),
        storage_type: if row.ssd {
            StorageTypeProto::Ssd
        } else {
            StorageTypeProto::Disk
        }
        .into(),
        creation_time: Some(ms(inode.btime_ns)),
        object_id: Some(inode.object_id),
        update_id: Some(inode.update_id),
        modification_time: Some(ms(inode.mtime_ns)),
        used_bytes: Some(row.used_bytes),
        quota_in_bytes: Some(row.quota_bytes),
        quota_in_namespace: Some(row.quota_namespace),
        used_namespace: Some(row.used_namespace),
        bucket_layout: Some(row.layout as i32),
        owner: Some(row.owner),
        source_volume: link.then_some(row.source_volume),
        source_bucket: link.then_some(row.source_bucket),
        default_replication_config: row.replication.map(|r| DefaultReplicationConfig {
            r#type: r.r#type,
            factor: (r.data == 0).then_some(r.factor),
            ec_replication_config: Redundancy::of_row(Some(r)).ec_config(),
        }),
        ..Default::default()
    }
}

/// Returns the whole ACL of an inode, to be [completed](complete_acls). Volumes and buckets keep `owner` outside of it.
pub fn acls(mut row: InodeRow, owner: &str) -> Vec<OzoneAclInfo> {
    owner.clone_into(&mut row.owner);
    let is_stored = row
        .acls
        .iter()
        .any(|entry| entry.r#type() == AclType::World && !entry.is_default);
    let entries = row.native_acl().into_iter().map(|mut entry| {
        if entry.r#type() == AclType::World && !entry.is_default && !is_stored {
            entry.id = Some(FROM_MODE);
        }
        entry.into()
    });
    entries.collect()
}

/// Marks the entry that stands for the mode bits of other users.
pub const FROM_MODE: u32 = 0;
