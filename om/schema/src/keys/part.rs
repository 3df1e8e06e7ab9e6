//! The encoding of binary keys: their parts in order, with each number as 8 bytes, big endian.

use ozone_common::ids::{BlockId, ContainerId, SessionId};
use ozone_kv::{KeyCodec, Keys};
use ozone_proto::ids::{BucketId, ObjectId, VolumeId};

pub(super) trait Part: Sized {
    fn write(&self, out: &mut Vec<u8>);

    /// Removes the part from the start of `bytes`.
    fn read(bytes: &mut &[u8]) -> Option<Self>;
}

/// Selects the keys that begin with `first`.
pub(super) fn select<K: KeyCodec>(first: impl Part) -> Keys<K> {
    Keys::with_prefix(tagged(K::TAG, first))
}

pub(super) fn tagged(tag: &[u8], parts: impl Part) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(32);
    bytes.extend_from_slice(tag);
    parts.write(&mut bytes);
    bytes
}

impl<const N: usize> Part for [u8; N] {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        bytes.split_off(..N)?.try_into().ok()
    }
}

impl Part for u64 {
    fn write(&self, out: &mut Vec<u8>) {
        self.to_be_bytes().write(out);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        Part::read(bytes).map(Self::from_be_bytes)
    }
}

/// A number that may end a key.
impl Part for Option<u64> {
    fn write(&self, out: &mut Vec<u8>) {
        if let Some(number) = self {
            number.write(out);
        }
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        Some(u64::read(bytes))
    }
}

/// A name, which ends a key.
impl Part for Vec<u8> {
    fn write(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        Some(std::mem::take(bytes).to_vec())
    }
}

impl<A: Part, B: Part> Part for (A, B) {
    fn write(&self, out: &mut Vec<u8>) {
        self.0.write(out);
        self.1.write(out);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        Some((A::read(bytes)?, B::read(bytes)?))
    }
}

impl Part for BlockId {
    fn write(&self, out: &mut Vec<u8>) {
        (self.container, self.local.0).write(out);
    }

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        Some(Self::new(u64::read(bytes)?, u64::read(bytes)?))
    }
}

macro_rules! id_parts {
    ($($id:ty),*) => {$(
        impl Part for $id {
            fn write(&self, out: &mut Vec<u8>) {
                self.0.write(out);
            }

            fn read(bytes: &mut &[u8]) -> Option<Self> {
                u64::read(bytes).map(Self)
            }
        }
    )*};
}

id_parts!(BucketId, ContainerId, ObjectId, SessionId, VolumeId);

/// Defines keys that consist of an optional `tag` and their fields. `foreign` implements [`KeyCodec::is_foreign`].
macro_rules! binary_keys {
    ($(
        $(#[$meta:meta])*
        struct $name:ident $(tag($tag:expr))? $(foreign($foreign:expr))? {
            $($(#[$doc:meta])* $field:ident: $part:ty),* $(,)?
        }
    )*) => {$(
        $(#[$meta])*
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub struct $name {
            $($(#[$doc])* pub $field: $part),*
        }

        impl $name {
            /// Takes the fields in the order of their encoding.
            pub const fn new($($field: $part),*) -> Self {
                Self { $($field),* }
            }
        }

        impl Part for $name {
            fn write(&self, out: &mut Vec<u8>) {
                out.extend_from_slice(Self::TAG);
                $(self.$field.write(out);)*
            }

            fn read(bytes: &mut &[u8]) -> Option<Self> {
                *bytes = bytes.strip_prefix(Self::TAG)?;
                Some(Self { $($field: Part::read(bytes)?),* })
            }
        }

        impl EncodeKey for $name {
            fn encode_to(&self, out: &mut Vec<u8>) {
                self.write(out);
            }
        }

        impl KeyCodec for $name {
            $(const TAG: &'static [u8] = $tag;)?

            fn decode(mut bytes: &[u8]) -> Result<Self, CodecError> {
                let key = Self::read(&mut bytes).filter(|_| bytes.is_empty());
                key.ok_or_else(|| CodecError::key(concat!("expected ", stringify!($name))))
            }

            $(fn is_foreign(bytes: &[u8]) -> bool {
                $foreign(bytes)
            })?
        }
    )*};
}

pub(super) use binary_keys;
