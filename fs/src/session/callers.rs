//! Sends requests to the OM on behalf of the user that made the system call.

use std::future::Future;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use dashmap::DashMap;
use nix::errno::Errno;
use ozone_client::{Client, ClientError, Namespace, Objects};
use ozone_common::caller::{MISSING_TTL, find_user_name, group_name};
use ozone_macros::boxed_async;

use crate::errno::{FsError, Result};
use crate::host::caller::{Caller, look_up};

/// Maximum number of entries in each cache. Containers with user namespaces bring ever new ids.
const MAX_CACHED: usize = 10_000;

/// The uid, the primary group, and whether the uid has an account.
type ClientKey = (u32, u32, bool);

enum Account {
    Named(Arc<str>),
    MissingUntil(Duration),
}

/// Inserts into a cache of bounded size.
pub(crate) fn remember<K: Eq + Hash, V>(cache: &DashMap<K, V>, key: K, value: V) {
    if cache.len() >= MAX_CACHED {
        cache.clear();
    }
    cache.insert(key, value);
}

/// Caches clients by uid and gid, and user names by uid.
pub(crate) struct Callers {
    client: Client,
    namespace: Namespace,
    /// Serves the guarded calls of a mount whose kernel checks the others.
    guarded: Option<Box<Self>>,
    cached: DashMap<ClientKey, Namespace>,
    objects: DashMap<ClientKey, Objects>,
    accounts: DashMap<u32, Account>,
}

#[boxed_async]
impl Callers {
    pub(crate) fn new(client: Client, namespace: Namespace) -> Self {
        Self {
            client,
            namespace,
            guarded: None,
            cached: DashMap::new(),
            objects: DashMap::new(),
            accounts: DashMap::new(),
        }
    }

    pub(crate) fn with_guarded(self, guarded: Self) -> Self {
        Self {
            guarded: Some(Box::new(guarded)),
            ..self
        }
    }

    fn of(&self, caller: &Caller) -> &Self {
        self.guarded
            .as_deref()
            .filter(|_| caller.is_guarded)
            .unwrap_or(self)
    }

    /// Returns the known directories, if `dir` is in an object store.
    pub(crate) fn prefixes(&self, dir: &crate::wire::DirRef) -> Option<&ozone_client::Directories> {
        self.namespace
            .directories()
            .filter(|_| dir.is_object_store())
    }

    /// Returns the user name of `uid`, or `None` if it has no account. Fails with `EACCES` if the user database fails.
    pub(crate) async fn account(&self, uid: u32) -> Result<Option<Arc<str>>> {
        let now = || self.client.config().clock.monotonic();
        match self.accounts.get(&uid).as_deref() {
            Some(Account::Named(name)) => return Ok(Some(name.clone())),
            Some(Account::MissingUntil(end)) if now() < *end => return Ok(None),
            _ => {}
        }
        let name = look_up(move || find_user_name(uid)).await?;
        let name: Option<Arc<str>> = name.map(Arc::from);
        let missing = Account::MissingUntil(now() + MISSING_TTL);
        remember(
            &self.accounts,
            uid,
            name.clone().map_or(missing, Account::Named),
        );
        Ok(name)
    }

    /// Fails with `EACCES` if the lookup of the caller fails, because no rule could bind that user.
    pub(crate) async fn identify(&self, caller: &Caller) -> Result<()> {
        if caller.uid != 0 && !self.client.config().is_single_user {
            self.account(caller.uid).await?;
        }
        Ok(())
    }

    /// Like [`Self::account`], but a uid without an account is its own name.
    pub(crate) async fn name(&self, uid: u32) -> Result<String> {
        let name = self.account(uid).await?;
        Ok(name.map_or_else(|| uid.to_string(), |it| it.to_string()))
    }

    /// The guards refuse new calls after a failed lookup. Accepted changes must still reach the OM, under the bare uid.
    async fn known_name(&self, uid: u32) -> Option<Arc<str>> {
        self.account(uid).await.unwrap_or_default()
    }

    /// Returns the caller's client in `cache`. `create` gets `None` for the mount's own user.
    async fn client_in<T: Clone>(
        &self,
        cache: &DashMap<ClientKey, T>,
        caller: &Caller,
        create: impl FnOnce(Option<ozone_common::caller::Caller>) -> T,
    ) -> T {
        let key = |has_account| (caller.uid, caller.gid, has_account);
        let cached = |has_account| cache.get(&key(has_account)).map(|it| it.value().clone());
        // The mount keeps a name, so only a uid without one needs a new lookup.
        if let Some(client) = cached(true) {
            return client;
        }
        let name = self.known_name(caller.uid).await;
        let has_account = name.is_some();
        if let Some(client) = cached(has_account) {
            return client;
        }
        let client = create(self.identity(caller, name, vec![caller.gid]).await);
        remember(cache, key(has_account), client.clone());
        client
    }

    /// Returns the name of the caller, unless the mount acts for it as its own user.
    pub(crate) async fn other_user(&self, caller: &Caller) -> Option<Arc<str>> {
        self.other_user_of(caller.uid).await
    }

    async fn other_user_of(&self, uid: u32) -> Option<Arc<str>> {
        let config = self.client.config();
        if config.is_single_user || uid == config.caller.uid {
            return None;
        }
        let name = self.known_name(uid).await;
        Some(name.unwrap_or_else(|| uid.to_string().into()))
    }

    /// Returns the user in whose name the mount acts for the caller.
    pub(crate) async fn user(&self, caller: &Caller) -> Arc<str> {
        self.user_of(caller.uid).await
    }

    /// Like [`Self::user`], for a uid.
    pub(crate) async fn user_of(&self, uid: u32) -> Arc<str> {
        let other = self.other_user_of(uid).await;
        other.unwrap_or_else(|| self.client.config().caller.user.as_str().into())
    }

    /// Returns a namespace client for the caller's user and primary group.
    pub(crate) async fn namespace(&self, caller: &Caller) -> Namespace {
        let own = self.of(caller);
        self.client_in(&own.cached, caller, |it| own.namespace_of(it))
            .await
    }

    /// Returns an object client for the caller's user and primary group.
    pub(crate) async fn objects(&self, caller: &Caller) -> Objects {
        let own = self.of(caller);
        self.client_in(&own.objects, caller, |identity| match identity {
            Some(identity) => own.client.as_caller(identity).objects().clone(),
            None => own.client.objects().clone(),
        })
        .await
    }

    /// Returns a namespace client with the caller's supplementary groups; `None` if it has none.
    async fn namespace_with_groups(&self, caller: &Caller) -> Option<Namespace> {
        let gids = caller.groups().await.ok()?;
        if gids.iter().all(|gid| *gid == caller.gid) {
            return None;
        }
        let name = self.known_name(caller.uid).await;
        let identity = self.identity(caller, name, gids).await;
        Some(self.of(caller).namespace_of(identity))
    }

    /// Whether the OM takes the caller for the ordinary user whose credentials the mount has. The kernel's checks then do
    /// not predict the OM's, above all for root.
    pub(crate) fn is_squashed(&self, caller: &Caller) -> bool {
        let config = self.client.config();
        config.is_single_user && caller.uid != config.caller.uid
    }

    /// Returns `None` for the mount's own user.
    async fn identity(
        &self,
        caller: &Caller,
        name: Option<Arc<str>>,
        gids: Vec<u32>,
    ) -> Option<ozone_common::caller::Caller> {
        if self.is_squashed(caller) {
            return None;
        }
        let config = self.client.config();
        Some(resolve_identity(caller, name, gids).await)
            .filter(|it| !config.is_single_user || it.user == config.caller.user)
    }

    fn namespace_of(&self, identity: Option<ozone_common::caller::Caller>) -> Namespace {
        match identity {
            Some(identity) => self.namespace.for_caller(&identity),
            None => self.namespace.clone(),
        }
    }

    /// Calls the OM on behalf of `caller`. If access is denied, retries with the supplementary groups, which cost a
    /// read of `/proc`.
    pub(crate) async fn call_as<T, F, Fut>(&self, caller: &Caller, call: F) -> Result<T>
    where
        F: Fn(Namespace) -> Fut,
        Fut: Future<Output = Result<T, ClientError>>,
    {
        let error = match call(self.namespace(caller).await).await {
            Ok(reply) => return Ok(reply),
            Err(error) => FsError::from(error),
        };
        if caller.uid == 0 || !(error.is(Errno::EACCES) || error.is(Errno::EPERM)) {
            return Err(error);
        }
        match self.namespace_with_groups(caller).await {
            Some(namespace) => Ok(call(namespace).await?),
            None => Err(error),
        }
    }
}

/// Adds the names of the groups. They restrict nothing: the OM looks up the groups of each caller that it checks.
async fn resolve_identity(
    Caller { uid, gid, .. }: &Caller,
    name: Option<Arc<str>>,
    gids: Vec<u32>,
) -> ozone_common::caller::Caller {
    let ids = gids.clone();
    // The lookups may block on a directory service.
    let groups =
        tokio::task::spawn_blocking(move || Vec::from_iter(ids.into_iter().map(group_name)));
    let groups = groups.await.unwrap_or_default();
    ozone_common::caller::Caller {
        user: name
            .as_deref()
            .map_or_else(|| uid.to_string(), str::to_owned),
        groups,
        uid: *uid,
        gid: *gid,
        gids,
        remote: None,
    }
}
