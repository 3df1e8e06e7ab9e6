//! Standalone servers: `ozone scm`, `ozone om`, `ozone datanode` and the gateways.

use anyhow::{Context, Result, anyhow};
use clap::Args;
use ozone_client::{Client, ClientConfig};
use ozone_common::clock::SystemClock;
use ozone_common::net::{Net, TcpNet};
use ozone_common::rng::OsRng;
use ozone_common::waiting::Wait;
use ozone_config::public::Endpoint;
use ozone_config::{Config, scm_addresses};
use ozone_datanode::{DatanodeOptions, DatanodeServer};
use ozone_disk::RealDisk;
use ozone_gateway::Server;
use ozone_http::with_public_address;
use ozone_om::{OmError, OmOptions, OmServer};
use ozone_rpc::own_user::OwnUserNet;
use ozone_scm::{ScmOptions, ScmServer};
use ozone_security::https::web_net;
use ozone_security::settings::tls_enabled;
use std::sync::Arc;

use crate::host::Service;
use crate::host::discovery::{self, Process};
use crate::notices::Notices;
use crate::{monitoring, output, recover, signals};

/// Arguments of `ozone scm`.
#[derive(Args)]
pub(crate) struct ScmArgs {
    /// Creates the storage directories, the cluster id and the certificate authority, then exits.
    #[arg(long)]
    init: bool,
    /// Cluster id for --init. Default: a new id.
    #[arg(long, requires = "init", value_name = "CID")]
    clusterid: Option<String>,
    /// Prepares this SCM to join the running SCMs: takes their cluster id, obtains a sub-CA, then exits.
    #[arg(long, conflicts_with = "init")]
    bootstrap: bool,
    /// After the loss of all SCMs: formats an SCM that adopts the containers of the datanodes, then exits. Reads the
    /// cluster's identity from hdds/VERSION in this data directory of any datanode.
    #[arg(long, group = "destructive", conflicts_with_all = ["init", "bootstrap"], value_name = "DATA_DIR")]
    rebuild: Option<std::path::PathBuf>,
    /// Only prints the plan.
    #[arg(long, requires = "destructive")]
    dry_run: bool,
    /// Moves the data and the identity of this stopped SCM aside, so that it can join its group again, then exits.
    #[arg(long, group = "destructive", conflicts_with_all = ["init", "bootstrap"])]
    reset: bool,
    /// After the loss of a majority: makes this stopped SCM the only member, locks out the former members, then exits.
    #[arg(long, group = "destructive", conflicts_with_all = ["init", "bootstrap"])]
    recover: bool,
}

/// Arguments of `ozone om`.
#[derive(Args)]
pub(crate) struct OmArgs {
    /// Creates the storage directories, then exits. SCM must be running, because it provides the cluster id.
    #[arg(long, group = "format")]
    init: bool,
    /// Runs an OM that joins a running service: a new one, or one that lost its disk. Includes --init.
    #[arg(long, group = "format")]
    bootstrap: bool,
    /// With --init: accepts an empty namespace although the datanodes hold data. Their blocks stay until
    /// `ozone admin fsck --accept-losses`. No effect with --bootstrap.
    #[arg(long, group = "destructive", requires = "format")]
    force: bool,
    /// Moves the data and the identity of this stopped OM aside, so that it can join its group again, then exits.
    #[arg(long, group = "destructive", conflicts_with_all = ["init", "bootstrap"])]
    reset: bool,
    /// After the loss of a majority: makes this stopped OM the only member, locks out the former members, then exits.
    #[arg(long, group = "destructive", conflicts_with_all = ["init", "bootstrap"])]
    recover: bool,
    /// Only prints the plan.
    #[arg(long, requires = "destructive", conflicts_with = "bootstrap")]
    dry_run: bool,
}

/// Returns the network for all listeners but that of S3. Without TLS they do not authenticate callers, so they refuse other users.
pub(crate) async fn network(config: &Config, allows_other_users: bool) -> Result<Arc<dyn Net>> {
    if allows_other_users || tls_enabled(config)? || config.get_bool(OTHER_USERS_KEY)? {
        return Ok(TcpNet::shared());
    }
    OwnUserNet::shared().await.with_context(|| {
        format!("the kernel does not name the users of connections: run `modprobe tcp_diag`, or set {OTHER_USERS_KEY}=true")
    })
}

/// Returns OM options with the real clock, network and disk.
pub(crate) fn om_options(config: Config) -> OmOptions {
    OmOptions {
        config,
        clock: Arc::new(SystemClock::new()),
        rng: Arc::new(OsRng),
        net: TcpNet::shared(),
        disk: Arc::new(RealDisk),
    }
}

const FORCED_INIT_PLAN: &str = "Would format an empty namespace, unless this OM has one. If the datanodes hold data, it would begin \
    an epoch: clients lose their open files, and all blocks stay until `ozone admin fsck --accept-losses`.";
const OTHER_USERS_KEY: &str = "ozone.security.allow.other.users";
/// The configuration key with the SCM address that the OM uses.
const SCM_KEY: &str = "ozone.scm.block.client.address";

/// Runs `work` on the blocking thread pool.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    Ok(tokio::task::spawn_blocking(work).await?)
}

/// `ozone scm`.
pub(crate) async fn scm(args: ScmArgs, config: Config) -> Result<()> {
    if args.recover {
        return blocking(move || recover::scm(&config, args.dry_run)).await?;
    }
    if args.reset {
        return blocking(move || recover::reset_scm(&config, args.dry_run)).await?;
    }
    let own = config.clone();
    let files = move || ozone_scm::survivor(&own, &RealDisk, None);
    let options = ScmOptions {
        net: network(&config, false).await?,
        ..ScmOptions::new(config)
    };
    if let Some(data_dir) = args.rebuild {
        return crate::rebuild::scm(options, data_dir, args.dry_run).await;
    }
    if args.init {
        let initialized = ozone_scm::init_if_primary(&options, args.clusterid).await;
        return report_format("initialization", initialized?);
    }
    if args.bootstrap {
        let _notices = Notices::start();
        let wait = Wait::begin(|| format!("the other SCMs ({SCM_KEY})"));
        wait.because("is the primary running?");
        let bootstrapped = ozone_scm::bootstrap_unless_primary(&options).await;
        return report_format("bootstrap", bootstrapped?);
    }
    // The start reports any fault of the directories.
    blocking(move || files().iter().for_each(recover::log_copies)).await?;
    let config = options.config.clone();
    let server = ScmServer::start(options).await?;
    let result = tokio::select! {
        () = discovery::report_scm(config, server.client_identity()) => Ok(()),
        result = signals::stop() => result,
        error = server.fatal_error() => Err(error.into()),
    };
    server.shutdown().await;
    result
}

/// Prints the outcome of `--init` or `--bootstrap`.
fn report_format(step: &str, identity: Option<ozone_scm::Identity>) -> Result<()> {
    output::line(match identity {
        Some(identity) => format!(
            "SCM {step} succeeded. Current cluster id: {}",
            identity.cluster_id
        ),
        None => format!("SCM {step} skipped on this node because of ozone.scm.primordial.node.id."),
    })
}

/// `ozone om`.
pub(crate) async fn om(args: OmArgs, config: Config) -> Result<()> {
    if args.recover {
        return blocking(move || recover::om(&config, args.dry_run)).await?;
    }
    if args.reset {
        return blocking(move || recover::reset_om(&config, args.dry_run)).await?;
    }
    let own = config.clone();
    let files = move || ozone_om::server::survivor(&own, &RealDisk, None);
    if args.dry_run {
        return output::line(FORCED_INIT_PLAN);
    }
    let options = OmOptions {
        net: network(&config, false).await?,
        ..om_options(config)
    };
    if args.init {
        let cluster = init_om(&options, args.force).await?;
        return output::line(format_args!(
            "OM initialization succeeded. Current cluster id: {cluster}"
        ));
    }
    if args.bootstrap {
        init_om(&options, false).await?;
    }
    // The start reports any fault of the directories.
    blocking(move || files().iter().for_each(recover::log_copies)).await?;
    let config = options.config.clone();
    let server = match args.bootstrap {
        true => OmServer::bootstrap(options),
        false => OmServer::start(options),
    };
    let server = server.await?;
    let result = tokio::select! {
        () = discovery::follow(config, Process::Om, Some(Service::Om), || server.led_members()) => Ok(()),
        result = signals::stop() => result,
        error = server.fatal_error() => Err(error.into()),
    };
    server.shutdown().await;
    result
}

/// Initializes the OM's storage and returns the cluster id. Prints a notice while SCM is unreachable.
async fn init_om(options: &OmOptions, is_forced: bool) -> Result<String> {
    let scm = scm_addresses(&options.config, SCM_KEY)?;
    let _notices = Notices::start();
    let wait = Wait::begin(|| format!("SCM at {} ({SCM_KEY})", scm.join(", ")));
    wait.because("is it running there?");
    let init = match is_forced {
        true => ozone_om::server::force_init(options),
        false => ozone_om::server::init(options),
    };
    init.await.map_err(|error| match error {
        OmError::Scm(_) => anyhow!(
            "{error}: SCM must be running to initialize an OM: start `ozone scm`, or correct {SCM_KEY}"
        ),
        other => other.into(),
    })
}

pub(crate) fn datanode_options(config: Config) -> DatanodeOptions {
    DatanodeOptions {
        revision: crate::version::REVISION,
        ..DatanodeOptions::new(config)
    }
}

/// `ozone datanode`.
pub(crate) async fn datanode(config: Config) -> Result<()> {
    let options = DatanodeOptions {
        net: network(&config, false).await?,
        ..datanode_options(config)
    };
    let server = DatanodeServer::start(options).await?;
    let registered = server.wait_registered();
    tokio::select! {
        registered = registered => registered?,
        stopped = signals::stop() => {
            stopped?;
            server.shutdown().await;
            return Ok(());
        }
    }
    signals::stop().await?;
    server.shutdown().await;
    Ok(())
}

/// `ozone s3g`.
pub(crate) async fn s3g(config: Config) -> Result<()> {
    let client = Client::connect(ClientConfig::for_service(&config)?).await?;
    let net = with_public_address(&config, Endpoint::S3, TcpNet::shared())?;
    let net = web_net(&config, net).await?;
    let _monitoring = monitoring::of_s3(&config, &client).await?;
    let server = ozone_s3::start(&config, &*net, client.clone()).await?;
    run_gateway("S3 gateway", server, client).await
}

/// `ozone httpfs`.
pub(crate) async fn httpfs(config: Config) -> Result<()> {
    let client = Client::connect(ClientConfig::for_service(&config)?).await?;
    let net = web_net(&config, network(&config, false).await?).await?;
    let server = ozone_httpfs::start(&config, &*net, client.clone()).await?;
    run_gateway("HttpFS", server, client).await
}

async fn run_gateway(name: &str, server: Server, client: Client) -> Result<()> {
    tracing::info!(address = %server.address(), "{name} is listening");
    signals::stop().await?;
    server.shutdown().await;
    client.close().await;
    Ok(())
}

/// `ozone recon`.
pub(crate) async fn recon(config: Config) -> Result<()> {
    let mut signals = signals::StopSignals::watch()?;
    let net = with_public_address(&config, Endpoint::Console, network(&config, false).await?)?;
    let server = ozone_recon::ReconServer::start(config, net).await?;
    tracing::info!(address = %server.address(), "Recon is listening");
    signals.recv().await;
    server.shutdown().await;
    Ok(())
}
