//! `ozone admin safemode`. Options and output are those of Apache Ozone, which has no `enter`.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::Result;
use clap::{Args, Subcommand};
use ozone_common::report;
use ozone_common::waiting::Wait;
use ozone_config::{Config, scm_addresses, scm_nodes};
use ozone_proto::scm::GetSafeModeResponse;
use ozone_scm::AdminError;
use serde_json::{Value, json};

use super::target::{DEADLINE, Target, connect};
use crate::output;

const IN: &str = "SCM is in safe mode.";
const OUT: &str = "SCM is out of safe mode.";
/// Interval between the checks of `wait`.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// How long `wait` and `status --all` wait for one reply.
const SHORT_DEADLINE: Duration = Duration::from_secs(3);

/// Arguments of `ozone admin safemode`.
#[derive(Args)]
pub(super) struct SafeModeArgs {
    #[command(flatten)]
    target: Target,
    /// Prints JSON.
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Prints whether the leader, or the SCM of --scm, is in safe mode.
    Status {
        /// Also prints each exit rule.
        #[arg(long)]
        verbose: bool,
        /// Prints the status of every configured SCM.
        #[arg(short, long, conflicts_with = "scm")]
        all: bool,
    },
    /// Waits until SCM is out of safe mode. Exits with 1 after the timeout.
    Wait {
        /// Timeout in seconds.
        #[arg(short, long, default_value_t = 30, value_name = "SECONDS")]
        timeout: u32,
    },
    /// Makes all SCMs leave safe mode, even if their exit rules are not met.
    Exit,
    /// Makes all SCMs enter safe mode until `exit`: they allocate, delete and replicate no blocks.
    Enter,
}

pub(super) async fn run(args: SafeModeArgs, config: Config) -> Result<ExitCode> {
    let config = args.target.select(config)?;
    let address = args.target.scm.as_deref();
    let client = || connect(&config, address, DEADLINE);
    match args.command {
        Command::Status { verbose, all: true } => {
            status_of_all(&config, verbose, args.json).await?
        }
        Command::Status { verbose, .. } => {
            let status = client().await?.safe_mode(address.is_some()).await?;
            let state = if status.on { IN } else { OUT };
            output::either(
                args.json,
                view(&status),
                with_rules(state, &status, verbose),
            )?;
        }
        Command::Wait { timeout } => {
            return wait(
                &config,
                address,
                Duration::from_secs(timeout.into()),
                args.json,
            )
            .await;
        }
        Command::Exit | Command::Enter => {
            let on = matches!(args.command, Command::Enter);
            client().await?.set_safe_mode(on).await?;
            let done = if on {
                IN
            } else {
                "SCM exit safe mode successfully."
            };
            output::either(args.json, json!({ "inSafeMode": on }), done)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn view(status: &GetSafeModeResponse) -> Value {
    let rules = status.rules.iter();
    let rules =
        rules.map(|it| json!({ "name": it.name, "validated": it.validated, "text": it.text }));
    json!({ "inSafeMode": status.on, "rules": rules.collect::<Value>() })
}

fn with_rules(state: &str, status: &GetSafeModeResponse, verbose: bool) -> String {
    let rules = status.rules.iter().filter(|_| verbose);
    let rules = rules.map(|it| format!("\nvalidated:{}, {}, {}", it.validated, it.name, it.text));
    std::iter::once(state.to_owned()).chain(rules).collect()
}

async fn status_of_all(config: &Config, verbose: bool, as_json: bool) -> Result<()> {
    let addresses = scm_addresses(config, "ozone.scm.client.address")?;
    let (mut views, mut lines) = (serde_json::Map::new(), Vec::new());
    for (node, address) in scm_nodes(config)?.iter().zip(addresses) {
        let client = connect(config, Some(&address), SHORT_DEADLINE).await?;
        let (view, state) = match client.safe_mode(true).await {
            Ok(status) => {
                let state = if status.on {
                    "in safe mode"
                } else {
                    "out of safe mode"
                };
                (view(&status), with_rules(state, &status, verbose))
            }
            Err(error @ AdminError::Unavailable(_)) => (
                json!({ "error": error.to_string() }),
                format!("ERROR: {error}"),
            ),
            Err(error) => return Err(error.into()),
        };
        lines.push(format!("{address} [{}]: {state}", node.id));
        views.insert(address, view);
    }
    output::either(as_json, views.into(), lines.join("\n"))
}

async fn wait(
    config: &Config,
    address: Option<&str>,
    timeout: Duration,
    as_json: bool,
) -> Result<ExitCode> {
    let end = Instant::now() + timeout;
    let client = connect(
        config,
        address,
        timeout.clamp(RETRY_INTERVAL, SHORT_DEADLINE),
    )
    .await?;
    // The text form prints its own progress.
    let _wait = as_json.then(|| Wait::begin(|| "the end of safe mode"));
    loop {
        let state = match client.safe_mode(address.is_some()).await {
            Ok(status) if status.on => IN.to_owned(),
            Ok(status) => {
                return output::either(as_json, view(&status), OUT).map(|()| ExitCode::SUCCESS);
            }
            Err(error @ AdminError::Unavailable(_)) => {
                format!("SCM is not available (yet?). Error is {error}.")
            }
            Err(error) => return Err(error.into()),
        };
        let left = end.saturating_duration_since(Instant::now());
        if left.is_zero() {
            output::either(
                as_json,
                json!({ "error": state }),
                format_args!("{state} No more retries."),
            )?;
            report!(
                "ozone: safe mode has not ended within {timeout:?}: see `ozone admin safemode status --verbose`"
            );
            return Ok(ExitCode::FAILURE);
        }
        if !as_json {
            let left = left.as_secs();
            output::line(format_args!(
                "{state} Will retry in 1 sec. Remaining time (sec): {left}"
            ))?;
        }
        tokio::time::sleep(RETRY_INTERVAL.min(left)).await;
    }
}
