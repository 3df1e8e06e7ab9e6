//! Usage counters, quotas, reservations and recounts.

use ozone_om::ops;
use ozone_om::state::namespace::{self, bucket_layout};
use ozone_om::state::usage::{self, owners, recount};
use ozone_om::store::rows::Rows;
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{BucketArgs, DeleteKeyRequest, KeyArgs, SetBucketPropertyRequest, Status};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::objects::{args, put};
use crate::support::{Om, extent, id, inline, rename, unlink};

pub(crate) const MIB: u64 = 1 << 20;

fn usage(om: &Om, key: &str) -> Usage {
    let request = Body::GetUsage(GetUsageRequest {
        root: None,
        scope_of: None,
        volume: "vol".into(),
        bucket: "bucket".into(),
        key: key.into(),
    });
    match ops::read(&request, &*om.state.store().unwrap()).unwrap() {
        Reply::GetUsage(reply) => reply.usage.unwrap(),
        other => panic!("{other:?}"),
    }
}

pub(crate) fn raise_mode(om: &mut Om, mode: QuotaMode) {
    let row = namespace::bucket(&*om.state.store().unwrap(), "vol", "bucket").unwrap();
    let (root, mode) = (Some(namespace::bucket_root(&row)), mode.into());
    om.call(Body::LimitBucket(LimitBucketRequest {
        root,
        mode,
        ..Default::default()
    }));
}

/// Sets the quota of a directory, or of the bucket for an empty key.
pub(crate) fn set_quota(om: &mut Om, key: &str, space: Option<i64>, names: Option<i64>) -> Status {
    let (volume, bucket) = ("vol".to_owned(), "bucket".to_owned());
    if space.max(names) > Some(0) {
        let mode = if key.is_empty() {
            QuotaMode::Bucket
        } else {
            QuotaMode::Directories
        };
        raise_mode(om, mode);
    }
    let body = match key {
        "" => Body::SetBucketPropertyRequest(SetBucketPropertyRequest {
            bucket_args: Some(BucketArgs {
                volume_name: volume,
                bucket_name: bucket,
                quota_in_bytes: space.map(i64::cast_unsigned),
                quota_in_namespace: names.map(i64::cast_unsigned),
                ..Default::default()
            }),
        }),
        key => Body::SetDirectoryQuota(SetDirectoryQuotaRequest {
            volume,
            bucket,
            key: key.into(),
            max_space: space,
            max_names: names,
        }),
    };
    om.call(body).status()
}

pub(crate) fn delete_tree(key: &str) -> Body {
    Body::DeleteKeyRequest(DeleteKeyRequest {
        key_args: KeyArgs {
            recursive: Some(true),
            ..args(key)
        },
        ..Default::default()
    })
}

/// All entries at any depth: path, directory, name and row.
fn walk(rows: &impl Rows, dir: DirRef, path: &str) -> Vec<(String, DirRef, String, InodeRow)> {
    let mut all = Vec::new();
    for (name, found) in bucket_layout::of(&dir)
        .children(rows, &dir, b"", usize::MAX)
        .unwrap()
    {
        let name = String::from_utf8(name).unwrap();
        let path = format!("{path}{name}/");
        if namespace::is_dir(&found.row) {
            all.extend(walk(
                rows,
                DirRef {
                    parent_id: found.row.object_id,
                    ..dir
                },
                &path,
            ));
        }
        all.push((path, dir, name, found.row));
    }
    all
}

/// Compares the counters of the bucket and of each directory with the tree. The content of a file counts for its name
/// in the oldest directory.
pub(crate) fn assert_counted(om: &Om, root: DirRef) {
    let mut all = walk(&*om.state.store().unwrap(), root, "");
    all.sort_by_key(|(_, dir, ..)| dir.parent_id);
    let directories = all.iter().filter(|(.., row)| namespace::is_dir(row));
    for top in directories.map(|(path, ..)| &**path).chain([""]) {
        let (mut expected, mut seen) = (Usage::default(), std::collections::HashSet::new());
        for (path, _, _, row) in &all {
            let is_first = seen.insert(row.object_id);
            if path.starts_with(top) && path != top {
                expected.names += 1;
                expected.directories += i64::from(namespace::is_dir(row));
                expected.size += i64::from(is_first) * row.size as i64;
                expected.space += i64::from(is_first) * row.allocated as i64;
            }
        }
        assert_eq!(
            usage(om, top),
            expected,
            "{top:?} after command {}",
            om.log.len()
        );
    }
    for (top, .., row) in all.iter().filter(|(.., row)| namespace::is_dir(row)) {
        let below = usage::below(&*om.state.store().unwrap(), &root, row.id());
        assert_eq!(
            below.unwrap().link_balance != 0,
            has_outside_links(&all, top),
            "{top}"
        );
    }
}

/// Whether a file in the result of [`walk`] has names inside and outside of the directory `top`.
fn has_outside_links(all: &[(String, DirRef, String, InodeRow)], top: &str) -> bool {
    let (inside, outside): (Vec<_>, Vec<_>) = all.iter().partition(|it| it.0.starts_with(top));
    inside
        .iter()
        .any(|a| outside.iter().any(|b| a.3.object_id == b.3.object_id))
}

/// Returns a change of names or content. Many are refused.
pub(crate) fn random_change(om: &Om, root: DirRef, rng: &mut StdRng) -> Body {
    let all = walk(&*om.state.store().unwrap(), root, "");
    let directories = all.iter().filter(|(.., row)| namespace::is_dir(row));
    let directories: Vec<_> = directories
        .map(|(.., row)| row.object_id)
        .chain([root.parent_id])
        .collect();
    let target = DirRef {
        parent_id: *directories.choose(rng).unwrap(),
        ..root
    };
    let new_name = format!("n{}", rng.random_range(0..4));
    let create = |kind: InodeKind| {
        let (dir, name) = (Some(target), new_name.clone().into());
        Body::Create(CreateRequest {
            dir,
            name,
            kind: kind.into(),
            ..Default::default()
        })
    };
    let Some((path, dir, name, row)) = all.choose(rng) else {
        return create(InodeKind::Directory);
    };
    let r#ref = namespace::inode(dir, name.as_bytes(), row.clone()).r#ref;
    match rng.random_range(0..20) {
        0..3 => create(InodeKind::Directory),
        3..6 => create(InodeKind::File),
        6..10 => {
            let extents = vec![inline(
                rng.random_range(0..300),
                &vec![1; rng.random_range(1..100)],
            )];
            Body::Commit(CommitRequest {
                r#ref,
                extents,
                ..Default::default()
            })
        }
        10 => Body::SetAttr(SetAttrRequest {
            r#ref,
            size: Some(rng.random_range(0..400)),
            ..Default::default()
        }),
        11..14 => Body::Link(LinkRequest {
            source: r#ref,
            dir: Some(target),
            name: new_name.into(),
            known_dir: None,
        }),
        14..17 => Body::Rename(RenameRequest {
            exchange: rng.random_bool(0.3),
            ..rename(*dir, name, target, &new_name)
        }),
        17 | 18 => unlink(*dir, name, namespace::is_dir(row), None),
        _ => delete_tree(path),
    }
}

pub(crate) fn corrections(om: &Om, root: DirRef) -> Vec<Correction> {
    let mut found = Vec::new();
    let mut report = |correction| {
        found.extend(correction);
        Ok(())
    };
    recount::compare(&*om.state.store().unwrap(), &root, &mut report).unwrap();
    found
}

pub(crate) fn owner_corrections(om: &Om, root: DirRef) -> Vec<OwnerUsage> {
    owners::compare(&*om.state.store().unwrap(), &root, &|| Ok(())).unwrap()
}

pub(crate) fn purge_all(om: &mut Om) {
    while om.rows(ozone_om::tables::DELETED_DIRECTORY) > 0 {
        om.purge();
    }
}

#[test]
fn a_recursive_deletion_frees_its_quota_before_the_purge() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    om.bucket();
    assert_eq!(put(&mut om, "a/b/key"), Status::Ok);
    assert_eq!(set_quota(&mut om, "", Some(6), None), Status::QuotaError);
    assert_eq!(set_quota(&mut om, "", Some(7), Some(3)), Status::Ok);
    assert_eq!(
        put(&mut om, "a/b/key"),
        Status::Ok,
        "a replacement adds nothing"
    );
    assert_eq!(put(&mut om, "x"), Status::QuotaExceeded);
    om.call(delete_tree("a"));
    assert_eq!(put(&mut om, "c/d/key"), Status::Ok);
    purge_all(&mut om);
    assert_eq!(
        usage(&om, ""),
        Usage {
            names: 3,
            directories: 2,
            size: 7,
            space: 7,
            link_balance: 0
        }
    );
}

#[test]
fn a_file_with_a_name_in_a_deleted_tree_takes_its_quota_until_the_purge() {
    for limited in ["", "top"] {
        let dir = tempfile::tempdir().unwrap();
        let mut om = Om::open(dir.path());
        let (root, _) = om.bucket();
        let mut mkdir = |parent: DirRef, name: &str| DirRef {
            parent_id: id(&om.create(parent, name, InodeKind::Directory)),
            ..root
        };
        let top = mkdir(root, "top");
        let old = mkdir(top, "old");
        let (sub, new) = (mkdir(old, "sub"), mkdir(top, "new"));
        let link = |source: &Inode, name: &str| {
            Body::Link(LinkRequest {
                source: source.r#ref.clone(),
                dir: Some(new),
                name: name.to_owned().into(),
                known_dir: None,
            })
        };
        let [file, single] = ["file", "single"].map(|it| om.create(sub, it, InodeKind::File));
        let write = |offset: u64, length: usize| {
            Body::Commit(CommitRequest {
                r#ref: namespace::inode(&new, b"link", file.row.clone().unwrap()).r#ref,
                extents: vec![inline(offset, &vec![1; length])],
                ..Default::default()
            })
        };
        assert_eq!(put(&mut om, "top/old/x"), Status::Ok);
        assert!(om.call(link(&file, "link")).success());
        assert!(om.call(write(0, 80)).success());
        assert_eq!(set_quota(&mut om, limited, Some(90), None), Status::Ok);

        assert!(om.call(delete_tree("top/old")).success());
        assert_eq!(put(&mut om, "top/key"), Status::QuotaReserved);
        assert_eq!(om.call(write(80, 20)).status(), Status::QuotaReserved);
        let refusal = match limited {
            "" => Status::QuotaReserved,
            _ => Status::CrossDevice,
        };
        assert_eq!(om.call(link(&single, "revived")).status(), refusal);
        purge_all(&mut om);
        assert_eq!(put(&mut om, "top/key"), Status::Ok);
        assert_eq!(put(&mut om, "top/more"), Status::QuotaExceeded);
    }
}

#[test]
fn nested_directory_quotas_limit_writes_and_moves_and_move_with_their_directory() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, _) = om.bucket();
    let outer = DirRef {
        parent_id: id(&om.create(root, "o", InodeKind::Directory)),
        ..root
    };
    om.create(outer, "i", InodeKind::Directory);
    assert_eq!(set_quota(&mut om, "o", Some(12), None), Status::Ok);
    assert_eq!(set_quota(&mut om, "o/i", None, Some(1)), Status::Ok);
    let results = ["o/i/a", "o/i/b", "o/toolong", "o/b", "free/large"].map(|key| put(&mut om, key));
    let (ok, full) = (Status::Ok, Status::QuotaExceeded);
    assert_eq!(results, [ok, full, full, ok, ok]);
    assert_eq!(
        om.call(Body::Rename(rename(root, "free", outer, "free")))
            .status(),
        full
    );
    assert_eq!(
        om.call(Body::Rename(rename(outer, "i", root, "i")))
            .status(),
        ok
    );
    assert_eq!(put(&mut om, "i/b"), full);
    assert_eq!(
        set_quota(&mut om, "i/a", Some(100), None),
        Status::NotADirectory
    );
}

#[test]
fn no_random_change_puts_the_names_of_a_file_under_different_quotas() {
    let (dir, mut rng) = (tempfile::tempdir().unwrap(), StdRng::seed_from_u64(2));
    let mut om = Om::open(dir.path());
    let (root, _) = om.bucket();
    let (mut limited, mut refusals) = (Vec::new(), Vec::new());
    for _ in 0..1500 {
        refusals.push(om.call(random_change(&om, root, &mut rng)).status());
        purge_all(&mut om);
        let all = walk(&*om.state.store().unwrap(), root, "");
        for (top, .., row) in all.iter().filter(|(.., row)| namespace::is_dir(row)) {
            if limited.contains(&row.object_id) {
                assert!(!has_outside_links(&all, top), "{top}");
            } else if rng.random_bool(0.01) {
                let status = set_quota(&mut om, top, Some(1 << 30), None);
                assert_eq!(status != Status::Ok, has_outside_links(&all, top), "{top}");
                limited.extend((status == Status::Ok).then_some(row.object_id));
                refusals.push(status);
            }
        }
    }
    assert!(refusals.contains(&Status::CrossDevice) && refusals.contains(&Status::QuotaError));
}

fn reserve(om: &mut Om, root: DirRef, session: u64, wants_more: bool) -> u64 {
    let request = ReserveQuotaRequest {
        session,
        root: Some(root),
        keep: None,
        scope: root.parent_id,
        wants_more,
    };
    match om.call(Body::ReserveQuota(request)).body {
        Some(Reply::ReserveQuota(reply)) => reply.granted.unwrap().space,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_reservation_serves_only_the_buffered_writes_of_its_session_until_it_ends() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, session) = om.bucket();
    om.block(session, 1);
    let file = om.create(root, "file", InodeKind::File);
    let write = |om: &mut Om, mib: std::ops::Range<u64>, buffered: bool| {
        let request = CommitRequest {
            r#ref: file.r#ref.clone(),
            extents: vec![extent(mib.start * MIB, (mib.end - mib.start) * MIB, 1, 0)],
            fencing_token: buffered.then_some(ozone_proto::UNFENCED - 1),
            ..Default::default()
        };
        om.call_as(session * u64::from(buffered), Body::Commit(request))
            .status()
    };
    set_quota(&mut om, "", Some(80 << 20), None);
    assert_eq!(reserve(&mut om, root, session, true), 10 * MIB);
    assert_eq!(write(&mut om, 0..81, false), Status::QuotaExceeded);
    assert_eq!(write(&mut om, 0..71, false), Status::QuotaReserved);
    assert_eq!(write(&mut om, 0..70, false), Status::Ok);
    assert_eq!(write(&mut om, 70..81, true), Status::QuotaExceeded);
    assert_eq!(write(&mut om, 70..72, true), Status::Ok);
    assert_eq!(write(&mut om, 72..73, false), Status::QuotaReserved);
    om.call(Body::CloseSession(CloseSessionRequest {
        session,
        ..Default::default()
    }));
    assert_eq!(write(&mut om, 72..80, false), Status::Ok);
}

#[test]
fn a_reservation_counts_for_all_quotas_above_its_scope_and_keeps_entries_there() {
    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    let (root, session) = om.bucket();
    om.block(session, 1);
    let mut mkdir = |parent, name| DirRef {
        parent_id: id(&om.create(parent, name, InodeKind::Directory)),
        ..root
    };
    let team = mkdir(root, "team");
    let ann = mkdir(team, "ann");
    let [outer, inner] = [team, ann].map(|dir| om.create(dir, "file", InodeKind::File));
    set_quota(&mut om, "team", Some(80 << 20), None);
    set_quota(&mut om, "team/ann", Some(160 << 20), None);
    let write = |om: &mut Om, file: &Inode, mib: u64| {
        let request = CommitRequest {
            r#ref: file.r#ref.clone(),
            extents: vec![extent(0, mib * MIB, 1, 0)],
            fencing_token: Some(ozone_proto::UNFENCED - 1),
            ..Default::default()
        };
        om.call_as(session, Body::Commit(request)).status()
    };
    let no_scope = DirRef {
        parent_id: 0,
        ..root
    };
    assert_eq!(reserve(&mut om, no_scope, session, true), 0);
    assert_eq!(reserve(&mut om, ann, session, true), 10 * MIB);
    assert_eq!(write(&mut om, &outer, 71), Status::QuotaReserved);
    assert_eq!(write(&mut om, &outer, 70), Status::Ok);
    assert_eq!(write(&mut om, &inner, 11), Status::QuotaExceeded);
    assert_eq!(write(&mut om, &inner, 10), Status::Ok);

    let move_out = |om: &mut Om, from, name| {
        om.call(Body::Rename(rename(from, name, root, name)))
            .status()
    };
    assert_eq!(move_out(&mut om, ann, "file"), Status::QuotaReserved);
    assert_eq!(move_out(&mut om, team, "ann"), Status::QuotaReserved);
    assert_eq!(move_out(&mut om, team, "file"), Status::Ok);
    reserve(&mut om, ann, session, false);
    assert_eq!(move_out(&mut om, team, "ann"), Status::Ok);
}
