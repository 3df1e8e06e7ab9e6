//! Container tests by topic, and their shared fixture.

#![allow(clippy::unwrap_used, clippy::expect_used)]

mod delete;
mod lifecycle;
mod moves;
mod read_write;
mod recovery;
mod repair;
mod trim;

use ozone_disk::{Disk, RealDisk};

use super::*;
use crate::chunk::Chunk;
use crate::chunk::tests::chunk_of;
use crate::volume::VolumeSet;
use crate::volume::tests::{open_on, set_of};

/// A volume that can be reopened to simulate a crash.
struct Fixture {
    dir: tempfile::TempDir,
    disk: Arc<dyn Disk>,
    volumes: Option<VolumeSet>,
    set: ContainerSet,
}

impl Fixture {
    fn new(disk: Arc<dyn Disk>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut fixture = Self {
            dir,
            disk,
            volumes: None,
            set: ContainerSet::default(),
        };
        fixture.open();
        fixture
    }

    fn real() -> Self {
        Self::new(Arc::new(RealDisk))
    }

    fn open(&mut self) {
        let volume = open_on(self.disk.clone(), self.dir.path()).unwrap();
        let volumes = set_of(vec![volume]);
        for volume in volumes.iter() {
            load_volume(&volume)
                .unwrap()
                .into_iter()
                .for_each(|c| self.set.adopt(c));
        }
        self.volumes = Some(volumes);
    }

    /// Discards all in-memory state and reloads the volume.
    fn restart(&mut self) {
        self.crash(|| {});
    }

    fn crash(&mut self, between: impl FnOnce()) {
        self.set = ContainerSet::default();
        self.volumes = None;
        between();
        self.open();
    }

    fn container(&self) -> Arc<Container> {
        let new = NewContainer {
            id: 1,
            pipeline_id: "p".into(),
            node_id: "dn-1".into(),
            max_size: 1 << 20,
            required_space: 1,
            unit: None,
        };
        let create = || self.set.create(self.volumes.as_ref().unwrap(), &new);
        self.set.find(1).unwrap_or_else(|| create().unwrap())
    }
}

fn data(len: usize, seed: usize) -> Vec<u8> {
    (0..len).map(|i| (i * 31 + seed * 7) as u8).collect()
}

fn commit(local: i64, bcsid: u64, chunks: &[Chunk]) -> Commit {
    let size = chunks.last().map_or(0, Chunk::end);
    Commit {
        local,
        size,
        flags: 0,
        chunks: chunks.to_vec(),
        bcsid,
    }
}

fn expected(chunk: &Chunk) -> ExpectedData {
    ExpectedData {
        committed: 0,
        chunks: vec![chunk.clone()],
    }
}

/// Writes and commits one chunk.
fn put(container: &Container, local: i64, bcsid: u64, offset: u64, bytes: &[u8]) {
    let chunk = chunk_of(offset, bytes);
    container.write_chunk(local, &chunk, bytes).unwrap();
    let done = container.commit(&commit(local, bcsid, &[chunk])).unwrap();
    assert!(!done.incomplete);
}

fn read(container: &Container, local: i64, range: (u64, Option<u64>)) -> OpResult<Vec<u8>> {
    let row = container.readable_block(local, 0)?;
    let plan = container.plan_read(local, row, range, 4096)?;
    let mut out = Vec::new();
    for index in 0..plan.len() {
        let piece = plan.read(container, index)?;
        assert_eq!(
            piece.data.len().div_ceil(1024),
            piece.checksums.checksums.len()
        );
        out.extend_from_slice(&piece.data);
    }
    Ok(out)
}

fn block_file(fixture: &Fixture, local: i64) -> std::path::PathBuf {
    fixture
        .container()
        .dir
        .join("chunks")
        .join(format!("{local}.block"))
}
