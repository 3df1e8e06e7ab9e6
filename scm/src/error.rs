//! SCM's errors and their mapping to protocol status codes.

use ozone_config::{ConfigError, UnsafeListener};
use ozone_disk::version_file::VersionError;
use ozone_proto::hdds::block::Status;
use ozone_raft::RaftError;
use ozone_security::credentials::CredentialError;
use ozone_security::settings::JOIN_FILE;
use ozone_security::signer::SignError;

use crate::state::machine::StoreError;

/// The failure of a request.
#[derive(Debug, thiserror::Error)]
pub enum ScmError {
    /// This SCM is not the serving leader.
    #[error("this SCM is not the leader")]
    NotLeader,
    /// SCM is in safe mode and does not allocate blocks.
    #[error("SCM is in safe mode: {reason}")]
    SafeMode {
        /// The exit rule that is not met yet.
        reason: String,
    },
    /// No pipeline with the requested replication is open.
    #[error("no open {replication} pipeline: {reason}")]
    NoPipeline {
        /// The requested replication.
        replication: String,
        reason: String,
    },
    /// The cluster is too small for the replication, even if all its datanodes run.
    #[error(
        "replication {replication} needs {needed} datanodes, and this cluster has {known}: add some, or use a replication that needs fewer"
    )]
    TooFewDatanodes {
        /// The requested replication.
        replication: String,
        /// The number of datanodes that it needs.
        needed: usize,
        /// The number of datanodes that have ever registered.
        known: usize,
    },
    /// The block size or count is out of range.
    #[error(
        "cannot allocate {count} blocks of {size} bytes: the size must be 1 to {limit} bytes and the count 1 to {max_count}; keep the client's ozone.scm.block.size within ozone.scm.container.size"
    )]
    BadSize {
        /// Requested number of blocks.
        count: u64,
        /// Requested block size in bytes.
        size: u64,
        /// Maximum block size in bytes.
        limit: u64,
        /// Maximum number of blocks per request.
        max_count: u64,
    },
    /// The replication type or factor is not supported.
    #[error(
        "replication {requested} is not supported: use RATIS/ONE, RATIS/THREE, or a scheme such as EC/rs-3-2-1024k"
    )]
    Unsupported {
        /// The requested type and factor.
        requested: String,
    },
    /// The container, pipeline or datanode does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The state machine refused the command.
    #[error("{0}")]
    Refused(String),
    /// The request is malformed.
    #[error("bad request: {0}")]
    BadRequest(String),
    /// The caller belongs to another cluster.
    #[error("the caller belongs to cluster {theirs}, but this SCM serves cluster {ours}")]
    OtherCluster {
        /// The caller's cluster id.
        theirs: String,
        /// This SCM's cluster id.
        ours: String,
    },
    /// Replication failed.
    #[error(transparent)]
    Raft(RaftError),
    /// The state could not be read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The certificate authority refused or failed.
    #[error("certificate authority: {0}")]
    Authority(String),
    /// SCM is shutting down.
    #[error("SCM is shutting down")]
    ShuttingDown,
}

impl From<RaftError> for ScmError {
    fn from(error: RaftError) -> Self {
        match error {
            RaftError::NotLeader { .. } | RaftError::LeaderChanged { .. } => Self::NotLeader,
            RaftError::ShuttingDown => Self::ShuttingDown,
            other => Self::Raft(other),
        }
    }
}

impl ScmError {
    /// Returns the status code in Ozone's block protocol.
    pub(crate) fn status(&self) -> Status {
        match self {
            // The caller continues with another SCM.
            Self::NotLeader | Self::ShuttingDown | Self::Raft(RaftError::Fatal(_)) => {
                Status::ScmNotLeader
            }
            Self::SafeMode { .. } => Status::SafeModeException,
            Self::NoPipeline { .. } => Status::FailedToFindActivePipeline,
            Self::BadSize { .. } => Status::InvalidBlockSize,
            Self::Unsupported { .. } | Self::TooFewDatanodes { .. } => Status::UnsupportedOperation,
            Self::NotFound(_) => Status::ContainerNotFound,
            Self::Refused(_) => Status::FailedToAllocateContainer,
            Self::Raft(RaftError::Timeout(_)) => Status::Timeout,
            Self::OtherCluster { .. } => Status::ScmNotInitialized,
            Self::BadRequest(_) | Self::Raft(_) | Self::Store(_) => Status::InternalError,
            Self::Authority(_) => Status::InternalError,
        }
    }

    /// Converts to a gRPC status, for services whose responses have no error fields.
    pub(crate) fn grpc(&self) -> tonic::Status {
        let code = match self {
            Self::NotLeader | Self::ShuttingDown => tonic::Code::Unavailable,
            Self::SafeMode { .. } | Self::Refused(_) | Self::OtherCluster { .. } => {
                tonic::Code::FailedPrecondition
            }
            Self::NotFound(_) => tonic::Code::NotFound,
            Self::NoPipeline { .. } | Self::TooFewDatanodes { .. } => {
                tonic::Code::ResourceExhausted
            }
            Self::BadSize { .. } | Self::BadRequest(_) | Self::Unsupported { .. } => {
                tonic::Code::InvalidArgument
            }
            Self::Raft(_) | Self::Store(_) | Self::Authority(_) => tonic::Code::Internal,
        };
        tonic::Status::new(code, self.to_string())
    }
}

impl From<CredentialError> for ScmError {
    fn from(error: CredentialError) -> Self {
        Self::Authority(error.to_string())
    }
}

/// SCM could not be formatted or started.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The settings of backups, or the request for an epoch, are unusable.
    #[error(transparent)]
    Backup(#[from] ozone_backup::BackupError),
    /// The keytab is unusable.
    #[error("{0}: create the keytab with `ktadd` in kadmin")]
    Keytab(String),
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Audit(#[from] ozone_telemetry::audit::AuditError),
    /// The `VERSION` file is invalid or belongs to another cluster.
    #[error(transparent)]
    Version(#[from] VersionError),
    /// The directories are not formatted.
    #[error("{} is not formatted: run `ozone scm --init` first, or `ozone scm --bootstrap` to join running SCMs", dir.display())]
    NotFormatted {
        /// The directory that should contain `VERSION`.
        dir: std::path::PathBuf,
    },
    /// `--init` would create a second cluster.
    #[error("the SCM at {address} already runs a cluster: run `ozone scm --bootstrap` to join it")]
    ClusterExists {
        /// The block service address of the running SCM.
        address: String,
    },
    /// `--bootstrap` found the directories of another cluster's primary.
    #[error(
        "`--init` has created cluster {ours} here, but another SCM runs cluster {theirs}: empty the directories of the wrong one, and bootstrap it"
    )]
    OwnCluster { ours: String, theirs: String },
    /// No running SCM has described its cluster.
    #[error(
        "cannot bootstrap: {reason}: start the primary SCM first (`ozone scm --init`, `ozone scm`), or correct its address"
    )]
    NoCluster { reason: String },
    /// The configuration names no SCM to join.
    #[error(
        "cannot bootstrap the only configured SCM: list all SCMs in ozone.scm.nodes.<service>, or run `ozone scm --init`"
    )]
    NoOtherScm,
    /// A new SCM found the state of an earlier one.
    #[error("{} belongs to an earlier SCM, whose VERSION file is gone: remove it, then run `ozone scm --bootstrap` again", path.display())]
    Leftover { path: std::path::PathBuf },
    /// Only the `VERSION` file is left of a member. It has forgotten its votes, so its id must not be used again.
    #[error("the database and the Raft log of this SCM are gone: restore them, or remove {} and run `ozone scm --bootstrap`", dir.display())]
    StateLost {
        /// The directory that contains `VERSION`.
        dir: std::path::PathBuf,
    },
    /// A new SCM has no credentials for its first calls.
    #[error(
        "security is on (ozone.security.enabled), and {JOIN_FILE} is not set: set it to a file created by `ozone admin cert join --as scm` on an SCM host"
    )]
    NoJoinFile,
    /// A new SCM did not get its sub-CA certificate.
    #[error(transparent)]
    Sign(#[from] SignError),
    /// The process is shutting down.
    #[error("the process is shutting down")]
    ShuttingDown,
    /// The cluster id is malformed.
    #[error("cluster id {found:?} should be CID-<uuid>")]
    ClusterId {
        /// The malformed id.
        found: String,
    },
    /// A listener would be exposed to the network without TLS.
    #[error(transparent)]
    Unsafe(#[from] UnsafeListener),
    /// An address is in use or is not local.
    #[error("{what}: {reason}")]
    Bind {
        /// The listener's name.
        what: &'static str,
        /// The cause and the remedy.
        reason: String,
    },
    /// An address cannot be resolved.
    #[error("{key} is {address}: {reason}")]
    Listen {
        /// The configuration key.
        key: &'static str,
        /// The configured address.
        address: String,
        /// The resolver's error.
        reason: String,
    },
    /// This SCM cannot be identified among the configured SCMs.
    #[error("{0}")]
    Members(String),
    /// The database cannot be opened.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The Raft log is missing or does not match the database.
    #[error("{key}: {source}")]
    Log {
        /// The configuration key of the log directory.
        key: String,
        source: RaftError,
    },
    /// The Raft group cannot be opened.
    #[error(transparent)]
    Raft(#[from] RaftError),
    /// The certificate authority cannot be created or loaded.
    #[error("certificate authority in {}: {reason}", dir.display())]
    Authority {
        /// The CA directory.
        dir: std::path::PathBuf,
        reason: String,
    },
    /// TLS is enabled but cannot be set up.
    #[error("TLS: {0}")]
    Tls(String),
    /// A directory or file cannot be created.
    #[error("{}: {source}", path.display())]
    Io {
        path: std::path::PathBuf,
        source: std::io::Error,
    },
    /// No leader was elected within the timeout.
    #[error("no leader within {0:?}")]
    NoLeader(std::time::Duration),
}
