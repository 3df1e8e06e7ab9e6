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
    fn is_shown(self, backup: &BackupInfo, witness: &BackupInfo, known: &[BackupInfo]) -> bool {
        let losses = witness.losses.unwrap_or_default();
        match self {
            // The layout of release 0.4.0 frees deleted data without a record.
            Self::Changed => backup.index < losses.changed || backup.end_index == 0,
            Self::Moved => {
                backup.index < losses.moved
                    || (backup.index < losses.changed && is_abandoned(backup, witness, known))
            }
            Self::RolledBack => backup.epoch < witness.epoch.max(losses.epoch),
        }
    }
}

/// Whether `backup` is of a former OM, and older than all backups of the members that `witness` names. The journal keeps
/// moves only for the latter.
fn is_abandoned(backup: &BackupInfo, witness: &BackupInfo, known: &[BackupInfo]) -> bool {
    let is_of_member = |it: &BackupInfo| it.members.first().map(|id| witness.members.contains(id));
    !witness.members.is_empty()
        && backup.index < witness.index
        && is_of_member(backup) == Some(false)
        && !known
            .iter()
            .any(|it| it.index <= backup.index && is_of_member(it) == Some(true))
}

pub(super) fn is_of_om(backup: &BackupInfo) -> bool {
    backup.service == "om" && backup.damage.is_empty()
}

/// Returns the losses of `backup` that it or any of the `known` backups shows.
pub(super) fn of(backup: &BackupInfo, known: &[BackupInfo]) -> Vec<Loss> {
    let is_shown = |loss: &Loss| {
        let mut witnesses = known.iter().chain([backup]);
        witnesses.any(|it| {
            is_of_om(it) && it.cluster_id == backup.cluster_id && loss.is_shown(backup, it, known)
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
        let losses = stored.losses.get_or_insert_default();
        losses.changed = stored.index;
        // The layout of release 0.4.0 records no moves.
        if stored.end_index == 0 {
            losses.moved = stored.index;
        }
    }
    stored
}

#[cfg(test)]
mod tests {
    use ozone_proto::backup::Losses;

    use super::*;

    #[test]
    fn a_backup_of_a_removed_om_loses_moves_unless_a_member_has_one_as_old() {
        let at = |index: u64, members: &str| {
            anticipate(BackupInfo {
                service: "om".into(),
                reason: Reason::Compaction.into(),
                index,
                end_index: index + 1,
                members: members.split(' ').map(str::to_owned).collect(),
                ..BackupInfo::default()
            })
        };
        let known = [at(10, "a b"), at(20, "b a"), at(30, "a")];
        assert_eq!(of(&known[0], &known), [Loss::Changed]);
        assert_eq!(of(&known[1], &known), [Loss::Changed]);
        assert_eq!(of(&known[1], &known[1..]), [Loss::Changed, Loss::Moved]);
    }

    #[test]
    fn a_stored_backup_from_before_the_finalization_loses_the_moves_before_the_next() {
        let known = [10, 20].map(|index| {
            anticipate(BackupInfo {
                service: "om".into(),
                reason: Reason::Compaction.into(),
                index,
                ..BackupInfo::default()
            })
        });
        assert_eq!(of(&known[0], &known), [Loss::Changed, Loss::Moved]);
        assert_eq!(of(&known[1], &known), [Loss::Changed]);
    }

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
