//! Epochs: SCM begins one whenever it has lost committed changes (ADR 42).
//!
//! An operator's command asks for it ([`request`]), or the datanodes show the loss ([`evidence`]). Until the epoch is
//! committed, the leader allocates nothing and sends no command. Then it adopts the reported containers ([`adoption`]).

mod adoption;
mod evidence;
mod request;

use ozone_proto::scm::{ContainerReplica, ScmPosition};
use ozone_raft::Tenure;

use self::evidence::{Evidence, Standing};
pub(crate) use self::request::EpochRequest;
pub use self::request::request_epoch;
use crate::error::ScmError;
use crate::lock::Mutex;
use crate::ops::{Command, EPOCH_VERSION, RotateSecretKey, StartEpoch, sequence};
use crate::scm::Scm;

const DETECTED: &str = "SCM has lost changes that its datanodes know, as after a start from an old copy of its directories";
const SUPERSEDED: &str = "the datanodes follow a later epoch of SCM: stop this SCM. If no other one serves the cluster, run `ozone scm --recover` on one member";

/// The soft state from which the need for an epoch follows.
pub(crate) struct Epochs {
    request: EpochRequest,
    evidence: Mutex<Evidence>,
    /// The term, the id and the inherited index of this SCM's last tenure.
    tenure: Mutex<ScmPosition>,
}

impl Epochs {
    pub(crate) fn new(request: EpochRequest) -> Self {
        Self {
            request,
            evidence: Mutex::default(),
            tenure: Mutex::default(),
        }
    }

    /// Must precede the service as the leader. `id` is random.
    pub(crate) fn begin_tenure(&self, tenure: &Tenure, id: u64) {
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
}

impl Scm {
    /// Takes the evidence in a datanode's report. Must precede any other use of the report.
    pub(crate) fn hear_witness(&self, seen: Option<&ScmPosition>, replicas: &[ContainerReplica]) {
        let own = self.epochs.tenure.lock().tenure;
        let mut evidence = self.epochs.evidence.lock();
        if let Some(seen) = seen.filter(|it| it.cluster_id == self.identity.cluster_id) {
            evidence.add(seen, own != 0 && seen.tenure == own);
        }
        for replica in replicas {
            evidence.add_container(replica.container_id.cast_unsigned());
        }
    }

    /// Returns the leader's position, with the index at the start of its tenure.
    fn inherited_position(&self) -> Option<ScmPosition> {
        self.log.serving_term()?;
        let tenure = self.epochs.tenure.lock().clone();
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

    fn standing(&self) -> Standing {
        // Read first: a later report may name a container that is newer than the position.
        let evidence = *self.epochs.evidence.lock();
        match self.inherited_position() {
            None => Standing::Current,
            Some(_) if self.epochs.request.pending().is_some() => Standing::Behind,
            Some(own) => evidence.judge(&own, || self.log.group().members().len() > 1),
        }
    }

    /// Whether this SCM leads with a state on which it must not act.
    pub(crate) fn is_outdated(&self) -> bool {
        self.standing() != Standing::Current
    }

    /// Explains [`Self::is_outdated`].
    pub(crate) fn outdated_reason(&self) -> Option<String> {
        match self.standing() {
            Standing::Current => None,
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
            Standing::Current => Ok(()),
            Standing::Behind if self.epoch_obstacle().is_some() => Ok(()),
            Standing::Behind | Standing::Superseded => Err(ScmError::NotLeader),
        }
    }

    fn epoch_reason(&self) -> String {
        self.epochs
            .request
            .pending()
            .unwrap_or_else(|| DETECTED.to_owned())
    }

    /// Returns the command that an operator must run before an epoch can begin.
    fn epoch_obstacle(&self) -> Option<&'static str> {
        if self.log.require_version(EPOCH_VERSION).is_err() {
            return Some("ozone admin upgrade finalize");
        }
        self.store
            .model()
            .safe_mode()
            .entered
            .then_some("ozone admin safemode exit")
    }

    /// Begins an epoch if one is needed and possible, and returns whether it did. `key` creates its signing key.
    pub(crate) async fn begin_epoch_if_behind(
        &self,
        key: impl FnOnce() -> RotateSecretKey,
    ) -> Result<bool, ScmError> {
        if self.standing() != Standing::Behind || self.epoch_obstacle().is_some() {
            return Ok(false);
        }
        let last_container = self.store.model().last_of(sequence::CONTAINER_ID);
        let number = self
            .epochs
            .evidence
            .lock()
            .next_epoch(last_container, self.clock.wall_ms());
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
        self.nodes.begin_term(self.clock.monotonic());
        self.epochs.request.fulfil().await;
        self.resume_workers();
        Ok(true)
    }
}
