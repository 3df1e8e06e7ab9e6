//! The entries of a journal that a caller asks for, and may see (docs/guide/undelete.md).
//!
//! An entry is shown if a listing of the requested path would show its name. That is decided with the caller's present
//! identity and today's policies, in the [directories of the entry's time](crate::state::journal::former).

use std::collections::HashMap;

use ozone_proto::journal::{
    JournalEntry, JournalKind, JournalOperation, JournalPosition, ReadJournalRequest,
    ReadJournalResponse,
};
use ozone_proto::namespace::DirRef;
use ozone_proto::om::Status;

use super::decision::Ground;
use super::place::Place;
use super::rights::Right;
use crate::error::{Result, refuse};
use crate::state::journal::former::{Chain, Directories, Directory, NOW};
use crate::state::journal::tree::Tree;
use crate::state::namespace::markers;
use crate::state::principal::Principal;
use crate::state::target::Target;
use crate::state::{journal, namespace};
use crate::store::rows::Rows;

/// Most entries that one request examines, and so returns.
const MAX_ENTRIES: usize = 2000;
/// A page ends after so many slashes in the paths of those entries. Each may cost some lookups.
const MAX_SLASHES: usize = 20_000;
/// A page of a tree ends after so many bytes of paths.
const MAX_TREE_BYTES: usize = 256 << 10;
/// It ends with a gap after so many, if all further ones were hidden.
const MAX_HIDDEN_BYTES: usize = 8 << 20;

/// Returns one page, without waiting. `rows` must be one view. `principal` is `None` if no rights are checked.
///
/// Where a page ends does not depend on the entries that are hidden and match, so `next` confirms no guess of a name.
pub fn read(
    rows: &impl Rows,
    principal: Option<&Principal>,
    request: &ReadJournalRequest,
) -> Result<ReadJournalResponse> {
    let mut sight = Sight::of(rows, principal, request)?;
    let bucket = namespace::bucket(rows, &request.volume, &request.bucket)?;
    if !journal::is_on(&bucket) {
        return Err(refuse::invalid(format!(
            "the bucket keeps no journal: its owner can run `ozone sh bucket update {}/{} --journal on`",
            request.volume, request.bucket
        )));
    }
    let mut response = ReadJournalResponse {
        bucket_id: bucket.id().0,
        ..Default::default()
    };
    let is_same = [0, response.bucket_id].contains(&request.bucket_id);
    if let Some(position) = request.tree {
        match Tree::open(rows, &bucket, position, &request.after_key)?.filter(|_| is_same) {
            Some(tree) => read_tree(tree, &mut sight, request, &mut response)?,
            None => (response.has_gap, response.is_at_end) = (true, true),
        }
        return Ok(response);
    }
    if request.from_now {
        (response.next, response.is_at_end) = (Some(journal::end(rows, bucket.id())?), true);
        return Ok(response);
    }
    let after = match request.after.filter(|_| is_same) {
        None if request.since_ms > 0 => Some(journal::seek(rows, bucket.id(), request.since_ms)?),
        after => after,
    };
    let page = journal::read(rows, &bucket, after, MAX_ENTRIES)?;
    response.has_gap = request.after.is_some() && (page.has_gap || !is_same);
    let limit = Some(request.limit as usize).filter(|it| *it > 0);
    let mut slashes = 0;
    for entry in page.entries {
        if Some(response.entries.len()) == limit || slashes > MAX_SLASHES {
            return Ok(response);
        }
        // Each reader gets the gap, because it may see only the omitted names. A gap precedes the entries of its page.
        if entry.omits_links && entry.time_ms >= request.since_ms {
            if response.next.is_some() {
                return Ok(response);
            }
            response.has_gap = request.after.is_some();
        }
        slashes += markers::prefixes(&entry.path).count();
        slashes += markers::prefixes(&entry.new_path).count();
        response.next = entry.position;
        if entry.time_ms >= request.since_ms {
            response.entries.extend(sight.show(entry)?);
        }
    }
    (response.next, response.is_at_end) = (Some(page.next), page.is_at_end);
    Ok(response)
}

/// Fills a page with the names below the directory of an entry. It ends only with a name that the caller may know.
fn read_tree<R: Rows>(
    mut tree: Tree<'_, R>,
    sight: &mut Sight<'_, R>,
    request: &ReadJournalRequest,
    response: &mut ReadJournalResponse,
) -> Result<()> {
    let change = tree.change().clone();
    // The caller gets no entry for a tree that an exchange has taken to a hidden place.
    let is_half = change.is_exchange
        && change.replaced_kind() == JournalKind::Directory
        && !sight.may_list(&change, &Name::new(&change, false))?;
    response.has_gap = tree.has_gap || is_half;
    let limit = Some(request.limit as usize).filter(|it| *it > 0);
    let (mut names, mut bytes) = (0, 0);
    while let Some((key, entry)) = tree.next_name(&sight.below)? {
        names += 1;
        bytes += entry.path.len() + entry.new_path.len();
        let is_known = sight.may_list(&entry, &Name::new(&entry, false))?
            || (!entry.new_path.is_empty() && sight.may_list(&entry, &Name::new(&entry, true))?);
        response.entries.extend(sight.show(entry)?);
        let is_full = Some(response.entries.len()) == limit || names >= MAX_ENTRIES;
        if is_known && (is_full || bytes > MAX_TREE_BYTES) {
            response.last_key = key.into();
            return Ok(());
        }
        if bytes > MAX_HIDDEN_BYTES {
            response.has_gap = true;
            break;
        }
    }
    response.is_at_end = true;
    Ok(())
}

/// One of the names of an entry.
struct Name {
    /// That of a directory ends with a slash, as in S3.
    key: Vec<u8>,
    parent_id: u64,
    /// The position before which the entry's inode has had this name.
    held_at: JournalPosition,
}

impl Name {
    fn new(entry: &JournalEntry, is_new: bool) -> Self {
        let at = entry.position.unwrap_or_default();
        let (path, parent_id, held_at) = match is_new {
            true => (&entry.new_path, entry.new_parent_id, after_command(at)),
            false => (&entry.path, entry.parent_id, at),
        };
        let mut key = path.to_vec();
        key.extend((entry.kind() == JournalKind::Directory && !key.is_empty()).then_some(b'/'));
        Self {
            key,
            parent_id,
            held_at,
        }
    }

    /// Returns the key of its directory.
    fn parent(&self) -> &[u8] {
        let prefixes = markers::prefixes(markers::above(&self.key));
        prefixes.last().unwrap_or_default()
    }
}

fn after_command(at: JournalPosition) -> JournalPosition {
    JournalPosition {
        index: at.index + 1,
        ordinal: 0,
    }
}

/// The filter of one request for a bucket's entries.
pub struct Sight<'a, R> {
    /// The caller, and the place of the bucket.
    checked: Option<(&'a Principal, Place)>,
    root: DirRef,
    /// The requested path.
    path: Vec<u8>,
    /// The prefix of all keys below it.
    below: Vec<u8>,
    /// The deepest directory of that path, and the length of its key. It is followed to its other names.
    anchor: Option<(u64, usize)>,
    directories: Directories<'a, R>,
    /// The results of listings, by their prefixes.
    grounds: HashMap<Listing, Option<Ground>>,
}

/// A prefix, its directories, and the action in policies.
type Listing = (Vec<u8>, Chain, Option<&'static str>);

impl<'a, R: Rows> Sight<'a, R> {
    /// Refuses a caller that may neither list the requested path, nor its directories that have gone.
    pub fn of(
        rows: &'a R,
        principal: Option<&'a Principal>,
        request: &ReadJournalRequest,
    ) -> Result<Self> {
        let mut found = Self::unchecked(rows, principal, request);
        let Some(principal) = principal else {
            return found;
        };
        let path = found.as_ref().map_or(&request.path[..], |it| &it.path[..]);
        let path = String::from_utf8_lossy(path).into_owned();
        let target = Target::Key(&request.volume, &request.bucket, &path);
        match principal.check(|visit| visit(Right::List, target), None, rows) {
            Ok(_) => found,
            Err(refusal) if refusal.status() == Status::PermissionDenied => {
                let may_list = match &mut found {
                    Ok(sight) => sight.last_chain()?.is_some(),
                    Err(_) => false,
                };
                if may_list { found } else { Err(refusal) }
            }
            Err(error) => Err(error),
        }
    }

    fn unchecked(
        rows: &'a R,
        principal: Option<&'a Principal>,
        request: &ReadJournalRequest,
    ) -> Result<Self> {
        if request.path.len() > 2 * namespace::paths::MAX_BYTES {
            return Err(refuse::invalid(
                "the path is too long: name a directory above it",
            ));
        }
        let (bucket, root) = Place::bucket_named(rows, &request.volume, &request.bucket)?;
        let path = match &request.path[..] {
            prefix if request.is_prefix => prefix.to_vec(),
            key if root.is_object_store() => key.strip_suffix(b"/").unwrap_or(key).to_vec(),
            path => {
                let names = path.split(|it| *it == b'/');
                Vec::from_iter(names.filter(|it| !matches!(*it, b"" | b"."))).join(&b'/')
            }
        };
        let mut below = path.clone();
        below.extend((!request.is_prefix && !path.is_empty()).then_some(b'/'));
        let mut sight = Self {
            checked: principal.map(|it| (it, bucket)),
            root,
            path,
            below,
            anchor: None,
            directories: Directories::new(rows, root),
            grounds: HashMap::new(),
        };
        if !request.is_prefix && !root.is_object_store() {
            let chain = sight.last_chain()?.unwrap_or_default();
            let found = chain.into_iter().flatten();
            let deepest = found.zip(markers::prefixes(&sight.below)).last();
            sight.anchor = deepest.map(|(it, key)| (sight.id_of(it), key.len()));
        }
        Ok(sight)
    }

    fn id_of(&self, directory: Directory) -> u64 {
        self.directories.row(directory).object_id
    }

    /// Returns the last directories that the requested path has led through, if the caller may list it there.
    fn last_chain(&mut self) -> Result<Option<Chain>> {
        let below = self.below.clone();
        let chain = self.directories.last_along(&below)?;
        Ok(self.ground(&below, &chain, None).map(|_| chain))
    }

    /// Returns the entry as the caller may know it, if it concerns the requested path. Of a rename with one hidden name,
    /// there remains a deletion or a creation.
    pub fn show(&mut self, mut entry: JournalEntry) -> Result<Option<JournalEntry>> {
        let old = Name::new(&entry, false);
        if entry.operation() != JournalOperation::Rename {
            let is_shown = self.concerns(&entry, &old)? && self.may_list(&entry, &old)?;
            return Ok(is_shown.then_some(entry));
        }
        let new = Name::new(&entry, true);
        let concerned = (self.concerns(&entry, &old)?, self.concerns(&entry, &new)?);
        if concerned == (false, false) {
            return Ok(None);
        }
        let operation = match (self.may_list(&entry, &old)?, self.may_list(&entry, &new)?) {
            (true, true) => return Ok(Some(entry)),
            // The other entry of an exchange gives the name its new inode.
            (true, false) if concerned.0 && !entry.is_exchange => {
                (entry.size, entry.etag, entry.version_id) = Default::default();
                (entry.replaced_id, entry.replaced_kind) = (0, 0);
                JournalOperation::Delete
            }
            (false, true) if concerned.1 => {
                (entry.path, entry.parent_id) = (entry.new_path.clone(), entry.new_parent_id);
                match entry.kind() == JournalKind::File && !entry.is_unfinished {
                    true => JournalOperation::Write,
                    false => JournalOperation::Create,
                }
            }
            _ => return Ok(None),
        };
        entry.set_operation(operation);
        (entry.new_path, entry.new_parent_id) = Default::default();
        (entry.is_exchange, entry.is_unfinished) = (false, false);
        Ok(Some(entry))
    }

    /// Whether `name` is the requested path or lies below it, or the entry moves or removes a directory above it.
    fn concerns(&mut self, entry: &JournalEntry, name: &Name) -> Result<bool> {
        let is_directory = entry.kind() == JournalKind::Directory;
        let moves_tree = is_directory
            && matches!(
                entry.operation(),
                JournalOperation::Rename | JournalOperation::Delete
            );
        let matches = |this: &Self, key: &[u8]| {
            key == this.path
                || key.starts_with(&this.below)
                || (moves_tree && this.below.starts_with(key))
        };
        let is_match = matches(self, &name.key);
        let Some((anchor, length)) = self.anchor.filter(|_| !is_match) else {
            return Ok(is_match);
        };
        let start = if is_directory && entry.object_id == anchor {
            Some(name.key.len())
        } else {
            let chain = self.tree_of(entry, name)?.unwrap_or_default();
            let mut levels = chain
                .into_iter()
                .flatten()
                .zip(markers::prefixes(&name.key));
            let level = levels.find(|(it, _)| self.id_of(*it) == anchor);
            level.map(|(_, key)| key.len())
        };
        Ok(start
            .is_some_and(|at| matches(self, &[&self.below[..length], &name.key[at..]].concat())))
    }

    /// Returns the directories above a name in a filesystem bucket, unless its path leads elsewhere.
    fn tree_of(&mut self, entry: &JournalEntry, name: &Name) -> Result<Option<Chain>> {
        let at = entry.position.unwrap_or_default();
        // The entry's own operation may have made those directories.
        for at in [at, after_command(at)] {
            let chain = self.directories.along(name.parent(), at)?;
            let parent = match chain.last() {
                Some(last) => last.map(|it| self.id_of(it)),
                None => Some(self.root.bucket_id),
            };
            if parent == Some(name.parent_id) {
                return Ok(Some(chain));
            }
        }
        Ok(None)
    }

    /// Returns the directories above a key of an object store: before and after its command, and with the present ones.
    /// The caller needs the right in all. So a later directory can hide a key, and cannot open it.
    fn markers_of(&mut self, entry: &JournalEntry, name: &Name) -> Result<[Chain; 3]> {
        let at = entry.position.unwrap_or_default();
        let mut along = |at| self.directories.along(name.parent(), at);
        let (before, after, now) = (along(at)?, along(after_command(at))?, along(NOW)?);
        let over = |top: &Chain, base: &Chain| {
            Chain::from_iter(top.iter().zip(base).map(|(top, base)| top.or(*base)))
        };
        let (before, after) = (over(&before, &after), over(&after, &before));
        Ok([over(&now, &after), before, after])
    }

    fn may_list(&mut self, entry: &JournalEntry, name: &Name) -> Result<bool> {
        if self.checked.is_none() {
            return Ok(true);
        }
        // The directories that a version was written in may be forgotten, so no ACL shows its entries.
        let is_version =
            entry.operation() == JournalOperation::DeleteVersion || entry.is_noncurrent;
        let action = is_version.then_some("listbucketversions");
        let (chains, trusts_acls) = if self.root.is_object_store() {
            (self.markers_of(entry, name)?.to_vec(), !is_version)
        } else {
            let tree = self.tree_of(entry, name)?;
            let is_known = tree.is_some();
            (vec![tree.unwrap_or_default()], is_known)
        };
        let is_listed = chains.iter().all(|chain| {
            // A policy may allow only a prefix of the name.
            let ground = self.ground(name.parent(), chain, action);
            match ground.or_else(|| self.ground(&name.key, chain, action)) {
                Some(Ground::Acl) => trusts_acls && self.reaches(name.parent(), chain),
                ground => ground.is_some(),
            }
        });
        if is_listed
            || is_version
            || !name.key.ends_with(b"/")
            || !self.below.starts_with(&name.key)
        {
            return Ok(is_listed);
        }
        // The caller has named this directory itself, and would notice the change by listing the requested path.
        let below = self.below.clone();
        let chain = self.directories.along(&below, name.held_at)?;
        Ok(self.ground(&below, &chain, None).is_some())
    }

    /// Whether the caller could learn the names of the directories in `key`, beyond those that it has requested.
    fn reaches(&mut self, key: &[u8], chain: &[Option<Directory>]) -> bool {
        let prefixes = Vec::from_iter(markers::prefixes(key));
        let known = prefixes.partition_point(|it| self.below.starts_with(it));
        (known..prefixes.len()).all(|depth| {
            if depth > known && self.may_descend(chain[depth - 1]) {
                return true;
            }
            let key = prefixes[..depth].last().copied().unwrap_or_default();
            self.ground(key, &chain[..depth], None).is_some()
        })
    }

    fn may_descend(&self, directory: Option<Directory>) -> bool {
        let found = self.checked.as_ref().zip(directory);
        found.is_none_or(|((principal, bucket), directory)| {
            let mut row = self.directories.row(directory).clone();
            bucket.controls.hide_ignored(&mut row, false);
            principal.may_descend(&row)
        })
    }

    /// Returns why the caller may list the prefix `key` in the directories of `chain`, if it may.
    fn ground(
        &mut self,
        key: &[u8],
        chain: &[Option<Directory>],
        action: Option<&'static str>,
    ) -> Option<Ground> {
        let Some((principal, bucket)) = &self.checked else {
            return Some(Ground::Authority);
        };
        let rows = chain.iter().flatten().map(|it| self.directories.row(*it));
        let decided = self.grounds.entry((key.to_vec(), chain.to_vec(), action));
        *decided.or_insert_with(|| {
            let place = bucket.listing_in(rows.cloned(), key, principal);
            principal.decide(Right::List, action, &place).ok()
        })
    }
}
