//! The values that are not whole messages of `namespace.proto`.

use ozone_kv::{CodecError, EncodeKey, KeyCodec, Projection, ValueCodec};
use ozone_proto::namespace::{BucketRow, InodeRow, InodeShare, MirrorState};
use ozone_proto::settings::Versioning;

use crate::keys::decimal::InodeKey;
use crate::keys::kept_files::KeptFileKey;
use crate::keys::named::{AccessId, BucketKey, SnapshotKey, UserKey};

/// A number of 8 bytes, big endian.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Counter(pub u64);

impl ValueCodec for Counter {
    fn encode(&self) -> Vec<u8> {
        self.0.to_be_bytes().to_vec()
    }

    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let bytes = bytes.try_into().map_err(CodecError::value)?;
        Ok(Self(u64::from_be_bytes(bytes)))
    }
}

/// The name of a volume, as plain text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeName(pub String);

impl ValueCodec for VolumeName {
    fn encode(&self) -> Vec<u8> {
        self.0.as_bytes().to_vec()
    }

    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        Self::decode_owned(bytes.to_vec())
    }

    fn decode_owned(bytes: Vec<u8>) -> Result<Self, CodecError> {
        String::from_utf8(bytes)
            .map(Self)
            .map_err(CodecError::value)
    }
}

/// The value of an index is the key of another table.
macro_rules! keys_as_values {
    ($($key:ty),*) => {$(
        impl ValueCodec for $key {
            fn encode(&self) -> Vec<u8> {
                EncodeKey::encode(self)
            }

            fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
                KeyCodec::decode(bytes)
            }

            fn decode_owned(bytes: Vec<u8>) -> Result<Self, CodecError> {
                KeyCodec::decode_owned(bytes)
            }
        }
    )*};
}

keys_as_values!(
    AccessId,
    BucketKey,
    InodeKey,
    KeptFileKey,
    SnapshotKey,
    UserKey
);

/// The fields of a [`BucketRow`] that locate its content.
#[derive(prost::Message)]
pub struct BucketIds {
    #[prost(message, optional, tag = "2")]
    pub inode: Option<InodeId>,
    #[prost(uint64, tag = "5")]
    pub volume_id: u64,
    #[prost(string, tag = "14")]
    pub source_bucket: String,
    #[prost(bool, tag = "2340")]
    pub hidden: bool,
}

impl Projection<BucketRow> for BucketIds {}

/// The versioning of a [`BucketRow`].
#[derive(prost::Message)]
pub struct BucketVersioning {
    #[prost(message, optional, tag = "2400")]
    pub versioning: Option<Versioning>,
}

impl Projection<BucketRow> for BucketVersioning {}

/// The state of a [`BucketRow`] as the target of a mirror.
#[derive(prost::Message)]
pub struct BucketMirror {
    #[prost(bool, tag = "2340")]
    pub hidden: bool,
    #[prost(message, optional, tag = "2350")]
    pub mirror: Option<MirrorState>,
}

impl Projection<BucketRow> for BucketMirror {}

/// The object id of an [`InodeRow`].
#[derive(prost::Message)]
pub struct InodeId {
    #[prost(uint64, tag = "2")]
    pub id: u64,
}

impl Projection<InodeRow> for InodeId {}

/// The object id and the arrival of an [`InodeRow`].
#[derive(prost::Message)]
pub struct InodeArrival {
    #[prost(uint64, tag = "2")]
    pub id: u64,
    #[prost(uint64, tag = "37")]
    pub arrival_ms: u64,
    #[prost(uint64, tag = "137")]
    pub kept_date_ms: u64,
}

impl Projection<InodeRow> for InodeArrival {}

/// The fields of an [`InodeRow`] that show a write lease.
#[derive(prost::Message)]
pub struct InodeWriter {
    #[prost(uint64, tag = "2")]
    pub id: u64,
    #[prost(uint64, tag = "400")]
    pub hsync_client: u64,
}

impl Projection<InodeRow> for InodeWriter {}

/// The fields of an [`InodeRow`] that count for its owner.
#[derive(Debug, PartialEq)]
pub struct OwnerShare(pub InodeShare);

impl ValueCodec for OwnerShare {
    fn encode(&self) -> Vec<u8> {
        self.0.encode()
    }

    fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        InodeShare::decode(bytes).map(Self)
    }
}

impl Projection<InodeRow> for OwnerShare {}
