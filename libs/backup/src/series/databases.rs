//! Reads the databases in backups. A chunk is intact if it equals the file that was backed up, which may have been corrupt.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};

use ozone_common::units::rounded_size;
use ozone_disk::{Disk, RealDisk};
use ozone_kv::{TableSpec, Verifier};
use ozone_raft::DISK_RESERVE;

use super::{Backup, Series};
use crate::error::{BackupError, Result, at};
use crate::source::{DB, total_bytes};
use crate::store::create_private_dir;

/// The means to open the databases of a series.
pub struct Inspection {
    /// The tables of the service.
    pub tables: &'static [TableSpec],
    /// A directory that is replaced and removed. Its filesystem needs room for one database.
    pub scratch: PathBuf,
}

impl Series {
    /// Records the corruption in the databases of `backups` as their damage. Returns the chunks that have proved intact.
    pub(super) fn check_databases(
        &self,
        backups: &mut [Backup],
        inspection: &Inspection,
        progress: &dyn Fn(u64),
    ) -> Result<HashSet<String>> {
        let scratch = &inspection.scratch;
        let clear = || RealDisk.remove_dir_all(scratch).map_err(at(scratch));
        clear()?;
        create_private_dir(scratch)?;
        let checked = self.check_in_turn(backups, inspection, progress);
        clear().and(checked)
    }

    fn check_in_turn(
        &self,
        backups: &mut [Backup],
        Inspection { tables, scratch }: &Inspection,
        progress: &dyn Fn(u64),
    ) -> Result<HashSet<String>> {
        let (mut intact, mut shared) = (HashSet::new(), HashMap::<_, PathBuf>::new());
        let mut previous: Option<PathBuf> = None;
        let complete = backups.iter_mut().filter(|it| it.info.damage.is_empty());
        for (number, backup) in complete.enumerate() {
            let files = Vec::from_iter(backup.files_in(DB));
            // Consecutive backups share most table files, which are downloaded only once.
            let wanted: HashSet<_> = files.iter().map(|(_, it)| &it.fingerprint).collect();
            for (_, path) in shared.extract_if(|fingerprint, _| !wanted.contains(fingerprint)) {
                RealDisk.remove_file(&path).map_err(at(&path))?;
            }
            let missing = files.iter().map(|(_, it)| (&it.fingerprint, it.length));
            let missing = missing.filter(|it| !shared.contains_key(it.0));
            check_space(scratch, total_bytes(missing))?;

            let dir = scratch.join(number.to_string());
            let extracted = self.extract_sharing(backup, DB, &dir, &mut shared, progress);
            shared.retain(|_, path| path.starts_with(&dir));
            if let Some(old) = previous.replace(dir.clone()) {
                RealDisk.remove_dir_all(&old).map_err(at(&old))?;
            }
            match extracted {
                // The caller names the chunk.
                Err(BackupError::Damaged(_)) => continue,
                other => other?,
            }
            intact.extend(files.iter().flat_map(|(_, it)| it.chunks.iter().cloned()));
            // Each snapshot of a bucket is a database of its own.
            let markers = files.iter().filter(|(name, _)| name.ends_with("CURRENT"));
            let databases = markers.filter_map(|(name, _)| Some(dir.join(name.parent()?)));
            if let Some(cause) = self.find_corruption(databases.collect(), tables)? {
                let cause = cause.replace(&*dir.to_string_lossy(), DB);
                backup.info.damage = format!("its database is corrupt: {cause}");
            }
        }
        Ok(intact)
    }

    fn find_corruption(
        &self,
        databases: Vec<PathBuf>,
        tables: &[TableSpec],
    ) -> Result<Option<String>> {
        let mut pace = |_: u64| !self.stop.is_cancelled();
        let mut verifier = Verifier::new(tables, &mut pace);
        let read = databases
            .iter()
            .try_for_each(|dir| verifier.verify(dir).map(drop));
        let found = verifier.finish(read.map(|()| None))?;
        self.check_running().map(|()| found)
    }
}

/// The filesystem may be that of a running database.
fn check_space(dir: &Path, bytes: u64) -> Result<()> {
    let needed = bytes + 2 * DISK_RESERVE;
    if RealDisk.space(dir).map_err(at(dir))?.available >= needed {
        return Ok(());
    }
    Err(BackupError::Invalid(format!(
        "{} needs {} free to read the database of a backup: free space, or use --from, and name another disk in TMPDIR",
        dir.display(),
        rounded_size(needed)
    )))
}
