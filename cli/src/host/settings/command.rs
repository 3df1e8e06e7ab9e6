//! `ozone config`.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use ozone_client::{Client, ClientConfig};
use ozone_common::report;
use ozone_config::Config;
use ozone_config::cluster::{self, Values};
use ozone_config::public::Endpoint;
use ozone_om::access::admins::LIST_KEYS;
use ozone_proto::om::Status;
use ozone_proto::scm::{ChangeSettingsRequest, ClusterSettings, Setting};
use ozone_recon::cluster::Freshness;
use ozone_recon::settings::{Reason, differences, unreported};
use ozone_shell::json::Instant;
use serde_json::{Value, json};

use super::{checks, copy};
use crate::host::credentials::{self, Holder};
use crate::host::service::Service;
use crate::host::site::{Host, SETUP_DEFAULTS};
use crate::host::{block_on, public};
use crate::{doctor, output};

/// The readers of settings that `ozone host restart` does not control.
const UNSUPERVISED: [&str; 2] = ["httpfs", "mount"];

/// Arguments of `ozone config`.
#[derive(Args)]
pub(crate) struct ConfigArgs {
    #[command(subcommand)]
    command: ConfigCommand,
    /// Prints JSON.
    #[arg(long, global = true)]
    json: bool,
}

#[derive(Subcommand)]
enum ConfigCommand {
    /// Lists the settings of the cluster.
    Get {
        /// Prints only the value of this setting, or its default if it is not set.
        key: Option<String>,
    },
    /// Checks and stores settings, and lists the services that need a restart. If one value is invalid, none is stored.
    Set {
        /// See `ozone getconf list --describe` for the keys.
        #[arg(required = true, value_name = "KEY=VALUE")]
        pairs: Vec<String>,
        /// Skips checking the change against the services and files of this host.
        #[arg(long)]
        force: bool,
    },
    /// Resets settings to their defaults.
    Unset {
        /// See `ozone config get` for the keys.
        #[arg(required = true)]
        keys: Vec<String>,
        /// Skips checking the change against the services and files of this host.
        #[arg(long)]
        force: bool,
    },
    /// Lists the services that need a restart, and the settings that hosts override.
    Diff,
    /// Lists the most recent changes, with who made them and when.
    History {
        /// Lists only the changes to this setting.
        key: Option<String>,
    },
}

/// JSON, and the text for people.
type Printed = (Value, String);

/// `ozone config`. Blocks.
pub(crate) fn run(args: &ConfigArgs, config: &Config) -> Result<()> {
    let stored = || copy::stored(&copy::connect(config)?);
    let (value, text) = match &args.command {
        ConfigCommand::Get { key } => get(&stored()?, key.as_deref().map(cluster::name_of))?,
        ConfigCommand::Set { pairs, force } => change(config, parse(pairs)?, &[], *force)?,
        ConfigCommand::Unset { keys, force } => change(config, Values::new(), keys, *force)?,
        ConfigCommand::Diff => stored().and_then(|_| diff(config))?,
        ConfigCommand::History { key } => history(&stored()?, key.as_deref().map(cluster::name_of)),
    };
    let mut changed = value["changed"].as_array().into_iter().flatten();
    let names_administrators = changed.any(|key| LIST_KEYS.iter().any(|it| key == it));
    output::either(args.json, value, text)?;
    if names_administrators {
        let is_forced = matches!(
            args.command,
            ConfigCommand::Set { force: true, .. } | ConfigCommand::Unset { force: true, .. }
        );
        match tell_oms(config, is_forced) {
            Err(error) if is_forced => report!("ozone: warning: {error:#}"),
            told => told?,
        }
    }
    Ok(())
}

/// Returns once the OMs obey the stored administrators. With `may_be_down`, waits only briefly.
fn tell_oms(config: &Config, may_be_down: bool) -> Result<()> {
    let client_config = ClientConfig::from_config(config)?;
    let sync = async {
        let client = Client::connect(client_config).await?;
        client.accounts().sync_identities(&[]).await
    };
    let limit = Duration::from_secs(if may_be_down { 5 } else { 120 });
    let unconfirmed =
        "the change is stored, but the OMs have not confirmed it: run `ozone user sync`";
    let reply =
        match block_on(async { tokio::time::timeout(limit, sync).await }).context(unconfirmed)? {
            // The OMs have already noticed that the caller has removed itself.
            Err(error) if error.om_status() == Some(Status::PermissionDenied) => return Ok(()),
            reply => reply.context(unconfirmed)?,
        };
    for line in reply.differences {
        report!("ozone: warning: {line}");
    }
    if !reply.is_recorded {
        report!(
            "ozone: warning: until the upgrade is finalized, this needs `ozone host restart --all om`"
        );
    }
    Ok(())
}

fn parse(pairs: &[String]) -> Result<Values> {
    let mut values = Values::new();
    for pair in pairs {
        let (key, value) = pair
            .split_once('=')
            .with_context(|| format!("{pair:?}: expected KEY=VALUE"))?;
        values.insert(key.trim().to_owned(), value.trim().to_owned());
    }
    Ok(values)
}

fn get(stored: &ClusterSettings, key: Option<&str>) -> Result<Printed> {
    let values = Setting::map(&stored.values);
    let Some(key) = key else {
        let rows = values
            .iter()
            .map(|(key, value)| [key.clone(), value.clone()]);
        return Ok((json!(values), output::table(["KEY", "VALUE"], 0, rows)));
    };
    cluster::check_key(key)?;
    let defaults = Config::from_pairs(SETUP_DEFAULTS)?;
    let value = values.get(key).map(String::as_str).or(defaults.get(key));
    Ok((json!({ key: value }), value.unwrap_or_default().to_owned()))
}

fn change(config: &Config, set: Values, unset: &[String], is_forced: bool) -> Result<Printed> {
    let scm = copy::connect(config)?;
    let stored = copy::stored(&scm)?;
    let before = Setting::map(&stored.values);
    let after = cluster::changed(&before, &set, unset)?;
    let mut keys = BTreeSet::from_iter(before.keys().chain(after.keys()).map(String::as_str));
    keys.retain(|key| before.get(*key) != after.get(*key));
    if !is_forced {
        if let Some(list) = set.get("ozone.administrators") {
            check_administrators(config, list)
                .context("nothing was changed (while the OMs are down, add --force)")?;
        }
        let datanodes = || Ok(block_on(scm.status())?.datanodes.len());
        checks::check_min_datanodes(&set, datanodes, "let them join first, or add --force")?;
        try_on_host(config, &after, &keys)?;
    }
    let request = &ChangeSettingsRequest {
        revision: stored.revision,
        set: Setting::list(set),
        unset: unset.to_vec(),
        user: String::new(),
    };
    let call = scm.call(|mut scm| async move { scm.change_settings(request.clone()).await });
    let revision = block_on(call)?.revision;
    let readers = BTreeSet::from_iter(keys.iter().flat_map(|key| cluster::readers(key)).copied());
    let value = json!({ "revision": revision, "changed": keys, "restart": readers });
    if keys.is_empty() {
        return Ok((value, "Nothing has changed.".to_owned()));
    }
    let mut lines = vec![format!("Stored as revision {revision}.")];
    let (others, services): (Vec<&str>, Vec<&str>) = readers
        .into_iter()
        .partition(|it| UNSUPERVISED.contains(it));
    if !services.is_empty() {
        lines.push(format!(
            "These services need a restart: {}. Run `ozone host restart --all`.",
            services.join(", ")
        ));
    }
    lines.extend(
        others
            .iter()
            .map(|it| format!("Each `ozone {it}` uses the change from its next start.")),
    );
    for key in config
        .overrides()
        .keys()
        .filter(|key| keys.contains(key.as_str()))
    {
        lines.push(format!(
            "This host overrides {key} ({}): see `ozone config diff`.",
            config.source(key)
        ));
    }
    Ok((value, lines.join("\n")))
}

/// Stores values that the caller has checked, and updates the copy of `host`.
pub(in crate::host) fn store(host: &Host, set: Values) -> Result<()> {
    let config = credentials::select(host.config.clone(), &[Holder::Administrator])?;
    change(&config, set, &[], true)?;
    copy::write(host, &copy::stored(&copy::connect(&config)?)?.values)
}

fn check_administrators(config: &Config, list: &str) -> Result<()> {
    let client = block_on(Client::connect(ClientConfig::from_config(config)?))?;
    Ok(block_on(client.accounts().check_administrators(list))?)
}

/// Checks the services that read the changed `keys`, as if the cluster had the values `after`.
fn try_on_host(config: &Config, after: &Values, keys: &BTreeSet<&str>) -> Result<()> {
    let host = Host::of(config.clone())
        .ok()
        .filter(|it| it.runs(Service::Scm));
    let host =
        host.context("only a manager can try a change: run this as root on one, or add --force")?;
    if Endpoint::ALL.iter().any(|it| keys.contains(it.name_key())) {
        public::check_new_names(&host, after)?;
    }
    // The host's copy may lag. Its overrides must not hide a new value, which other hosts will use.
    let overrides = config.overrides();
    let mut options = Vec::new();
    for (key, value) in after {
        if keys.contains(key.as_str())
            || (cluster::is_cluster_wide(key) && !overrides.contains_key(key))
        {
            options.push(format!("--set={key}={value}"));
        }
    }
    for key in config
        .cluster_values()
        .keys()
        .filter(|key| !after.contains_key(*key))
    {
        options.push(
            match SETUP_DEFAULTS.iter().find(|it| it.0 == key.as_str()) {
                Some((_, value)) => format!("--set={key}={value}"),
                None => format!("--without={key}"),
            },
        );
    }
    let mut services = host.services();
    services.retain(|service| keys.iter().any(|key| checks::reads(*service, key)));
    let remedy = "nothing was changed, because services of this host would fail: correct the cause, or add --force";
    checks::check_with(&host, &services, &options, remedy)
}

fn diff(config: &Config) -> Result<Printed> {
    let probe = block_on(doctor::probe(config.clone()))?;
    let seen = block_on(doctor::observe(&probe, Freshness::Recent))?;
    let report = seen
        .scms
        .leader
        .as_ref()
        .context("the SCMs have no leader: see `ozone doctor`")?;
    let (found, unknown) = (differences(report), unreported(&seen));
    let rows = found.iter().map(|it| {
        let reason = match it.reason {
            Reason::Restart => "needs a restart",
            Reason::Override => "overridden",
        };
        let (running, cluster) = (shown(it.running.as_deref()), shown(it.cluster.as_deref()));
        [
            it.key.clone(),
            it.host.clone(),
            it.services.join(","),
            running,
            cluster,
            reason.to_owned(),
        ]
    });
    let mut lines = Vec::new();
    if !found.is_empty() {
        lines.push(output::table(
            ["KEY", "HOST", "SERVICES", "RUNNING", "CLUSTER", "STATE"],
            0,
            rows,
        ));
    }
    if !unknown.is_empty() {
        lines.push(format!("No report from: {}.", unknown.join(", ")));
    }
    if lines.is_empty() {
        lines.push("All services run with the settings of the cluster.".to_owned());
    }
    Ok((
        json!({ "differences": found, "unreported": unknown }),
        lines.join("\n"),
    ))
}

fn history(stored: &ClusterSettings, key: Option<&str>) -> Printed {
    let (mut objects, mut rows) = (Vec::new(), Vec::new());
    for it in stored
        .history
        .iter()
        .filter(|it| key.is_none_or(|key| it.key == key))
    {
        objects.push(json!({
            "revision": it.revision, "timeMs": it.time_ms, "user": it.user, "key": it.key, "before": it.before, "after": it.after,
        }));
        let (before, after) = (shown(it.before.as_deref()), shown(it.after.as_deref()));
        rows.push([
            it.revision.to_string(),
            Instant(it.time_ms).to_string(),
            it.user.clone(),
            it.key.clone(),
            before,
            after,
        ]);
    }
    let header = ["REVISION", "TIME", "USER", "KEY", "BEFORE", "AFTER"];
    (Value::Array(objects), output::table(header, 0, rows))
}

fn shown(value: Option<&str>) -> String {
    value.unwrap_or("(default)").to_owned()
}
