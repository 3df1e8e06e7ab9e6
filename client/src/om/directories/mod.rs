//! Shows a mount the keys of object stores as a tree (docs/design/metadata.md).
//!
//! The mount names an entry by its directory and its last name, in both layouts. The OM names it by its whole key, and a
//! directory by the id of its prefix. This layer translates all messages between the two. A part of a key that is no valid
//! name gets an [escaped](KeyPart) one.

mod path_locks;
mod replies;
mod requests;
mod table;

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::BoxFuture;
use ozone_common::escape::KeyPart;
use ozone_model::prefixes::{self, MAX_KEY, is_number};
use ozone_proto::ids::BucketId;
use ozone_proto::namespace::{
    DirRef, DirectoryNumber, InodeRef, LocateRequest, LocateResponse, LookupRequest,
    RenamePrefixRequest, RenameRequest, RenameResponse,
};
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body as Request;
use ozone_proto::om::om_response::Body as Response;
use parking_lot::Mutex;

use self::path_locks::{PathLocks, Paths};
use self::table::{Table, Tree};
use super::OmClient;
use crate::{ClientError, Result};

/// Sends a translated request.
pub(super) type Sender = fn(&OmClient, Request) -> BoxFuture<'_, Result<Option<Response>>>;

/// The directories of object stores that one mount knows.
#[derive(Debug, Default)]
pub struct Directories {
    table: Mutex<Table>,
    locks: PathLocks,
}

/// Keeps the numbers of [`Directories`] for another process.
pub trait DirectoryStore: std::fmt::Debug + Send + Sync {
    /// Replaces or removes the entry with this key.
    fn save(&self, key: u64, entry: Option<DirectoryNumber>);
}

/// Whether the request or its reply may need a translation.
pub(super) fn concerns(request: &Request) -> bool {
    match request {
        Request::Batch(_)
        | Request::RenewLeases(_)
        | Request::ReturnDelegation(_)
        | Request::CheckAccess(_)
        | Request::CopyRange(_)
        | Request::Locate(_) => true,
        // Also across buckets, so that the OM can refuse them for that reason.
        Request::Rename(it) if it.to_dir.is_some_and(|dir| dir.is_object_store()) => true,
        Request::Link(it)
            if it
                .source
                .iter()
                .flat_map(|it| it.dir)
                .any(|dir| dir.is_object_store()) =>
        {
            true
        }
        _ => {
            sets_root(request)
                || requests::subject(request).is_some_and(|it| it.dir.is_object_store())
        }
    }
}

/// Returns the id of the directory in which a request works, in any layout.
pub(super) fn directory_of(request: &Request) -> Option<u64> {
    let dir = match request {
        Request::Concat(it) => it.target.as_ref()?.dir?,
        Request::CopyRange(it) => it.target.as_ref()?.dir?,
        _ => requests::subject(request)?.dir,
    };
    Some(dir.parent_id)
}

/// Returns the name that a rename gives.
pub(super) fn new_name_in(request: &Request) -> Option<&[u8]> {
    match request {
        Request::Rename(it) => Some(&it.to_name[..]),
        _ => None,
    }
}

/// Whether the request changes the root of an object store, whose rights its directories may show.
fn sets_root(request: &Request) -> bool {
    let is_root = |it: &InodeRef| {
        it.dir.is_some_and(|dir| dir.bucket_id == 0) && BucketId(it.object_id).is_object_store()
    };
    matches!(request, Request::SetAttr(it) if !it.accessed && it.r#ref.as_ref().is_some_and(is_root))
}

/// Returns the prefix for which the entry `name` of the directory `above` stands, unless only a file can have that name.
fn subdirectory(above: &[u8], name: &[u8]) -> Option<Vec<u8>> {
    let part = KeyPart::of_entry(name);
    (!part.is_shadowed).then(|| [above, part.text, b"/"].concat())
}

impl Directories {
    /// Whether a new entry can have `name`: it is no escape, and makes a key that is not too long, also as a prefix.
    pub fn accepts(&self, dir: &DirRef, name: &[u8]) -> bool {
        let prefix = self.table.lock().prefix(dir);
        !KeyPart::is_escape(name) && prefix.is_some_and(|it| it.len() + name.len() < MAX_KEY)
    }

    /// Returns the number for a directory that the mount creates in memory. Returns `None` while an earlier directory of that
    /// path has one, because a recall could mean either.
    pub fn reserve(&self, dir: &DirRef, name: &[u8]) -> Option<u64> {
        let mut table = self.table.lock();
        let prefix = [&table.prefix(dir)?[..], name, b"/"].concat();
        table
            .find(dir.bucket_id, &prefix)
            .is_none()
            .then(|| table.reserve(dir, &prefix))
    }

    /// Begins with the `saved` numbers, and writes all further changes to `store`.
    pub fn keep_in(&self, store: Box<dyn DirectoryStore>, saved: Vec<DirectoryNumber>) {
        self.table.lock().keep_in(store, saved);
    }

    /// Records a rename that an earlier process has sent. Returns the number of the directory, if the name is one.
    pub fn renamed(&self, from: (&DirRef, &[u8]), to: (&DirRef, &[u8])) -> Option<u64> {
        let (bucket, mut table) = (from.0.bucket_id, self.table.lock());
        let from = subdirectory(&table.prefix(from.0)?, from.1)?;
        let to = [&table.prefix(to.0)?[..], to.1, b"/"].concat();
        table.rename(bucket, &from, &to);
        table.find(bucket, &to)
    }

    /// Records that a batch has removed the directory.
    pub fn remove(&self, number: u64) {
        self.table.lock().remove(number);
    }

    /// Returns the number of known directories.
    pub fn count(&self) -> usize {
        self.table.lock().len()
    }

    /// Forgets the directories that are not `cached`, and that no message has named since the last call.
    pub fn sweep(&self, cached: &HashSet<u64>) {
        self.table.lock().sweep(cached);
    }

    /// Returns the present prefixes of directories in the bucket of `dir`.
    fn paths(&self, dir: DirRef, numbers: [u64; 2], has_entries: bool) -> Paths {
        let prefix = |parent_id| self.table.lock().prefix(&DirRef { parent_id, ..dir });
        Paths {
            bucket: dir.bucket_id,
            directories: numbers.into_iter().filter_map(prefix).collect(),
            has_entries,
            renamed: Vec::new(),
        }
    }

    pub(super) async fn call(
        &self,
        om: &OmClient,
        mut request: Request,
        send: Sender,
    ) -> Result<Option<Response>> {
        match &request {
            Request::Locate(it) => return self.locate(om, *it, send).await,
            Request::Rename(it) if self.moves_directory(om, it).await? => {
                return self.rename(om, it.clone()).await.map(Some);
            }
            // Without the session, the OM notifies this mount like any other.
            _ if sets_root(&request) => {
                return send(&om.for_session(Arc::default()), request).await;
            }
            _ => {}
        }

        let subject = requests::subject(&request);
        let used = subject.map_or([0; 2], |it| it.used);
        let is_read = matches!(
            request,
            Request::GetAttr(_)
                | Request::Lookup(_)
                | Request::ReadDir(_)
                | Request::DelegateDirectory(_)
        );
        let has_entries = !matches!(request, Request::GetAttr(_) | Request::SetAttr(_));
        let _no_rename = match subject {
            Some(it) if it.has_path => Some(
                self.locks
                    .lock(|| self.paths(it.dir, used, has_entries))
                    .await,
            ),
            _ => None,
        };
        let escaped = requests::escaped_name(&request);
        let (dirs, epoch) = {
            let mut table = self.table.lock();
            table.check_current(used)?;
            table.add_identities(&mut request, used);
            (table.translate(&mut request)?, table.epoch)
        };
        let mut reply = match request {
            Request::ReadDir(mut page) => loop {
                match send(om, Request::ReadDir(page.clone())).await? {
                    Some(Response::ReadDir(it)) if it.more && it.entries.is_empty() => {
                        page.after = it.resume
                    }
                    reply => break reply,
                }
            },
            request => send(om, request).await?,
        };
        let mut table = self.table.lock();
        match &mut reply {
            Some(Response::RenewLeases(it)) => table.restore_notices(it),
            Some(reply) => {
                table.restore(reply, &dirs, epoch);
                replies::restore_escapes(reply, escaped);
            }
            None => {}
        }
        if is_read {
            table.check_current(used)?;
        }
        Ok(reply)
    }

    /// Finds a directory in the table, which knows this mount's renames, and any other inode at the OM.
    async fn locate(
        &self,
        om: &OmClient,
        mut request: LocateRequest,
        send: Sender,
    ) -> Result<Option<Response>> {
        let (object_id, snapshot) = (request.object_id, request.in_snapshot);
        let tree = snapshot.as_ref().map_or(Tree::Live, Tree::of);
        let known = self.table.lock().place(tree, object_id);
        let is_new_directory = known.is_none() && is_number(object_id);
        let (root, key) = if let Some(place) = known {
            place
        } else {
            request.accepts_keys = true;
            match send(om, Request::Locate(request)).await? {
                Some(Response::Locate(LocateResponse {
                    r#ref:
                        Some(InodeRef {
                            dir: Some(root),
                            name,
                            ..
                        }),
                })) if root.is_object_store() => (root, name),
                reply => return Ok(reply),
            }
        };
        let (bucket, root) = (root.bucket_id, snapshot.unwrap_or(root));
        let mut table = self.table.lock();
        if bucket != root.bucket_id || (is_new_directory && table.insert(&root, &key) != object_id)
        {
            return Err(ClientError::om(
                Status::Stale,
                "the directory was removed or replaced",
            ));
        }
        let (above, name) = prefixes::split(&key);
        let dir = Some(DirRef {
            parent_id: table.insert(&root, above),
            ..root
        });
        Ok(Some(Response::Locate(LocateResponse {
            r#ref: Some(InodeRef {
                dir,
                name: replies::entry_name(key.slice_ref(name), false),
                object_id,
            }),
        })))
    }

    /// The kernel has looked up the source, so only a path with a number can be a directory.
    async fn moves_directory(&self, om: &OmClient, request: &RenameRequest) -> Result<bool> {
        let (dir, name) = (request.from_dir.unwrap_or_default(), &request.from_name);
        let prefix = subdirectory(&self.table.lock().prefix(&dir).unwrap_or_default(), name);
        if prefix.is_none_or(|it| self.table.lock().find(dir.bucket_id, &it).is_none()) {
            return Ok(false);
        }
        let lookup = LookupRequest {
            dir: Some(dir),
            name: name.clone(),
            ..Default::default()
        };
        let found = om.call(Request::Lookup(lookup)).await?;
        Ok(
            matches!(found, Some(Response::Lookup(it)) if it.inode.iter().flat_map(|it| &it.row).any(|row| is_number(row.object_id))),
        )
    }

    /// Renames a directory. All ids below it change at the OM, so the request goes without the session: the OM then recalls the
    /// delegations and revokes the leases of this mount too.
    async fn rename(&self, om: &OmClient, mut request: RenameRequest) -> Result<Response> {
        let parents = [request.from_dir, request.to_dir].map(requests::live_number);
        let paths = || {
            let paths = self.paths(request.from_dir.unwrap_or_default(), parents, true);
            let entries = paths
                .directories
                .iter()
                .zip([&request.from_name, &request.to_name]);
            Paths {
                renamed: entries
                    .filter_map(|(dir, name)| Some(subdirectory(dir, name)?.into()))
                    .collect(),
                ..paths
            }
        };
        let _exclusive = self.locks.lock(paths).await;
        let [known_from_dir, known_to_dir] = {
            let mut table = self.table.lock();
            table.check_current(parents)?;
            table.both_names(&mut request)?;
            parents.map(|number| table.known(number))
        };
        if request.from_dir != request.to_dir {
            return Err(ClientError::om(
                Status::CrossDevice,
                "cannot rename across buckets",
            ));
        }
        let [from, to] = [&request.from_name, &request.to_name].map(|path| {
            std::str::from_utf8(path)
                .ok()
                .map(|path| format!("{path}/"))
        });
        let Some((from, to)) = from
            .zip(to)
            .filter(|_| !request.exchange && !request.whiteout)
        else {
            return Err(ClientError::om(
                Status::InvalidRequest,
                "a directory of an object store takes only a plain rename to a name in UTF-8",
            ));
        };
        let bucket = request.from_dir.unwrap_or_default().bucket_id;
        let rename = RenamePrefixRequest {
            root: request.from_dir,
            from: from.clone(),
            to: to.clone(),
            no_replace: request.no_replace,
            session: om.session.load(Ordering::Acquire),
            known_from_dir,
            known_to_dir,
        };
        let moved = om
            .for_session(Arc::default())
            .resolve(Request::RenamePrefix(rename))
            .await?;
        if !matches!(moved, Some(Response::RenamePrefix(it)) if it.keys > 0) {
            return Err(ClientError::om(
                Status::DirectoryNotFound,
                format!("{from} has no keys"),
            ));
        }
        let mut table = self.table.lock();
        let [object_id, replaced_id] =
            [&from, &to].map(|prefix| table.find(bucket, prefix.as_bytes()).unwrap_or(0));
        table.rename(bucket, from.as_bytes(), to.as_bytes());
        Ok(Response::Rename(RenameResponse {
            object_id,
            replaced_id,
            ..Default::default()
        }))
    }
}

#[cfg(test)]
mod tests {
    use ozone_proto::namespace::InodeRow;

    use super::*;

    #[test]
    fn a_rename_carries_the_identities_of_both_directories() {
        let root = DirRef {
            volume_id: 2,
            bucket_id: 3,
            parent_id: 3,
            snapshot: 0,
        };
        let mut table = Table::default();
        let [from_dir, to_dir] = [(b"a/", 5), (b"b/", 6)].map(|(prefix, btime_ns)| {
            let row = InodeRow {
                object_id: prefixes::directory_id(3, prefix),
                is_from_mkdir: true,
                btime_ns,
                ..Default::default()
            };
            table.identify(&row, false);
            Some(DirRef {
                parent_id: table.insert(&root, prefix),
                ..root
            })
        });
        let mut request = Request::Rename(RenameRequest {
            from_dir,
            to_dir,
            ..Default::default()
        });
        let used = requests::subject(&request).unwrap().used;
        table.add_identities(&mut request, used);
        let Request::Rename(sent) = request else {
            panic!("{request:?}")
        };
        assert_eq!(
            [sent.known_from_dir, sent.known_to_dir].map(|it| it?.identity),
            [Some(5), Some(6)]
        );
    }
}
