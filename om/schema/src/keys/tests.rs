//! These bytes are on disk. A change needs a new layout version.

use std::fmt::Debug;

use ozone_common::ids::{BlockId, ContainerId, SessionId};
use ozone_kv::{EncodeKey, KeyCodec, Keys};
use ozone_proto::ids::{BucketId, ObjectId, VolumeId};
use ozone_proto::namespace::BlockRefRow;

use crate::*;

const V: VolumeId = VolumeId(10);
const B: BucketId = BucketId(20);
const O: ObjectId = ObjectId(30);
const F: FileId = FileId::new(B, O);
const S: SessionId = SessionId(40);
const BLOCK: BlockId = BlockId::new(50, 60);
const IDS: BucketIdKey = BucketIdKey {
    volume: V,
    bucket: B,
};

fn numbers(numbers: &[u64]) -> Vec<u8> {
    numbers.iter().flat_map(|n| n.to_be_bytes()).collect()
}

#[track_caller]
fn pin<K: KeyCodec + PartialEq + Debug>(key: K, bytes: impl AsRef<[u8]>) {
    let bytes = bytes.as_ref();
    assert_eq!(key.encode(), bytes);
    assert_eq!(key.encoded(), bytes);
    assert_eq!(K::decode(bytes).unwrap(), key);
    assert!(bytes.starts_with(K::TAG) && !K::is_foreign(bytes));
}

#[test]
fn decimal_keys_keep_their_bytes() {
    assert_eq!(VolumeIdKey(V).encode(), b"/10");
    assert_eq!(RulesKey(B).encode(), b"#RULES/20");
    pin(IDS, "/10/20");
    pin(IDS.inode(O), "/10/20/30");
    pin(IDS.inode(ObjectId(u64::MAX)), "/10/20/18446744073709551615");
    pin(IDS.inode(O).child(b"7\xff"), b"/10/20/30/7\xff");
}

#[test]
fn named_keys_keep_their_bytes() {
    pin(VolumeKey::new("v"), "/v");
    pin(BucketKey::new("v", "b"), "/v/b");
    pin(BucketKey::new("v", "b").object(b"/k/"), "/v/b//k/");
    pin(SnapshotKey::new("v", "b", "s"), "/v/b/s");
    pin(OpenKey::new("v", "b", "d/k", 17), "/v/b/d/k/17");
    pin(UploadKey::new("v", "b", "d/k", "u"), "/v/b/d/k/u");
    pin(PartKey::new("u", 258), b"u/\0\0\x01\x02");
    pin(AccessId::new("ann"), "ann");
    pin(S3UserKey::new("ann", "id"), "#S3KEY/ann/id");
    pin(SubjectKey::new(b"digest".into()), "#SUBJECT/digest");
    pin(IssuerKey::new("corp"), "#ISSUER/corp");
    pin(WebhookKey::new("index"), "#WEBHOOK/index");
    pin(
        DeliveryKey::new(7, B),
        [&b"#DELIVERY/"[..], &numbers(&[7, 20])].concat(),
    );
    pin(IssuerRuleKey::new(7), b"#ISSUERRULE/\0\0\0\0\0\0\0\x07");
    pin(AccountKey::new(7), "#ACCOUNT/7");
    pin(RevocationKey::new("id"), "#REVOCATION/id");
    pin(UserKey::new("ann"), "#USER/ann");
    pin(GroupKey::new("team"), "#GROUP/team");
    pin(PolicyKey::new("read"), "#POLICY/read");
    assert_eq!(IdentitiesKey.encode(), b"#IDENTITIES");
    pin(
        OwnerKey::new(B, "ann", 7),
        b"#OWNER/\0\0\0\0\0\0\0\x14ann\xff\0\0\0\x07",
    );
    assert_eq!(RootKey.encode(), b"#ROOT");
    assert_eq!(NextIdKey.encode(), b"#NEXTOBJECTID");
    assert_eq!(LastSnapshotKey.encode(), b"#LASTSNAPSHOT");
    assert_eq!(SnapshotCountKey.encode(), b"#SNAPSHOTS");
    assert_eq!(PositionKey.encode(), b"#TRANSACTIONINFO");
    assert_eq!(LastCommandKey.encode(), b"#LASTCOMMAND");
}

#[test]
fn binary_keys_keep_their_bytes() {
    let with = |first: &[u64], rest: &[u8]| [&numbers(first), rest].concat();
    pin(S, numbers(&[40]));
    pin(LocationKey::new(O, B), numbers(&[30, 20]));
    pin(
        LinkKey::new(F, ObjectId(7), b"n".into()),
        with(&[20, 30, 7], b"n"),
    );
    pin(
        VersionKey::of(B, b"n", 1),
        with(&[20], b"\xfen\0\xff\xff\xff\xff\xff\xff\xff\xfe"),
    );
    pin(NullVersionKey::of(B, b"n"), with(&[20], b"\xffn"));
    pin(LoanKey::of(F), with(&[20], b"\xfd\0\0\0\0\0\0\0\x1e"));
    pin(F.segment(7), numbers(&[20, 30, 7]));
    pin(InlineKey::new(F, 7), numbers(&[20, 30, 7]));
    pin(PackingDueKey::new(7, F), numbers(&[0, 7, 20, 30]));
    pin(PackingKey::new(F), numbers(&[1, 20, 30]));
    pin(BlockRefKey::new(BLOCK, F, None), numbers(&[50, 60, 20, 30]));
    pin(OpenBlockKey::new(S, BLOCK), numbers(&[40, 50, 60]));
    pin(OpenBlockKey::of_any_session(BLOCK), numbers(&[0, 50, 60]));
    pin(FreedBlockKey::new(7, BLOCK), numbers(&[7, 50, 60]));
    pin(
        SnapshotIndexKey::new(B, NewestFirst(7)),
        numbers(&[20, u64::MAX - 7]),
    );
    pin(DeletedSnapshotKey::new(B, 7), numbers(&[20, 7]));
    let held = SnapshotBlockKey {
        bucket: B,
        snapshot: 8,
        birth: 7,
        block: BLOCK,
        object: O,
    };
    pin(held.by_block(), numbers(&[50, 60, 20, 30, 7]));
    pin(held, numbers(&[20, 8, 7, 50, 60, 30]));
    let name = ChangeLogEntry::Name {
        directory: O,
        name: b"n".into(),
    };
    pin(
        ChangeLogKey::new(B, 7, name),
        with(&[20, 7], b"\0\0\0\0\0\0\0\0\x1en"),
    );
    pin(
        ChangeLogKey::new(B, 7, ChangeLogEntry::Inode(O)),
        with(&[20, 7], b"\x01\0\0\0\0\0\0\0\x1e"),
    );
    pin(SessionOrphanKey::of(S, F), numbers(&[40, 30, 20]));
    pin(UnfinishedKey::of(F, S), numbers(&[45, 30, 20, 40]));
    pin(SessionLockKey::new(S, F), numbers(&[40, 20, 30]));
    pin(FileLocksKey::new(F), numbers(&[20, 30]));
    assert_eq!(BucketLocksKey(B).encode(), numbers(&[20, 0]));
    pin(ReplyClientKey::new([9; 16]), [9; 16]);
    pin(
        ReplyKey::new([0xff; 16], 7),
        numbers(&[u64::MAX, u64::MAX, 7]),
    );
    pin(TokenKey::new(7), b"#TOKEN/\0\0\0\0\0\0\0\x07");
    pin(
        S3ExpiryKey::new(7, b"id".into()),
        b"#S3EXPIRY/\0\0\0\0\0\0\0\x07id",
    );
}

#[test]
fn values_that_are_not_messages_keep_their_bytes() {
    fn bytes(value: impl ozone_kv::ValueCodec) -> Vec<u8> {
        value.encode()
    }
    assert_eq!(bytes(Counter(7)), numbers(&[7]));
    assert_eq!(bytes(VolumeName("v".into())), b"v");
    assert_eq!(bytes(BucketKey::new("v", "b")), b"/v/b");
    assert_eq!(bytes(IDS.inode(O)), b"/10/20/30");
    assert_eq!(bytes(()), b"");
    assert_eq!(bytes(BlockRefRow::default()), b"");
}

#[test]
fn selections_end_at_the_boundary_of_an_id_or_a_name() {
    assert_eq!(BucketIdKey::in_volume(V).prefix(), b"/10/");
    assert_eq!(IDS.inodes().prefix(), b"/10/20/");
    assert_eq!(IDS.inode(O).children().prefix(), b"/10/20/30/");
    assert_eq!(IDS.inode(O).cursor_after_children(), b"/10/20/300");
    assert_eq!(BucketKey::in_volume("v").prefix(), b"/v/");
    assert_eq!(BucketKey::new("v", "b").uploads("").prefix(), b"/v/b/");
    assert_eq!(PartKey::of_upload("u").prefix(), b"u/");
    assert_eq!(S3UserKey::of_user("ann").prefix(), b"#S3KEY/ann/");
    assert_eq!(F.segments().prefix(), numbers(&[20, 30]));
    assert_eq!(
        BlockRefKey::in_container(ContainerId(50)).prefix(),
        numbers(&[50])
    );
    assert_eq!(Keys::<PackingDueKey>::all().prefix(), numbers(&[0]));
}

#[test]
fn the_name_of_an_object_may_have_slashes_anywhere() {
    let bucket = BucketKey::new("v", "b");
    let key = bucket.object(b"/a//b/");
    assert_eq!((key.bucket(), key.name()), (bucket, &b"/a//b/"[..]));
}

#[test]
fn malformed_keys_are_refused() {
    for key in ["", "/1/2", "/1//3", "/1/2/3/", "/1/2/18446744073709551616"] {
        assert!(InodeKey::decode(key.as_bytes()).is_err(), "{key}");
    }
    assert!(ChildKey::decode(b"/1/2/3").is_err());
    assert!(PackingKey::decode(&numbers(&[0, 20, 30])).is_err());
    for length in [0, 31, 33, 41] {
        assert!(BlockRefKey::decode(&vec![1; length]).is_err(), "{length}");
    }
}
