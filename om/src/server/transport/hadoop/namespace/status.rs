//! GetFileStatus and SetTimes, and the two forms of a status.

use ozone_hadoop::om::{
    BasicKeyInfo, GetFileStatusRequest, GetFileStatusResponse, OzoneFileStatusProto,
    OzoneFileStatusProtoLight, SetTimesRequest, SetTimesResponse,
};
use ozone_model::Redundancy;
use ozone_proto::namespace::SetAttrRequest;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{KeyArgs, KeyInfo, Status};

use super::entry::Entry;
use crate::error::{Result, refuse};
use crate::server::transport::hadoop::call::Call;
use crate::server::transport::hadoop::reads;
use crate::state::reads::key_info;

/// The size by which Hadoop splits a file among tasks.
const BLOCK_SIZE: u64 = 256 << 20;
const NS_PER_MS: u64 = 1_000_000;

pub(super) async fn get(
    call: &Call<'_>,
    request: GetFileStatusRequest,
) -> Result<GetFileStatusResponse> {
    let args = &request.key_args;
    let entry = Entry::get(call, args, Status::FileNotFound).await?;
    let status = located(call, vec![entry.into_key_info(args, &args.key_name)])
        .await
        .pop();
    Ok(GetFileStatusResponse {
        status: status.unwrap_or_default(),
    })
}

/// Returns the statuses of `keys`, with the hosts of their blocks.
pub(super) async fn located(call: &Call<'_>, mut keys: Vec<KeyInfo>) -> Vec<OzoneFileStatusProto> {
    reads::add_hosts(call, &mut Vec::from_iter(&mut keys)).await;
    let status = |key: KeyInfo| OzoneFileStatusProto {
        is_directory: Some(!key.is_file()),
        block_size: Some(BLOCK_SIZE),
        key_info: Some(KeyInfo { inode: None, ..key }),
    };
    keys.into_iter().map(status).collect()
}

/// Returns the status of `key` in the bucket of `bucket`, without blocks.
pub(super) fn light(bucket: &KeyArgs, key: String, entry: Entry) -> OzoneFileStatusProtoLight {
    let (is_directory, row) = (entry.is_directory(), entry.row);
    let redundancy = Redundancy::of_row(row.replication);
    OzoneFileStatusProtoLight {
        volume_name: Some(bucket.volume_name.clone()),
        bucket_name: Some(bucket.bucket_name.clone()),
        block_size: Some(BLOCK_SIZE),
        is_directory: Some(is_directory),
        basic_key_info: Some(BasicKeyInfo {
            key_name: Some(key),
            data_size: Some(key_info::listed_size(&row)),
            creation_time: Some(row.birth_ms()),
            modification_time: Some(row.mtime_ns / NS_PER_MS),
            r#type: Some(redundancy.kind().into()),
            factor: Some(redundancy.factor().into()),
            ec_replication_config: redundancy.ec_config(),
            owner_name: Some(row.owner),
            is_file: Some(!is_directory),
            ..Default::default()
        }),
    }
}

pub(super) async fn set_times(
    call: &Call<'_>,
    request: SetTimesRequest,
) -> Result<SetTimesResponse> {
    let (mtime_ns, atime_ns) = (nanoseconds(request.mtime)?, nanoseconds(request.atime)?);
    if call.replayed(0).await?.is_none() {
        let entry = Entry::get(call, &request.key_args, Status::KeyNotFound).await?;
        call.write(Body::SetAttr(SetAttrRequest {
            mtime_ns,
            atime_ns,
            ..entry.set_attr()
        }))
        .await?;
    }
    Ok(SetTimesResponse {})
}

/// Returns `None` for -1, which keeps a time.
fn nanoseconds(time_ms: u64) -> Result<Option<u64>> {
    if time_ms == u64::MAX {
        return Ok(None);
    }
    let time_ns = time_ms
        .checked_mul(NS_PER_MS)
        .filter(|ns| i64::try_from(*ns).is_ok());
    time_ns.map(Some).ok_or_else(|| {
        refuse::invalid(format!(
            "the time {} ms is out of range: use -1, or the years 1970 to 2261",
            time_ms.cast_signed()
        ))
    })
}
