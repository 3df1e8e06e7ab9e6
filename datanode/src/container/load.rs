//! Loads the containers of a volume at startup and recovers them from a crash.

use std::sync::Arc;

use super::repair::ANY_COMMIT;
use super::{Container, Descriptor, FILE_PER_BLOCK, State};
use crate::error::{OpResult, StartError};
use crate::rows::{Change, Counters};
use crate::storage_dirs::descriptor_path;
use crate::volume::Volume;

/// An open volume that is not in service yet.
pub(crate) struct Loaded {
    pub(crate) volume: Arc<Volume>,
    pub(crate) containers: Vec<Container>,
}

impl Loaded {
    /// Loads the containers of `volume`. Blocking.
    pub(crate) fn new(volume: Volume) -> Result<Self, StartError> {
        let volume = Arc::new(volume);
        let containers = load_volume(&volume)?;
        Ok(Self { volume, containers })
    }
}

/// Loads all containers of a volume. A damaged container is loaded as unhealthy and does not affect the others.
/// Blocking.
pub fn load_volume(volume: &Arc<Volume>) -> Result<Vec<Container>, StartError> {
    let disk = volume.disk();
    let current = volume.layout().current();
    let mut containers = Vec::new();
    for group in disk
        .list(&current)
        .map_err(StartError::io("list", &current))?
    {
        if !group.info.is_dir {
            continue;
        }
        for entry in disk
            .list(&group.path)
            .map_err(StartError::io("list", &group.path))?
        {
            let Ok(id) = entry.name.parse::<i64>() else {
                continue;
            };
            if entry.path != volume.layout().container(id) {
                tracing::warn!(dir = %entry.path.display(), "ignoring a container directory at an unexpected path");
                continue;
            }
            containers.extend(load(volume, id));
        }
    }
    Ok(containers)
}

fn load(volume: &Arc<Volume>, id: i64) -> Option<Container> {
    let path = descriptor_path(&volume.layout().container(id), id);
    let descriptor = match Descriptor::read(&**volume.disk(), &path) {
        Ok(descriptor) if descriptor.id == id && descriptor.layout == FILE_PER_BLOCK => descriptor,
        Ok(other) => {
            tracing::error!(
                container = id,
                descriptor_id = other.id,
                layout = other.layout,
                "descriptor has the wrong container id or layout, marking the replica unhealthy"
            );
            unhealthy(id)
        }
        Err(error) if is_partially_created(volume, id) => {
            tracing::info!(container = id, %error, "removing a partially created container");
            let container = Container::assemble(volume, unhealthy(id), Counters::default());
            return finish_removal(container);
        }
        Err(error) => {
            tracing::error!(container = id, %error, "container descriptor is damaged");
            unhealthy(id)
        }
    };
    let deleted = descriptor.state == State::Deleted;
    let counters = volume.db().counters(id).unwrap_or_else(|error| {
        tracing::error!(container = id, %error, "container counters cannot be read");
        Counters::default()
    });
    let container = Container::assemble(volume, descriptor, counters);
    if deleted {
        return finish_removal(container);
    }
    if let Err(error) = container.recover() {
        tracing::error!(container = id, %error, "container cannot be recovered");
        container.descriptor.lock().state = State::Unhealthy;
    }
    Some(container)
}

/// Returns the container as deleted if its files stay. The set then counts it, and repeats the erasure.
fn finish_removal(container: Container) -> Option<Container> {
    let error = container.erase().err()?;
    tracing::warn!(container = container.id, %error, "cannot finish the removal of a container");
    container.descriptor.lock().state = State::Deleted;
    Some(container)
}

/// Whether a crash interrupted the creation of the container: it has no descriptor, rows or files.
fn is_partially_created(volume: &Arc<Volume>, id: i64) -> bool {
    let container = Container::assemble(volume, unhealthy(id), Counters::default());
    let path = descriptor_path(&container.dir, id);
    let no_descriptor = matches!(volume.disk().exists(&path), Ok(false));
    let no_rows = matches!(volume.db().blocks(id, 0, 1), Ok(rows) if rows.is_empty());
    let no_files = match container.layout.list_blocks() {
        Ok(files) => files.is_empty(),
        Err(error) => error.kind() == std::io::ErrorKind::NotFound,
    };
    no_descriptor && no_rows && no_files
}

/// Returns a placeholder for an unusable descriptor.
fn unhealthy(id: i64) -> Descriptor {
    Descriptor {
        id,
        layout: FILE_PER_BLOCK,
        state: State::Unhealthy,
        max_size: 0,
        pipeline_id: String::new(),
        origin_node_id: String::new(),
        data_scan_ms: None,
        unit: None,
    }
}

impl Container {
    fn find_orphan_files(&self) -> OpResult<()> {
        if self.counters().blocks > 0 {
            return Ok(());
        }
        let files = self.layout.list_blocks();
        let files = files.map_err(|error| self.io_failed("list blocks of", &error))?;
        if !files.is_empty() {
            tracing::warn!(
                container = self.id,
                files = files.len(),
                "found block files without metadata, keeping them"
            );
        }
        *self.orphan_files.lock() = files.into_iter().collect();
        Ok(())
    }

    /// Finishes pending deletions and detects committed data that is missing from the block files. Only containers that
    /// were still being written can be missing more than the database records.
    fn recover(&self) -> OpResult<()> {
        self.finish_deletions()?;
        self.find_orphan_files()?;
        for (local, from) in self.db().missing(self.id)? {
            self.add_gap(local, from, ANY_COMMIT);
        }
        if self.state() == State::Closed || self.state() == State::Unhealthy {
            return Ok(());
        }
        let mut change = Change::new(self.id);
        let mut short = Vec::new();
        self.db().each_block(self.id, |local, row| {
            let stored = self.layout.stored_len(local);
            let stored = stored.map_err(|error| self.io_failed("stat block in", &error))?;
            if stored.unwrap_or(0) < row.size {
                short.push((local, stored.unwrap_or(0)));
            }
            Ok(())
        })?;
        for (local, stored) in short {
            let chunks = self.db().chunks(self.id, local, stored, stored + 1)?;
            let from = chunks.first().map_or(stored, |chunk| chunk.offset);
            tracing::warn!(block = %format!("{}/{local}", self.id), from, "block file is shorter than its committed length, scheduling repair");
            let from = self.add_gap(local, from, ANY_COMMIT);
            change.put_missing(local, from);
        }
        self.db().write(change, false)
    }
}
