//! CreateDirectory: one Create for each missing directory of the path.

use ozone_common::caller::NOBODY;
use ozone_common::escape;
use ozone_hadoop::om::{CreateDirectoryRequest, CreateDirectoryResponse};
use ozone_model::hadoop::{UMASK, forced_mode, split};
use ozone_proto::namespace::{CreateRequest, InodeKind};
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{KeyArgs, Status};

use super::entry::Entry;
use crate::error::{Result, refuse};
use crate::server::transport::hadoop::call::{Call, reply_of};
use crate::state::limits::MAX_DEPTH;
use crate::state::namespace;

/// The most attempts while other clients delete the parents.
const MAX_ROUNDS: usize = 8;

pub(super) async fn create(
    call: &Call<'_>,
    request: CreateDirectoryRequest,
) -> Result<CreateDirectoryResponse> {
    let mut round = 0;
    loop {
        match create_missing(call, &request.key_args, round * MAX_DEPTH).await {
            Err(error) if error.status() == Status::DirectoryNotFound && round + 1 < MAX_ROUNDS => {
                round += 1
            }
            outcome => return outcome.map(|()| CreateDirectoryResponse {}),
        }
    }
}

async fn create_missing(call: &Call<'_>, args: &KeyArgs, first_step: usize) -> Result<()> {
    let (mut key, mut missing) = (args.key_name.trim_matches('/'), Vec::new());
    let mut parent = loop {
        match Entry::find(call, args, key).await? {
            Some(found) if found.is_directory() => break found,
            Some(_) => return Err(refuse::exists(format!("the file {key}").as_bytes())),
            None if key.is_empty() => return Err(refuse::not_found(args.bucket_name.as_bytes())),
            None => {
                let (above, name) = split(key);
                key = above.trim_end_matches('/');
                missing.push((name, forced_mode(key)));
                tokio::task::coop::consume_budget().await;
            }
        }
    };
    let user = call.replica().person(call.user()).await?.account;
    let (uid, gid) = user.map_or((NOBODY, NOBODY), |user| (user.uid, user.gid));
    // Steps count from the end of the path, because a retry finds fewer directories missing.
    for (height, (name, mode)) in missing.into_iter().enumerate().rev() {
        let request = CreateRequest {
            dir: Some(parent.inside()),
            name: escape::from_text(name.as_bytes()).into_owned().into(),
            kind: InodeKind::Directory.into(),
            // The client sends no mode.
            mode: mode.unwrap_or(0o777),
            umask: UMASK,
            as_key: mode.is_none(),
            uid,
            gid,
            ..Default::default()
        };
        let step = u16::try_from((first_step + MAX_DEPTH).saturating_sub(height))
            .map_err(|_| namespace::too_deep())?;
        let created = reply_of!(call.write_step(step, Body::Create(request)).await?, Create)?;
        parent = created.inode.unwrap_or_default().into();
    }
    Ok(())
}
