//! `ozone freon`: load tests, with Ozone's names, options and summary.
//!
//! A generator runs one operation `-n` times on `-t` workers. Objects are named `<prefix>/<number>`, so that a later
//! run can find and validate them.

mod content;
mod dfsg;
mod ockg;
mod ockv;
mod ombg;
mod omkg;
mod ommg;
mod random_keys;
mod report;
mod runner;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use futures::future::LocalBoxFuture;
use ozone_client::Client;
use ozone_client::objects::KeyName;
use ozone_config::Config;

use crate::args::address::Address;
use crate::args::usage::missing;
use crate::error::Result;
use crate::output::exit;
use crate::shell::Shell;

/// The arguments of `ozone freon`.
#[derive(Debug, Clone, Parser)]
#[command(
    name = "ozone freon",
    about = "Load tests",
    disable_help_subcommand = true
)]
pub struct FreonArgs {
    #[command(subcommand)]
    generator: Option<Generator>,
}

#[derive(Debug, Clone, Subcommand)]
enum Generator {
    /// Write keys with identical content
    #[command(visible_alias = "ozone-client-key-generator")]
    Ockg(ockg::Ockg),
    /// Check that all keys have the same content as the first
    #[command(visible_alias = "ozone-client-key-validator")]
    Ockv(ockv::Ockv),
    /// Create empty keys in the OM, without datanodes
    #[command(visible_alias = "om-key-generator")]
    Omkg(omkg::Omkg),
    /// Look up or list existing keys in the OM
    #[command(visible_alias = "om-metadata-generator")]
    Ommg(ommg::Ommg),
    /// Create buckets
    #[command(visible_alias = "om-bucket-generator")]
    Ombg(ombg::Ombg),
    /// Create volumes, buckets and keys with random names
    #[command(name = "randomkeys", visible_alias = "rk")]
    RandomKeys(random_keys::RandomKeys),
    /// Write files by their `ofs://` paths
    #[command(visible_alias = "dfs-file-generator")]
    Dfsg(dfsg::Dfsg),
}

/// The bucket that a load test uses.
#[derive(Debug, Clone, clap::Args)]
struct TargetBucket {
    /// Volume name
    #[arg(short, long, default_value = "vol1")]
    volume: String,
    /// Bucket name
    #[arg(short, long, default_value = "bucket1")]
    bucket: String,
    /// OM service id, if several are configured
    #[arg(long, value_name = "ID")]
    om_service_id: Option<String>,
}

impl TargetBucket {
    fn key<'a>(&'a self, key: &'a str) -> KeyName<'a> {
        KeyName {
            volume: &self.volume,
            bucket: &self.bucket,
            key,
        }
    }

    async fn client(&self, shell: &Shell<'_>) -> Result<Client> {
        let address = match &self.om_service_id {
            Some(id) => Address::parse(&format!("o3://{id}"))?,
            None => Address::default(),
        };
        shell.client(&address).await.cloned()
    }
}

/// Runs a load test. Prints the summary and errors to stderr, as Apache Ozone does. The exit code is 0 on success, 2 for an invalid
/// command line, and 255 if any operation failed. `revision` is the git revision of the binary.
pub fn run_freon<'a>(
    args: FreonArgs,
    config: &'a Config,
    revision: &'a str,
) -> LocalBoxFuture<'a, ExitCode> {
    Box::pin(async move {
        let shell = Shell::new(config);
        let outcome = match args.generator {
            Some(Generator::Ockg(ockg)) => ockg.run(&shell).await,
            Some(Generator::Ockv(ockv)) => ockv.run(&shell).await,
            Some(Generator::Omkg(omkg)) => omkg.run(&shell).await,
            Some(Generator::Ommg(ommg)) => ommg.run(&shell).await,
            Some(Generator::Ombg(ombg)) => ombg.run(&shell).await,
            Some(Generator::RandomKeys(keys)) => keys.run(&shell, revision).await,
            Some(Generator::Dfsg(dfsg)) => dfsg.run(&shell).await,
            None => Err(missing::<FreonArgs>(None)),
        };
        shell.close().await;
        exit(outcome)
    })
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    fn parse(line: &str) -> Result<FreonArgs, clap::Error> {
        FreonArgs::try_parse_from(["ozone freon"].into_iter().chain(line.split(' ')))
    }

    #[test]
    fn the_command_line_is_consistent() {
        FreonArgs::command().debug_assert();
    }

    #[test]
    fn ozone_command_lines_are_accepted() {
        for line in [
            "ockg -t=1 -n=1 -p warmup",
            "ozone-client-key-generator -t 10 -n 100 -s 1MB -v vol -b bucket -p prefix",
            "ockg --threads 4 --number-of-tests 7 --size 10KB --buffer 1024 --prefix=p",
            "ockg --replication ONE --duration 30s --fail-at-end",
            "ockg -r THREE -f --om-service-id om1",
            "ockg -F ONE",
            "ockv -t 10 -n 100 -v vol -b bucket -p prefix",
        ] {
            parse(line).map(drop).unwrap();
        }
    }

    #[test]
    fn an_invalid_command_line_exits_with_2() {
        for line in [
            "ockg -n 0",
            "ockg -t 0",
            "ockg -s much",
            "ockg --buffer 0",
            "ockg --duration soon",
            "nonsense",
        ] {
            assert_eq!(parse(line).unwrap_err().exit_code(), 2, "{line}");
        }
    }
}
