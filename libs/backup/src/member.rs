//! The backups of a running OM or SCM, and their schedule.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use ozone_common::clock::Clock;
use ozone_common::supervisor;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_config::Config;
use ozone_kv::TableSpec;
use ozone_macros::boxed_async;
use ozone_proto::backup::{BackupInfo, BackupReport, Coverage, Losses, Reason};
use ozone_raft::{Checkpoint, DISK_RESERVE, Group, RaftError};
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::copies::Copies;
use crate::error::{BackupError, Result, at};
use crate::repository::{Location, Repository};
use crate::series::{Inspection, Series};
use crate::source::{Keys, ServerDirs, total_bytes};

/// The age of a member at its first backup, and the time for a backup that is due at a start. At most one interval.
const GRACE: Duration = Duration::from_secs(600);
/// The longest time between two listings of the stored backups.
const CHECK_INTERVAL: Duration = Duration::from_secs(300);
const RETRY_PAUSE: Duration = Duration::from_secs(60);
/// The pause after an attempt for which the member was not current.
const BEHIND_PAUSE: Duration = Duration::from_secs(5);
/// The time between two comparisons of the newest backup with the member.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// How long a backup waits for an election, or for its member to catch up.
const BARRIER_WAIT: Duration = Duration::from_secs(20);

/// The facts of a member's database that concern its backups.
#[derive(Debug, Clone, Default)]
pub struct State {
    pub epoch: u64,
    /// The index of the last command, if the state has its own count.
    pub index: Option<u64>,
    /// The backups that refer to freed data.
    pub losses: Losses,
    /// The stored keys of encryption at rest. A backup with others may need a master key that has been retired.
    pub wrapped_keys: Vec<String>,
    /// The index of the last command that has revoked someone's access, or 0. A restore should not undo it.
    pub revoked_index: u64,
}

/// The server that is backed up.
pub struct Member {
    /// `om` or `scm`.
    pub service: &'static str,
    pub id: Uuid,
    pub cluster_id: String,
    /// When it was formatted, in ms since the epoch.
    pub created_ms: u64,
    pub dirs: ServerDirs,
    /// The tables of its database.
    pub tables: &'static [TableSpec],
    pub group: Arc<Group>,
    /// May block.
    pub state: Box<dyn Fn() -> State + Send + Sync>,
}

#[derive(Default)]
struct Status {
    /// Oldest first.
    backups: Vec<BackupInfo>,
    /// Whether `backups` has been read from the store.
    is_listed: bool,
    /// The last error, until a backup succeeds.
    failure: Option<String>,
}

/// Takes, lists and verifies the backups of one member.
pub struct Backups {
    member: Member,
    location: Location,
    copies: Arc<Copies>,
    is_enabled: bool,
    interval: Duration,
    keep: u64,
    clock: Arc<dyn Clock>,
    /// Monotonic time of the start.
    started: Duration,
    stop: CancellationToken,
    /// Held during each use of the series.
    turn: Arc<tokio::sync::Mutex<()>>,
    status: Mutex<Status>,
}

impl Backups {
    /// Checks the configuration, but does not use the store: a server must start without it. `stop` ends all work.
    pub fn new(
        member: Member,
        config: &Config,
        clock: Arc<dyn Clock>,
        stop: CancellationToken,
    ) -> Result<Arc<Self>> {
        let location = Location::configured(config, &member.dirs)?;
        Ok(Arc::new(Self {
            copies: Copies::new(
                location.clone(),
                member.dirs.clone(),
                member.id,
                stop.clone(),
            ),
            location,
            is_enabled: config.get_bool("ozone.backup.enabled")?,
            interval: config.get_duration("ozone.backup.interval")?,
            keep: config.get_int("ozone.backup.keep")?,
            started: clock.monotonic(),
            turn: Arc::default(),
            status: Mutex::default(),
            member,
            clock,
            stop,
        }))
    }

    /// Whether backups are taken without a request.
    pub fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Returns the other members.
    pub fn peers(&self) -> Vec<ozone_raft::Member> {
        let mut members = self.member.group.members();
        members.retain(|it| it.id != self.member.id);
        members
    }

    /// Whether a member may have left the service. The first entry of the log names the founders.
    pub fn may_have_former_members(&self) -> bool {
        let position = self.member.group.membership_position();
        position.is_none_or(|it| it.index > 0)
    }

    /// Describes the backups as of the last use of the store.
    pub fn report(&self) -> BackupReport {
        let status = self.status.lock();
        let limit = self.interval.saturating_mul(2);
        let has_recent = status
            .backups
            .iter()
            .any(|it| it.damage.is_empty() && self.age(it.created_ms) < limit);
        let grace = self.interval.min(GRACE);
        let has_had_time = self.clock.monotonic() > self.started + grace
            && self.age(self.member.created_ms) > 2 * grace;
        BackupReport {
            enabled: self.is_enabled,
            location: self.location.to_string(),
            encrypted: self.location.is_encrypted(),
            interval_ms: u64::try_from(self.interval.as_millis()).unwrap_or(u64::MAX),
            backups: status.backups.clone(),
            failure: status.failure.clone().unwrap_or_default(),
            overdue: self.is_enabled && has_had_time && !has_recent,
        }
    }

    /// Takes a backup that includes all changes acknowledged before the call, and prunes old ones.
    pub async fn create(self: &Arc<Self>, reason: Reason) -> Result<BackupInfo> {
        // The time precedes the barrier, so a backup includes all changes before its time, on whichever member.
        let info = self.describe(reason);
        // The keys follow the database, and must not be ahead of it after a restore.
        let keys = self.inspect(|member| member.dirs.stable_keys()).await?;
        self.catch_up().await?;
        let turn = self.turn.clone().lock_owned().await;
        let state = self.inspect(|member| (member.state)()).await?;
        let mut members = vec![self.member.id.to_string()];
        members.extend(self.peers().iter().map(|it| it.id.to_string()));
        let group = &self.member.group;
        // A checkpoint flushes the database, which must not take the last space of its log.
        let checkpoint = match group.is_disk_full() {
            true => Err(std::io::ErrorKind::StorageFull.into()),
            false => group.checkpoint().await,
        };
        self.run(turn, move |this| {
            let (files, index) = checkpoint.map_err(at(&this.member.dirs.db))?;
            let keys = keys?;
            let info = BackupInfo {
                epoch: state.epoch,
                index: state.index.unwrap_or(index),
                // Commands were applied while the checkpoint was taken.
                end_index: (this.member.state)().index.unwrap_or(index) + 1,
                losses: Some(state.losses),
                members,
                revoked_index: state.revoked_index,
                keys_digest: keys.digest(&state.wrapped_keys),
                ..info
            };
            this.store(info, keys, &files)
        })
        .await
    }

    /// Returns the changes in the newest backup. Each later backup includes all changes acknowledged before the call.
    /// Fails if the member is not current, or has never been able to list its backups.
    pub async fn coverage(self: &Arc<Self>) -> Result<Coverage> {
        self.catch_up().await?;
        let is_listed = self.status.lock().is_listed;
        if !is_listed {
            self.list().await?;
        }
        let epoch = self.inspect(|member| (member.state)().epoch).await?;
        let (index, end_index) = match self.newest().await {
            Some(it) if it.epoch == epoch && it.end_index > 0 => (it.index, it.end_index),
            None if epoch == 0 => (0, 0),
            // After a restore, the backup that counts may be in another place.
            _ => (0, u64::MAX),
        };
        let oldest = self.status.lock().backups.iter().map(|it| it.index).min();
        Ok(Coverage {
            index,
            end_index,
            oldest_index: oldest.unwrap_or(u64::MAX),
        })
    }

    /// Waits for a backup in progress, and returns the newest intact one.
    async fn newest(&self) -> Option<BackupInfo> {
        drop(self.turn.lock().await);
        let status = self.status.lock();
        status
            .backups
            .iter()
            .rfind(|it| it.damage.is_empty())
            .cloned()
    }

    /// Replaces the stored losses of `backups` by the present ones.
    pub(crate) async fn with_losses(
        self: &Arc<Self>,
        mut backups: Vec<BackupInfo>,
    ) -> Result<Vec<BackupInfo>> {
        let losses = self.inspect(|member| (member.state)().losses).await?;
        for backup in &mut backups {
            backup.losses = Some(losses);
        }
        Ok(backups)
    }

    async fn catch_up(&self) -> Result<()> {
        let (group, deadline) = (&self.member.group, self.clock.monotonic() + BARRIER_WAIT);
        while !group.is_damaged() {
            let passed = self.stop.run_until_cancelled(group.read_barrier()).await;
            match passed.ok_or(BackupError::Stopped)? {
                Err(RaftError::Timeout(_)) if self.clock.monotonic() < deadline => {}
                other => return other.map_err(|error| BackupError::NotCurrent(error.to_string())),
            }
        }
        Err(BackupError::NotCurrent("its replica is damaged".to_owned()))
    }

    /// Runs `read` on a blocking thread.
    async fn inspect<T: Send + 'static>(
        self: &Arc<Self>,
        read: impl FnOnce(&Member) -> T + Send + 'static,
    ) -> Result<T> {
        let this = self.clone();
        let task = supervisor::spawn_blocking(move || read(&this.member));
        task.await.map_err(|_| BackupError::Stopped)
    }

    /// Returns the reason to replace the newest backup, if a restore of it would no longer fit the cluster.
    async fn outdated(self: &Arc<Self>) -> Option<Reason> {
        let newest = self.newest().await?;
        let compared = self.inspect(move |member| {
            let (state, keys) = ((member.state)(), member.dirs.stable_keys());
            if newest.epoch < state.epoch
                || keys.is_ok_and(|it| it.digest(&state.wrapped_keys) != newest.keys_digest)
            {
                return Some(Reason::Change);
            }
            (newest.index < state.losses.changed).then_some(Reason::Compaction)
        });
        compared.await.ok()?
    }

    pub(crate) async fn list(self: &Arc<Self>) -> Result<Vec<BackupInfo>> {
        let turn = self.turn.clone().lock_owned().await;
        self.run(turn, |this| this.refresh(&this.open(0)?.1)).await
    }

    /// See [`Series::verify`].
    pub(crate) async fn verify(self: &Arc<Self>, id: String) -> Result<Vec<BackupInfo>> {
        let turn = self.turn.clone().lock_owned().await;
        self.run(turn, move |this| {
            let (_, series) = this.open(0)?;
            let inspection = Inspection {
                tables: this.member.tables,
                scratch: this.member.dirs.db.with_extension("verifying"),
            };
            let verified = series.verify(&id, &inspection, &|_| ())?;
            if verified.iter().any(|it| !it.info.damage.is_empty()) {
                // The live database may have the same corruption, and would pass it on to each further backup.
                this.member.group.request_scrub();
            }
            series.mark_corrupt(&verified)?;
            this.refresh(&series)?;
            Ok(verified.into_iter().map(|backup| backup.info).collect())
        })
        .await
    }

    /// Runs `work` on a blocking thread, to its end even if the caller leaves, and records its failure.
    async fn run<T: Send + 'static>(
        self: &Arc<Self>,
        turn: OwnedMutexGuard<()>,
        work: impl FnOnce(&Self) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let this = self.clone();
        let task = supervisor::spawn_blocking(move || {
            let outcome = work(&this);
            if let Err(error) = &outcome {
                tracing::warn!(%error, "cannot write or read the backups");
                this.status.lock().failure = Some(error.to_string());
            }
            drop(turn);
            outcome
        });
        task.await.unwrap_or(Err(BackupError::Stopped))
    }

    fn open(&self, reserve: u64) -> Result<(Repository, Series)> {
        let repository = self.location.open_with(reserve, self.stop.clone())?;
        let series = repository.series_of(self.member.service, self.member.id);
        Ok((repository, series))
    }

    fn store(&self, info: BackupInfo, keys: Keys, checkpoint: &Checkpoint) -> Result<BackupInfo> {
        let files = self.member.dirs.files(keys, checkpoint)?;
        // The database needs room for a second copy, to compact itself or to be replaced.
        let size = total_bytes(files.iter().map(|file| (&file.fingerprint, file.length)));
        let (repository, series) = self.open(size + 2 * DISK_RESERVE)?;
        let added = series.add(info, &files);
        // This also removes the chunks of a failed attempt.
        let pruned = series.prune(self.keep);
        let info = added?;
        // The backup needs its data even if the listing below fails.
        self.status.lock().backups.push(info.clone());
        let members: Vec<_> = self
            .peers()
            .iter()
            .map(|it| it.id)
            .chain([self.member.id])
            .collect();
        let pruned = pruned
            .and_then(|()| repository.prune_former(&info.cluster_id, &info.service, &members));
        let copied = self.copies.update(members.len() == 1, info.clone(), files);
        self.refresh(&series)?;
        let pruned = pruned.map_err(|error| format!("cannot delete old backups: {error}"));
        let copied = copied.map_err(|error| format!("no data disk takes a copy: {error}"));
        self.status.lock().failure = pruned.and(copied).err();
        tracing::info!(
            id = info.id,
            added_bytes = info.added_bytes,
            "backup complete"
        );
        Ok(info)
    }

    fn refresh(&self, series: &Series) -> Result<Vec<BackupInfo>> {
        let backups: Vec<_> = series
            .list()?
            .into_iter()
            .map(|backup| backup.info)
            .collect();
        let mut status = self.status.lock();
        status.backups.clone_from(&backups);
        status.is_listed = true;
        Ok(backups)
    }

    fn describe(&self, reason: Reason) -> BackupInfo {
        let Member {
            service,
            id,
            cluster_id,
            group,
            ..
        } = &self.member;
        let created_ms = self.clock.wall_ms();
        let time = Timestamp::from_millisecond(created_ms.cast_signed()).unwrap_or_default();
        let own = group.members().into_iter().find(|member| member.id == *id);
        BackupInfo {
            id: format!(
                "{service}-{}-{:08x}",
                time.strftime("%Y%m%dT%H%M%SZ"),
                Uuid::new_v4().as_fields().0
            ),
            service: (*service).to_owned(),
            member: own.map(|own| own.info.name).unwrap_or_default(),
            cluster_id: cluster_id.clone(),
            created_ms,
            reason: reason.into(),
            ..BackupInfo::default()
        }
    }

    /// A time in the future counts as old, so that a clock that was set back does not suspend the backups.
    fn age(&self, time_ms: u64) -> Duration {
        Duration::from_millis(self.clock.wall_ms().abs_diff(time_ms))
    }

    /// Returns the time until the next scheduled backup.
    fn due_in(&self) -> Duration {
        let status = self.status.lock();
        if status.failure.is_some() || status.backups.iter().any(|it| !it.damage.is_empty()) {
            return Duration::ZERO;
        }
        match status
            .backups
            .iter()
            .rfind(|it| it.reason() == Reason::Scheduled)
        {
            Some(last) => self.interval.saturating_sub(self.age(last.created_ms)),
            None => self
                .interval
                .min(GRACE)
                .saturating_sub(self.age(self.member.created_ms)),
        }
    }
}

/// The worker that takes the scheduled backups, and replaces failed, lost, damaged and outdated ones.
pub struct Schedule(pub Arc<Backups>);

impl Schedule {
    /// Takes a backup if one is due, and then watches the member until the next listing.
    async fn round(&self) -> Result<()> {
        let backups = &self.0;
        backups.list().await?;
        let mut pause = backups.due_in();
        if pause.is_zero() {
            backups.create(Reason::Scheduled).await?;
            // After a failure to prune, the next backup would be due at once.
            pause = backups.interval;
        }
        let end = backups.clock.monotonic() + pause.min(CHECK_INTERVAL);
        while backups.clock.monotonic() < end {
            if let Some(reason) = backups.outdated().await {
                backups.create(reason).await?;
            }
            let tick = backups.clock.until_tick(WATCH_INTERVAL);
            backups.clock.sleep(pause.min(tick)).await;
        }
        Ok(())
    }
}

#[boxed_async]
impl Worker for Schedule {
    fn name(&self) -> String {
        "backup".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        if !self.0.is_enabled {
            return Ok(Next::Done);
        }
        Ok(match gate.run_until_cancelled(self.round()).await {
            Some(Ok(())) => Next::After(Duration::ZERO),
            Some(Err(BackupError::NotCurrent(_))) => Next::After(BEHIND_PAUSE),
            // The report has the failure.
            Some(Err(_)) => Next::After(self.0.interval.min(RETRY_PAUSE)),
            None => Next::Done,
        })
    }
}
