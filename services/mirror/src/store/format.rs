//! The messages and the index keys of a mirror in a store. Every later release must read them.

use crate::protection::Protections;

use std::ops::Range;

use bytes::Bytes;
use ozone_client::proto::{ByteRange, InodeRow, MirrorRound};
use ozone_client::wire::om::BucketInfo;
use prost::Message;

/// A file is cut into chunks at the multiples of this offset.
pub(super) const CHUNK_BYTES: u64 = 1 << 20;

/// The content of the only object that changes, and of its copy.
#[derive(Clone, Message)]
pub(super) struct Manifest {
    /// The id of the mirror.
    #[prost(string, tag = "1")]
    pub(super) mirror: String,
    /// The identity of the source.
    #[prost(string, tag = "2")]
    pub(super) source: String,
    #[prost(message, required, tag = "3")]
    pub(super) bucket: BucketInfo,
    #[prost(message, optional, tag = "4")]
    pub(super) complete: Option<Tree>,
    #[prost(message, optional, tag = "5")]
    pub(super) pending: Option<Tree>,
    /// Counts the attempts at a round. It is the upper half of the numbers of their packs.
    #[prost(uint64, tag = "6")]
    pub(super) epoch: u64,
    /// Random, so that two writers never store the same manifest.
    #[prost(string, tag = "7")]
    pub(super) writer: String,
    /// Set while the writer may store packs: no tree refers to those from this number on.
    #[prost(uint64, optional, tag = "8")]
    pub(super) unrecorded_from: Option<u64>,
    /// The weight of all recorded packs, without the garbage of `collections`.
    #[prost(uint64, tag = "9")]
    pub(super) stored_bytes: u64,
    /// The time for which a replaced round stays in `earlier`.
    #[prost(uint64, tag = "10")]
    pub(super) keep_ms: u64,
    /// The oldest is first.
    #[prost(message, repeated, tag = "11")]
    pub(super) earlier: Vec<Tree>,
    /// Those whose garbage is still stored. The newest is first.
    #[prost(message, repeated, tag = "12")]
    pub(super) collections: Vec<Collection>,
    /// The weight of all recorded packs. A listing with another sum makes a round search the index for losses.
    #[prost(uint64, tag = "13")]
    pub(super) pack_bytes: u64,
    /// A page of the index has only one copy left, until a collection rewrites it.
    #[prost(bool, tag = "14")]
    pub(super) needs_collection: bool,
}

/// Of the packs below `first_pack`, the rounds from the number `round` on need only those with chunks of `runs`.
#[derive(Clone, Message)]
pub(super) struct Collection {
    #[prost(uint64, tag = "1")]
    pub(super) round: u64,
    #[prost(uint64, tag = "2")]
    pub(super) first_pack: u64,
    #[prost(message, repeated, tag = "3")]
    pub(super) runs: Vec<Run>,
}

/// The files of one round.
#[derive(Clone, Message)]
pub(super) struct Tree {
    #[prost(message, required, tag = "1")]
    pub(super) round: MirrorRound,
    /// The oldest is first.
    #[prost(message, repeated, tag = "2")]
    pub(super) runs: Vec<Run>,
    /// An estimate, which each collection corrects.
    #[prost(uint64, tag = "3")]
    pub(super) live_bytes: u64,
    /// The index has no content of files with higher ids.
    #[prost(uint64, tag = "4")]
    pub(super) highest_file: u64,
    /// In a pending round, the first unfinished page of changes, and the omitted files before it.
    #[prost(bytes = "bytes", tag = "5")]
    pub(super) cursor: Bytes,
    #[prost(sint64, tag = "6")]
    pub(super) omitted: i64,
    /// Identifies the snapshot in references to its files.
    #[prost(uint64, tag = "7")]
    pub(super) snapshot_index: u64,
    /// The end of the round by the clock of the mirror's host. An intruder in the source's cluster sets `created_ms`.
    #[prost(uint64, optional, tag = "8")]
    pub(super) stored_ms: Option<u64>,
    /// Release 0.4.0 has stored only the latest settings, in the manifest.
    #[prost(message, optional, tag = "20")]
    pub(super) protections: Option<Protections>,
    /// The index may have [`Skipped`] records.
    #[prost(bool, tag = "13")]
    pub(super) has_skips: bool,
    /// A page of the index is lost, so the next round starts with an empty one.
    #[prost(bool, tag = "14")]
    pub(super) is_broken: bool,
    /// The round has begun with an empty index, so it can continue without a common snapshot.
    #[prost(bool, tag = "30")]
    pub(super) is_whole: bool,
}

/// Sorted records, in a tree with `height` levels of pages.
#[derive(Clone, Message)]
pub(super) struct Run {
    #[prost(message, required, tag = "1")]
    pub(super) root: Blob,
    #[prost(uint32, tag = "2")]
    pub(super) height: u32,
    #[prost(uint64, tag = "3")]
    pub(super) bytes: u64,
}

/// A range of a pack.
#[derive(Clone, Message)]
pub(super) struct Blob {
    #[prost(uint64, tag = "1")]
    pub(super) pack: u64,
    #[prost(uint32, tag = "2")]
    pub(super) offset: u32,
    #[prost(uint32, tag = "3")]
    pub(super) length: u32,
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) sha256: Bytes,
    /// A second pack with the same content. Pages have one, because their loss would take intact files along.
    #[prost(uint64, optional, tag = "5")]
    pub(super) twin: Option<u64>,
}

/// Above the lowest level, each record has the first key and the [`Blob`] of a page.
#[derive(Message)]
pub(super) struct Page {
    #[prost(message, repeated, tag = "1")]
    pub(super) records: Vec<Record>,
}

/// Without a value, it hides the key in older runs.
#[derive(Clone, Message)]
pub(super) struct Record {
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) key: Bytes,
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub(super) value: Option<Bytes>,
}

impl Record {
    pub(super) fn new(key: Bytes, value: &impl Message) -> Self {
        Self {
            key,
            value: Some(value.encode_to_vec().into()),
        }
    }

    pub(super) fn parse<M: Message + Default>(&self) -> Result<M, prost::DecodeError> {
        M::decode(self.value.clone().unwrap_or_default())
    }
}

/// The content that the chunks of a file have.
#[derive(Clone, Copy, Message)]
pub(super) struct Version {
    #[prost(uint64, tag = "1")]
    pub(super) data_version: u64,
    #[prost(uint64, tag = "2")]
    pub(super) size: u64,
    /// Set until all chunks are stored.
    #[prost(uint64, optional, tag = "3")]
    pub(super) next_chunk: Option<u64>,
}

/// Marks a file that the next round must send whole. Its [`Version`] is empty, or that of a transfer which has begun.
#[derive(Message)]
pub(super) struct Skipped {
    /// The last good copy, to which the chunks of the file belong.
    #[prost(message, optional, tag = "1")]
    pub(super) good: Option<InodeRow>,
    /// The digest of the path of `good`, and of the rights above it. Without it, the file counts as moved.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub(super) place: Option<Bytes>,
}

impl Skipped {
    pub(super) fn records(&self, file: u64) -> [Record; 2] {
        [
            Record::new(Key::Skipped(file).encode(), self),
            Record::new(Key::Version(file).encode(), &Version::default()),
        ]
    }
}

/// `data` joins these ranges of the file. The rest of the chunk is a hole.
#[derive(Message)]
pub(super) struct Chunk {
    #[prost(message, repeated, tag = "1")]
    pub(super) ranges: Vec<ByteRange>,
    #[prost(message, required, tag = "2")]
    pub(super) data: Blob,
}

/// A key of the index. The first number is an object id of the source. The keys of a file sort in this order.
#[derive(Clone, Copy)]
pub(super) enum Key<'a> {
    /// A name in a directory, with its `InodeRow`. The root has the empty name in directory 0.
    Entry(u64, &'a [u8]),
    /// A directory and a name of a file. Content without a link is garbage.
    Link(u64, u64, &'a [u8]),
    Version(u64),
    Chunk(u64, u64),
    /// These follow the keys of all files.
    Skipped(u64),
}

impl<'a> Key<'a> {
    pub(super) fn encode(self) -> Bytes {
        let bytes = u64::to_be_bytes;
        Bytes::from(match self {
            Self::Entry(dir, name) => [&b"e"[..], &bytes(dir), name].concat(),
            Self::Link(file, dir, name) => {
                [&b"f"[..], &bytes(file), &[0], &bytes(dir), name].concat()
            }
            Self::Skipped(file) => [&b"s"[..], &bytes(file)].concat(),
            Self::Version(file) => [&b"f"[..], &bytes(file), &[1]].concat(),
            Self::Chunk(file, number) => [&b"f"[..], &bytes(file), &[2], &bytes(number)].concat(),
        })
    }

    pub(super) fn decode(key: &'a [u8]) -> Option<Self> {
        let number = |bytes: &'a [u8]| {
            bytes
                .split_first_chunk()
                .map(|(it, rest)| (u64::from_be_bytes(*it), rest))
        };
        let (table, rest) = key.split_first()?;
        match (table, number(rest)?) {
            (b'e', (dir, name)) => Some(Self::Entry(dir, name)),
            (b'f', (file, [0, rest @ ..])) => {
                number(rest).map(|(dir, name)| Self::Link(file, dir, name))
            }
            (b'f', (file, [1])) => Some(Self::Version(file)),
            (b'f', (file, [2, rest @ ..])) => {
                number(rest).map(|(chunk, _)| Self::Chunk(file, chunk))
            }
            (b's', (file, [])) => Some(Self::Skipped(file)),
            _ => None,
        }
    }

    pub(super) fn up_to(self, end: Self) -> Range<Bytes> {
        self.encode()..end.encode()
    }

    pub(super) fn all() -> Range<Bytes> {
        Bytes::new()..Bytes::from_static(&[u8::MAX])
    }
}
