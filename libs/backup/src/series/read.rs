//! Verifies and extracts backups. `progress` receives the bytes of each chunk that was read.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Component, Path, PathBuf};

use bytes::Bytes;
use ozone_disk::version_file::{FILE_NAME, VersionFile};
use ozone_disk::{Disk, RealDisk, link_or_copy};
use ozone_proto::backup::BackupFile;

use super::{Backup, CHUNKS, CORRUPT, Inspection, MANIFESTS, Series};
use crate::error::{BackupError, Result, at};
use crate::source::VERSION;
use crate::store::create_private_dir;

impl Series {
    /// Reads all chunks and rows of the backup `id`, or of all backups if it is empty. Returns these backups with their damage.
    pub fn verify(
        &self,
        id: &str,
        inspection: &Inspection,
        progress: &dyn Fn(u64),
    ) -> Result<Vec<Backup>> {
        let mut backups = self.list()?;
        backups.retain(|backup| id.is_empty() || backup.info.id == id);
        // The chunks can be checked even if there is no room to extract a database.
        let intact = self.check_databases(&mut backups, inspection, progress);
        let mut bad = HashSet::new();
        for chunk in backups
            .iter()
            .flat_map(Backup::chunks)
            .filter(|chunk| !intact.as_ref().is_ok_and(|it| it.contains(*chunk)))
            .collect::<HashSet<_>>()
        {
            match self.get(CHUNKS, chunk)? {
                Some(content) => progress(content.len() as u64),
                None => bad.extend([chunk.clone()]),
            }
        }
        if bad.is_empty() {
            intact?;
        }
        // The member may have pruned a backup meanwhile.
        let remaining = self.names(MANIFESTS)?;
        backups.retain(|backup| remaining.contains(&backup.info.id));
        self.note_damage(&mut backups, |chunk| bad.contains(chunk));
        for backup in &mut backups {
            backup.corrupt = backup
                .chunks()
                .filter(|chunk| bad.contains(*chunk))
                .cloned()
                .collect();
        }
        Ok(backups)
    }

    /// Records the findings of [`verify`](Self::verify), so that no later backup relies on a corrupt chunk.
    pub(crate) fn mark_corrupt(&self, verified: &[Backup]) -> Result<()> {
        let mut chunks = verified.iter().flat_map(|backup| &backup.corrupt);
        chunks.try_for_each(|chunk| self.put(CORRUPT, chunk, Vec::new()))
    }

    /// Refuses a backup of a layout that this release cannot open. Writes nothing.
    pub(crate) fn check_layout(&self, backup: &Backup) -> Result<()> {
        let Some(content) = self.read_file(backup, &format!("{VERSION}/{FILE_NAME}"))? else {
            return Ok(());
        };
        let name = Path::new(&backup.info.id);
        let file = VersionFile::parse(&name.join(FILE_NAME), &content)
            .map_err(|error| BackupError::Invalid(error.to_string()))?;
        let (found, oldest) = (file.layout_version, file.node_type.oldest_backup_layout());
        if found >= oldest {
            return Ok(());
        }
        Err(BackupError::Invalid(format!(
            "{}: layoutVersion is {found}, but this release restores layout {oldest} or later: restore it with release 0.4.0",
            backup.info.id
        )))
    }

    /// Returns the content of a small file, or `None` if it is missing or damaged.
    fn read_file(&self, backup: &Backup, name: &str) -> Result<Option<Vec<u8>>> {
        let Some(file) = backup.files.iter().find(|file| file.name == name) else {
            return Ok(None);
        };
        let chunks = file.chunks.iter().map(|chunk| self.get(CHUNKS, chunk));
        let chunks: Option<Vec<_>> = chunks.collect::<Result<_>>()?;
        Ok(chunks.map(|chunks| chunks.concat()))
    }

    /// Durably writes the files below `folder` into the new directory `to`. Equal immutable files become hard links.
    pub(crate) fn extract(
        &self,
        backup: &Backup,
        folder: &str,
        to: &Path,
        progress: &dyn Fn(u64),
    ) -> Result<()> {
        self.extract_sharing(backup, folder, to, &mut HashMap::new(), progress)
    }

    /// Like [`extract`](Self::extract). `written` has the last path of each immutable file, by its fingerprint.
    pub(super) fn extract_sharing(
        &self,
        backup: &Backup,
        folder: &str,
        to: &Path,
        written: &mut HashMap<Bytes, PathBuf>,
        progress: &dyn Fn(u64),
    ) -> Result<()> {
        let mut dirs = HashSet::new();
        for (name, file) in backup.files_in(folder) {
            if name.file_name().is_none()
                || !name
                    .components()
                    .all(|part| matches!(part, Component::Normal(_)))
            {
                return Err(self.damaged(MANIFESTS, &backup.info.id));
            }
            let path = to.join(name);
            let dir = path.parent().unwrap_or(to);
            if dirs.insert(dir.to_owned()) {
                create_private_dir(dir)?;
            }
            match written.get(&file.fingerprint) {
                Some(equal) => link_or_copy(&RealDisk, equal, &path).map_err(at(&path))?,
                None => self.download(file, &path, progress)?,
            }
            if !file.fingerprint.is_empty() {
                written.insert(file.fingerprint.clone(), path);
            }
        }
        dirs.iter()
            .try_for_each(|dir| RealDisk.sync_dir(dir).map_err(at(dir)))
    }

    fn download(&self, file: &BackupFile, path: &Path, progress: &dyn Fn(u64)) -> Result<()> {
        let created = File::options()
            .write(true)
            .create_new(true)
            .mode(0o600)
            .open(path);
        let mut out = created.map_err(at(path))?;
        for chunk in &file.chunks {
            let content = self
                .get(CHUNKS, chunk)?
                .ok_or_else(|| self.damaged(CHUNKS, chunk))?;
            out.write_all(&content).map_err(at(path))?;
            progress(content.len() as u64);
        }
        out.sync_all().map_err(at(path))
    }
}
