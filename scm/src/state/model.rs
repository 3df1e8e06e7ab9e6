//! The in-memory copy of the replicated state, read by all decisions and block allocations.
//!
//! The model is loaded from the tables at startup. After that only the [`Change`]s of applied commands modify it, and
//! the same batch writes them to the tables. Deletion transactions and certificates can be numerous, so they are kept
//! only in the tables.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::RangeInclusive;
use std::sync::Arc;

use ozone_common::ids::{ContainerId, DatanodeId, PipelineId};
use ozone_model::StoragePolicy;
use ozone_proto::scm::DeletionSuspension;
use ozone_security::secret_keys::SecretKey;

use crate::container::lifecycle::{Step, step};
use crate::container::table::ContainerTable;
use crate::container::{Container, LifeCycleState};
use crate::pipeline::{Pipeline, PipelineState};
use crate::state::ops::sequence;
use crate::state::ops::set_settings::SettingsRow;
use crate::state::rows::{
    CertificateRow, DataKeysRow, Datanode, DeletedBlocksRow, DeletedBlocksSummary, EpochRow,
    JoinTokensRow, OmWitnessRow, SafeModeRow, SequenceRow, ServicesRow, SuspensionRow, TrustRow,
};

/// A row mutation produced by an applied command.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Change {
    /// Inserts or updates a pipeline.
    Pipeline(Pipeline),
    PipelineRemoved(PipelineId),
    /// Inserts or updates a container.
    Container(Container),
    ContainerRemoved(ContainerId),
    /// Inserts or updates a datanode.
    Datanode(Datanode),
    OmWitness(OmWitnessRow),
    /// Advances the named counter.
    Sequence(String, SequenceRow),
    /// Inserts a signing key.
    SigningKey(SecretKey),
    SigningKeyRemoved(uuid::Uuid),
    /// Inserts a deletion transaction with this id.
    DeletedBlocks(u64, DeletedBlocksRow),
    DeletedBlocksRemoved(u64),
    /// Updates the totals of the deletion queue.
    DeletedBlocksSummary(DeletedBlocksSummary),
    JoinTokens(JoinTokensRow),
    DataKeys(DataKeysRow),
    Epoch(EpochRow),
    Suspension(SuspensionRow),
    SafeMode(SafeModeRow),
    Services(ServicesRow),
    Settings(SettingsRow),
    Trust(TrustRow),
    /// Removes the certificate with this serial number.
    CertificateRemoved(u64),
    /// Stores an issued certificate under its big-endian serial number.
    Certificate {
        serial: Vec<u8>,
        row: CertificateRow,
        /// Whether the certificate belongs to an SCM.
        scm: bool,
    },
}

/// Replicated state.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Model {
    pipelines: BTreeMap<PipelineId, Arc<Pipeline>>,
    containers: ContainerTable,
    datanodes: BTreeMap<DatanodeId, Arc<Datanode>>,
    sequences: BTreeMap<String, u64>,
    om_witness: OmWitnessRow,
    /// Oldest first.
    keys: Vec<Arc<SecretKey>>,
    /// Grows when the keys change.
    keys_version: u64,
    deleted: DeletedBlocksSummary,
    join_tokens: JoinTokensRow,
    data_keys: DataKeysRow,
    trust: TrustRow,
    epoch: EpochRow,
    suspension: SuspensionRow,
    safe_mode: SafeModeRow,
    services: ServicesRow,
    settings: SettingsRow,
    /// Derived: ids of open containers by pipeline.
    open_containers: HashMap<PipelineId, BTreeSet<ContainerId>>,
    /// Derived: ids of open pipelines by policy, and their number for each member.
    open_pipelines: BTreeMap<StoragePolicy, Vec<PipelineId>>,
    memberships: HashMap<(DatanodeId, StoragePolicy), u64>,
    /// Derived: the members of the pipelines that are not open yet.
    opening: BTreeSet<DatanodeId>,
    /// Derived: ids of closing, quasi-closed and deleting containers.
    in_transition: BTreeSet<ContainerId>,
}

impl Model {
    pub(crate) fn pipeline(&self, id: PipelineId) -> Option<&Arc<Pipeline>> {
        self.pipelines.get(&id)
    }

    pub(crate) fn pipelines(&self) -> impl Iterator<Item = &Arc<Pipeline>> {
        self.pipelines.values()
    }

    /// Returns the pipelines that are not striped. Datanodes know only these.
    pub(crate) fn raft_pipelines(&self) -> impl Iterator<Item = &Arc<Pipeline>> {
        self.pipelines().filter(|it| !it.is_striped())
    }

    pub(crate) fn open_pipelines(&self, policy: impl Into<StoragePolicy>) -> &[PipelineId] {
        self.open_pipelines
            .get(&policy.into())
            .map_or(&[], Vec::as_slice)
    }

    /// Returns the number of open pipelines of one policy that a datanode belongs to.
    pub(crate) fn memberships(&self, id: DatanodeId, policy: StoragePolicy) -> u64 {
        self.memberships.get(&(id, policy)).copied().unwrap_or(0)
    }

    /// Whether the datanode belongs to a pipeline that is not open yet.
    pub(crate) fn is_opening(&self, id: DatanodeId) -> bool {
        self.opening.contains(&id)
    }

    pub(crate) fn container(&self, id: ContainerId) -> Option<Arc<Container>> {
        self.containers.get(id).map(Arc::new)
    }

    pub(crate) fn container_ids(&self) -> impl Iterator<Item = ContainerId> {
        self.containers.ids()
    }

    /// Whether this SCM has ever created the container. Its row may have been removed since.
    pub(crate) fn has_issued(&self, id: ContainerId) -> bool {
        self.containers.contains(id)
            || (id.get() <= self.last_of(sequence::CONTAINER_ID)
                && !self.skipped_ids().any(|range| range.contains(&id.get())))
    }

    /// Returns the newest ranges of container ids that leaders have skipped.
    pub(crate) fn skipped_ids(&self) -> impl Iterator<Item = RangeInclusive<u64>> {
        (1..=self.last_of(sequence::SKIPS).min(sequence::KEPT_SKIPS)).map(|skip| {
            let [after, through] = sequence::skipped(skip).map(|name| self.last_of(&name));
            after + 1..=through
        })
    }

    /// Returns the containers from `id` on, in id order.
    pub(crate) fn containers_from(&self, id: ContainerId) -> impl Iterator<Item = Arc<Container>> {
        self.containers.iter_from(id).map(Arc::new)
    }

    pub(crate) fn open_containers(
        &self,
        pipeline: PipelineId,
    ) -> impl Iterator<Item = ContainerId> + '_ {
        self.open_containers
            .get(&pipeline)
            .into_iter()
            .flatten()
            .copied()
    }

    /// Returns the ids of closing, quasi-closed and deleting containers.
    pub(crate) fn in_transition(&self) -> impl Iterator<Item = ContainerId> + '_ {
        self.in_transition.iter().copied()
    }

    pub(crate) fn datanode(&self, id: DatanodeId) -> Option<&Arc<Datanode>> {
        self.datanodes.get(&id)
    }

    /// Returns all datanodes that have ever registered.
    pub(crate) fn datanodes(&self) -> impl ExactSizeIterator<Item = &Arc<Datanode>> {
        self.datanodes.values()
    }

    pub(crate) fn om_witness(&self) -> &OmWitnessRow {
        &self.om_witness
    }

    /// Whether the datanodes may hold blocks. The rows of open containers do not count theirs.
    pub(crate) fn holds_data(&self) -> bool {
        !self.containers.is_empty() && self.last_of(sequence::LOCAL_ID) > 0
    }

    /// Returns the last value allocated from a counter, or 0.
    pub(crate) fn last_of(&self, sequence: &str) -> u64 {
        self.sequences.get(sequence).copied().unwrap_or(0)
    }

    /// Returns the signing keys, oldest first.
    pub(crate) fn keys(&self) -> &[Arc<SecretKey>] {
        &self.keys
    }

    /// Returns the version of the key set, derived from the newest key's creation time and the number of keys.
    pub(crate) fn keys_version(&self) -> u64 {
        self.keys_version
    }

    /// Returns the totals of the deletion queue.
    pub(crate) fn deleted(&self) -> &DeletedBlocksSummary {
        &self.deleted
    }

    pub(crate) fn join_tokens(&self) -> &JoinTokensRow {
        &self.join_tokens
    }

    pub(crate) fn data_keys(&self) -> &[Vec<u8>] {
        &self.data_keys.keys
    }

    pub(crate) fn trust(&self) -> &TrustRow {
        &self.trust
    }

    pub(crate) fn epoch(&self) -> &EpochRow {
        &self.epoch
    }

    /// Whether the container is older than the epoch, so that its row may be missing or out of date.
    pub(crate) fn predates_epoch(&self, id: ContainerId) -> bool {
        id.get() < self.epoch.number
    }

    /// Returns the suspension of deletion, while it lasts.
    pub(crate) fn suspension(&self) -> Option<&DeletionSuspension> {
        self.suspension.current.as_ref()
    }

    /// Returns the last deletion transaction that a suspension has cancelled, or 0.
    pub(crate) fn void_through(&self) -> u64 {
        self.suspension.void_through
    }

    pub(crate) fn safe_mode(&self) -> &SafeModeRow {
        &self.safe_mode
    }

    pub(crate) fn settings(&self) -> &SettingsRow {
        &self.settings
    }

    pub(crate) fn services(&self) -> &ServicesRow {
        &self.services
    }

    /// Whether a change keeps the invariants of the replicated state: lifecycles only move forward, members are
    /// fixed, counters and sequence ids never decrease, and a new key is the newest.
    pub(crate) fn allows(&self, change: &Change) -> bool {
        match change {
            Change::Pipeline(new) => match self.pipeline(new.id) {
                None => new.state == PipelineState::PipelineAllocated,
                Some(old) => {
                    old.is_alive()
                        && new.state != PipelineState::PipelineAllocated
                        && new.members == old.members
                }
            },
            Change::PipelineRemoved(id) => {
                self.pipeline(*id).is_some_and(|old| !old.is_alive())
                    && self.open_containers(*id).next().is_none()
            }
            Change::Container(new) => match self.container(new.id) {
                None => new.state == LifeCycleState::Open || self.predates_epoch(new.id),
                Some(old) => {
                    (new.state == old.state || step(old.state, new.state) == Step::Move)
                        && new.sequence_id >= old.sequence_id
                        && (new.members == old.members || self.predates_epoch(new.id))
                }
            },
            Change::ContainerRemoved(id) => self
                .container(*id)
                .is_some_and(|old| old.is_removable() || self.predates_epoch(*id)),
            Change::Sequence(name, row) => row.last > self.last_of(name),
            Change::SigningKey(new) => self
                .keys
                .last()
                .is_none_or(|old| new.created_ms > old.created_ms),
            _ => true,
        }
    }

    /// Applies a change and updates the derived indexes.
    pub(crate) fn apply(&mut self, change: &Change) {
        match change {
            Change::Pipeline(pipeline) => self.apply_pipeline(pipeline),
            Change::PipelineRemoved(id) => {
                self.pipelines.remove(id);
                self.open_containers.remove(id);
                self.index_open_pipelines();
            }
            Change::Container(container) => self.apply_container(container),
            Change::ContainerRemoved(id) => {
                self.containers.remove(*id);
                self.in_transition.remove(id);
            }
            Change::Datanode(datanode) => {
                self.datanodes
                    .insert(datanode.id, Arc::new(datanode.clone()));
            }
            Change::Sequence(name, row) => {
                self.sequences.insert(name.clone(), row.last);
            }
            Change::OmWitness(row) => self.om_witness = row.clone(),
            Change::SigningKey(key) => {
                self.keys.retain(|old| old.id != key.id);
                self.keys.push(Arc::new(key.clone()));
                self.keys.sort_by_key(|key| (key.created_ms, key.id));
                self.update_keys_version();
            }
            Change::SigningKeyRemoved(id) => {
                self.keys.retain(|key| key.id != *id);
                self.update_keys_version();
            }
            Change::DeletedBlocksSummary(summary) => self.deleted = summary.clone(),
            Change::JoinTokens(row) => self.join_tokens = row.clone(),
            Change::DataKeys(row) => self.data_keys = row.clone(),
            Change::Trust(row) => self.trust = row.clone(),
            Change::Epoch(row) => self.epoch = row.clone(),
            Change::Suspension(row) => self.suspension = row.clone(),
            Change::SafeMode(row) => self.safe_mode = row.clone(),
            Change::Settings(row) => self.settings = row.clone(),
            Change::Services(row) => self.services = row.clone(),
            Change::DeletedBlocks(..)
            | Change::DeletedBlocksRemoved(_)
            | Change::CertificateRemoved(_)
            | Change::Certificate { .. } => {}
        }
    }

    fn apply_pipeline(&mut self, pipeline: &Pipeline) {
        self.pipelines
            .insert(pipeline.id, Arc::new(pipeline.clone()));
        self.index_open_pipelines();
    }

    fn index_open_pipelines(&mut self) {
        self.open_pipelines.clear();
        self.memberships.clear();
        for pipeline in self.pipelines.values().filter(|p| p.is_open()) {
            let open = self.open_pipelines.entry(pipeline.policy()).or_default();
            open.push(pipeline.id);
            for member in &pipeline.members {
                *self
                    .memberships
                    .entry((*member, pipeline.policy()))
                    .or_default() += 1;
            }
        }
        let opening = self.pipelines.values();
        let opening = opening.filter(|it| it.state == PipelineState::PipelineAllocated);
        self.opening = opening.flat_map(|it| it.members.iter().copied()).collect();
    }

    fn apply_container(&mut self, container: &Container) {
        let open = self.open_containers.entry(container.pipeline).or_default();
        match container.state {
            LifeCycleState::Open => open.insert(container.id),
            _ => open.remove(&container.id),
        };
        if open.is_empty() {
            self.open_containers.remove(&container.pipeline);
        }
        match container.state {
            LifeCycleState::Closing | LifeCycleState::QuasiClosed | LifeCycleState::Deleting => {
                self.in_transition.insert(container.id)
            }
            _ => self.in_transition.remove(&container.id),
        };
        self.containers.insert(container);
    }

    fn update_keys_version(&mut self) {
        // Equal on every replica and after every restart, unlike a count of changes.
        let newest = self.keys.last().map_or(0, |key| key.created_ms);
        self.keys_version = (newest << 8) | (self.keys.len() as u64 & 0xff);
    }
}

/// Read access to deletion transactions, including the effects of earlier commands in the batch.
pub(crate) trait DeletedQueue {
    /// Returns a pending transaction.
    fn transaction(&self, id: u64) -> Result<Option<DeletedBlocksRow>, QueueError>;
}

/// The table could not be read.
#[derive(Debug, thiserror::Error)]
#[error("deletedBlocks: {0}")]
pub(crate) struct QueueError(#[source] pub(crate) Box<dyn std::error::Error + Send + Sync>);

/// The state that an operation reads.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub(crate) model: &'a Model,
    /// Deletion transactions, which are not part of the model.
    pub(crate) queue: &'a dyn DeletedQueue,
}
