//! The entries that readdir returns, for all trees.

use std::time::Duration;

use crate::cache::attr::Attr;

/// One entry of a listing.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DirEntry<'a> {
    /// The name.
    pub(crate) name: &'a [u8],
    /// The position after this entry.
    pub(crate) next: u64,
    /// Attributes. Only number and kind are valid for `.` and `..`, and in a listing without `plus`.
    pub(crate) attr: Attr,
    /// How long the kernel may cache name and attributes.
    pub(crate) valid: Duration,
}

/// Receives an entry. Returns true if the entry does not fit.
pub(crate) type Sink<'a> = dyn FnMut(DirEntry<'_>) -> bool + Send + 'a;

/// Emits `.` and `..` of the directory with the attributes `own`. Returns true if the sink is full.
pub(crate) fn emit_dots(own: Attr, parent: u64, position: u64, sink: &mut Sink<'_>) -> bool {
    let parent = Attr { ino: parent, ..own };
    let dots: [(&[u8], Attr); 2] = [(b".", own), (b"..", parent)];
    let mut rest = (0..).zip(dots).skip_while(|(at, _)| *at < position);
    rest.any(|(at, (name, attr))| {
        sink(DirEntry {
            name,
            next: at + 1,
            attr,
            valid: Duration::ZERO,
        })
    })
}
