//! `ozone mirror`: connects each end to its own cluster, and starts the transfer.

mod arguments;

use std::io::IsTerminal;
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Error, Result, bail};
use clap::Args;
use ozone_client::Client;
use ozone_config::{Config, ConfigSources};
use ozone_mirror::transfers::{self, Destination};
use ozone_mirror::{Bucket, ImportOptions, Protection, Render, RoundOptions, StoreOptions};
use serde_json::Value;

use self::arguments::{Ends, MirrorCommand, RoundArgs};
use crate::host::credentials::{self, Holder};

/// The exit code after a copy that lacks files.
const INCOMPLETE: u8 = 3;

/// Arguments of `ozone mirror`.
#[derive(Args)]
pub(crate) struct MirrorArgs {
    #[command(subcommand)]
    command: MirrorCommand,
    /// Prints each result as one line of JSON. This is the default unless the output is a terminal.
    #[arg(long, global = true)]
    json: bool,
}

pub(crate) async fn run(args: MirrorArgs, config: &Config) -> Result<ExitCode> {
    let render: Render = if !args.json && std::io::stdout().is_terminal() {
        ozone_shell::table_of_json
    } else {
        Value::to_string
    };
    let mut run = Run {
        config,
        render,
        waived: Vec::new(),
        is_import: matches!(args.command, MirrorCommand::Import { .. }),
        clients: Vec::new(),
    };
    if let MirrorCommand::Run { ends, .. }
    | MirrorCommand::Restore { ends, .. }
    | MirrorCommand::Verify { ends, .. }
    | MirrorCommand::Import { ends, .. }
    | MirrorCommand::Failback { ends, .. } = &args.command
    {
        run.waived.clone_from(&ends.waive);
    }
    let outcome = Box::pin(run.dispatch(args.command)).await;
    for client in run.clients {
        client.close().await;
    }
    Ok(match outcome? {
        0 => ExitCode::SUCCESS,
        _ => ExitCode::from(INCOMPLETE),
    })
}

/// One execution of the command.
struct Run<'a> {
    config: &'a Config,
    render: Render,
    waived: Vec<Protection>,
    is_import: bool,
    /// The connections so far, which must be closed at the end.
    clients: Vec<Client>,
}

impl Run<'_> {
    /// Returns the number of omitted, skipped and damaged files.
    async fn dispatch(&mut self, command: MirrorCommand) -> Result<u64> {
        let render = self.render;
        Ok(match command {
            MirrorCommand::Run { ends, .. } | MirrorCommand::Verify { ends, .. }
                if is_store(&ends.from) =>
            {
                bail!("an S3 store cannot be the source: use `ozone mirror restore` or `import`")
            }
            MirrorCommand::Run {
                ends,
                every,
                discard_changes,
                options,
            } => {
                let mut source = self.open_from(&ends).await?;
                if every.is_some() {
                    source.client = source.client.in_background();
                }
                let target = self.end(&ends.to, ends.to_conf.as_deref()).await?;
                let choices = self.choices(&ends, discard_changes);
                Box::pin(transfers::mirror(
                    &source,
                    &target,
                    every,
                    options.into(),
                    None,
                    choices,
                ))
                .await?
            }
            MirrorCommand::Verify {
                ends,
                repair,
                options,
            } => Box::pin(self.verify(&ends, repair.then(|| options.into()))).await?,
            MirrorCommand::Import { ends, options } => {
                let (to, choices) = (self.open_to(&ends).await?, self.choices(&ends, false));
                let options = ImportOptions {
                    interim: options.interim,
                    hidden_keys: options.hidden_keys,
                };
                transfers::import(&ends.from, &to, &options, choices).await?
            }
            MirrorCommand::Restore { ends, round } => {
                let (to, choices) = (self.open_to(&ends).await?, self.choices(&ends, false));
                let from = self.end(&ends.from, ends.from_conf.as_deref()).await?;
                transfers::restore(&from, round.as_deref(), &to, choices).await?
            }
            MirrorCommand::Failback {
                ends,
                discard_changes,
            } => {
                let (target, source) = (self.open_from(&ends).await?, self.open_to(&ends).await?);
                transfers::fail_back(&target, &source, self.choices(&ends, discard_changes)).await?
            }
            MirrorCommand::Failover { target, force } => {
                let target = self.open(&target, None).await?;
                Box::pin(transfers::fail_over(&target, force)).await?;
                Box::pin(transfers::status(
                    &Destination::Bucket(Box::new(target)),
                    render,
                ))
                .await?;
                0
            }
            MirrorCommand::Status { target } => {
                let target = self.end(&target, None).await?;
                Box::pin(transfers::status(&target, render)).await?;
                0
            }
        })
    }

    /// Returns the number of problems that are left. A store is verified without its source, which may be lost.
    async fn verify(&mut self, ends: &Ends, repair: Option<StoreOptions>) -> Result<u64> {
        let choices = self.choices(ends, false);
        let (findings, target) = if is_store(&ends.to) {
            let findings = transfers::verify_store(&ends.to, choices).await?;
            (findings, Destination::Store(ends.to.clone()))
        } else {
            let (source, target) = (self.open_from(ends).await?, self.open_to(ends).await?);
            let findings = transfers::verify_bucket(&source, &target, choices).await?;
            (findings, Destination::Bucket(Box::new(target)))
        };
        findings.report(self.render)?;
        let mut left = findings.repairable();
        if let Some(options) = repair.filter(|_| left > 0) {
            let source = self.open_from(ends).await?;
            left = transfers::mirror(&source, &target, None, options, Some(&findings), choices)
                .await?;
            left += findings.locked;
        }
        Ok(left + findings.unverified)
    }

    fn choices(&self, ends: &Ends, discards_changes: bool) -> RoundOptions {
        RoundOptions {
            bandwidth: ends.bandwidth,
            discards_changes,
            render: self.render,
        }
    }

    async fn open_from(&mut self, ends: &Ends) -> Result<Bucket> {
        self.open(&ends.from, ends.from_conf.as_deref()).await
    }

    async fn open_to(&mut self, ends: &Ends) -> Result<Bucket> {
        self.open(&ends.to, ends.to_conf.as_deref()).await
    }

    async fn end(&mut self, address: &str, file: Option<&Path>) -> Result<Destination> {
        Ok(match is_store(address) {
            true => Destination::Store(address.to_owned()),
            false => Destination::Bucket(Box::new(self.open(address, file).await?)),
        })
    }

    /// Connects to a bucket, with the configuration file of its cluster if it has one.
    async fn open(&mut self, address: &str, file: Option<&Path>) -> Result<Bucket> {
        let config = file.map_or_else(|| Ok(self.config.clone()), load)?;
        let connected = Box::pin(ozone_shell::connect_to_bucket(address, &config)).await;
        let (client, volume, name) =
            connected.map_err(|error| Error::from_boxed(error).context(address.to_owned()))?;
        self.clients.push(client.clone());
        // As a gateway would create it: the users that move in must be able to list their buckets.
        if self.is_import && volume == config.get_str(crate::people::S3_VOLUME_KEY)? {
            client.accounts().ensure_s3_volume(&volume).await?;
        }
        let bucket = Bucket {
            client,
            volume,
            name,
            waived: self.waived.clone(),
        };
        Ok(bucket.resolved().await?)
    }
}

impl From<RoundArgs> for StoreOptions {
    fn from(RoundArgs { decrypt, keep_for }: RoundArgs) -> Self {
        Self { decrypt, keep_for }
    }
}

fn is_store(address: &str) -> bool {
    address.starts_with("s3://")
}

/// The environment and `--set` describe the other cluster, so they do not apply.
fn load(file: &Path) -> Result<Config> {
    let sources = ConfigSources {
        conf: Some(file.to_owned()),
        env: Vec::new(),
        sets: Vec::new(),
        skips_package: true,
    };
    credentials::select(Config::load(&sources)?, &[Holder::Administrator])
}
