//! The checkpoints of snapshots in a copy of the database: a backup, a scrub, or a transfer to another OM.
//!
//! A copy links only the live database. It reads the checkpoints where they are, and keeps them from changing.

use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};

use ozone_kv::Verifier;

use super::catalog::{Dir, Pinned};
use super::{Checkpoints, NAME, fault, kept_snapshots, list};
use crate::error::Result;

/// Keeps the checkpoints of one copy. Dropping it blocks, because it removes those that have become unneeded.
pub struct Pin {
    checkpoints: Checkpoints,
    copy: PathBuf,
    pinned: Pinned,
}

impl Pin {
    /// Returns the directories, relative to the database.
    pub fn dirs(&self) -> impl Iterator<Item = String> {
        (self.pinned.dirs.iter()).map(|dir| format!("{NAME}/{}", dir.name()))
    }

    /// Returns false once the database is being replaced. The directories may then have other files.
    pub fn is_intact(&self) -> bool {
        self.checkpoints.is_current(self.pinned.generation)
    }
}

impl fmt::Debug for Pin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Pin({})", self.copy.display())
    }
}

impl Drop for Pin {
    fn drop(&mut self) {
        let unused = self.checkpoints.catalog.lock().unpin(&self.copy);
        if let Err(error) = self.checkpoints.remove_all(unused) {
            tracing::warn!(%error, "cannot remove the checkpoint of a deleted snapshot");
        }
    }
}

impl Checkpoints {
    /// Adds the current checkpoints to the copy of the database in `db_dir`. No command may be applied in between.
    pub fn pin(&self, db_dir: &Path) -> Pin {
        Pin {
            checkpoints: self.clone(),
            copy: db_dir.to_owned(),
            pinned: self.catalog.lock().pin(db_dir),
        }
    }

    fn is_current(&self, generation: u64) -> bool {
        self.catalog.lock().generation() == generation
    }

    /// Verifies the copy of a database in `db_dir`, and then its snapshots. Returns the first damage. The copy is one
    /// with a [`Pin`], or has its own checkpoints.
    pub fn verify(&self, db_dir: &Path, mut verifier: Verifier<'_>) -> Result<Option<String>> {
        let Some(pinned) = self.catalog.lock().pinned_by(db_dir) else {
            let root = db_dir.join(NAME);
            let present = list(&root)?.dirs;
            let outcome = verify(db_dir, (&root, &present), &mut verifier);
            return verifier.finish(outcome);
        };
        let outcome = verify(db_dir, (&self.dir, &pinned.dirs), &mut verifier);
        match self.is_current(pinned.generation) {
            true => verifier.finish(outcome),
            false => Err(fault("the database was replaced during its verification")),
        }
    }
}

/// Describes the first snapshot that has no checkpoint among those `present` in `root`.
fn verify(
    db_dir: &Path,
    (root, present): (&Path, &BTreeSet<Dir>),
    verifier: &mut Verifier<'_>,
) -> Result<Option<String>> {
    let db = verifier.verify(db_dir).map_err(fault)?;
    let mut verified = BTreeSet::new();
    for (id, index) in kept_snapshots(&db)? {
        let found = Dir::among(present, id, index);
        let path = root.join(found.unwrap_or(Dir::Own(id)).name());
        if found.is_none() || !path.try_exists().map_err(fault)? {
            return Ok(Some(format!("{} is missing", path.display())));
        }
        if verified.insert(found) {
            verifier.verify(&path).map_err(fault)?;
        }
    }
    Ok(None)
}
