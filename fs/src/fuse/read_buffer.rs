//! Keeps the end of a server from failing the request that one of its readers is receiving.
//!
//! Suppose that the kernel copies a write into pages of the reader's buffer that were never touched, and another thread ends the
//! process. The fatal signal interrupts the page fault, and the kernel fails the write with EIO, where it would otherwise send
//! it to the next server. A copy into present pages is not interrupted.

use std::cell::Cell;

use fuser::Request;
use nix::libc;

use crate::fuse::init::MAX_WRITE;
use crate::kernel::page_size;

/// Makes the pages for the largest request present, once for each reader. Without `FUSE_ALLOW_IDMAP`, `req` lies at the start
/// of fuser's buffer, which is larger.
pub(super) fn populate(req: &Request) {
    thread_local! {
        static IS_POPULATED: Cell<bool> = const { Cell::new(false) };
    }
    if IS_POPULATED.replace(true) {
        return;
    }
    let page = page_size();
    let header = std::ptr::from_ref(req).cast::<libc::c_void>().cast_mut();
    let start = header.map_addr(|it| it - it % page);
    // SAFETY: this advice changes neither the content nor the protection of any page, whatever the range.
    #[allow(unsafe_code)]
    let _ = unsafe {
        // Fails before Linux 5.14, where an upgrade stops the readers first.
        libc::madvise(
            start,
            MAX_WRITE as usize + 2 * page,
            libc::MADV_POPULATE_WRITE,
        )
    };
}
