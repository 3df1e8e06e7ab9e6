//! The rights that listing, restoring and purging kept files need, and how a restore meets other features.

use ozone_kv::Keys;
use ozone_om::ops::undelete::list::list;
use ozone_om::state::namespace::kept_files::surplus;
use ozone_om::state::namespace::{self, key_path};
use ozone_om::state::principal::Principal;
use ozone_om::tables;
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{
    CallContext, DeleteKeyRequest, KeyArgs, LeaderContext, OmRequest, OmResponse, PutKeyRequest,
    RenameKeyRequest, Standing, Status, UserInfo,
};
use ozone_proto::undelete::{
    DeletedEntry, DeletedName, ListDeletedRequest, Progress, PurgeDeletedRequest, UndeleteRequest,
    UndeleteResponse,
};

use crate::kept_files::{DAY, set};
use crate::object_store::object_store;
use crate::objects::args;
use crate::quotas::{corrections, delete_tree, raise_mode, set_quota};
use crate::support::{Om, inline};
use crate::versions::set_versioning;

const ROOT: &str = "root";
const ANN: &str = "ann";
const BOB: &str = "bob";

pub(crate) fn keep_deleted_files(om: &mut Om) {
    assert_eq!(set(om, Some(DAY)), Status::Ok);
}

fn listing(om: &Om, principal: Option<&Principal>, path: &str) -> Vec<DeletedEntry> {
    let mut request = ListDeletedRequest {
        volume: "vol".into(),
        bucket: "bucket".into(),
        path: path.into(),
        ..Default::default()
    };
    let mut entries = Vec::new();
    loop {
        let page = list(&request, principal, &*om.state.store().unwrap()).unwrap();
        assert!(!page.is_pending);
        entries.extend(page.entries);
        if page.next.is_empty() {
            return entries;
        }
        request.after = page.next;
    }
}

/// Returns the names of all entries at or below `path`.
pub(crate) fn kept_names(om: &Om, path: &str) -> Vec<DeletedName> {
    let entries = listing(om, None, path).into_iter();
    entries
        .map(|it| DeletedName {
            path: it.path,
            id: it.id,
        })
        .collect()
}

pub(crate) fn undelete(path: &str, to: &str, names: Vec<DeletedName>) -> UndeleteRequest {
    UndeleteRequest {
        volume: "vol".into(),
        bucket: "bucket".into(),
        path: path.into(),
        to: to.into(),
        names,
        quota_of: 0,
    }
}

/// A bucket that keeps deleted files, and in which all users may create.
struct Rig {
    pub(crate) om: Om,
    pub(crate) root: DirRef,
    _dir: tempfile::TempDir,
}

impl Rig {
    fn new(is_object_store: bool) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut om = Om::open(dir.path());
        let root = match is_object_store {
            true => object_store(&mut om),
            false => om.bucket().0,
        };
        om.edit(tables::BUCKET, |_, it| {
            it.inode.as_mut().unwrap().mode = 0o1777
        });
        om.edit(tables::VOLUME, |_, it| {
            it.inode.as_mut().unwrap().mode = 0o755
        });
        keep_deleted_files(&mut om);
        Self {
            om,
            root,
            _dir: dir,
        }
    }

    fn request(&self, user: &str, body: Option<Body>) -> OmRequest {
        let uid = [ROOT, ANN, BOB].iter().position(|it| *it == user).unwrap() as u32 * 1000;
        OmRequest {
            body,
            user_info: Some(UserInfo {
                user_name: Some(user.into()),
                ..Default::default()
            }),
            context: Some(CallContext {
                uid: Some(uid),
                gid: Some(uid),
                ..Default::default()
            }),
            leader_context: Some(LeaderContext {
                time_ns: Some((self.om.log.len() as u64 + 1) * 1_000_000_000),
                standing: (user != ROOT).then_some(Standing::Ordinary.into()),
                unprivileged_caller: Some(user != ROOT),
                private: Some(true),
                ..Default::default()
            }),
            ..Default::default()
        }
    }

    fn call(&mut self, user: &str, body: Body) -> OmResponse {
        let request = self.request(user, Some(body));
        self.om.log(request).unwrap()
    }

    #[track_caller]
    fn run(&mut self, user: &str, body: Body) -> Option<Reply> {
        let reply = self.call(user, body);
        assert_eq!(reply.status(), Status::Ok, "{}", reply.message());
        reply.body
    }

    fn find(&self, key: &str) -> Option<InodeRef> {
        let store = self.om.state.store().unwrap();
        let (dir, name, found) = key_path::resolve(&*store, &self.root, key).unwrap()?;
        Some(InodeRef::of(dir, &name, &found.row))
    }

    fn row(&self, key: &str) -> InodeRow {
        let store = self.om.state.store().unwrap();
        namespace::find(&*store, &self.find(key).unwrap())
            .unwrap()
            .row
    }

    /// Returns the directory and the name of a key.
    fn place(&self, key: &str) -> (Option<DirRef>, bytes::Bytes) {
        let (store, path) = (
            self.om.state.store().unwrap(),
            key_path::split(&self.root, key.as_bytes()).unwrap(),
        );
        let dir = key_path::parent(&*store, &self.root, &path).unwrap();
        (dir, path.last().unwrap().to_vec().into())
    }

    /// A key with a slash at its end is a directory.
    fn make(&mut self, user: &str, key: &str, mode: u32) {
        let is_directory = key.ends_with('/');
        if is_directory && !self.root.is_object_store() {
            let ((dir, name), uid) = (
                self.place(key),
                self.request(user, None).context.unwrap().uid(),
            );
            let kind = InodeKind::Directory.into();
            let request = CreateRequest {
                dir,
                name,
                kind,
                mode,
                uid,
                gid: uid,
                ..Default::default()
            };
            self.run(user, Body::Create(request));
            return;
        }
        let key_args = KeyArgs {
            mode: Some(mode),
            extents: Vec::from_iter((!is_directory).then(|| inline(0, key.as_bytes()))),
            ..args(key)
        };
        self.run(user, Body::PutKey(PutKeyRequest { key_args }));
    }

    fn chmod(&mut self, key: &str, mode: u32) {
        let request = SetAttrRequest {
            r#ref: self.find(key),
            mode: Some(mode),
            ..Default::default()
        };
        self.run(ROOT, Body::SetAttr(request));
    }

    fn link(&mut self, from: &str, to: &str) {
        let ((dir, name), source) = (self.place(to), self.find(from));
        self.run(
            ROOT,
            Body::Link(LinkRequest {
                source,
                dir,
                name,
                known_dir: None,
            }),
        );
    }

    fn rename(&mut self, from: &str, to: &str) {
        let request = RenameKeyRequest {
            key_args: args(from),
            to_key_name: to.into(),
            ..Default::default()
        };
        self.run(ROOT, Body::RenameKeyRequest(request));
    }

    fn delete(&mut self, key: &str) {
        let holders = self.find(key).map(|it| OpenHolders {
            object_id: it.object_id,
            sessions: Vec::new(),
        });
        let request = DeleteKeyRequest {
            key_args: args(key),
            holders,
            as_object: None,
        };
        self.run(ROOT, Body::DeleteKeyRequest(request));
    }

    fn delete_tree(&mut self, key: &str) {
        self.run(ROOT, delete_tree(key));
        while self.om.rows(tables::DELETED_DIRECTORY) > 0 {
            self.om.purge();
        }
    }

    fn sees(&self, user: &str, path: &str) -> Vec<String> {
        let principal = Principal::of(&self.request(user, None));
        let entries = listing(&self.om, principal.as_ref(), path);
        entries
            .iter()
            .map(|it| String::from_utf8_lossy(&it.path).into_owned())
            .collect()
    }

    /// Tries all entries, also those that the user cannot see. Returns the number of restored and of skipped ones.
    #[track_caller]
    fn undelete(&mut self, user: &str, path: &str, to: &str) -> (u32, usize) {
        let request = undelete(path, to, kept_names(&self.om, path));
        let Some(Reply::Undelete(reply)) = self.run(user, Body::Undelete(request)) else {
            panic!("no reply");
        };
        assert_eq!(corrections(&self.om, self.root), []);
        let progress = reply.progress.unwrap();
        (progress.changed, progress.skipped.len())
    }

    fn purge(&mut self, user: &str, path: &str) -> u32 {
        let request = PurgeDeletedRequest {
            volume: "vol".into(),
            bucket: "bucket".into(),
            path: path.into(),
            names: kept_names(&self.om, path).into_iter().rev().collect(),
        };
        match self.run(user, Body::PurgeDeleted(request)) {
            Some(Reply::PurgeDeleted(reply)) => reply.progress.unwrap().changed,
            other => panic!("{other:?}"),
        }
    }

    fn kept(&self) -> usize {
        let store = self.om.state.store().unwrap();
        tables::KEPT_FILE
            .scan_keys(&store, &Keys::all(), usize::MAX)
            .unwrap()
            .len()
    }
}

fn in_both_layouts(test: impl Fn(Rig)) {
    [false, true].into_iter().for_each(|it| test(Rig::new(it)));
}

#[test]
fn a_file_comes_back_as_it_was_and_replaces_nothing() {
    in_both_layouts(|mut it| {
        it.make(ANN, "f", 0o640);
        let before = it.row("f");
        it.delete("f");
        it.make(ANN, "f", 0o600);
        let successor = it.row("f");
        assert_eq!(it.undelete(ANN, "f", ""), (0, 1));
        assert_eq!(it.row("f"), successor);
        assert_eq!(it.undelete(ANN, "f", "g"), (1, 0));
        let lasting = |it: InodeRow| {
            (
                it.object_id,
                it.owner,
                it.mode,
                it.mtime_ns,
                it.data_version,
                it.extents,
            )
        };
        assert_eq!(lasting(it.row("g")), lasting(before));
        assert_eq!((it.kept(), it.om.rows(tables::ORPHAN)), (0, 0));
    });
}

#[test]
fn a_private_directory_protects_its_files_after_its_deletion_or_rename() {
    for is_renamed in [false, true] {
        in_both_layouts(|mut it| {
            it.make(ANN, "private/", 0o700);
            it.make(ANN, "private/f", 0o666);
            it.delete("private/f");
            match is_renamed {
                true => it.rename("private/", "other/"),
                false => it.delete("private/"),
            }
            it.make(BOB, "private/", 0o777);
            assert!(!it.sees(BOB, "").contains(&"private/f".to_owned()));
            assert!(it.sees(BOB, "private/f").is_empty());
            assert_eq!(it.undelete(BOB, "private/f", ""), (0, 1));
            assert_eq!(it.undelete(BOB, "private/f", "mine"), (0, 1));
            assert_eq!(it.purge(BOB, "private/f"), 0);
            assert_eq!(it.undelete(ANN, "private/f", "back"), (1, 0));
        });
    }
}

#[test]
fn a_private_directory_protects_a_file_whose_parent_has_moved_out_of_it() {
    for is_recursive in [false, true] {
        in_both_layouts(|mut it| {
            let (inner, file) = ("staging/site/etc/", "staging/site/etc/secret");
            it.make(ANN, "team/", 0o777);
            it.make(ANN, "staging/", 0o700);
            it.make(ANN, "staging/site/", 0o777);
            it.make(ANN, inner, 0o777);
            it.make(ANN, file, 0o644);
            match is_recursive && !it.root.is_object_store() {
                true => it.delete_tree("staging/site/etc"),
                false => it.delete(file),
            }
            it.rename("staging/site/", "team/site/");
            if it.root.is_object_store() {
                it.rename(inner, "team/site/etc/");
            }
            it.delete("staging/");
            assert!(!it.sees(BOB, "").contains(&file.to_owned()));
            assert!(it.sees(BOB, file).is_empty());
            assert_eq!(it.undelete(BOB, file, "loot"), (0, 1));
            assert_eq!(it.purge(BOB, file), 0);
            assert_eq!(it.undelete(ANN, file, ""), (1, 0));
            assert_eq!(it.row("staging/").mode, 0o700);
        });
    }
}

#[test]
fn a_private_directory_protects_a_file_whose_parent_has_moved_into_it() {
    let mut it = Rig::new(false);
    it.make(ANN, "private/", 0o700);
    it.make(ANN, "site/", 0o777);
    it.make(ANN, "site/f", 0o644);
    it.delete("site/f");
    assert_eq!(it.sees(BOB, ""), ["site/f"]);
    it.rename("site/", "private/site/");
    assert!(it.sees(BOB, "").is_empty());
    assert_eq!(it.undelete(BOB, "site/f", "loot"), (0, 1));
}

#[test]
fn a_listing_counts_the_missing_names_below_its_path_and_shows_them_to_their_owner() {
    in_both_layouts(|mut it| {
        for key in ["d/", "d2/", "private/"] {
            it.make(ANN, key, if key == "private/" { 0o700 } else { 0o755 });
        }
        for key in [
            "d/lost",
            "d2/lost",
            "private/lost",
            "d/kept",
            "private/kept",
        ] {
            it.make(ANN, key, 0o644);
            it.delete(key);
        }
        let store = it.om.state.store().unwrap();
        let scopes = [surplus::scope_of(
            &namespace::bucket(&*store, "vol", "bucket").unwrap(),
        )];
        let excess = Amount { space: 0, names: 3 };
        let page = surplus::oldest(&*store, &scopes, excess, Shortage::Quota, |_| Ok(0));
        let request = PurgeRequest {
            kept_files: Some(page.unwrap().0),
            ..Default::default()
        };
        assert!(it.om.call(Body::Purge(request)).success());
        let missing = |user, path: &str| {
            let request = ListDeletedRequest {
                volume: "vol".into(),
                bucket: "bucket".into(),
                path: path.into(),
                ..Default::default()
            };
            let principal = Principal::of(&it.request(user, None));
            let page = list(&request, principal.as_ref(), &*store).unwrap();
            Vec::from_iter(page.missing.into_iter().map(|it| it.first))
        };
        assert_eq!(missing(ANN, "d"), ["d/lost"]);
        assert_eq!(missing(BOB, "d"), [""]);
        assert!(missing(BOB, "private").is_empty());
    });
}

#[test]
fn a_private_marker_protects_the_keys_that_are_deleted_after_it() {
    let mut it = Rig::new(true);
    it.make(ANN, "private/", 0o700);
    it.make(ANN, "private/f", 0o644);
    it.delete("private/");
    it.delete("private/f");
    assert!(it.sees(BOB, "private/f").is_empty());
    assert_eq!(it.undelete(BOB, "private/f", ""), (0, 1));
    assert_eq!(it.undelete(ANN, "private/f", ""), (1, 0));
    assert_eq!(it.row("private/").mode, 0o700);
}

#[test]
fn an_empty_directory_that_s3_has_deleted_comes_back_as_a_key() {
    let mut it = Rig::new(false);
    it.make(ROOT, "d/", 0o755);
    let request = DeleteKeyRequest {
        key_args: args("d/"),
        holders: None,
        as_object: Some(true),
    };
    it.run(ROOT, Body::DeleteKeyRequest(request));
    assert_eq!(it.undelete(ROOT, "d", ""), (1, 0));
    assert!(!it.row("d/").implied);
}

#[test]
fn only_owners_reach_a_file_whose_directory_is_forgotten() {
    in_both_layouts(|mut it| {
        it.make(ANN, "d/", 0o777);
        it.make(ANN, "d/f", 0o666);
        it.delete("d/f");
        it.rename("d/", "e/");
        it.delete("e/");
        assert_eq!(it.sees(BOB, "d/"), ["d/f"]);
        assert_eq!(it.purge(ANN, "e/"), 1);
        it.om.purge();
        assert!(it.sees(BOB, "d/").is_empty());
        assert_eq!(it.undelete(BOB, "d/f", ""), (0, 1));
        assert_eq!(it.undelete(ANN, "d/f", ""), (1, 0));
        assert_eq!(it.row("d/").mode, 0o700);
    });
}

#[test]
fn a_file_comes_back_with_its_directory_which_then_decides_too() {
    in_both_layouts(|mut it| {
        it.make(ANN, "d/", 0o757);
        for key in ["d/a", "d/b"] {
            it.make(ANN, key, 0o644);
            it.delete(key);
        }
        it.delete("d/");
        assert_eq!(it.undelete(BOB, "d/a", ""), (1, 0));
        let directory = it.row("d/");
        assert_eq!((directory.mode, &*directory.owner), (0o757, ANN));
        assert_eq!(it.sees(BOB, "d/b"), ["d/b"]);
        it.chmod("d/", 0o700);
        assert!(it.sees(BOB, "d/b").is_empty());
        assert_eq!(it.undelete(BOB, "d/b", "mine"), (0, 1));
        assert_eq!(it.undelete(ANN, "d/b", ""), (1, 0));
        assert_eq!(it.kept(), 0);
    });
}

#[test]
fn a_restored_directory_that_was_closed_prevents_a_purge_by_others() {
    in_both_layouts(|mut it| {
        it.make(ANN, "d/", 0o777);
        for key in ["d/a", "d/b"] {
            it.make(ANN, key, 0o644);
            it.delete(key);
        }
        it.delete("d/");
        assert_eq!(it.undelete(ANN, "d/a", ""), (1, 0));
        it.chmod("d/", 0o755);
        assert_eq!(it.undelete(BOB, "d/b", "mine"), (0, 1));
        assert_eq!([it.purge(BOB, "d/b"), it.purge(ANN, "d/b")], [0, 1]);
    });
}

#[test]
fn an_undelete_needs_the_rights_to_read_and_to_create_and_a_new_path_that_to_move() {
    in_both_layouts(|mut it| {
        it.make(ANN, "open/", 0o777);
        it.make(ANN, "closed/", 0o755);
        for (key, mode) in [
            ("open/secret", 0o600),
            ("open/f", 0o644),
            ("closed/f", 0o644),
        ] {
            it.make(ANN, key, mode);
            it.delete(key);
        }
        assert_eq!(it.sees(BOB, ""), ["closed/f", "open/f", "open/secret"]);
        assert_eq!(it.undelete(BOB, "closed/f", ""), (0, 1));
        assert_eq!(it.undelete(BOB, "closed/f", "mine"), (0, 1));
        assert_eq!(it.undelete(BOB, "open/", ""), (1, 1));
        assert_eq!(it.row("open/f").owner, ANN);
        assert_eq!(
            [it.purge(BOB, "closed/"), it.purge(BOB, "open/secret")],
            [0, 1]
        );
        assert_eq!(it.purge(ANN, "closed/f"), 1);
    });
}

#[test]
fn a_listing_shows_no_name_in_a_directory_that_may_only_be_searched() {
    let mut it = Rig::new(false);
    it.make(ANN, "home/", 0o711);
    it.make(ANN, "home/hidden/", 0o755);
    it.make(ANN, "home/hidden/f", 0o644);
    it.delete("home/hidden/f");
    assert!(it.sees(BOB, "").is_empty() && it.sees(BOB, "home").is_empty());
    assert_eq!(it.sees(BOB, "home/hidden"), ["home/hidden/f"]);
}

#[test]
fn an_owner_restores_a_read_only_tree_with_its_hard_links() {
    let mut it = Rig::new(false);
    for key in ["t/", "t/sub/", "t/empty/", "t/sub/a", "outside"] {
        it.make(ANN, key, 0o555);
    }
    it.link("t/sub/a", "t/b");
    it.link("outside", "t/c");
    let old_directory = it.row("t/").object_id;
    it.delete_tree("t");
    assert_eq!(it.undelete(ANN, "t", ""), (6, 0));
    for (a, b) in [("t/sub/a", "t/b"), ("outside", "t/c")] {
        assert_eq!((it.row(a), 2), (it.row(b), it.row(b).nlink));
    }
    let top = it.row("t/");
    assert_eq!((top.mode, top.nlink), (0o555, 4));
    assert_ne!(top.object_id, old_directory);
    assert_eq!(it.kept(), 0);
}

#[test]
fn an_old_hard_link_opens_nothing_that_was_written_through_a_private_one() {
    for is_deleted in [false, true] {
        let mut it = Rig::new(false);
        it.make(ANN, "private/", 0o700);
        it.make(ANN, "private/f", 0o644);
        it.link("private/f", "public");
        it.delete("public");
        let (session, r#ref) = (it.om.open_session(), it.find("private/f"));
        let extents = vec![inline(0, b"secret")];
        it.run(
            ROOT,
            Body::Commit(CommitRequest {
                r#ref,
                extents,
                session,
                ..Default::default()
            }),
        );
        if is_deleted {
            it.delete("private/f");
        }
        assert_eq!(it.undelete(BOB, "public", ""), (0, 1));
        assert_eq!(it.undelete(ANN, "public", ""), (1, 0));
    }
}

#[test]
fn an_ordinary_user_restores_no_privilege() {
    let mut it = Rig::new(false);
    for key in ["by-bob", "by-root", "live"] {
        it.make(ROOT, key, 0o755);
        it.chmod(key, 0o4755);
    }
    it.link("live", "link");
    let (dir, name) = it.place("disk");
    let kind = InodeKind::BlockDevice.into();
    it.run(
        ROOT,
        Body::Create(CreateRequest {
            dir,
            name,
            kind,
            mode: 0o666,
            rdev: 7,
            ..Default::default()
        }),
    );
    for key in ["by-bob", "by-root", "link", "disk"] {
        it.delete(key);
    }
    assert_eq!(it.undelete(ROOT, "by-root", ""), (1, 0));
    assert_eq!(it.undelete(BOB, "", ""), (1, 2));
    assert_eq!(
        [it.row("by-bob").mode, it.row("by-root").mode],
        [0o755, 0o4755]
    );
}

#[test]
fn a_directory_comes_back_with_its_quota() {
    let mut it = Rig::new(false);
    it.make(ROOT, "d/", 0o755);
    it.make(ROOT, "d/f", 0o644);
    assert_eq!(set_quota(&mut it.om, "d", None, Some(5)), Status::Ok);
    let quota_of = it.row("d/").object_id;
    it.delete_tree("d");
    let request = undelete("d", "", kept_names(&it.om, "d"));
    let paused = UndeleteResponse {
        progress: Some(Progress::default()),
        quota_of,
    };
    assert_eq!(
        it.run(ROOT, Body::Undelete(request.clone())),
        Some(Reply::Undelete(paused))
    );
    raise_mode(&mut it.om, QuotaMode::Directories);
    it.run(
        ROOT,
        Body::Undelete(UndeleteRequest {
            quota_of,
            ..request
        }),
    );
    let (_, location) = key_path::directory(&*it.om.state.store().unwrap(), &it.root, "d").unwrap();
    assert_eq!(
        (location.quota.unwrap().names, location.usage.unwrap().names),
        (Some(5), 1)
    );
}

#[test]
fn an_undelete_beyond_a_quota_changes_nothing() {
    in_both_layouts(|mut it| {
        assert_eq!(set_quota(&mut it.om, "", None, Some(1)), Status::Ok);
        it.make(ROOT, "old", 0o644);
        it.delete("old");
        it.make(ROOT, "new", 0o644);
        let request = undelete("old", "", kept_names(&it.om, "old"));
        assert_eq!(
            it.call(ROOT, Body::Undelete(request)).status(),
            Status::QuotaExceeded
        );
        assert_eq!((it.find("old"), it.kept()), (None, 1));
    });
}

#[test]
fn a_key_from_before_versioning_comes_back_as_a_version() {
    let mut it = Rig::new(true);
    it.make(ROOT, "key", 0o644);
    it.delete("key");
    set_versioning(&mut it.om, true);
    assert_eq!(it.undelete(ROOT, "key", ""), (1, 0));
    assert!(it.row("key").object_version.is_some_and(|it| !it.is_null));
}

#[test]
fn a_listing_has_pages_and_names_the_remedy_for_a_bucket_that_keeps_nothing() {
    let mut it = Rig::new(false);
    for at in 0..520 {
        it.make(ROOT, &format!("d/{at:03}"), 0o644);
    }
    it.make(ROOT, "d.sibling", 0o644);
    it.delete("d.sibling");
    it.delete_tree("d");
    let paths = it.sees(ROOT, "d");
    assert!(paths.len() == 521 && paths.is_sorted(), "{paths:?}");

    let dir = tempfile::tempdir().unwrap();
    let mut om = Om::open(dir.path());
    om.bucket();
    let request = ListDeletedRequest {
        volume: "vol".into(),
        bucket: "bucket".into(),
        ..Default::default()
    };
    let refusal = list(&request, None, &*om.state.store().unwrap()).unwrap_err();
    assert!(refusal.message().contains("--undelete 1d"), "{refusal}");
}

#[test]
fn a_user_that_takes_the_name_of_a_private_directory_gets_none_of_its_files() {
    for (is_object_store, fate) in [false, true]
        .into_iter()
        .flat_map(|it| [0, 1, 2].map(|n| (it, n)))
    {
        let mut it = Rig::new(is_object_store);
        it.make(ANN, "q/", 0o700);
        it.make(ANN, "q/f", 0o644);
        it.delete("q/f");
        // The directory is live under another name, kept, or forgotten.
        it.rename("q/", "old/");
        if fate > 0 {
            it.delete("old/");
        }
        if fate > 1 {
            assert_eq!(it.purge(ANN, "old/"), 1);
            it.om.purge();
        }
        it.make(BOB, "q/", 0o777);
        assert_eq!(
            it.undelete(ANN, "q/f", ""),
            (0, 1),
            "{is_object_store} {fate}"
        );
        assert_eq!(it.undelete(ANN, "q/f", "f"), (1, 0));
    }
}

#[test]
fn a_private_directory_that_still_exists_gets_a_private_counterpart() {
    in_both_layouts(|mut it| {
        it.make(ANN, "p/", 0o755);
        it.make(ANN, "p/secret/", 0o700);
        for key in ["p/secret/f", "p/secret/g"] {
            it.make(ANN, key, 0o644);
            it.delete(key);
        }
        let only_f = undelete("p", "copy", kept_names(&it.om, "p/secret/f"));
        it.run(ANN, Body::Undelete(only_f));
        assert!(it.find("copy/secret/f").is_some());
        it.rename("p/secret/", "p/moved/");
        assert_eq!(it.undelete(ANN, "p/secret/g", ""), (1, 0));
        for directory in ["copy/secret/", "p/secret/", "p/moved/"] {
            let row = it.row(directory);
            assert_eq!((row.mode, &*row.owner), (0o700, ANN), "{directory}");
        }
    });
}

#[test]
fn a_prefix_narrows_a_listing_down_to_the_names_that_begin_with_it() {
    in_both_layouts(|mut it| {
        it.make(ANN, "d/", 0o755);
        for key in ["d/a", "d/thesis", "d/z", "d/"] {
            if key != "d/" {
                it.make(ANN, key, 0o644);
            }
            it.delete(key);
        }
        let request = ListDeletedRequest {
            volume: "vol".into(),
            bucket: "bucket".into(),
            path: "d".into(),
            prefix: "th".into(),
            ..Default::default()
        };
        let page = list(&request, None, &*it.om.state.store().unwrap()).unwrap();
        assert_eq!(
            Vec::from_iter(page.entries.into_iter().map(|it| it.path)),
            ["d/thesis"]
        );
    });
}

#[test]
fn a_tree_does_not_hide_the_file_that_has_taken_its_name() {
    in_both_layouts(|mut it| {
        it.make(ANN, "w/", 0o755);
        it.chmod("w/", 0o2775);
        it.make(ANN, "w/f", 0o644);
        it.delete("w/f");
        it.delete("w/");
        it.make(ANN, "w", 0o644);
        assert_eq!(it.undelete(ANN, "w", ""), (0, 2));
        assert_eq!(it.undelete(ANN, "w", "v"), (2, 0));
        assert_eq!(it.row("v/").mode, 0o2775);
    });
}

#[test]
fn keys_of_s3_come_back_beside_the_key_with_the_name_of_their_prefix() {
    let mut it = Rig::new(true);
    for key in ["a", "a/b"] {
        it.make(ANN, key, 0o644);
    }
    for key in ["a", "a/b"] {
        it.delete(key);
    }
    assert_eq!(it.undelete(ANN, "a", ""), (2, 0));
}
