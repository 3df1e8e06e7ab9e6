//! Tells whether more of the same `writev` follows an append.
//!
//! Each buffer takes one of the 256 pages of a request. So the kernel splits a `writev` of 400 short lines, and no request
//! says that it is a part (tests/upstream/fuse-splits-an-append.sh). `/proc` shows the call of the waiting thread, and with it the
//! total length. The kernel holds the file's lock for the whole call, so no other append comes between its parts.

use std::num::NonZeroU32;

use ozone_macros::boxed_async;

use crate::cache::inode::Inode;
use crate::host::processes::{VectorWrite, vector_write_length};

/// A request with all its pages has at least one byte in each.
const MIN_FIRST_PART: usize = 256;

/// The `writev` calls that append to one file.
#[derive(Debug, Default)]
pub(crate) struct VectorAppends {
    /// Whether an append has come from `writev`. `None` until the first look into `/proc`.
    is_used: Option<bool>,
    /// The thread of the present call, and the number of its bytes that have not arrived.
    rest: Option<(NonZeroU32, u64)>,
}

impl VectorAppends {
    /// Counts a further part of the present call. Returns whether more follows, or `None` if this is another call.
    fn continue_call(&mut self, thread: NonZeroU32, length: u64) -> Option<bool> {
        let (_, rest) = self.rest.take().filter(|it| it.0 == thread)?;
        Some(self.expect(thread, rest.checked_sub(length)?))
    }

    fn expect(&mut self, thread: NonZeroU32, rest: u64) -> bool {
        self.rest = (rest > 0).then_some((thread, rest));
        rest > 0
    }
}

#[boxed_async]
impl Inode {
    /// Whether an append of `length` bytes needs [`Self::has_further_part`]. That costs more than buffering it, so a file
    /// that only this mount writes is spared once its first append has come from another call.
    pub(crate) fn may_have_further_part(&self, length: usize) -> bool {
        let (is_used, has_rest) = {
            let state = self.data().vector_appends.lock();
            (state.is_used, state.rest.is_some())
        };
        let is_shared = || self.has_other_writer() || self.recently_resized();
        has_rest || (length >= MIN_FIRST_PART && (is_used != Some(false) || is_shared()))
    }

    /// Whether the call of `thread` may append more than the `length` bytes for whose reply it waits.
    pub(crate) async fn has_further_part(&self, thread: Option<NonZeroU32>, length: usize) -> bool {
        let (state, length) = (&self.data().vector_appends, length as u64);
        if let Some(has_rest) = thread.and_then(|it| state.lock().continue_call(it, length)) {
            return has_rest;
        }
        let call = vector_write_length(thread).await;
        let mut state = state.lock();
        state.is_used = state
            .is_used
            .max(Some(matches!(call, Some(VectorWrite::Length(_)))));
        thread.zip(call).is_some_and(|(thread, call)| match call {
            VectorWrite::Length(total) => state.expect(thread, total.saturating_sub(length)),
            // Expecting a part that never comes only delays other clients.
            VectorWrite::Unknown => true,
        })
    }

    /// Follows an append that has failed, and so has ended its call.
    pub(crate) fn end_vector_append(&self) {
        self.data().vector_appends.lock().rest = None;
    }
}
