//! Epochs: SCM begins one whenever it has lost committed changes (docs/design/raft.md).
//!
//! An operator's command asks for it ([`request`]), or the datanodes show the loss ([`evidence`]). Until the epoch is
//! committed, the leader allocates nothing and sends no command. Then it adopts the reported containers ([`adoption`]).

mod adoption;
mod evidence;
mod request;
mod skip;

use std::sync::Arc;
use std::time::Duration;

use ozone_backup::EpochRequest;
use ozone_common::clock::Clock;
use ozone_common::ids::{ContainerId, DatanodeId};
use ozone_common::rng::Rng;
use ozone_proto::scm::{ContainerReplica, DeletionSuspension, ScmPosition};
use ozone_raft::Tenure;

pub(crate) use self::adoption::Adoption;
use self::evidence::{Evidence, Leader, Standing};
pub use self::request::request_epoch;
use crate::cluster::ClusterMap;
use crate::config::settings::Settings;
use crate::config::storage_dirs::Identity;
use crate::container::id_from_wire;
use crate::error::ScmError;
use crate::lock::Mutex;
use crate::log::Log;
use crate::node::Nodes;
use crate::state::machine::Store;
use crate::state::ops::{Command, RotateSecretKey, StartEpoch, SuspendDeletion, sequence};
use crate::work::WorkQueue;

const DETECTED: &str = "SCM has lost changes that its datanodes know, as after a start from an old copy of its directories";
const UNDECIDED: &str =
    "one datanode knows changes that SCM lacks, and SCM waits for the reports of the others";
const SUPERSEDED: &str = "the datanodes follow a later epoch of SCM: stop this SCM. If no other one serves the cluster, run `ozone scm --recover` on one member";

/// The soft state from which the need for an epoch follows.
pub(crate) struct Epochs {
    identity: Arc<Identity>,
    settings: Arc<Settings>,
    clock: Arc<dyn Clock>,
    rng: Arc<dyn Rng>,
    store: Arc<Store>,
    log: Arc<Log>,
    nodes: Arc<Nodes>,
    work_queue: Arc<WorkQueue>,
    cluster: Arc<ClusterMap>,
    request: EpochRequest,
    evidence: Mutex<Evidence>,
    /// The term, the id and the inherited index of this SCM's last tenure.
    tenure: Mutex<ScmPosition>,
    /// The term that began before the cluster had a datanode. Its containers count from 1.
    founded_in: Mutex<Option<u64>>,
    /// The last term that has skipped container ids. Locked while a skip or an epoch raises the counter.
    skipped_in: tokio::sync::Mutex<Option<u64>>,
}

impl Epochs {
    #[expect(clippy::too_many_arguments, reason = "names each dependency")]
    pub(crate) fn new(
        identity: &Arc<Identity>,
        settings: &Arc<Settings>,
        clock: &Arc<dyn Clock>,
        rng: &Arc<dyn Rng>,
        store: &Arc<Store>,
        log: &Arc<Log>,
        nodes: &Arc<Nodes>,
        work_queue: &Arc<WorkQueue>,
        cluster: &Arc<ClusterMap>,
        request: EpochRequest,
    ) -> Arc<Self> {
        Arc::new(Self {
            identity: identity.clone(),
            settings: settings.clone(),
            clock: clock.clone(),
            rng: rng.clone(),
            store: store.clone(),
            log: log.clone(),
            nodes: nodes.clone(),
            work_queue: work_queue.clone(),
            cluster: cluster.clone(),
            request,
            evidence: Mutex::default(),
            tenure: Mutex::default(),
            founded_in: Mutex::default(),
            skipped_in: tokio::sync::Mutex::default(),
        })
    }

    /// Must precede the service as the leader. `id` is random.
    pub(crate) fn begin_tenure(&self, tenure: &Tenure, id: u64, is_new_cluster: bool) {
        *self.founded_in.lock() = is_new_cluster.then(|| tenure.term());
        *self.tenure.lock() = ScmPosition {
            term: tenure.term(),
            index: tenure.inherited_index(),
            tenure: id | 1,
            ..ScmPosition::default()
        };
    }

    /// Whether this SCM was ever restored, recovered or rebuilt.
    pub(crate) fn was_recovered(&self) -> bool {
        self.request.was_made()
    }

    /// Takes the evidence in a datanode's report. Must precede any other use of the report. A registration replaces the
    /// datanode's earlier evidence. Fails if the datanode alone follows a later leader: it would ignore all commands.
    pub(crate) fn hear_witness(
        &self,
        node: DatanodeId,
        seen: Option<&ScmPosition>,
        replicas: &[ContainerReplica],
        is_registration: bool,
    ) -> Result<(), ScmError> {
        let seen = seen.filter(|it| it.cluster_id == self.identity.cluster_id);
        let tenure = self.tenure.lock().tenure;
        {
            let model = self.store.model();
            let ids = replicas
                .iter()
                .filter_map(|it| id_from_wire(it.container_id));
            let unknown = ids.filter(|id| !model.has_issued(*id)).max();
            let mut evidence = self.evidence.lock();
            if is_registration {
                evidence.forget(node);
            }
            evidence.add_report(
                node,
                unknown.unwrap_or_default().get(),
                self.clock.monotonic(),
            );
            if let Some(seen) = seen {
                evidence.add_position(node, seen, tenure != 0 && seen.tenure == tenure);
            }
        }
        let follows_another = seen
            .zip(self.inherited_position())
            .is_some_and(|(seen, own)| (seen.epoch, seen.term) > (own.epoch, own.term));
        if follows_another && matches!(self.standing(), Standing::Disputed(_)) {
            return Err(ScmError::Refused(dispute_reason(node)));
        }
        Ok(())
    }

    /// Discards the evidence of the datanodes that have been silent for the dead interval. The claim of such a one
    /// may be true, so it first becomes a stored suspension.
    pub(crate) async fn forget_dead_witnesses(&self, now: Duration) -> Result<(), ScmError> {
        let time = now.saturating_sub(self.settings.health_timeouts.dead);
        let claimant = self.weigh(|evidence, leader| evidence.claimant_before(leader, time));
        if let Some(node) = claimant.flatten() {
            let suspend = SuspendDeletion {
                reason: format!("a witness is dead: {}", dispute_reason(node)),
                at_ms: self.clock.wall_ms(),
            };
            self.log.propose(Command::SuspendDeletion(suspend)).await?;
        }
        self.evidence.lock().forget_before(time);
        Ok(())
    }

    /// Returns the leader's position, with the index at the start of its tenure.
    fn inherited_position(&self) -> Option<ScmPosition> {
        self.log.serving_term()?;
        let tenure = self.tenure.lock().clone();
        let model = self.store.model();
        Some(ScmPosition {
            epoch: model.epoch().number,
            last_container: model.last_of(sequence::CONTAINER_ID),
            ..tenure
        })
    }

    /// Returns the position to announce, if this SCM may command datanodes.
    pub(crate) fn position(&self) -> Option<ScmPosition> {
        let inherited = self.inherited_position().filter(|_| !self.is_outdated())?;
        let applied = self.log.group().status().applied;
        // A deposed leader may apply its successor's entries before it stops serving. They would pass for lost ones.
        if applied.is_some_and(|it| it.term > inherited.term) {
            return None;
        }
        Some(ScmPosition {
            cluster_id: self.identity.cluster_id.clone(),
            index: applied.map_or(0, |it| it.index),
            ..inherited
        })
    }

    /// Compares the evidence with this SCM's state. Returns `None` unless it leads throughout.
    fn weigh<T>(&self, compare: impl FnOnce(&Evidence, &Leader<'_>) -> T) -> Option<T> {
        let position = self.inherited_position()?;
        let model = self.store.model();
        let leader = Leader {
            position: &position,
            now_ms: self.clock.wall_ms(),
            has_issued: &|id| model.has_issued(ContainerId(id)),
        };
        let result = compare(&self.evidence.lock(), &leader);
        (self.log.serving_term() == Some(position.term)).then_some(result)
    }

    fn standing(&self) -> Standing {
        if self.log.serving_term().is_some() && self.request.pending().is_some() {
            return Standing::Behind;
        }
        if self.weigh(Evidence::has_claim) != Some(true) {
            return Standing::Current;
        }
        let (has_peers, now) = (self.log.group().members().len() > 1, self.clock.monotonic());
        let mut expected: Vec<_> = self.store.model().datanodes().map(|it| it.id).collect();
        // The registry learns of the recorded datanodes only in the first pass.
        expected.retain(|id| {
            self.nodes
                .silence(*id, now)
                .is_none_or(|it| it <= self.cluster.silence_limit())
        });
        self.weigh(|evidence, leader| evidence.judge(leader, has_peers, &expected))
            .unwrap_or(Standing::Current)
    }

    /// Whether this SCM leads with a state on which it must not act.
    pub(crate) fn is_outdated(&self) -> bool {
        !matches!(self.standing(), Standing::Current | Standing::Disputed(_))
    }

    /// Returns the suspension that lasts while a single datanode claims a loss. It is not stored, and has the id 0.
    pub(crate) fn dispute(&self) -> Option<DeletionSuspension> {
        let Standing::Disputed(node) = self.standing() else {
            return None;
        };
        Some(DeletionSuspension {
            reason: dispute_reason(node),
            ..DeletionSuspension::default()
        })
    }

    pub(crate) fn is_deletion_suspended(&self) -> bool {
        self.dispute().is_some() || self.store.model().suspension().is_some()
    }

    /// Explains [`Self::is_outdated`].
    pub(crate) fn outdated_reason(&self) -> Option<String> {
        match self.standing() {
            Standing::Current | Standing::Disputed(_) => None,
            Standing::Undecided => Some(UNDECIDED.to_owned()),
            Standing::Superseded => Some(SUPERSEDED.to_owned()),
            Standing::Behind => Some(match self.epoch_obstacle() {
                Some(command) => format!(
                    "{}. It begins a new epoch after `{command}`",
                    self.epoch_reason()
                ),
                None => format!("{}. It is beginning a new epoch", self.epoch_reason()),
            }),
        }
    }

    /// Makes a caller retry, here or at another SCM, unless the state is current or only an operator can make it so.
    pub(crate) fn require_current(&self) -> Result<(), ScmError> {
        match self.standing() {
            Standing::Current | Standing::Disputed(_) => Ok(()),
            Standing::Behind if self.epoch_obstacle().is_some() => Ok(()),
            Standing::Undecided | Standing::Behind | Standing::Superseded => {
                Err(ScmError::NotLeader)
            }
        }
    }

    fn epoch_reason(&self) -> String {
        self.request
            .pending()
            .unwrap_or_else(|| DETECTED.to_owned())
    }

    /// Returns the command that an operator must run before an epoch can begin.
    fn epoch_obstacle(&self) -> Option<&'static str> {
        self.store
            .model()
            .safe_mode()
            .entered
            .then_some("ozone admin safemode exit")
    }

    /// Proposes `command`, unless another epoch has followed `epoch`.
    pub(crate) async fn propose_in_epoch(
        &self,
        epoch: u64,
        command: Command,
    ) -> Result<(), ScmError> {
        let _no_new_epoch = self.skipped_in.lock().await;
        let current = self.store.model().epoch().number;
        if epoch != current {
            return Err(ScmError::Refused(format!(
                "SCM has begun epoch {current} meanwhile: read its state again"
            )));
        }
        self.log.propose(command).await?;
        Ok(())
    }

    /// Begins an epoch if one is needed and possible, and returns whether it did. `key` creates its signing key.
    pub(crate) async fn begin_epoch_if_behind(
        &self,
        key: impl FnOnce() -> RotateSecretKey,
    ) -> Result<bool, ScmError> {
        if self.standing() != Standing::Behind || self.epoch_obstacle().is_some() {
            return Ok(false);
        }
        let term = self.log.serving_term();
        let _counter = self.skipped_in.lock().await;
        let number = self
            .weigh(Evidence::next_epoch)
            .filter(|_| self.log.serving_term() == term);
        let number = number.ok_or(ScmError::NotLeader)?;
        let reason = self.epoch_reason();
        let start = StartEpoch {
            number,
            reason: reason.clone(),
            key: key(),
        };
        self.log.propose(Command::StartEpoch(start)).await?;
        tracing::warn!(
            epoch = number,
            reason,
            "began a new epoch: deletion is suspended until `ozone admin fsck --accept-losses`"
        );
        if self.request.pending().is_none() {
            self.evidence.lock().mark_heeded();
        }
        self.nodes.begin_term(self.clock.monotonic());
        self.request.fulfil().await;
        self.work_queue.resume_workers();
        Ok(true)
    }
}

fn dispute_reason(node: DatanodeId) -> String {
    format!(
        "datanode {node} alone claims that SCM has lost changes. If SCM's directories were put back, run `ozone scm --recover`. Otherwise see \"A single witness\" in docs/operations/recovery.md"
    )
}
