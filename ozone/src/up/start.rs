//! Starts the servers of an embedded cluster, each in its own directories.

use std::path::Path;
use std::time::Duration;

use ozone_client::{Client, ClientConfig, LocalOm};
use ozone_common::caller::Caller;
use ozone_common::config::Config;
use ozone_common::net::TcpNet;
use ozone_datanode::{DatanodeOptions, DatanodeServer};
use ozone_om::OmServer;
use ozone_om::layout::Layout;
use ozone_s3::S3Server;
use ozone_scm::{CertificateFor, ScmOptions, ScmServer};
use ozone_security::settings::{CLIENT_FILE, JOIN_FILE, tls_enabled};

use super::Cluster;
use super::ports::{self, Ports};
use crate::daemon::{blocking, om_options};

/// Validity period of the join certificate.
const JOIN_LIFETIME: Duration = Duration::from_secs(3600);

/// SCM and the datanodes, which start before the OM.
struct StorageLayer {
    scm: ScmServer,
    datanodes: Vec<DatanodeServer>,
}

impl StorageLayer {
    async fn stop(self) {
        for datanode in self.datanodes {
            datanode.shutdown().await;
        }
        self.scm.shutdown().await;
    }
}

/// Starts all servers and returns once the OM responds. On failure, shuts down the servers that have started.
pub(super) async fn start(
    dir: &Path,
    config: &Config,
    nodes: (&Ports, u16),
) -> Result<Cluster, String> {
    check_om_layout(dir, config).await?;
    let mut storage = StorageLayer {
        scm: start_scm(dir, config).await?,
        datanodes: Vec::new(),
    };
    let (om, config) = match start_datanodes_and_om(dir, config, nodes, &mut storage).await {
        Ok(started) => started,
        Err(error) => {
            storage.stop().await;
            return Err(error);
        }
    };
    let om_address = om.addresses().client.to_string();
    let (client, s3) = match start_gateway(&config, &om).await {
        Ok(started) => started,
        Err(error) => {
            om.shutdown().await;
            storage.stop().await;
            return Err(error);
        }
    };
    let StorageLayer { scm, datanodes } = storage;
    Ok(Cluster {
        scm,
        om,
        datanodes,
        client,
        s3,
        om_address,
        config,
    })
}

/// Connects the client of this process and starts the S3 gateway on it.
async fn start_gateway(config: &Config, om: &OmServer) -> Result<(Client, S3Server), String> {
    let mut client = ClientConfig::from_config(config).map_err(|e| e.to_string())?;
    client.om = vec![om.addresses().client.to_string()];
    // With TLS, the client's rights follow from the certificate of its connection.
    if !tls_enabled(config).map_err(|e| e.to_string())? {
        client.local_om = Some(LocalOm(om.service()));
    }
    let client = Client::connect(client).await.map_err(|e| e.to_string())?;
    let s3 = S3Server::start(config, &*TcpNet::shared(), client.clone()).await;
    Ok((client, s3.map_err(|e| e.to_string())?))
}

/// Starts the datanodes and the OM. Returns the OM and the shared configuration.
async fn start_datanodes_and_om(
    dir: &Path,
    config: &Config,
    (ports, count): (&Ports, u16),
    storage: &mut StorageLayer,
) -> Result<(OmServer, Config), String> {
    let config = with_certificates(dir, config).await?;
    for node in 0..count {
        let datanode = start_datanode(dir, &config, ports, node).await?;
        storage.datanodes.push(datanode);
    }
    Ok((start_om(dir, &config).await?, config))
}

fn with_dirs(config: &Config, base: &Path, keys: &[(&str, &str)]) -> Result<Config, String> {
    let pairs = keys
        .iter()
        .map(|(key, name)| ((*key).to_owned(), base.join(name).display().to_string()));
    config.with(pairs).map_err(|e| e.to_string())
}

fn scm_config(dir: &Path, config: &Config) -> Result<Config, String> {
    let keys = [
        ("ozone.scm.db.dirs", "data"),
        ("ozone.metadata.dirs", "ozone-metadata"),
        ("ozone.scm.ratis.storage.dir", "scm-ha"),
    ];
    with_dirs(config, &dir.join("scm"), &keys)
}

/// With security enabled, issues a join certificate and a client certificate for the current user, at every start.
async fn with_certificates(dir: &Path, config: &Config) -> Result<Config, String> {
    if !tls_enabled(config).map_err(|e| e.to_string())? {
        return Ok(config.clone());
    }
    let options = ScmOptions::new(scm_config(dir, config)?);
    let user = Caller::of_process().user;
    let servers = ["OM", "DATANODE"].map(str::to_owned).to_vec();
    let mut pairs = Vec::new();
    for (key, name, subject, valid) in [
        (CLIENT_FILE, "client.pem", CertificateFor::User(user), None),
        (
            JOIN_FILE,
            "join.pem",
            CertificateFor::Servers(servers),
            Some(JOIN_LIFETIME),
        ),
    ] {
        let file = dir.join(name);
        let issued = ozone_scm::issue(&options, subject, valid, &file).await;
        issued.map_err(|e| e.to_string())?;
        if !config.is_set(key) {
            pairs.push((key, file.display().to_string()));
        }
    }
    config.with(pairs).map_err(|e| e.to_string())
}

async fn start_scm(dir: &Path, config: &Config) -> Result<ScmServer, String> {
    let config = scm_config(dir, config)?;
    let initial = config.clone();
    blocking(move || ozone_scm::init(&initial, None))
        .await?
        .map_err(|e| e.to_string())?;
    let scm = ScmServer::start(ScmOptions::new(config))
        .await
        .map_err(|e| e.to_string())?;
    scm.wait_ready().await.map_err(|e| e.to_string())?;
    Ok(scm)
}

/// Returns the directory name of the datanode with this zero-based index.
pub(super) fn datanode_dir(node: u16) -> String {
    format!("datanode-{}", node + 1)
}

async fn start_datanode(
    dir: &Path,
    config: &Config,
    ports: &Ports,
    node: u16,
) -> Result<DatanodeServer, String> {
    let keys = [
        ("hdds.datanode.dir", "data"),
        ("ozone.metadata.dirs", "ozone-metadata"),
        ("hdds.container.ratis.datanode.storage.dir", "ratis"),
    ];
    let config = with_dirs(config, &dir.join(datanode_dir(node)), &keys)?;
    let config = config
        .with(ports::of_datanode(ports, node))
        .map_err(|e| e.to_string())?;
    let server = DatanodeServer::start(DatanodeOptions::new(config))
        .await
        .map_err(|e| e.to_string())?;
    server.wait_registered().await.map_err(|e| e.to_string())?;
    Ok(server)
}

fn om_config(dir: &Path, config: &Config) -> Result<Config, String> {
    let keys = [
        ("ozone.om.db.dirs", "data"),
        ("ozone.metadata.dirs", "ozone-metadata"),
        ("ozone.om.ratis.storage.dir", "ratis"),
    ];
    with_dirs(config, &dir.join("om"), &keys)
}

/// The OM starts last, but an older layout must be refused before SCM and the datanodes modify their data.
async fn check_om_layout(dir: &Path, config: &Config) -> Result<(), String> {
    let options = om_options(om_config(dir, config)?);
    blocking(move || Layout::from_config(&options.config)?.check_not_older(&*options.disk))
        .await?
        .map_err(|e| e.to_string())
}

async fn start_om(dir: &Path, config: &Config) -> Result<OmServer, String> {
    let options = om_options(om_config(dir, config)?);
    ozone_om::server::init(&options)
        .await
        .map_err(|e| e.to_string())?;
    OmServer::start(options).await.map_err(|e| e.to_string())
}
