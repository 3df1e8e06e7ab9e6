//! The user database of the OM's host, behind a cache. It alone decides about the ids and groups of a checked caller.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

use ozone_common::caller::{Caller, group_id, group_name, groups_of, user_id, user_name};
use ozone_common::clock::Clock;
use ozone_proto::namespace::AclType;
use ozone_proto::om::OzoneAclInfo;
use parking_lot::Mutex;

use crate::error::{OmError, Result};

/// How long a result is cached.
const CACHE_TTL: Duration = Duration::from_secs(60);
/// Maximum number of results of one kind.
const MAX_CACHED: usize = 10_000;

/// Results with the time of their lookup.
type Cache<K, V> = Mutex<HashMap<K, (Duration, V)>>;

pub struct Users {
    clock: Arc<dyn Clock>,
    by_name: Cache<String, Option<Arc<Caller>>>,
    group_ids: Cache<String, Option<u32>>,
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
    pub(crate) async fn find(&self, user: &str) -> Result<Option<Arc<Caller>>> {
        self.cached(&self.by_name, user.to_owned(), |user| {
            look_up(user).map(Arc::new)
        })
        .await
    }

    /// Replaces the ids in entries from a client with those of their names.
    pub(crate) async fn add_ids(&self, entries: &mut [OzoneAclInfo]) -> Result<()> {
        for entry in entries {
            entry.id = match AclType::try_from(entry.r#type) {
                Ok(AclType::User) => self.find(&entry.name).await?.map(|user| user.uid),
                Ok(AclType::Group) => {
                    let id =
                        |name: &String| group_id(name).filter(|_| name.parse::<u32>().is_err());
                    self.cached(&self.group_ids, entry.name.clone(), id).await?
                }
                _ => None,
            };
        }
        Ok(())
    }

    /// Names the entries that have only an id.
    pub(crate) async fn add_names(&self, entries: &mut [OzoneAclInfo]) -> Result<()> {
        for entry in entries.iter_mut().filter(|entry| entry.name.is_empty()) {
            entry.name = match entry.r#type == i32::from(AclType::User) {
                true => {
                    self.cached(&self.user_names, entry.id(), |uid| user_name(*uid))
                        .await?
                }
                false => {
                    self.cached(&self.group_names, entry.id(), |gid| group_name(*gid))
                        .await?
                }
            };
        }
        Ok(())
    }

    /// `look_up` may block on a directory service.
    async fn cached<K, V>(&self, cache: &Cache<K, V>, key: K, look_up: fn(&K) -> V) -> Result<V>
    where
        K: Hash + Eq + Send + 'static,
        V: Clone + Send + 'static,
    {
        let now = self.clock.monotonic();
        if let Some((since, value)) = cache.lock().get(&key)
            && now.saturating_sub(*since) < CACHE_TTL
        {
            return Ok(value.clone());
        }
        let found = ozone_kv::blocking(move || (look_up(&key), key)).await;
        let (value, key) = found.map_err(|error| OmError::Start(error.to_string()))?;
        let mut cache = cache.lock();
        if cache.len() >= MAX_CACHED {
            cache.clear();
        }
        cache.insert(key, (now, value.clone()));
        Ok(value)
    }
}

fn look_up(user: &str) -> Option<Caller> {
    // `user_id` would accept a numeric name as a uid without a lookup.
    user_id(user).filter(|_| user.parse::<u32>().is_err())?;
    let mut caller = Caller::named(user);
    caller.gids = groups_of(user, caller.gid);
    caller.groups = caller.gids.iter().copied().map(group_name).collect();
    Some(caller)
}
