//! Checks the settings of services while they still run with the previous ones.

use std::fs::File;
use std::process::Output;

use anyhow::{Context, Result, ensure};
use ozone_common::net::TcpNet;
use ozone_config::cluster::{self, Values};
use ozone_config::topology::reader_rack;
use ozone_config::{Config, om_nodes, scm_nodes};
use ozone_security::https::web_net;
use ozone_security::settings::{SecuritySettings, local_hostname};

use crate::host::credentials::{self, Holder};
use crate::host::service::{Service, port};
use crate::host::site::Host;
use crate::host::{block_on, public};

const MIN_DATANODES: &str = "hdds.scm.safemode.min.datanode";

/// Refuses `values` that would keep each restarted SCM in safe mode. `datanodes` counts those of the cluster.
pub(in crate::host) fn check_min_datanodes(
    values: &Values,
    datanodes: impl FnOnce() -> Result<usize>,
    remedy: &str,
) -> Result<()> {
    let Some(count) = values.get(MIN_DATANODES) else {
        return Ok(());
    };
    let (count, present) = (count.trim().parse::<usize>()?, datanodes()?);
    ensure!(
        count <= present,
        "nothing was changed: {MIN_DATANODES} ({count}) exceeds the number of datanodes ({present}), so SCM would stay \
         in safe mode: {remedy}"
    );
    Ok(())
}

/// Checks `services` before their restart.
pub(in crate::host) fn check_all(host: &Host, services: &[Service]) -> Result<()> {
    let remedy = format!(
        "nothing was stopped: correct {} or `ozone config`, and repeat this command",
        host.site_file().display()
    );
    check_with(host, services, &[], &remedy)
}

/// Checks `services` before their first start.
pub(in crate::host) fn check_setup(host: &Host, services: &[Service]) -> Result<()> {
    let remedy = format!(
        "this host cannot use the settings: give it the files that they name, or override the keys in {}, and repeat this command",
        host.site_file().display()
    );
    check_with(host, services, &[], &remedy)
}

/// Runs `ozone host check` with `options` as the user of each service, because root can read files that a service cannot.
pub(super) fn check_with(
    host: &Host,
    services: &[Service],
    options: &[String],
    remedy: &str,
) -> Result<()> {
    let mut faults = Vec::new();
    for service in services {
        let output = host
            .ozone_as(service.tier())?
            .args(["host", "check", &service.to_string()])
            .args(options)
            .output()
            .context("cannot run `ozone` as the user of the services: run this as root")?;
        faults.extend(fault_in(&output).map(|fault| format!("{service}: {fault}")));
    }
    ensure!(faults.is_empty(), "{remedy}:\n  {}", faults.join("\n  "));
    Ok(())
}

/// Returns the error of an `ozone host check`.
pub(in crate::host) fn fault_in(output: &Output) -> Option<String> {
    let errors = String::from_utf8_lossy(&output.stderr);
    let error = errors.lines().last().unwrap_or("the check was killed");
    (!output.status.success()).then(|| error.trim_start_matches("ozone: ").to_owned())
}

/// Reads the settings with the functions that `service` calls at its start. Changes nothing.
pub(in crate::host) fn check(config: &Config, service: Service) -> Result<()> {
    config.check_for_server()?;
    check_overrides(config, service)?;
    SecuritySettings::from_config(config)?;
    scm_nodes(config)?;
    for key in service.rpc_keys().iter().chain(service.http_keys()) {
        port(config, key)?;
    }
    check_files(config, service)?;
    match service {
        Service::Scm => ozone_scm::check(config)?,
        Service::Om => ozone_om::server::check(config)?,
        Service::Datanode | Service::Drain => ozone_datanode::check(config)?,
        Service::S3g => check_web(config, Holder::Gateway)?,
        Service::Recon => check_web(config, Holder::Recon)?,
    }
    Ok(())
}

/// Applies the cluster's rules to the keys that a host may override, and that `service` accepts at its start with any value.
fn check_overrides(config: &Config, service: Service) -> Result<()> {
    let keys: &[&str] = match service {
        // The rules compare these with each other.
        Service::Om => &[
            "hdds.block.token.expiry.time",
            "hdds.secret.key.expiry.duration",
            "hdds.secret.key.rotate.duration",
        ],
        Service::S3g | Service::Recon => &["ozone.s3g.volume.name"],
        Service::Scm | Service::Datanode | Service::Drain => &[],
    };
    let mut values = Values::new();
    for key in keys {
        values.insert((*key).to_owned(), config.get_str(key)?.to_owned());
    }
    cluster::changed(&Values::new(), &values, &[])?;
    Ok(())
}

/// The cluster stores only the names of files, and a server may open one long after its start.
fn check_files(config: &Config, service: Service) -> Result<()> {
    for (key, value) in config.iter() {
        if key.ends_with(".file")
            && value.starts_with('/')
            && cluster::is_cluster_wide(key)
            && reads(service, key)
        {
            File::open(value)
                .with_context(|| format!("cannot read {value} ({key}, {})", config.source(key)))?;
        }
    }
    Ok(())
}

pub(super) fn reads(service: Service, key: &str) -> bool {
    cluster::readers(key).contains(&service.to_string().as_str())
}

fn check_web(config: &Config, holder: Holder) -> Result<()> {
    let config = credentials::select(config.clone(), &[holder])?;
    // The console has the trusted proxies of the gateway.
    ozone_s3::check(&config)?;
    public::check_conflicts(&Host::of(config.clone())?)?;
    om_nodes(&config)?;
    reader_rack(&config, &local_hostname())?;
    block_on(web_net(&config, TcpNet::shared()))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_cannot_override_a_setting_with_a_value_that_the_cluster_refuses() {
        for (service, key, good, bad) in [
            (Service::Om, "hdds.block.token.expiry.time", "10s", "1ms"),
            (Service::S3g, "ozone.s3g.volume.name", "vol", "A_/"),
        ] {
            let config = |value| Config::from_pairs([(key, value)]).unwrap();
            check_overrides(&config(good), service).unwrap();
            let error = check(&config(bad), service).unwrap_err().to_string();
            assert!(error.starts_with(&format!("{key} must")), "{error}");
        }
    }
}
