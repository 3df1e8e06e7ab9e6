//! The names by which this client has found directories.
//!
//! Requests name a directory by its id, which anyone can guess. If a user may not list the parent, the OM therefore serves that
//! user's requests only together with the directory's name. Only the OM knows when that is so, and asks for it by a refusal.

use std::collections::VecDeque;

use bytes::Bytes;
use ozone_common::cache::Cache;
use ozone_common::escape;
use ozone_model::native_acl::{MAX_KNOWN_NAMES, hidden_directory};
use ozone_proto::namespace::{Inode, InodeKind};
use ozone_proto::om::om_response::Body as Response;
use ozone_proto::om::{KeyInfo, OmRequest, OmResponse};
use parking_lot::Mutex;

use super::directories::{directory_of, new_name_in};

const SEEN_BYTES: usize = 4 << 20;
const NEEDED_BYTES: usize = 1 << 20;
/// The names that each request carries unasked, so that the work in one such directory meets only one refusal.
const RECENT: usize = 8;

#[derive(Debug)]
pub(super) struct KnownNames {
    /// The name of each directory by its id, or a key that leads through it.
    seen: Cache<u64, Bytes>,
    /// Those for which the OM has asked. The walk of a large tree must not evict them, because a mount repeats no cached lookup.
    needed: Cache<u64, Bytes>,
    recent: Mutex<VecDeque<Bytes>>,
}

impl Default for KnownNames {
    fn default() -> Self {
        Self {
            seen: Cache::new(SEEN_BYTES),
            needed: Cache::new(NEEDED_BYTES),
            recent: Mutex::default(),
        }
    }
}

impl KnownNames {
    /// Returns the names for the first attempt of a request.
    pub(super) fn offer(&self) -> Vec<Bytes> {
        self.recent.lock().iter().cloned().collect()
    }

    /// If `response` asks for the name of a directory, adds that to `request`. Returns whether another attempt can succeed.
    pub(super) fn supply(&self, request: &mut OmRequest, response: &OmResponse) -> bool {
        let Some(hidden) = hidden_directory(response.message()) else {
            return false;
        };
        let own = request.body.as_ref().and_then(directory_of);
        let sent = &mut request.context.get_or_insert_default().known_names;
        let before = sent.len();
        for id in [hidden].into_iter().chain(own) {
            let found = [self.seen.get(&id), self.needed.get(&id)];
            // The newest name comes last, and so stays.
            for path in found.into_iter().flatten().rev() {
                self.needed.insert(id, path.clone(), path.len());
                if !sent.contains(&path) {
                    sent.insert(0, path.clone());
                    let mut recent = self.recent.lock();
                    recent.truncate(RECENT - 1);
                    recent.push_front(path);
                }
            }
        }
        (before + 1..=MAX_KNOWN_NAMES).contains(&sent.len())
    }

    /// Records the directories in a reply. `with_keys` is false for a gateway, which the OM trusts, and whose requests are many.
    pub(super) fn learn(&self, request: &OmRequest, response: &OmResponse, with_keys: bool) {
        match &response.body {
            Some(Response::Lookup(it)) => self.learn_inodes(&it.inode),
            Some(Response::Create(it)) => self.learn_inodes(&it.inode),
            // The user may lose the permission to list while a mount still caches these entries.
            Some(Response::ReadDir(it)) => self.learn_inodes(&it.entries),
            Some(Response::Rename(it)) => {
                let id = it.object_id;
                if self
                    .seen
                    .get(&id)
                    .or_else(|| self.needed.get(&id))
                    .is_some()
                    && let Some(name) = request.body.as_ref().and_then(new_name_in)
                {
                    self.record(id, name);
                }
            }
            Some(Response::GetKeyInfoResponse(it)) if with_keys => {
                self.learn_key(it.key_info.as_ref())
            }
            Some(Response::ReadKey(it)) if with_keys => self.learn_key(it.key_info.as_ref()),
            _ => {}
        }
    }

    fn learn_inodes<'a>(&self, inodes: impl IntoIterator<Item = &'a Inode>) {
        let directories = inodes.into_iter().filter(|it| is_directory(it));
        for location in directories.filter_map(|it| it.r#ref.as_ref()) {
            // The id of a directory in an object store is a hash of its path.
            if location
                .dir
                .is_some_and(|it| it.bucket_id != 0 && !it.is_object_store())
            {
                self.record(location.object_id, &location.name);
            }
        }
    }

    fn learn_key(&self, key: Option<&KeyInfo>) {
        if let Some(key) = key
            && let Some(inode) = &key.inode
            && let Some(location) = &inode.r#ref
        {
            let path = escape::from_text(key.key_name.as_bytes());
            let own = is_directory(inode).then_some(location.object_id);
            for id in location.dir.map(|it| it.parent_id).into_iter().chain(own) {
                self.record(id, &path);
            }
        }
    }

    fn record(&self, id: u64, path: &[u8]) {
        // A slice of the reply would keep all of that in memory.
        self.seen
            .insert(id, Bytes::copy_from_slice(path), path.len());
    }
}

fn is_directory(inode: &Inode) -> bool {
    inode
        .row
        .as_ref()
        .is_some_and(|row| row.kind() == InodeKind::Directory)
}
