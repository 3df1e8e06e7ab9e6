//! One entry of a snapshot diff.

use ozone_proto::om::DiffReportEntryProto;
use ozone_proto::om::diff_report_entry_proto::DiffTypeProto;

/// A changed path. Reports list the variants in this order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiffEntry {
    /// Exists only in the first snapshot.
    Deleted(Vec<u8>),
    /// The old and the new path.
    Renamed(Vec<u8>, Vec<u8>),
    /// Exists only in the second snapshot.
    Created(Vec<u8>),
    /// The content or attributes differ. The path is from the first snapshot.
    Modified(Vec<u8>),
}

const DELETED: u8 = 1;
const RENAMED: u8 = 2;
const CREATED: u8 = 3;
const MODIFIED: u8 = 4;
/// Terminates a path. Names cannot contain NUL.
const END: u8 = 0;

impl DiffEntry {
    /// Converts to the protocol message, whose paths begin with `./`.
    pub fn entry(&self) -> DiffReportEntryProto {
        let text = |path: &[u8]| Some(format!("./{}", String::from_utf8_lossy(path)));
        let (kind, source, target) = match self {
            Self::Deleted(path) => (DiffTypeProto::Delete, text(path), None),
            Self::Renamed(from, to) => (DiffTypeProto::Rename, text(from), text(to)),
            Self::Created(path) => (DiffTypeProto::Create, text(path), None),
            Self::Modified(path) => (DiffTypeProto::Modify, text(path), None),
        };
        DiffReportEntryProto {
            diff_type: Some(kind.into()),
            source_path: source,
            target_path: target,
        }
    }

    /// Encodes the entry so that byte order equals report order.
    pub(super) fn encode(&self) -> Vec<u8> {
        match self {
            Self::Deleted(path) => [&[DELETED], path.as_slice()].concat(),
            Self::Renamed(from, to) => [&[RENAMED], from.as_slice(), &[END], to].concat(),
            Self::Created(path) => [&[CREATED], path.as_slice()].concat(),
            Self::Modified(path) => [&[MODIFIED], path.as_slice()].concat(),
        }
    }

    /// Reverses [`encode`](Self::encode).
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (kind, path) = bytes.split_first()?;
        Some(match *kind {
            DELETED => Self::Deleted(path.to_vec()),
            CREATED => Self::Created(path.to_vec()),
            MODIFIED => Self::Modified(path.to_vec()),
            RENAMED => {
                let end = path.iter().position(|byte| *byte == END)?;
                Self::Renamed(path[..end].to_vec(), path[end + 1..].to_vec())
            }
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_preserves_order_and_round_trips() {
        let path = |text: &str| text.as_bytes().to_vec();
        let lines = [
            DiffEntry::Deleted(path("a")),
            DiffEntry::Deleted(path("a/b")),
            DiffEntry::Renamed(path("a"), path("z")),
            DiffEntry::Renamed(path("a b"), path("a")),
            DiffEntry::Created(path("a")),
            DiffEntry::Modified(path("a")),
        ];
        assert!(lines.is_sorted());
        let encoded = lines.clone().map(|line| line.encode());
        assert!(encoded.is_sorted());
        let decoded = encoded.map(|bytes| DiffEntry::decode(&bytes));
        assert_eq!(decoded, lines.map(Some));
    }
}
