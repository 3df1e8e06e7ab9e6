//! A reader that applies each entry to its own copy of the names has the names of the bucket.

use std::collections::{BTreeMap, BTreeSet};

use ozone_om::state::content::etag;
use ozone_om::state::namespace::bucket_layout;
use ozone_proto::journal::JournalOperation as Operation;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::restore::restore_step::Action;
use ozone_proto::restore::*;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::fixture::snapshot;
use crate::support::unlink;

/// The object id of each path. A key of an object store has its ETag instead, unless that is not known yet.
type Names = BTreeMap<String, String>;

fn real_names(om: &Om, dir: DirRef, prefix: &str) -> Names {
    let (store, mut names) = (om.state.store().unwrap(), Names::new());
    let entries = bucket_layout::of(&dir).children(&*store, &dir, b"", 10_000);
    for (name, found) in entries.unwrap() {
        let (path, row) = (format!("{prefix}{}", text(&name)), found.row);
        if namespace::is_dir(&row) {
            names.extend(real_names(
                om,
                dir.with_parent(row.id()),
                &format!("{path}/"),
            ));
        }
        match dir.is_object_store() {
            true => names.insert(path, etag::shown(&row)),
            false => names.insert(path, row.object_id.to_string()),
        };
    }
    names
}

struct Reader {
    root: DirRef,
    names: Names,
    next: JournalPosition,
    seen: BTreeSet<Operation>,
}

impl Reader {
    fn new(root: DirRef) -> Self {
        Self {
            root,
            names: Names::new(),
            next: JournalPosition::default(),
            seen: BTreeSet::new(),
        }
    }

    /// Removes the path of `entry` with all below it. Returns them, each without that path.
    fn take(&mut self, entry: &JournalEntry) -> Vec<(String, String)> {
        let (path, mut taken) = (text(&entry.path), Vec::new());
        let is_directory = entry.kind() == JournalKind::Directory;
        self.names.retain(|name, value| {
            let rest = name.strip_prefix(&path);
            let rest = rest.filter(|it| it.is_empty() || (is_directory && it.starts_with('/')));
            taken.extend(rest.map(|rest| (rest.to_owned(), value.clone())));
            rest.is_none()
        });
        assert!(!taken.is_empty() || entry.is_delete_marker, "{entry:?}");
        taken
    }

    fn catch_up(&mut self, om: &Om) {
        let found = page(om, Some(self.next));
        assert!(!found.has_gap && found.is_at_end);
        self.next = found.next;
        let mut entries = found.entries.iter();
        while let Some(entry) = entries.next() {
            self.seen.insert(entry.operation());
            let path = text(&entry.path);
            let value = match self.root.is_object_store() {
                true => entry.etag.clone(),
                false => entry.object_id.to_string(),
            };
            match entry.operation() {
                Operation::Create | Operation::Link => {
                    assert_eq!(self.names.insert(path, value), None, "{entry:?}");
                }
                Operation::Write => drop(self.names.insert(path, value)),
                Operation::Delete => drop(self.take(entry)),
                Operation::Rename => {
                    let other = entry.is_exchange.then(|| entries.next().unwrap());
                    let moves = other.into_iter().chain([entry]);
                    for (it, taken) in Vec::from_iter(moves.map(|it| (it, self.take(it)))) {
                        let moved =
                            |(rest, value)| (format!("{}{rest}", text(&it.new_path)), value);
                        self.names.extend(taken.into_iter().map(moved));
                    }
                }
                Operation::Rights => assert!(path.is_empty() || self.names.contains_key(&path)),
                _ => {}
            }
        }
        let real = real_names(om, self.root, "");
        for (path, value) in self.names.iter_mut().filter(|it| it.1.is_empty()) {
            *value = real.get(path).cloned().unwrap_or_default();
        }
        assert_eq!(self.names, real, "after {:?}", found.entries);
    }
}

/// Sends random requests of all interfaces. Many of them are refused.
struct Writer {
    om: Om,
    root: DirRef,
    session: u64,
    random: StdRng,
}

impl Writer {
    fn key(&mut self) -> String {
        let depth = self.random.random_range(1..=3);
        let names = (0..depth).map(|_| *["a", "b"].choose(&mut self.random).unwrap());
        Vec::from_iter(names).join("/")
    }

    /// Returns the place of `key` for a mount, with the id of its inode or 0.
    fn place(&self, key: &str) -> InodeRef {
        let store = self.om.state.store().unwrap();
        let path = namespace::key_path::split(&self.root, key.as_bytes()).unwrap();
        let parent = namespace::key_path::parent(&*store, &self.root, &path);
        let (dir, name) = (
            parent.ok().flatten().unwrap_or(self.root),
            path[path.len() - 1],
        );
        let found = namespace::entry(&*store, &dir, name).unwrap();
        InodeRef {
            dir: Some(dir),
            name: name.to_vec().into(),
            object_id: found.map_or(0, |it| it.row.object_id),
        }
    }

    fn step(&mut self) {
        let (key, other) = (self.key(), self.key());
        let om = &mut self.om;
        match self.random.random_range(0..24) {
            0..=1 => _ = put(om, &key),
            2 => _ = put(om, &format!("{key}/")),
            3 => _ = delete(om, &key),
            4 => _ = delete(om, &format!("{key}/")),
            5 => drop(om.call(delete_tree(&key))),
            6 => drop(om.call(rename_key(&key, &other))),
            7 => drop(om.call(copy_key(&key, &other))),
            8 if self.root.is_object_store() => upload(om, &key),
            8 => om.purge(),
            9 => drop(om.call(Body::DeleteObjects(DeleteObjectsRequest {
                volume_name: "vol".into(),
                bucket_name: "bucket".into(),
                keys: vec![key, other],
                holders: Vec::new(),
            }))),
            10..=11 if self.root.is_object_store() => {
                let all = versions::list(om, 1000, "", |_, _| {}).objects;
                let newest = Vec::from_iter(all.iter().filter(|it| it.key() == key).take(2));
                if let Some(entry) = newest.choose(&mut self.random) {
                    versions::remove(om, entry);
                }
            }
            _ => {
                let body = self.of_mount(&key, &other);
                self.om.call_as(self.session, body);
            }
        }
    }

    fn of_mount(&mut self, key: &str, other: &str) -> Body {
        let (at, to) = (self.place(key), self.place(other));
        let (dir, name) = (at.dir.unwrap(), text(&at.name));
        let directory = match self.root.is_object_store() {
            true => format!("{name}/"),
            false => name.clone(),
        };
        let create = |name: &str, kind: InodeKind| {
            Body::Create(CreateRequest {
                dir: Some(dir),
                name: name.to_owned().into(),
                kind: kind.into(),
                mode: 0o755,
                ..Default::default()
            })
        };
        match self.random.random_range(0..13) {
            0..=1 => create(&name, InodeKind::File),
            2 => create(&directory, InodeKind::Directory),
            3 => unlink(dir, &name, false, None),
            4 => unlink(dir, &directory, true, None),
            5..=7 => Body::Rename(RenameRequest {
                exchange: self.random.random_ratio(1, 3) && at != to,
                whiteout: self.random.random_ratio(1, 8),
                ..rename(dir, &name, to.dir.unwrap(), &text(&to.name))
            }),
            8 => Body::Link(LinkRequest {
                source: Some(at),
                dir: to.dir,
                name: to.name,
                ..Default::default()
            }),
            9 => Body::SetAttr(SetAttrRequest {
                r#ref: Some(at),
                gid: Some(self.random.random_range(0..3)),
                ..Default::default()
            }),
            10 if self.root.is_object_store() => Body::RenamePrefix(RenamePrefixRequest {
                root: Some(self.root),
                from: format!("{key}/"),
                to: format!("{other}/"),
                session: self.session,
                ..Default::default()
            }),
            10 => Body::Concat(ConcatRequest {
                target: Some(at),
                sources: vec![to],
                holders: Vec::new(),
            }),
            _ => Body::Publish(PublishRequest {
                r#ref: Some(at),
                session: self.session,
                ..Default::default()
            }),
        }
    }
}

fn new_bucket(om: &mut Om, is_object_store: bool) -> DirRef {
    match is_object_store {
        true => object_store(om),
        false => om.bucket().0,
    }
}

/// `versioning` is set before equal parts of the run. Returns the operations that have occurred.
pub(crate) fn replay(is_object_store: bool, versioning: &[bool]) -> Vec<Operation> {
    let mut seen = BTreeSet::new();
    for seed in 0..4 {
        let (_dir, mut om) = new_om();
        let root = new_bucket(&mut om, is_object_store);
        let (session, random) = (om.open_session(), StdRng::seed_from_u64(seed));
        let (mut reader, mut states) = (Reader::new(root), versioning.iter().cycle());
        let mut writer = Writer {
            om,
            root,
            session,
            random,
        };
        for step in 0..800 {
            if step % 200 == 100
                && let Some(enabled) = states.next()
            {
                versions::set_versioning(&mut writer.om, *enabled);
            }
            writer.step();
            reader.catch_up(&writer.om);
        }
        seen.append(&mut reader.seen);
    }
    seen.into_iter().collect()
}

#[test]
fn the_journal_of_a_mirror_replays_to_its_target() {
    for is_object_store in [false, true] {
        let (_dir, mut om) = new_om();
        let root = new_bucket(&mut om, is_object_store);
        let (session, mut reader) = (om.open_session(), Reader::new(root));
        let begin = Body::UpdateMirror(UpdateMirrorRequest {
            volume_name: "vol".into(),
            bucket_name: "bucket".into(),
            state: Some(MirrorState {
                phase: MirrorPhase::Receiving.into(),
                ..Default::default()
            }),
            ..Default::default()
        });
        assert!(om.call(begin).success());
        let token = om.log.len() as u64;
        let mut receive = |om: &mut Om, request| {
            let root = Some(root);
            let response = om.call(Body::Receive(ReceiveRequest {
                root,
                token,
                ..request
            }));
            reader.catch_up(om);
            match response.body {
                Some(Reply::Receive(reply)) => reply,
                _ => panic!("{response:?}"),
            }
        };
        let source = InodeRow {
            object_id: 1000,
            kind: InodeKind::File.into(),
            nlink: 1,
            size: 5,
            ..Default::default()
        };
        let placed = |path: &'static str, keeps_content| ReceiveRequest {
            placed: vec![PlacedEntry {
                path: path.into(),
                row: Some(source.clone()),
                keeps_content,
                ..Default::default()
            }],
            ..Default::default()
        };
        let file = receive(&mut om, placed("old", false)).incomplete.remove(0);
        let data = ReceiveRequest {
            data: vec![ReceivedData {
                commit: Some(CommitRequest {
                    r#ref: file.r#ref,
                    extents: vec![inline(0, b"bytes")],
                    session,
                    size: 5,
                    ..Default::default()
                }),
                row: Some(source.clone()),
                ..Default::default()
            }],
            ..Default::default()
        };
        let written = entries_of(&mut om, |om| receive(om, data)).remove(0);
        assert_eq!((written.operation(), written.size), (Operation::Write, 5));
        assert_eq!(written.interface, "mirror");
        let moved = ReceiveRequest {
            staged: vec![StagedEntry {
                path: "old".into(),
                source_id: source.object_id,
                keeps_name: false,
            }],
            sweeps: true,
            ..placed("new", true)
        };
        receive(&mut om, moved);
        assert!(reader.names.keys().eq(["new"]));
    }
}

#[test]
fn the_journal_of_a_restore_replays_to_its_result() {
    let (_dir, mut om) = new_om();
    let (root, _) = om.bucket();
    let mut reader = Reader::new(root);
    put(&mut om, "surplus");
    assert!(om.call(snapshot("first")).success());
    let start = Body::RestoreSnapshot(RestoreSnapshotRequest {
        volume: "vol".into(),
        bucket: "bucket".into(),
        snapshot: "first".into(),
        undo_id: vec![7; 16].into(),
        ..Default::default()
    });
    let start = OmRequest {
        user_info: Some(UserInfo {
            user_name: Some("ann".into()),
            ..Default::default()
        }),
        body: Some(start),
        ..Default::default()
    };
    let Some(Reply::RestoreSnapshot(RestoreResponse { job: Some(job) })) = om.send(start).body
    else {
        panic!("no job")
    };
    let surplus = find(&om, &root, "surplus").1;
    let step = |name: &'static str, action| RestoreStep {
        directory: root.parent_id,
        name: name.into(),
        action,
        ..Default::default()
    };
    let copy = |object_id, kind: InodeKind| {
        Some(Action::Copy(InodeCopy {
            row: Some(InodeRow {
                object_id,
                kind: kind.into(),
                nlink: 1,
                ..Default::default()
            }),
            ..Default::default()
        }))
    };
    let removal = RestoreStep {
        replaced: Some(ReplacedInode {
            object_id: surplus.object_id,
            data_version: surplus.data_version,
            holders: None,
        }),
        ..step("surplus", None)
    };
    let advance = Body::AdvanceRestore(AdvanceRestoreRequest {
        bucket_id: root.bucket_id,
        id: job.id,
        steps: vec![
            step("file", copy(job.first_id, InodeKind::File)),
            step("dir", copy(job.first_id + 1, InodeKind::Directory)),
            removal,
        ],
        ..Default::default()
    });
    let lines = lines_of(&mut om, |om| om.call(advance));
    assert_eq!(lines, "Write file, Create dir, Delete surplus");
    reader.catch_up(&om);
    let last = page(&om, None).entries.pop().unwrap();
    assert_eq!((&*last.user, &*last.interface), ("ann", "restore"));
}
