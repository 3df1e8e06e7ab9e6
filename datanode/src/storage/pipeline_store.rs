//! Persistent pipeline metadata: the members and the durable applied position.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use ozone_kv::{Batch, BlockCache, Db, DbOptions, Keys, KvError, Raw, Table};
use ozone_proto::hdds::{Pipeline, PipelineState};
use ozone_proto::scm::SavedCommits;
use uuid::Uuid;

use crate::error::{OpError, OpResult, StartError};

const PIPELINES: Table<String, Pipeline> = Table::new("pipelines");
/// `<pipeline>` → latest position; `<pipeline>/first` → initial position.
const POSITIONS: Table<String, Raw> = Table::new("positions");
/// `<pipeline>` → sequence number of the flush that belongs to the position.
const FLUSHES: Table<String, u64> = Table::new("flushes");
/// `<pipeline>/<container>`: the containers created on this datanode.
const CONTAINERS: Table<String, Raw> = Table::new("containers");
/// `saved/<container>`. Shares a column family, like each later table (docs/design/raft.md).
const SAVED: Table<String, SavedCommits> = Table::new("containers");
const SAVED_PREFIX: &str = "saved/";

fn first(id: &str) -> String {
    format!("{id}/first")
}

/// The database of pipeline metadata.
pub(crate) struct PipelineStore {
    db: Db,
    path: PathBuf,
}

impl PipelineStore {
    /// Opens or creates the database at `path`. Blocking.
    pub(crate) fn open(path: &Path, cache: &BlockCache) -> Result<Self, StartError> {
        let options = DbOptions {
            cache: cache.clone(),
            memtable_total: 2 << 20,
            ..DbOptions::default()
        };
        let db = Db::open(
            path,
            &[
                PIPELINES.spec(),
                POSITIONS.spec(),
                FLUSHES.spec(),
                CONTAINERS.spec(),
            ],
            options,
        );
        let path = path.to_path_buf();
        match db {
            Ok(db) => Ok(Self { db, path }),
            Err(error) => Err(StartError::OpenDatabase { path, error }),
        }
    }

    /// Durably records a pipeline as open. Blocking.
    pub(crate) fn mark_open(&self, id: &str, info: &Pipeline) -> OpResult<()> {
        let mut info = info.clone();
        info.set_state(PipelineState::PipelineOpen);
        let mut batch = Batch::new();
        PIPELINES.put(&mut batch, &id.to_owned(), &info);
        self.write(&batch)
    }

    /// Records that a pipeline must not be reopened, but keeps its member list. Blocking.
    pub(crate) fn mark_closed(&self, id: &str) -> OpResult<()> {
        let Some(mut info) = self.pipeline(id)? else {
            return Ok(());
        };
        info.set_state(PipelineState::PipelineClosed);
        let mut batch = Batch::new();
        PIPELINES.put(&mut batch, &id.to_owned(), &info);
        POSITIONS.delete(&mut batch, &id.to_owned());
        POSITIONS.delete(&mut batch, &first(id));
        FLUSHES.delete(&mut batch, &id.to_owned());
        let created = CONTAINERS.scan(&self.db, &Keys::with_prefix(format!("{id}/")), usize::MAX);
        for (key, _) in created.map_err(|error| self.failed(&error))? {
            CONTAINERS.delete(&mut batch, &key);
        }
        self.write(&batch)
    }

    /// Records the unknown pipelines among `ids` as closed, and returns them. Blocking.
    pub(crate) fn close_unknown(&self, ids: Vec<Uuid>) -> OpResult<Vec<Uuid>> {
        let (mut batch, mut closed, mut unknown) = (Batch::new(), Pipeline::default(), Vec::new());
        closed.set_state(PipelineState::PipelineClosed);
        for id in ids {
            if self.pipeline(&id.to_string())?.is_none() {
                PIPELINES.put(&mut batch, &id.to_string(), &closed);
                unknown.push(id);
            }
        }
        if !unknown.is_empty() {
            self.write(&batch)?;
        }
        Ok(unknown)
    }

    /// Whether this datanode has created the container for the open pipeline `id`.
    pub(crate) fn has_created(&self, id: &str, container: i64) -> OpResult<bool> {
        let found = CONTAINERS.get(&self.db, &format!("{id}/{container}"));
        Ok(found.map_err(|error| self.failed(&error))?.is_some())
    }

    /// Returns the containers that this datanode has created for the open pipeline `id`. Blocking.
    pub(crate) fn created(&self, id: &str) -> OpResult<Vec<i64>> {
        let rows = CONTAINERS.scan(&self.db, &Keys::with_prefix(format!("{id}/")), usize::MAX);
        let rows = rows.map_err(|error| self.failed(&error))?;
        Ok(rows
            .iter()
            .filter_map(|(key, _)| key.rsplit('/').next()?.parse().ok())
            .collect())
    }

    /// Records that this datanode created a container for the pipeline `id`. Blocking.
    pub(crate) fn record_created(&self, id: &str, container: i64) -> OpResult<()> {
        let mut batch = Batch::new();
        let key = format!("{id}/{container}");
        CONTAINERS.put(&mut batch, &key, &Raw(Vec::new()));
        self.write(&batch)
    }

    /// Replaces the saved commits of these containers. Blocking.
    pub(crate) fn save_commits(&self, containers: &BTreeMap<i64, SavedCommits>) -> OpResult<()> {
        let mut batch = Batch::new();
        for (id, commits) in containers {
            SAVED.put(&mut batch, &format!("{SAVED_PREFIX}{id}"), commits);
        }
        self.write(&batch)
    }

    /// Blocking.
    pub(crate) fn saved_commits(&self, container: i64) -> OpResult<SavedCommits> {
        let found = SAVED.get(&self.db, &format!("{SAVED_PREFIX}{container}"));
        Ok(found
            .map_err(|error| self.failed(&error))?
            .unwrap_or_default())
    }

    /// Blocking.
    pub(crate) fn forget_saved_commits(&self) -> OpResult<()> {
        let rows = SAVED.scan(
            &self.db,
            &Keys::with_prefix(SAVED_PREFIX.to_owned()),
            usize::MAX,
        );
        let rows = rows.map_err(|error| self.failed(&error))?;
        if rows.is_empty() {
            return Ok(());
        }
        let mut batch = Batch::new();
        for (key, _) in rows {
            SAVED.delete(&mut batch, &key);
        }
        self.write(&batch)
    }

    /// Returns an open or closed pipeline.
    pub(crate) fn pipeline(&self, id: &str) -> OpResult<Option<Pipeline>> {
        PIPELINES
            .get(&self.db, &id.to_owned())
            .map_err(|error| self.failed(&error))
    }

    /// Returns the pipelines to reopen at startup.
    pub(crate) fn open_pipelines(&self) -> OpResult<Vec<Pipeline>> {
        let all = PIPELINES.scan(&self.db, &Keys::all(), usize::MAX);
        let all = all.map_err(|error| self.failed(&error))?;
        let open = all.into_iter().map(|(_, info)| info);
        Ok(open
            .filter(|info| info.state() == PipelineState::PipelineOpen)
            .collect())
    }

    /// Returns the ids of the pipelines that this datanode has left. Blocking.
    pub(crate) fn closed_pipelines(&self) -> OpResult<Vec<String>> {
        let all = PIPELINES.scan(&self.db, &Keys::all(), usize::MAX);
        let all = all.map_err(|error| self.failed(&error))?.into_iter();
        let closed = all.filter(|(_, info)| info.state() == PipelineState::PipelineClosed);
        Ok(closed.map(|(id, _)| id).collect())
    }

    /// Removes the rows of closed pipelines. Blocking.
    pub(crate) fn forget(&self, ids: &[String]) -> OpResult<()> {
        if ids.is_empty() {
            return Ok(());
        }
        let mut batch = Batch::new();
        for id in ids {
            PIPELINES.delete(&mut batch, id);
        }
        self.write(&batch)
    }

    /// Returns the durable applied position of a pipeline.
    pub(crate) fn position(&self, id: &str) -> OpResult<Option<Vec<u8>>> {
        let row = POSITIONS.get(&self.db, &id.to_owned());
        Ok(row.map_err(|error| self.failed(&error))?.map(|raw| raw.0))
    }

    /// Returns the initial position of a pipeline, which precedes its whole log.
    pub(crate) fn first_position(&self, id: &str) -> OpResult<Option<Vec<u8>>> {
        self.position(&first(id))
    }

    /// Returns the sequence number of the flush that belongs to the position.
    pub(crate) fn flush_sequence(&self, id: &str) -> OpResult<u64> {
        let found = FLUSHES.get(&self.db, &id.to_owned());
        Ok(found.map_err(|error| self.failed(&error))?.unwrap_or(0))
    }

    /// Persists the applied position and the sequence number of the flush that made it durable. Blocking.
    pub(crate) fn set_position(&self, id: &str, position: Vec<u8>, flush: u64) -> OpResult<()> {
        let mut batch = Batch::new();
        if self.position(id)?.is_none() {
            POSITIONS.put(&mut batch, &first(id), &Raw(position.clone()));
        }
        FLUSHES.put(&mut batch, &id.to_owned(), &flush);
        POSITIONS.put(&mut batch, &id.to_owned(), &Raw(position));
        self.write(&batch)
    }

    fn write(&self, batch: &Batch) -> OpResult<()> {
        self.db
            .write(batch, true)
            .map_err(|error| self.failed(&error))
    }

    fn failed(&self, error: &KvError) -> OpError {
        OpError::internal(format!("{}: {error}", self.path.display()))
    }
}
