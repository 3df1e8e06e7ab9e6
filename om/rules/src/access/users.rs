//! The user database of the OM's host, behind a cache. It is a source of the recorded accounts.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::caller::{
    Caller, LookupError, MISSING_TTL, find_group_id, find_group_name, find_user_name,
};
use ozone_common::clock::Clock;
use ozone_proto::namespace::{Account, AccountGroup, AclType};
use ozone_proto::om::OzoneAclInfo;
use parking_lot::Mutex;

use crate::error::{OmError, Result};

/// The user that replaces the administrators on a host that squashes root.
pub const SQUASHED: &str = "nobody";
/// Pacing: how long an entry is cached. A failure is never cached.
const CACHE_TTL: Duration = Duration::from_secs(60);
/// Maximum number of results of one kind.
const MAX_CACHED: usize = 10_000;

/// Results with the time of their lookup.
type Cache<K, V> = Mutex<HashMap<K, (Duration, Option<V>)>>;

pub struct Users {
    clock: Arc<dyn Clock>,
    by_name: Cache<String, Account>,
    group_ids: Cache<String, u32>,
    user_names: Cache<u32, String>,
    group_names: Cache<u32, String>,
}

impl Users {
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            by_name: Mutex::default(),
            group_ids: Mutex::default(),
            user_names: Mutex::default(),
            group_names: Mutex::default(),
        }
    }

    /// Returns a user with all groups, or `None` if this host does not know the name.
    pub async fn find(&self, user: &str) -> Result<Option<Account>> {
        self.cached(&self.by_name, user.to_owned(), |user| look_up(user))
            .await
    }

    /// Drops the cached entries for the name of a user or a group, or for a uid.
    pub fn forget(&self, name: &str) {
        self.by_name.lock().remove(name);
        self.group_ids.lock().remove(name);
        if let Ok(uid) = name.parse() {
            self.user_names.lock().remove(&uid);
        }
    }

    /// Returns the names and uids of the users that have been looked up. A full cache is emptied.
    pub fn recent(&self) -> Vec<String> {
        let mut names = Vec::from_iter(self.by_name.lock().keys().cloned());
        names.extend(self.user_names.lock().keys().map(u32::to_string));
        names
    }

    pub async fn name_of(&self, uid: u32) -> Result<Option<String>> {
        self.cached(&self.user_names, uid, |uid| find_user_name(*uid))
            .await
    }

    pub async fn group_id(&self, group: &str) -> Result<Option<u32>> {
        self.cached(&self.group_ids, group.to_owned(), |name| {
            find_group_id(name)
        })
        .await
    }

    /// Names the entries that have only an id.
    pub async fn add_names(&self, entries: &mut [OzoneAclInfo]) -> Result<()> {
        for entry in entries.iter_mut().filter(|entry| entry.name.is_empty()) {
            let name = match entry.r#type == i32::from(AclType::User) {
                true => self.name_of(entry.id()).await?,
                false => {
                    self.cached(&self.group_names, entry.id(), |gid| find_group_name(*gid))
                        .await?
                }
            };
            entry.name = name.unwrap_or_else(|| entry.id().to_string());
        }
        Ok(())
    }

    /// `look_up` may block on a directory service.
    async fn cached<K, V>(
        &self,
        cache: &Cache<K, V>,
        key: K,
        look_up: fn(&K) -> Result<Option<V>, LookupError>,
    ) -> Result<Option<V>>
    where
        K: Hash + Eq + Send + 'static,
        V: Clone + Send + 'static,
    {
        let now = self.clock.monotonic();
        if let Some((since, value)) = cache.lock().get(&key)
            && now.saturating_sub(*since) < value.as_ref().map_or(MISSING_TTL, |_| CACHE_TTL)
        {
            return Ok(value.clone());
        }
        let found = ozone_kv::blocking(move || (look_up(&key), key)).await;
        let (value, key) = found.map_err(|error| OmError::Start(error.to_string()))?;
        let value = value?;
        let mut cache = cache.lock();
        if cache.len() >= MAX_CACHED {
            cache.clear();
        }
        cache.insert(key, (now, value.clone()));
        Ok(value)
    }
}

fn look_up(user: &str) -> Result<Option<Account>, LookupError> {
    // A mount gives this name to a uid without an account.
    if user.parse::<u32>().is_ok() {
        return Ok(None);
    }
    let account = match Caller::of_account(user) {
        // The groups of a directory service must stop neither the repair of its outage, nor the sessions of hosts that squash root.
        Err(_) if matches!(user, "root" | SQUASHED) => Some(Caller::try_named(user)?),
        found => found?,
    };
    Ok(account.map(|it| {
        let groups = it.gids.into_iter().zip(it.groups);
        let mut groups = Vec::from_iter(groups.map(|(gid, name)| AccountGroup { gid, name }));
        // Hosts may list the same groups in different orders. The primary group stays first.
        groups.sort_by_key(|group| (group.gid != it.gid, group.gid));
        groups.dedup();
        Account {
            uid: it.uid,
            gid: it.gid,
            groups,
            is_lost: false,
        }
    }))
}
