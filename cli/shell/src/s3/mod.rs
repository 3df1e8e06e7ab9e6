//! `ozone s3`: manages the secrets that sign S3 requests. [`crate::s3::access`] has its other commands.

mod access;
mod controls;

use std::collections::BTreeMap;
use std::io::{BufRead, Write};
use std::process::ExitCode;

use clap::{Parser, Subcommand};
use futures::future::LocalBoxFuture;
use ozone_client::Client;
use ozone_config::Config;
use ozone_telemetry::request;

use crate::args::address::Address;
use crate::args::usage::missing;
use crate::error::{CliError, Result};
use crate::output::{exit, print_json, print_line};
use crate::s3::access::AccessCommand;
use crate::shell::Shell;

/// The arguments of `ozone s3`.
#[derive(Debug, Clone, Parser)]
#[command(
    name = "ozone s3",
    about = "Manage S3 keys and bucket policies",
    disable_help_subcommand = true
)]
pub struct S3Args {
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Clone, Subcommand)]
enum Command {
    /// Create an S3 secret for a user who has none; it is shown only once
    #[command(name = "getsecret", visible_alias = "get-secret")]
    Get {
        #[command(flatten)]
        user: User,
        #[command(flatten)]
        output: OutputFormat,
    },
    /// Set or replace a user's secret
    #[command(name = "setsecret", visible_alias = "set-secret")]
    Set {
        #[command(flatten)]
        user: User,
        /// The secret (at least 8 characters)
        #[arg(short, long = "secret", visible_alias = "secretKey")]
        secret: String,
        #[command(flatten)]
        output: OutputFormat,
    },
    /// Revoke a user's secret
    #[command(name = "revokesecret", visible_alias = "revoke-secret")]
    Revoke {
        #[command(flatten)]
        user: User,
        /// Do not ask for confirmation
        #[arg(short)]
        yes: bool,
    },
    #[command(flatten)]
    Access(AccessCommand),
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct User {
    /// User name (default: the current user); only administrators may name another user
    #[arg(short, long)]
    user: Option<String>,
    /// OM service id
    #[arg(long = "om-service-id", value_name = "ID")]
    pub(crate) service: Option<String>,
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct OutputFormat {
    /// Print shell commands that export the credentials for AWS tools
    #[arg(short, long)]
    export: bool,
    /// Print JSON
    #[arg(long, conflicts_with = "export")]
    json: bool,
}

/// Runs a command. Exit codes are the same as for `ozone sh`.
pub fn run_s3(args: S3Args, config: &Config) -> LocalBoxFuture<'_, ExitCode> {
    Box::pin(async move {
        let shell = Shell::new(config);
        let work = async {
            let outcome = run(args, &shell).await;
            shell.close().await;
            outcome
        };
        exit(request::begin("sh", work).await)
    })
}

async fn run(args: S3Args, shell: &Shell<'_>) -> Result<()> {
    let Some(command) = args.command else {
        return Err(missing::<S3Args>(None));
    };
    let service = match &command {
        Command::Get { user, .. } | Command::Set { user, .. } | Command::Revoke { user, .. } => {
            user.service.as_deref()
        }
        Command::Access(command) => command.service(),
    };
    let address = Address::parse(
        &service.map_or_else(|| "/".to_owned(), |service| format!("o3://{service}/")),
    )?;
    let client = shell.client(&address).await?;
    let objects = client.objects();
    match command {
        Command::Get { user, output } => {
            let secret = objects.accounts().get_s3_secret(&user.name(client)).await?;
            output.print(&user.name(client), &secret, None).await
        }
        Command::Set {
            user,
            secret,
            output,
        } => {
            objects
                .accounts()
                .set_s3_secret(&user.name(client), &secret)
                .await?;
            output.print(&user.name(client), &secret, None).await
        }
        Command::Revoke { user, yes } => {
            if !yes && !confirmed(&user.name(client)).await? {
                return print_line("Operation cancelled.").await;
            }
            objects
                .accounts()
                .revoke_s3_secret(&user.name(client))
                .await?;
            print_line("S3 secret revoked.").await
        }
        Command::Access(command) => {
            command
                .run(client, shell.config().get_str("ozone.s3g.volume.name")?)
                .await
        }
    }
}

impl User {
    pub(crate) fn name(&self, client: &Client) -> String {
        self.user.as_ref().unwrap_or(&client.caller().user).clone()
    }
}

impl OutputFormat {
    pub(crate) async fn print(&self, id: &str, secret: &str, token: Option<&str>) -> Result<()> {
        let parts = [
            ("AWS_ACCESS_KEY_ID", "awsAccessKey", id),
            ("AWS_SECRET_ACCESS_KEY", "awsSecret", secret),
        ];
        let token = token.map(|token| ("AWS_SESSION_TOKEN", "awsSessionToken", token));
        let parts = parts.into_iter().chain(token);
        if self.json {
            let fields = BTreeMap::from_iter(parts.map(|(_, label, value)| (label, value)));
            return print_json(&fields).await;
        }
        for (variable, label, value) in parts {
            let line = match self.export {
                true => format!("export {variable}={}", shell_quote(value)),
                false => format!("{label}={value}"),
            };
            print_line(&line).await?;
        }
        Ok(())
    }
}

/// Quotes `text` as one literal word for a POSIX shell.
fn shell_quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Prompts for confirmation, on a blocking thread.
async fn confirmed(user_name: &str) -> Result<bool> {
    let prompt = format!("Enter 'y' to confirm S3 secret revocation for '{user_name}': ");
    let confirmation = tokio::task::spawn_blocking(move || {
        let mut out = std::io::stdout();
        write!(out, "{prompt}").and_then(|()| out.flush())?;
        let mut line = String::new();
        std::io::stdin().lock().read_line(&mut line)?;
        Ok(line.trim().eq_ignore_ascii_case("y"))
    });
    let confirmation = confirmation.await.map_err(|_| CliError::Panicked)?;
    confirmation.map_err(CliError::Output)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn ozone_command_lines_are_accepted() {
        S3Args::command().debug_assert();
        for line in [
            "getsecret",
            "get-secret -u bilbo -e",
            "getsecret --user=bilbo --om-service-id=om",
            "setsecret -s 12345678",
            "set-secret --secret=12345678 -u bilbo -e",
            "revokesecret -y",
            "revoke-secret -u bilbo",
        ] {
            S3Args::try_parse_from(["ozone s3"].into_iter().chain(line.split(' '))).unwrap();
        }
    }

    #[test]
    fn exported_values_are_quoted_for_the_shell() {
        assert_eq!(shell_quote("bilbo"), "'bilbo'");
        assert_eq!(shell_quote("a'; $(b)"), r"'a'\''; $(b)'");
    }
}
