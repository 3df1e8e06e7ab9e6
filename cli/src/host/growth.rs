//! Makes the directory of `ozone up` that of a first host.
//!
//! SCM, the OM and the first datanode keep their directories. SCM would count the copies on further datanodes as
//! independent, so the service `drain` decommissions those once other hosts can take their data.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use ozone_config::{Config, HostPort};
use ozone_datanode::DatanodeServer;
use ozone_proto::hdds::NodeOperationalState as State;
use ozone_proto::scm::SetOperationalStateRequest;
use ozone_scm::{AdminClient, ScmOptions};
use ozone_security::settings::CLIENT_FILE;

use super::credentials::Holder;
use super::discovery::{self, Process};
use super::service::Service;
use super::site::{DISKS_KEY, Host};
use super::{block_on, files};
use crate::daemon::datanode_options;
use crate::error::describe;
use crate::{signals, up};

/// Exists once the further datanodes are decommissioned.
const DRAINED: &str = "drained";
/// The first port of the further datanodes, which take three each.
const FIRST_PORT: u16 = 19_900;
/// The number of other hosts that three copies need.
const OTHER_HOSTS: usize = 2;
const INTERVAL: Duration = Duration::from_secs(2);
const DEADLINE: Duration = Duration::from_secs(30);

/// If `dir` is from `ozone up`, points `config` to its servers' directories. `has_disks`: whether `--disk` adds some.
pub(super) fn adopt(
    config: Config,
    dir: &Path,
    has_disks: bool,
    services: &mut BTreeSet<Service>,
) -> Result<Config> {
    let counts = up::counts(dir)?;
    if counts.datanodes == 0 {
        return Ok(config);
    }
    ensure!(
        counts.oms == 1 && counts.scms == 1,
        "{0} has several OMs or SCMs, but a host runs one of each: run `ozone up --dir {0} --shrink` first",
        dir.display()
    );
    services.extend((counts.datanodes > 1).then_some(Service::Drain));
    let adopted = up::first_servers(dir, &config)?;
    let disks = format!(
        "{},{}",
        adopted.get_str(DISKS_KEY)?,
        config.get_str(DISKS_KEY)?
    );
    Ok(adopted.with(has_disks.then_some((DISKS_KEY, disks)))?)
}

pub(super) fn is_drained(dir: &Path) -> bool {
    dir.join(DRAINED).exists()
}

/// Returns the HTTP address of the further datanode with this index, which counts from 1.
pub(super) fn health_address(host: &Host, node: u16) -> HostPort {
    HostPort::new(host.address.as_str(), FIRST_PORT + 3 * (node - 1))
}

/// The service `drain`.
pub(super) fn drain(host: &Host) -> Result<()> {
    if is_drained(&host.dir) {
        return Ok(());
    }
    discovery::spawn(&host.config, Process::Datanode, None);
    let file = Holder::Administrator.file(&host.dir);
    let options = ScmOptions::new(
        host.config
            .with([(CLIENT_FILE, file.display().to_string())])?,
    );
    let scm = AdminClient::new(&options, None, DEADLINE)?;
    // In reverse, so that the health of the first one implies that all have started.
    let nodes = (1..up::counts(&host.dir)?.datanodes).rev();
    let servers = nodes
        .map(|node| start(host, node))
        .collect::<Result<Vec<_>>>()?;
    let ids: Vec<_> = servers
        .iter()
        .map(|server| server.uuid().to_string())
        .collect();
    let is_done = block_on(async {
        tokio::select! {
            stopped = signals::stop() => stopped.map(|()| false),
            () = decommission(&scm, &host.address, &ids) => Ok(true),
        }
    })?;
    if is_done {
        files::publish(
            &host.dir.join(DRAINED),
            "Only datanode-1 is in use. The others can be deleted.\n",
        )?;
        tracing::info!("the other hosts have all data of the further datanodes");
    }
    servers
        .into_iter()
        .for_each(|server| block_on(server.shutdown()));
    Ok(())
}

fn start(host: &Host, node: u16) -> Result<DatanodeServer> {
    let http = health_address(host, node);
    let config = up::datanode_config(&host.dir, &host.config, node)?.with([
        ("hdds.datanode.http-address", http.to_string()),
        ("hdds.container.ipc.port", (http.port + 1).to_string()),
        (
            "hdds.container.ratis.server.port",
            (http.port + 2).to_string(),
        ),
    ])?;
    let config = config.with([(
        "hdds.datanode.id.dir",
        config.get_str("ozone.metadata.dirs")?,
    )])?;
    Ok(block_on(DatanodeServer::start(datanode_options(config)))?)
}

async fn decommission(scm: &AdminClient, own_host: &str, ids: &[String]) {
    loop {
        match advance(scm, own_host, ids).await {
            Ok(true) => return,
            Ok(false) => {}
            Err(error) => tracing::warn!(
                error = describe(&error),
                "cannot decommission the further datanodes yet"
            ),
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Starts the decommission of `ids` once there are enough hosts. Returns whether it is complete.
async fn advance(scm: &AdminClient, own_host: &str, ids: &[String]) -> Result<bool> {
    let status = scm.status().await?;
    let healthy = status
        .datanodes
        .into_iter()
        .filter(|it| it.health == "HEALTHY");
    let (own, mut others): (Vec<_>, Vec<_>) = healthy
        .filter_map(|it| it.datanode)
        .partition(|node| ids.iter().any(|id| id == node.uuid()));
    others
        .retain(|node| node.host_name != own_host && node.persisted_op_state() == State::InService);
    let in_state = |state: State| -> Vec<String> {
        let found = own.iter().filter(|node| node.persisted_op_state() == state);
        found.map(|node| node.uuid().to_owned()).collect()
    };
    let request = &SetOperationalStateRequest {
        datanodes: in_state(State::InService),
        state: State::Decommissioning.into(),
        ..SetOperationalStateRequest::default()
    };
    if others.len() >= OTHER_HOSTS && !request.datanodes.is_empty() {
        scm.call(|mut scm| async move { scm.set_operational_state(request.clone()).await })
            .await?;
    }
    Ok(in_state(State::Decommissioned).len() == ids.len())
}
