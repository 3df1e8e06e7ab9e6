//! The backups of a running OM or SCM, and their schedule.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use jiff::Timestamp;
use ozone_common::clock::Clock;
use ozone_common::config::Config;
use ozone_common::worker::{Next, WorkError, Worker};
use ozone_proto::backup::{BackupInfo, BackupReport, Reason};
use ozone_proto::epoch::Position;
use ozone_raft::{Checkpoint, DISK_RESERVE, Group};
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::error::{BackupError, Result, at};
use crate::repository::Location;
use crate::series::{Series, id_in_epoch};
use crate::source::{ServerDirs, total_bytes};

/// The age of a member at its first backup, and the time for a backup that is due at a start. At most one interval.
const GRACE: Duration = Duration::from_secs(600);
/// The longest time between two listings of the stored backups.
const CHECK_INTERVAL: Duration = Duration::from_secs(300);
const RETRY_PAUSE: Duration = Duration::from_secs(60);

/// The server that is backed up.
pub struct Member {
    /// `om` or `scm`.
    pub service: &'static str,
    pub id: Uuid,
    pub cluster_id: String,
    /// When it was formatted, in ms since the epoch.
    pub created_ms: u64,
    pub dirs: ServerDirs,
    pub group: Arc<Group>,
    /// Returns the epoch and the index of the last command, if the state has its own count.
    pub last_command: Option<Box<dyn Fn() -> Position + Send + Sync>>,
}

#[derive(Default)]
struct Status {
    /// Oldest first.
    backups: Vec<BackupInfo>,
    /// The last error, until a backup succeeds.
    failure: Option<String>,
}

/// Takes, lists and verifies the backups of one member.
pub struct Backups {
    member: Member,
    location: Location,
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
        Ok(Arc::new(Self {
            location: Location::configured(config, &member.dirs)?,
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

    /// Returns the client addresses of the other members.
    pub fn peers(&self) -> Vec<String> {
        let members = self.member.group.members().into_iter();
        members
            .filter(|it| it.id != self.member.id)
            .map(|it| it.info.client_address)
            .collect()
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
        let turn = self.turn.clone().lock_owned().await;
        // The time precedes the barrier, so a backup includes all changes before its time, on whichever member.
        let info = self.describe(reason);
        let group = &self.member.group;
        if group.is_damaged() {
            return Err(BackupError::NotCurrent("its replica is damaged".to_owned()));
        }
        let current = group.read_barrier().await;
        current.map_err(|error| BackupError::NotCurrent(error.to_string()))?;
        let last_command = self.member.last_command.as_ref().map(|read| read());
        // A checkpoint flushes the database, which must not take the last space of its log.
        let checkpoint = match group.is_disk_full() {
            true => Err(std::io::ErrorKind::StorageFull.into()),
            false => group.checkpoint().await,
        };
        self.run(turn, move |this| {
            let (files, index) = checkpoint.map_err(at(&this.member.dirs.db))?;
            let (epoch, index) = last_command.map_or((0, index), |it| (it.epoch, it.index));
            let id = id_in_epoch(&info.id, epoch);
            this.store(BackupInfo { id, index, ..info }, &files)
        })
        .await
    }

    pub(crate) async fn list(self: &Arc<Self>) -> Result<Vec<BackupInfo>> {
        let turn = self.turn.clone().lock_owned().await;
        self.run(turn, |this| this.refresh(&this.open(0)?)).await
    }

    /// See [`Series::verify`].
    pub(crate) async fn verify(self: &Arc<Self>, id: String) -> Result<Vec<BackupInfo>> {
        let turn = self.turn.clone().lock_owned().await;
        self.run(turn, move |this| {
            let series = this.open(0)?;
            let verified = series.verify(&id, &|_| ())?;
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
        let task = tokio::task::spawn_blocking(move || {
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

    fn open(&self, reserve: u64) -> Result<Series> {
        let repository = self.location.open_with(reserve, self.stop.clone())?;
        Ok(repository.series_of(self.member.service, self.member.id))
    }

    fn store(&self, info: BackupInfo, checkpoint: &Checkpoint) -> Result<BackupInfo> {
        let files = self.member.dirs.files(checkpoint)?;
        // The database needs room for a second copy, to compact itself or to be replaced.
        let size = total_bytes(files.iter().map(|file| (&file.fingerprint, file.length)));
        let series = self.open(size + 2 * DISK_RESERVE)?;
        let added = series.add(info, &files);
        // This also removes the chunks of a failed attempt.
        let pruned = series.prune(self.keep);
        let info = added?;
        self.refresh(&series)?;
        self.status.lock().failure = pruned
            .err()
            .map(|error| format!("cannot delete old backups: {error}"));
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
        self.status.lock().backups.clone_from(&backups);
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

/// The worker that takes the scheduled backups, and replaces failed, lost and damaged ones.
pub struct Schedule(pub Arc<Backups>);

impl Schedule {
    /// Returns the pause before the next round.
    async fn round(&self) -> Result<Duration> {
        self.0.list().await?;
        if self.0.due_in().is_zero() {
            self.0.create(Reason::Scheduled).await?;
            // After a failure to prune, the next backup would be due at once.
            return Ok(self.0.interval.min(CHECK_INTERVAL));
        }
        Ok(self.0.due_in().min(CHECK_INTERVAL))
    }
}

#[async_trait]
impl Worker for Schedule {
    fn name(&self) -> String {
        "backup".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        if !self.0.is_enabled {
            return Ok(Next::Done);
        }
        Ok(match gate.run_until_cancelled(self.round()).await {
            Some(Ok(pause)) => Next::After(pause),
            // The report has the failure.
            Some(Err(_)) => Next::After(self.0.interval.min(RETRY_PAUSE)),
            None => Next::Done,
        })
    }
}
