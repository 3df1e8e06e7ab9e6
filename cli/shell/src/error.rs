//! Command errors, each printed as one line on stderr.

use std::io;
use std::path::{Path, PathBuf};

use ozone_client::ClientError;
use ozone_config::{AddressError, ConfigError};

/// Exit code for an invalid command line.
const EXIT_USAGE: u8 = 2;
/// Exit code for a failed command.
pub(crate) const EXIT_FAILURE: u8 = 255;

/// The reason a command failed.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    /// A command group was given without a subcommand.
    #[error("Missing required subcommand\n{help}")]
    MissingSubcommand {
        /// The group's help text.
        help: String,
    },
    /// An address has too few or too many parts for the command.
    #[error("{0}")]
    Address(&'static str),
    #[error("Invalid URI: scheme {scheme} is not o3")]
    Scheme { scheme: String },
    #[error("Invalid URI: {service} is an OM service, so it must not have a port")]
    ServiceWithPort { service: String },
    /// A malformed host or port.
    #[error(transparent)]
    Host(#[from] AddressError),
    /// An invalid option value.
    #[error("{0}")]
    Argument(String),
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The cluster rejected the request or is unreachable.
    #[error("{}", client_line(.0))]
    Client(#[from] ClientError),
    /// An I/O error on a local file.
    #[error("{}", local_line(path, source))]
    Local { path: PathBuf, source: io::Error },
    #[error("{} exists. Download would overwrite an existing file. Aborting.", .0.display())]
    Exists(PathBuf),
    #[error("Error: token operation failed as token file: {} containing encoded token doesn't exist.", .0.display())]
    NoTokenFile(PathBuf),
    /// The key to read is a directory.
    #[error("NOT_A_FILE {key} is not a file")]
    NotAFile { key: String },
    #[error("cannot move {key} to the trash: {reason}")]
    MoveToTrash { key: String, reason: String },
    /// A key's content is shorter than its recorded size.
    #[error("{key} ended after {got} of {size} bytes")]
    ShortRead { key: String, got: u64, size: u64 },
    #[error("Reference (=first) message digest doesn't match with digest of {key}")]
    DigestMismatch { key: String },
    #[error(
        "FEATURE_NOT_ENABLED S3 multi-tenancy is not supported: use `ozone s3` for keys and bucket policies"
    )]
    NoTenants,
    /// Some operations of a load test failed. Their errors are already on stderr.
    #[error("One or more freon test is failed.")]
    LoadTest,
    #[error("cannot record latencies: {0}")]
    Histogram(#[from] hdrhistogram::CreationError),
    /// The command has run, and its result is bad.
    #[error("{0}")]
    Failed(String),
    #[error("the restore is incomplete: {0}")]
    IncompleteRestore(String),
    #[error("the clone was not created: {0}")]
    FailedClone(String),
    #[error("a worker panicked")]
    Panicked,
    #[error("standard output: {0}")]
    Output(io::Error),
    #[error("standard input: {0}")]
    Input(io::Error),
    #[error("cannot format JSON output: {0}")]
    Json(#[from] serde_json::Error),
}

pub type Result<T, E = CliError> = std::result::Result<T, E>;

impl CliError {
    /// Returns a `map_err` adapter for I/O errors on the local `path`.
    pub(crate) fn local(path: &Path) -> impl FnOnce(io::Error) -> Self + use<> {
        let path = path.to_owned();
        |source| Self::Local { path, source }
    }

    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::MissingSubcommand { .. } | Self::Address(_) => EXIT_USAGE,
            _ => EXIT_FAILURE,
        }
    }

    /// Returns the full error, for `--verbose`.
    pub(crate) fn details(&self) -> String {
        format!("{self:?}")
    }

    /// Returns the text for stderr: the first line only, unless the error includes a help text.
    pub fn report(&self) -> String {
        let text = self.to_string();
        match self {
            Self::MissingSubcommand { .. } => text,
            _ => text.lines().next().unwrap_or_default().to_owned(),
        }
    }
}

fn client_line(error: &ClientError) -> String {
    match error {
        ClientError::Om { status, message } if message == status.as_str_name() => message.clone(),
        ClientError::Om { status, message } => format!("{} {message}", status.as_str_name()),
        other => other.to_string(),
    }
}

fn local_line(path: &Path, source: &io::Error) -> String {
    let path = path.display();
    match source.kind() {
        io::ErrorKind::NotFound => format!("Error: File not found: {path}"),
        io::ErrorKind::PermissionDenied => format!("Error: Access denied: {path}"),
        io::ErrorKind::AlreadyExists => format!("Error: File already exists: {path}"),
        _ => format!("Error: {path}: {source}"),
    }
}

#[cfg(test)]
mod tests {
    use ozone_client::wire::om::Status;

    use super::*;

    #[test]
    fn om_errors_print_a_code_and_a_message() {
        let refused = |message: &str| {
            let status = Status::VolumeNotFound;
            let message = message.to_owned();
            CliError::from(ClientError::Om { status, message })
        };
        let error = refused("Volume xyz is not found\nat line 2");
        assert_eq!(error.report(), "VOLUME_NOT_FOUND Volume xyz is not found");
        assert_eq!(error.exit_code(), 255);
        assert_eq!(refused("VOLUME_NOT_FOUND").report(), "VOLUME_NOT_FOUND");
    }

    #[test]
    fn local_failures_name_the_file() {
        let line =
            |kind| CliError::local(Path::new("sample.txt"))(io::Error::from(kind)).to_string();
        assert_eq!(
            line(io::ErrorKind::NotFound),
            "Error: File not found: sample.txt"
        );
        assert_eq!(
            line(io::ErrorKind::PermissionDenied),
            "Error: Access denied: sample.txt"
        );
    }
}
