//! Keys of names. The names of volumes and buckets have no slash.

use std::borrow::Cow;
use std::fmt;

use ozone_kv::{CodecError, EncodeKey, KeyCodec, Keys};
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::BucketRow;

use super::part::select;

/// Defines keys that hold their bytes.
macro_rules! named_keys {
    ($($(#[$doc:meta])* struct $name:ident $(tag($tag:expr))?;)*) => {$(
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub struct $name(Vec<u8>);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                String::from_utf8_lossy(&self.0).fmt(f)
            }
        }

        impl EncodeKey for $name {
            fn encode_to(&self, out: &mut Vec<u8>) {
                out.extend_from_slice(&self.0);
            }

            fn encode(&self) -> Vec<u8> {
                self.0.clone()
            }

            fn encoded(&self) -> Cow<'_, [u8]> {
                Cow::Borrowed(&self.0)
            }
        }

        impl KeyCodec for $name {
            $(const TAG: &'static [u8] = $tag;)?

            fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
                Ok(Self(bytes.to_vec()))
            }

            fn decode_owned(bytes: Vec<u8>) -> Result<Self, CodecError> {
                Ok(Self(bytes))
            }
        }
    )*};
}

named_keys! {
    /// `/<volume>`
    struct VolumeKey;
    /// `/<volume>/<bucket>`
    struct BucketKey;
    /// `/<volume>/<bucket>/<key>`
    struct ObjectKey;
    /// `/<volume>/<bucket>/<snapshot>`
    struct SnapshotKey;
    /// `/<volume>/<bucket>/<key>/<client id>`
    struct OpenKey;
    /// `/<volume>/<bucket>/<key>/<upload id>`
    struct UploadKey;
    /// `<upload id>/`, part number (4 bytes, big endian)
    struct PartKey;
    /// The access id of an S3 key.
    struct AccessId;
    /// `#S3KEY/<user>/<access id>`. A user name has no slash.
    struct S3UserKey tag(b"#S3KEY/");
    /// `#USER/<user>`
    struct UserKey tag(b"#USER/");
    /// `#GROUP/<group>`
    struct GroupKey tag(b"#GROUP/");
    /// `#POLICY/<policy>`
    struct PolicyKey tag(b"#POLICY/");
    /// `#ISSUER/<name>`
    struct IssuerKey tag(b"#ISSUER/");
    /// `#WEBHOOK/<name>`
    struct WebhookKey tag(b"#WEBHOOK/");
    /// `#ACCOUNT/<uid>`
    struct AccountKey tag(b"#ACCOUNT/");
    /// `#REVOCATION/<id>`
    struct RevocationKey tag(b"#REVOCATION/");
    /// `#OWNER/`, bucket id (8 bytes, big endian), user, 0xff, gid (4 bytes, big endian). No UTF-8 text has 0xff.
    struct OwnerKey tag(b"#OWNER/");
}

/// Returns the bytes after so many slashes.
fn after_slashes(key: &[u8], slashes: usize) -> &[u8] {
    key.splitn(slashes + 1, |byte| *byte == b'/')
        .nth(slashes)
        .unwrap_or_default()
}

impl VolumeKey {
    /// The volume `name`.
    pub fn new(name: impl AsRef<[u8]>) -> Self {
        Self([b"/", name.as_ref()].concat())
    }

    /// The name of the volume.
    pub fn name(&self) -> &[u8] {
        after_slashes(&self.0, 1)
    }
}

impl BucketKey {
    /// The bucket `name` of `volume`.
    pub fn new(volume: &str, name: &str) -> Self {
        Self(["/", volume, "/", name].concat().into_bytes())
    }

    /// The bucket with this row.
    pub fn of_row(row: &BucketRow) -> Self {
        Self::new(&row.volume, &row.name)
    }

    /// Selects the buckets of a volume.
    pub fn in_volume(volume: &str) -> Keys<Self> {
        Keys::with_prefix(Self::new(volume, "").0)
    }

    /// The name of the bucket.
    pub fn name(&self) -> &[u8] {
        after_slashes(&self.0, 2)
    }

    /// Returns the key of an object in this object-store bucket.
    pub fn object(&self, name: &[u8]) -> ObjectKey {
        ObjectKey(self.below(name))
    }

    /// Selects the objects whose names start with `prefix`.
    pub fn objects(&self, prefix: &[u8]) -> Keys<ObjectKey> {
        Keys::with_prefix(self.below(prefix))
    }

    /// Selects the multipart uploads whose `<key>/<upload id>` starts with `prefix`.
    pub fn uploads(&self, prefix: &str) -> Keys<UploadKey> {
        Keys::with_prefix(self.below(prefix.as_bytes()))
    }

    fn below(&self, name: &[u8]) -> Vec<u8> {
        [&self.0[..], b"/", name].concat()
    }
}

impl ObjectKey {
    /// The name of the object in its bucket.
    pub fn name(&self) -> &[u8] {
        after_slashes(&self.0, 3)
    }

    /// The bucket of the object.
    pub fn bucket(&self) -> BucketKey {
        BucketKey(self.0[..self.0.len().saturating_sub(self.name().len() + 1)].to_vec())
    }
}

impl SnapshotKey {
    /// The snapshot `name` of a bucket.
    pub fn new(volume: &str, bucket: &str, name: &str) -> Self {
        Self(format!("/{volume}/{bucket}/{name}").into_bytes())
    }
}

impl OpenKey {
    /// The key that `client` writes.
    pub fn new(volume: &str, bucket: &str, key: &str, client: u64) -> Self {
        Self(format!("/{volume}/{bucket}/{key}/{client}").into_bytes())
    }

    /// Selects the open keys whose path, from the root, starts with `prefix`.
    pub fn with_path(prefix: &str) -> Keys<Self> {
        Keys::with_prefix(prefix)
    }
}

impl UploadKey {
    /// One upload to `key`.
    pub fn new(volume: &str, bucket: &str, key: &str, upload: &str) -> Self {
        Self(format!("/{volume}/{bucket}/{key}/{upload}").into_bytes())
    }

    /// A position that precedes the uploads to `key` and to all greater names.
    pub fn before(volume: &str, bucket: &str, key: &str) -> Self {
        Self(format!("/{volume}/{bucket}/{key}").into_bytes())
    }
}

impl PartKey {
    /// The part `number` of an upload.
    pub fn new(upload: &str, number: u32) -> Self {
        Self([upload.as_bytes(), b"/", &number.to_be_bytes()].concat())
    }

    /// Selects the parts of an upload.
    pub fn of_upload(upload: &str) -> Keys<Self> {
        Keys::with_prefix(format!("{upload}/"))
    }
}

impl AccessId {
    /// Takes a user name or a generated id.
    pub fn new(id: &str) -> Self {
        Self(id.into())
    }
}

impl S3UserKey {
    /// A further S3 key of `user`.
    pub fn new(user: &str, access_id: &str) -> Self {
        Self([Self::TAG, user.as_bytes(), b"/", access_id.as_bytes()].concat())
    }

    /// Selects the further S3 keys of a user.
    pub fn of_user(user: &str) -> Keys<Self> {
        Keys::with_prefix(Self::new(user, "").0)
    }
}

impl IssuerKey {
    /// The issuer `name`.
    pub fn new(name: &str) -> Self {
        Self([Self::TAG, name.as_bytes()].concat())
    }

    /// The name of the issuer.
    pub fn name(&self) -> String {
        String::from_utf8_lossy(after_slashes(&self.0, 1)).into_owned()
    }
}

impl RevocationKey {
    /// The revocation of `id`, as SCM's trust list names it.
    pub fn new(id: &str) -> Self {
        Self([Self::TAG, id.as_bytes()].concat())
    }

    /// The id that is revoked.
    pub fn id(&self) -> String {
        String::from_utf8_lossy(after_slashes(&self.0, 1)).into_owned()
    }
}

impl AccountKey {
    /// The account with `uid`.
    pub fn new(uid: u32) -> Self {
        Self([Self::TAG, uid.to_string().as_bytes()].concat())
    }
}

/// Gives the keys that consist of a tag and a name their methods.
macro_rules! keys_of_names {
    ($($key:ty),*) => {$(
        impl $key {
            /// The row of `name`.
            pub fn new(name: &str) -> Self {
                Self([Self::TAG, name.as_bytes()].concat())
            }

            /// The name in the key.
            pub fn name(&self) -> String {
                String::from_utf8_lossy(after_slashes(&self.0, 1)).into_owned()
            }
        }
    )*};
}

keys_of_names!(UserKey, GroupKey, PolicyKey, WebhookKey);

impl OwnerKey {
    /// A pair of user and group in a bucket.
    pub fn new(bucket: BucketId, user: &str, gid: u32) -> Self {
        Self([Self::of_user(bucket, user).prefix(), &gid.to_be_bytes()].concat())
    }

    /// Selects the owners in a bucket.
    pub fn in_bucket(bucket: BucketId) -> Keys<Self> {
        select(bucket)
    }

    /// Selects the groups of one user in a bucket.
    pub fn of_user(bucket: BucketId, user: &str) -> Keys<Self> {
        Keys::with_prefix([Self::TAG, &bucket.0.to_be_bytes(), user.as_bytes(), &[0xff]].concat())
    }
}

macro_rules! single_keys {
    ($($name:ident = $text:literal;)*) => {$(
        #[doc = concat!("`", $text, "`, the only key of its table.")]
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub struct $name;

        impl EncodeKey for $name {
            fn encode_to(&self, out: &mut Vec<u8>) {
                out.extend_from_slice($text.as_bytes());
            }

            fn encoded(&self) -> Cow<'_, [u8]> {
                Cow::Borrowed($text.as_bytes())
            }
        }
    )*};
}

single_keys! {
    RootKey = "#ROOT";
    IdentitiesKey = "#IDENTITIES";
    NextIdKey = "#NEXTOBJECTID";
    LastSnapshotKey = "#LASTSNAPSHOT";
    SnapshotCountKey = "#SNAPSHOTS";
    GarbageKey = "#GARBAGE";
    LostFilesKey = "#LOSTFILES";
    GdprDeletionKey = "#GDPRDELETION";
    ClockKey = "#CLOCK";
    BackfillKey = "#BACKFILL";
    JournalKey = "#JOURNAL";
    EpochKey = "#EPOCH";
    TenuresKey = "#TENURES";
    PositionKey = "#TRANSACTIONINFO";
    LastCommandKey = "#LASTCOMMAND";
}
