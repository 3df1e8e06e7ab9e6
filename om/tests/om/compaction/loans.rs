//! Objects and versions keep their content while they borrow the map of a file that a mount edits.

use std::cell::Cell;
use std::collections::BTreeMap;

use ozone_kv::Keys;
use ozone_model::Redundancy;
use ozone_om::state::content::{extents, file_map};
use ozone_om::state::namespace::{self, versions};
use ozone_om::state::snapshots;
use ozone_om::store::rows::Rows;
use ozone_om::tables;
use ozone_om_schema::{DraftKey, FileId};
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{DeleteKeyRequest, KeyArgs, PutKeyRequest, Status};
use ozone_proto::version;

use super::rig::{CELL, Cells, Rig};
use crate::object_store::object_store;
use crate::objects::args;
use crate::support::{CountingRows, extent, inline};
use crate::versions::set_versioning;

/// A mount that edits the key `file`, and the contents that it expects.
pub(crate) struct Editor {
    pub(crate) rig: Rig,
    has_versions: bool,
    /// The oldest first.
    pub(crate) published: Vec<Cells>,
    pub(crate) draft: Option<(InodeRef, Cells)>,
    pub(crate) snapshots: BTreeMap<u64, Vec<Cells>>,
}

fn unopened(object_id: u64) -> Option<OpenHolders> {
    Some(OpenHolders {
        object_id,
        sessions: Vec::new(),
    })
}

impl Editor {
    /// The object has a map in the table, with holes, in several segments.
    pub(crate) fn new(has_versions: bool) -> Self {
        let mut rig = Rig::with(object_store);
        rig.om.default_replication = Some(Redundancy::THREE.into());
        if has_versions {
            set_versioning(&mut rig.om, true);
        }
        let block = rig.block(100);
        let extents =
            Vec::from_iter((0..20).map(|n| extent(n * 8 * CELL, 5 * CELL, block, n * 5 * CELL)));
        let published = vec![rig.read(&extents)];
        let key_args = KeyArgs {
            data_size: Some(160 * CELL),
            session: Some(rig.session),
            extents,
            ..args("file")
        };
        rig.ok(Body::PutKey(PutKeyRequest { key_args }));
        rig.om.release(rig.session, block);
        Self {
            rig,
            has_versions,
            published,
            draft: None,
            snapshots: BTreeMap::new(),
        }
    }

    fn send(&mut self, body: Body) {
        let response = self.rig.om.call_as(self.rig.session, body);
        assert_eq!(response.status(), Status::Ok, "{:?}", response.message);
    }

    fn draft(&mut self) -> &mut (InodeRef, Cells) {
        self.draft.get_or_insert_with(|| {
            let file = InodeRef::of(self.rig.root, b"file", &self.rig.row("file"));
            (file, self.published.last().unwrap().clone())
        })
    }

    fn commit(&mut self, extents: Vec<Extent>, holes: Vec<ByteRange>) {
        let request = CommitRequest {
            r#ref: Some(self.draft().0.clone()),
            session: self.rig.session,
            extents,
            holes,
            ..Default::default()
        };
        self.send(Body::Commit(request));
    }

    pub(crate) fn write(&mut self, first: u64, count: u64) {
        let block = self.rig.block(count);
        let map = vec![extent(first * CELL, count * CELL, block, 0)];
        let cells = self.rig.read(&map);
        self.draft().1.extend(cells);
        self.commit(map, Vec::new());
        self.rig.om.release(self.rig.session, block);
    }

    /// The first byte of each cell is its stamp.
    pub(crate) fn write_inline(&mut self, first: u64, stamps: [u8; 2]) {
        self.draft().1.extend((first..).zip(stamps.map(u64::from)));
        let data = stamps.map(|it| vec![it; CELL as usize]).concat();
        self.commit(vec![inline(first * CELL, &data)], Vec::new());
    }

    pub(crate) fn punch(&mut self, first: u64, count: u64) {
        self.draft()
            .1
            .retain(|at, _| !(first..first + count).contains(at));
        let (offset, length) = (first * CELL, count * CELL);
        self.commit(Vec::new(), vec![ByteRange { offset, length }]);
    }

    pub(crate) fn resize(&mut self, cells: u64) {
        self.draft().1.retain(|at, _| *at < cells);
        let request = SetAttrRequest {
            r#ref: Some(self.draft().0.clone()),
            size: Some(cells * CELL),
            ..Default::default()
        };
        self.send(Body::SetAttr(request));
    }

    pub(crate) fn publish(&mut self) {
        let Some((file, cells)) = self.draft.take() else {
            return;
        };
        let (store, key) = (
            self.rig.om.state.store().unwrap(),
            DraftKey::of(&self.rig.root, b"file"),
        );
        let record = tables::DRAFT.get(&*store, &key).unwrap().unwrap();
        self.send(Body::Publish(PublishRequest {
            r#ref: Some(file),
            session: self.rig.session,
            holders: unopened(record.base_id),
            ..Default::default()
        }));
        if !self.has_versions {
            self.published.clear();
        }
        self.published.push(cells);
    }

    /// With `stays_open`, the version becomes an orphan.
    pub(crate) fn remove(&mut self, position: usize, stays_open: bool) {
        let row = &self.versions(&*self.rig.om.state.store().unwrap())[position];
        self.rig.ok(Body::DeleteKeyRequest(DeleteKeyRequest {
            key_args: args(&version::address("file", row.version_id())),
            holders: unopened(row.object_id).filter(|_| !stays_open),
            as_object: Some(true),
        }));
        self.published.remove(position);
    }

    pub(crate) fn snapshot(&mut self) {
        self.snapshots
            .insert(self.rig.snapshot(), self.published.clone());
    }

    fn purge(&mut self) {
        while self.rig.om.rows(tables::DELETED) > 0 {
            self.rig.om.purge();
        }
    }

    fn versions(&self, rows: &impl Rows) -> Vec<InodeRow> {
        let root = &self.rig.root;
        let current = namespace::child(rows, root, b"file")
            .unwrap()
            .map(|it| it.row);
        let older = |it: &InodeRow| {
            versions::newest_before(rows, root, b"file", it.version_time_ms()).unwrap()
        };
        let mut all = Vec::from_iter(std::iter::successors(current, older));
        all.reverse();
        all
    }

    fn map(&self, rows: &impl Rows, row: &InodeRow, page: usize) -> Vec<Extent> {
        let (file, mut map) = (FileId::of(&self.rig.root, row), Vec::new());
        loop {
            let from = map.last().map_or(0, extents::end);
            let (found, more) = file_map::read(rows, file, row, from, u64::MAX, page).unwrap();
            map.extend(found);
            if !more {
                assert_eq!(map.iter().map(|it| it.length).sum::<u64>(), row.allocated);
                return map;
            }
        }
    }

    fn content(&self, rows: &impl Rows, row: &InodeRow) -> Cells {
        let (file, mut cells) = (FileId::of(&self.rig.root, row), Cells::new());
        for extent in self.map(rows, row, 15) {
            if let Some(Source::Inline(value)) = &extent.source {
                let data =
                    file_map::inline_bytes(rows, file, value, extent.length as usize).unwrap();
                let stamps = data.chunks(CELL as usize).map(|it| u64::from(it[0]));
                cells.extend((extent.file_offset / CELL..).zip(stamps));
            } else {
                cells.extend(self.rig.read(&[extent]));
            }
        }
        cells
    }

    fn contents(&self, rows: &impl Rows) -> Vec<Cells> {
        Vec::from_iter(
            self.versions(rows)
                .iter()
                .map(|row| self.content(rows, row)),
        )
    }

    pub(crate) fn check(&self) {
        let store = self.rig.om.state.store().unwrap();
        assert_eq!(self.contents(&*store), self.published);
        if let Some((file, cells)) = &self.draft {
            let row = namespace::find(&*store, file).unwrap().row;
            assert_eq!(self.content(&*store, &row), *cells);
        }
        for (index, expected) in &self.snapshots {
            let row = snapshots::at(&*store, self.rig.root.bucket(), *index).unwrap();
            let rows = self.rig.om.state.checkpoints.open(&row, &*store).unwrap();
            assert_eq!(self.contents(&rows), *expected);
        }
    }

    /// Deletes all versions and then all snapshots, which must leave no row and no data.
    pub(crate) fn finish(mut self) {
        self.publish();
        while !self.published.is_empty() {
            self.remove(0, false);
        }
        let session = self.rig.session;
        self.rig.ok(Body::CloseSession(CloseSessionRequest {
            session,
            ..Default::default()
        }));
        self.rig.session = self.rig.om.open_session();
        self.purge();
        self.rig.compact();
        self.check();
        while let Some((index, _)) = self.snapshots.pop_first() {
            self.rig.delete_snapshot(index);
        }
        self.rig.compact();
        let om = &self.rig.om;
        let left = [
            om.rows(tables::LOAN),
            om.rows(tables::EXTENT),
            om.rows(tables::INLINE),
        ];
        assert_eq!((left, self.rig.stored()), ([0; 3], 0));
    }

    fn stored_extents(&self) -> usize {
        let store = self.rig.om.state.store().unwrap();
        let rows = tables::EXTENT
            .scan(&*store, &Keys::all(), usize::MAX)
            .unwrap();
        rows.iter().map(|(_, row)| row.extents.len()).sum()
    }
}

#[test]
fn an_edit_of_52_000_extents_copies_only_those_that_it_replaces() {
    let mut it = Editor::new(true);
    let (store, block) = (it.rig.om.state.store().unwrap(), it.rig.block(1));
    let scattered = |n: u64| extent(200 * CELL + n * 8192, 1, block, n);
    for part in 0..13 {
        it.commit(
            (part * 4000..(part + 1) * 4000).map(scattered).collect(),
            Vec::new(),
        );
    }
    it.publish();
    let map = |it: &Editor| it.map(&*store, &it.rig.row("file"), 5000);
    let (old, stored) = (map(&it), it.stored_extents());
    it.write(300, 1);
    // The new extent, and two borrowed ranges around it.
    assert_eq!(it.stored_extents(), stored + 3);
    assert!(map(&it) == old);

    it.publish();
    it.remove(2, false);
    let row = it.rig.row("file");
    let step = file_map::next_truncate_step(&*store, FileId::of(&it.rig.root, &row), &row, 0, 10);
    assert!(step.unwrap() > Some(row.size / 2));
    it.rig.om.purge();
    assert!(it.stored_extents() < stored + 5000);
    assert!(map(&it) == old);
    it.purge();
    assert!(map(&it) == old);
}

#[test]
fn a_synced_log_stores_each_record_once_after_the_finalization() {
    let mut it = Editor::new(false);
    it.rig.om.layout = Some(17);
    it.write_inline(200, [1, 2]);
    assert_eq!((it.rig.om.rows(tables::LOAN), it.stored_extents()), (0, 41));
    it.rig.om.layout = None;
    for record in 1..20 {
        it.write_inline(200 + 2 * record, [3, 4]);
        it.check();
        it.publish();
    }
    assert_eq!(it.rig.om.rows(tables::INLINE), 20);
    it.finish();
}

#[test]
fn the_read_of_a_version_does_not_pass_all_later_ones() {
    let mut it = Editor::new(true);
    for cell in 200..300 {
        it.write(cell, 1);
        it.publish();
    }
    let store = it.rig.om.state.store().unwrap();
    for row in it.versions(&*store) {
        let rows = CountingRows {
            rows: store.view(),
            rows_read: Cell::new(0),
        };
        it.map(&rows, &row, 1000);
        assert!(rows.rows_read.get() < 100, "{:?}", rows.rows_read);
    }
    it.check();
}

#[test]
fn a_read_stops_at_the_lender_that_has_its_range() {
    let costs = [2, 12].map(|later| {
        let mut it = Editor::new(true);
        for cell in [200, 0].into_iter().chain(201..201 + later) {
            it.write(cell, 1);
            it.publish();
        }
        let store = it.rig.om.state.store().unwrap();
        let oldest = it.versions(&*store).remove(0);
        let rows = CountingRows {
            rows: store.view(),
            rows_read: Cell::new(0),
        };
        file_map::read(
            &rows,
            FileId::of(&it.rig.root, &oldest),
            &oldest,
            0,
            CELL,
            10,
        )
        .unwrap();
        rows.rows_read.get()
    });
    assert_eq!(costs[0], costs[1]);
}

#[test]
fn a_snapshot_reads_through_a_lender_that_was_deleted_before_it() {
    for stays_open in [false, true] {
        let mut it = Editor::new(true);
        it.write(200, 1);
        it.publish();
        it.remove(1, stays_open);
        it.snapshot();
        it.finish();
    }
}

#[test]
fn a_lender_keeps_the_copies_that_a_locked_version_needs() {
    let mut it = Editor::new(true);
    it.write(200, 1);
    it.rig.om.edit(tables::KEY, |_, row| {
        row.lock.get_or_insert_default().legal_hold = Some(true);
    });
    assert_eq!(it.rig.set_redundancy(Redundancy::ONE), Status::Ok);
    it.rig.compact();
    assert!(it.rig.is_stored_as("file", Redundancy::THREE));
}
