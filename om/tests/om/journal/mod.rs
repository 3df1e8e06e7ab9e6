//! The journal of a bucket: the content of its entries.

mod bounds;
pub(crate) mod replay;
pub(crate) mod trees;

use ozone_om::state::journal::{self, Page};
use ozone_om::state::namespace;
use ozone_om::state::namespace::paths::MAX_BYTES;
use ozone_om::store::layout_version::LayoutVersion;
use ozone_om::tables;
use ozone_proto::journal::{JournalEntry, JournalKind, JournalPosition, WriteSource};
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;

use ozone_proto::om::*;
use ozone_proto::settings::{Journal, SetBucketSettingRequest, SettingKind};
use tempfile::TempDir;

use crate::gdpr::create_gdpr_bucket;
use crate::object_lock::find;
use crate::object_store::object_store;
use crate::objects::{args, delete, put};
use crate::support::{Om, id, inline, rename};
use crate::{multipart, versions};

fn new_om() -> (TempDir, Om) {
    let dir = tempfile::tempdir().unwrap();
    let om = Om::open(dir.path());
    (dir, om)
}

fn page_of(om: &Om, bucket: &str, after: Option<JournalPosition>) -> Page {
    let store = om.state.store().unwrap();
    let bucket = namespace::bucket(&*store, "vol", bucket).unwrap();
    journal::read(&*store, &bucket, after, usize::MAX).unwrap()
}

fn page(om: &Om, after: Option<JournalPosition>) -> Page {
    page_of(om, "bucket", after)
}

fn text(path: &[u8]) -> String {
    String::from_utf8(path.to_vec()).unwrap()
}

/// Returns the entries that `change` adds.
fn entries_of<T>(om: &mut Om, change: impl FnOnce(&mut Om) -> T) -> Vec<JournalEntry> {
    let before = page(om, None).next;
    change(om);
    page(om, Some(before)).entries
}

/// Like [`entries_of`], as one line.
fn lines_of<T>(om: &mut Om, change: impl FnOnce(&mut Om) -> T) -> String {
    let line = |it: &JournalEntry| {
        let (path, new_path) = (text(&it.path), text(&it.new_path));
        let line = format!("{:?} {path} {new_path}", it.operation());
        line.trim_end().to_owned()
    };
    Vec::from_iter(entries_of(om, change).iter().map(line)).join(", ")
}

fn configure(om: &mut Om, bucket: &str, value: Journal) -> Status {
    let request = SetBucketSettingRequest {
        volume: "vol".into(),
        bucket: bucket.into(),
        kind: SettingKind::Journal.into(),
        value: Some(value.into()),
        expected: None,
    };
    om.call(Body::SetBucketSetting(request)).status()
}

fn delete_tree(key: &str) -> Body {
    Body::DeleteKeyRequest(DeleteKeyRequest {
        key_args: KeyArgs {
            recursive: Some(true),
            ..args(key)
        },
        ..Default::default()
    })
}

fn rename_key(from: &str, to: &str) -> Body {
    Body::RenameKeyRequest(RenameKeyRequest {
        key_args: args(from),
        to_key_name: to.into(),
        ..Default::default()
    })
}

fn copy_key(from: &str, to: &str) -> Body {
    Body::CopyKey(CopyKeyRequest {
        source: args(from),
        key_args: args(to),
        ..Default::default()
    })
}

fn upload(om: &mut Om, key: &str) {
    let id = multipart::initiate(om, key);
    multipart::part(om, (key, &id, 1), vec![inline(0, b"part")]);
    multipart::complete(om, key, &id, &[1]);
}

#[test]
fn an_entry_names_the_caller_and_describes_the_content() {
    let (_dir, mut om) = new_om();
    let root = object_store(&mut om);
    let request = OmRequest {
        user_info: Some(UserInfo {
            user_name: Some("ann".into()),
            remote_address: Some("10.0.0.7".into()),
            host_name: None,
        }),
        context: Some(CallContext {
            interface: Some("s3".repeat(1000)),
            ..Default::default()
        }),
        body: Some(Body::PutKey(PutKeyRequest {
            key_args: KeyArgs {
                extents: vec![inline(0, b"bytes")],
                ..args("a/key")
            },
        })),
        ..Default::default()
    };
    let entry = entries_of(&mut om, |om| om.send(request)).remove(0);
    assert_eq!((&*entry.user, &*entry.host), ("ann", "10.0.0.7"));
    assert_eq!(entry.interface, "s3".repeat(32));
    assert_eq!(entry.time_ms, om.log.len() as i64 * 1000);
    let row = find(&om, &root, "a/key").1;
    assert_eq!((entry.object_id, entry.size), (row.object_id, 5));
    assert_eq!(entry.etag, ozone_om::state::content::etag::shown(&row));

    let entries = entries_of(&mut om, |om| {
        om.call(copy_key("a/key", "copy"));
        upload(om, "parts");
    });
    let sources = Vec::from_iter(entries.iter().map(JournalEntry::source));
    assert_eq!(sources, [WriteSource::Copy, WriteSource::Multipart]);
}

#[test]
fn the_rename_and_the_deletion_of_a_tree_are_one_entry_each_and_its_purge_has_none() {
    let (_dir, mut om) = new_om();
    let (root, _) = om.bucket();
    let created = lines_of(&mut om, |om| put(om, "a/b/file"));
    assert_eq!(created, "Create a, Create a/b, Write a/b/file");
    put(&mut om, "a/other");
    let renamed = lines_of(&mut om, |om| {
        om.call(Body::Rename(rename(root, "a", root, "z")))
    });
    assert_eq!(renamed, "Rename a z");
    assert_eq!(lines_of(&mut om, |om| put(om, "z/b/new")), "Write z/b/new");
    let deleted = entries_of(&mut om, |om| {
        om.call(delete_tree("z"));
        (0..4).for_each(|_| om.purge());
    });
    let [entry] = &deleted[..] else {
        panic!("{deleted:?}")
    };
    assert_eq!(
        (&*text(&entry.path), entry.kind()),
        ("z", JournalKind::Directory)
    );
    assert_eq!(om.rows(tables::FILE), 0);
}

#[test]
fn only_a_real_change_of_rights_has_an_entry_under_the_name_that_was_used() {
    let (_dir, mut om) = new_om();
    let (root, _) = om.bucket();
    let file = om.create(root, "file", InodeKind::File);
    om.call(Body::Link(LinkRequest {
        source: file.r#ref.clone(),
        dir: Some(root),
        name: "second".into(),
        ..Default::default()
    }));
    let second = find(&om, &root, "second").0;
    let chmod = |mode| {
        Body::SetAttr(SetAttrRequest {
            r#ref: Some(second.clone()),
            mode: Some(mode),
            mtime_now: true,
            ..Default::default()
        })
    };
    assert_eq!(
        lines_of(&mut om, |om| om.call(chmod(0o600))),
        "Rights second"
    );
    assert_eq!(lines_of(&mut om, |om| om.call(chmod(0o600))), "");
    let grant = Body::AddAclRequest(AddAclRequest {
        obj: OzoneObj {
            res_type: ozone_obj::ObjectType::Key.into(),
            path: "/vol/bucket/second".into(),
            ..Default::default()
        },
        acl: AclEntry::new(AclType::User, "bob", 1).into(),
    });
    assert_eq!(lines_of(&mut om, |om| om.call(grant)), "Rights second");
    let policy = Body::SetBucketPolicy(SetBucketPolicyRequest {
        volume_name: "vol".into(),
        bucket_name: "bucket".into(),
        ..Default::default()
    });
    assert_eq!(lines_of(&mut om, |om| om.call(policy)), "Rights");
}

#[test]
fn the_removal_of_a_delete_marker_is_followed_by_a_write_of_the_uncovered_version() {
    let (_dir, mut om) = new_om();
    object_store(&mut om);
    versions::set_versioning(&mut om, true);
    let written = entries_of(&mut om, |om| [(); 3].map(|()| put(om, "key")));
    let marker = entries_of(&mut om, |om| delete(om, "key")).remove(0);
    assert!(marker.is_delete_marker);
    let mut remove = |entry: &JournalEntry| {
        let address = ozone_proto::version::address("key", entry.version_id.parse().unwrap());
        lines_of(&mut om, |om| delete(om, &address))
    };
    assert_eq!(remove(&marker), "DeleteVersion key, Write key");
    assert_eq!(remove(&written[0]), "DeleteVersion key");
    assert_eq!(remove(&written[2]), "DeleteVersion key, Write key");
    assert_eq!(remove(&written[1]), "Delete key");
}

#[test]
fn a_file_of_hadoop_is_created_by_its_first_hsync_and_written_by_its_close_or_recovery() {
    for is_recovered in [false, true] {
        let (_dir, mut om) = new_om();
        let (root, _) = om.bucket();
        let client_id = crate::open_keys::open(&mut om, &[1, 2]);
        let commit = |blocks: &[i64], hsync| {
            Body::CommitKeyRequest(CommitKeyRequest {
                key_args: crate::open_keys::args(blocks),
                client_id,
                hsync: Some(hsync),
                ..Default::default()
            })
        };
        let syncs = |om: &mut Om| [om.call(commit(&[1], true)), om.call(commit(&[1, 2], true))];
        assert_eq!(lines_of(&mut om, syncs), "Create dir/file");
        let moved = entries_of(&mut om, |om| om.call(rename_key("dir/file", "moved")));
        assert!(moved[0].is_unfinished);
        let end = match is_recovered {
            false => commit(&[1, 2], false),
            true => Body::UpdateWriteLease(UpdateWriteLeaseRequest {
                bucket_id: root.bucket_id,
                object_id: moved[0].object_id,
                tail: None,
                step: LeaseStep::End.into(),
            }),
        };
        assert_eq!(lines_of(&mut om, |om| om.call(end)), "Write moved");
    }
}

#[test]
fn the_path_of_a_deep_entry_is_shortened() {
    let (_dir, mut om) = new_om();
    let (mut dir, _) = om.bucket();
    for _ in 0..40 {
        dir.parent_id = id(&om.create(dir, &"d".repeat(200), InodeKind::Directory));
    }
    let entry = entries_of(&mut om, |om| om.create(dir, "file", InodeKind::File)).remove(0);
    assert!(entry.is_shortened && text(&entry.path).ends_with("d/…/file"));
    assert!((MAX_BYTES - 200..MAX_BYTES + 10).contains(&entry.path.len()));
    assert_eq!(entry.parent_id, dir.parent_id);
}

#[test]
fn a_gdpr_bucket_has_a_journal_only_on_request_and_without_digests() {
    let (_dir, mut om) = new_om();
    om.bucket();
    create_gdpr_bucket(&mut om);
    let put = |om: &mut Om| {
        let key_args = KeyArgs {
            bucket_name: "gdpr".into(),
            ..args("ann")
        };
        assert_eq!(crate::objects::put_with(om, key_args), Status::Ok);
        page_of(om, "gdpr", None)
    };
    assert!(put(&mut om).is_off);
    assert!(om.keys(tables::BUCKET_JOURNAL).is_empty());
    assert_eq!(configure(&mut om, "gdpr", Journal::default()), Status::Ok);
    let entry = put(&mut om).entries.remove(0);
    assert_eq!((entry.size, &*entry.etag), (3, ""));
}

#[test]
fn commands_of_an_older_layout_and_refused_ones_leave_no_row() {
    let (_dir, mut om) = new_om();
    om.layout = Some(LayoutVersion::FIRST.0);
    om.bucket();
    assert_eq!(put(&mut om, "old/key"), Status::Ok);
    om.layout = None;
    let conditional = KeyArgs {
        expected_e_tag: Some("other".into()),
        ..args("new/parents/key")
    };
    assert_ne!(crate::objects::put_with(&mut om, conditional), Status::Ok);
    assert!(om.keys(tables::BUCKET_JOURNAL_HEAD).is_empty());
    assert!(om.keys(tables::BUCKET_JOURNAL).is_empty());
}
