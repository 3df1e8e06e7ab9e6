//! The synchronous create at the end of a batch (docs/design/caching.md). It must not overtake the mount's buffered changes, and
//! shares their command.

use ozone_proto::namespace::{Change, CreateRequest, CreateResponse};

use crate::error::Result;
use crate::ops::inode::create;
use crate::ops::operation::{LeaseEffects, check_rights};
use crate::state::apply::CommandContext;
use crate::store::BatchOverlay;

/// Applies the create, and adds its invalidations to `changes`. Returns `None` for a refusal: the mount then sends the
/// create alone, and gets the reason.
pub(super) fn apply(
    request: &CreateRequest,
    command: &CommandContext,
    rows: &mut BatchOverlay,
    changes: &mut Vec<Change>,
) -> Result<Option<CreateResponse>> {
    let is_plain = request.exclusive
        && !request.unnamed
        && !request.dir.is_some_and(|dir| dir.is_object_store())
        && request.object_id == 0
        && !LeaseEffects::system_call_in(request.dir).beyond_buckets;
    if !is_plain {
        return Ok(None);
    }
    let applied = command.apply(rows, |apply| {
        if let Some(principal) = &command.principal {
            check_rights(principal, request, apply)?;
        }
        create::apply(request, apply)
    });
    match applied {
        Ok((created, new)) => {
            changes.extend(new);
            Ok(Some(created))
        }
        Err(refusal) if refusal.is_refusal() => Ok(None),
        Err(fault) => Err(fault),
    }
}
