//! The Unix sockets of the plugins. They have no authentication but their mode.

use std::fs::Permissions;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::Path;

use tokio::fs;
use tokio::net::UnixListener;
use tokio_stream::wrappers::UnixListenerStream;

use crate::error::{CsiError, Result};

/// Listens at `path`, in place of the socket of an earlier process.
pub(crate) async fn listen(path: &Path) -> Result<UnixListenerStream> {
    let listening = async {
        if let Some(dir) = path.parent() {
            fs::create_dir_all(dir).await?;
        }
        let found = fs::symlink_metadata(path).await;
        if found.is_ok_and(|it| it.file_type().is_socket()) {
            fs::remove_file(path).await?;
        }
        let listener = UnixListener::bind(path)?;
        fs::set_permissions(path, Permissions::from_mode(0o600)).await?;
        Ok::<_, std::io::Error>(UnixListenerStream::new(listener))
    };
    let outcome = listening.await;
    outcome.map_err(|error| CsiError::system("listen at", path, error))
}

/// Describes the end of the server at `path`.
pub(crate) fn ended(path: &Path, outcome: Result<(), tonic::transport::Error>) -> Result<()> {
    outcome.map_err(|error| CsiError::system("serve", path, std::io::Error::other(error)))
}
