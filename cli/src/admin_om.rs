//! `ozone admin om`: administration of the Ozone Manager.

use std::process::ExitCode;

use clap::Subcommand;
use futures::future::LocalBoxFuture;
use ozone_client::Client;
use ozone_client::wire::om::om_request::Body as Request;
use ozone_client::wire::om::om_response::Body as Reply;
use ozone_client::wire::om::{ChecksumRequest, ChecksumResponse, TableChecksum};
use ozone_common::config::Config;
use ozone_common::request;
use serde_json::{Value, json};

use crate::error::Result;
use crate::output::print_json;
use crate::sh::exit;
use crate::shell::connect;

/// The subcommands of `ozone admin om`.
#[derive(Debug, Clone, Subcommand)]
pub enum AdminOmCommand {
    /// Prints checksums of all tables at the leader's applied index (administrators only)
    Checksum,
}

/// Runs the command. The exit codes are those of `ozone sh`.
pub fn run_admin_om(command: AdminOmCommand, config: &Config) -> LocalBoxFuture<'_, ExitCode> {
    Box::pin(async move { exit(request::begin("admin", run(command, config)).await) })
}

async fn run(command: AdminOmCommand, config: &Config) -> Result<()> {
    let client = connect(config).await?;
    match command {
        AdminOmCommand::Checksum => print_json(&to_json(&checksum(&client).await?)).await,
    }
}

/// Polls until the scan is done. The OM delays each reply, so the loop needs no pause.
async fn checksum(client: &Client) -> Result<ChecksumResponse> {
    let (scan_id, _) = client.config().rng.uuid().as_u64_pair();
    loop {
        let request = Request::Checksum(ChecksumRequest { scan_id });
        let call = client.call_om(request, |reply| match reply {
            Reply::Checksum(reply) => Some(reply),
            _ => None,
        });
        let reply = call.await?;
        if reply.done {
            return Ok(reply);
        }
    }
}

fn to_json(reply: &ChecksumResponse) -> Value {
    let hex = |crc: u32| format!("{crc:08x}");
    let entry = |table: &TableChecksum| {
        let summary = json!({ "rows": table.rows, "checksum": hex(table.crc32c) });
        (table.name.clone(), summary)
    };
    json!({
        "appliedIndex": reply.applied_index,
        "checksum": hex(reply.crc32c),
        "tables": Value::Object(reply.tables.iter().map(entry).collect()),
    })
}
