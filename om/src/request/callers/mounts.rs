//! Limits the certificate of a mount host to the requests of a mount (docs/operations/hosts.md).

use ozone_proto::om::{OmRequest, Standing, Status};
use ozone_proto::version;
use ozone_security::identity::{Role, SUPERUSER, Subject};
use ozone_security::subtree::MountLimits;

use super::{Directory, excluded, settle_caller};
use crate::access::admins::ACL_KEY;
use crate::access::rights::Mounts;
use crate::access::users::SQUASHED;
use crate::error::{OmError, Result};
use crate::ops;
use crate::request::peer::Peer;
use crate::state::target::Target;

fn denied(message: impl Into<String>) -> OmError {
    OmError::refused(Status::PermissionDenied, message.into())
}

pub(super) async fn authenticate(
    peer: &Peer,
    host: &Subject,
    directory: &dyn Directory,
    request: &mut OmRequest,
) -> Result<()> {
    let limits = host.limits().map_err(|error| denied(error.to_string()))?;
    check_request(&limits, request)?;
    let context = request.context.get_or_insert_default();
    let claims = request.user_info.get_or_insert_default();
    // Only a gateway has clients of its own.
    (context.s3_action, context.s3_versioned, context.facts) = (None, None, None);
    (claims.remote_address, context.signing_key) = (None, None);
    let is_for_any_user = context.kernel_checked();
    if limits.squash_root {
        context.kernel_checked = None;
        let person = directory.person(claims.user_name()).await?;
        if directory.administrators().await?.is_privileged(&person) {
            claims.user_name = Some(SQUASHED.to_owned());
        }
    }
    settle_caller(peer, directory, request).await?;
    if limits.squash_root {
        let decided = request.leader_context.get_or_insert_default();
        if decided.standing != Some(Standing::Ordinary.into()) {
            return Err(denied(format!(
                "the certificate of this host squashes root: set {ACL_KEY}=true on the OMs, and make `{SQUASHED}` no administrator"
            )));
        }
        decided.confined = Some(true);
        decided.for_any_user = Some(is_for_any_user);
        let writers = request.body.iter_mut().flat_map(ops::special::writers);
        for writer in writers.filter(|it| it.as_str() == SUPERUSER) {
            SQUASHED.clone_into(writer);
        }
    }
    if let Some(path) = limits.path() {
        request.context.get_or_insert_default().subtree = Some(path);
        let decided = request.leader_context.get_or_insert_default();
        decided.standing.get_or_insert(Standing::Exempt.into());
        decided.confined = Some(true);
    }
    Ok(())
}

fn check_request(limits: &MountLimits, request: &OmRequest) -> Result<()> {
    let Some(body) = &request.body else {
        return Ok(());
    };
    let mut is_beyond_files = request
        .context
        .as_ref()
        .is_some_and(|it| it.bypass_governance());
    ops::targets(body, &mut |target| {
        is_beyond_files |=
            matches!(target, Target::Key(_, _, key) if version::split(key).1.is_some());
    });
    let needed_by = if is_beyond_files {
        Mounts::None
    } else {
        ops::rights_of(body).needed_by
    };
    match needed_by {
        Mounts::None => Err(excluded(Role::Mount)),
        Mounts::Writable if limits.read_only => Err(denied(
            "the certificate of this host allows only reading: join it again without --read-only",
        )),
        Mounts::Writable | Mounts::All => Ok(()),
    }
}
