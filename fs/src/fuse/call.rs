//! The name and the nodes of a request, and the treatment of its wait.

use crate::cache::alias::inode_of;

/// A request of the kernel.
#[derive(Debug, Clone, Copy)]
pub(super) struct Call {
    pub(super) op: &'static str,
    pub(super) node: u64,
    /// The new directory of a rename or a link. Otherwise `node`.
    pub(super) other: u64,
    pub(super) kind: Kind,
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
    /// Writes mapped pages for all processes, and so is never abandoned.
    WriteBack,
}

impl From<(&'static str, u64)> for Call {
    fn from((op, node): (&'static str, u64)) -> Self {
        let kind = match op {
            "read" => Kind::Read,
            "getattr" | "statx" | "statfs" | "access" | "readlink" | "getxattr" | "listxattr"
            | "lseek" | "getlk" | "open" | "opendir" | "releasedir" => Kind::Query,
            "lookup" | "readdir" | "readdirplus" | "fsync" | "fsyncdir" | "release" => {
                Kind::Ordered
            }
            _ => Kind::Change,
        };
        Self {
            op,
            node,
            other: node,
            kind,
        }
    }
}

impl Call {
    pub(super) fn and_node(self, other: u64) -> Self {
        Self { other, ..self }
    }

    pub(super) fn shares_node_with(&self, call: &Self) -> bool {
        let nodes = |call: &Self| [call.node, call.other].map(inode_of);
        nodes(self).iter().any(|node| nodes(call).contains(node))
    }
}
