//! The command line of `ozone sh`.

mod acl;
mod bucket;
mod clone;
mod conversion;
mod draft;
mod journal;
mod kept_files;
mod key;
mod lifecycle;
mod object_lock;
mod page;
mod quota;
mod recursive;
mod script;
mod snapshot;
pub(crate) mod tenant;
mod token;
mod volume;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use futures::future::LocalBoxFuture;
use ozone_client::wire::om::ozone_obj::ObjectType;
use ozone_config::Config;
use ozone_telemetry::request;

use crate::args::usage::missing;
use crate::error::{CliError, Result};
use crate::output::{exit, print_stderr};
use crate::sh::acl::AclCommand;
use crate::sh::bucket::BucketCommand;
use crate::sh::draft::DraftCommand;
use crate::sh::key::KeyCommand;
use crate::sh::snapshot::SnapshotCommand;
use crate::sh::tenant::TenantArgs;
use crate::sh::token::TokenCommand;
use crate::sh::volume::VolumeCommand;
use crate::shell::Shell;

/// The arguments of `ozone sh`.
#[derive(Debug, Clone, Parser)]
#[command(
    name = "ozone sh",
    about = "Volumes, buckets and keys",
    disable_help_subcommand = true
)]
pub struct ShArgs {
    /// Print full error details
    #[arg(long, global = true)]
    verbose: bool,
    /// Run this command line; may be repeated, and stops at the first failure
    #[arg(long, value_name = "COMMAND", conflicts_with = "interactive")]
    execute: Vec<String>,
    /// Read command lines from standard input
    #[arg(long)]
    interactive: bool,
    #[command(subcommand)]
    noun: Option<Noun>,
}

#[derive(Debug, Clone, Subcommand)]
enum Noun {
    /// Create, show, list and delete volumes
    #[command(visible_alias = "vol", disable_help_subcommand = true)]
    Volume {
        #[command(subcommand)]
        command: Option<VolumeCommand>,
    },
    /// Create, show, list and delete buckets
    #[command(disable_help_subcommand = true)]
    Bucket {
        #[command(subcommand)]
        command: Option<BucketCommand>,
    },
    /// Upload, download, show, list, rename and delete keys
    #[command(disable_help_subcommand = true)]
    Key {
        #[command(subcommand)]
        command: Option<KeyCommand>,
    },
    /// List, recover and delete the unpublished objects (drafts) that mounts have left in an object-store bucket
    #[command(disable_help_subcommand = true)]
    Draft {
        #[command(subcommand)]
        command: Option<DraftCommand>,
    },
    /// Fails: multi-tenancy is not supported
    #[command(hide = true)]
    User(TenantArgs),
    /// Show and change the ACLs of key prefixes
    #[command(disable_help_subcommand = true)]
    Prefix {
        #[command(subcommand)]
        command: Option<AclCommand>,
    },
    /// Take, show, list, compare, rename and delete snapshots of buckets
    #[command(disable_help_subcommand = true)]
    Snapshot {
        #[command(subcommand)]
        command: Option<SnapshotCommand>,
    },
    /// Get, show, renew and cancel delegation tokens
    #[command(disable_help_subcommand = true)]
    Token {
        #[command(subcommand)]
        command: Option<TokenCommand>,
    },
}

/// Runs a command. Prints its output to stdout and errors to stderr. The exit code is 0 on success, 2 for an invalid
/// command line, and 255 if the command failed.
pub fn run_sh(args: ShArgs, config: &Config) -> LocalBoxFuture<'_, ExitCode> {
    Box::pin(async move {
        match &args.noun {
            None if args.interactive => script::interact(config).await,
            None if !args.execute.is_empty() => script::execute(&args.execute, config).await,
            _ => run_command(args, config).await,
        }
    })
}

pub(crate) async fn run_command(args: ShArgs, config: &Config) -> ExitCode {
    if args.interactive || !args.execute.is_empty() {
        let remedy = "--execute and --interactive cannot be part of another command";
        return exit(Err(CliError::Argument(remedy.to_owned())));
    }
    let (shell, verbose) = (Shell::new(config), args.verbose);
    let work = async {
        let outcome = run(args, &shell).await;
        shell.close().await;
        outcome
    };
    let outcome = request::begin("sh", Box::pin(work)).await;
    if let (Err(error), true) = (&outcome, verbose) {
        print_stderr(&error.details());
    }
    exit(outcome)
}

async fn run(args: ShArgs, shell: &Shell<'_>) -> Result<()> {
    match args.noun {
        Some(Noun::Volume {
            command: Some(command),
        }) => command.run(shell).await,
        Some(Noun::Bucket {
            command: Some(command),
        }) => command.run(shell).await,
        Some(Noun::Key {
            command: Some(command),
        }) => command.run(shell).await,
        Some(Noun::Snapshot {
            command: Some(command),
        }) => command.run(shell).await,
        Some(Noun::Prefix {
            command: Some(command),
        }) => command.run(shell, ObjectType::Prefix).await,
        Some(Noun::Token {
            command: Some(command),
        }) => command.run(shell).await,
        Some(Noun::Draft {
            command: Some(command),
        }) => command.run(shell).await,
        Some(Noun::Draft { command: None }) => Err(missing::<ShArgs>(Some("draft"))),
        Some(Noun::Token { command: None }) => Err(missing::<ShArgs>(Some("token"))),
        Some(Noun::Prefix { command: None }) => Err(missing::<ShArgs>(Some("prefix"))),
        Some(Noun::Snapshot { command: None }) => Err(missing::<ShArgs>(Some("snapshot"))),
        Some(Noun::User(user)) => user.refuse(),
        Some(Noun::Volume { command: None }) => Err(missing::<ShArgs>(Some("volume"))),
        Some(Noun::Bucket { command: None }) => Err(missing::<ShArgs>(Some("bucket"))),
        Some(Noun::Key { command: None }) => Err(missing::<ShArgs>(Some("key"))),
        None => Err(missing::<ShArgs>(None)),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    fn parse(line: &str) -> Result<ShArgs, clap::Error> {
        let words = line.split(' ').filter(|word| !word.is_empty());
        ShArgs::try_parse_from(["ozone sh"].into_iter().chain(words))
    }

    #[test]
    fn the_command_line_is_consistent() {
        ShArgs::command().debug_assert();
    }

    #[test]
    fn ozone_command_lines_are_accepted() {
        for line in [
            "volume create vol -u bilbo --space-quota 10GB --namespace-quota=5",
            "vol create vol --user=bilbo --quota 1TB",
            "volume list",
            "volume ls / -a",
            "volume list -u=bilbo -l1 -s a -p b",
            "bucket create vol/b --layout FSO -t RATIS -r ONE",
            "bucket create vol/b -l obs --type ratis --replication THREE -u bilbo",
            "bucket create vol/b --layout File_System_Optimized --replication-type=RATIS",
            "bucket ls vol --length=2 --start=x --prefix=y",
            "key put vol/b/k file -t EC -r rs-3-2-1024k",
            "key get vol/b/k . -f",
            "key get --force vol/b/k file",
            "key cat o3://om/vol/b/k",
            "key list vol/b --all",
            "key rename vol/b from to",
            "key delete vol/b/k",
            "snapshot create vol/b",
            "snapshot create vol/b s1",
            "snapshot ls vol/b -a",
            "snapshot diff vol/b s1 s2 -r --json -p 10 -t 5",
            "snapshot snapshotDiff vol/b s1 s2 --get-report",
            "snapshot listDiff vol/b --job-status done",
            "snapshot lsDiffJob vol/b --all-status -l 5",
            "bucket delete -r --yes vol/b",
            "bucket delete vol/b --recursive",
            "bucket delete vol/b -y",
            "volume delete -r -y vol",
            "--verbose volume info vol",
            "volume info vol --verbose",
        ] {
            parse(line).map(drop).unwrap();
        }
    }

    #[test]
    fn an_invalid_command_line_exits_with_2() {
        for line in [
            "volume create",
            "volume create vol --no-such-option",
            "bucket create vol/b --layout Invalid",
            "key put vol/b/k file --type invalid",
            "key put vol/b/k",
            "key rename vol/b from",
            "key list vol/b -l many",
            "bouquet list",
        ] {
            let error = parse(line).unwrap_err();
            assert_eq!(error.exit_code(), 2, "{line}");
            assert!(error.to_string().contains("Usage: "), "{error}");
        }
    }

    #[test]
    fn an_unknown_replication_type_gives_ozones_error() {
        for kind in ["STAND_ALONE", "CHAINED", "no-such-kind"] {
            let error = parse(&format!("key put vol/b/k file --type {kind}")).unwrap_err();
            let text = error.to_string();
            assert!(text.contains(&format!("Invalid value '{kind}'")), "{text}");
            assert!(text.contains("RATIS, EC"), "{text}");
        }
    }

    #[tokio::test]
    async fn a_group_without_a_subcommand_lists_its_subcommands() {
        let config = Config::default();
        for (line, offered) in [("", "bucket"), ("volume", "create"), ("key", "rename")] {
            let error = run(parse(line).unwrap(), &Shell::new(&config))
                .await
                .unwrap_err();
            let text = error.report();
            assert!(text.starts_with("Missing required subcommand"), "{text}");
            assert!(text.contains(offered), "{text}");
            assert_eq!(error.exit_code(), 2);
        }
    }

    #[tokio::test]
    async fn arguments_are_validated_before_connecting() {
        let config = Config::default();
        for (line, expected) in [
            ("volume info /", "Volume name is required"),
            ("bucket info vol", "Bucket name is required."),
            ("key info vol/b", "Key name is missing."),
            (
                "bucket create vol/b/k",
                "Invalid bucket name. Delimiters (/) not allowed in bucket name",
            ),
            (
                "key put vol/b/k /no/such/file",
                "Error: File not found: /no/such/file",
            ),
            (
                "volume list vol",
                "Invalid URI. Volume/bucket/key elements should not been used",
            ),
            (
                "key list vol/b -l 0",
                "List length should be a positive number",
            ),
            (
                "volume create vol --quota 0",
                "Invalid value for space quota: 0",
            ),
        ] {
            let shell = Shell::new(&config);
            let error = run(parse(line).unwrap(), &shell).await.unwrap_err();
            assert_eq!(error.report(), expected, "{line}");
            let is_address = expected.contains("name") || expected.contains("URI");
            assert_eq!(
                error.exit_code(),
                if is_address { 2 } else { 255 },
                "{line}"
            );
        }
    }
}
