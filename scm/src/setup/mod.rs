//! Formats SCMs: `--init` creates a cluster on the primary, and `--bootstrap` prepares another SCM to join it.

pub(crate) mod issue;
pub(crate) mod rebuild;
pub(crate) mod synthetic;

use std::time::Duration;

use futures::future::join_all;
use ozone_common::clock::{Clock, SystemClock};
use ozone_common::rng::OsRng;
use ozone_config::Config;
use ozone_disk::{Disk, RealDisk};
use ozone_proto::hdds::block::scm_block_location_protocol_service_client::ScmBlockLocationProtocolServiceClient;
use ozone_proto::hdds::block::{
    GetScmInfoRequestProto, GetScmInfoResponseProto, ScmBlockLocationRequest, Type,
    scm_block_location_request::Body as Request, scm_block_location_response::Body as Reply,
};
use ozone_raft::Survivor;
use ozone_rpc::channel::ClientIdentity;
use ozone_security::credentials::{CredentialError, Credentials};
use ozone_security::identity::Role;
use ozone_security::live::LiveCredentials;
use ozone_security::settings::{SecuritySettings, local_hostname};
use ozone_security::signer::{CertificateSpec, Signer};
use ozone_security::tls::client_config;
use tonic::Status;
use tonic::transport::Channel;

use crate::authority::{Authority, CertificatePolicy, record_serial};
use crate::client::Caller;
use crate::config::members::Members;
use crate::config::options::{ScmOptions, blocking};
use crate::config::storage_dirs::{Environment, Identity, Layout, NewScm, format, prepare};
use crate::error::StartError;
use crate::state::machine::StoreError;

const BLOCK_KEY: &str = "ozone.scm.block.client.address";
/// How long `--init` waits for another SCM to show that a cluster exists.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Formats the primary SCM for the cluster `cluster_id` (`CID-<uuid>`), or for a new cluster. Keeps directories that are
/// already formatted, and fails if they belong to another cluster. Blocking.
pub fn init(config: &Config, cluster_id: Option<&str>) -> Result<Identity, StartError> {
    let clock = SystemClock::new();
    let env = Environment {
        disk: &RealDisk,
        clock: &clock,
        rng: &OsRng,
    };
    let (layout, identity) = format(config, cluster_id, &env)?;
    let policy = CertificatePolicy::from_config(config)?;
    // The other SCMs would not trust a second root.
    if identity.is_primary && !layout.was_member(&RealDisk)? {
        Authority::create(&layout.authority, &identity, policy, clock.wall_ms())?;
    }
    record_serial(&layout, policy, &RealDisk)?;
    Ok(identity)
}

/// Locates this SCM's files for a forced recovery. Fails if it runs, or is not formatted. Blocking.
///
/// With the `cluster_id` of a backup, the directories may be empty.
pub fn survivor(
    config: &Config,
    disk: &dyn Disk,
    cluster_id: Option<&str>,
) -> Result<Survivor, StartError> {
    let members = Members::find(config)?;
    let layout = Layout::new(config, &members)?;
    check_stopped(&layout)?;
    Ok(Survivor {
        group_id: match cluster_id {
            Some(id) => crate::config::storage_dirs::group_of(id)?,
            None => layout.identity(disk)?.group,
        },
        identity: [
            layout.authority.join("scm"),
            layout.db.with_file_name("scm"),
        ],
        database: layout.db,
        storage_dir: layout.ratis,
        others: members.other_ratis(),
    })
}

/// Fails if an SCM has the database open. Blocking.
pub(crate) fn check_stopped(layout: &Layout) -> Result<(), StartError> {
    ozone_kv::check_unused(&layout.db).map_err(|error| StoreError::Table {
        path: layout.db.clone(),
        source: error.into(),
    })?;
    Ok(())
}

/// Like [`init`], but refuses to create a cluster while another configured SCM runs. Returns `None`, and has no effect,
/// if `ozone.scm.primordial.node.id` names another SCM.
pub async fn init_if_primary(
    options: &ScmOptions,
    cluster_id: Option<String>,
) -> Result<Option<Identity>, StartError> {
    let local = Local::read(options).await?;
    if local.members.is_primordial(&options.config)? == Some(false) {
        return Ok(None);
    }
    if local.identity.is_none()
        && let Some(address) = find_running(options, &local.members).await?
    {
        return Err(StartError::ClusterExists { address });
    }
    let config = options.config.clone();
    blocking(move || init(&config, cluster_id.as_deref()))
        .await
        .map(Some)
}

/// Like [`bootstrap`], but returns `None`, and has no effect, on the SCM that `ozone.scm.primordial.node.id` names. That
/// SCM is bootstrapped only if it has lost its disk while the others run.
pub async fn bootstrap_unless_primary(
    options: &ScmOptions,
) -> Result<Option<Identity>, StartError> {
    let local = Local::read(options).await?;
    let is_primordial = local.members.is_primordial(&options.config)? == Some(true);
    if is_primordial
        && (local.formatted().is_some() || find_running(options, &local.members).await?.is_none())
    {
        return Ok(None);
    }
    bootstrap(options).await.map(Some)
}

/// Formats an SCM for the cluster of the running SCMs, under a new id, and obtains its sub-CA. The SCM joins the Raft
/// group when it starts. Idempotent: a formatted SCM keeps its id, and needs no other SCM unless it has lost its sub-CA.
pub async fn bootstrap(options: &ScmOptions) -> Result<Identity, StartError> {
    let local = Local::read(options).await?;
    if let Some(identity) = local.formatted() {
        check_same_cluster(options, &local.members, identity).await?;
        return Ok(identity.clone());
    }
    let Local {
        members,
        layout,
        identity,
        ..
    } = local;
    if !members.is_replicated() {
        return Err(StartError::NoOtherScm);
    }
    let config = &options.config;
    let security = SecuritySettings::from_config(config)?;
    let credentials = blocking(move || join_identity(&security)).await?;
    let wait = config.get_duration("ozone.scm.info.wait.duration")?;
    let caller = Caller::new(
        options,
        members.others(config, BLOCK_KEY)?,
        credentials.clone(),
        wait,
    );
    let info = caller.call(scm_info).await;
    let info = info.map_err(|error| StartError::NoCluster {
        reason: error.to_string(),
    })?;

    let (checked, cluster_id, disk) = (
        layout.clone(),
        info.cluster_id.clone(),
        options.disk.clone(),
    );
    blocking(move || checked.check_may_join(disk.as_ref(), &cluster_id)).await?;
    let scm_id = identity
        .as_ref()
        .map_or_else(|| options.rng.uuid(), |known| known.scm_id);
    let sub = request_sub_authority(options, &members, scm_id.to_string(), credentials).await?;
    let policy = CertificatePolicy::from_config(config)?;
    let disk = options.disk.clone();
    blocking(move || {
        let new = NewScm {
            primary: Authority::save_sub(&layout.authority, &sub)?,
            c_time: u64::try_from(info.c_time()).unwrap_or(0),
            cluster_id: info.cluster_id,
            scm_id,
        };
        // `VERSION` comes last: until it exists, another run starts from the beginning.
        let identity = identity.map_or_else(|| new.write(&layout, disk.as_ref()), Ok)?;
        record_serial(&layout, policy, disk.as_ref())?;
        Ok(identity)
    })
    .await
}

/// Fails if `--init` has created a cluster here by mistake, and another SCM can be asked.
async fn check_same_cluster(
    options: &ScmOptions,
    members: &Members,
    own: &Identity,
) -> Result<(), StartError> {
    if !own.is_primary || find_running(options, members).await?.is_none() {
        return Ok(());
    }
    let security = SecuritySettings::from_config(&options.config)?;
    let Ok(credentials) = blocking(move || join_identity(&security)).await else {
        return Ok(());
    };
    let others = members.others(&options.config, BLOCK_KEY)?;
    match Caller::new(options, others, credentials, PROBE_TIMEOUT)
        .call(scm_info)
        .await
    {
        Ok(info) if info.cluster_id != own.cluster_id => Err(StartError::OwnCluster {
            ours: own.cluster_id.clone(),
            theirs: info.cluster_id,
        }),
        _ => Ok(()),
    }
}

/// This SCM's place in the configuration, and its directories.
struct Local {
    members: Members,
    layout: Layout,
    /// `None` unless the directories are formatted.
    identity: Option<Identity>,
    has_authority: bool,
}

impl Local {
    async fn read(options: &ScmOptions) -> Result<Self, StartError> {
        let ScmOptions { config, disk, .. } = options.clone();
        blocking(move || {
            let members = Members::find(&config)?;
            // Data of an unsupported layout stays untouched.
            let identity = Layout::new(&config, &members)?.find_identity(disk.as_ref())?;
            let layout = prepare(&config, &members)?;
            let policy = CertificatePolicy::from_config(&config)?;
            Ok(Self {
                identity,
                has_authority: Authority::load(&layout.authority, policy)?.is_some(),
                members,
                layout,
            })
        })
        .await
    }

    /// Returns the identity if the SCM has both that and a sub-CA.
    fn formatted(&self) -> Option<&Identity> {
        self.identity.as_ref().filter(|_| self.has_authority)
    }
}

/// Returns the identity for a new SCM's calls: with TLS, its join file. Blocking.
fn join_identity(security: &SecuritySettings) -> Result<ClientIdentity, StartError> {
    if !security.tls {
        return Ok(ClientIdentity::Plaintext);
    }
    let path = security.join.as_ref().ok_or(StartError::NoJoinFile)?;
    let live = Credentials::load_bundle(path).and_then(LiveCredentials::new);
    let tls = live.and_then(|live| client_config(&live));
    tls.map(ClientIdentity::Tls)
        .map_err(|error: CredentialError| StartError::Tls(error.to_string()))
}

async fn request_sub_authority(
    options: &ScmOptions,
    members: &Members,
    id: String,
    credentials: ClientIdentity,
) -> Result<Credentials, StartError> {
    let signer = Signer {
        scm: members.others(&options.config, "ozone.scm.security.service.address")?,
        net: options.net.clone(),
        clock: options.clock.clone(),
        rng: options.rng.clone(),
    };
    let wanted = CertificateSpec {
        role: Role::ScmSub,
        id,
        hosts: vec![local_hostname()],
        valid: None,
    };
    Ok(signer
        .sign_at(&wanted, &members.ratis().to_string(), credentials)
        .await?)
}

/// Returns the address of another SCM that accepts connections. That needs no credentials, and finds a paused SCM too.
pub(crate) async fn find_running(
    options: &ScmOptions,
    members: &Members,
) -> Result<Option<String>, StartError> {
    let probe = async |address: String| {
        let accepts = tokio::select! {
            connected = options.net.connect(&address) => connected.is_ok(),
            () = options.clock.sleep(PROBE_TIMEOUT) => false,
        };
        accepts.then_some(address)
    };
    let others = members.others(&options.config, BLOCK_KEY)?;
    let found = join_all(others.into_iter().map(probe)).await;
    Ok(found.into_iter().flatten().next())
}

async fn scm_info(channel: Channel) -> Result<GetScmInfoResponseProto, Status> {
    let request = ScmBlockLocationRequest {
        cmd_type: Type::GetScmInfo.into(),
        body: Some(Request::GetScmInfoRequest(GetScmInfoRequestProto::default())),
        ..ScmBlockLocationRequest::default()
    };
    let response = ScmBlockLocationProtocolServiceClient::new(channel)
        .send(request)
        .await?
        .into_inner();
    match response.body {
        Some(Reply::GetScmInfoResponse(info)) => Ok(info),
        _ => Err(Status::internal(response.message.unwrap_or_default())),
    }
}
