//! Starts the servers of an embedded cluster, each in its own directories.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Error, Result};
use futures::future::{join_all, select_all, try_join_all};
use ozone_client::{Client, ClientConfig, LocalOm};
use ozone_common::caller::Caller;
use ozone_common::net::{Net, TcpNet};
use ozone_config::Config;
use ozone_datanode::DatanodeServer;
use ozone_gateway::Server;
use ozone_om::OmServer;
use ozone_om::store::storage_dirs::StorageDirs;
use ozone_recon::ReconServer;
use ozone_scm::{CertificateFor, ScmOptions, ScmServer};
use ozone_security::hosts::ANY_HOST;
use ozone_security::https::web_net;
use ozone_security::settings::{CLIENT_FILE, JOIN_FILE, tls_enabled};

use super::Cluster;
use super::ports::{self, Counts, Ports};
use crate::daemon::{blocking, datanode_options, om_options};

/// Validity period of the join certificate.
const JOIN_LIFETIME: Duration = Duration::from_secs(3600);

/// Creates or closes the directory of a server, whose logs and tables hold names, keys and the content of small files.
async fn make_private(dir: PathBuf) -> Result<()> {
    let close = move || {
        std::fs::create_dir_all(&dir)
            .and_then(|()| std::fs::set_permissions(&dir, Permissions::from_mode(0o700)))
            .with_context(|| format!("cannot close {} to other users", dir.display()))
    };
    blocking(close).await?
}

/// The running servers, in the order of their start.
#[derive(Default)]
pub(super) struct Servers {
    pub(super) scms: Vec<ScmServer>,
    pub(super) datanodes: Vec<DatanodeServer>,
    pub(super) oms: Vec<OmServer>,
}

impl Servers {
    /// Waits for a fatal error of an OM or an SCM.
    pub(super) async fn fatal_error(&self) -> String {
        tokio::select! {
            (om, ..) = select_all(self.oms.iter().map(|om| Box::pin(om.fatal_error()))) => format!("the OM has stopped: {om}"),
            (scm, ..) = select_all(self.scms.iter().map(|scm| Box::pin(scm.fatal_error()))) => format!("SCM has stopped: {scm}"),
        }
    }

    pub(super) async fn stop(self) {
        join_all(self.oms.into_iter().map(OmServer::shutdown)).await;
        for datanode in self.datanodes {
            datanode.shutdown().await;
        }
        join_all(self.scms.into_iter().map(ScmServer::shutdown)).await;
    }

    async fn wait_for_scms(&self) -> Result<()> {
        let ready = try_join_all(self.scms.iter().map(ScmServer::wait_ready));
        ready.await.map(drop).map_err(Error::from)
    }

    /// Starts all servers, and returns their shared configuration.
    async fn start(
        &mut self,
        dir: &Path,
        config: &Config,
        ports: &Ports,
        counts: Counts,
        net: &Arc<dyn Net>,
    ) -> Result<Config> {
        // New SCMs need a certificate to join, and issuing it needs a quorum of the existing ones.
        let mut new = Vec::new();
        for node in 0..counts.scms {
            let version = dir
                .join(member_dir("scm", node))
                .join("data/scm/current/VERSION");
            match node == 0 || blocking(move || version.exists()).await? {
                true => self.scms.push(start_scm(dir, config, node, net).await?),
                false => new.push(node),
            }
        }
        self.wait_for_scms().await?;
        let config = with_certificates(dir, config, !new.is_empty()).await?;
        for node in new {
            self.scms.push(start_scm(dir, &config, node, net).await?);
        }
        self.wait_for_scms().await?;
        for node in 0..counts.datanodes {
            self.datanodes
                .push(start_datanode(dir, &config, ports, node, net).await?);
        }
        for node in 0..counts.oms {
            self.oms.push(start_om(dir, &config, node, net).await?);
        }
        Ok(config)
    }
}

/// Starts all servers and returns once an OM responds. On failure, shuts down the servers that have started.
pub(super) async fn start(
    dir: &Path,
    config: &Config,
    ports: &Ports,
    counts: Counts,
    net: &Arc<dyn Net>,
    local_calls: bool,
) -> Result<Cluster> {
    for node in 0..counts.oms {
        check_om_layout(dir, config, node).await?;
    }
    let mut servers = Servers::default();
    let started = async {
        let mut config = servers.start(dir, config, ports, counts, net).await?;
        write_site_file(dir, &config).await?;
        let scm = ScmOptions::new(scm_config(dir, &config, 0)?);
        let renewal = super::https::certify(dir, &scm, &mut config).await?;
        Ok((
            start_gateways(&config, &servers.oms, net, local_calls).await?,
            renewal,
            config,
        ))
    };
    match started.await {
        Ok(((client, s3, httpfs), renewal, config)) => Ok(Cluster {
            om_address: client.config().om[0].clone(),
            servers,
            client,
            s3,
            httpfs,
            _https: renewal,
            recon: None,
            config,
        }),
        Err(error) => {
            servers.stop().await;
            Err(error)
        }
    }
}

/// Writes the configuration with which commands reach this cluster. It names the first SCM's directories, which `ozone
/// admin cert` needs.
async fn write_site_file(dir: &Path, config: &Config) -> Result<()> {
    let (file, text) = (
        dir.join("conf/ozone-site.xml"),
        scm_config(dir, config, 0)?.to_site_file(),
    );
    let write = move || {
        file.parent().map_or(Ok(()), std::fs::create_dir_all)?;
        std::fs::write(&file, text)
    };
    // A cluster on a full disk must start all the same.
    if let Err(error) = blocking(write).await? {
        tracing::warn!(%error, "cannot write conf/ozone-site.xml: commands need --set for this cluster");
    }
    Ok(())
}

/// Connects the client of this process and starts the S3 gateway and HttpFS on it.
async fn start_gateways(
    config: &Config,
    oms: &[OmServer],
    net: &Arc<dyn Net>,
    local_calls: bool,
) -> Result<(Client, Server, Server)> {
    let mut client = ClientConfig::from_config(config)?;
    client.om = oms
        .iter()
        .map(|om| om.addresses().client.to_string())
        .collect();
    // With TLS, the client's rights follow from the certificate of its connection.
    if let [only] = oms
        && local_calls
        && !tls_enabled(config)?
    {
        client.local_om = Some(LocalOm(only.service()));
    }
    let client = Client::connect(client).await?;
    let net = web_net(config, net.clone()).await?;
    // S3 authenticates its callers.
    let open = web_net(config, TcpNet::shared()).await?;
    let s3 = ozone_s3::start(config, &*open, client.clone()).await?;
    match ozone_httpfs::start(config, &*net, client.clone()).await {
        Ok(httpfs) => Ok((client, s3, httpfs)),
        Err(error) => {
            s3.shutdown().await;
            Err(error.into())
        }
    }
}

/// Starts Recon, with a client and a certificate of its own. That of root would let the console change critical settings.
pub(super) async fn start_recon(
    dir: &Path,
    config: &Config,
    net: Arc<dyn Net>,
) -> Result<ReconServer> {
    make_private(dir.join("recon")).await?;
    let keys = [
        ("ozone.recon.db.dir", "data"),
        ("ozone.metadata.dirs", "ozone-metadata"),
    ];
    let mut own = with_dirs(config, &dir.join("recon"), &keys)?;
    if tls_enabled(config)? {
        let scm = ScmOptions::new(scm_config(dir, config, 0)?);
        let file = dir.join("recon.pem");
        ozone_scm::renew_or_issue(&scm, CertificateFor::Recon(Vec::new()), &file).await?;
        own = own.with([(CLIENT_FILE, file.display().to_string())])?;
    }
    Ok(ReconServer::start(own, net).await?)
}

/// Returns the configuration of the OM or SCM with this zero-based index: its node id and its directories.
fn member_config(
    dir: &Path,
    config: &Config,
    kind: &str,
    node: u16,
    keys: &[(&str, &str)],
) -> Result<Config> {
    let name = member_dir(kind, node);
    let id = (
        format!("ozone.{kind}.node.id"),
        format!("{kind}{}", node + 1),
    );
    let id = config
        .is_set(&format!("ozone.{kind}.service.ids"))
        .then_some(id);
    let backups = (!config.is_set("ozone.backup.dir")).then_some(("ozone.backup.dir", "backups"));
    let config = with_dirs(config, dir, backups.as_slice())?;
    Ok(with_dirs(&config, &dir.join(name), keys)?.with(id)?)
}

fn with_dirs(config: &Config, base: &Path, keys: &[(&str, &str)]) -> Result<Config> {
    let pairs = keys
        .iter()
        .map(|(key, name)| ((*key).to_owned(), base.join(name).display().to_string()));
    Ok(config.with(pairs)?)
}

pub(crate) fn scm_config(dir: &Path, config: &Config, node: u16) -> Result<Config> {
    let keys = [
        ("ozone.scm.db.dirs", "data"),
        ("ozone.metadata.dirs", "ozone-metadata"),
        ("ozone.scm.ratis.storage.dir", "scm-ha"),
    ];
    member_config(dir, config, "scm", node, &keys)
}

/// With security enabled, issues a join certificate and renews that of the current user, at every start.
async fn with_certificates(dir: &Path, config: &Config, scms_join: bool) -> Result<Config> {
    if !tls_enabled(config)? {
        return Ok(config.clone());
    }
    let options = ScmOptions::new(scm_config(dir, config, 0)?);
    let user = Caller::of_process().user;
    let servers = ["OM", "DATANODE"]
        .into_iter()
        .chain(scms_join.then_some("SCM"));
    // The file stays beside the key of the CA, so a limit on its names would protect nothing.
    let servers = CertificateFor::Servers {
        kinds: servers.map(str::to_owned).collect(),
        hosts: vec![ANY_HOST.to_owned()],
    };
    let (client, join) = (dir.join("client.pem"), dir.join("join.pem"));
    ozone_scm::renew_or_issue(&options, CertificateFor::User(user), &client).await?;
    ozone_scm::issue(&options, servers, Some(JOIN_LIFETIME), &join).await?;
    let pairs = [(CLIENT_FILE, client), (JOIN_FILE, join)]
        .into_iter()
        .filter(|(key, _)| !config.is_set(key))
        .map(|(key, file)| (key, file.display().to_string()));
    Ok(config.with(pairs)?)
}

/// Formats an SCM if necessary, and starts it. The first one is the primary, and must be running for the others.
async fn start_scm(
    dir: &Path,
    config: &Config,
    node: u16,
    net: &Arc<dyn Net>,
) -> Result<ScmServer> {
    make_private(dir.join(member_dir("scm", node))).await?;
    let mut options = ScmOptions::new(scm_config(dir, config, node)?);
    options.net = net.clone();
    let config = options.config.clone();
    let formatted = match node {
        0 => blocking(move || ozone_scm::init(&config, None)).await?,
        _ => ozone_scm::bootstrap(&options).await,
    };
    formatted?;
    Ok(ScmServer::start(options).await?)
}

/// Returns the directory name of the OM or SCM with this zero-based index.
pub(super) fn member_dir(kind: &str, node: u16) -> String {
    match node {
        0 => kind.to_owned(),
        _ => format!("{kind}-{}", node + 1),
    }
}

/// Returns the directory name of the datanode with this zero-based index.
pub(super) fn datanode_dir(node: u16) -> String {
    format!("datanode-{}", node + 1)
}

/// Returns one configuration with the directories of the first SCM, the first OM and the first datanode.
pub(crate) fn first_servers(dir: &Path, config: &Config) -> Result<Config> {
    let pin =
        |config: Config, key: &str| config.with([(key, config.get_str("ozone.metadata.dirs")?)]);
    let config = pin(scm_config(dir, config, 0)?, "hdds.scm.metadata.dirs")?;
    let config = pin(datanode_config(dir, &config, 0)?, "hdds.datanode.id.dir")?;
    let config = with_dirs(&config, dir, &[("ozone.recon.db.dir", "recon/data")])?;
    om_config(dir, &config, 0)
}

/// Returns `config` with the directories of the datanode with this zero-based index.
pub(crate) fn datanode_config(dir: &Path, config: &Config, node: u16) -> Result<Config> {
    let keys = [
        ("hdds.datanode.dir", "data"),
        ("ozone.metadata.dirs", "ozone-metadata"),
        ("hdds.container.ratis.datanode.storage.dir", "ratis"),
    ];
    with_dirs(config, &dir.join(datanode_dir(node)), &keys)
}

async fn start_datanode(
    dir: &Path,
    config: &Config,
    ports: &Ports,
    node: u16,
    net: &Arc<dyn Net>,
) -> Result<DatanodeServer> {
    let config = datanode_config(dir, config, node)?;
    let config = config.with(ports::of_datanode(ports, node))?;
    let mut options = datanode_options(config);
    options.net = net.clone();
    let server = DatanodeServer::start(options).await?;
    server.wait_registered().await?;
    Ok(server)
}

pub(crate) fn om_config(dir: &Path, config: &Config, node: u16) -> Result<Config> {
    let keys = [
        ("ozone.om.db.dirs", "data"),
        ("ozone.metadata.dirs", "ozone-metadata"),
        ("ozone.om.ratis.storage.dir", "ratis"),
    ];
    member_config(dir, config, "om", node, &keys)
}

/// The OM starts last, but an older layout must be refused before SCM and the datanodes modify their data.
async fn check_om_layout(dir: &Path, config: &Config, node: u16) -> Result<()> {
    let options = om_options(om_config(dir, config, node)?);
    Ok(
        blocking(move || {
            StorageDirs::from_config(&options.config)?.check_not_older(&*options.disk)
        })
        .await??,
    )
}

async fn start_om(dir: &Path, config: &Config, node: u16, net: &Arc<dyn Net>) -> Result<OmServer> {
    make_private(dir.join(member_dir("om", node))).await?;
    let mut options = om_options(om_config(dir, config, node)?);
    options.net = net.clone();
    ozone_om::server::init(&options).await?;
    Ok(OmServer::start(options).await?)
}
