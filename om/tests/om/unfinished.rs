//! The journal announces the file of a mount once, when it is finished.

use ozone_om::state::{journal, namespace};
use ozone_om::store::layout_version::Feature;
use ozone_om::tables;
use ozone_proto::journal::{JournalEntry, JournalOperation, ReadJournalRequest};
use ozone_proto::namespace::batch_part::Change;
use ozone_proto::namespace::*;
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::settings::{DefaultRetention, ObjectLock, RetentionMode};
use tempfile::TempDir;

use crate::batch::{committed, created, part};
use crate::object_store::object_store;
use crate::support::{Om, inline, rename};

struct Mount {
    om: Om,
    root: DirRef,
    session: u64,
    _dir: TempDir,
}

impl Mount {
    fn new(is_object_store: bool, layout: Option<u32>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut om = Om::open(dir.path());
        om.layout = layout;
        let (root, session) = match is_object_store {
            true => (object_store(&mut om), om.open_session()),
            false => om.bucket(),
        };
        Self {
            om,
            root,
            session,
            _dir: dir,
        }
    }

    fn in_both_layouts() -> [Self; 2] {
        [false, true].map(|it| Self::new(it, None))
    }

    fn run(&mut self, body: Body) -> Reply {
        let response = self.om.call_as(self.session, body);
        assert_eq!(response.status(), Status::Ok, "{}", response.message());
        response.body.unwrap()
    }

    fn create(&mut self, name: &str) -> InodeRef {
        let Change::Create(request) = created(self.root, name, 0) else {
            unreachable!()
        };
        match self.run(Body::Create(request)) {
            Reply::Create(reply) => reply.inode.unwrap().r#ref.unwrap(),
            other => panic!("{other:?}"),
        }
    }

    fn write(&mut self, file: &InodeRef, offset: u64) {
        self.run(Body::Commit(CommitRequest {
            r#ref: Some(file.clone()),
            extents: vec![inline(offset, b"abc")],
            session: self.session,
            writer: "ann".into(),
            ..Default::default()
        }));
    }

    /// Writes three bytes, and does what fsync does.
    fn sync(&mut self, file: &InodeRef, offset: u64) {
        self.write(file, offset);
        self.run(Body::Publish(PublishRequest {
            r#ref: Some(file.clone()),
            session: self.session,
            ..Default::default()
        }));
    }

    fn finish(&mut self, file: &InodeRef) {
        self.finish_or_lock(file, false);
    }

    fn finish_or_lock(&mut self, file: &InodeRef, locks: bool) {
        let (session, files) = (self.session, vec![file.clone()]);
        let response = self.om.call(Body::FinishFiles(FinishFilesRequest {
            session,
            files,
            locks,
        }));
        assert_eq!(response.status(), Status::Ok);
    }

    fn entries(&self, operation: JournalOperation) -> Vec<JournalEntry> {
        let store = self.om.state.store().unwrap();
        let bucket = namespace::bucket(&*store, "vol", "bucket").unwrap();
        let mut entries = journal::read(&*store, &bucket, None, 1000).unwrap().entries;
        entries.retain(|it| it.operation() == operation);
        entries
    }

    /// Returns the path, the size and the user of each WRITE.
    fn writes(&self) -> Vec<String> {
        let show = |it: &JournalEntry| {
            format!(
                "{} {} {}",
                String::from_utf8_lossy(&it.path),
                it.size,
                it.user
            )
        };
        self.entries(JournalOperation::Write)
            .iter()
            .map(show)
            .collect()
    }

    fn row(&self, file: &InodeRef) -> InodeRow {
        let store = self.om.state.store().unwrap();
        namespace::find(&*store, file).unwrap().row
    }
}

#[test]
fn a_synced_file_is_announced_once_at_its_finish_and_stays_as_it_is() {
    for mut it in Mount::in_both_layouts() {
        let file = it.create("log");
        it.sync(&file, 0);
        it.sync(&file, 3);
        assert_eq!(it.writes(), [""; 0]);
        let before = it.row(&file);
        it.finish(&file);
        it.finish(&file);
        assert_eq!(it.writes(), ["log 6 ann"]);
        if it.root.is_object_store() {
            assert_eq!(it.entries(JournalOperation::Create)[0].user, "ann");
        }
        assert_eq!(
            (it.row(&file), it.om.keys(tables::UNFINISHED).len()),
            (before, 0)
        );
    }
}

#[test]
fn a_rename_tells_whether_the_write_is_still_to_come() {
    for mut it in Mount::in_both_layouts() {
        let (file, root) = (it.create("a"), it.root);
        it.sync(&file, 0);
        it.run(Body::Rename(rename(root, "a", root, "b")));
        it.finish(&file);
        it.run(Body::Rename(rename(root, "b", root, "c")));
        let renames = it.entries(JournalOperation::Rename);
        let flags = Vec::from_iter(renames.iter().map(|it| it.is_unfinished));
        assert_eq!(flags, [true, false]);
        assert_eq!(it.writes(), ["b 3 ann"]);
    }
}

#[test]
fn a_removed_file_is_announced_only_if_it_was_finished_before() {
    for mut it in Mount::in_both_layouts() {
        for (name, is_finished) in [("open", false), ("closed", true)] {
            let file = it.create(name);
            it.sync(&file, 0);
            it.run(Body::Unlink(UnlinkRequest {
                dir: file.dir,
                name: file.name.clone(),
                holders: Some(OpenHolders {
                    object_id: file.object_id,
                    sessions: vec![it.session],
                }),
                finished_id: if is_finished { file.object_id } else { 0 },
                ..Default::default()
            }));
            it.finish(&file);
        }
        assert_eq!(it.writes(), ["closed 3 ann"]);
        assert_eq!(it.om.keys(tables::UNFINISHED).len(), 0);
    }
}

#[test]
fn an_object_of_a_dead_mount_is_announced_as_its_last_fsync_has_published_it() {
    let mut it = Mount::new(true, None);
    let file = it.create("log");
    it.sync(&file, 0);
    it.write(&file, 3);
    it.finish(&file);
    assert_eq!(it.writes(), ["log 3 ann"]);
    // These changes have never been visible.
    it.write(&file, 6);
    let unpublished = it.create("new");
    for file in [file, unpublished] {
        it.finish(&file);
    }
    assert_eq!(it.writes(), ["log 3 ann"]);
}

#[test]
fn the_last_part_of_a_file_finishes_it_and_the_last_layout_ignores_that() {
    let before = Feature::Journal.layout().0 - 1;
    for (layout, expected) in [(None, &["empty 0 ", "small 4 "][..]), (Some(before), &[])] {
        let mut it = Mount::new(false, layout);
        let id = it.om.reserve(it.session, 3);
        let small = created(it.root, "small", id + 1);
        let parts = [
            (created(it.root, "empty", id), true),
            (small.clone(), false),
            (committed(&small, id + 1, it.session, b"text"), true),
            (created(it.root, "open", id + 2), false),
        ];
        let parts = parts.map(|(change, finishes)| BatchPart {
            finishes,
            ..part(change)
        });
        it.om.batch(it.session, parts.to_vec());
        assert_eq!(it.writes(), expected);
        assert_eq!(
            it.om.keys(tables::UNFINISHED).len(),
            usize::from(layout.is_none())
        );
    }
}

#[test]
fn another_client_finishes_a_file_with_each_append_and_truncation() {
    let mut it = Mount::new(false, None);
    let file = it.create("log");
    it.finish(&file);
    it.session = 0;
    it.write(&file, 0);
    it.run(Body::SetAttr(SetAttrRequest {
        r#ref: Some(file),
        size: Some(1),
        ..Default::default()
    }));
    assert_eq!(it.writes(), ["log 0 ", "log 3 ", "log 1 "]);
}

#[test]
fn a_write_is_announced_under_each_hard_link() {
    let mut it = Mount::new(false, None);
    let file = it.create("b");
    for name in ["a", "c"] {
        it.run(Body::Link(LinkRequest {
            source: Some(file.clone()),
            dir: Some(it.root),
            name: name.into(),
            ..Default::default()
        }));
    }
    it.write(&file, 0);
    it.finish(&file);
    assert_eq!(it.writes(), ["b 3 ann", "a 3 ann", "c 3 ann"]);
}

#[test]
fn a_change_that_omits_hard_links_gives_each_reader_one_gap() {
    let before = Some(Feature::OmittedLinks.layout().0 - 1);
    for (layout, names, expected) in [(None, 64, 0), (None, 70, 1), (before, 70, 0)] {
        let mut it = Mount::new(false, layout);
        let file = it.create("first");
        let start = it.entries(JournalOperation::Create)[0].position;
        for n in 1..names {
            it.run(Body::Link(LinkRequest {
                source: Some(file.clone()),
                dir: Some(it.root),
                name: format!("link{n:02}").into(),
                ..Default::default()
            }));
        }
        it.write(&file, 0);
        it.finish(&file);
        let store = it.om.state.store().unwrap();
        let mut request = ReadJournalRequest {
            volume: "vol".into(),
            bucket: "bucket".into(),
            path: format!("link{}", names - 1).into(),
            after: start,
            ..Default::default()
        };
        let (mut gaps, mut entries) = (0, Vec::new());
        loop {
            let page = ozone_om::access::journal::read(&store.view(), None, &request).unwrap();
            gaps += usize::from(page.has_gap);
            entries.extend(page.entries.iter().map(JournalEntry::operation));
            request.after = page.next;
            if page.is_at_end {
                break;
            }
        }
        assert_eq!(gaps, expected);
        assert_eq!(entries[0], JournalOperation::Link, "earlier entries stay");
        assert_eq!(entries.contains(&JournalOperation::Write), names == 64);
    }
}

#[test]
fn a_file_gets_the_default_retention_after_its_last_finish_and_cannot_be_removed_before() {
    for layout in [None, Some(Feature::MountRetention.layout().0 - 1)] {
        let mut it = Mount::new(false, layout);
        let default_retention = Some(DefaultRetention {
            mode: RetentionMode::Compliance.into(),
            days: 1,
            years: 0,
        });
        it.run(crate::object_lock::setting(ObjectLock {
            default_retention,
        }));
        let root = it.root;
        let unlink = |name: &'static str| {
            Body::Unlink(UnlinkRequest {
                dir: Some(root),
                name: name.into(),
                ..Default::default()
            })
        };
        it.create("empty");
        it.run(unlink("empty"));
        let file = it.create("file");
        it.write(&file, 0);
        it.finish(&file);
        it.finish(&file);
        assert_eq!(it.writes(), ["file 3 ann"]);
        it.write(&file, 3);
        it.finish_or_lock(&file, true);
        assert_eq!(
            it.row(&file).object_lock().until,
            None,
            "it has changed again"
        );
        it.finish(&file);

        if layout.is_none() {
            let link = Body::Link(LinkRequest {
                source: Some(file.clone()),
                dir: Some(root),
                name: "link".into(),
                ..Default::default()
            });
            for body in [unlink("file"), link] {
                assert_eq!(
                    it.om.call_as(it.session, body).status(),
                    Status::PermissionDenied
                );
            }
        }
        it.finish_or_lock(&file, true);
        assert_eq!(
            it.row(&file).object_lock().until.is_some(),
            layout.is_none()
        );
        assert_eq!(it.om.call(unlink("file")).success(), layout.is_some());
    }
}
