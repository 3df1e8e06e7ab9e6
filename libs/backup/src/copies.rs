//! The encrypted copy of its newest backups that a sole member keeps on a data disk of its host.
//!
//! A call to a failing disk may never return. So all calls run on a thread of their own, one at a time, and cannot stop the
//! backups themselves.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;
use std::time::Duration;

use ozone_common::supervisor;
use ozone_proto::backup::BackupInfo;
use ozone_raft::DISK_RESERVE;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::error::{BackupError, Result, at};
use crate::repository::Location;
use crate::source::{ServerDirs, SourceFile};

/// A deadline: a backup waits this long for its copy, which then continues alone.
const COPY_WAIT: Duration = Duration::from_secs(60);

/// The copies of one member.
pub(crate) struct Copies {
    /// That of the backups themselves.
    location: Location,
    dirs: ServerDirs,
    member: Uuid,
    stop: CancellationToken,
    /// Held by the thread that uses the disks.
    turn: Arc<tokio::sync::Mutex<()>>,
    /// False from the deletion of all copies until the next one.
    may_exist: AtomicBool,
}

impl Copies {
    pub(crate) fn new(
        location: Location,
        dirs: ServerDirs,
        member: Uuid,
        stop: CancellationToken,
    ) -> Arc<Self> {
        Arc::new(Self {
            location,
            dirs,
            member,
            stop,
            turn: Arc::default(),
            may_exist: AtomicBool::new(true),
        })
    }

    /// Copies a backup if the member `is_sole`, and fails if no disk takes it. Otherwise deletes the copies, without waiting.
    pub(crate) fn update(
        self: &Arc<Self>,
        is_sole: bool,
        info: BackupInfo,
        files: Vec<SourceFile>,
    ) -> Result<()> {
        // Only a key that the operator has can open the copy after the loss of this disk.
        let key_file = self.location.key_file_of_copies();
        let has_work = is_sole || self.may_exist.load(Ordering::Relaxed);
        if !has_work || !key_file.is_some_and(|it| it.exists()) {
            return Ok(());
        }
        let Ok(turn) = self.turn.clone().try_lock_owned() else {
            return match is_sole {
                true => Err(BackupError::CopyStalled),
                false => Ok(()),
            };
        };
        // The files keep their checkpoint, whose space a hung deletion must not hold.
        let (files, this) = (is_sole.then_some(files), self.clone());
        let (sender, receiver) = channel();
        let spawned = supervisor::spawn_thread("backup-copy", move || {
            let outcome = this.write(&info, files);
            if let Err(error) = &outcome {
                tracing::warn!(%error, "cannot update the copy of the backups on a data disk");
            }
            drop(turn);
            // The backup may have ended without it.
            let _ = sender.send(outcome);
        });
        spawned.map_err(at(&self.dirs.db))?;
        match is_sole {
            true => receiver.recv_timeout(COPY_WAIT).unwrap_or(Ok(())),
            false => Ok(()),
        }
    }

    /// Stores `files` on the first disk that takes them, and deletes the copies on the disks after it.
    fn write(&self, info: &BackupInfo, mut files: Option<Vec<SourceFile>>) -> Result<()> {
        let (mut outcome, mut may_exist) = (Ok(()), files.is_some());
        for place in self.location.on_data_disks(&self.dirs) {
            let repository = place.open_with(2 * DISK_RESERVE, self.stop.clone())?;
            let series = repository.series_of(&info.service, self.member);
            if let Some(sources) = &files {
                let added = series.add(info.clone(), sources);
                let pruned = series.prune(1).and_then(|()| {
                    repository.prune_former(&info.cluster_id, &info.service, &[self.member])
                });
                files.take_if(|_| added.is_ok());
                outcome = added.and(pruned);
            } else if let Err(error) = series.remove() {
                tracing::warn!(%place, %error, "cannot delete an outdated copy of the backups");
                may_exist = true;
            }
        }
        self.may_exist.store(may_exist, Ordering::Relaxed);
        outcome
    }
}
