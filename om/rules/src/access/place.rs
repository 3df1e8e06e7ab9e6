//! Resolves the target of a request to the inodes that decide about it: the target, and all directories above it.

use ozone_om_schema::{BucketKey, InodeKey, VolumeKey};
use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{
    BucketRow, BucketRules, DirRef, InodeRef, InodeRow, Statement, VolumeRow,
};
use ozone_proto::om::Status;
use ozone_proto::version::{self, VersionId};

use super::controls::Controls;
use super::{rules, subtree};
use crate::access::rights::Right;
use crate::error::{Result, refuse};
use crate::state::mirror;
use crate::state::namespace::{
    self, Level, Slot, key_path, links, locations, markers, unlink, versions,
};
use crate::state::principal::Principal;
use crate::state::target::Target;
use crate::state::{limits, snapshots};
use crate::store::rows::Rows;
use crate::tables;

/// The position of the bucket in [`Place::above`]. The volume precedes it.
pub(super) const BUCKET: usize = 1;

/// The level of a target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Depth {
    #[default]
    Root,
    Volume,
    Bucket,
    Key,
}

#[derive(Debug, Default, Clone)]
pub(super) struct Place {
    pub(super) depth: Depth,
    /// The volume, the bucket and the directories above the target, as far as they exist. All have their `owner` set.
    pub(super) above: Vec<InodeRow>,
    pub(super) target: Option<InodeRow>,
    /// The names in the request, which may be those of a link.
    pub(super) volume: String,
    pub(super) bucket: String,
    /// The volume and the bucket that these names resolve to, if they were looked up by name.
    pub(super) resolved: Option<(String, String)>,
    /// The path in the bucket, or the prefix of a listing.
    pub(super) key: String,
    /// The name of an entry or an inode in its directory; in an object store, the whole key.
    pub(super) name: Vec<u8>,
    /// Replaces `key` in a refusal, if the caller may not know the path.
    pub(super) label: Option<String>,
    pub(super) rules: BucketRules,
    pub(super) controls: Controls,
    pub(super) is_in_snapshot: bool,
    /// The target is an unlinked file whose directory is unknown or gone.
    pub(super) is_detached: bool,
    /// The version that the request names.
    pub(super) version: Option<VersionId>,
    /// The bucket has versioning, also if that is suspended.
    pub(super) has_versions: bool,
    /// The root of the bucket, if that is an object store.
    pub(super) flat_root: Option<DirRef>,
    /// The target is the marker of a directory that has keys.
    pub(super) protects_keys: bool,
    /// The bucket is the target of a mirror, also after a failover.
    pub(super) is_mirrored: bool,
}

fn text(name: &[u8]) -> String {
    String::from_utf8_lossy(name).into_owned()
}

impl Place {
    /// Returns `None` for a target that needs no right.
    pub(super) fn find(
        rows: &impl Rows,
        right: Right,
        target: Target<'_>,
        principal: &Principal,
    ) -> Result<Option<Self>> {
        let session = principal.session;
        let mut place = match target {
            Target::Session(_) | Target::Secret(_) | Target::Identity(..) => return Ok(None),
            Target::Volume(name) => Self::volume_named(rows, name)?,
            Target::BucketList(list) => {
                Self::of_volume(namespace::volume(rows, &list.volume_name)?)
            }
            Target::Bucket(volume, bucket) | Target::BucketMetadata(volume, bucket) => {
                match right {
                    Right::Create | Right::Delete | Right::Read | Right::ReadAcl => {
                        Self::bucket_entry(rows, namespace::volume(rows, volume)?, bucket)?
                    }
                    _ => Self::bucket_named(rows, volume, bucket)?.0,
                }
            }
            Target::Key(volume, bucket, key) | Target::Upload(volume, bucket, key) => {
                let mut place = Self::of_key(rows, (volume, bucket), key, right == Right::List)?;
                let key = version::split(key).0;
                if right == Right::Put && place.target.is_none() {
                    // The new key would replace the draft.
                    let root = namespace::root_of(rows, volume, bucket)?;
                    place.target =
                        namespace::drafts::at(rows, &root, key.as_bytes())?.map(|it| it.row);
                }
                // Most operations ignore the slash. Only the gateway is trusted to create nothing but a directory with it.
                let is_directory = place
                    .target
                    .as_ref()
                    .map_or(!principal.is_confined, namespace::is_dir);
                if key.ends_with('/')
                    && !place.key.ends_with('/')
                    && right != Right::List
                    && is_directory
                {
                    place.key.push('/');
                }
                place
            }
            Target::Entry(dir, name) | Target::EntryInBucket(dir, name) => {
                Self::of_entry(rows, namespace::dir_of(dir)?, name)?
            }
            Target::Listing(page) => {
                let dir = namespace::dir_of(page.dir.as_ref())?;
                let mut place = Self::of_directory(rows, dir)?;
                if dir.is_object_store() {
                    place.key = text(page.prefix());
                }
                place
            }
            Target::Blocks(dir) => Self::of_directory(rows, &bucket_root(namespace::dir_of(dir)?))?,
            Target::Inode(inode) => {
                let mut place = Self::of_inode(rows, namespace::ref_of(inode)?.0, session)?;
                // A gateway or a mount continues a read that began at the current version. Other callers may guess ids.
                let is_named = principal.is_versioned && place.has_versions;
                place.version = place
                    .target
                    .as_ref()
                    .filter(|it| {
                        is_named || (principal.is_confined && it.noncurrent_key().is_some())
                    })
                    .map(InodeRow::version_id);
                place
            }
            Target::ObjectId(object_id) => {
                // Other callers than mounts and gateways would learn the names of keys from guessed ids.
                let found = if right == Right::Stat && principal.may_resolve_ids() {
                    locations::locate_handle(rows, object_id)
                } else {
                    locations::locate(rows, object_id)
                };
                match found {
                    // Unlinked files and the keys of object stores have no location, but can be locked.
                    Err(error) if right == Right::Lock && error.status() == Status::Stale => {
                        // The lock is stored under its bucket, whose own check suffices unless the host has only a part.
                        let limit = principal.subtree.as_deref();
                        let Some(path) = limit.filter(|path| subtree::is_directory(path)) else {
                            return Ok(None);
                        };
                        Self::of_held_orphan(rows, ObjectId(object_id), session)?
                            .ok_or_else(|| subtree::refusal(path))?
                    }
                    found => Self::of_inode(rows, &found?, session)?,
                }
            }
        };
        if let Some(root) = place.flat_root {
            place.add_markers(rows, &root)?;
        }
        place.label = principal.label(target);
        Ok(Some(place.with_rules_for(right, principal)))
    }

    /// Returns the place of a listing in this bucket, whose prefix `key` leads through `directories`.
    pub(super) fn listing_in(
        &self,
        directories: impl Iterator<Item = InodeRow>,
        key: &[u8],
        principal: &Principal,
    ) -> Self {
        let mut place = self.clone();
        directories.for_each(|row| place.descend(Depth::Key, Some(row)));
        place.key = text(key);
        place.with_rules_for(Right::List, principal)
    }

    /// Returns the place of a `key` that has lost its name. `path` has the inodes below the root, and ends with the target.
    pub(super) fn of_former(
        rows: &impl Rows,
        (root, key): (&DirRef, &[u8]),
        path: impl Iterator<Item = InodeRow>,
        right: Right,
        principal: &Principal,
    ) -> Result<Self> {
        let mut place = Self::of_directory(rows, root)?;
        path.for_each(|row| place.descend(Depth::Key, Some(row)));
        place.key = text(key);
        Ok(place.with_rules_for(right, principal))
    }

    /// Adapts the stored policy and ACLs to a request of `principal`.
    fn with_rules_for(mut self, right: Right, principal: &Principal) -> Self {
        let is_closed = self.close_outdated(right);
        self.close_stage(right);
        let mut place = self.without_suspended_grants();
        principal.attach_to(&mut place, is_closed);
        place
    }

    /// Lets no policy or prefix open a file or a directory that a mirror has closed because of its old content.
    /// Returns whether it has.
    fn close_outdated(&mut self, right: Right) -> bool {
        let mut path = self.above.iter().chain(&self.target).skip(BUCKET + 1);
        let is_closed = right == Right::Read && path.any(InodeRow::is_closed);
        if is_closed {
            self.rules.prefixes.clear();
            if let Some(policy) = &mut self.rules.policy {
                policy.statements.retain(|it| it.deny);
            }
        }
        is_closed
    }

    /// Denies all access inside the stage of a mirror: the rules for the real path of an entry do not match there.
    /// The snapshot of a partial round has a stage too, and `failover --force` leaves one, which must keep its name.
    fn close_stage(&mut self, right: Right) {
        let inner = mirror::path_in_stage(&self.key, self.is_mirrored);
        if inner.is_some_and(|it| !it.is_empty() || right == Right::Move) {
            self.rules.policy.get_or_insert_default().statements = vec![Statement {
                name: "MirrorStage".to_owned(),
                deny: true,
                except_users: true,
                except_actions: true,
                except_resources: true,
                ..Default::default()
            }];
        }
    }

    /// Adds the directories of an object store that lie above the key, or in the prefix of a listing.
    fn add_markers(&mut self, rows: &impl Rows, root: &DirRef) -> Result<()> {
        let key = self.key.as_bytes();
        if self.depth == Depth::Key {
            self.above
                .extend(markers::directories(rows, root, markers::above(key))?);
            if let Some(target) = &self.target {
                if target.noncurrent_key().is_some() {
                    self.above.extend(markers::former_directories(
                        rows,
                        root,
                        key,
                        target.version_time_ms(),
                    )?);
                }
                self.protects_keys = markers::protects_keys(rows, root, key, target)?;
            }
        } else {
            for directory in markers::directories(rows, root, key)? {
                self.descend(Depth::Key, Some(directory));
            }
        }
        Ok(())
    }

    /// Returns the place without the directories whose modes are from release 0.4.0, if it has any. They only restrict.
    pub(super) fn without_old_markers(&self) -> Option<Self> {
        let root = self.flat_root?;
        let is_old = |row: &InodeRow| {
            namespace::is_dir(row)
                && !row.kept
                && ![root.volume_id, root.bucket_id].contains(&row.object_id)
        };
        self.above.iter().chain(&self.target).any(is_old).then(|| {
            let mut place = self.clone();
            place.above.retain(|row| !is_old(row));
            if place.target.as_ref().is_some_and(is_old) {
                place.target = place.above.pop();
            }
            place
        })
    }

    /// Returns the object ids of the target and the directories above it.
    pub(super) fn ids(&self) -> Vec<u64> {
        self.above
            .iter()
            .chain(&self.target)
            .map(|row| row.object_id)
            .collect()
    }

    fn descend(&mut self, depth: Depth, child: Option<InodeRow>) {
        self.above
            .extend(std::mem::replace(&mut self.target, child));
        self.depth = depth;
    }

    fn of_volume(row: VolumeRow) -> Self {
        Self {
            depth: Depth::Volume,
            target: row.inode.map(|inode| InodeRow {
                owner: row.owner,
                ..inode
            }),
            volume: row.name,
            ..Self::default()
        }
    }

    fn volume_named(rows: &impl Rows, name: &str) -> Result<Self> {
        let found = tables::VOLUME.get(rows, &VolumeKey::new(name))?;
        Ok(Self::of_volume(found.unwrap_or_else(|| VolumeRow {
            name: name.to_owned(),
            ..Default::default()
        })))
    }

    fn of_bucket(rows: &impl Rows, volume: VolumeRow, bucket: BucketRow) -> Result<Self> {
        let mut place = Self::of_volume(volume);
        place.rules = rules::of(rows, &bucket)?;
        place.controls = Controls::of(&bucket);
        place.is_in_snapshot = rows.snapshot() != 0;
        place.flat_root = Some(namespace::bucket_root(&bucket)).filter(DirRef::is_object_store);
        place.has_versions = bucket.versioning.is_some();
        place.is_mirrored = bucket.mirror.is_some();
        place.descend(
            Depth::Bucket,
            bucket.inode.map(|inode| InodeRow {
                owner: bucket.owner,
                ..inode
            }),
        );
        place.bucket = bucket.name;
        Ok(place)
    }

    /// Does not follow a link. The bucket need not exist.
    fn bucket_entry(rows: &impl Rows, volume: VolumeRow, name: &str) -> Result<Self> {
        let found = tables::BUCKET.get(rows, &BucketKey::new(&volume.name, name))?;
        let missing = || BucketRow {
            name: name.to_owned(),
            ..Default::default()
        };
        Self::of_bucket(rows, volume, found.unwrap_or_else(missing))
    }

    /// Follows links. Also returns the bucket's root.
    pub(super) fn bucket_named(
        rows: &impl Rows,
        volume: &str,
        name: &str,
    ) -> Result<(Self, DirRef)> {
        let bucket = namespace::bucket(rows, volume, name)?;
        let root = namespace::bucket_root(&bucket);
        let mut place = Self::of_bucket(rows, namespace::volume(rows, &bucket.volume)?, bucket)?;
        place.resolved = Some((place.volume, place.bucket));
        (place.volume, place.bucket) = (volume.to_owned(), name.to_owned());
        Ok((place, root))
    }

    /// The target of a listing is the deepest directory that the prefix `key` names.
    fn of_key(
        rows: &impl Rows,
        (volume, bucket): (&str, &str),
        key: &str,
        is_listing: bool,
    ) -> Result<Self> {
        let (mut place, mut dir) = Self::bucket_named(rows, volume, bucket)?;
        let (key, version) = if is_listing {
            (key, None)
        } else {
            version::split(key)
        };
        place.version = version;
        let path = key_path::stored(rows, &dir, key);
        let mut parts = path.split(|byte| *byte == b'/');
        let last = parts.next_back().unwrap_or_default();
        let names = match (is_listing, dir.is_object_store()) {
            (true, true) => Vec::new(),
            (true, false) => parts.filter(|name| !name.is_empty()).collect(),
            (false, _) if key.is_empty() => Vec::new(),
            (false, _) => key_path::split(&dir, &path)?,
        };
        for (at, name) in names.iter().enumerate() {
            let found = match !is_listing && at + 1 == names.len() {
                true => match version {
                    Some(id) => versions::find(rows, &dir, name, id)?,
                    None => namespace::child(rows, &dir, name)?,
                }
                .map(|found| found.row),
                false => namespace::subdirectory(rows, &dir, name)?,
            };
            let Some(row) = found else {
                if !is_listing {
                    place.descend(Depth::Key, None);
                }
                break;
            };
            dir.parent_id = row.object_id;
            place.descend(Depth::Key, Some(row));
        }
        // A policy must see one spelling of each path.
        place.key = text(&names.join(&b'/'));
        match (is_listing, dir.is_object_store()) {
            (true, true) => key.clone_into(&mut place.key),
            (true, false) => place.push_name(last),
            (false, _) => {}
        }
        Ok(place)
    }

    fn push_name(&mut self, name: &[u8]) {
        if !self.key.is_empty() && !self.key.ends_with('/') {
            self.key.push('/');
        }
        self.key.push_str(&String::from_utf8_lossy(name));
    }

    /// The key of a directory ends with a slash.
    fn of_directory(rows: &impl Rows, dir: &DirRef) -> Result<Self> {
        if namespace::level(dir) == Level::Root {
            let target = Some(namespace::root(rows)?);
            return Ok(Self {
                target,
                ..Self::default()
            });
        }
        let gone = || refuse::no_directory(namespace::id_of(dir));
        let volume = namespace::volume_by_id(rows, dir.volume())?.ok_or_else(gone)?;
        if dir.bucket_id == 0 {
            return Ok(Self::of_volume(volume));
        }
        let bucket = namespace::bucket_by_id(rows, dir.volume(), dir.bucket())?;
        let mut place = Self::of_bucket(
            rows,
            volume,
            bucket
                .filter(|row| !namespace::is_link(row))
                .ok_or_else(gone)?,
        )?;
        let (mut upwards, mut id) = (Vec::new(), dir.parent_id);
        while id != dir.bucket_id {
            if upwards.len() == limits::MAX_DEPTH {
                return Err(namespace::too_deep());
            }
            let location =
                namespace::directory_location(rows, dir.volume(), dir.bucket(), ObjectId(id))?
                    .ok_or_else(gone)?;
            id = location.parent_id;
            let key = InodeKey::of(dir, ObjectId(id)).child(&location.name);
            upwards.push((
                location.name,
                tables::DIRECTORY.get(rows, &key)?.ok_or_else(gone)?,
            ));
        }
        for (name, row) in upwards.into_iter().rev() {
            place.push_name(&name);
            place.key.push('/');
            place.descend(Depth::Key, Some(row));
        }
        Ok(place)
    }

    fn of_entry(rows: &impl Rows, dir: &DirRef, name: &[u8]) -> Result<Self> {
        match namespace::level(dir) {
            Level::Root => Self::volume_named(rows, &text(name)),
            Level::Volume(id) => {
                let volume =
                    namespace::volume_by_id(rows, id)?.ok_or_else(|| refuse::no_directory(id.0))?;
                Self::bucket_entry(rows, volume, &text(name))
            }
            Level::Bucket { .. } if dir.snapshot == snapshots::LIST => {
                Self::in_directory(rows, dir, b"", None)
            }
            Level::Bucket { .. } => {
                let found = namespace::entry(rows, dir, name)?;
                Self::in_directory(rows, dir, name, found.map(|found| found.row))
            }
        }
    }

    fn in_directory(
        rows: &impl Rows,
        dir: &DirRef,
        name: &[u8],
        row: Option<InodeRow>,
    ) -> Result<Self> {
        let mut place = Self::of_directory(rows, dir)?;
        place.push_name(name);
        place.name = name.to_vec();
        place.descend(Depth::Key, row);
        Ok(place)
    }

    /// Uses the inode's real location: a request may name any directory beside the id.
    fn of_inode(rows: &impl Rows, inode: &InodeRef, session: u64) -> Result<Self> {
        let dir = namespace::dir_of(inode.dir.as_ref())?;
        if dir.snapshot == snapshots::LIST {
            return Self::in_directory(rows, dir, b"", None);
        }
        let found = namespace::find(rows, inode)?;
        let stale = || refuse::stale(inode.object_id);
        let (parent, name) = match &found.slot {
            Slot::Root => return Self::of_directory(rows, &DirRef::default()),
            Slot::Volume(name) => return Self::volume_named(rows, name),
            Slot::Bucket { volume, bucket } => {
                return Self::bucket_entry(rows, namespace::volume(rows, volume)?, bucket);
            }
            Slot::Draft(_) => (dir.bucket().root(), found.row.draft_key.to_vec()),
            Slot::Key { name, .. } | Slot::Prefix(name) => (dir.bucket().root(), name.clone()),
            Slot::Version(_) => (
                dir.bucket().root(),
                found.row.noncurrent_key().ok_or_else(stale)?.to_vec(),
            ),
            Slot::Orphan(_)
                if unlink::session_orphans(rows, session, found.row.id())?.is_empty() =>
            {
                return Err(stale());
            }
            Slot::Orphan(key) => return Self::of_orphan(rows, dir, key, found.row),
            Slot::Directory(_) | Slot::File(_) | Slot::Inode(_) => {
                links::current_name(rows, inode, &found)?.ok_or_else(stale)?
            }
        };
        Self::in_directory(rows, &dir.with_parent(parent), &name, Some(found.row))
    }
}

impl Place {
    /// A draft is checked under its key, also after it has lost that name.
    pub(super) fn of_draft(
        rows: &impl Rows,
        root: &DirRef,
        key: &[u8],
        row: &InodeRow,
    ) -> Result<Self> {
        let mut place = Self::in_directory(rows, root, key, Some(row.clone()))?;
        place.add_markers(rows, root)?;
        Ok(place.without_suspended_grants())
    }

    /// Returns `None` unless the object is an unlinked file that the session has open.
    fn of_held_orphan(rows: &impl Rows, object: ObjectId, session: u64) -> Result<Option<Self>> {
        let Some(file) = unlink::session_orphans(rows, session, object)?.pop() else {
            return Ok(None);
        };
        let bucket_id = file.bucket.0;
        let volume = locations::locate(rows, bucket_id)?.dir.unwrap_or_default();
        let inode = InodeRef {
            dir: Some(bucket_root(&DirRef {
                bucket_id,
                ..volume
            })),
            object_id: object.0,
            ..Default::default()
        };
        Self::of_inode(rows, &inode, session).map(Some)
    }

    /// An unlinked file is checked under its last name, because any session can claim to have it open.
    fn of_orphan(rows: &impl Rows, dir: &DirRef, key: &InodeKey, row: InodeRow) -> Result<Self> {
        let orphan = tables::ORPHAN.get(rows, key)?.unwrap_or_default();
        let parent = DirRef {
            parent_id: orphan.last_parent,
            ..*dir
        };
        match Self::in_directory(rows, &parent, &orphan.last_name, Some(row.clone())) {
            Err(error) if error.is_refusal() => Ok(Self {
                is_detached: true,
                ..Self::in_directory(rows, &bucket_root(dir), b"", Some(row))?
            }),
            found => found,
        }
    }
}

fn bucket_root(dir: &DirRef) -> DirRef {
    DirRef {
        parent_id: dir.bucket_id,
        ..*dir
    }
}
