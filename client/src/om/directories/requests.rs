//! Turns the directories and names in a mount's requests into whole keys.

use bytes::Bytes;
use ozone_common::escape::KeyPart;
use ozone_model::prefixes::is_number;
use ozone_proto::namespace::batch_part::Change;
use ozone_proto::namespace::check_access_request::Target;
use ozone_proto::namespace::{
    BatchPart, CreateRequest, DirRef, InodeKind, InodeRef, LookupRequest, ReadDirRequest,
    RenameRequest,
};
use ozone_proto::om::Status;
use ozone_proto::om::om_request::Body as Request;

use super::table::{Table, Tree};
use crate::{ClientError, Result};

/// The place that a request concerns.
#[derive(Clone, Copy)]
pub(super) struct Subject {
    /// A directory in the request's bucket.
    pub(super) dir: DirRef,
    /// Whether the request has a path that the rename of a directory would void.
    pub(super) has_path: bool,
    /// The live directories whose entries or attributes the request uses, or 0.
    pub(super) used: [u64; 2],
}

pub(super) fn subject(request: &Request) -> Option<Subject> {
    let within = |dir: Option<DirRef>, has_path: bool| {
        Some(Subject {
            dir: dir?,
            has_path,
            used: [live_number(dir.filter(|_| has_path)), 0],
        })
    };
    let path = |dir| within(dir, true);
    let inode = |it: &Option<InodeRef>| {
        it.as_ref()
            .and_then(|it| within(it.dir, is_number(it.object_id)))
    };
    let itself = |it: &Option<InodeRef>| {
        let live = it.as_ref().filter(|it| live_number(it.dir) != 0);
        Some(Subject {
            used: [live.map_or(0, |it| it.object_id), 0],
            ..inode(it)?
        })
    };
    match request {
        Request::Lookup(it) => path(it.dir),
        Request::ReadDir(it) => path(it.dir),
        Request::Create(it) => path(it.dir),
        Request::Link(it) => path(it.dir),
        Request::Unlink(it) => path(it.dir),
        Request::Rename(it) => Some(Subject {
            used: [it.from_dir, it.to_dir].map(live_number),
            ..path(it.from_dir)?
        }),
        Request::DelegateDirectory(it) => path(it.page.as_ref()?.dir),
        Request::GetAttr(it) => itself(&it.r#ref),
        Request::SetAttr(it) => itself(&it.r#ref),
        Request::Open(it) => inode(&it.r#ref),
        Request::Commit(it) => inode(&it.r#ref),
        Request::Publish(it) => inode(&it.r#ref),
        Request::AbandonDraft(it) => inode(&it.r#ref),
        Request::GetExtents(it) => inode(&it.r#ref),
        Request::DelegateRange(it) => inode(&it.r#ref),
        Request::SetLocks(it) => inode(&it.file),
        Request::QueryLock(it) => inode(&it.file),
        Request::GetUsage(it) => itself(&it.scope_of),
        Request::StatFs(it) => within(it.dir, false),
        Request::AllocateBlocks(it) => within(it.bucket, false),
        _ => None,
    }
}

/// Returns the name of the inode that the reply will describe, if that name is an escape.
pub(super) fn escaped_name(request: &Request) -> Option<Bytes> {
    let name = match request {
        Request::Lookup(it) => &it.name,
        Request::GetAttr(it) => &it.r#ref.as_ref()?.name,
        Request::SetAttr(it) => &it.r#ref.as_ref()?.name,
        Request::GetExtents(it) => &it.r#ref.as_ref()?.name,
        _ => return None,
    };
    KeyPart::is_escape(name).then(|| name.clone())
}

/// Refuses an escape as a new name, because a listing might show the new key under another one.
fn check_new_name(dir: Option<DirRef>, name: &[u8]) -> Result<()> {
    if dir.is_some_and(|it| has_keys(&it)) && KeyPart::is_escape(name) {
        let message = "the name is the escape of a key that is no path: create that key through S3";
        return Err(ClientError::om(Status::InvalidRequest, message));
    }
    Ok(())
}

/// Returns the number of a live directory, or 0.
pub(super) fn live_number(dir: Option<DirRef>) -> u64 {
    dir.filter(|it| Tree::of(it) == Tree::Live)
        .map_or(0, |it| it.parent_id)
}

/// Whether the names in `dir` are parts of keys. Those in the list of snapshots are not.
pub(super) fn has_keys(dir: &DirRef) -> bool {
    dir.is_object_store() && dir.snapshot != u64::MAX
}

fn to_root(dir: &mut Option<DirRef>) {
    if let Some(dir) = dir.as_mut().filter(|dir| dir.is_object_store()) {
        dir.parent_id = dir.bucket_id;
    }
}

fn gone() -> ClientError {
    ClientError::om(Status::DirectoryNotFound, "the directory was removed")
}

impl Table {
    /// Fails with `STALE` if one of the directories has lost its path to another.
    pub(super) fn check_current(&self, numbers: [u64; 2]) -> Result<()> {
        match numbers.iter().any(|number| self.is_replaced(*number)) {
            true => Err(ClientError::om(
                Status::Stale,
                "another client has replaced the directory",
            )),
            false => Ok(()),
        }
    }

    /// Adds the identities of the [`used`](Subject::used) directories, which the OM compares. The parts of a batch need none,
    /// because no other client can replace a delegated directory.
    pub(super) fn add_identities(&self, request: &mut Request, used: [u64; 2]) {
        let [first, second] = used.map(|number| self.known(number));
        match request {
            Request::Lookup(it) => it.known_dir = first,
            Request::ReadDir(it) => it.known_dir = first,
            Request::Create(it) => it.known_dir = first,
            Request::Link(it) => it.known_dir = first,
            Request::Unlink(it) => it.known_dir = first,
            Request::SetAttr(it) => it.known_dir = first,
            Request::Rename(it) => (it.known_from_dir, it.known_to_dir) = (first, second),
            _ => {}
        }
    }

    /// Translates `request`. Returns the mount's directory for the inode in the reply, or in each outcome of a batch.
    pub(super) fn translate(&mut self, request: &mut Request) -> Result<Vec<Option<DirRef>>> {
        let dir = match request {
            Request::Lookup(it) => self.lookup(it)?,
            Request::ReadDir(it) => {
                it.with_all_keys = true;
                self.listing(it)?
            }
            Request::DelegateDirectory(it) => self.listing(it.page.get_or_insert_default())?,
            Request::Create(it) => self.create(it)?,
            Request::Link(it) => {
                check_new_name(it.dir, &it.name)?;
                self.inode(it.source.as_mut());
                self.entry(&mut it.dir, &mut it.name, false)?
            }
            Request::Unlink(it) => self.entry(&mut it.dir, &mut it.name, it.directory)?,
            Request::Rename(it) => self.both_names(it)?,
            Request::GetAttr(it) => self.inode(it.r#ref.as_mut()),
            Request::SetAttr(it) => self.inode(it.r#ref.as_mut()),
            Request::Open(it) => self.inode(it.r#ref.as_mut()),
            Request::Commit(it) => self.inode(it.r#ref.as_mut()),
            Request::Publish(it) => self.inode(it.r#ref.as_mut()),
            Request::AbandonDraft(it) => self.inode(it.r#ref.as_mut()),
            Request::DelegateRange(it) => self.inode(it.r#ref.as_mut()),
            Request::SetLocks(it) => self.inode(it.file.as_mut()),
            Request::QueryLock(it) => self.inode(it.file.as_mut()),
            Request::GetUsage(it) => self.inode(it.scope_of.as_mut()),
            Request::GetExtents(it) => {
                for file in &mut it.neighbours {
                    self.inode(Some(file));
                }
                self.inode(it.r#ref.as_mut())
            }
            Request::CopyRange(it) => {
                self.inode(it.source.as_mut());
                self.inode(it.target.as_mut())
            }
            Request::CheckAccess(it) => match &mut it.target {
                Some(Target::Inode(inode)) => self.inode(Some(inode)),
                Some(Target::Entry(entry)) => self.lookup(entry)?,
                Some(Target::Listing(page)) => self.listing(page)?,
                Some(Target::Key(_)) | None => {
                    to_root(&mut it.guards_of);
                    None
                }
            },
            Request::StatFs(it) => {
                to_root(&mut it.dir);
                None
            }
            Request::AllocateBlocks(it) => {
                to_root(&mut it.bucket);
                None
            }
            Request::RenewLeases(it) => {
                for returned in &mut it.returned {
                    let numbers = returned.directories.iter();
                    returned.directories = numbers.filter_map(|it| self.owned_id(*it)).collect();
                }
                None
            }
            Request::ReturnDelegation(it) => {
                it.object_ids
                    .iter_mut()
                    .for_each(|id| *id = self.id(Tree::Live, *id));
                None
            }
            // The OM refuses a part whose directory is unknown.
            Request::Batch(it) => {
                return Ok(it
                    .parts
                    .iter_mut()
                    .map(|part| self.part(part).unwrap_or_default())
                    .collect());
            }
            _ => None,
        };
        Ok(vec![dir])
    }

    fn part(&mut self, part: &mut BatchPart) -> Result<Option<DirRef>> {
        if let Some(expected) = &mut part.precondition {
            expected.removed_id = self.id(Tree::Live, expected.removed_id);
        }
        match &mut part.change {
            Some(Change::Create(it)) => self.create(it),
            Some(Change::Unlink(it)) => self.entry(&mut it.dir, &mut it.name, it.directory),
            Some(Change::Rename(it)) => self.both_names(it),
            Some(Change::SetAttr(it)) => Ok(self.inode(it.r#ref.as_mut())),
            Some(Change::Commit(it)) => Ok(self.inode(it.r#ref.as_mut())),
            Some(Change::Publish(it)) => Ok(self.inode(it.r#ref.as_mut())),
            Some(Change::Link(_)) | None => Ok(None),
        }
    }

    fn entry(
        &mut self,
        dir: &mut Option<DirRef>,
        name: &mut Bytes,
        is_directory: bool,
    ) -> Result<Option<DirRef>> {
        let own = dir.filter(has_keys);
        if let Some(own) = &own {
            let slash: &[u8] = if is_directory { b"/" } else { b"" };
            let part = KeyPart::of_entry(name).text;
            *name = [&self.prefix(own).ok_or_else(gone)?[..], part, slash]
                .concat()
                .into();
        }
        to_root(dir);
        Ok(own)
    }

    fn lookup(&mut self, request: &mut LookupRequest) -> Result<Option<DirRef>> {
        request.as_path = true;
        let part = KeyPart::of_entry(&request.name);
        request.only_file = part.is_shadowed;
        // Without its slash, the empty name would be the marker of the directory above.
        let needs_slash = part.text.is_empty() && !part.is_shadowed && !request.name.is_empty();
        self.entry(&mut request.dir, &mut request.name, needs_slash)
    }

    fn listing(&mut self, page: &mut ReadDirRequest) -> Result<Option<DirRef>> {
        let own = page.dir.filter(DirRef::is_object_store);
        page.prefix = own
            .map(|dir| self.prefix(&dir).ok_or_else(gone))
            .transpose()?;
        if own.is_some_and(|it| has_keys(&it)) && KeyPart::is_escape(&page.after) {
            // These are the positions that `ReadDirRequest` defines.
            let part = KeyPart::of_entry(&page.after);
            page.after = match (part.text, part.is_shadowed) {
                (text, true) => [text, b"\0"].concat().into(),
                ([], false) => Bytes::from_static(b"/"),
                (text, false) => Bytes::copy_from_slice(text),
            };
        }
        to_root(&mut page.dir);
        Ok(own.filter(has_keys))
    }

    fn create(&mut self, request: &mut CreateRequest) -> Result<Option<DirRef>> {
        check_new_name(request.dir, &request.name)?;
        request.object_id = self.id(Tree::Live, request.object_id);
        let is_directory = request.kind() == InodeKind::Directory;
        self.entry(&mut request.dir, &mut request.name, is_directory)
    }

    pub(super) fn both_names(&mut self, request: &mut RenameRequest) -> Result<Option<DirRef>> {
        check_new_name(request.to_dir, &request.to_name)?;
        if request.from_dir.is_some_and(|it| has_keys(&it))
            && KeyPart::of_entry(&request.from_name) == KeyPart::MARKER
        {
            // The marker must stay with its directory. After this status, `mv` copies the content and removes it.
            let message = "the content of a key that ends with a slash cannot be renamed: copy it";
            return Err(ClientError::om(Status::CrossDevice, message));
        }
        self.entry(&mut request.from_dir, &mut request.from_name, false)?;
        self.entry(&mut request.to_dir, &mut request.to_name, false)
    }

    /// An inode whose path is unknown gets no name. The OM then finds it by its id, or reports it as stale.
    fn inode(&mut self, inode: Option<&mut InodeRef>) -> Option<DirRef> {
        let inode = inode?;
        let own = inode.dir.filter(has_keys)?;
        let path = if is_number(inode.object_id) {
            self.place(Tree::of(&own), inode.object_id)
                .map(|(_, prefix)| prefix)
        } else {
            self.prefix(&own).map(|prefix| {
                [&prefix[..], KeyPart::of_entry(&inode.name).text]
                    .concat()
                    .into()
            })
        };
        inode.name = path.filter(|_| !inode.name.is_empty()).unwrap_or_default();
        inode.object_id = self.id(Tree::of(&own), inode.object_id);
        to_root(&mut inode.dir);
        Some(own)
    }
}
