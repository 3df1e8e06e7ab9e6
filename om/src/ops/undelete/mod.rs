//! The verbs for the deleted and replaced files that a bucket keeps (docs/guide/undelete.md).
//!
//! A client lists the entries, chooses among them, and names the chosen ones in many small commands. Each command checks
//! the rights on each entry. So the OM has no job to resume: an interrupted client lists the remaining entries.

mod ancestry;
pub mod list;
mod purge;
mod restore;

use ozone_om_schema::KeptFileKey;
use ozone_proto::namespace::{DirRef, KeptFileRow};
use ozone_proto::om::Status;
use ozone_proto::undelete::{DeletedName, Progress, SkippedName};

use crate::error::{OmError, Result, refuse};
use crate::state::apply::Apply;
use crate::state::limits::MAX_ITEMS_READ;
use crate::tables;

/// Most names in one request.
const MAX_NAMES: usize = 1000;

/// Returns a path of a request as the entries have it.
fn normalized(root: &DirRef, path: &str) -> Vec<u8> {
    match root.is_object_store() {
        true => path.into(),
        false => Vec::from_iter(path.split('/').filter(|it| !it.is_empty()))
            .join("/")
            .into(),
    }
}

/// Returns the prefix of the paths below `path`.
fn prefix_below(path: &[u8]) -> Vec<u8> {
    match path.last() {
        None | Some(b'/') => path.to_vec(),
        Some(_) => [path, b"/"].concat(),
    }
}

fn check_count(names: &[DeletedName]) -> Result<()> {
    match names.len() <= MAX_NAMES {
        true => Ok(()),
        false => Err(refuse::invalid(format!(
            "{} names in one request: the limit is {MAX_NAMES}",
            names.len()
        ))),
    }
}

/// Why a command has not dealt with a name as asked.
enum Stop {
    /// The command goes on with the next name.
    Skip(OmError),
    /// The command ends before this name, and keeps its changes.
    Pause,
    /// The whole command fails.
    Fail(OmError),
}

impl From<OmError> for Stop {
    fn from(error: OmError) -> Self {
        Self::Fail(error)
    }
}

/// For the error of a step that has left no partial change.
fn skip(error: OmError) -> Stop {
    match error {
        OmError::Refused { .. } => Stop::Skip(error),
        _ => Stop::Fail(error),
    }
}

/// Calls `change` for the entries of the `names` below `top`, as long as the command's work stays bounded. It returns whether
/// it has changed anything.
fn for_each(
    apply: &mut Apply<'_>,
    (root, top): (&DirRef, &[u8]),
    names: &[DeletedName],
    mut change: impl FnMut(&mut Apply<'_>, &KeptFileKey, &KeptFileRow) -> Result<bool, Stop>,
) -> Result<Progress> {
    let (mut progress, below) = (Progress::default(), prefix_below(top));
    for name in names {
        // The audit log and the recalls know only `top`.
        if name.path != top && !name.path.starts_with(&below) {
            return Err(refuse::invalid("a name is not below the request's path"));
        }
        let of_path = KeptFileKey::of_path(root, &name.path);
        let entries = tables::KEPT_FILE.scan(apply, &of_path, usize::MAX)?;
        let outcome = match entries.iter().find(|it| it.0.order().sequence == name.id) {
            Some((key, entry)) => change(apply, key, entry),
            None => Err(skip(OmError::refused(
                Status::KeyNotFound,
                "it is no longer kept",
            ))),
        };
        match outcome {
            Ok(has_changed) => progress.changed += u32::from(has_changed),
            Err(Stop::Skip(refusal)) => progress.skipped.push(SkippedName {
                path: name.path.clone(),
                reason: refusal.message(),
            }),
            Err(Stop::Pause) => break,
            Err(Stop::Fail(error)) => return Err(error),
        }
        progress.handled += 1;
        if apply.command.items_read.get() >= MAX_ITEMS_READ {
            break;
        }
    }
    Ok(progress)
}
