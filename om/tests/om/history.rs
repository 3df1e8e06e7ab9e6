//! The entries of a journal that a caller sees.

use ozone_om::access::{journal, policy};
use ozone_om::error::Result;
use ozone_om::state::namespace;
use ozone_om::state::principal::Principal;
use ozone_om::tables;
use ozone_proto::journal::*;
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::*;
use ozone_proto::settings::{Journal, SetBucketSettingRequest, SettingKind};
use tempfile::TempDir;

use crate::object_store::object_store;
use crate::objects::{args, delete, page, put};
use crate::support::{Om, rename, unlink};
use crate::versions;

const TEAM: u32 = 500;

fn user(name: &str, gid: u32) -> Principal {
    let request = OmRequest {
        user_info: Some(UserInfo {
            user_name: Some(name.into()),
            ..Default::default()
        }),
        context: Some(CallContext {
            uid: Some(4000 + gid),
            gids: vec![gid],
            ..Default::default()
        }),
        leader_context: Some(LeaderContext {
            standing: Some(Standing::Ordinary.into()),
            ..Default::default()
        }),
        ..Default::default()
    };
    Principal::of(&request).unwrap()
}

fn member() -> Principal {
    user("ann", TEAM)
}

fn stranger() -> Principal {
    user("eve", 600)
}

fn request(path: &str) -> ReadJournalRequest {
    ReadJournalRequest {
        volume: "vol".into(),
        bucket: "bucket".into(),
        path: path.to_owned().into(),
        ..Default::default()
    }
}

/// A bucket of root, which all may list.
struct Bucket {
    om: Om,
    root: DirRef,
    _dir: TempDir,
}

impl Bucket {
    fn new(is_flat: bool) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut om = Om::open(dir.path());
        let root = match is_flat {
            true => object_store(&mut om),
            false => om.bucket().0,
        };
        let mut bucket = Self {
            om,
            root,
            _dir: dir,
        };
        bucket.chmod("", 0o755);
        bucket
    }

    fn both() -> [Self; 2] {
        [false, true].map(Self::new)
    }

    fn call(&mut self, body: Body) {
        let response = self.om.call(body);
        assert_eq!(response.status(), Status::Ok, "{:?}", response.message);
    }

    /// Returns the directory and the name of a path. That of a directory ends with a slash.
    fn entry<'p>(&self, path: &'p str) -> (DirRef, &'p str) {
        if self.root.is_object_store() {
            return (self.root, path);
        }
        let (store, mut dir) = (self.om.state.store().unwrap(), self.root);
        let mut names = Vec::from_iter(path.split_terminator('/'));
        let last = names.pop().unwrap();
        for name in names {
            let found = namespace::subdirectory_id(&*store, &dir, name.as_bytes());
            dir.parent_id = found.unwrap().unwrap();
        }
        (dir, last)
    }

    /// Also gives the path to the team.
    fn chmod(&mut self, path: &str, mode: u32) {
        let (dir, name) = match path {
            "" => (namespace::inside_volume(self.root.volume_id), "bucket"),
            _ => self.entry(path),
        };
        let found = namespace::child(&*self.om.state.store().unwrap(), &dir, name.as_bytes());
        let row = found.unwrap().unwrap().row;
        self.call(Body::SetAttr(SetAttrRequest {
            r#ref: Some(InodeRef::of(dir, name.as_bytes(), &row)),
            mode: Some(mode),
            gid: Some(TEAM),
            ..Default::default()
        }));
    }

    fn mkdir(&mut self, path: &str, mode: u32) {
        let (dir, name) = self.entry(path);
        match dir.is_object_store() {
            true => self.put(path),
            false => drop(self.om.create(dir, name, InodeKind::Directory)),
        }
        self.chmod(path, mode);
    }

    fn put(&mut self, key: &str) {
        assert_eq!(put(&mut self.om, key), Status::Ok);
    }

    fn remove(&mut self, path: &str) {
        let (dir, name) = self.entry(path);
        match dir.is_object_store() {
            true => assert_eq!(delete(&mut self.om, path), Status::Ok),
            false => self.call(unlink(dir, name, path.ends_with('/'), None)),
        }
    }

    fn remove_tree(&mut self, key: &str) {
        let key_args = KeyArgs {
            recursive: Some(true),
            ..args(key)
        };
        self.call(Body::DeleteKeyRequest(DeleteKeyRequest {
            key_args,
            ..Default::default()
        }));
    }

    fn rename(&mut self, from: &str, to: &str) {
        let (old, new) = (self.entry(from), self.entry(to));
        self.call(Body::Rename(rename(old.0, old.1, new.0, new.1)));
    }

    fn read(
        &self,
        caller: Option<&Principal>,
        request: &ReadJournalRequest,
    ) -> Result<ReadJournalResponse> {
        journal::read(&*self.om.state.store().unwrap(), caller, request)
    }

    fn lines(&self, caller: Option<&Principal>, request: &ReadJournalRequest) -> Vec<String> {
        let line = |it: &JournalEntry| {
            let [old, new] = [&it.path, &it.new_path].map(|it| String::from_utf8_lossy(it));
            format!("{:?} {old} {new}", it.operation())
                .trim_end()
                .to_owned()
        };
        self.read(caller, request)
            .unwrap()
            .entries
            .iter()
            .map(line)
            .collect()
    }

    /// Returns the entries of `path` that `caller` sees, and that have `word`.
    fn seen(&self, caller: &Principal, path: &str, word: &str) -> Vec<String> {
        let mut lines = self.lines(Some(caller), &request(path));
        lines.retain(|it| it.contains(word));
        lines
    }

    fn refusal(&self, caller: &Principal, path: &str) -> String {
        let error = self.read(Some(caller), &request(path)).unwrap_err();
        assert_eq!(error.status(), Status::PermissionDenied, "{error}");
        error.to_string()
    }

    /// Lets all entries reach their age.
    fn trim(&mut self, limit: u32) {
        self.trim_to(i64::MAX, limit);
    }

    fn trim_to(&mut self, cutoff_ms: i64, limit: u32) {
        let purge = PurgeRequest {
            journals: vec![JournalCutoff {
                bucket_id: self.root.bucket_id,
                cutoff_ms,
            }],
            limit,
            ..Default::default()
        };
        let request = OmRequest {
            body: Some(Body::Purge(purge)),
            leader_context: Some(LeaderContext {
                time_ns: Some(1 << 60),
                ..Default::default()
            }),
            ..Default::default()
        };
        assert_eq!(self.om.log(request).unwrap().status(), Status::Ok);
    }

    fn former_rows(&self) -> usize {
        self.om.keys(tables::FORMER_DIRECTORY).len()
            + self.om.keys(tables::FORMER_DIRECTORY_ORDER).len()
    }
}

const NONE: [&str; 0] = [];

#[test]
fn a_deleted_directory_shows_its_names_to_its_team_and_not_through_its_successor() {
    for mut bucket in Bucket::both() {
        bucket.mkdir("d/", 0o750);
        bucket.put("d/secret");
        assert_eq!(bucket.seen(&stranger(), "", "secret"), NONE);
        bucket.remove("d/secret");
        bucket.remove("d/");
        for has_successor in [false, true] {
            if has_successor {
                bucket.mkdir("d/", 0o755);
                bucket.put("d/public");
                assert_eq!(bucket.seen(&stranger(), "d", "public"), ["Write d/public"]);
            }
            for path in ["", "d", "d/secret"] {
                assert_eq!(bucket.seen(&stranger(), path, "secret"), NONE, "{path}");
                let expected = ["Write d/secret", "Delete d/secret"];
                assert_eq!(bucket.seen(&member(), path, "secret"), expected, "{path}");
            }
        }
    }
}

#[test]
fn a_directory_that_is_closed_later_hides_its_earlier_entries() {
    for mut bucket in Bucket::both() {
        bucket.put("d/file");
        assert_eq!(bucket.seen(&stranger(), "", "file"), ["Write d/file"]);
        if bucket.root.is_object_store() {
            bucket.put("d/");
        }
        bucket.chmod("d/", 0o700);
        assert_eq!(bucket.seen(&stranger(), "", "file"), NONE);
    }
}

#[test]
fn a_new_directory_of_an_object_store_does_not_open_the_earlier_keys_of_its_prefix() {
    let mut bucket = Bucket::new(true);
    bucket.chmod("", 0o711);
    bucket.put("d/secret");
    bucket.remove("d/secret");
    bucket.mkdir("d/", 0o755);
    bucket.put("d/public");
    assert_eq!(bucket.seen(&stranger(), "d", "Write d/s"), NONE);
    assert_eq!(bucket.seen(&stranger(), "d", "public"), ["Write d/public"]);
}

#[test]
fn a_directory_that_moves_into_the_open_does_not_reveal_its_old_path() {
    let mut bucket = Bucket::new(false);
    bucket.mkdir("private/", 0o700);
    bucket.mkdir("private/merger/", 0o755);
    bucket.put("private/merger/draft");
    bucket.rename("private/merger/", "news/");
    bucket.remove("private/");
    bucket.mkdir("private/", 0o755);
    bucket.mkdir("private/merger/", 0o755);
    for path in ["", "news", "news/draft", "private/merger"] {
        assert_eq!(bucket.seen(&stranger(), path, "draft"), NONE, "{path}");
    }
    assert_eq!(bucket.seen(&stranger(), "news", ""), ["Create news"]);
}

#[test]
fn a_directory_that_may_only_be_searched_hides_the_names_of_its_open_subdirectories() {
    for mut bucket in Bucket::both() {
        bucket.mkdir("homes/", 0o711);
        bucket.mkdir("homes/bob/", 0o755);
        bucket.put("homes/bob/page");
        for path in ["", "homes"] {
            assert_eq!(bucket.seen(&stranger(), path, "bob"), NONE, "{path}");
        }
        let named = bucket.seen(&stranger(), "homes/bob", "page");
        assert_eq!(named, ["Write homes/bob/page"]);
    }
}

#[test]
fn a_refusal_is_the_same_for_a_name_that_was_there_and_one_that_never_was() {
    for mut bucket in Bucket::both() {
        bucket.mkdir("d/", 0o700);
        bucket.mkdir("d/one/", 0o755);
        bucket.put("d/one/file");
        bucket.remove("d/one/file");
        bucket.remove("d/one/");
        let [was, never] = ["d/one/file", "d/two/file"].map(|it| bucket.refusal(&stranger(), it));
        assert_eq!(was.replace("one", "two"), never);
        bucket.remove("d/");
        let [was, never] =
            ["d/one", "d/two"].map(|it| bucket.read(Some(&stranger()), &request(it)));
        assert_eq!(was.unwrap(), never.unwrap());
    }
}

#[test]
fn a_rename_with_one_hidden_name_is_a_deletion_or_a_new_file() {
    for mut bucket in Bucket::both() {
        bucket.mkdir("d/", 0o750);
        bucket.put("a.txt");
        bucket.rename("a.txt", "d/b.txt");
        bucket.rename("d/b.txt", "d/c.txt");
        bucket.rename("d/c.txt", "e.txt");
        let expected = ["Write a.txt", "Delete a.txt", "Write e.txt"];
        assert_eq!(bucket.seen(&stranger(), "", ".txt"), expected);
        assert_eq!(bucket.seen(&stranger(), "d", ".txt"), NONE);
        let expected = ["Rename a.txt d/b.txt", "Rename d/b.txt d/c.txt"];
        assert_eq!(bucket.seen(&member(), "d/b.txt", ".txt"), expected);
        let page = bucket.read(Some(&stranger()), &request("")).unwrap();
        let files = page.entries.iter().filter(|it| it.path.ends_with(b".txt"));
        for entry in files {
            assert_eq!(
                (entry.parent_id, entry.new_parent_id),
                (bucket.root.bucket_id, 0)
            );
        }
    }
}

#[test]
fn a_member_learns_of_the_recursive_deletion_of_a_directory_whose_parent_is_closed() {
    let mut bucket = Bucket::new(false);
    bucket.chmod("", 0o711);
    bucket.mkdir("team/", 0o750);
    bucket.mkdir("team/plans/", 0o750);
    bucket.put("team/plans/file");
    bucket.remove_tree("team");
    for _ in 0..3 {
        let expected = ["Write team/plans/file", "Delete team"];
        assert_eq!(bucket.seen(&member(), "team/plans/file", ""), expected);
        bucket.refusal(&stranger(), "team/plans/file");
        bucket.om.purge();
    }
    assert_eq!(bucket.om.rows(tables::DIRECTORY), 0);
}

#[test]
fn a_deletion_is_found_under_the_old_and_the_new_name_of_its_directory() {
    let mut bucket = Bucket::new(false);
    bucket.mkdir("a/", 0o755);
    for key in ["a/early", "a/late", "other/early"] {
        bucket.put(key);
    }
    bucket.remove("a/early");
    bucket.rename("a/", "b/");
    bucket.remove("b/late");
    for directory in ["a", "b"] {
        let seen = |name| bucket.seen(&stranger(), &format!("{directory}/{name}"), "");
        assert_eq!(
            seen("early"),
            ["Write a/early", "Delete a/early", "Rename a b"]
        );
        assert_eq!(
            seen("late"),
            ["Write a/late", "Rename a b", "Delete b/late"]
        );
    }
}

#[test]
fn a_policy_for_a_prefix_shows_the_deletion_of_its_last_key_and_nothing_beside_it() {
    let statement = |effect: &str, prefix: &str| {
        format!(
            r#"{{"Effect": "{effect}", "Principal": {{"AWS": "eve"}}, "Action": "s3:ListBucket",
            "Resource": "arn:aws:s3:::bucket", "Condition": {{"StringLike": {{"s3:prefix": "{prefix}"}}}}}}"#
        )
    };
    let (allow, deny) = (
        statement("Allow", "in/e*"),
        statement("Deny", "in/eve/closed/*"),
    );
    let document = format!(r#"{{"Version": "2012-10-17", "Statement": [{allow}, {deny}]}}"#);
    for mut bucket in Bucket::both() {
        bucket.chmod("", 0o700);
        bucket.call(Body::SetBucketPolicy(SetBucketPolicyRequest {
            volume_name: "vol".into(),
            bucket_name: "bucket".into(),
            policy: Some(policy::document::parse(&document, Some("bucket")).unwrap()),
            document: document.clone(),
        }));
        for key in [
            "in/bob/a.txt",
            "in/eve/closed/b.txt",
            "in/eve/c.txt",
            "in/e.txt",
        ] {
            bucket.put(key);
            assert_eq!(delete(&mut bucket.om, key), Status::Ok);
        }
        let prefix = ReadJournalRequest {
            is_prefix: true,
            ..request("in/e")
        };
        let mut lines = bucket.lines(Some(&stranger()), &prefix);
        lines.retain(|it| it.ends_with(".txt"));
        let expected = [
            "Write in/eve/c.txt",
            "Delete in/eve/c.txt",
            "Write in/e.txt",
            "Delete in/e.txt",
        ];
        assert_eq!(lines, expected);
        for path in ["", "in", "in/bob", "in/eve/closed/b.txt"] {
            bucket.refusal(&stranger(), path);
        }
    }
}

#[test]
fn a_subtree_limits_the_history() {
    for mut bucket in Bucket::both() {
        bucket.put("own/a.txt");
        bucket.put("own2/b.txt");
        bucket.rename("own/a.txt", "own2/a.txt");
        let mut host = stranger();
        (host.standing, host.subtree) = (Standing::Exempt, Some("/vol/bucket/own".into()));
        let expected = ["Write own/a.txt", "Delete own/a.txt"];
        assert_eq!(bucket.seen(&host, "own", ".txt"), expected);
        bucket.refusal(&host, "");
        bucket.refusal(&host, "own2");
    }
}

#[test]
fn the_trash_of_another_user_is_hidden() {
    let mut bucket = Bucket::new(false);
    bucket.put("a.txt");
    for path in [".Trash/", ".Trash/ann/", ".Trash/ann/Current/"] {
        bucket.mkdir(path, 0o755);
    }
    bucket.rename("a.txt", ".Trash/ann/Current/a.txt");
    assert_eq!(
        bucket.seen(&stranger(), "", "a.txt"),
        ["Write a.txt", "Delete a.txt"]
    );
    assert_eq!(
        bucket.seen(&member(), "", "Rename"),
        ["Rename a.txt .Trash/ann/Current/a.txt"]
    );
}

#[test]
fn pages_have_each_entry_once_and_a_lost_entry_or_another_bucket_is_a_gap() {
    let mut bucket = Bucket::new(true);
    (0..5).for_each(|n| bucket.put(&format!("{}/{n}", ["d", "e"][n % 2])));
    let (mut next, mut lines) = (request("d"), Vec::new());
    next.limit = 2;
    for is_last in [false, true] {
        lines.extend(bucket.lines(None, &next));
        let page = bucket.read(None, &next).unwrap();
        assert_eq!((page.is_at_end, page.has_gap), (is_last, false));
        (next.after, next.bucket_id) = (page.next, page.bucket_id);
    }
    assert_eq!(lines, ["Write d/0", "Write d/2", "Write d/4"]);
    let mut other = next.clone();
    other.bucket_id += 1;
    assert!(bucket.read(None, &other).unwrap().has_gap);
    assert_eq!(bucket.lines(None, &other), lines[..2]);
    bucket.trim(100);
    assert!(!bucket.read(None, &next).unwrap().has_gap);
    bucket.put("d/lost");
    bucket.trim(100);
    assert!(bucket.read(None, &next).unwrap().has_gap);
}

#[test]
fn former_directories_go_after_their_entries() {
    for mut bucket in Bucket::both() {
        for _ in 0..3 {
            bucket.mkdir("d/", 0o700);
            bucket.put("d/secret");
            bucket.remove("d/secret");
            bucket.remove("d/");
        }
        assert!(bucket.former_rows() >= 6);
        for _ in 0..40 {
            bucket.trim(1);
            assert_eq!(bucket.seen(&stranger(), "", "secret"), NONE);
        }
        assert_eq!(bucket.former_rows(), 0);
        assert!(bucket.om.keys(tables::BUCKET_JOURNAL_DUE).is_empty());
    }
}

#[test]
fn the_size_of_a_journal_bounds_its_former_directories() {
    let mut bucket = Bucket::new(false);
    let smallest = Journal {
        max_bytes: 64 << 10,
        ..Default::default()
    };
    bucket.call(Body::SetBucketSetting(SetBucketSettingRequest {
        volume: "vol".into(),
        bucket: "bucket".into(),
        kind: SettingKind::Journal.into(),
        value: Some(smallest.into()),
        expected: None,
    }));
    for (count, is_kept) in [(20, true), (200, false)] {
        (0..count).for_each(|n| bucket.put(&format!("tree/{n:0200}/")));
        bucket.remove_tree("tree");
        bucket.om.purge();
        assert!(bucket.former_rows() > 2 * count);
        bucket.trim_to(0, 1000);
        assert_eq!(bucket.former_rows() > 0, is_kept);
        assert_eq!(bucket.lines(None, &request("")).is_empty(), !is_kept);
    }
}

#[test]
fn the_removal_of_an_old_version_does_not_reveal_a_name_from_a_deleted_directory() {
    let mut bucket = Bucket::new(true);
    versions::set_versioning(&mut bucket.om, true);
    bucket.mkdir("d/", 0o700);
    bucket.put("d/secret");
    bucket.remove("d/secret");
    bucket.remove("d/");
    let all = ListObjectsRequest {
        prefix: Some("d/secret".into()),
        versions: Some(true),
        limit: Some(10),
        ..Default::default()
    };
    for version in page(&bucket.om, all).objects.iter().rev() {
        versions::remove(&mut bucket.om, version);
    }
    let lines = bucket.lines(None, &request("d/secret"));
    assert!(
        lines.contains(&"DeleteVersion d/secret".to_owned()),
        "{lines:?}"
    );
    assert_eq!(bucket.seen(&stranger(), "", "secret"), NONE);
}
