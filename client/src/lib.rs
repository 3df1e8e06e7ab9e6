//! The client library: namespace calls to the OM, and block data to and from datanodes.
//!
//! The mount, the shell and the gateways all use a [`Client`]. It follows the OM leader, retries calls idempotently,
//! and verifies every byte that it reads.

pub mod accounts;
pub mod config;
pub mod data;
mod drafts;
pub mod errno;
pub mod error;
mod health;
pub mod inode_numbers;
pub mod journal;
pub mod namespace;
pub mod objects;
pub mod ofs;
mod om;
pub mod session;
pub mod snapshot_search;
pub mod timesheet;
pub mod tokens;
mod webhooks;

use std::sync::Arc;

use futures::future::BoxFuture;
use ozone_common::caller::Caller;
use ozone_common::ids::{CallId, ClientId};
use ozone_rpc::channel::Channels;
use ozone_security::identity::Role;
use tokio::sync::Mutex;

pub use accounts::Accounts;
pub use config::{ClientConfig, LocalOm};
pub use data::{Data, FileReader, FileWriter, inline_extents};
pub use error::{ClientError, Result};
pub use namespace::Namespace;
pub use objects::Objects;
pub use ofs::Ofs;
pub use om::{CallWatcher, Claims, Directories, DirectoryStore, PendingCall};
/// The request and response types of [`Namespace`].
pub use ozone_proto::namespace as proto;

/// The rules for ACLs, quotas, locks and redundancy.
pub use ozone_model as model;
/// POSIX ACLs of inodes.
pub use ozone_model::acl;
/// Ozone's own ACLs.
pub use ozone_model::native_acl;
pub use session::Session;
pub use webhooks::Webhooks;

/// The means by which a gateway authenticates its users.
pub mod authentication {
    pub use ozone_security::kerberos::Acceptor;
    pub use ozone_security::networks::Networks;
    pub use ozone_security::origin::{Origin, Proxies};
    pub use ozone_security::proxy_users::ProxyUsers;
}

/// The protocol types for volumes, buckets and keys.
pub mod wire {
    pub use ozone_proto::{
        BUFFERED, OWN_ROLE, bucket, encryption, hdds, identity, journal, monitor, om, restore,
        settings, sign_in, undelete, version, webhook,
    };
}

/// A connection to a cluster, on behalf of one caller. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Client {
    config: Arc<ClientConfig>,
    namespace: Namespace,
    data: Data,
    objects: Objects,
    session: OwnSession,
}

/// The client's own session. It is opened on first use and replaced after it expires.
pub(crate) type OwnSession = Arc<Mutex<Option<Arc<Session>>>>;

impl Client {
    /// Connects to a cluster. Fails unless an OM replies.
    pub fn connect(config: ClientConfig) -> BoxFuture<'static, Result<Self>> {
        Box::pin(async move {
            let channels = Channels::new(config.net.clone(), config.identity.clone());
            let channels = channels.with_connect_timeout(config.connect_timeout);
            let [oms, datanodes] =
                [Role::Om, Role::Datanode].map(|role| Arc::new(channels.to(role)));
            let namespace = Namespace::new(om::OmClient::new(&config, oms)?);
            let data = Data::new(namespace.clone(), config.clone(), datanodes);
            let client = Self::assemble(Arc::new(config), namespace, data, OwnSession::default());
            client.objects.service_list().await?;
            Ok(client)
        })
    }

    /// Returns a client for another caller that shares the connections and the session.
    pub fn as_caller(&self, caller: Caller) -> Self {
        self.with_claims(&caller, self.namespace.om().claims().clone())
    }

    /// Like [`as_caller`](Self::as_caller), with further claims about the caller.
    pub fn with_claims(&self, caller: &Caller, claims: Claims) -> Self {
        let namespace = Namespace::new(self.namespace.om().for_caller(caller).with_claims(claims));
        let data = self.data.with(namespace.clone());
        Self::assemble(self.config.clone(), namespace, data, self.session.clone())
    }

    /// Returns a client for periodic work, which evicts no mount. Its snapshots go without the unsent changes of a silent
    /// one, and its other requests for those changes time out.
    pub fn in_background(&self) -> Self {
        let mut claims = self.namespace.om().claims().clone();
        claims.background = true;
        self.with_claims(self.caller(), claims)
    }

    /// Returns a client that reads blocks through `store`, and shares the connections and the session.
    pub fn with_page_store(&self, store: Arc<dyn data::PageStore>) -> Self {
        let data = self.data.with_page_store(store);
        Self::assemble(
            self.config.clone(),
            self.namespace.clone(),
            data,
            self.session.clone(),
        )
    }

    /// Returns a client for a caller that caches. Once the namespace is restored to an earlier state, all its calls fail
    /// with `STALE`. Other clients continue there, and lose only their sessions and readers.
    pub fn pinned(&self) -> Self {
        let namespace = Namespace::new(self.namespace.om().clone().pinned());
        let data = self.data.with(namespace.clone());
        Self::assemble(self.config.clone(), namespace, data, self.session.clone())
    }

    /// Returns a client whose [`Namespace`] shows object stores as trees of [`Directories`].
    pub fn with_directories(&self) -> Self {
        let namespace = Namespace::new(self.namespace.om().clone().with_directories());
        let data = self.data.with(namespace.clone());
        Self::assemble(self.config.clone(), namespace, data, self.session.clone())
    }

    /// Whether this client is [pinned](Self::pinned), and has learned of a restore.
    pub fn is_stale(&self) -> bool {
        self.namespace.om().is_stale()
    }

    /// Completes when this [pinned](Self::pinned) client is stale.
    pub async fn stale(&self) {
        self.namespace.om().stale().await;
    }

    /// Returns the OM's epoch, as last seen. It is 0 until the first restore.
    pub fn epoch(&self) -> u64 {
        self.namespace.om().epoch()
    }

    /// Returns the id of the cluster, if its OM states one.
    pub fn cluster_id(&self) -> Option<&str> {
        self.namespace.om().cluster_id()
    }

    /// Returns the id that owns the sessions of this client and its clones. It is a secret: it gives access to them.
    pub fn id(&self) -> [u8; 16] {
        self.namespace.om().client_id()
    }

    /// Returns that [`id`](Self::id) for [`succeed`](Self::succeed).
    pub fn identity(&self) -> ClientId {
        self.namespace.om().identity()
    }

    /// Makes this client and its clones the owner of the sessions of `predecessor`, whose process has ended. All call ids of
    /// that process are below `first_call`. The first change makes the OM refuse them, and drop their replies.
    pub fn succeed(&self, predecessor: ClientId, first_call: u64) {
        self.namespace.om().succeed(predecessor, first_call);
    }

    /// Returns the outcome of a call of that predecessor. If the OM has not applied it, it never will, and the reply is that
    /// to an empty batch. Fails with `INVALID_REQUEST` if the OM has dropped the reply.
    pub fn settle(
        &self,
        call: CallId,
    ) -> BoxFuture<'_, Result<Option<wire::om::om_response::Body>>> {
        Box::pin(self.namespace.om().settle(call))
    }

    /// Shows all further calls of this client and its clones to `watcher`. A second watcher is ignored.
    pub fn watch_calls(&self, watcher: CallWatcher) {
        self.namespace.om().watch_calls(watcher);
    }

    /// Closes all sessions of the client with this [`id`](Self::id). Its process must have ended.
    pub async fn report_death(&self, id: [u8; 16]) -> Result<()> {
        let request = wire::om::om_request::Body::ReportDeath(proto::ReportDeathRequest {
            client_id: id.to_vec().into(),
        });
        self.call_om(request, |_| Some(())).await
    }

    fn assemble(
        config: Arc<ClientConfig>,
        namespace: Namespace,
        data: Data,
        session: OwnSession,
    ) -> Self {
        let objects = Objects::new(
            namespace.clone(),
            data.clone(),
            config.inline_limit,
            session.clone(),
        );
        Self {
            config,
            namespace,
            data,
            objects,
            session,
        }
    }

    /// Returns the configuration passed to `connect`, including its original caller.
    pub fn config(&self) -> &ClientConfig {
        &self.config
    }

    /// Returns the caller on whose behalf requests are sent.
    pub fn caller(&self) -> &Caller {
        self.namespace.om().caller()
    }

    /// Files and directories by id.
    pub fn namespace(&self) -> &Namespace {
        &self.namespace
    }

    /// Volumes, buckets and keys.
    pub fn objects(&self) -> &Objects {
        &self.objects
    }

    /// Users, groups, roles, policies and access keys.
    pub fn accounts(&self) -> Accounts<'_> {
        self.objects.accounts()
    }

    /// The receivers of the events of buckets.
    pub fn webhooks(&self) -> Webhooks<'_> {
        Webhooks(&self.objects)
    }

    /// Readers and writers of file data.
    pub fn data(&self) -> &Data {
        &self.data
    }

    /// Sends a request that has no typed method to the OM's leader, with the usual failover and retries.
    /// `extract` unwraps the expected reply. Any other reply is a [`ClientError::Protocol`].
    pub async fn call_om<T>(
        &self,
        request: wire::om::om_request::Body,
        extract: impl FnOnce(wire::om::om_response::Body) -> Option<T>,
    ) -> Result<T> {
        let reply = self.namespace.om().call(request).await?;
        reply
            .and_then(extract)
            .ok_or_else(|| ClientError::protocol("OM", "the reply does not match the request"))
    }

    /// Returns the session of this client and its clones, and opens one if there is none or it has expired. A mount
    /// opens a separate session.
    pub fn session(&self) -> BoxFuture<'_, Result<Arc<Session>>> {
        Box::pin(async move { own_session(&self.session, &self.namespace).await })
    }

    /// Closes the client's own session, if it has one.
    pub fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Some(session) = self.session.lock().await.take() {
                session.close().await;
            }
        })
    }
}

pub(crate) async fn own_session(own: &OwnSession, namespace: &Namespace) -> Result<Arc<Session>> {
    let mut own = own.lock().await;
    if let Some(session) = own.as_ref().filter(|session| session.check().is_ok()) {
        return Ok(session.clone());
    }
    let session = Session::open_without_leases(namespace).await?;
    *own = Some(session.clone());
    Ok(session)
}
