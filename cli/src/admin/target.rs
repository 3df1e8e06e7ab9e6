//! The connection of an `ozone admin` command to SCM, and its output.

use std::fmt::Display;
use std::time::Duration;

use anyhow::{Context, Error, Result, anyhow};
use clap::Args;
use ozone_config::{Config, HostPort};
use ozone_proto::scm::StatusResponse;
use ozone_scm::{AdminClient, ScmOptions};
use serde_json::{Value, json};

use crate::daemon::blocking;
use crate::output;

/// How long a command waits for a leader's reply.
pub(super) const DEADLINE: Duration = Duration::from_secs(30);
/// The port of an address that names none.
const CLIENT_PORT: u16 = 9860;

/// Selects the SCMs that a command calls.
#[derive(Args)]
pub(super) struct Target {
    /// Address of an SCM. Default: the configured SCMs.
    #[arg(long, global = true, value_name = "HOST:PORT")]
    pub(super) scm: Option<String>,
    /// The SCM service, if several are configured.
    #[arg(long, global = true, value_name = "ID")]
    service_id: Option<String>,
}

impl Target {
    /// Returns `config` with the selected service.
    pub(super) fn select(&self, config: Config) -> Result<Config> {
        match &self.service_id {
            Some(id) => config
                .with([("ozone.scm.default.service.id", id.as_str())])
                .map_err(Error::from),
            None => Ok(config),
        }
    }

    pub(super) async fn admin(&self, config: Config, json: bool) -> Result<Admin> {
        let client = connect(&self.select(config)?, self.scm.as_deref(), DEADLINE).await?;
        Ok(Admin { client, json })
    }
}

/// Returns a client of the SCM at `address`, or of the configured SCMs.
pub(super) async fn connect(
    config: &Config,
    address: Option<&str>,
    deadline: Duration,
) -> Result<AdminClient> {
    let parse = |address| {
        HostPort::parse_with(address, CLIENT_PORT)
            .map_err(|_| anyhow!("--scm is {address:?}: expected host:port"))
    };
    let address = address
        .map(parse)
        .transpose()?
        .map(|address| address.to_string());
    let options = ScmOptions::new(config.clone());
    Ok(blocking(move || AdminClient::new(&options, address, deadline)).await??)
}

/// Calls a method of `ScmAdminService` at the leader: `call!(admin.method(request))`.
macro_rules! call {
    ($admin:ident.$method:ident($request:expr)) => {{
        let request = &$request;
        let sent = $admin
            .client
            .call(|mut scm| async move { scm.$method(Clone::clone(request)).await });
        sent.await.map_err(anyhow::Error::from)
    }};
}
pub(super) use call;

/// A client, and the form of output that the user has asked for.
pub(super) struct Admin {
    pub(super) client: AdminClient,
    pub(super) json: bool,
}

impl Admin {
    pub(super) async fn status(&self) -> Result<StatusResponse> {
        Ok(self.client.status().await?)
    }

    /// Prints either `json` or the `lines`.
    pub(super) fn print(&self, json: Value, lines: impl IntoIterator<Item: Display>) -> Result<()> {
        match self.json {
            true => print_json(&json),
            false => lines.into_iter().try_for_each(output::line),
        }
    }

    /// Confirms a change.
    pub(super) fn confirm(&self, message: &str) -> Result<()> {
        self.print(json!({ "message": message }), [message])
    }
}

pub(super) fn print_json(value: &Value) -> Result<()> {
    output::line(ozone_shell::json::pretty(value)?)
}

/// Returns the arguments, or the words of standard input if the only argument is `-`.
pub(super) async fn or_stdin(words: Vec<String>) -> Result<Vec<String>> {
    if words != ["-"] {
        return Ok(words);
    }
    let input = blocking(|| std::io::read_to_string(std::io::stdin())).await?;
    let input = input.context("standard input")?;
    Ok(input.split_whitespace().map(str::to_owned).collect())
}
