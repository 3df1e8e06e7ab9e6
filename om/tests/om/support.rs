//! Drives the state machine directly, without Raft.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use ozone_kv::{KeyCodec, Keys, Row, RowSource, Table, TableSpec};
use ozone_om::replica::state::OmState;
use ozone_om::state::namespace;
use ozone_om::store::rows::Rows;
use ozone_om::tables;
use ozone_om_schema::FileId;
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::*;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_proto::om::{CallContext, LeaderContext, OmRequest, OmResponse, Status};
use ozone_raft::{ApplyBatch, Command, StateMachine, StateMachineError};
use prost::Message;

pub(crate) const ROOT: DirRef = DirRef {
    volume_id: 0,
    bucket_id: 0,
    parent_id: 0,
    snapshot: 0,
};

/// A state machine and the commands that it has applied.
pub(crate) struct Om {
    pub(crate) state: OmState,
    pub(crate) log: Vec<Command>,
    pub(crate) default_replication: Option<Replication>,
    /// The layout of commands; `None` for the newest.
    pub(crate) layout: Option<u32>,
    /// Whether requests without a context count as those of a client, and not of the OM itself.
    pub(crate) has_caller: bool,
}

impl Om {
    pub(crate) fn open(dir: &Path) -> Self {
        Self {
            state: OmState::open(dir, 4).unwrap(),
            log: Vec::new(),
            default_replication: None,
            layout: None,
            has_caller: false,
        }
    }

    pub(crate) fn send(&mut self, request: OmRequest) -> OmResponse {
        let index = self.log.len() as u64 + 1;
        let decided = Some(LeaderContext {
            time_ns: Some(index * 1_000_000_000),
            replication: self.default_replication,
            layout_version: self.layout,
            ..Default::default()
        });
        let request = OmRequest {
            client_id: "test".into(),
            leader_context: decided,
            context: request
                .context
                .or(self.has_caller.then(CallContext::default)),
            ..request
        };
        self.log(request).unwrap()
    }

    /// Applies the request unmodified.
    pub(crate) fn log(&mut self, request: OmRequest) -> Result<OmResponse, StateMachineError> {
        let index = self.log.len() as u64 + 1;
        let command = Command {
            index,
            term: 1,
            data: request.encode_to_vec().into(),
        };
        self.log.push(command.clone());
        let position = index.to_be_bytes();
        let batch = ApplyBatch {
            commands: &[command],
            position: &position,
        };
        let replies = self.state.apply(batch)?;
        Ok(OmResponse::decode(replies[0].clone()).unwrap())
    }

    /// Applies a request. By default, a file that Unlink or Rename removes is kept for no session.
    pub(crate) fn call(&mut self, mut body: Body) -> OmResponse {
        let store = self.state.store().unwrap();
        let at = |dir: Option<DirRef>, name: &[u8]| {
            let found = namespace::child(&*store, &dir.unwrap(), name).unwrap();
            found.map(|found| OpenHolders {
                object_id: found.row.object_id,
                sessions: Vec::new(),
            })
        };
        match &mut body {
            Body::Unlink(r) if r.holders.is_none() => r.holders = at(r.dir, &r.name),
            Body::Rename(r) if r.holders.is_none() => r.holders = at(r.to_dir, &r.to_name),
            _ => {}
        }
        self.send(OmRequest {
            body: Some(body),
            ..Default::default()
        })
    }

    /// Applies a request of `session` without a call id.
    pub(crate) fn call_as(&mut self, session: u64, body: Body) -> OmResponse {
        self.send(OmRequest {
            context: Some(CallContext {
                session: Some(session),
                ..Default::default()
            }),
            body: Some(body),
            ..Default::default()
        })
    }

    /// Reserves object ids for the session, and returns the first.
    pub(crate) fn reserve(&mut self, session: u64, count: u64) -> u64 {
        let body = Body::ReserveIds(ReserveIdsRequest { count });
        match self.call_as(session, body).body {
            Some(Reply::ReserveIds(reserved)) => {
                assert_eq!(reserved.count, count);
                reserved.first
            }
            other => panic!("no ids: {other:?}"),
        }
    }

    pub(crate) fn batch(&mut self, session: u64, parts: Vec<BatchPart>) -> Vec<BatchOutcome> {
        let count = parts.len();
        let response = self.call_as(
            session,
            Body::Batch(BatchRequest {
                parts,
                ..Default::default()
            }),
        );
        let Some(Reply::Batch(done)) = response.body else {
            panic!("batch: {:?} {:?}", response.status(), response.message)
        };
        assert_eq!(done.outcomes.len(), count);
        done.outcomes
    }

    pub(crate) fn create(&mut self, dir: DirRef, name: &str, kind: InodeKind) -> Inode {
        let request = CreateRequest {
            dir: Some(dir),
            name: Bytes::copy_from_slice(name.as_bytes()),
            kind: kind.into(),
            mode: 0o755,
            exclusive: true,
            ..Default::default()
        };
        let response = self.call(Body::Create(request));
        match response.body {
            Some(Reply::Create(reply)) => reply.inode.unwrap(),
            _ => panic!(
                "create {name}: {:?} {:?}",
                response.status(),
                response.message
            ),
        }
    }

    /// Creates `/vol/bucket` and opens a session.
    pub(crate) fn bucket(&mut self) -> (DirRef, u64) {
        let volume = id(&self.create(ROOT, "vol", InodeKind::Directory));
        let in_volume = DirRef {
            volume_id: volume,
            bucket_id: 0,
            parent_id: volume,
            snapshot: 0,
        };
        let bucket = id(&self.create(in_volume, "bucket", InodeKind::Directory));
        let session = self.open_session();
        (
            DirRef {
                volume_id: volume,
                bucket_id: bucket,
                parent_id: bucket,
                snapshot: 0,
            },
            session,
        )
    }

    pub(crate) fn open_session(&mut self) -> u64 {
        match self
            .call(Body::OpenSession(OpenSessionRequest::default()))
            .body
        {
            Some(Reply::OpenSession(reply)) => reply.session,
            other => panic!("{other:?}"),
        }
    }

    pub(crate) fn block(&mut self, session: u64, local: u64) {
        self.block_as(session, local, None);
    }

    pub(crate) fn block_as(
        &mut self,
        session: u64,
        local: u64,
        redundancy: Option<ozone_model::Redundancy>,
    ) {
        let block = BlockLocation {
            container: 1,
            local,
            pipeline: None,
            token: String::new(),
        };
        let request = AllocateBlocksRequest {
            session,
            allocated: vec![block],
            replication: redundancy.map(Into::into),
            striped: true,
            ..Default::default()
        };
        let response = self.call(Body::AllocateBlocks(request));
        assert_eq!(response.status(), Status::Ok);
    }

    pub(crate) fn release(&mut self, session: u64, local: u64) {
        let blocks = vec![BlockSource {
            container: 1,
            local,
            ..Default::default()
        }];
        self.call(Body::ReleaseBlocks(ReleaseBlocksRequest {
            session,
            blocks,
        }));
    }

    pub(crate) fn commit(
        &mut self,
        file: &Inode,
        session: u64,
        extents: Vec<Extent>,
    ) -> OmResponse {
        let request = CommitRequest {
            r#ref: file.r#ref.clone(),
            extents,
            session,
            ..Default::default()
        };
        self.call(Body::Commit(request))
    }

    /// Counts all rows in the column family of `table`.
    pub(crate) fn rows<K, V>(&self, table: Table<K, V>) -> usize {
        self.state
            .store()
            .unwrap()
            .scan_raw(table.spec(), &[], None, usize::MAX)
            .unwrap()
            .len()
    }

    /// Returns the keys of a table, as a request names them.
    pub(crate) fn keys<K: KeyCodec, V: ozone_kv::ValueCodec>(
        &self,
        table: Table<K, V>,
    ) -> Vec<Bytes> {
        let keys = table.scan_keys(&self.state.store().unwrap(), &Keys::all(), usize::MAX);
        keys.unwrap()
            .iter()
            .map(|key| key.encode().into())
            .collect()
    }

    /// Changes all rows of a table without a command.
    pub(crate) fn edit<K: KeyCodec, V: ozone_kv::ValueCodec>(
        &self,
        table: Table<K, V>,
        mut change: impl FnMut(&mut K, &mut V),
    ) {
        let store = self.state.store().unwrap();
        let mut changes = store.overlay();
        for (mut key, mut row) in table.scan(&store, &Keys::all(), usize::MAX).unwrap() {
            table.delete(&mut changes, &key);
            change(&mut key, &mut row);
            table.put(&mut changes, &key, &row);
        }
        store.write(changes).unwrap();
    }

    pub(crate) fn purge(&mut self) {
        self.purge_except(Vec::new());
    }

    pub(crate) fn purge_except(&mut self, open: Vec<OpenHolders>) {
        let request = PurgeRequest {
            holders: open,
            deleted_rows: self.keys(tables::DELETED),
            deleted_dirs: self.keys(tables::DELETED_DIRECTORY),
            limit: 1000,
            ..Default::default()
        };
        self.call(Body::Purge(request));
    }

    /// Everything in the database, by table.
    pub(crate) fn dump(&self) -> BTreeMap<&'static str, Vec<Row>> {
        let store = self.state.store().unwrap();
        tables::ALL
            .iter()
            .map(|t| (t.name, store.scan_raw(*t, &[], None, usize::MAX).unwrap()))
            .collect()
    }
}

pub(crate) fn id(inode: &Inode) -> u64 {
    inode.row.as_ref().unwrap().object_id
}

pub(crate) fn file_id(inode: &Inode) -> FileId {
    let dir = inode.r#ref.as_ref().unwrap().dir.unwrap();
    FileId::of(&dir, inode.row.as_ref().unwrap())
}

pub(crate) fn inline(file_offset: u64, data: &[u8]) -> Extent {
    let source = InlineSource {
        data: Bytes::copy_from_slice(data),
        ..Default::default()
    };
    Extent {
        file_offset,
        length: data.len() as u64,
        source: Some(Source::Inline(source)),
    }
}

pub(crate) fn extent(file_offset: u64, length: u64, local: u64, offset: u64) -> Extent {
    let block = BlockSource {
        container: 1,
        local,
        offset,
        bcsid: 1,
        secret: None,
    };
    Extent {
        file_offset,
        length,
        source: Some(Source::Block(block)),
    }
}

pub(crate) fn unlink(dir: DirRef, name: &str, directory: bool, keep: Option<OpenHolders>) -> Body {
    let name = Bytes::copy_from_slice(name.as_bytes());
    Body::Unlink(UnlinkRequest {
        dir: Some(dir),
        name,
        object_id: 0,
        directory,
        holders: keep,
        known_dir: None,
        finished_id: 0,
    })
}

pub(crate) fn rename(from: DirRef, from_name: &str, to: DirRef, to_name: &str) -> RenameRequest {
    RenameRequest {
        from_dir: Some(from),
        from_name: Bytes::copy_from_slice(from_name.as_bytes()),
        to_dir: Some(to),
        to_name: Bytes::copy_from_slice(to_name.as_bytes()),
        ..Default::default()
    }
}

/// Counts the rows that are read.
pub(crate) struct CountingRows<R> {
    pub(crate) rows: R,
    pub(crate) rows_read: Cell<usize>,
}

impl<R: Rows> RowSource for CountingRows<R> {
    type Error = ozone_om::OmError;

    fn get_raw(&self, table: TableSpec, key: &[u8]) -> ozone_om::error::Result<Option<Vec<u8>>> {
        self.rows_read.set(self.rows_read.get() + 1);
        self.rows.get_raw(table, key)
    }

    fn scan_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        after: Option<&[u8]>,
        limit: usize,
    ) -> ozone_om::error::Result<Vec<Row>> {
        let found = self.rows.scan_raw(table, prefix, after, limit)?;
        self.rows_read.set(self.rows_read.get() + found.len() + 1);
        Ok(found)
    }

    fn scan_back_raw(
        &self,
        table: TableSpec,
        prefix: &[u8],
        at: &[u8],
        limit: usize,
    ) -> ozone_om::error::Result<Vec<Row>> {
        let found = self.rows.scan_back_raw(table, prefix, at, limit)?;
        self.rows_read.set(self.rows_read.get() + found.len() + 1);
        Ok(found)
    }
}

impl<R: Rows> Rows for CountingRows<R> {
    fn snapshot(&self) -> u64 {
        self.rows.snapshot()
    }
}
