//! The rack of a datanode.

use std::hash::{DefaultHasher, Hash, Hasher};

/// The rack of a datanode. Its counts spare each container a visit of all datanodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Rack {
    /// A hash of the name.
    pub(crate) id: u64,
    /// Writable datanodes in this rack, and in all racks. Set by [`crate::placement::count_racks`].
    pub(crate) writable: usize,
    pub(crate) writable_anywhere: usize,
}

impl Rack {
    /// Whether both are the same rack, whatever their counts.
    pub(crate) fn is(self, other: Self) -> bool {
        self.id == other.id
    }

    pub(crate) fn named(name: &str) -> Self {
        let mut hasher = DefaultHasher::new();
        name.hash(&mut hasher);
        Self {
            id: hasher.finish(),
            ..Self::default()
        }
    }
}
