//! A fake OM with one file, block allocation and sessions. It drops replies on demand.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use bytes::Bytes;
use ozone_proto::hdds::ExcludeListProto;
use ozone_proto::namespace::extent::Source;
use ozone_proto::namespace::{
    AllocateBlocksRequest, AllocateBlocksResponse, BlockLocation, CloseSessionResponse,
    CommitRequest, CommitResponse, DirRef, DiskSpace, Extent, GetAttrResponse, GetExtentsRequest,
    GetExtentsResponse, Inode, InodeKind, InodeRef, InodeRow, KeepAliveRequest, KeepAliveResponse,
    OpenSessionResponse, ReleaseBlocksResponse, StatFsResponse,
};
use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as ResponseBody;
use ozone_proto::om::ozone_manager_service_server::{
    OzoneManagerService, OzoneManagerServiceServer,
};
use ozone_proto::om::{
    CommitKeyResponse, CreateKeyResponse, GetKeyInfoResponse, InfoBucketResponse, KeyInfo,
    OmRequest, OmResponse, PutKeyResponse, ServiceListResponse, Status,
};
use ozone_rpc::server::ServerHandle;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::cluster::serve;
use crate::node::FakeNode;

pub(crate) const DIR: DirRef = DirRef {
    volume_id: 2,
    bucket_id: 3,
    parent_id: 3,
    snapshot: 0,
};
const FILE: u64 = 10;
/// No caller may write this key.
pub(crate) const FORBIDDEN_KEY: &str = "forbidden";

/// A request that the OM received.
#[derive(Debug, Clone)]
pub(crate) struct ReceivedRequest {
    pub(crate) command: i32,
    pub(crate) call: u64,
    pub(crate) lowest: u64,
    pub(crate) uid: u32,
}

pub(crate) struct FakeOm {
    /// The blocks of an allocation go to so many pipelines in turn.
    pub(crate) spread: Mutex<usize>,
    pub(crate) address: String,
    pub(crate) pipelines: Mutex<Vec<Vec<Arc<FakeNode>>>>,
    pub(crate) file: Mutex<File>,
    pub(crate) seen: watch::Sender<Vec<ReceivedRequest>>,
    pub(crate) excluded: Mutex<Vec<ExcludeListProto>>,
    pub(crate) announced: watch::Sender<Vec<u64>>,
    next_local: AtomicU64,
    /// Container id and pipeline index of each block.
    placements: Mutex<HashMap<u64, (u64, usize)>>,
    replies: Mutex<HashMap<u64, OmResponse>>,
    server: Mutex<Option<ServerHandle>>,

    /// Number of replies to drop after their command has taken effect.
    pub(crate) lose_replies: AtomicU64,
    /// If set, this OM is a follower. The inner value is the leader's address, if known.
    pub(crate) follower_of: Mutex<Option<Option<String>>>,
    /// If set, the status of replies, which keep their bodies.
    pub(crate) status: Mutex<Option<i32>>,
    /// Whether it answers like an OM from before release 0.6.0.
    pub(crate) is_older: Mutex<bool>,
    pub(crate) expired: Mutex<bool>,
    pub(crate) reannounce: Mutex<bool>,
    pub(crate) lease_ms: AtomicU64,
    /// A stale location cache: the pipeline reported for all blocks, unless the request sets `fresh_locations`.
    pub(crate) stale_pipeline: Mutex<Option<usize>>,
    /// Blocks that have no replica.
    pub(crate) lost_blocks: Mutex<Vec<u64>>,
    /// Bytes of garbage that `StatFs` reports.
    pub(crate) reclaimable: AtomicU64,
    /// Maps that replace the file's map, one after each `GetExtents`, last first.
    pub(crate) rewrites: Mutex<Vec<Vec<Extent>>>,
    /// Blocks that the client has released.
    pub(crate) released: watch::Sender<Vec<u64>>,
    /// If set, `PutKey` stores its extents here by name, instead of in the file.
    pub(crate) keys: Mutex<Option<HashMap<String, Vec<Extent>>>>,
}

#[derive(Default)]
pub(crate) struct File {
    pub(crate) size: u64,
    pub(crate) version: u64,
    pub(crate) extents: Vec<Extent>,
    pub(crate) commits: u64,
}

impl FakeOm {
    pub(crate) async fn start() -> Arc<Self> {
        let (seen, announced) = (watch::Sender::default(), watch::Sender::default());
        // The OM needs the bound address, so the service starts first and gets the OM through this slot.
        let om = Arc::new(Mutex::new(None::<Arc<Self>>));
        let service = OzoneManagerServiceServer::new(Service(om.clone()));
        let service = service.max_decoding_message_size(64 << 20);
        let server = serve(tonic::service::Routes::new(service)).await;
        let this = Arc::new(Self {
            address: server.address().to_string(),
            pipelines: Mutex::default(),
            spread: Mutex::default(),
            file: Mutex::default(),
            seen,
            excluded: Mutex::default(),
            announced,
            next_local: AtomicU64::new(0),
            placements: Mutex::default(),
            replies: Mutex::default(),
            server: Mutex::new(Some(server)),
            is_older: Mutex::default(),
            lose_replies: AtomicU64::new(0),
            follower_of: Mutex::default(),
            status: Mutex::default(),
            expired: Mutex::default(),
            reannounce: Mutex::default(),
            lease_ms: AtomicU64::new(60_000),
            stale_pipeline: Mutex::default(),
            lost_blocks: Mutex::default(),
            reclaimable: AtomicU64::new(0),
            rewrites: Mutex::default(),
            released: watch::Sender::default(),
            keys: Mutex::default(),
        });
        *om.lock() = Some(this.clone());
        this
    }

    /// Stops the server.
    pub(crate) fn die(&self) {
        self.server.lock().take();
    }

    pub(crate) fn inode(&self) -> Inode {
        let file = self.file.lock();
        Inode {
            r#ref: Some(InodeRef {
                dir: Some(DIR),
                name: Bytes::from_static(b"file"),
                object_id: FILE,
            }),
            row: Some(InodeRow {
                object_id: FILE,
                kind: InodeKind::File.into(),
                size: file.size,
                data_version: file.version,
                ..Default::default()
            }),
            ..Default::default()
        }
    }

    /// Moves every block to another pipeline, which must have the data already.
    pub(crate) fn move_blocks_to(&self, pipeline: usize) {
        self.placements
            .lock()
            .values_mut()
            .for_each(|(_, on)| *on = pipeline);
    }

    pub(crate) fn count(&self, command: ozone_proto::om::Type) -> usize {
        let command = i32::from(command);
        self.seen
            .borrow()
            .iter()
            .filter(|seen| seen.command == command)
            .count()
    }

    fn handle(&self, request: OmRequest) -> Option<OmResponse> {
        let context = request.context.clone().unwrap();
        let seen = ReceivedRequest {
            command: request.cmd_type,
            call: context.call_id(),
            lowest: context.lowest_pending_call(),
            uid: context.uid(),
        };
        self.seen.send_modify(|all| all.push(seen));
        let mut response = OmResponse {
            cmd_type: request.cmd_type,
            status: self.status.lock().unwrap_or(Status::Ok.into()),
            ..Default::default()
        };
        if let Some(leader) = self.follower_of.lock().clone() {
            response.status = Status::NotLeader.into();
            response.leader_om_node_id = leader;
            return Some(response);
        }
        if response.status() == Status::Busy {
            return Some(response);
        }
        let lost = |n: u64| n.checked_sub(1);
        let lose = || self.lose_replies.try_update(SeqCst, SeqCst, lost).is_ok();
        if let Some(reply) = self.replies.lock().get(&context.call_id()) {
            return (!lose()).then(|| reply.clone());
        }
        match self.run(request.body.unwrap()) {
            Ok(body) => response.body = Some(body),
            Err(status) => response.status = status.into(),
        }
        self.replies
            .lock()
            .insert(context.call_id(), response.clone());
        (!lose()).then_some(response)
    }

    fn run(&self, body: Request) -> Result<ResponseBody, Status> {
        Ok(match body {
            Request::ServiceListRequest(_) => {
                ResponseBody::ServiceListResponse(ServiceListResponse {
                    layout_version: (!*self.is_older.lock()).then_some(18),
                    ..Default::default()
                })
            }
            Request::OpenSession(_) => ResponseBody::OpenSession(OpenSessionResponse {
                authenticates: true,
                session: 77,
                lease_ms: self.lease_ms.load(SeqCst),
            }),
            Request::KeepAlive(request) => ResponseBody::KeepAlive(self.keep_alive(&request)?),
            Request::CloseSession(_) => ResponseBody::CloseSession(CloseSessionResponse {}),
            Request::AllocateBlocks(request) => {
                ResponseBody::AllocateBlocks(self.allocate(&request))
            }
            Request::ReleaseBlocks(request) => {
                let blocks = request.blocks.iter().map(|block| block.local);
                self.released.send_modify(|all| all.extend(blocks));
                ResponseBody::ReleaseBlocks(ReleaseBlocksResponse {})
            }
            Request::Commit(request) => {
                self.commit(&request);
                let inode = Some(self.inode());
                ResponseBody::Commit(CommitResponse { inode })
            }
            Request::GetAttr(_) => ResponseBody::GetAttr(GetAttrResponse {
                inode: Some(self.inode()),
                shows_unsent: false,
            }),
            Request::GetExtents(request) => ResponseBody::GetExtents(self.extents(&request)),
            Request::StatFs(_) => ResponseBody::StatFs(StatFsResponse {
                disks: Some(DiskSpace {
                    available: 0,
                    reclaimable: self.reclaimable.load(SeqCst),
                }),
                ..Default::default()
            }),
            Request::InfoBucketRequest(it) if it.key_to_write() == FORBIDDEN_KEY => {
                return Err(Status::PermissionDenied);
            }
            Request::InfoBucketRequest(_) => ResponseBody::InfoBucketResponse(InfoBucketResponse {
                root: Some(DIR),
                ..Default::default()
            }),
            Request::CreateKeyRequest(_) => ResponseBody::CreateKeyResponse(CreateKeyResponse {
                id: Some(5),
                ..Default::default()
            }),
            Request::CommitKeyRequest(request) => {
                assert_eq!(request.client_id, 5);
                self.commit_key(request.key_args);
                ResponseBody::CommitKeyResponse(CommitKeyResponse::default())
            }
            Request::PutKey(request) => ResponseBody::PutKey(self.put_key(request.key_args)?),
            Request::GetKeyInfoRequest(_) => ResponseBody::GetKeyInfoResponse(self.key_info()),
            _ => return Err(Status::NotSupportedOperation),
        })
    }

    fn put_key(&self, args: ozone_proto::om::KeyArgs) -> Result<PutKeyResponse, Status> {
        match &mut *self.keys.lock() {
            _ if args.key_name == FORBIDDEN_KEY => return Err(Status::PermissionDenied),
            Some(keys) => drop(keys.insert(args.key_name, args.extents)),
            None => self.commit_key(args),
        }
        Ok(PutKeyResponse::default())
    }

    fn commit_key(&self, args: ozone_proto::om::KeyArgs) {
        self.commit(&CommitRequest {
            extents: args.extents,
            size: args.data_size.unwrap(),
            session: args.session.unwrap_or(0),
            ..Default::default()
        });
    }

    fn key_info(&self) -> GetKeyInfoResponse {
        let inode = self.inode();
        GetKeyInfoResponse {
            key_info: Some(KeyInfo {
                data_size: inode.row.as_ref().unwrap().size,
                inode: Some(inode),
                ..Default::default()
            }),
            ..Default::default()
        }
    }

    fn keep_alive(&self, request: &KeepAliveRequest) -> Result<KeepAliveResponse, Status> {
        if *self.expired.lock() {
            return Err(Status::SessionExpired);
        }
        if request.announcing {
            *self.reannounce.lock() = false;
            self.announced.send_replace(request.open_files.clone());
        }
        Ok(KeepAliveResponse {
            authenticates: true,
            reannounce: *self.reannounce.lock(),
            ..Default::default()
        })
    }

    fn allocate(&self, request: &AllocateBlocksRequest) -> AllocateBlocksResponse {
        let exclude = request.exclude.clone().unwrap_or_default();
        let pipelines = self.pipelines.lock();
        let good = |(index, nodes): (usize, &Vec<Arc<FakeNode>>)| {
            let closed = exclude.container_ids.contains(&(index as i64 + 1));
            !closed
                && !nodes
                    .iter()
                    .any(|node| exclude.datanodes.contains(&node.uuid))
        };
        let clean = pipelines.iter().enumerate().position(good);
        let pipeline = clean.unwrap_or(0);
        drop(pipelines);
        self.excluded.lock().push(exclude);
        let blocks = (0..request.count as usize).map(|n| {
            let pipeline = pipeline + n % (*self.spread.lock()).max(1);
            let local = self.next_local.fetch_add(1, SeqCst) + 1;
            self.placements
                .lock()
                .insert(local, (pipeline as u64 + 1, pipeline));
            self.location(local)
        });
        AllocateBlocksResponse {
            blocks: blocks.collect(),
        }
    }

    /// Blocks that were allocated on a pipeline are all in one container.
    fn location(&self, local: u64) -> BlockLocation {
        let (container, pipeline) = self.placements.lock()[&local];
        self.location_at(local, container, pipeline)
    }

    fn location_at(&self, local: u64, container: u64, pipeline: usize) -> BlockLocation {
        let nodes = self.pipelines.lock()[pipeline].clone();
        let id = ozone_proto::hdds::PipelineId {
            id: Some(format!("pipeline-{pipeline}")),
            uuid128: None,
        };
        BlockLocation {
            container,
            local,
            pipeline: (!self.lost_blocks.lock().contains(&local)).then(|| {
                ozone_proto::hdds::Pipeline {
                    members: nodes.iter().map(|node| node.details()).collect(),
                    leader_id: Some(nodes[0].uuid.clone()),
                    id,
                    ..Default::default()
                }
            }),
            token: "token".into(),
        }
    }

    fn commit(&self, request: &CommitRequest) {
        let mut file = self.file.lock();
        file.commits += 1;
        file.version += 1;
        file.size = file.size.max(request.size);
        for new in &request.extents {
            let end = new.file_offset + new.length;
            file.size = file.size.max(end);
            for old in &file.extents {
                let apart =
                    old.file_offset + old.length <= new.file_offset || end <= old.file_offset;
                assert!(apart, "the fake OM does not support overlapping commits");
            }
            file.extents.push(new.clone());
        }
        file.extents.sort_by_key(|extent| extent.file_offset);
    }

    fn extents(&self, request: &GetExtentsRequest) -> GetExtentsResponse {
        let file = self.file.lock();
        let to = request.offset + request.length;
        let within = |e: &&Extent| e.file_offset + e.length > request.offset && e.file_offset < to;
        let mut extents: Vec<Extent> = file.extents.iter().filter(within).cloned().collect();
        drop(file);
        if let Some(rewritten) = self.rewrites.lock().pop() {
            self.file.lock().extents = rewritten;
        }
        let more = extents.len() > request.limit as usize;
        extents.truncate(request.limit as usize);
        let local = |extent: &Extent| match &extent.source {
            Some(Source::Block(block)) => Some(block.local),
            _ => None,
        };
        let stale_pipeline = self
            .stale_pipeline
            .lock()
            .filter(|_| !request.fresh_locations);
        let locations = extents.iter().filter_map(local).map(|local| {
            let (container, pipeline) = self.placements.lock()[&local];
            self.location_at(local, container, stale_pipeline.unwrap_or(pipeline))
        });
        GetExtentsResponse {
            inode: Some(self.inode()),
            locations: locations.collect(),
            more,
            neighbours: Vec::new(),
            extents,
        }
    }
}

struct Service(Arc<Mutex<Option<Arc<FakeOm>>>>);

#[ozone_macros::boxed_async]
impl OzoneManagerService for Service {
    async fn submit_request(
        &self,
        request: tonic::Request<OmRequest>,
    ) -> Result<tonic::Response<OmResponse>, tonic::Status> {
        let om = self.0.lock().clone().unwrap();
        let response = om.handle(request.into_inner());
        let lost = || tonic::Status::unavailable("the reply was lost");
        Ok(tonic::Response::new(response.ok_or_else(lost)?))
    }
}
