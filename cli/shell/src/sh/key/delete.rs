//! `ozone sh key delete`: moves a key to the trash if that is enabled, and otherwise deletes it permanently.

use std::time::Duration;

use ozone_client::objects::KeyName;
use ozone_client::ofs::{Ofs, OfsError, OfsPath, Trash, TrashOutcome};
use ozone_config::trash;

use super::VersionTarget;
use crate::error::{CliError, Result};
use crate::output::print_line;
use crate::shell::Shell;

pub(super) async fn run(
    target: VersionTarget,
    bypass_governance: bool,
    shell: &Shell<'_>,
) -> Result<()> {
    let address = target.address(shell).await?;
    let key = address.key()?;
    let client = shell.client(&address).await?;
    // No bypass lets a locked file move.
    if target.version_id.is_none()
        && !bypass_governance
        && let Some(retention) = trash::retention(shell.config())?
    {
        let ofs = Ofs::new(client.clone(), false);
        if let Some(path) = trashable_path(&ofs, key).await? {
            let moved = move_to_trash(&ofs, &path, retention).await?;
            return print_line(&format!("Key moved inside Trash: /{}", moved.key())).await;
        }
    }
    let objects = client.objects().bypassing_governance(bypass_governance);
    Ok(objects.delete_key(key).await?)
}

/// Returns the key's path if the trash applies to it, that is, if it is a file in a filesystem bucket.
async fn trashable_path(ofs: &Ofs, key: KeyName<'_>) -> Result<Option<OfsPath>> {
    // `.` and `..` must not be resolved to another file. The plain delete rejects such keys.
    let relative = key.key.split('/').any(|name| matches!(name, "." | ".."));
    let path = OfsPath::in_bucket(key.volume, key.bucket, key.key);
    let Some(path) = path.ok().filter(|_| !relative) else {
        return Ok(None);
    };
    match ofs.status(&path).await {
        Ok(found) => Ok((!found.is_directory()).then_some(path)),
        Err(OfsError::NotFound | OfsError::NotADirectory | OfsError::Layout { .. }) => Ok(None),
        // A failed lookup must not fall back to permanent deletion.
        Err(OfsError::Client(error)) => Err(error.into()),
        Err(error) => Err(CliError::MoveToTrash {
            key: path.key(),
            reason: error.to_string(),
        }),
    }
}

async fn move_to_trash(ofs: &Ofs, path: &OfsPath, retention: Duration) -> Result<OfsPath> {
    let trash_error = |reason: String| CliError::MoveToTrash {
        key: path.key(),
        reason,
    };
    match Trash::of_caller(ofs, retention)
        .move_to_trash(ofs, path)
        .await
    {
        Ok(TrashOutcome::To(moved)) => Ok(moved),
        Ok(TrashOutcome::InTrash | TrashOutcome::ContainsTrash) => Err(trash_error(
            "Use fs command to delete key from Trash".to_owned(),
        )),
        Err(OfsError::Client(error)) => Err(error.into()),
        Err(error) => Err(trash_error(error.to_string())),
    }
}
