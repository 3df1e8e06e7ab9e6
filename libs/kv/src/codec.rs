//! Encoding of keys and values.
//!
//! Key encodings preserve order: numbers are big-endian, text is UTF-8. Values are protobuf messages, so that fields
//! can be added without rewriting rows; [`Raw`] stores plain bytes.

use std::borrow::Cow;
use std::marker::PhantomData;

use ozone_common::ids::{
    ContainerId, DatanodeId, LocalId, PipelineId, SessionId, TransactionIndex,
};

/// A key or value that cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{what}: {reason}")]
pub struct CodecError {
    /// `key` or `value`.
    pub what: &'static str,
    pub reason: String,
}

impl CodecError {
    pub fn key(reason: impl ToString) -> Self {
        Self {
            what: "key",
            reason: reason.to_string(),
        }
    }

    pub fn value(reason: impl ToString) -> Self {
        Self {
            what: "value",
            reason: reason.to_string(),
        }
    }
}

/// A key type or its borrowed form.
pub trait EncodeKey {
    /// Appends the key's bytes.
    fn encode_to(&self, out: &mut Vec<u8>);

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(32);
        self.encode_to(&mut out);
        out
    }

    /// Like [`encode`](Self::encode), without a copy if the key holds its bytes.
    fn encoded(&self) -> Cow<'_, [u8]> {
        self.encode().into()
    }
}

/// A key type. Scans return keys in the order of their bytes.
pub trait KeyCodec: EncodeKey + Sized {
    /// The start of all keys of this type. It separates tables that share a column family.
    const TAG: &'static [u8] = b"";

    fn decode(bytes: &[u8]) -> Result<Self, CodecError>;

    /// Like [`decode`](Self::decode), but may keep the buffer.
    fn decode_owned(bytes: Vec<u8>) -> Result<Self, CodecError> {
        Self::decode(&bytes)
    }

    /// Whether the key belongs to another table whose rows lie between those of this one. Scans skip such keys.
    fn is_foreign(_bytes: &[u8]) -> bool {
        false
    }
}

/// A value type.
pub trait ValueCodec: Sized {
    fn encode(&self) -> Vec<u8>;

    fn decode(bytes: &[u8]) -> Result<Self, CodecError>;

    /// Like [`encode`](Self::encode), but may reuse a buffer of the value.
    fn encode_owned(self) -> Vec<u8> {
        self.encode()
    }

    /// Like [`decode`](Self::decode), but may keep the buffer.
    fn decode_owned(bytes: Vec<u8>) -> Result<Self, CodecError> {
        Self::decode(&bytes)
    }
}

/// Some fields of `V`, which decode from its bytes at a lower cost.
pub trait Projection<V>: ValueCodec {}

/// A value that [`Table::decode`](crate::Table::decode) decodes on demand.
#[derive(Debug)]
pub struct Encoded<V>(pub(crate) Vec<u8>, pub(crate) PhantomData<fn() -> V>);

impl<M: prost::Message + Default> ValueCodec for M {
    fn encode(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        M::decode(bytes).map_err(CodecError::value)
    }
}

/// A value stored without encoding.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Raw(pub Vec<u8>);

impl ValueCodec for Raw {
    fn encode(&self) -> Vec<u8> {
        self.0.clone()
    }

    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        Ok(Self(bytes.to_vec()))
    }

    fn encode_owned(self) -> Vec<u8> {
        self.0
    }

    fn decode_owned(bytes: Vec<u8>) -> Result<Self, CodecError> {
        Ok(Self(bytes))
    }
}

impl EncodeKey for [u8] {
    fn encode_to(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self);
    }
}

impl EncodeKey for Vec<u8> {
    fn encode_to(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self);
    }
}

impl KeyCodec for Vec<u8> {
    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        Ok(bytes.to_vec())
    }
}

impl EncodeKey for str {
    fn encode_to(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.as_bytes());
    }
}

impl EncodeKey for String {
    fn encode_to(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.as_bytes());
    }
}

impl KeyCodec for String {
    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let text = std::str::from_utf8(bytes).map_err(CodecError::key)?;
        Ok(text.to_owned())
    }
}

impl EncodeKey for u64 {
    fn encode_to(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.to_be_bytes());
    }
}

impl KeyCodec for u64 {
    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let array = bytes.try_into();
        let array = array.map_err(|_| CodecError::key(format!("{} bytes, not 8", bytes.len())))?;
        Ok(u64::from_be_bytes(array))
    }
}

impl EncodeKey for uuid::Uuid {
    fn encode_to(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.as_bytes());
    }
}

impl KeyCodec for uuid::Uuid {
    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        Self::from_slice(bytes).map_err(CodecError::key)
    }
}

macro_rules! id_key {
    ($inner:ty: $($id:ident),*) => {$(
        impl EncodeKey for $id {
            fn encode_to(&self, out: &mut Vec<u8>) {
                self.0.encode_to(out);
            }
        }

        impl KeyCodec for $id {
            fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
                <$inner as KeyCodec>::decode(bytes).map(Self)
            }
        }
    )*};
}

id_key!(u64: ContainerId, LocalId, SessionId, TransactionIndex);
id_key!(uuid::Uuid: DatanodeId, PipelineId);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_keep_their_order_in_bytes() {
        let numbers = [0u64, 1, 255, 256, 1 << 40, u64::MAX];
        let encoded: Vec<_> = numbers.iter().map(EncodeKey::encode).collect();
        assert!(encoded.is_sorted());
        for (number, bytes) in numbers.iter().zip(&encoded) {
            assert_eq!(<u64 as KeyCodec>::decode(bytes).unwrap(), *number);
        }
    }

    #[test]
    fn wrong_bytes_are_refused() {
        assert!(<u64 as KeyCodec>::decode(b"short").is_err());
        assert!(<String as KeyCodec>::decode(&[0xff]).is_err());
        assert!(<DatanodeId as KeyCodec>::decode(b"short").is_err());
        assert!(<String as ValueCodec>::decode(&[0xff]).is_err());
    }
}
