//! An OM with simulated datanodes that delete at once. Data consists of cells, each with the stamp of its write.

use std::collections::BTreeMap;

use ozone_kv::Keys;
use ozone_model::Redundancy;
use ozone_om::state::compaction::plan::{self, Piece};
use ozone_om::state::compaction::survey;
use ozone_om::state::content::conversion::{DESPITE_SNAPSHOTS, progress};
use ozone_om::state::content::{block_usage, extents, file_map, resurvey};
use ozone_om::state::{assignment, namespace, snapshots};
use ozone_om::tables;
use ozone_om::workers::compaction::{fragments, unconverted};
use ozone_om_schema::FileId;
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::{
    BucketArgs, CreateSnapshotRequest, DeleteSnapshotRequest, SetBucketPropertyRequest, Status,
};

use crate::support::{Om, extent};

pub(crate) const CELL: u64 = 64 << 10;

/// Stamps by the number of their cell.
pub(crate) type Cells = BTreeMap<u64, u64>;

pub(crate) struct Rig {
    pub(crate) om: Om,
    pub(crate) root: DirRef,
    pub(crate) session: u64,
    /// Whether the rows of new blocks have their redundancy, as they do since layout 13.
    pub(super) records_redundancy: bool,
    blocks: BTreeMap<u64, Cells>,
    redundancies: BTreeMap<u64, Redundancy>,
    _dir: tempfile::TempDir,
}

impl Rig {
    pub(crate) fn new() -> Self {
        Self::with(|om| om.bucket().0)
    }

    pub(super) fn with(create_bucket: impl FnOnce(&mut Om) -> DirRef) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut om = Om::open(dir.path());
        let (root, session) = (create_bucket(&mut om), om.open_session());
        Self {
            om,
            root,
            session,
            records_redundancy: true,
            blocks: BTreeMap::new(),
            redundancies: BTreeMap::new(),
            _dir: dir,
        }
    }

    pub(crate) fn ok(&mut self, body: Body) {
        let response = self.om.call(body);
        assert_eq!(response.status(), Status::Ok, "{:?}", response.message);
    }

    pub(crate) fn create(&mut self, name: &str) -> Inode {
        self.om.create(self.root, name, InodeKind::File)
    }

    /// Opens a block with new stamps, and returns its local id.
    pub(crate) fn block(&mut self, cells: u64) -> u64 {
        self.block_as(cells, Redundancy::THREE)
    }

    pub(super) fn block_as(&mut self, cells: u64, redundancy: Redundancy) -> u64 {
        let local = self.om.log.len() as u64;
        let recorded = self.records_redundancy.then_some(redundancy);
        self.om.block_as(self.session, local, recorded);
        self.redundancies.insert(local, redundancy);
        self.blocks
            .insert(local, (0..cells).map(|at| (at, local << 16 | at)).collect());
        local
    }

    /// Writes these cells of a file to one new block, and seals it.
    pub(crate) fn write(&mut self, file: &Inode, cells: impl IntoIterator<Item = u64>) -> u64 {
        let cells: Vec<u64> = cells.into_iter().collect();
        let local = self.block(cells.len() as u64);
        let map = cells
            .iter()
            .zip(0u64..)
            .map(|(cell, at)| extent(cell * CELL, CELL, local, at * CELL));
        assert_eq!(
            self.om.commit(file, self.session, map.collect()).status(),
            Status::Ok
        );
        self.om.release(self.session, local);
        local
    }

    pub(crate) fn punch(&mut self, file: &Inode, cells: impl IntoIterator<Item = u64>) {
        let holes = cells
            .into_iter()
            .map(|cell| ByteRange {
                offset: cell * CELL,
                length: CELL,
            })
            .collect();
        self.ok(Body::Commit(CommitRequest {
            r#ref: file.r#ref.clone(),
            holes,
            ..Default::default()
        }));
    }

    pub(crate) fn copy(&mut self, source: &Inode, target: &Inode) {
        self.ok(Body::CopyRange(CopyRangeRequest {
            source: source.r#ref.clone(),
            target: target.r#ref.clone(),
            length: u64::MAX,
            ..Default::default()
        }));
    }

    /// Takes a snapshot, and returns its index.
    pub(crate) fn snapshot(&mut self) -> u64 {
        let index = self.om.log.len() as u64 + 1;
        self.ok(Body::CreateSnapshotRequest(CreateSnapshotRequest {
            volume_name: Some("vol".into()),
            bucket_name: Some("bucket".into()),
            snapshot_name: Some(format!("snap{index}")),
            snapshot_id: Some(ozone_proto::hdds::Uuid {
                most_sig_bits: 1,
                least_sig_bits: index as i64,
            }),
            ..Default::default()
        }));
        index
    }

    pub(crate) fn delete_snapshot(&mut self, index: u64) {
        self.ok(Body::DeleteSnapshotRequest(DeleteSnapshotRequest {
            volume_name: Some("vol".into()),
            bucket_name: Some("bucket".into()),
            snapshot_name: Some(format!("snap{index}")),
            ..Default::default()
        }));
        self.ok(Body::ReclaimSnapshot(ReclaimSnapshotRequest {
            bucket_id: self.root.bucket_id,
            index,
            limit: 10_000,
        }));
    }

    pub(crate) fn row(&self, name: &str) -> InodeRow {
        namespace::child(
            &*self.om.state.store().unwrap(),
            &self.root,
            name.as_bytes(),
        )
        .unwrap()
        .unwrap()
        .row
    }

    pub(crate) fn map(&self, name: &str) -> Vec<Extent> {
        let (store, row) = (self.om.state.store().unwrap(), self.row(name));
        file_map::read(
            &*store,
            FileId::of(&self.root, &row),
            &row,
            0,
            u64::MAX,
            usize::MAX,
        )
        .unwrap()
        .0
    }

    /// Returns the row and the map of a file in a snapshot. Small pages exercise their ends.
    pub(super) fn file_in(&self, snapshot: u64, name: &str) -> (InodeRow, Vec<Extent>) {
        let store = self.om.state.store().unwrap();
        let snapshot = snapshots::at(&*store, self.root.bucket(), snapshot).unwrap();
        let rows = self.om.state.checkpoints.open(&snapshot, &*store).unwrap();
        let row = namespace::child(&rows, &self.root, name.as_bytes())
            .unwrap()
            .unwrap()
            .row;
        let (file, mut map) = (FileId::of(&self.root, &row), Vec::new());
        loop {
            let from = map.last().map_or(0, extents::end);
            let (page, more) = file_map::read(&rows, file, &row, from, u64::MAX, 20).unwrap();
            map.extend(page);
            if !more {
                return (row, map);
            }
        }
    }

    pub(crate) fn content_in(&self, snapshot: u64, name: &str) -> Cells {
        self.read(&self.file_in(snapshot, name).1)
    }

    /// Whether all blocks on the datanodes have this redundancy.
    pub(crate) fn is_all_stored_as(&self, redundancy: Redundancy) -> bool {
        self.blocks
            .keys()
            .all(|it| self.redundancies[it] == redundancy)
    }

    /// Panics if a cell was deleted.
    pub(super) fn read(&self, map: &[Extent]) -> Cells {
        let mut cells = Cells::new();
        for extent in map {
            let (block, range) = extents::in_block(extent).unwrap();
            for at in 0..extent.length / CELL {
                let stamp = self.blocks[&block.local.0].get(&(range.start / CELL + at));
                cells.insert(
                    extent.file_offset / CELL + at,
                    *stamp.expect("a needed cell is trimmed"),
                );
            }
        }
        cells
    }

    pub(crate) fn content(&self, name: &str) -> Cells {
        self.read(&self.map(name))
    }

    /// The number of cells on the datanodes.
    pub(crate) fn stored(&self) -> u64 {
        self.blocks.values().map(|cells| cells.len() as u64).sum()
    }

    pub(crate) fn totals(&self) -> GarbageTotals {
        block_usage::totals(&*self.om.state.store().unwrap()).unwrap()
    }

    /// Surveys all queued files, or else all queued blocks, or else converts. Copies the data. Returns the remaining commands.
    pub(crate) fn prepare(&mut self) -> Vec<Body> {
        let store = self.om.state.store().unwrap();
        let files = tables::FRAGMENTED_DUE
            .scan_keys(&store, &Keys::all(), 1000)
            .unwrap();
        let files: Vec<_> = files.iter().map(|key| key.file).collect();
        let batch = fragments::collect(&*store, &files, 0, 0).unwrap();
        let mut pieces = batch.pieces;
        let mut settle = SettleCompactionRequest {
            files: batch.steps,
            resurvey: resurvey::is_due(&*store).unwrap(),
            backfill: if self.totals().backfilled { 0 } else { 3 },
            ..Default::default()
        };
        if files.is_empty() {
            let queued = tables::SPARSE_BLOCK
                .scan_keys(&store, &Keys::all(), 1000)
                .unwrap();
            let length = |local| {
                self.blocks[&local]
                    .keys()
                    .next_back()
                    .map(|last| (last + 1) * CELL)
            };
            let queued: Vec<_> = queued
                .iter()
                .map(|key| (key.block, length(key.block.local.0).or(Some(0))))
                .collect();
            for verdict in
                survey::survey(&*store, &self.om.state.checkpoints, &queued, false).unwrap()
            {
                assert!(!verdict.survey.failed);
                settle.blocks.push(verdict.survey);
                pieces.extend(verdict.pieces);
            }
        }
        let mut read_at = self.om.log.len() as u64;
        if settle == SettleCompactionRequest::default() {
            settle.assignment = self.assignment_step();
            let collect = |queue| {
                let due = unconverted::due(&*store, queue, 0, (0, 1000), |_| true).unwrap();
                (!due.is_empty()).then(|| unconverted::collect(&*store, &due, u64::MAX).unwrap())
            };
            if let Some(mut batch) = [Urgency::Requested, Urgency::Soon, Urgency::Later]
                .into_iter()
                .find_map(collect)
            {
                batch
                    .add_snapshots(&*store, &self.om.state.checkpoints)
                    .unwrap();
                pieces = std::mem::take(&mut batch.pieces);
                settle.conversion = Some(batch.attempt(read_at, None));
                read_at = DESPITE_SNAPSHOTS;
            }
        }
        let mut groups: BTreeMap<_, Vec<Piece>> = BTreeMap::new();
        for piece in pieces {
            let redundancy = piece
                .wanted
                .map(|it| it.redundancy)
                .unwrap_or(self.redundancies[&piece.block.local.0]);
            groups.entry(redundancy).or_default().push(piece);
        }
        let mut commands = Vec::new();
        for (redundancy, mut pieces) in groups {
            if redundancy.scheme().is_some() {
                let checkpoints = &self.om.state.checkpoints;
                pieces = unconverted::with_partial_stripes(
                    &*store,
                    checkpoints,
                    pieces,
                    redundancy.into(),
                )
                .unwrap();
            }
            commands.extend(self.copy_to_new_blocks(pieces, redundancy, read_at));
        }
        if settle != SettleCompactionRequest::default() {
            commands.push(Body::SettleCompaction(settle));
        }
        commands
    }

    pub(super) fn assignment_step(&self) -> Option<AssignmentStep> {
        self.conversion().filter(|it| it.assigning)?;
        let (store, mut files) = (self.om.state.store().unwrap(), Vec::new());
        let complete = assignment::scan(&*store, &self.root, &mut |file| {
            files.extend(file);
            Ok(())
        });
        Some(AssignmentStep {
            bucket_id: self.root.bucket_id,
            files,
            completes: complete.unwrap().unwrap_or(0),
        })
    }

    pub(crate) fn conversion(&self) -> Option<Conversion> {
        progress(&*self.om.state.store().unwrap(), self.root.bucket()).unwrap()
    }

    pub(crate) fn set_redundancy(&mut self, redundancy: Redundancy) -> Status {
        let bucket_args = Some(BucketArgs {
            volume_name: "vol".into(),
            bucket_name: "bucket".into(),
            default_replication_config: Some(redundancy.into()),
            ..Default::default()
        });
        self.om
            .call(Body::SetBucketPropertyRequest(SetBucketPropertyRequest {
                bucket_args,
            }))
            .status()
    }

    /// Whether the file and all its blocks have this redundancy.
    pub(crate) fn is_stored_as(&self, name: &str, redundancy: Redundancy) -> bool {
        let map = self.map(name);
        let mut blocks = map.iter().filter_map(extents::in_block);
        Redundancy::of_row(self.row(name).replication) == redundancy
            && blocks.all(|(block, _)| self.redundancies[&block.local.0] == redundancy)
    }

    /// The number of cells in each block, the oldest first.
    pub(super) fn block_lengths(&self) -> Vec<usize> {
        self.blocks.values().map(Cells::len).collect()
    }

    fn copy_to_new_blocks(
        &mut self,
        pieces: Vec<Piece>,
        redundancy: Redundancy,
        read_at: u64,
    ) -> Vec<Body> {
        let (session, mut commands) = (self.session, Vec::new());
        for new in plan::lay_out(pieces, redundancy.scheme(), &plan::Keys::default()) {
            let local = self.block_as(0, redundancy);
            self.blocks.insert(local, self.read(&new.sources));
            let block = BlockSource {
                container: 1,
                local,
                ..Default::default()
            };
            let blocks = vec![BlockSource {
                offset: new.length,
                ..block
            }];
            commands.extend(
                new.commands(session, block, read_at)
                    .into_iter()
                    .map(Body::RewriteExtents),
            );
            commands.push(Body::ReleaseBlocks(ReleaseBlocksRequest {
                session,
                blocks,
            }));
        }
        commands
    }

    /// Applies the commands, and deletes all freed data.
    pub(crate) fn finish(&mut self, commands: Vec<Body>) {
        commands.into_iter().for_each(|command| self.ok(command));
        self.om.purge();
        let store = self.om.state.store().unwrap();
        for (key, row) in tables::FREED_RANGES
            .scan(&store, &Keys::all(), 1000)
            .unwrap()
        {
            let cells = self.blocks.get_mut(&key.block.local.0).unwrap();
            let scheme = self.redundancies[&key.block.local.0].scheme();
            let window = scheme.map_or(CELL, |it| it.stripe_bytes());
            let length = cells.keys().next_back().map_or(0, |last| (last + 1) * CELL);
            for dead in row.ranges {
                cells.retain(|at, _| {
                    let start = at * CELL / window * window;
                    start < dead.offset || dead.offset + dead.length < length.min(start + window)
                });
            }
        }
        for key in tables::FREED_BLOCK
            .scan_keys(&store, &Keys::all(), 1000)
            .unwrap()
        {
            self.blocks.remove(&key.block.local.0);
        }
        self.ok(Body::Purge(PurgeRequest {
            sent_blocks: self.om.keys(tables::FREED_BLOCK),
            sent_trims: self.om.keys(tables::FREED_RANGES),
            ..Default::default()
        }));
    }

    /// Compacts until the queues are empty.
    pub(crate) fn compact(&mut self) {
        let mut commands = Vec::new();
        for _ in 0..100 {
            self.finish(commands);
            commands = self.prepare();
            if commands.is_empty() {
                assert_eq!(self.totals().stored, self.stored() * CELL);
                return;
            }
        }
        panic!("compaction does not end: {commands:?}");
    }
}
