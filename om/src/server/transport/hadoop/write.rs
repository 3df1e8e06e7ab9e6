//! CreateFile, CreateKey, AllocateBlock and CommitKey (docs/design/data-path.md).

use ozone_hadoop::om::{CreateFileRequest, CreateFileResponse};
use ozone_proto::hdds::ReplicationFactor;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{
    AllocateBlockRequest, AllocateBlockResponse, CommitKeyRequest, CommitKeyResponse,
    CreateKeyRequest, CreateKeyResponse, FileOptions, KeyArgs, KeyLocation, Status,
};
use prost::Message;

use super::call::{Call, reply_of};
use super::errors::unsupported;
use super::reads::hide_scheme;
use crate::error::{OmError, Result};
use crate::ops::key::file::allocated;
use crate::state::encryption::{hadoop_secret, not_authentic};
use crate::state::namespace;
use crate::state::open_keys::OpenedKey;

pub(super) async fn create_file(
    call: &Call<'_>,
    request: CreateFileRequest,
) -> Result<CreateFileResponse> {
    let options = FileOptions {
        overwrite: request.is_overwrite,
        recursive: request.is_recursive,
        any_layout: None,
    };
    let created = open(call, request.key_args, options).await?;
    Ok(CreateFileResponse {
        key_info: created.key_info,
        id: created.id,
        open_version: created.open_version,
    })
}

pub(super) async fn create_key(call: &Call<'_>, args: KeyArgs) -> Result<CreateKeyResponse> {
    if args.is_multipart_key() || args.multipart_upload_id.is_some() {
        return Err(unsupported("a multipart upload"));
    }
    if args.expected_data_generation.is_some() || args.expected_e_tag.is_some() {
        return Err(unsupported("a conditional write"));
    }
    let options = FileOptions {
        overwrite: true,
        recursive: true,
        any_layout: Some(true),
    };
    open(call, args, options).await
}

async fn open(call: &Call<'_>, args: KeyArgs, options: FileOptions) -> Result<CreateKeyResponse> {
    check_headroom(call, &args).await?;
    let name = name_of(&args);
    let create = CreateKeyRequest {
        file: Some(options),
        key_args: KeyArgs {
            owner_name: None,
            ..args
        },
        ..Default::default()
    };
    let mut created = reply_of!(
        call.write(Body::CreateKeyRequest(create)).await?,
        CreateKeyResponse
    )?;
    if let Some(info) = &mut created.key_info {
        // The stream uses the factor only to refuse hsync with one replica.
        info.set_factor(ReplicationFactor::Three);
        hide_scheme(info);
        let first = info
            .key_location_list
            .first_mut()
            .and_then(|list| list.key_locations.first_mut());
        complete_token(call, name, created.id.unwrap_or_default(), first).await?;
    }
    Ok(created)
}

pub(super) async fn allocate_block(
    call: &Call<'_>,
    mut request: AllocateBlockRequest,
) -> Result<AllocateBlockResponse> {
    check_headroom(call, &request.key_args).await?;
    request.key_args = name_of(&request.key_args);
    let (name, client) = (request.key_args.clone(), request.client_id);
    let mut reply = reply_of!(
        call.write(Body::AllocateBlockRequest(request)).await?,
        AllocateBlockResponse
    )?;
    complete_token(call, name, client, reply.key_location.as_mut()).await?;
    Ok(reply)
}

/// Refuses a new block while kept files give way to it, with an error after which the client asks again.
/// At a full datanode, the client would use up its five attempts at once.
async fn check_headroom(call: &Call<'_>, args: &KeyArgs) -> Result<()> {
    let leader = call.leader();
    let pressure = &leader.space_pressure;
    if pressure.expected(leader.now()) == 0 {
        return Ok(());
    }
    let (volume, bucket) = (args.volume_name.clone(), args.bucket_name.clone());
    let root = leader.read_cached(move |rows| namespace::root_of(rows, &volume, &bucket));
    // The write itself reports these failures, after it has checked the caller's rights.
    let Ok(root) = Box::pin(root).await else {
        return Ok(());
    };
    let Ok(cluster) = leader.blocks.space().await else {
        return Ok(());
    };
    let policy = Box::pin(leader.storage_policy(root)).await?;
    if pressure.claim_headroom(&cluster.usable(policy), policy.redundancy, leader.now()) {
        let message = "the disks are nearly full: deleted files are giving way";
        return Err(OmError::refused(Status::KeyAllocationError, message));
    }
    Ok(())
}

/// Names the writer of a new block, and makes the datanode encrypt that of an encrypted file.
/// The token in the log must not have the secret.
async fn complete_token(
    call: &Call<'_>,
    name: KeyArgs,
    client: u64,
    location: Option<&mut KeyLocation>,
) -> Result<()> {
    let (replica, block) = (call.replica(), allocated(location.as_deref())?.0);
    let found = replica.read_cached(move |rows| {
        let opened = OpenedKey::find(rows, &name, client)?;
        Ok((opened.root, hadoop_secret(&opened.row, block)))
    });
    let (root, secret) = Box::pin(found).await?;
    let Some(token) = location.and_then(|it| it.token.as_mut()) else {
        return Ok(());
    };
    let mut cipher = None;
    if let Some(secret) = secret {
        let key = replica.wrapping_key(secret.wrapped_by).await?;
        cipher = Some(key.reveal(secret).ok_or_else(not_authentic)?);
    }
    let (tokens, origin) = (&replica.blocks.tokens, call.origin(Some(root)));
    match tokens.for_writer(&token.encode_to_vec(), block, &origin, cipher) {
        Ok(completed) => *token = completed.to_proto(),
        Err(error) if cipher.is_some() => return Err(error),
        Err(error) => tracing::debug!(%error, "the load of a block will lack its user"),
    }
    Ok(())
}

pub(super) async fn commit_key(
    call: &Call<'_>,
    mut request: CommitKeyRequest,
) -> Result<CommitKeyResponse> {
    for location in &mut request.key_args.key_locations {
        (location.token, location.pipeline) = (None, None);
    }
    let is_close = !request.hsync() && !request.recovery();
    let abandon = CommitKeyRequest {
        key_args: name_of(&request.key_args),
        client_id: request.client_id,
        abandon: Some(true),
        ..Default::default()
    };
    let outcome = call.write(Body::CommitKeyRequest(request)).await;
    // The client never repeats a refused close, so the blocks need not wait for the expiry of the open key.
    if is_close
        && outcome
            .as_ref()
            .is_err_and(|error| is_final(error.status()))
        && let Err(error) = call.write_step(1, Body::CommitKeyRequest(abandon)).await
    {
        tracing::debug!(%error, "an open key stays after its refused commit");
    }
    reply_of!(outcome?, CommitKeyResponse)
}

fn is_final(status: Status) -> bool {
    matches!(
        status,
        Status::FileAlreadyExists
            | Status::NotAFile
            | Status::DirectoryNotFound
            | Status::QuotaExceeded
    )
}

fn name_of(args: &KeyArgs) -> KeyArgs {
    KeyArgs {
        volume_name: args.volume_name.clone(),
        bucket_name: args.bucket_name.clone(),
        key_name: args.key_name.clone(),
        ..Default::default()
    }
}
