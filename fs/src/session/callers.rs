//! Sends requests to the OM on behalf of the user that made the system call.

use std::future::Future;
use std::hash::Hash;
use std::sync::Arc;

use dashmap::DashMap;
use nix::errno::Errno;
use ozone_client::{Client, ClientError, Namespace, Objects};
use ozone_common::caller::{group_name, user_name};

use crate::errno::{FsError, Result};
use crate::host::caller::Caller;

/// Maximum number of entries in each cache. Containers with user namespaces bring ever new ids.
const MAX_CACHED: usize = 10_000;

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
    cached: DashMap<(u32, u32), Namespace>,
    objects: DashMap<(u32, u32), Objects>,
    names: DashMap<u32, String>,
}

impl Callers {
    pub(crate) fn new(client: Client, namespace: Namespace) -> Self {
        Self {
            client,
            namespace,
            guarded: None,
            cached: DashMap::new(),
            objects: DashMap::new(),
            names: DashMap::new(),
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

    /// Returns the user name of `uid`.
    pub(crate) async fn name(&self, uid: u32) -> String {
        if let Some(cached) = self.names.get(&uid) {
            return cached.value().clone();
        }
        // The lookup may block on a directory service.
        let name = tokio::task::spawn_blocking(move || user_name(uid)).await;
        let name = name.unwrap_or_else(|_| uid.to_string());
        remember(&self.names, uid, name.clone());
        name
    }

    /// Returns the name of the caller, unless the mount acts for it as its own user.
    pub(crate) async fn other_user(&self, caller: &Caller) -> Option<Arc<str>> {
        let config = self.client.config();
        if config.is_single_user || caller.uid == config.caller.uid {
            return None;
        }
        Some(self.name(caller.uid).await.into())
    }

    /// Returns a namespace client for the caller's user and primary group.
    pub(crate) async fn namespace(&self, caller: &Caller) -> Namespace {
        let key = (caller.uid, caller.gid);
        if let Some(cached) = self.of(caller).cached.get(&key) {
            return cached.value().clone();
        }
        let namespace = self.namespace_of(caller, vec![caller.gid]).await;
        remember(&self.of(caller).cached, key, namespace.clone());
        namespace
    }

    /// Returns an object client for the caller's user and primary group.
    pub(crate) async fn objects(&self, caller: &Caller) -> Objects {
        let key = (caller.uid, caller.gid);
        if let Some(cached) = self.of(caller).objects.get(&key) {
            return cached.value().clone();
        }
        let objects = match self.identity(caller, vec![caller.gid]).await {
            Some(identity) => self.of(caller).client.as_caller(identity).objects().clone(),
            None => self.of(caller).client.objects().clone(),
        };
        remember(&self.of(caller).objects, key, objects.clone());
        objects
    }

    /// Returns a namespace client with the caller's supplementary groups; `None` if it has none.
    async fn namespace_with_groups(&self, caller: &Caller) -> Option<Namespace> {
        let gids = caller.groups().await;
        if gids.iter().all(|gid| *gid == caller.gid) {
            return None;
        }
        Some(self.namespace_of(caller, gids).await)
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
        gids: Vec<u32>,
    ) -> Option<ozone_common::caller::Caller> {
        if self.is_squashed(caller) {
            return None;
        }
        let config = self.client.config();
        resolve_identity(caller, gids)
            .await
            .filter(|it| !config.is_single_user || it.user == config.caller.user)
    }

    async fn namespace_of(&self, caller: &Caller, gids: Vec<u32>) -> Namespace {
        match self.identity(caller, gids).await {
            Some(identity) => self.of(caller).namespace.for_caller(&identity),
            None => self.of(caller).namespace.clone(),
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

/// Resolves ids to the user and group names that the cluster uses.
async fn resolve_identity(caller: &Caller, gids: Vec<u32>) -> Option<ozone_common::caller::Caller> {
    let Caller { uid, gid, .. } = *caller;
    // The lookups may block on a directory service.
    let names = tokio::task::spawn_blocking(move || {
        let groups = gids.iter().map(|gid| group_name(*gid)).collect();
        ozone_common::caller::Caller {
            user: user_name(uid),
            groups,
            uid,
            gid,
            gids,
            remote: None,
        }
    });
    names.await.ok()
}
