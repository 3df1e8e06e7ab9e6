//! The cost of a request for admission, from its size and the declarations of its verb.

use ozone_proto::om::OmRequest;
use prost::Message;

use crate::ops;
use crate::ops::operation::RowBound;
use crate::replica::admission::Cost;

/// The memory of a request's task, its stream and a small reply.
const FIXED_BYTES: usize = 32 << 10;
/// A write exists as the request, its prepared copy and the command.
const COPIES: usize = 3;
/// This many bytes or items weigh as much in the log as a small command.
const BYTES_PER_COMMAND: usize = 16 << 10;
const ITEMS_PER_COMMAND: usize = 8;
/// Lets a sole user keep enough large commands in flight.
const MAX_COMMAND: usize = 16;

/// Returns `None` for a request that passes admission.
pub(super) fn of(request: &OmRequest) -> Option<Cost> {
    let body = request
        .body
        .as_ref()
        .filter(|body| !ops::verb(body).is_heartbeat)?;
    let size = request.encoded_len();
    let rows = match ops::plan(body).rows {
        RowBound::Few => 1,
        RowBound::Limited | RowBound::Background => 2,
        RowBound::PerItem(items) => 1 + items / ITEMS_PER_COMMAND,
    };
    Some(Cost {
        bytes: FIXED_BYTES + COPIES * size,
        command: (rows + size / BYTES_PER_COMMAND).min(MAX_COMMAND),
        unblocks_others: ops::verb(body).unblocks_others,
    })
}
