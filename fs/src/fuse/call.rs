//! The name and the nodes of a request, and the treatment of its wait.

use crate::cache::alias::inode_of;
use crate::cache::write_buffer::request::Write;
use crate::kernel::page_size;

/// A request of the kernel.
#[derive(Debug, Clone, Copy)]
pub(super) struct Call {
    pub(super) op: &'static str,
    pub(super) node: u64,
    /// The new directory of a rename or a link. Otherwise `node`.
    pub(super) other: u64,
    pub(super) kind: Kind,
    /// The start and end of the bytes whose pages the kernel may keep locked until the reply.
    pub(super) locked: Option<(u64, u64)>,
}

/// Decides the end of a request whose caller is [killed](super::abandoned).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Is cancelled.
    Read,
    /// Is cancelled, also to free a [slot](super::page_reads).
    PageRead,
    /// Runs to its end.
    Query,
    /// Runs to its end. Begins after the abandoned changes of its nodes.
    Ordered,
    /// Like `Ordered`, and delays later requests once it is abandoned.
    Change,
    /// Like `Ordered`. No caller waits, so it is abandoned once it is slow, which frees its slot.
    Release,
    /// Writes mapped pages for all processes, and so is never abandoned.
    WriteBack,
}

impl From<(&'static str, u64)> for Call {
    fn from((op, node): (&'static str, u64)) -> Self {
        let kind = match op {
            "read" => Kind::Read,
            "getattr" | "statx" | "statfs" | "access" | "readlink" | "getxattr" | "listxattr"
            | "lseek" | "getlk" | "open" | "opendir" | "releasedir" => Kind::Query,
            "lookup" | "readdir" | "readdirplus" | "fsync" | "fsyncdir" | "syncfs" => Kind::Ordered,
            "release" => Kind::Release,
            _ => Kind::Change,
        };
        Self {
            op,
            node,
            other: node,
            kind,
            locked: None,
        }
    }
}

impl Call {
    pub(super) fn read(node: u64, offset: u64, size: u32, is_cached: bool) -> Self {
        let mut call = Self::from(("read", node));
        if is_cached {
            call.kind = Kind::PageRead;
            call.locked = Some((offset, offset.saturating_add(size.into())));
        }
        call
    }

    pub(super) fn write(node: u64, write: Write, is_write_back: bool) -> Self {
        let mut call = Self::from(("write", node));
        let end = write.offset.saturating_add(write.length as u64);
        if is_write_back {
            call.kind = Kind::WriteBack;
        } else if write.lock_owner.is_none() {
            call.locked = locked_by_write(write.offset, end, page_size() as u64);
        }
        call
    }

    /// Whether a second run could repeat a change, or open a second handle.
    pub(super) fn must_run_once(&self) -> bool {
        match self.kind {
            Kind::Change => self.changes_files(),
            Kind::Query => matches!(self.op, "open" | "opendir"),
            kind => kind == Kind::WriteBack,
        }
    }

    /// Whether a program asks for a change of content, attributes or names.
    pub(super) fn changes_files(&self) -> bool {
        self.kind == Kind::Change && !matches!(self.op, "flush" | "setlk" | "unlock")
    }

    pub(super) fn and_node(self, other: u64) -> Self {
        Self { other, ..self }
    }

    pub(super) fn shares_node_with(&self, call: &Self) -> bool {
        self.uses(call.node) || self.uses(call.other)
    }

    pub(super) fn uses(&self, node: u64) -> bool {
        [self.node, self.other]
            .map(inode_of)
            .contains(&inode_of(node))
    }
}

/// Returns the bytes that stay locked during a cached write of `start..end`. The write ends at its first incomplete page, and
/// keeps only that one.
fn locked_by_write(start: u64, end: u64, page_size: u64) -> Option<(u64, u64)> {
    let last_page = end.saturating_sub(1) / page_size * page_size;
    let is_incomplete = !(start | end).is_multiple_of(page_size);
    is_incomplete.then_some((last_page, last_page.saturating_add(page_size)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cached_write_locks_all_of_an_incomplete_page_of_any_size() {
        assert_eq!(locked_by_write(4096, 8192, 4096), None);
        assert_eq!(locked_by_write(0, 5000, 4096), Some((4096, 8192)));
        assert_eq!(locked_by_write(4096, 8192, 65536), Some((0, 65536)));
    }
}
