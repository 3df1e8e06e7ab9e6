//! `ozone webhook`: the receivers of the events of buckets (docs/guide/events.md).

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand};
use ozone_client::{Client, ClientConfig};
use ozone_common::units::rounded_duration;
use ozone_config::Config;
use ozone_proto::webhook::{DeliveryReport, Webhook, WebhookReport};
use serde_json::{Value, json};

use crate::daemon::blocking;
use crate::output;

#[derive(Subcommand)]
pub(crate) enum WebhookCommand {
    /// Adds a webhook. Running it again replaces all its settings, and keeps the events that are not delivered yet.
    Add(AddArgs),
    /// Lists the webhooks, with the delivery lag, the last error and the gaps in the events of each bucket.
    List {
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Removes a webhook, and the rules of all buckets that name it.
    Remove {
        /// Name of the webhook.
        name: String,
    },
}

#[derive(Args)]
pub(crate) struct AddArgs {
    /// A short name, such as `indexer`. It becomes part of the ARN.
    name: String,
    /// The URL to which the leading OM posts each event.
    url: String,
    /// A file with a token, which each request sends as `Authorization: Bearer TOKEN`.
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// A PEM file with the CA that signed the receiver's certificate. Default: the system's CAs.
    #[arg(long, value_name = "FILE")]
    authority: Option<PathBuf>,
    /// A user whose buckets may send events to this webhook. May be repeated. Default: all users.
    #[arg(long, value_name = "NAME")]
    user: Vec<String>,
}

pub(crate) async fn run(command: WebhookCommand, config: Config) -> Result<()> {
    let client =
        Client::connect(blocking(move || ClientConfig::from_config(&config)).await??).await?;
    let webhooks = client.webhooks();
    match command {
        WebhookCommand::Add(args) => {
            let name = args.name.clone();
            let webhook = blocking(move || settings(args)).await??;
            webhooks.set(&name, Some(webhook)).await?;
            output::line(format!("Buckets can send their events to {}", arn(&name)))
        }
        WebhookCommand::Remove { name } => {
            let buckets = webhooks.set(&name, None).await?;
            output::line(format!(
                "Removed the webhook {name}. Buckets that have lost rules: {buckets}."
            ))
        }
        WebhookCommand::List { json } => {
            let all = webhooks.list().await?;
            let text = match all.is_empty() {
                true => "The cluster has no webhook: see `ozone webhook add`.".to_owned(),
                false => Vec::from_iter(all.iter().map(to_text)).join("\n"),
            };
            output::either(json, all.iter().map(to_json).collect(), text)
        }
    }
}

/// Reads the files that the options name. Blocking.
fn settings(args: AddArgs) -> Result<Webhook> {
    let read = |path: PathBuf| -> Result<String> {
        let text = std::fs::read_to_string(&path)
            .with_context(|| format!("cannot read {}", path.display()))?;
        ensure!(!text.trim().is_empty(), "{} is empty", path.display());
        Ok(text.trim().to_owned())
    };
    Ok(Webhook {
        url: args.url,
        token: args.token_file.map(read).transpose()?.unwrap_or_default(),
        authority: args.authority.map(read).transpose()?.unwrap_or_default(),
        users: args.user,
    })
}

fn arn(name: &str) -> String {
    format!("arn:minio:sqs::{name}:webhook")
}

fn describe(delivery: &DeliveryReport) -> String {
    let DeliveryReport {
        bucket,
        author,
        gaps,
        error,
        ..
    } = delivery;
    let lag = rounded_duration(Duration::from_millis(delivery.lag_ms));
    let state = format!("{bucket}: set by {author}, lag {lag}, gaps {gaps}");
    match error.is_empty() {
        true => state,
        false => format!("{state}, failing: {error}"),
    }
}

fn to_text(report: &WebhookReport) -> String {
    let webhook = report.webhook.clone().unwrap_or_default();
    let only_if = |condition: bool, text: &str| String::from(if condition { text } else { "" });
    let settings = [
        ("ARN", arn(&report.name)),
        ("Token", only_if(report.has_token, "set")),
        (
            "Authority",
            only_if(!webhook.authority.is_empty(), "its own"),
        ),
        ("Users", webhook.users.join(", ")),
        ("Buckets", report.buckets.to_string()),
    ];
    let set = settings.iter().filter(|(_, value)| !value.is_empty());
    let mut lines = vec![format!("{} {}", report.name, webhook.url)];
    lines.extend(set.map(|(name, value)| format!("{name}: {value}")));
    lines.extend(report.deliveries.iter().map(describe));
    lines.join("\n  ")
}

fn to_json(report: &WebhookReport) -> Value {
    let webhook = report.webhook.clone().unwrap_or_default();
    let delivery = |it: &DeliveryReport| json!({ "bucket": it.bucket, "author": it.author, "lagMs": it.lag_ms, "error": it.error, "gaps": it.gaps });
    json!({
        "name": report.name, "arn": arn(&report.name), "url": webhook.url, "hasToken": report.has_token,
        "hasAuthority": !webhook.authority.is_empty(), "users": webhook.users, "buckets": report.buckets,
        "gaps": report.gaps, "deliveries": Vec::from_iter(report.deliveries.iter().map(delivery)),
    })
}
