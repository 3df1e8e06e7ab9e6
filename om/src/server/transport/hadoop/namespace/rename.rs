//! RenameKey: one command, which replaces nothing. A target that is a directory receives the source.

use ozone_model::hadoop::trash::{PRIVATE_MODE, Privacy, TRASH};
use ozone_model::hadoop::{join, rename_target};
use ozone_proto::namespace::SetAttrRequest;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{KeyArgs, RenameKeyRequest, RenameKeyResponse, Status};

use super::entry::{Entry, key_in};
use crate::error::{OmError, Result};
use crate::server::transport::hadoop::call::Call;

const CLOSE_TRASH: u16 = 0;
const RENAME: u16 = 1;

pub(super) async fn rename(
    call: &Call<'_>,
    request: RenameKeyRequest,
) -> Result<RenameKeyResponse> {
    if call.replayed(RENAME).await?.is_some() {
        return Ok(RenameKeyResponse {});
    }
    let key_args = key_in(&request.key_args, &request.key_args.key_name);
    let (from, to) = (
        key_args.key_name.as_str(),
        request.to_key_name.trim_matches('/'),
    );
    let target = match Entry::find(call, &key_args, to).await {
        // A policy may allow creating a key, but not reading it.
        Err(error) if error.status() == Status::PermissionDenied => None,
        found => found?,
    };
    let to_key_name = match target {
        // `FileSystem.rename` of a file to itself succeeds, although Hadoop's shell refuses it.
        Some(found) if from == to && !found.is_directory() => return Ok(RenameKeyResponse {}),
        found => rename_target(from, to, found.is_some_and(|it| it.is_directory())),
    };
    if to_key_name.split('/').take(2).eq([TRASH, call.user()]) {
        Box::pin(close_trash(call, &key_args)).await?;
    }
    let request = RenameKeyRequest {
        key_args,
        to_key_name,
        update_id: None,
    };
    call.write_step(RENAME, Body::RenameKeyRequest(request))
        .await?;
    Ok(RenameKeyResponse {})
}

/// Makes the caller's trash private if it was created by other means, because a mount's kernel checks only its mode.
async fn close_trash(call: &Call<'_>, bucket: &KeyArgs) -> Result<()> {
    let key = join(TRASH, call.user());
    let Some(trash) = Entry::find(call, bucket, &key).await? else {
        return Ok(());
    };
    let owner = &trash.row.owner;
    let privacy = Privacy::of(call.user(), owner, trash.row.mode);
    if privacy == Privacy::Foreign {
        let message = format!("{key} belongs to user {owner}: have it removed, or use -skipTrash");
        return Err(OmError::refused(Status::PermissionDenied, message));
    }
    if privacy == Privacy::Open {
        let request = SetAttrRequest {
            mode: Some(PRIVATE_MODE),
            ..trash.set_attr()
        };
        call.write_step(CLOSE_TRASH, Body::SetAttr(request)).await?;
    }
    Ok(())
}
