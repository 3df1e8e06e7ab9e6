//! The descriptions of volumes and buckets.

use ozone_proto::hdds::{ReplicationFactor, ReplicationType};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{
    BucketEncryptionInfoProto, BucketInfo, BucketLayoutProto, InfoBucketRequest,
    InfoBucketResponse, InfoVolumeRequest, InfoVolumeResponse, ListBucketsRequest,
    ListBucketsResponse, ListVolumeRequest, ListVolumeResponse, Status, VolumeInfo,
};
use ozone_proto::settings::{Encryption, TypedSetting};

use crate::error::Result;
use crate::server::transport::hadoop::call::{Call, reply_of};
use crate::server::transport::hadoop::errors::unsupported;

/// The client sends this before nearly every request, so it recalls nothing from mounts.
pub(super) async fn info(
    call: &Call<'_>,
    request: InfoBucketRequest,
) -> Result<InfoBucketResponse> {
    let body = |properties_only| {
        Body::InfoBucketRequest(InfoBucketRequest {
            usage_may_lag: Some(true),
            properties_only: Some(properties_only),
            ..request.clone()
        })
    };
    let reply = match call.read(body(true)).await {
        // A mount may still buffer the `chmod` that opens the bucket.
        Err(error) if error.status() == Status::PermissionDenied => call.read(body(false)).await,
        reply => reply,
    };
    let mut reply = reply_of!(reply?, InfoBucketResponse)?;
    if reply
        .root
        .take()
        .is_some_and(|root| root.bucket().is_gdpr())
    {
        return Err(unsupported(&format!(
            "the GDPR bucket {}",
            request.bucket_name
        )));
    }
    reply.bucket_info.iter_mut().for_each(adapt_bucket);
    Ok(reply)
}

pub(super) async fn list(
    call: &Call<'_>,
    mut request: ListBucketsRequest,
) -> Result<ListBucketsResponse> {
    request.usage_may_lag = Some(true);
    let mut reply = reply_of!(
        call.read(Body::ListBucketsRequest(request)).await?,
        ListBucketsResponse
    )?;
    reply.bucket_info.iter_mut().for_each(adapt_bucket);
    Ok(reply)
}

fn adapt_bucket(bucket: &mut BucketInfo) {
    bucket.beinfo = Encryption::find(&bucket.settings).map(|it| BucketEncryptionInfoProto {
        key_name: it.key_name.clone(),
    });
    // It is stored as a tree. Under its own name, the client would rename and delete directories key by key.
    if bucket.bucket_layout() == BucketLayoutProto::Legacy {
        bucket.set_bucket_layout(BucketLayoutProto::FileSystemOptimized);
    }
    // The client throws on a replication without a factor or a type.
    let replication = &mut bucket.default_replication_config;
    replication.take_if(|it| it.factor.unwrap_or_default() == i32::from(ReplicationFactor::Zero));
    if let Some(replication) = replication {
        replication.r#type = ReplicationType::Ratis.into();
    }
}

pub(super) async fn info_volume(
    call: &Call<'_>,
    request: InfoVolumeRequest,
) -> Result<InfoVolumeResponse> {
    let mut reply = reply_of!(
        call.read(Body::InfoVolumeRequest(request)).await?,
        InfoVolumeResponse
    )?;
    reply.volume_info.iter_mut().for_each(adapt_volume);
    Ok(reply)
}

pub(super) async fn list_volumes(
    call: &Call<'_>,
    request: ListVolumeRequest,
) -> Result<ListVolumeResponse> {
    let mut reply = reply_of!(
        call.read(Body::ListVolumeRequest(request)).await?,
        ListVolumeResponse
    )?;
    reply.volume_info.iter_mut().for_each(adapt_volume);
    Ok(reply)
}

/// The client reads a missing quota as 0, and -1 as none.
fn adapt_volume(volume: &mut VolumeInfo) {
    volume.quota_in_bytes.get_or_insert(u64::MAX);
}
