//! Registers backing files with the kernel for passthrough.

use std::io;
use std::os::fd::BorrowedFd;

use fuser::ReplyOpen;

use crate::cache::backing_file::{BackingRegistry, Registration};

/// fuser registers a backing file through the reply to an open.
pub(super) struct ReplyRegistry<'a>(pub(super) &'a ReplyOpen);

impl BackingRegistry for ReplyRegistry<'_> {
    fn register(&self, file: BorrowedFd<'_>) -> io::Result<Registration> {
        Ok(Box::new(self.0.open_backing(file)?))
    }
}
