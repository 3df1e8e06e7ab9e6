//! Import of a container replica from another datanode.
//!
//! The replica is assembled in the volume's `tmp` directory and verified as it arrives. Once it is complete and
//! durable, one rename moves it into place. A crash before the rename leaves no container.
//!
//! The block files of an interrupted import stay. The next one uses the chunks in them that match its source's checksums.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::{Bytes, BytesMut};
use ozone_disk::{DiskFile, OpenMode, create_dir_durably};
use ozone_proto::hdds::datanode::{Result as Code, Stripes};
use ozone_proto::scm::{ImportBlock, ImportHeader};

use super::repair::ANY_COMMIT;
use super::{Container, ContainerSet, Descriptor, FILE_PER_BLOCK, State};
use crate::chunk::{Chunk, dead_ranges};
use crate::error::{OpError, OpResult};
use crate::rows::{BlockRow, Change, Counters};
use crate::storage_dirs::{chunks_dir, descriptor_path};
use crate::unit::Unit;
use crate::volume::{Occupant, Volume};

/// How long the files of an interrupted import stay.
const KEPT_FOR: Duration = Duration::from_secs(3600);

/// A container that is being imported. All methods are blocking.
#[derive(Debug)]
pub struct ContainerImport {
    volume: Arc<Volume>,
    _occupant: Occupant,
    dir: PathBuf,
    descriptor: Descriptor,
    expected_blocks: u64,
    counters: Counters,
    current: Option<CurrentBlock>,
    /// The files of an earlier import whose blocks the source has not named yet.
    kept: BTreeMap<i64, u64>,
}

#[derive(Debug)]
struct CurrentBlock {
    local: i64,
    row: BlockRow,
    stripes: Option<Stripes>,
    file: Arc<dyn DiskFile>,
    chunks: Vec<Chunk>,
    /// Chunks without a live window, for which no data arrives.
    dead_chunks: Vec<Chunk>,
    next: usize,
    buffer: BytesMut,
    missing_from: Option<u64>,
}

impl ContainerImport {
    /// Starts an import on `volume`. Only closed and quasi-closed containers are accepted.
    pub fn begin(volume: Arc<Volume>, header: &ImportHeader) -> OpResult<Self> {
        let id = header.container_id;
        if id <= 0 {
            return Err(OpError::malformed(format!("invalid container id {id}")));
        }
        let state = State::from_name(&header.state);
        let state = state.filter(|s| matches!(s, State::Closed | State::QuasiClosed));
        let Some(state) = state else {
            let text = format!(
                "container {id} is {}, only closed containers can be imported",
                header.state
            );
            return Err(OpError::new(Code::UnclosedContainerIo, text));
        };
        let unit = (header.unit != 0)
            .then(|| Unit::parse(header.scheme.as_ref(), header.unit.cast_unsigned()))
            .transpose()?;
        let occupant = volume.admit().ok_or_else(|| {
            let text = format!("volume {} is draining", volume.dir().display());
            OpError::new(Code::IoException, text)
        })?;
        let dir = volume.layout().incoming(id);
        let disk = volume.disk();
        let created = create_dir_durably(&**disk, &chunks_dir(&dir))
            .and_then(|()| create_dir_durably(&**disk, &dir.join("metadata")));
        created.map_err(|error| OpError::io("create", &dir, &error))?;
        let mut change = Change::new(id);
        change.delete_all();
        volume.db().write(change, false)?;
        let descriptor = Descriptor {
            id,
            layout: FILE_PER_BLOCK,
            state,
            max_size: header.max_size,
            pipeline_id: header.pipeline_id.clone(),
            origin_node_id: header.origin_node_id.clone(),
            data_scan_ms: None,
            unit,
        };
        let counters = Counters {
            bcsid: header.bcsid,
            delete_tx: header.delete_transaction_id,
            ..Counters::default()
        };
        let expected_blocks = header.block_count;
        Ok(Self {
            kept: Self::kept_files(&volume, id),
            volume,
            _occupant: occupant,
            dir,
            descriptor,
            expected_blocks,
            counters,
            current: None,
        })
    }

    /// Finishes the current block and starts the next, whose data follows.
    pub fn block(&mut self, block: &ImportBlock) -> OpResult<()> {
        self.end_block()?;
        if block.local_id < 0 {
            return Err(self.malformed(format!("invalid block id {}", block.local_id)));
        }
        let chunks: Vec<Chunk> = block
            .chunks
            .iter()
            .map(Chunk::from_stored)
            .collect::<OpResult<_>>()?;
        let mut end = 0;
        for chunk in &chunks {
            if chunk.offset != end {
                return Err(self.malformed(format!("block {} has a gap at {end}", block.local_id)));
            }
            end = chunk.end();
        }
        if end != block.size {
            let text = format!(
                "block {} has {} bytes, but its chunks end at {end}",
                block.local_id, block.size
            );
            return Err(self.malformed(text));
        }
        match (self.descriptor.unit, &block.stripes) {
            (None, None) => {}
            (Some(unit), Some(stripes)) if unit.length(stripes) == block.size => {
                unit.validate(stripes)?
            }
            _ => {
                return Err(
                    self.malformed(format!("block {} has the wrong stripes", block.local_id))
                );
            }
        }
        let live: u64 = chunks.iter().map(Chunk::live_len).sum();
        self.volume.check_free_space(live)?;
        let path = self.block_path(block.local_id);
        let is_kept = self.kept.remove(&block.local_id).is_some();
        let mode = if is_kept {
            OpenMode::Write
        } else {
            OpenMode::CreateNew
        };
        let file = self.volume.disk().open(&path, mode);
        let file = file.map_err(|error| OpError::io("create", &path, &error))?;
        if is_kept {
            for dead in dead_ranges(&chunks) {
                if let Err(error) = file.punch_hole(dead.start, dead.end - dead.start) {
                    tracing::debug!(%error, "a trimmed range keeps its space");
                }
            }
        }
        let (chunks, dead_chunks) = chunks.into_iter().partition(|chunk| chunk.live_len() > 0);
        self.current = Some(CurrentBlock {
            local: block.local_id,
            stripes: block.stripes.clone(),
            row: BlockRow {
                size: block.size,
                bcsid: block.bcsid,
                flags: block.flags,
                trimmed: block.size - live,
            },
            file,
            chunks,
            dead_chunks,
            next: 0,
            buffer: BytesMut::new(),
            missing_from: None,
        });
        Ok(())
    }

    /// Appends data to the current block, verifying each complete chunk. Empty `data` stands for a chunk that the
    /// source lacks.
    pub fn data(&mut self, data: &Bytes) -> OpResult<()> {
        let dir = self.dir.clone();
        let Some(block) = &mut self.current else {
            return Err(self.malformed("data without a block".to_owned()));
        };
        if data.is_empty()
            && block.buffer.is_empty()
            && let Some(chunk) = block.chunks.get(block.next)
        {
            block.missing_from.get_or_insert(chunk.offset);
            block.next += 1;
            return Ok(());
        }
        block.buffer.extend_from_slice(data);
        while let Some(chunk) = block.chunks.get(block.next) {
            if (block.buffer.len() as u64) < chunk.live_len() {
                return Ok(());
            }
            for range in chunk.live_ranges() {
                let bytes = block.buffer.split_to((range.end - range.start) as usize);
                chunk.verify_windows(chunk.window_at(range.start), &bytes)?;
                let written = block.file.write_at(&bytes, range.start);
                written.map_err(|error| OpError::io("write in", &dir, &error))?;
            }
            block.next += 1;
        }
        match block.buffer.is_empty() {
            true => Ok(()),
            false => Err(self.malformed("data exceeds the block length".to_owned())),
        }
    }

    /// Accepts the next chunk as an earlier import left it. If it does not match, it is dropped with all that follows.
    pub fn keep_chunk(&mut self) -> OpResult<()> {
        let unexpected = || OpError::malformed("a kept chunk is out of place");
        let block = self
            .current
            .as_mut()
            .filter(|it| it.buffer.is_empty())
            .ok_or_else(unexpected)?;
        let chunk = block.chunks.get(block.next).ok_or_else(unexpected)?;
        for range in chunk.live_ranges() {
            let read = block
                .file
                .read_to_vec(range.start, (range.end - range.start) as usize);
            let verified = read
                .map_err(|error| OpError::io("read in", &self.dir, &error))
                .and_then(|bytes| chunk.verify_windows(chunk.window_at(range.start), &bytes));
            if verified.is_err() {
                let cut = block.file.set_len(chunk.offset);
                cut.map_err(|error| OpError::io("truncate in", &self.dir, &error))?;
                return self.remove_kept().and(verified);
            }
        }
        block.next += 1;
        Ok(())
    }

    fn remove_kept(&self) -> OpResult<()> {
        for path in self.kept.keys().map(|local| self.block_path(*local)) {
            let removed = self.volume.disk().remove_file(&path);
            removed.map_err(|error| OpError::io("remove", &path, &error))?;
        }
        Ok(())
    }

    fn block_path(&self, local: i64) -> PathBuf {
        chunks_dir(&self.dir).join(format!("{local}.block"))
    }

    fn end_block(&mut self) -> OpResult<()> {
        let Some(block) = self.current.take() else {
            return Ok(());
        };
        if block.next < block.chunks.len() {
            return Err(self.malformed(format!("block {} is truncated", block.local)));
        }
        let sized = block.file.set_len(block.row.size);
        sized.map_err(|error| OpError::io("extend in", &self.dir, &error))?;
        block
            .file
            .sync_data()
            .map_err(|error| self.sync_failed(&error))?;
        let mut change = Change::new(self.descriptor.id);
        change.put_block(block.local, &block.row);
        if let Some(stripes) = &block.stripes {
            change.put_stripes(block.local, stripes);
        }
        if let Some(from) = block.missing_from {
            change.put_missing(block.local, from);
        }
        block
            .chunks
            .iter()
            .chain(&block.dead_chunks)
            .for_each(|chunk| change.put_chunk(block.local, chunk));
        self.volume.db().write(change, false)?;
        self.counters.blocks += 1;
        self.counters.bytes = self.counters.bytes.saturating_add(block.row.live_len());
        self.counters.trimmed += block.row.trimmed;
        Ok(())
    }

    /// Checks that all blocks have arrived and moves the container into place.
    pub fn finish(mut self) -> OpResult<Container> {
        self.end_block()?;
        if self.counters.blocks != self.expected_blocks {
            let text = format!(
                "received {} of {} blocks",
                self.counters.blocks, self.expected_blocks
            );
            return Err(self.malformed(text));
        }
        let id = self.descriptor.id;
        let disk = self.volume.disk();
        self.remove_kept()?;
        let path = descriptor_path(&self.dir, id);
        let written = self.descriptor.write(&**disk, &path);
        written.map_err(|error| OpError::io("write", &path, &error))?;
        let mut change = Change::new(id);
        change.counters(&self.counters);
        self.volume.db().write(change, true)?;
        let gaps = self.volume.db().missing(id)?;
        let target = self.volume.layout().container(id);
        let parent = target.parent().unwrap_or(&target).to_path_buf();
        let moved = [chunks_dir(&self.dir), self.dir.clone()]
            .iter()
            .try_for_each(|dir| disk.sync_dir(dir))
            .and_then(|()| create_dir_durably(&**disk, &parent))
            .and_then(|()| disk.rename(&self.dir, &target));
        moved.map_err(|error| OpError::io("move into place", &target, &error))?;
        disk.sync_dir(&parent)
            .map_err(|error| self.sync_failed(&error))?;
        let container = Container::assemble(&self.volume, self.descriptor, self.counters);
        for (local, from) in gaps {
            container.add_gap(local, from, ANY_COMMIT);
        }
        Ok(container)
    }

    /// Returns the lengths of the block files that an interrupted import has left, by local id.
    pub(crate) fn kept_files(volume: &Volume, id: i64) -> BTreeMap<i64, u64> {
        let files = volume
            .disk()
            .list(&chunks_dir(&volume.layout().incoming(id)));
        let files = files.unwrap_or_default().into_iter();
        files
            .filter_map(|it| Some((it.name.strip_suffix(".block")?.parse().ok()?, it.info.len)))
            .collect()
    }

    /// Removes the imports that nothing has written to for [`KEPT_FOR`].
    pub(crate) fn expire(
        set: &Arc<ContainerSet>,
        volume: &Volume,
        now: SystemTime,
    ) -> OpResult<()> {
        let disk = volume.disk();
        for dir in disk.list(&volume.layout().imports()).unwrap_or_default() {
            let files = disk.list(&chunks_dir(&dir.path)).unwrap_or_default();
            let is_old = files
                .iter()
                .chain([&dir])
                .all(|it| it.info.modified + KEPT_FOR < now);
            let Some(id) = dir.name.parse().ok().filter(|_| is_old) else {
                continue;
            };
            let importing = set.begin_import(id);
            if importing.is_ok() || set.find(id).is_some() {
                disk.remove_dir_all(&dir.path)
                    .map_err(|error| OpError::io("remove", &dir.path, &error))?;
            }
        }
        Ok(())
    }

    /// Removes the rows of an interrupted import, and keeps its files.
    pub(crate) fn suspend(volume: &Volume, id: i64) -> OpResult<()> {
        let mut change = Change::new(id);
        change.delete_all();
        volume.db().write(change, false)?;
        Ok(())
    }

    /// Removes the rows and files of a failed import.
    pub fn abandon(volume: &Volume, id: i64) {
        let rows = Self::suspend(volume, id);
        let files = volume.disk().remove_dir_all(&volume.layout().incoming(id));
        if rows.is_err() || files.is_err() {
            tracing::warn!(
                container = id,
                "cannot clean up a failed import: its files remain for an hour"
            );
        }
    }

    fn malformed(&self, reason: String) -> OpError {
        let text = format!("import of container {}: {reason}", self.descriptor.id);
        OpError::new(Code::MalformedRequest, text)
    }

    fn sync_failed(&self, cause: &std::io::Error) -> OpError {
        self.volume
            .fail(&format!("fsync in {}: {cause}", self.dir.display()));
        OpError::io("fsync in", &self.dir, cause)
    }
}
