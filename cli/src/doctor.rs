//! `ozone doctor`: asks the OMs and SCMs for their reports, and prints the findings. It needs no Recon.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Result, anyhow, bail};
use clap::{Args, Subcommand};
use ozone_client::ClientConfig;
use ozone_common::report;
use ozone_config::Config;
use ozone_recon::cluster::{Freshness, Observation, Probe};
use ozone_recon::doctor::{Diagnosis, Finding, Severity, set_muted};
use serde_json::json;

use crate::daemon::blocking;
use crate::output;

/// The exit codes of the Monitoring Plugins' guidelines, which Nagios and Icinga read.
const WARNING: u8 = 1;
const CRITICAL: u8 = 2;
const UNKNOWN: u8 = 3;
const ADDRESS_KEYS: [[&str; 2]; 2] = [
    ["ozone.om.address", "ozone.om.service.ids"],
    ["ozone.scm.client.address", "ozone.scm.service.ids"],
];

/// Arguments of `ozone doctor`.
#[derive(Args)]
#[command(
    after_help = "The cluster is healthy if the datanodes have just confirmed all copies of the data, and every server keeps up with its leader.\n\
                  Exit code: 0 if the cluster is healthy or has only notices, 1 for a warning, 2 for a critical finding, 3 if the check itself failed."
)]
pub(crate) struct DoctorArgs {
    /// Prints JSON.
    #[arg(long, global = true)]
    json: bool,
    /// Prints the muted rules and their notices, instead of the other findings.
    #[arg(long)]
    muted: bool,
    /// Writes a report to a new file, with the findings and this host's settings, metrics and logs, but without secrets.
    /// Exits with 0 if the report was written. Default: ozone-report-HOST-TIME.txt.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["json", "muted"])]
    pub(crate) bundle: Option<Option<PathBuf>>,
    #[command(subcommand)]
    command: Option<MuteCommand>,
}

#[derive(Subcommand)]
enum MuteCommand {
    /// Hides the notices of a rule from the doctor, the console and the alerts. Warnings and critical findings
    /// still appear.
    Mute {
        /// The name of the rule, which the doctor prints in brackets after a finding.
        rule: String,
    },
    /// Shows the notices of a rule again.
    Unmute {
        /// A name from `ozone doctor --muted`.
        rule: String,
    },
}

/// Returns a probe of the configured cluster.
pub(crate) async fn probe(config: Config) -> Result<Probe> {
    let reading = config.clone();
    let client = blocking(move || ClientConfig::from_config(&reading)).await?;
    Ok(Probe::new(&config, &client?)?)
}

/// Fails if the servers refuse the caller.
pub(crate) async fn observe(probe: &Probe, freshness: Freshness) -> Result<Observation> {
    let seen = probe.examine(freshness).await;
    match seen.denial() {
        Some(denial) => bail!(
            "the servers refuse this caller, which needs the security settings of the cluster and an administrator's certificate: {denial}"
        ),
        None => Ok(seen),
    }
}

/// Reports a usage error. clap's exit code would mean "critical" to a monitor.
pub(crate) fn usage_error(error: &clap::Error) -> ExitCode {
    eprint!("{error}");
    ExitCode::from(UNKNOWN)
}

/// Reports that the state of the cluster could not be found out.
pub(crate) fn unknown(error: impl Into<anyhow::Error>) -> ExitCode {
    crate::error::report(&error.into());
    ExitCode::from(UNKNOWN)
}

/// Returns the first line of a finding.
pub(crate) fn headline(finding: &Finding) -> String {
    let severity = finding.severity.as_str().to_uppercase();
    format!("{severity:<8}  {} [{}]", finding.problem, finding.rule)
}

fn paragraph(finding: &Finding) -> String {
    let Finding {
        cause,
        effect,
        command,
        ..
    } = finding;
    format!(
        "\n\n{}\n  Cause:  {cause}\n  Effect: {effect}\n  Next:   {command}",
        headline(finding)
    )
}

fn describe_muted(rules: &[String]) -> String {
    if rules.is_empty() {
        return "No rule is muted.".to_owned();
    }
    format!(
        "Muted: the notices of {}. Warnings and critical findings still appear.",
        rules.join(", ")
    )
}

async fn mute(config: Config, rule: &str, is_muted: bool, as_json: bool) -> Result<()> {
    let probe = probe(config).await?;
    let seen = observe(&probe, Freshness::Recent).await?;
    let changed = set_muted(&probe, &seen, rule, is_muted, "").await;
    let rules = Vec::from_iter(changed.map_err(|status| anyhow!("{}", status.message()))?);
    output::either(
        as_json,
        json!({ "mutedRules": rules }),
        describe_muted(&rules),
    )
}

fn print(args: &DoctorArgs, diagnosis: &Diagnosis) -> Result<()> {
    let (head, findings) = if args.muted {
        (describe_muted(&diagnosis.muted_rules), &diagnosis.muted)
    } else {
        (
            format!("{}\n{}", diagnosis.summary, diagnosis.tolerance),
            &diagnosis.findings,
        )
    };
    let findings: String = findings.iter().map(paragraph).collect();
    output::either(
        args.json,
        diagnosis.to_json(),
        format_args!("{head}{findings}"),
    )
}

pub(crate) async fn run(args: &DoctorArgs, config: Config) -> ExitCode {
    let (rule, is_muted) = match &args.command {
        Some(MuteCommand::Mute { rule }) => (rule, true),
        Some(MuteCommand::Unmute { rule }) => (rule, false),
        None => return check(config, |_, diagnosis| print(args, diagnosis)).await,
    };
    let changed = mute(config, rule, is_muted, args.json).await;
    changed.map_or_else(unknown, |()| ExitCode::SUCCESS)
}

/// Diagnoses the cluster, calls `show`, and returns the exit code of the worst finding.
pub(crate) async fn check(
    config: Config,
    show: impl FnOnce(&Observation, &Diagnosis) -> Result<()>,
) -> ExitCode {
    let is_configured = |keys: &[&str; 2]| keys.iter().any(|key| config.is_set(key));
    let unset = ADDRESS_KEYS.iter().find(|keys| !is_configured(keys));
    let diagnosed = async {
        let seen = observe(&probe(config).await?, Freshness::New).await?;
        let diagnosis = Diagnosis::of(&seen);
        if let (Some([key, _]), Some(Severity::Critical)) = (unset, diagnosis.severity()) {
            report!(
                "ozone: {key} has its default value. For another cluster, set OZONE_CONF_DIR (for `ozone up`: DIR/conf)."
            );
        }
        show(&seen, &diagnosis)?;
        anyhow::Ok(diagnosis.severity())
    };
    match diagnosed.await {
        Ok(None | Some(Severity::Notice)) => ExitCode::SUCCESS,
        Ok(Some(Severity::Warning)) => ExitCode::from(WARNING),
        Ok(Some(Severity::Critical)) => ExitCode::from(CRITICAL),
        Err(error) => unknown(error),
    }
}
