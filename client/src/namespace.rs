//! The inode interface: one thin method for each request of `namespace.proto`.
//!
//! A request identifies an inode by directory, name and object id. The OM looks up the name and checks the id. It
//! returns `STALE` if it cannot find that inode.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use ozone_common::caller::Caller;
use ozone_model::grants::{ALL_BYTES, byte_range};
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::{
    AllocateBlocksRequest, BatchOutcome, BatchPart, BatchRequest, BlockLocation, BlockSource,
    CommitRequest, CopyRangeRequest, CopyRangeResponse, CreateRequest, CreateResponse,
    DelegateRangeRequest, DelegateRangeResponse, DirRef, GetAttrRequest, GetExtentsRequest,
    GetExtentsResponse, Inode, InodeKind, InodeRef, LinkRequest, LinkResponse, LocateBlockRequest,
    LookupRequest, OpenRequest, ReadDirRequest, ReleaseBlocksRequest, ReleaseRequest,
    RenameRequest, RenameResponse, ReserveIdsRequest, SetAttrRequest, StatFsRequest,
    StatFsResponse, UnlinkRequest, UnlinkResponse,
};
use ozone_proto::namespace::{
    DelegateDirectoryRequest, DelegateDirectoryResponse, GetUsageRequest, LockResponse,
    QueryLockRequest, QuotaMode, ReserveQuotaRequest, ReserveQuotaResponse, SetLocksRequest,
};
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;

use crate::om::OmClient;
use crate::{ClientError, Result};

/// Object ids in one report of open files; the OM's limit.
const OPENS_PER_REPORT: usize = 1000;

/// The directory of all volumes.
pub const ROOT: DirRef = DirRef {
    volume_id: 0,
    bucket_id: 0,
    parent_id: 0,
    snapshot: 0,
};

/// The namespace as one caller sees it. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Namespace {
    om: OmClient,
}

/// The result of [`Namespace::find`].
#[derive(Debug, Clone)]
pub enum LookupResult {
    /// The name exists.
    Inode(Box<Inode>),
    /// The name does not exist.
    Absent {
        /// Whether the session may cache the negative entry.
        leased: bool,
    },
}

/// Sends a request and extracts the response variant of the same name.
macro_rules! call {
    ($om:expr, $variant:ident, $request:expr) => {
        match $om.call(Request::$variant($request)).await? {
            Some(Response::$variant(response)) => Ok(response),
            _ => Err(ClientError::protocol(
                "OM",
                concat!("missing response body for ", stringify!($variant)),
            )),
        }
    };
}
pub(crate) use call;

impl Namespace {
    pub(crate) fn new(om: OmClient) -> Self {
        Self { om }
    }

    /// Returns the identity that requests carry.
    pub fn caller(&self) -> &Caller {
        self.om.caller()
    }

    /// Returns a handle for another caller.
    pub fn for_caller(&self, caller: &Caller) -> Self {
        Self::new(self.om.for_caller(caller))
    }

    /// Returns a handle whose calls carry the current value of `session`. That session may cache responses marked as
    /// leased for as long as it renews its leases.
    pub fn for_session(&self, session: Arc<AtomicU64>) -> Self {
        Self::new(self.om.for_session(session))
    }

    pub(crate) fn om(&self) -> &OmClient {
        &self.om
    }

    /// Replaces the locks of a session on a file. A conflict is an outcome, not an error.
    pub async fn set_locks(&self, request: SetLocksRequest) -> Result<LockResponse> {
        call!(self.om, SetLocks, request)
    }

    /// Returns the directories of object stores, if the client is [a mount's](crate::Client::with_directories).
    pub fn directories(&self) -> Option<&crate::Directories> {
        self.om.directories()
    }

    /// Tests or waits for a lock without taking it.
    pub async fn query_lock(&self, request: QueryLockRequest) -> Result<LockResponse> {
        call!(self.om, QueryLock, request)
    }

    /// Looks up a name in a directory.
    pub async fn lookup(&self, dir: DirRef, name: &[u8]) -> Result<Inode> {
        let request = LookupRequest {
            dir: Some(dir),
            name: name.to_vec().into(),
            ..Default::default()
        };
        complete_inode(call!(self.om, Lookup, request)?.inode)
    }

    /// Like [`lookup`](Self::lookup), but follows a bucket link and returns the source bucket with its own location.
    pub async fn lookup_bucket(&self, dir: DirRef, name: &[u8]) -> Result<Inode> {
        let request = LookupRequest {
            dir: Some(dir),
            name: name.to_vec().into(),
            follow: true,
            ..Default::default()
        };
        complete_inode(call!(self.om, Lookup, request)?.inode)
    }

    /// Like [`lookup`](Self::lookup), but a missing name is a result that may be leased, not an error.
    pub async fn find(&self, dir: DirRef, name: &[u8]) -> Result<LookupResult> {
        let request = LookupRequest {
            dir: Some(dir),
            name: name.to_vec().into(),
            absent_ok: true,
            ..Default::default()
        };
        let response = call!(self.om, Lookup, request)?;
        match response.inode {
            None => Ok(LookupResult::Absent {
                leased: response.absence_leased,
            }),
            inode => Ok(LookupResult::Inode(Box::new(complete_inode(inode)?))),
        }
    }

    /// Returns the attributes of an inode.
    pub async fn get_attr(&self, inode: InodeRef) -> Result<Inode> {
        self.get_attr_for(inode, &ALL_BYTES).await
    }

    /// Like [`get_attr`](Self::get_attr). The row may lack the buffered writes of other mounts outside `bytes`.
    pub async fn get_attr_for(&self, inode: InodeRef, bytes: &Range<u64>) -> Result<Inode> {
        let request = GetAttrRequest {
            r#ref: Some(inode),
            bytes: (*bytes != ALL_BYTES).then(|| byte_range(bytes)),
            for_stat: false,
        };
        complete_inode(call!(self.om, GetAttr, request)?.inode)
    }

    /// Like [`get_attr`](Self::get_attr), but waits for no data of other mounts. Also returns whether the row has the
    /// size and the times of such writes. It then lacks their extents, and must not be read from.
    pub async fn stat(&self, inode: InodeRef) -> Result<(Inode, bool)> {
        let request = GetAttrRequest {
            r#ref: Some(inode),
            bytes: None,
            for_stat: true,
        };
        let reply = call!(self.om, GetAttr, request)?;
        Ok((complete_inode(reply.inode)?, reply.shows_unsent))
    }

    /// Fails with `PERMISSION_DENIED` unless the caller has the right, and with `INVALID_REQUEST` if ACLs are off.
    pub async fn check_access(
        &self,
        request: ozone_proto::namespace::CheckAccessRequest,
    ) -> Result<ozone_proto::namespace::CheckAccessResponse> {
        call!(self.om, CheckAccess, request)
    }

    /// Returns the current location of an inode. Fails with `STALE` if it has no name.
    pub async fn locate(&self, object_id: u64) -> Result<InodeRef> {
        self.locate_in(None, object_id).await
    }

    /// Like [`locate`](Self::locate), in the snapshot with this root if one is given.
    pub async fn locate_in(&self, in_snapshot: Option<DirRef>, object_id: u64) -> Result<InodeRef> {
        let request = ozone_proto::namespace::LocateRequest {
            object_id,
            in_snapshot,
            accepts_keys: false,
        };
        let location = call!(self.om, Locate, request)?.r#ref;
        location.ok_or_else(|| ClientError::protocol("OM", "Locate response has no location"))
    }

    /// Returns up to `limit` entries after the name `after`, sorted by name, and whether more follow.
    pub async fn read_dir(
        &self,
        dir: DirRef,
        after: &[u8],
        limit: u32,
    ) -> Result<(Vec<Inode>, bool)> {
        let page = self.read_page(dir, after, limit).await?;
        Ok((page.entries, page.more))
    }

    /// Like [`read_dir`](Self::read_dir), and also returns whether a lease covers the page.
    pub async fn read_page(
        &self,
        dir: DirRef,
        after: &[u8],
        limit: u32,
    ) -> Result<ozone_proto::namespace::ReadDirResponse> {
        let request = ReadDirRequest {
            dir: Some(dir),
            after: after.to_vec().into(),
            limit,
            prefix: None,
            known_dir: None,
            with_all_keys: false,
        };
        call!(self.om, ReadDir, request)
    }

    /// Returns up to `limit` extents for `length` bytes at `offset`, with their block locations. A length of 0 means
    /// the rest of the file.
    pub async fn get_extents(
        &self,
        inode: InodeRef,
        offset: u64,
        length: u64,
        limit: u32,
    ) -> Result<GetExtentsResponse> {
        let request = GetExtentsRequest {
            r#ref: Some(inode),
            offset,
            length,
            limit,
            ..Default::default()
        };
        self.extents(request).await
    }

    /// Returns a page of a file's extent map.
    pub async fn extents(&self, request: GetExtentsRequest) -> Result<GetExtentsResponse> {
        call!(self.om, GetExtents, request)
    }

    /// Registers the inode as open in the session, and returns its current attributes.
    pub async fn open(&self, inode: InodeRef, session: u64, write: bool) -> Result<Inode> {
        let bucket = inode.dir.unwrap_or_default().bucket();
        let request = OpenRequest {
            r#ref: Some(inode),
            session,
            write,
        };
        let asked = self.om.encryption().stamp();
        let reply = call!(self.om, Open, request)?;
        if write {
            self.om
                .encryption()
                .record_bucket(bucket, reply.encrypts, asked);
        }
        complete_inode(reply.inode)
    }

    /// Whether a reply or a notice of the OM has shown that the bucket of `dir` encrypts new data.
    pub fn encrypts(&self, dir: DirRef) -> bool {
        self.om.encryption().encrypts(dir.bucket())
    }

    /// Records the OM's notice that a bucket has got a key.
    pub fn record_encryption(&self, bucket_id: u64) {
        let known = self.om.encryption();
        known.record_bucket(BucketId(bucket_id), true, known.stamp());
    }

    /// Whether the last directory delegation in an encrypted bucket has stated that no master key can be withdrawn.
    pub fn cluster_owns_master_keys(&self) -> bool {
        self.om.encryption().owns_master_keys()
    }

    /// Reports that the session has closed these inodes.
    pub async fn release(&self, session: u64, object_ids: Vec<u64>) -> Result<()> {
        let request = ReleaseRequest {
            session,
            object_ids,
            ..Default::default()
        };
        call!(self.om, Release, request).map(drop)
    }

    /// Reports inodes that the session has opened under a read delegation, without [`open`](Self::open).
    pub async fn report_opens(&self, session: u64, opened_ids: &[u64]) -> Result<()> {
        for ids in opened_ids.chunks(OPENS_PER_REPORT) {
            let request = ReleaseRequest {
                session,
                opened_ids: ids.to_vec(),
                ..Default::default()
            };
            call!(self.om, Release, request)?;
        }
        Ok(())
    }

    /// Reports files that the session has changed and writes no more, so that the journal announces them.
    pub async fn report_finished(&self, session: u64, finished_ids: &[u64]) -> Result<()> {
        for ids in finished_ids.chunks(OPENS_PER_REPORT) {
            let request = ReleaseRequest {
                session,
                finished_ids: ids.to_vec(),
                ..Default::default()
            };
            call!(self.om, Release, request)?;
        }
        Ok(())
    }

    /// Requests the right to buffer writes to `bytes` of an open file.
    pub async fn delegate_range(
        &self,
        inode: InodeRef,
        bytes: &Range<u64>,
    ) -> Result<DelegateRangeResponse> {
        let request = DelegateRangeRequest {
            r#ref: Some(inode),
            bytes: Some(byte_range(bytes)),
        };
        call!(self.om, DelegateRange, request)
    }

    /// Requests the delegation of a directory with any page of its entries.
    pub async fn delegate_page(
        &self,
        request: DelegateDirectoryRequest,
    ) -> Result<DelegateDirectoryResponse> {
        call!(self.om, DelegateDirectory, request)
    }

    /// Requests the delegation of `dir` with its first `limit` entries, for a session that has wanted to buffer so many
    /// `changes` there.
    pub async fn delegate_directory(
        &self,
        dir: DirRef,
        limit: u32,
        changes: u32,
    ) -> Result<DelegateDirectoryResponse> {
        let page = Some(ReadDirRequest {
            dir: Some(dir),
            limit,
            ..Default::default()
        });
        let request = DelegateDirectoryRequest {
            page,
            changes,
            wants_links: false,
        };
        let asked = self.om.encryption().stamp();
        let reply = self.delegate_page(request).await?;
        if reply.encrypts {
            self.om
                .encryption()
                .record_master_keys(reply.owns_master_keys);
        }
        if reply.page.is_some() {
            self.om
                .encryption()
                .record_bucket(dir.bucket(), reply.encrypts, asked);
        }
        Ok(reply)
    }

    /// Returns the capacity and usage of the filesystem that contains `dir`.
    pub async fn stat_fs(&self, dir: DirRef) -> Result<StatFsResponse> {
        call!(
            self.om,
            StatFs,
            StatFsRequest {
                dir: Some(dir),
                out_of_space: false
            }
        )
    }

    /// Like [`stat_fs`](Self::stat_fs), and makes the OM collect garbage without delay.
    pub async fn request_space(&self, dir: DirRef) -> Result<StatFsResponse> {
        call!(
            self.om,
            StatFs,
            StatFsRequest {
                dir: Some(dir),
                out_of_space: true
            }
        )
    }

    /// Returns the conditions under which a session may buffer growth in the bucket of `root`.
    /// Under directory quotas, also returns the scope of the inode `scope_of`.
    pub async fn quota_mode(
        &self,
        root: DirRef,
        scope_of: Option<InodeRef>,
    ) -> Result<(QuotaMode, Option<ozone_proto::namespace::QuotaScope>)> {
        let request = GetUsageRequest {
            scope_of,
            root: Some(root),
            ..Default::default()
        };
        let asked = self.om.encryption().stamp();
        let reply = call!(self.om, GetUsage, request)?;
        self.om
            .encryption()
            .record_bucket(root.bucket(), reply.encrypts, asked);
        Ok((reply.mode(), reply.scope))
    }

    /// Replaces a session's reservation in one scope of a bucket.
    pub async fn reserve_quota(
        &self,
        request: ReserveQuotaRequest,
    ) -> Result<ReserveQuotaResponse> {
        call!(self.om, ReserveQuota, request)
    }

    /// Creates a file, directory, symlink or special file.
    pub async fn create(&self, request: CreateRequest) -> Result<CreateResponse> {
        let (known, bucket) = (
            self.om.encryption(),
            request.dir.unwrap_or_default().bucket(),
        );
        let asked = known.stamp();
        let reply = call!(self.om, Create, request)?;
        let row = reply.inode.as_ref().and_then(|it| it.row.as_ref());
        if let Some(new) = row.filter(|row| !reply.existed && row.kind() == InodeKind::File) {
            known.record_bucket(bucket, new.encryption.is_some(), asked);
        }
        Ok(reply)
    }

    /// Creates a hard link.
    pub async fn link(&self, request: LinkRequest) -> Result<LinkResponse> {
        call!(self.om, Link, request)
    }

    /// Removes a name.
    pub async fn unlink(&self, request: UnlinkRequest) -> Result<UnlinkResponse> {
        call!(self.om, Unlink, request)
    }

    /// Renames a file or directory.
    pub async fn rename(&self, request: RenameRequest) -> Result<RenameResponse> {
        call!(self.om, Rename, request)
    }

    /// Changes attributes and returns the updated inode.
    pub async fn set_attr(&self, request: SetAttrRequest) -> Result<Inode> {
        complete_inode(call!(self.om, SetAttr, request)?.inode)
    }

    /// Adds written extents to a file and returns the updated inode.
    pub async fn commit(&self, request: CommitRequest) -> Result<Inode> {
        complete_inode(call!(self.om, Commit, request)?.inode)
    }

    /// Shares one page of a file's extents with another file. The reply may count fewer bytes than requested.
    pub async fn copy_range(&self, request: CopyRangeRequest) -> Result<CopyRangeResponse> {
        call!(self.om, CopyRange, request)
    }

    /// Moves the content of `sources` to the end of `target` and removes them, atomically.
    pub async fn concat(&self, target: InodeRef, sources: Vec<InodeRef>) -> Result<()> {
        let request = ozone_proto::namespace::ConcatRequest {
            target: Some(target),
            sources,
            holders: Vec::new(),
        };
        self.om
            .call_until_resolved(Request::Concat(request))
            .await
            .map(drop)
    }

    /// Applies several changes in order, as one command, and returns a separate outcome for each. The OM stops when its
    /// reply is full, after at least one part. Parts without an outcome had no effect and must be sent again. An
    /// unlink returns no inode.
    pub async fn batch(&self, parts: Vec<BatchPart>) -> Result<Vec<Result<Option<Inode>>>> {
        Ok(self.batch_and_create(parts, None).await?.0)
    }

    /// Like [`batch`](Self::batch), and then tries an exclusive create. Without a reply, the create had no effect.
    pub async fn batch_and_create(
        &self,
        parts: Vec<BatchPart>,
        create: Option<CreateRequest>,
    ) -> Result<(Vec<Result<Option<Inode>>>, Option<CreateResponse>)> {
        let request = BatchRequest {
            parts,
            create,
            ..Default::default()
        };
        self.send_batch(request).await
    }

    /// Like [`batch`](Self::batch), for changes that were buffered before the eviction of the previous session. The OM
    /// refuses the whole batch unless that eviction was for a rival.
    pub async fn late_batch(&self, parts: Vec<BatchPart>) -> Result<Vec<Result<Option<Inode>>>> {
        let request = BatchRequest {
            parts,
            is_late: true,
            ..Default::default()
        };
        Ok(self.send_batch(request).await?.0)
    }

    async fn send_batch(
        &self,
        request: BatchRequest,
    ) -> Result<(Vec<Result<Option<Inode>>>, Option<CreateResponse>)> {
        let count = request.parts.len();
        // The parts are not idempotent, so a retry must keep the id of the call.
        let request = Request::Batch(request);
        let Some(Response::Batch(response)) = self.om.call_until_resolved(request).await? else {
            return Err(ClientError::protocol(
                "OM",
                "missing response body for Batch",
            ));
        };
        let outcomes = response.outcomes;
        if !(count.min(1)..=count).contains(&outcomes.len()) {
            return Err(ClientError::protocol(
                "OM",
                "wrong number of outcomes for a batch",
            ));
        }
        Ok((
            outcomes.into_iter().map(outcome).collect(),
            response.created,
        ))
    }

    /// Reserves object ids for inodes that the session creates. The range replaces its previous one.
    pub async fn reserve_ids(&self, count: u64) -> Result<Range<u64>> {
        let response = call!(self.om, ReserveIds, ReserveIdsRequest { count })?;
        Ok(response.first..response.first + response.count)
    }

    /// Allocates between one and `count` blocks.
    pub async fn allocate_blocks(
        &self,
        request: AllocateBlocksRequest,
    ) -> Result<Vec<BlockLocation>> {
        let blocks = call!(self.om, AllocateBlocks, request)?.blocks;
        if blocks.is_empty() {
            return Err(ClientError::protocol("OM", "no block was allocated"));
        }
        Ok(blocks)
    }

    /// Returns the present location of a block that the session has not released.
    pub async fn locate_block(&self, session: u64, block: &BlockSource) -> Result<BlockLocation> {
        let request = LocateBlockRequest {
            session,
            container: block.container,
            local: block.local,
        };
        let located = call!(self.om, LocateBlock, request)?;
        located
            .location
            .ok_or_else(|| ClientError::protocol("OM", "LocateBlock response has no location"))
    }

    /// Reports that the session has finished writing to these blocks.
    pub async fn release_blocks(&self, session: u64, blocks: Vec<BlockSource>) -> Result<()> {
        let request = ReleaseBlocksRequest { session, blocks };
        call!(self.om, ReleaseBlocks, request).map(drop)
    }
}

/// Returns the `.snapshot` directory of a bucket.
pub fn snapshots_of(bucket: DirRef) -> DirRef {
    DirRef {
        snapshot: u64::MAX,
        ..bucket
    }
}

/// Returns the reference for lookups inside a directory inode.
pub fn dir_of(inode: &Inode) -> Result<DirRef> {
    let location = location_of(inode)?;
    let within = location.dir.unwrap_or(ROOT);
    let id = location.object_id;
    let (volume_id, bucket_id) = match (within.volume_id, within.bucket_id) {
        (0, _) => (id, 0),
        (volume_id, 0) => (volume_id, id),
        inside => inside,
    };
    let snapshot = match inode.snapshot {
        0 => within.snapshot,
        root_of => root_of,
    };
    Ok(DirRef {
        volume_id,
        bucket_id,
        parent_id: id,
        snapshot,
    })
}

/// Returns the location of an inode, or a protocol error if the OM omitted it.
pub fn location_of(inode: &Inode) -> Result<&InodeRef> {
    let missing = || ClientError::protocol("OM", "inode has no location");
    inode.r#ref.as_ref().ok_or_else(missing)
}

fn outcome(outcome: BatchOutcome) -> Result<Option<Inode>> {
    let status = i32::try_from(outcome.status).unwrap_or_default();
    match Status::try_from(status) {
        Ok(Status::Ok) if outcome.inode.is_none() => Ok(None),
        Ok(Status::Ok) => complete_inode(outcome.inode).map(Some),
        Ok(Status::SessionExpired) => Err(ClientError::SessionExpired),
        Ok(status) => Err(ClientError::om(status, outcome.message)),
        Err(_) => Err(ClientError::protocol("OM", outcome.message)),
    }
}

pub(crate) fn complete_inode(inode: Option<Inode>) -> Result<Inode> {
    match inode {
        Some(inode) if inode.r#ref.is_some() && inode.row.is_some() => Ok(inode),
        _ => Err(ClientError::protocol(
            "OM",
            "inode has no location or no attributes",
        )),
    }
}
