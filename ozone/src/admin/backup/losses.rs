//! The files that an intact backup of an OM may no longer restore, because their data was freed.

use ozone_proto::backup::{BackupInfo, Reason};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Loss {
    Changed,
    Moved,
    RolledBack,
}

impl Loss {
    pub(super) const ALL: [Self; 3] = [Self::Changed, Self::Moved, Self::RolledBack];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Changed => "changed files",
            Self::Moved => "moved files",
            Self::RolledBack => "rolled-back files",
        }
    }

    pub(super) fn meaning(self) -> &'static str {
        match self {
            Self::Changed => "those that were overwritten or deleted after the backup",
            Self::Moved => {
                "even unchanged ones, if their data has moved and no record of that is left"
            }
            Self::RolledBack => {
                "those that a later step back in time has dropped, once its losses are accepted"
            }
        }
    }

    /// Whether `witness`, a backup of the same cluster, shows this loss of `backup`.
    fn is_shown(self, backup: &BackupInfo, witness: &BackupInfo) -> bool {
        let losses = witness.losses.unwrap_or_default();
        match self {
            // Release 0.4.0 has freed deleted data without a record.
            Self::Changed => backup.index < losses.changed || backup.end_index == 0,
            Self::Moved => backup.index < losses.moved,
            Self::RolledBack => backup.epoch < witness.epoch.max(losses.epoch),
        }
    }
}

pub(super) fn is_of_om(backup: &BackupInfo) -> bool {
    backup.service == "om" && backup.damage.is_empty()
}

/// Returns the losses of `backup` that it or any of the `known` backups shows.
pub(super) fn of(backup: &BackupInfo, known: &[BackupInfo]) -> Vec<Loss> {
    let is_shown = |loss: &Loss| {
        let mut witnesses = known.iter().chain([backup]);
        witnesses.any(|it| {
            is_of_om(it) && it.cluster_id == backup.cluster_id && loss.is_shown(backup, it)
        })
    };
    Loss::ALL
        .into_iter()
        .filter(|it| is_of_om(backup) && is_shown(it))
        .collect()
}

/// Completes a stored description. The OM frees data right after a backup that it has taken for that purpose.
pub(super) fn anticipate(mut stored: BackupInfo) -> BackupInfo {
    if stored.reason() == Reason::Compaction {
        stored.losses.get_or_insert_default().changed = stored.index;
    }
    stored
}

#[cfg(test)]
mod tests {
    use ozone_proto::backup::Losses;

    use super::*;

    #[test]
    fn a_backup_loses_only_the_data_that_its_own_cluster_has_freed_after_it() {
        let at = |index| BackupInfo {
            service: "om".into(),
            index,
            end_index: index + 1,
            ..BackupInfo::default()
        };
        let mut known = [at(30)];
        known[0].losses = Some(Losses {
            changed: 20,
            moved: 10,
            epoch: 0,
        });
        assert_eq!(of(&at(9), &known), [Loss::Changed, Loss::Moved]);
        assert_eq!(of(&at(10), &known), [Loss::Changed]);
        assert!(of(&at(20), &known).is_empty());
        known[0].epoch = 1;
        assert_eq!(of(&at(20), &known), [Loss::RolledBack]);
        known[0].cluster_id = "other".into();
        assert!(of(&at(9), &known).is_empty());
    }
}
