//! Opens a group: recovers its log and state machine, and gets a leader elected quickly.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::errors::RaftError as CoreError;
use openraft::{Config, SnapshotPolicy, StorageHelper};
use ozone_common::supervisor;
use ozone_disk::create_dir_durably;
use tokio::sync::watch;

use super::consistency::LogAndState;
use super::damage::Damage;
use super::disk_space::DiskSpace;
use super::{Barriers, Group, Leadership, Raft, election, fatal, idle, retention, status};
use crate::apply::{Adapter, PositionFiles};
use crate::checkpoint::CheckpointDir;
use crate::divergence::{History, Recovery};
use crate::error::io_error;
use crate::log::{Flushers, LogOptions, LogStore};
use crate::net::{CommitDelay, Connections, Network, StreamResets};
use crate::timing::Timing;
use crate::types::{MemberId, Membership, Types};
use crate::{
    GroupConfig, MemberInfo, RaftError, RaftOptions, Result, StateMachine, StateMachineError,
};

/// How long a single-member group may take to persist its vote. Generous, because the disk may be busy and no other
/// member can take over.
const SINGLE_MEMBER_ELECTION_TIMEOUT: Duration = Duration::from_secs(30);

/// Resources that a group shares with its host.
pub(crate) struct Shared {
    pub(crate) me: MemberId,
    pub(crate) connections: Arc<Connections>,
    pub(crate) flushers: Arc<Flushers>,
}

fn core_config(group: &GroupConfig) -> Result<Config> {
    let millis = |d: Duration| u64::try_from(d.as_millis()).unwrap_or(u64::MAX);
    let snapshots = group.options.flush_after_entries;
    let config = Config {
        cluster_name: group.group_id.to_string(),
        heartbeat_interval: millis(group.options.heartbeat),
        election_timeout_min: millis(group.options.lease / 2),
        // openraft's lease: a voter refuses other candidates for so long after a request of its leader, or a restart.
        election_timeout_max: millis(group.options.min_election_timeout()),
        // `election` has the timer.
        enable_elect: false,
        enable_pre_vote: Some(true),
        allow_log_reversion: Some(group.options.tolerate_old_copies),
        // The commit index is not persisted, so a restarted leader must win a new election.
        enable_leader_restore: Some(false),
        snapshot_policy: snapshots.map_or(SnapshotPolicy::Never, SnapshotPolicy::LogsSinceLast),
        // `retention` requests all purges.
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: u64::MAX >> 1,
        max_payload_entries: 4096,
        backoff: Some("20ms 50ms 100ms ...500ms".to_owned()),
        ..Config::default()
    };
    config
        .validate()
        .map_err(|e| RaftError::Options(e.to_string()))
}

struct Storage {
    log: LogStore,
    adapter: Adapter,
    damage: Damage,
}

async fn open_storage(
    config: &GroupConfig,
    flushers: Arc<Flushers>,
    machine: Arc<dyn StateMachine>,
) -> Result<Storage> {
    let dir = config.dir();
    let RaftOptions {
        disk,
        segment_bytes,
        cache_bytes,
        ..
    } = config.options.clone();
    let own_dir = machine.checkpoint_dir();
    let open = move || -> Result<_> {
        let options = LogOptions {
            disk: disk.clone(),
            segment_bytes,
            cache_bytes,
        };
        let log = LogStore::open(&dir.join(crate::log::DIR_NAME), options, &flushers)?;
        // Part of Ozone's layout, even if it stays empty.
        let beside_log = dir.join("snapshot");
        create_dir_durably(&*disk, &beside_log).map_err(io_error("create", &beside_log))?;
        let files = own_dir.is_some().then(|| PositionFiles {
            disk: disk.clone(),
            dir: beside_log.clone(),
        });
        let path = own_dir.unwrap_or(beside_log);
        let damage = Damage::load(&disk, &path).map_err(io_error("read", &path))?;
        let opened = CheckpointDir::open(disk, path.clone()).map_err(io_error("clear", &path));
        Ok((log, opened?, files, damage))
    };
    let (log, checkpoint_dir, files, damage) = blocking(&config.storage_dir, open).await?;
    let name = config.group_id.to_string();
    let adapter = Adapter::start(machine, checkpoint_dir, files, &name[..8]).await?;
    let first = log.purged().map_or(0, |id| id.index() + 1);
    adapter
        .adopt_flushed_position(first)
        .await
        .map_err(StateMachineError::from)?;
    Ok(Storage {
        log,
        adapter,
        damage,
    })
}

async fn blocking<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|e| io_error("open", path)(std::io::Error::other(e)))?
}

impl Group {
    /// Opens and starts a group.
    pub(crate) async fn open(
        config: GroupConfig,
        machine: Arc<dyn StateMachine>,
        shared: Shared,
    ) -> Result<Arc<Self>> {
        let core = Arc::new(core_config(&config)?);
        let Shared {
            me,
            connections,
            flushers,
        } = shared;
        let Storage {
            log,
            adapter,
            damage,
        } = open_storage(&config, flushers, machine).await?;
        let sole_voter = prepare(&config, me, (&log, &adapter), &damage).await?;
        let timing = Arc::new(Timing::new(&config.options, log.fsync_meter()));
        let history = match config.options.tolerate_old_copies {
            true => Some(History::open(&config, me, log.clone(), adapter.clone(), &timing).await?),
            false => None,
        };
        let dir = config.dir();
        let space = DiskSpace::new(vec![dir, adapter.checkpoint_dir().path().to_owned()]);
        let pristine = log.is_pristine() && adapter.position().applied.is_none();
        let before = log.vote().filter(|vote| vote.committed);
        let led_by = before.map(|vote| vote.leader_id.voted_for);
        let resets = StreamResets::default();
        let commit_delay = CommitDelay::new(config.options.commit_delay);
        let network = Network {
            timing: timing.clone(),
            history: history.clone(),
            commit_delay: commit_delay.clone(),
            resets: resets.clone(),
            group: config.group_id,
            me,
            connections: connections.clone(),
        };
        let raft = Raft::build(me, core, network, log.clone(), adapter.clone())
            .await
            .map_err(|error| match error {
                CoreError::Fatal(cause) => fatal(cause),
                CoreError::APIError(cause) => RaftError::Options(cause.to_string()),
            })?;
        let (sender, leadership) = watch::channel(Leadership::default());
        let mut tasks = vec![
            supervisor::spawn(
                "raft-leadership",
                status::publish_leadership(raft.clone(), sender),
            )
            .abort_handle(),
        ];
        raft.run();
        let start = Bootstrap {
            raft: raft.clone(),
            me,
            head_start: config.options.lease + timing.election_time() * 2,
        };
        if pristine {
            tasks.extend(start.initialize_new_group(&config).await?);
        } else if sole_voter {
            raft.trigger().elect(false).await.map_err(fatal)?;
        }
        let founder = config.members.iter().map(|peer| peer.id).min();
        let preferred = led_by == Some(me) || (pristine && founder == Some(me.0));
        let group = Arc::new(Self {
            id: config.group_id,
            me,
            raft,
            log,
            adapter,
            connections,
            options: config.options,
            leadership,
            timing,
            commit_delay,
            barriers: Barriers::default(),
            history,
            service: Default::default(),
            damage,
            space,
            tasks: tasks.into(),
        });
        retention::start(&group, resets);
        idle::start(&group);
        election::start(&group, preferred && !sole_voter);
        if sole_voter {
            group.wait_until_leading().await?;
        }
        Ok(group)
    }

    /// Waits for the election, so that a single-member group is usable as soon as it is open.
    async fn wait_until_leading(&self) -> Result<()> {
        let limit = SINGLE_MEMBER_ELECTION_TIMEOUT;
        let mut seen = self.leadership.clone();
        match tokio::time::timeout(limit, seen.wait_for(|now| now.is_leader)).await {
            Err(_) => Err(RaftError::Timeout(limit)),
            Ok(Err(_)) => Err(self.stop_cause()),
            Ok(Ok(_)) => Ok(()),
        }
    }

    /// Returns the error that stopped openraft's core.
    fn stop_cause(&self) -> RaftError {
        let metrics = self.raft.metrics();
        match &metrics.borrow_watched().running_state {
            Err(cause) => fatal(cause.clone()),
            Ok(()) => RaftError::Fatal("Raft stopped during startup".into()),
        }
    }
}

/// Checks the log and the state, and carries out a requested recovery. Returns whether this member is the only voter.
async fn prepare(
    config: &GroupConfig,
    me: MemberId,
    (log, adapter): (&LogStore, &Adapter),
    damage: &Damage,
) -> Result<bool> {
    let (dir, pair) = (config.dir(), LogAndState { log, adapter });
    let (disk, path) = (config.options.disk.clone(), dir.clone());
    let recovery = blocking(&dir, move || Recovery::load(&disk, &path)).await?;
    let stored = stored_membership(log, adapter).await?;
    let sole_voter = if let Some(recovery) = recovery {
        pair.check_recoverable(&dir, damage)?;
        let own = (me, sole_member(config, me, &stored));
        let recovered = recovery.run(log.clone(), adapter.position().applied, own);
        recovered.await.map_err(io_error("recover", &dir))?;
        true
    } else {
        let mut voters: Vec<MemberId> = stored.voter_ids().collect();
        if voters.is_empty() {
            voters.extend(config.members.iter().map(|peer| MemberId(peer.id)));
        }
        pair.check(&dir, me, voters == [me])?;
        check_member(config, me, &voters)?;
        voters == [me]
    };
    pair.mark(&dir).await?;
    if sole_voter {
        let log_end = log.last().map_or(0, |id| id.index() + 1);
        adapter
            .start_alone(log_end)
            .await
            .map_err(io_error("open", &dir))?;
    }
    Ok(sole_voter)
}

async fn stored_membership(log: &LogStore, adapter: &Adapter) -> Result<Membership> {
    let (mut log, mut adapter) = (log.clone(), adapter.clone());
    let mut helper = StorageHelper::<Types, _, _>::new(&mut log, &mut adapter);
    let known = helper
        .get_membership()
        .await
        .map_err(|e| RaftError::Fatal(e.to_string()))?;
    Ok(known.effective().membership().clone())
}

/// Describes this member after a recovery, until it announces itself. The group keeps its layout, unless that is too old to apply.
fn sole_member(config: &GroupConfig, me: MemberId, stored: &Membership) -> MemberInfo {
    let configured = config.members.iter().find(|peer| peer.id == me.0);
    let known = stored
        .get_node(&me)
        .cloned()
        .or(configured.map(MemberInfo::from));
    let layouts = stored.nodes().map(|(_, info)| info.layout_version);
    let recorded = layouts.filter(|layout| *layout > 0).min();
    MemberInfo {
        layout_version: recorded.map_or(0, |it| it.max(config.options.oldest_layout)),
        ..known.unwrap_or_default()
    }
}

/// Fails if this member is configured as the only one but the log names only other voters. It would wait for them
/// forever.
fn check_member(config: &GroupConfig, me: MemberId, voters: &[MemberId]) -> Result<()> {
    let sole_voter = matches!(config.members[..], [ref only] if only.id == me.0);
    if !sole_voter || voters.contains(&me) {
        return Ok(());
    }
    Err(RaftError::NotAMember {
        dir: config.dir(),
        me: me.0,
        members: voters.iter().map(|voter| voter.0).collect(),
    })
}

/// Writes the first entry of a group.
struct Bootstrap {
    raft: Raft,
    me: MemberId,
    /// How long the other members leave the first election to the one with the lowest id.
    head_start: Duration,
}

impl Bootstrap {
    /// Initializes a new group. All members may call this with the same list. To avoid split votes, the member with the
    /// lowest id initializes at once, and the others only after an election timeout.
    async fn initialize_new_group(
        self,
        config: &GroupConfig,
    ) -> Result<Option<tokio::task::AbortHandle>> {
        let members: BTreeMap<MemberId, MemberInfo> = config
            .members
            .iter()
            .map(|peer| (MemberId(peer.id), MemberInfo::from(peer)))
            .collect();
        if members.is_empty() {
            return Ok(None);
        }
        if !members.contains_key(&self.me) {
            return Err(RaftError::Members(format!(
                "{} is not in the member list",
                self.me
            )));
        }
        if members.keys().next() == Some(&self.me) {
            self.initialize(members).await;
            return Ok(None);
        }
        let later = async move {
            tokio::time::sleep(self.head_start).await;
            if !self.raft.is_initialized().await.unwrap_or(true) {
                self.initialize(members).await;
            }
        };
        Ok(Some(
            supervisor::spawn("raft-campaign", later).abort_handle(),
        ))
    }

    async fn initialize(&self, members: BTreeMap<MemberId, MemberInfo>) {
        // Fails harmlessly if another member initialized the group first.
        if let Err(cause) = self.raft.initialize(members).await {
            tracing::debug!(member = %self.me, %cause, "Raft group is already initialized");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_recovery_raises_only_a_layout_that_is_too_old() {
        let config = GroupConfig {
            group_id: Default::default(),
            storage_dir: Default::default(),
            members: Vec::new(),
            options: RaftOptions {
                oldest_layout: 17,
                ..RaftOptions::default()
            },
        };
        let recovered = [0, 16, 17, 18].map(|layout_version| {
            let info = MemberInfo {
                layout_version,
                ..MemberInfo::default()
            };
            let lost = MemberId::from(1);
            let stored = Membership::new(vec![[lost].into()], BTreeMap::from([(lost, info)]));
            sole_member(&config, 2.into(), &stored.unwrap()).layout_version
        });
        assert_eq!(recovered, [0, 17, 17, 18]);
    }
}
