//! `ozone admin cert` issues certificates for users and joining servers. It runs on an SCM host: read access to the CA
//! key there allows issuing a certificate for any identity.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use clap::{Subcommand, ValueEnum};
use ozone_common::units::parse_duration_with_unit;
use ozone_config::Config;
use ozone_scm::{CertificateFor, ScmOptions};

use crate::mount_limits::LimitArgs;
use crate::output;

#[derive(Subcommand)]
pub(in crate::admin) enum Command {
    /// Issues a user certificate, for ozone.security.client.certificate.file.
    Client {
        /// User name. The user root administers the cluster, and may act as any user.
        user: String,
        /// Output file. It contains the private key, so only the user should be able to read it.
        file: PathBuf,
        /// Validity period, such as 30d. Default: hdds.x509.default.duration.
        #[arg(long, value_parser = parse_duration_with_unit)]
        valid: Option<Duration>,
    },
    /// Issues the certificate of a mount for all users of a host. It cannot administer the cluster.
    Mount {
        /// Output file, for ozone.security.client.certificate.file. It contains the private key.
        file: PathBuf,
        #[command(flatten)]
        limits: LimitArgs,
        /// Validity period, such as 30d. Default: hdds.x509.default.duration.
        #[arg(long, value_parser = parse_duration_with_unit)]
        valid: Option<Duration>,
    },
    /// Issues the certificate of an S3 or HttpFS gateway.
    Gateway(WebService),
    /// Issues the certificate of Recon.
    Recon(WebService),
    /// Issues a certificate with which new servers enroll, for ozone.security.join.certificate.file.
    Join {
        /// Output file. Keep it secret: its private key lets any host join the cluster as a server.
        file: PathBuf,
        /// Server roles that may enroll, separated by commas.
        #[arg(long = "as", value_delimiter = ',', default_values_t = [ServerRole::Datanode])]
        kinds: Vec<ServerRole>,
        /// Host names and addresses, separated by commas, that a server may claim although they do not resolve to the
        /// address from which it reaches SCM, as behind NAT. `*` allows all.
        #[arg(long = "host", value_delimiter = ',')]
        hosts: Vec<String>,
        /// Validity period, such as 12h.
        #[arg(long, value_parser = parse_duration_with_unit, default_value = "1d")]
        valid: Duration,
    },
}

#[derive(clap::Args)]
pub(in crate::admin) struct WebService {
    /// Output file, for ozone.security.client.certificate.file. It contains the private key.
    file: PathBuf,
    /// The host names and addresses under which the server offers HTTPS, separated by commas. Default: this host's
    /// name.
    #[arg(long = "host", value_delimiter = ',')]
    hosts: Vec<String>,
    /// Validity period, such as 30d. Default: hdds.x509.default.duration.
    #[arg(long, value_parser = parse_duration_with_unit)]
    valid: Option<Duration>,
}

/// The role of a joining server.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(in crate::admin) enum ServerRole {
    Om,
    Datanode,
    Scm,
}

impl std::fmt::Display for ServerRole {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Om => "om",
            Self::Datanode => "datanode",
            Self::Scm => "scm",
        })
    }
}

pub(super) async fn run(cert: Command, config: Config) -> Result<()> {
    let (subject, valid, file) = match cert {
        Command::Client { user, file, valid } => (CertificateFor::User(user), valid, file),
        Command::Mount {
            file,
            limits,
            valid,
        } => (
            CertificateFor::Mount(limits.resolve(&config).await?),
            valid,
            file,
        ),
        Command::Gateway(it) => (CertificateFor::Gateway(it.hosts), it.valid, it.file),
        Command::Recon(it) => (CertificateFor::Recon(it.hosts), it.valid, it.file),
        Command::Join {
            file,
            kinds,
            hosts,
            valid,
        } => {
            let kinds = kinds.iter().map(|kind| kind.to_string().to_uppercase());
            (
                CertificateFor::Servers {
                    kinds: kinds.collect(),
                    hosts,
                },
                Some(valid),
                file,
            )
        }
    };
    ozone_scm::issue(&ScmOptions::new(config), subject, valid, &file).await?;
    output::line(format_args!(
        "wrote {}: it contains a private key, keep it secret",
        file.display()
    ))
}
