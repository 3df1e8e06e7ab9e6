//! Adds and removes backups. The member runs one of these calls at a time.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::Read;
use std::path::Path;

use ozone_proto::backup::{BackupFile, BackupInfo, Manifest, Reason};
use ozone_raft::Checkpoint;
use prost::Message;

use super::{CHUNKS, CORRUPT, LABEL, MANIFESTS, Series};
use crate::error::{Result, at};
use crate::source::{Content, SourceFile, total_bytes};

pub(super) const CHUNK_BYTES: u64 = 8 << 20;
/// Each of these backups replaces one that is out of date, so more of them would be of little use.
const KEPT_REPLACEMENTS: u64 = 1;

/// The chunks of a series while a backup is written.
struct Upload<'a> {
    series: &'a Series,
    usable: HashSet<String>,
    corrupt: HashSet<String>,
    added_bytes: u64,
}

impl Upload<'_> {
    fn store(&mut self, source: &SourceFile) -> Result<BackupFile> {
        let Self {
            series,
            usable,
            corrupt,
            added_bytes,
        } = self;
        let (mut file, path): (Box<dyn Read + '_>, &Path) = match &source.content {
            Content::File(path, checkpoint) => {
                let opened = File::open(path);
                let intact = checkpoint.as_ref().map_or(Ok(()), Checkpoint::check_intact);
                (Box::new(intact.and(opened).map_err(at(path))?), path)
            }
            Content::Memory(content) => (Box::new(content.as_slice()), Path::new(&source.name)),
        };
        let mut stored = BackupFile {
            fingerprint: source.fingerprint.clone(),
            ..BackupFile::default()
        };
        loop {
            series.check_running()?;
            let mut content = Vec::new();
            let read = (&mut file).take(CHUNK_BYTES).read_to_end(&mut content);
            let length = read.map_err(at(path))? as u64;
            if length == 0 {
                return Ok(stored);
            }
            let chunk = series.cipher.chunk_name(&content);
            if usable.insert(chunk.clone()) {
                series.put(CHUNKS, &chunk, content)?;
                *added_bytes += length;
                if corrupt.remove(&chunk) {
                    series.store.delete(&series.object(CORRUPT, &chunk))?;
                }
            }
            stored.length += length;
            stored.chunks.push(chunk);
        }
    }
}

impl Series {
    /// Stores a backup of `sources`, and returns `info` with its sizes. Reads no immutable file that is stored already.
    pub(crate) fn add(&self, mut info: BackupInfo, sources: &[SourceFile]) -> Result<BackupInfo> {
        let earlier = self.list()?;
        let sequence = earlier.last().map_or(0, |last| last.sequence) + 1;
        let mut upload = Upload {
            series: self,
            usable: self.usable_chunks()?,
            corrupt: self.names(CORRUPT)?,
            added_bytes: 0,
        };
        let mut known: HashMap<Vec<u8>, BackupFile> = earlier
            .into_iter()
            .flat_map(|backup| backup.files)
            .filter(|file| {
                file.chunks
                    .iter()
                    .all(|chunk| upload.usable.contains(chunk))
            })
            .map(|file| (file.fingerprint.to_vec(), file))
            .collect();
        let mut files = Vec::new();
        for source in sources {
            let file = match known.get(&source.fingerprint[..]) {
                Some(file) if !source.fingerprint.is_empty() => file.clone(),
                _ => upload.store(source)?,
            };
            known.insert(source.fingerprint.to_vec(), file.clone());
            files.push(BackupFile {
                name: source.name.clone(),
                ..file
            });
        }
        info.bytes = total_bytes(files.iter().map(|file| (&file.fingerprint, file.length)));
        info.added_bytes = upload.added_bytes;
        let manifest = Manifest {
            info: Some(info.clone()),
            sequence,
            files,
        };
        let label = format!("{} {}", info.cluster_id, info.created_ms);
        self.store
            .put(&format!("{}/{LABEL}", self.name), label.into_bytes())?;
        self.put(MANIFESTS, &info.id, manifest.encode_to_vec())?;
        Ok(info)
    }

    /// Deletes the whole series, without its key. The label goes last, so that a later call finds the remains.
    pub(crate) fn remove(&self) -> Result<()> {
        for folder in [MANIFESTS, CHUNKS, CORRUPT] {
            for name in self.names(folder)? {
                self.check_running()?;
                self.store.delete(&self.object(folder, &name))?;
            }
            self.store.delete_empty_folder(&self.object(folder, ""));
        }
        self.store.delete(&format!("{}/{LABEL}", self.name))?;
        self.store.delete_empty_folder(&self.name);
        Ok(())
    }

    /// Keeps the newest `keep` intact backups of each reason, one of each of `keep` earlier epochs, and damaged ones until
    /// an intact one follows. Deletes the others, and all unused chunks.
    pub(crate) fn prune(&self, keep: u64) -> Result<()> {
        let backups = self.list()?;
        let mut counts = HashMap::<Reason, u64>::new();
        let (mut ids, mut chunks) = (HashSet::new(), HashSet::new());
        for backup in backups.iter().rev() {
            let is_kept = if backup.info.damage.is_empty() {
                let reason = backup.info.reason();
                let limit = match reason {
                    Reason::Compaction | Reason::Change => KEPT_REPLACEMENTS,
                    Reason::Scheduled | Reason::Manual => keep,
                };
                let count = counts.entry(reason).or_default();
                *count += 1;
                *count <= limit
            } else {
                counts.is_empty()
            };
            if is_kept {
                ids.insert(backup.info.id.clone());
                chunks.extend(backup.chunks().cloned());
            }
        }
        let epochs = std::iter::successors(backups.last(), |it| it.before_epoch(&backups));
        for (backup, _) in epochs.skip(1).zip(0..keep) {
            ids.insert(backup.info.id.clone());
            chunks.extend(backup.chunks().cloned());
        }
        for (folder, kept) in [(MANIFESTS, &ids), (CHUNKS, &chunks), (CORRUPT, &chunks)] {
            for name in self.names(folder)?.difference(kept) {
                self.store.delete(&self.object(folder, name))?;
            }
        }
        Ok(())
    }
}
