//! Requests that a client or its kernel has prepared before another client's change.

use ozone_model::acl::{ACCESS, Acl, Tag};
use ozone_model::native_acl::{AclEdit, READ};
use ozone_model::{NativeAcl, PosixAcl};
use ozone_om::store::layout_version::LayoutVersion;
use ozone_om::{ops, tables};
use ozone_proto::namespace::*;
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::settings::{BucketSetting, SetBucketSettingRequest, SettingKind, Versioning};

use crate::object_store::object_store;
use crate::objects::put;
use crate::support::{Om, rename, unlink};

fn mkdir(root: DirRef, prefix: &'static str, known_dir: Option<KnownDirectory>) -> Body {
    Body::Create(CreateRequest {
        dir: Some(root),
        name: prefix.into(),
        kind: InodeKind::Directory.into(),
        mode: 0o755,
        known_dir,
        ..Default::default()
    })
}

fn make_w(om: &mut Om, session: u64, root: DirRef) -> Inode {
    let response = om.call_as(session, mkdir(root, "w/", None));
    let Some(Reply::Create(reply)) = response.body else {
        panic!("{response:?}")
    };
    reply.inode.unwrap()
}

#[test]
fn requests_for_a_replaced_directory_do_not_reach_its_successor() {
    let temporary = tempfile::tempdir().unwrap();
    let mut om = Om::open(temporary.path());
    let (root, session) = (object_store(&mut om), om.open_session());
    let old = make_w(&mut om, session, root);
    assert_eq!(
        om.call_as(session, unlink(root, "w/", true, None)).status(),
        Status::Ok
    );
    let new = make_w(&mut om, session, root);
    assert_eq!(put(&mut om, "w/f"), Status::Ok);

    for (seen, expected) in [(old, Status::Stale), (new, Status::Ok)] {
        let dir = Some(root);
        let known_dir = seen.row.map(|row| KnownDirectory {
            identity: Some(row.btime_ns),
            update_id: row.update_id,
        });
        for read in [
            Body::Lookup(LookupRequest {
                dir,
                name: "w/f".into(),
                as_path: true,
                known_dir,
                only_file: false,
                ..Default::default()
            }),
            Body::ReadDir(ReadDirRequest {
                dir,
                prefix: Some("w/".into()),
                limit: 10,
                known_dir,
                with_all_keys: false,
                ..Default::default()
            }),
        ] {
            let refusal = ops::read(&read, &*om.state.store().unwrap()).err();
            assert_eq!(
                refusal.map_or(Status::Ok, |it| it.status()),
                expected,
                "{read:?}"
            );
        }
        let move_prefix = |from: &str, to: &str, known_from_dir, known_to_dir| {
            Body::RenamePrefix(RenamePrefixRequest {
                root: dir,
                from: from.into(),
                to: to.into(),
                known_from_dir,
                known_to_dir,
                ..Default::default()
            })
        };
        for write in [
            mkdir(root, "w/d/", known_dir),
            move_prefix("w/d/", "d/", known_dir, None),
            move_prefix("d/", "w/d/", None, known_dir),
            Body::Unlink(UnlinkRequest {
                dir,
                name: "w/d/".into(),
                directory: true,
                known_dir,
                ..Default::default()
            }),
            Body::Rename(RenameRequest {
                known_from_dir: known_dir,
                ..rename(root, "w/f", root, "f")
            }),
            Body::Rename(RenameRequest {
                known_to_dir: known_dir,
                ..rename(root, "f", root, "w/f")
            }),
            Body::SetAttr(SetAttrRequest {
                r#ref: seen.r#ref,
                mode: Some(0o777),
                known_dir,
                ..Default::default()
            }),
        ] {
            assert_eq!(
                om.call_as(session, write.clone()).status(),
                expected,
                "{write:?}"
            );
        }
    }
}

#[test]
fn a_chmod_that_a_chown_has_overtaken_fails() {
    let temporary = tempfile::tempdir().unwrap();
    let mut om = Om::open(temporary.path());
    let (root, session) = om.bucket();
    let file = om.create(root, "file", InodeKind::File);
    let change = |uid, expected_uid| {
        Body::SetAttr(SetAttrRequest {
            r#ref: file.r#ref.clone(),
            mode: Some(0o600),
            uid,
            expected_uid,
            ..Default::default()
        })
    };
    assert_eq!(om.call(change(Some(8), None)).status(), Status::Ok);
    for (uid, expected) in [(7, Status::PermissionDenied), (8, Status::Ok)] {
        assert_eq!(
            om.call_as(session, change(None, Some(uid))).status(),
            expected,
            "{uid}"
        );
    }
}

#[test]
fn a_setting_changes_only_from_its_expected_value() {
    let temporary = tempfile::tempdir().unwrap();
    let mut om = Om::open(temporary.path());
    object_store(&mut om);
    let [on, off] = [true, false].map(|enabled| BucketSetting::from(Versioning { enabled }));
    let unset = BucketSetting::default();
    for (expected, status) in [
        (&off, Status::AtomicWriteConflict),
        (&unset, Status::Ok),
        (&unset, Status::AtomicWriteConflict),
        (&off, Status::AtomicWriteConflict),
        (&on, Status::Ok),
    ] {
        let body = Body::SetBucketSetting(SetBucketSettingRequest {
            volume: "vol".into(),
            bucket: "bucket".into(),
            kind: SettingKind::Versioning.into(),
            value: Some(on.clone()),
            expected: Some(expected.clone()),
        });
        assert_eq!(om.call(body).status(), status, "{expected:?}");
    }
}

#[test]
fn setfacl_revokes_the_copied_bits_that_it_repeats_once_the_layout_is_finalized() {
    for (layout, expected) in [(LayoutVersion::FIRST, 6), (LayoutVersion::CURRENT, 4)] {
        let temporary = tempfile::tempdir().unwrap();
        let mut om = Om::open(temporary.path());
        om.layout = Some(layout.0);
        let (root, _) = om.bucket();
        let file = om.create(root, "file", InodeKind::File);
        let grant = AclEntry {
            id: Some(77),
            ..AclEntry::new(AclType::User, "bob", READ)
        };
        let mut entries = std::collections::BTreeMap::new();
        om.edit(tables::FILE, |_, row| {
            row.mode = 0o666;
            row.edit_native_acl(AclEdit::Add(&grant));
            entries.extend(row.acl(ACCESS).unwrap().entries());
        });
        entries.insert(Tag::Other, 0);
        let reply = om.call(Body::SetAttr(SetAttrRequest {
            r#ref: file.r#ref,
            mode: Some(0o660),
            set_xattrs: vec![Acl::from_entries(&entries).unwrap().attribute(ACCESS)],
            ..Default::default()
        }));
        let Some(Reply::SetAttr(reply)) = reply.body else {
            panic!("{reply:?}")
        };
        entries.insert(Tag::User(77), expected);
        assert_eq!(
            reply.inode.unwrap().row.unwrap().acl(ACCESS),
            Acl::from_entries(&entries)
        );
    }
}
