//! Keeps a running process, and the configuration of its host, in line with the members and the roots of the cluster.

use std::future::pending;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use nix::unistd::{AccessFlags, access};
use ozone_common::clock::{Clock, SystemClock};
use ozone_common::supervisor;
use ozone_config::{Config, HostPort, scm_addresses};
use ozone_om::store::storage_dirs::StorageDirs;
use ozone_proto::scm::GetMembersRequest;
use ozone_rpc::channel::ClientIdentity;
use ozone_rpc::discovery::{Scms, publish};
use ozone_scm::{DiscoveryClient, ScmOptions};
use ozone_security::credentials::Credentials;
use ozone_security::live::LiveCredentials;
use ozone_security::settings::{CLIENT_FILE, SecuritySettings};
use ozone_security::signer::Signer;
use ozone_security::tls::client_config;
use ozone_security::{client_file, trust};

use super::agent::Agent;
use super::credentials::{Holder, keep_current, publish_roots, select};
use super::service::{Service, port};
use super::site::{Host, load};
use super::{block_on, members, settings};
use crate::daemon::blocking;
use crate::error::describe;

/// Interval between the calls of a server, and of any process until the cluster has all its managers.
const SHORT_INTERVAL: Duration = Duration::from_secs(1);
/// For a gateway, Recon and SCM. The leader of SCM misses them after five intervals.
const REPORT_INTERVAL: Duration = Duration::from_secs(3);
const LONG_INTERVAL: Duration = Duration::from_secs(30);
const DEADLINE: Duration = Duration::from_secs(10);
/// A start waits this long for the settings.
const FETCH_DEADLINE: Duration = Duration::from_secs(3);
/// The number of failed calls between two warnings.
const WARNING_PERIOD: u64 = 60;
/// The number of managers that survives the loss of one.
pub(super) const MANAGERS: usize = 3;

/// The kind of process, which determines its certificate.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Process {
    Om,
    Datanode,
    Client,
}

/// Follows the members in the background.
pub(crate) fn spawn(config: &Config, process: Process, service: Option<Service>) {
    supervisor::spawn(
        "discovery",
        follow(config.clone(), process, service, Vec::new),
    );
}

/// Follows the members, and never completes. `led` returns the addresses of the OMs if this process leads them. Has no
/// effect on a host that was configured by hand. Reports this process to SCM as `service`.
pub(crate) async fn follow(
    config: Config,
    process: Process,
    service: Option<Service>,
    led: impl Fn() -> Vec<String>,
) {
    let Ok(host) = Host::of(config) else {
        return pending().await;
    };
    if process == Process::Om {
        for holder in [Holder::Administrator, Holder::Mount] {
            supervisor::spawn("idle-certificates", renew_idle(host.clone(), holder));
        }
    }
    let mut agent = service.and_then(|it| Agent::new(&host, it));
    let (mut client, mut failures, mut managers) = (None, 0_u64, 0);
    loop {
        let outcome = refresh(&host, process, &mut client, &mut agent, led()).await;
        failures = if outcome.is_ok() { 0 } else { failures + 1 };
        // The first calls of a new datanode precede its certificate.
        if let (Err(error), 10) = (&outcome, failures % WARNING_PERIOD) {
            tracing::warn!(
                error = describe(error),
                "cannot update the list of OMs and SCMs"
            );
        }
        managers = outcome.unwrap_or(managers);
        let is_urgent = managers < MANAGERS || process != Process::Client;
        tokio::time::sleep(if is_urgent {
            SHORT_INTERVAL
        } else if agent.is_some() {
            REPORT_INTERVAL
        } else {
            LONG_INTERVAL
        })
        .await;
    }
}

/// Reports this SCM to its leader, and never completes. The other servers of its host write the members.
pub(crate) async fn report_scm(config: Config, identity: ClientIdentity) {
    let servers = scm_addresses(&config, "ozone.scm.client.address").ok();
    let agent = Host::of(config.clone())
        .ok()
        .and_then(|host| Agent::new(&host, Service::Scm));
    let Some((servers, mut agent)) = servers.zip(agent) else {
        return pending().await;
    };
    // This SCM is among `servers`, and names any later leader.
    let client = DiscoveryClient::new(
        &ScmOptions::new(config.clone()),
        servers,
        identity,
        DEADLINE,
    );
    loop {
        let request = GetMembersRequest {
            report: Some(agent.report().await),
            ..Default::default()
        };
        if let Ok(reply) = settings::ask(&client, &config, request).await {
            agent.obey(reply.order).await;
        }
        tokio::time::sleep(REPORT_INTERVAL).await;
    }
}

/// `ozone host fetch`. Blocking.
pub(super) fn refresh_once(host: Host) -> Result<()> {
    let process = if host.runs(Service::Datanode) {
        Process::Datanode
    } else {
        Process::Client
    };
    let host = Host::of(select(host.config, &[Holder::Gateway])?)?;
    let once = async { refresh(&host, process, &mut None, &mut None, Vec::new()).await };
    block_on(tokio::time::timeout(FETCH_DEADLINE, once))??;
    Ok(())
}

/// Renews a file of a manager that no process may be using. It would expire, and hold up each rotation of the root.
async fn renew_idle(host: Host, holder: Holder) {
    loop {
        let host = host.clone();
        match blocking(move || keep_current(&host, holder)).await {
            Ok(Ok(_renewed)) => return pending().await,
            // The setup may not have written it yet.
            _ => tokio::time::sleep(SHORT_INTERVAL).await,
        }
    }
}

/// Returns the number of managers. `cached` outlasts failures, so that no revocation is forgotten.
async fn refresh(
    host: &Host,
    process: Process,
    cached: &mut Option<(Arc<LiveCredentials>, DiscoveryClient)>,
    agent: &mut Option<Agent>,
    led: Vec<String>,
) -> Result<usize> {
    let host = host.clone();
    let dir = security_dir(&host.config, process)?;
    let (live, client) = match cached {
        Some(both) => both,
        None => {
            let config = host.config.clone();
            let live = blocking(move || open(&config, process)).await??;
            let servers = scm_addresses(&host.config, "ozone.scm.client.address")?;
            let client = connect(&host, servers, &live)?;
            cached.insert((live, client))
        }
    };
    if let Some(dir) = dir {
        // The server keeps these files current.
        trust::load_copy(live, &dir, SystemClock::new().wall_ms()).await?;
        let config = host.config.clone();
        live.replace(blocking(move || credentials(&config, process)).await??)?;
    }
    let led: Vec<_> = led
        .into_iter()
        .filter_map(|it| Some(it.parse::<HostPort>().ok()?.host))
        .collect();
    let mut request = GetMembersRequest {
        oms: led,
        ..Default::default()
    };
    if let Some(agent) = agent.as_mut() {
        request.report = Some(agent.report().await);
    }
    let mut reply = settings::ask(client, &host.config, request).await?;
    let order = reply.order.take();
    anyhow::ensure!(
        !reply.scms.is_empty(),
        "SCM has not recorded its address yet"
    );
    publish(Scms {
        hosts: reply.scms.iter().cloned().collect(),
        ports: scm_ports(&host.config)?.into_iter().collect(),
    });
    let managers = reply.scms.len().min(reply.oms.len());
    let written = blocking(move || {
        // Beside servers, a gateway leaves the files to them.
        let dir = host.members_file()?.with_file_name("");
        if process == Process::Client && access(&dir, AccessFlags::W_OK).is_err() {
            return Ok(());
        }
        let own = credentials(&host.config, process);
        // The host may have gained services since this process started.
        let host = Host::of(load(&host.site_file())?)?;
        members::write(&host, reply.scms, reply.oms)?;
        publish_roots(&host, &own?)
    })
    .await?;
    // An invalid site file fails the write, and the check must report that.
    if let Some(agent) = agent {
        agent.obey(order).await;
    }
    written?;
    Ok(managers)
}

fn scm_ports(config: &Config) -> Result<Vec<u16>> {
    Service::Scm
        .rpc_keys()
        .iter()
        .map(|key| port(config, key))
        .collect()
}

/// Returns the directory with the credentials of a server.
fn security_dir(config: &Config, process: Process) -> Result<Option<PathBuf>> {
    Ok(match process {
        Process::Om => Some(StorageDirs::from_config(config)?.security()),
        Process::Datanode => Some(ozone_datanode::security_dir(config)?),
        Process::Client => None,
    })
}

/// The credentials of a client follow its file and the trust list by themselves. Blocking.
fn open(config: &Config, process: Process) -> Result<Arc<LiveCredentials>> {
    if process != Process::Client {
        return Ok(LiveCredentials::new(credentials(config, process)?)?);
    }
    let settings = SecuritySettings::from_config(config)?;
    let file = Path::new(config.get_str(CLIENT_FILE)?);
    Ok(client_file::open(
        file,
        Signer::new(settings.scm),
        settings.renew_grace,
    )?)
}

fn credentials(config: &Config, process: Process) -> Result<Credentials> {
    let Some(dir) = security_dir(config, process)? else {
        return Ok(Credentials::load_bundle(Path::new(
            config.get_str(CLIENT_FILE)?,
        ))?);
    };
    Credentials::load(&dir)?.with_context(|| format!("{} has no certificate", dir.display()))
}

/// Returns the credentials and the UUID of this host's datanode. Blocking.
pub(super) fn datanode_identity(config: &Config) -> Result<(ClientIdentity, String)> {
    let (live, dir) = (
        open(config, Process::Datanode)?,
        ozone_datanode::security_dir(config)?,
    );
    block_on(trust::load_copy(&live, &dir, SystemClock::new().wall_ms()))?;
    let uuid = live.credentials().summary()?.subject.id;
    Ok((ClientIdentity::Tls(client_config(&live)?), uuid))
}

pub(super) fn connect(
    host: &Host,
    servers: Vec<String>,
    own: &Arc<LiveCredentials>,
) -> Result<DiscoveryClient> {
    let identity = ClientIdentity::Tls(client_config(own)?);
    let options = ScmOptions::new(host.config.clone());
    Ok(DiscoveryClient::new(&options, servers, identity, DEADLINE))
}
