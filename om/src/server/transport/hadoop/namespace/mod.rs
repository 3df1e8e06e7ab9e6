//! The requests that read or change names and attributes.

mod buckets;
mod delete;
mod entry;
mod keys;
mod listing;
mod mkdirs;
mod rename;
mod snapshot_diff;
mod status;

use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;

use super::call::Call;
use super::dispatch::{Request, Response};
use super::errors::unsupported;
use crate::error::{Result, refuse};
use crate::ops;
use crate::ops::operation::Kind;

/// Serves a request of the namespace, and refuses any other. `light` asks for a listing without block locations.
pub(super) async fn dispatch(call: &Call<'_>, request: Request, light: bool) -> Result<Response> {
    Ok(match request {
        Request::InfoBucket(r) => Response::InfoBucket(buckets::info(call, r).await?),
        Request::ListBuckets(r) => Response::ListBuckets(buckets::list(call, r).await?),
        Request::InfoVolume(r) => Response::InfoVolume(buckets::info_volume(call, r).await?),
        Request::ListVolume(r) => Response::ListVolume(buckets::list_volumes(call, r).await?),
        Request::GetFileStatus(r) => Response::GetFileStatus(Box::pin(status::get(call, r)).await?),
        Request::SetTimes(r) => Response::SetTimes(Box::pin(status::set_times(call, r)).await?),
        Request::ListStatus(r) if light => {
            Response::ListStatusLight(Box::pin(listing::light(call, r)).await?)
        }
        Request::ListStatus(r) => Response::ListStatus(Box::pin(listing::located(call, r)).await?),
        Request::ListKeys(r) if light => {
            Response::ListKeysLight(Box::pin(keys::light(call, r)).await?)
        }
        Request::CreateDirectory(r) => {
            Response::CreateDirectory(Box::pin(mkdirs::create(call, r)).await?)
        }
        Request::RenameKey(r) => Response::RenameKey(Box::pin(rename::rename(call, r)).await?),
        Request::DeleteKey(r) => Response::DeleteKey(Box::pin(delete::one(call, r)).await?),
        Request::DeleteKeys(r) => Response::DeleteKeys(Box::pin(delete::many(call, r)).await?),
        Request::SnapshotDiff(r) => {
            Response::SnapshotDiff(Box::pin(snapshot_diff::report(call, r)).await?)
        }
        other => Box::pin(forward(call, other)).await?,
    })
}

/// Defines `forward` for the verbs that both protocols share.
macro_rules! forwarded {
    ($($verb:ident: $request:ident => $reply:ident,)*) => {
        async fn forward(call: &Call<'_>, request: Request) -> Result<Response> {
            let body = match request {
                $(Request::$verb(request) => Body::$request(request),)*
                _ => return Err(unsupported("this request")),
            };
            let reply = match ops::kind(&body) {
                Kind::Write => call.write(body).await?,
                Kind::Read | Kind::Leader => call.read(body).await?,
            };
            match reply {
                $(Reply::$reply(reply) => Ok(Response::$verb(reply)),)*
                _ => Err(refuse::invalid("the call id belongs to another request")),
            }
        }
    };
}

forwarded! {
    CreateVolume: CreateVolumeRequest => CreateVolumeResponse,
    SetVolumeProperty: SetVolumePropertyRequest => SetVolumePropertyResponse,
    DeleteVolume: DeleteVolumeRequest => DeleteVolumeResponse,
    CreateBucket: CreateBucketRequest => CreateBucketResponse,
    SetBucketProperty: SetBucketPropertyRequest => SetBucketPropertyResponse,
    DeleteBucket: DeleteBucketRequest => DeleteBucketResponse,
    ListKeys: ListKeysRequest => ListKeysResponse,
    AddAcl: AddAclRequest => AddAclResponse,
    RemoveAcl: RemoveAclRequest => RemoveAclResponse,
    SetAcl: SetAclRequest => SetAclResponse,
    GetAcl: GetAclRequest => GetAclResponse,
    CreateSnapshot: CreateSnapshotRequest => CreateSnapshotResponse,
    ListSnapshot: ListSnapshotRequest => ListSnapshotResponse,
    RenameSnapshot: RenameSnapshotRequest => RenameSnapshotResponse,
    DeleteSnapshot: DeleteSnapshotRequest => DeleteSnapshotResponse,
    SubmitSnapshotDiff: SubmitSnapshotDiffRequest => SubmitSnapshotDiffResponse,
    CancelSnapshotDiff: CancelSnapshotDiffRequest => CancelSnapshotDiffResponse,
    GetSnapshotInfo: SnapshotInfoRequest => SnapshotInfoResponse,
}
