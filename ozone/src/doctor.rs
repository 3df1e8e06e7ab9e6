//! `ozone doctor`: asks the OMs and SCMs for their reports, and prints the findings. It needs no Recon.

use std::process::ExitCode;

use anyhow::{Result, bail};
use clap::Args;
use ozone_client::ClientConfig;
use ozone_common::config::Config;
use ozone_recon::cluster::{Freshness, Observation, Probe};
use ozone_recon::doctor::{Diagnosis, Finding, Severity};

use crate::daemon::blocking;
use crate::error::describe;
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
    after_help = "Healthy means that the datanodes have just confirmed all copies of the data, and that all servers follow.\n\
                  Exit code: 0 healthy or only notices, 1 warning, 2 critical, 3 the check itself has failed."
)]
pub(crate) struct DoctorArgs {
    /// Prints JSON.
    #[arg(long)]
    json: bool,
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
    eprintln!("ozone: {}", describe(&error.into()));
    ExitCode::from(UNKNOWN)
}

fn paragraph(finding: &Finding) -> String {
    let Finding {
        rule,
        problem,
        cause,
        effect,
        command,
        ..
    } = finding;
    let severity = finding.severity.as_str().to_uppercase();
    format!(
        "\n\n{severity:<8}  {problem} [{rule}]\n  Cause:  {cause}\n  Effect: {effect}\n  Next:   {command}"
    )
}

pub(crate) async fn run(args: &DoctorArgs, config: Config) -> ExitCode {
    let is_configured = |keys: &[&str; 2]| keys.iter().any(|key| config.is_set(key));
    let unset = ADDRESS_KEYS.iter().find(|keys| !is_configured(keys));
    let diagnosed = async {
        let diagnosis = Diagnosis::of(&observe(&probe(config).await?, Freshness::New).await?);
        if let (Some([key, _]), Some(Severity::Critical)) = (unset, diagnosis.severity()) {
            eprintln!(
                "ozone: {key} has its default value. For another cluster, set OZONE_CONF_DIR (for `ozone up`: DIR/conf)."
            );
        }
        let findings: String = diagnosis.findings.iter().map(paragraph).collect();
        output::either(
            args.json,
            diagnosis.to_json(),
            format_args!("{}\n{}{findings}", diagnosis.summary, diagnosis.tolerance),
        )?;
        anyhow::Ok(diagnosis.severity())
    };
    match diagnosed.await {
        Ok(None | Some(Severity::Notice)) => ExitCode::SUCCESS,
        Ok(Some(Severity::Warning)) => ExitCode::from(WARNING),
        Ok(Some(Severity::Critical)) => ExitCode::from(CRITICAL),
        Err(error) => unknown(error),
    }
}
