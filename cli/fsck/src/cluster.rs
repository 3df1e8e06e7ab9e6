//! The calls of a check to the OM and to SCM. All follow a change of leader.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use anyhow::{Error, Result, bail};
use ozone_client::Client;
use ozone_client::data::ContainerReplica;
use ozone_model::Redundancy;
use ozone_proto::fsck::fsck_request::Query;
use ozone_proto::fsck::{
    Block, BlockList, BlockPage, BlockUse, ContainerList, DeleteLeakedBlocksRequest, ExtentPage,
    FollowMoves, FollowProgress, FsckRequest, FsckResponse, ListExtents, ListLostFiles, ListQueued,
    LostFile, MAX_ITEMS, RecordLostFilesRequest,
};
use ozone_proto::hdds::{LifeCycleState, NodeOperationalState};
use ozone_proto::om::{Status, om_request, om_response};
use ozone_proto::scm::{
    DeletionSuspension, GetContainerResponse, ListContainersRequest, ResumeDeletionRequest,
    StatusRequest, StatusResponse,
};
use ozone_scm::AdminClient;

/// An OM cannot open the checkpoint of a snapshot that is just being created or removed.
const OM_RETRIES: u32 = 3;
const OM_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Pacing.
const FOLLOW_POLL: Duration = Duration::from_millis(100);

/// Calls a method of `ScmAdminService` at the leader: `call!(scm.method(request))`.
macro_rules! call {
    ($scm:ident.$method:ident($request:expr)) => {{
        let request = &$request;
        let sent = $scm.call(|mut scm| async move { scm.$method(Clone::clone(request)).await });
        sent.await.map_err(Error::from)
    }};
}

pub(crate) struct Cluster {
    client: Client,
    scm: AdminClient,
}

/// A container, as SCM knows it.
pub(crate) struct Container {
    /// The number of replicas that it should have.
    pub(crate) redundancy: Redundancy,
    /// The reported replicas, and those on its pipeline while it is written: their reports may be under way.
    pub(crate) replicas: Vec<ContainerReplica>,
    /// Whether SCM is going to delete whole replicas.
    pub(crate) has_surplus: bool,
}

impl Cluster {
    /// Fails unless the caller is an administrator, and both services belong to one cluster.
    pub(crate) async fn connect(client: &Client, scm: AdminClient) -> Result<Self> {
        let client = client.pinned();
        let cluster = Self { client, scm };
        let of_om = cluster
            .ask_om(Query::Uses(BlockList::default()))
            .await?
            .cluster_id;
        let of_scm = cluster.scm_status().await?.cluster_id;
        if of_om != of_scm {
            bail!(
                "the OM belongs to cluster {of_om}, and SCM to {of_scm}: check ozone.om.address and ozone.scm.client.address"
            );
        }
        Ok(cluster)
    }

    async fn scm_status(&self) -> Result<StatusResponse> {
        let scm = &self.scm;
        call!(scm.status(StatusRequest { leader_only: true }))
    }

    pub(crate) async fn ask_om(&self, query: Query) -> Result<FsckResponse> {
        self.call_om(query).await.map_err(Error::from)
    }

    async fn call_om(&self, query: Query) -> ozone_client::Result<FsckResponse> {
        let request = om_request::Body::Fsck(FsckRequest { query: Some(query) });
        let reply = self.client.call_om(request, |reply| match reply {
            om_response::Body::Fsck(reply) => Some(reply),
            _ => None,
        });
        reply.await
    }

    /// Returns a page of extents, and the wrong quota charges and index rows. Rows that stay unreadable become a fault in it.
    pub(crate) async fn extents(&self, mut list: ListExtents) -> Result<(ExtentPage, Vec<String>)> {
        let mut retries = 0..OM_RETRIES;
        loop {
            list.skip_faults = retries.next().is_none();
            match self.call_om(Query::Extents(list.clone())).await {
                Err(error)
                    if error.om_status() == Some(Status::InternalError) && !list.skip_faults =>
                {
                    tokio::time::sleep(OM_RETRY_DELAY).await;
                }
                reply => {
                    let reply = reply?;
                    return Ok((reply.extents.unwrap_or_default(), reply.miscounts));
                }
            }
        }
    }

    /// Makes SCM learn of the OM's epoch now. The OM reports it before each deletion, even an empty one.
    pub(crate) async fn confirm_epoch(&self) -> Result<()> {
        let request = om_request::Body::DeleteLeakedBlocks(DeleteLeakedBlocksRequest::default());
        self.client.call_om(request, Some).await?;
        Ok(())
    }

    /// Makes a restored OM search for moved data once more, or for the last time, and waits for it. Returns the reason
    /// why it may have missed some.
    pub(crate) async fn follow_moves(&self, is_last: bool) -> Result<Option<String>> {
        if !self.is_following().await? {
            return Ok(None);
        }
        self.ask_om(Query::Following(FollowMoves { is_last }))
            .await?;
        while let Some(progress) = self.following().await? {
            if !progress.is_running && (is_last || !progress.problem.is_empty()) {
                return Ok(Some(progress.problem));
            }
            if !progress.is_running {
                break;
            }
            tokio::time::sleep(FOLLOW_POLL).await;
        }
        Ok(None)
    }

    pub(crate) async fn is_following(&self) -> Result<bool> {
        Ok(self.following().await?.is_some())
    }

    /// Whether the OM last went back to a state whose layout records no moves, and those losses may not be accepted yet.
    pub(crate) async fn has_skipped_moves(&self) -> Result<bool> {
        let reply = self.ask_om(Query::Uses(BlockList::default())).await?;
        Ok(reply.has_skipped_moves)
    }

    async fn following(&self) -> Result<Option<FollowProgress>> {
        let reply = self.ask_om(Query::Uses(BlockList::default())).await?;
        Ok(reply.following)
    }

    /// Describes a place whose blocks no listing has shown, with the remedy.
    pub(crate) async fn absent_data(&self) -> Result<Option<String>> {
        let status = self.scm_status().await?;
        // An SCM that has gone back lacks the newer containers, and takes the deleted ones for missing.
        if status.suspension.is_some_and(|it| it.new_epoch) {
            let absent = status
                .datanodes
                .into_iter()
                .filter(|it| {
                    !it.heard || it.health == "DEAD" || it.storage.iter().any(|disk| disk.failed)
                })
                .filter_map(|it| it.datanode)
                .find(|it| it.persisted_op_state() != NodeOperationalState::Decommissioned);
            return Ok(absent.map(|it| {
                format!(
                    "datanode {} or one of its disks is absent: bring it back or decommission it",
                    it.uuid_text()
                )
            }));
        }
        let (scm, count, mut next) = (&self.scm, MAX_ITEMS as u32, Some(0));
        while let Some(start) = next {
            let page =
                call!(scm.list_containers(ListContainersRequest { start, count }))?.containers;
            if let Some(missing) = page
                .iter()
                .find(|it| it.health_state().ends_with("MISSING"))
            {
                return Ok(Some(format!(
                    "container {} is missing: bring its datanodes back or abandon it",
                    missing.container_id
                )));
            }
            next = page.last().map(|it| it.container_id + 1);
        }
        Ok(None)
    }

    pub(crate) async fn suspension(&self) -> Result<Option<DeletionSuspension>> {
        Ok(self.scm_status().await?.suspension)
    }

    /// Fails if another suspension has followed `id`.
    pub(crate) async fn resume_deletion(&self, id: u64) -> Result<()> {
        let scm = &self.scm;
        call!(scm.resume_deletion(ResumeDeletionRequest { id })).map(drop)
    }

    /// Queues blocks for deletion on all replicas.
    pub(crate) async fn delete(&self, blocks: &[Block]) -> Result<()> {
        for some in blocks.chunks(MAX_ITEMS) {
            let blocks = some.to_vec();
            let request =
                om_request::Body::DeleteLeakedBlocks(DeleteLeakedBlocksRequest { blocks });
            self.client.call_om(request, Some).await?;
        }
        Ok(())
    }

    /// Returns the unreadable files of earlier checks.
    pub(crate) async fn lost_files(&self) -> Result<Vec<LostFile>> {
        Ok(self.call_om(Query::Lost(ListLostFiles {})).await?.lost)
    }

    pub(crate) async fn record_lost_files(&self, update: RecordLostFilesRequest) -> Result<()> {
        let request = om_request::Body::RecordLostFiles(update);
        self.client.call_om(request, Some).await?;
        Ok(())
    }

    /// Returns the current use of each block, in order.
    pub(crate) async fn uses(&self, blocks: &[Block]) -> Result<Vec<BlockUse>> {
        let mut uses = Vec::with_capacity(blocks.len());
        for some in blocks.chunks(MAX_ITEMS) {
            let blocks = some.to_vec();
            uses.extend(self.ask_om(Query::Uses(BlockList { blocks })).await?.uses());
        }
        Ok(uses)
    }

    /// Returns a page of the blocks in their grace period.
    pub(crate) async fn freed_blocks(&self, list: ListQueued) -> Result<BlockPage> {
        Ok(self
            .ask_om(Query::Freed(list))
            .await?
            .freed
            .unwrap_or_default())
    }

    /// Returns a page of the blocks that SCM has yet to delete from some replica.
    pub(crate) async fn deleted_blocks(&self, list: ListQueued) -> Result<BlockPage> {
        let scm = &self.scm;
        call!(scm.list_deleted_blocks(list))
    }

    /// Whether SCM may not know all replicas yet.
    pub(crate) async fn awaits_reports(&self) -> Result<bool> {
        let datanodes = self.scm_status().await?.datanodes;
        Ok(datanodes
            .iter()
            .any(|node| !node.heard && node.health != "DEAD"))
    }

    /// Returns the first `count` container ids from `start` on.
    pub(crate) async fn container_ids(&self, start: u64, count: u32) -> Result<BTreeSet<u64>> {
        let (scm, start) = (&self.scm, start.cast_signed());
        let page = call!(scm.list_containers(ListContainersRequest { start, count }))?.containers;
        Ok(page
            .iter()
            .map(|it| it.container_id.cast_unsigned())
            .collect())
    }

    /// Returns the current replicas of the containers. Leaves out those that SCM does not know.
    pub(crate) async fn locate(&self, ids: &BTreeSet<u64>) -> Result<HashMap<u64, Container>> {
        let (scm, mut located) = (&self.scm, HashMap::new());
        for ids in Vec::from_iter(ids.iter().copied()).chunks(MAX_ITEMS) {
            let list = ContainerList {
                containers: ids.to_vec(),
            };
            let tokens = self.ask_om(Query::Tokens(list.clone())).await?.tokens;
            let tokens: HashMap<_, _> = ids.iter().copied().zip(tokens).collect();
            let described = call!(scm.get_containers(list))?.containers.into_iter();
            located.extend(described.filter_map(|it| self.container(it, &tokens)));
        }
        Ok(located)
    }

    fn container(
        &self,
        described: GetContainerResponse,
        tokens: &HashMap<u64, String>,
    ) -> Option<(u64, Container)> {
        let info = described.container?;
        let id = info.container_id.cast_unsigned();
        let (token, redundancy) = (tokens.get(&id)?, Redundancy::of_container(&info));
        let is_deleted = matches!(
            info.state(),
            LifeCycleState::Deleting | LifeCycleState::Deleted
        );
        let is_written = matches!(info.state(), LifeCycleState::Open | LifeCycleState::Closing);
        let pipeline = described.pipeline.filter(|_| is_written);
        let reported = described.replicas.into_iter().filter_map(|it| it.datanode);
        let mut seen = BTreeSet::new();
        let replicas: Vec<_> = reported
            .chain(pipeline.into_iter().flat_map(|it| it.members))
            .filter(|datanode| seen.insert(datanode.uuid_text()))
            .map(|datanode| self.client.data().container_replica(datanode, id, token))
            .collect();
        let container = Container {
            redundancy,
            has_surplus: is_deleted || replicas.len() > redundancy.nodes(),
            replicas,
        };
        Some((id, container))
    }
}
