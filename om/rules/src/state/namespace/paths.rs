//! The paths of entries during apply, relative to their bucket.

use std::collections::HashMap;

use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::DirRef;

use crate::error::Result;
use crate::state::apply::Apply;
use crate::state::limits::MAX_DEPTH;

/// Most bytes of the directories in a path: the kernel's limit. Relative names reach deeper.
pub const MAX_BYTES: usize = 4096;
/// Stands for the directories beyond [`MAX_BYTES`].
const ELLIPSIS: &[u8] = "…/".as_bytes();

/// The path of an entry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Path {
    pub bytes: Vec<u8>,
    /// Whether the last directories are left out, so that it leads nowhere.
    pub is_shortened: bool,
}

impl Path {
    fn descend(&mut self, name: &[u8]) {
        if self.is_shortened {
            return;
        }
        self.is_shortened = self.bytes.len() + name.len() >= MAX_BYTES;
        if self.is_shortened {
            self.bytes.extend_from_slice(ELLIPSIS);
        } else {
            self.bytes.extend_from_slice(name);
            self.bytes.push(b'/');
        }
    }

    fn with_name(&self, name: &[u8]) -> Self {
        Self {
            bytes: [&self.bytes, name].concat(),
            is_shortened: self.is_shortened,
        }
    }
}

/// The way from the root of a bucket to a directory.
#[derive(Debug, Clone, Default)]
struct Way {
    /// It has a final slash.
    path: Path,
    /// The ids of the directories in the path, the highest first.
    ids: Vec<u64>,
}

/// The paths of directories.
#[derive(Debug, Default)]
pub struct Cache(HashMap<(u64, u64), Way>);

impl Cache {
    /// Must follow the rename or the removal of a directory.
    pub fn clear(&mut self) {
        self.0.clear();
    }
}

/// Returns the path of `name` in `dir`, which is in a bucket, or `None` below a deleted directory.
pub fn of(apply: &mut Apply<'_>, dir: &DirRef, name: &[u8]) -> Result<Option<Path>> {
    if dir.is_object_store() || dir.parent_id == dir.bucket_id {
        return Ok(Some(Path::default().with_name(name)));
    }
    if let Some(known) = apply.paths.0.get(&(dir.bucket_id, dir.parent_id)) {
        return Ok(Some(known.path.with_name(name)));
    }
    let Some(directory) = walk(apply, dir)? else {
        return Ok(None);
    };
    let path = directory.path.with_name(name);
    apply
        .paths
        .0
        .insert((dir.bucket_id, dir.parent_id), directory);
    Ok(Some(path))
}

/// Like [`of`], with the ids of the directories in the path of a filesystem bucket, the highest first.
pub(super) fn with_directories(
    apply: &mut Apply<'_>,
    dir: &DirRef,
    name: &[u8],
) -> Result<Option<(Path, Vec<u64>)>> {
    let path = of(apply, dir, name)?;
    let known = apply.paths.0.get(&(dir.bucket_id, dir.parent_id));
    Ok(path.map(|path| (path, known.map(|it| it.ids.clone()).unwrap_or_default())))
}

/// Reads the ancestors of `dir`, up to one whose path is known.
fn walk(apply: &Apply<'_>, dir: &DirRef) -> Result<Option<Way>> {
    let (mut id, mut names) = (dir.parent_id, Vec::new());
    let mut way = loop {
        if id == dir.bucket_id {
            break Way::default();
        }
        if let Some(known) = apply.paths.0.get(&(dir.bucket_id, id)) {
            break known.clone();
        }
        if names.len() == MAX_DEPTH {
            let path = Path {
                bytes: ELLIPSIS.to_vec(),
                is_shortened: true,
            };
            break Way {
                path,
                ids: Vec::new(),
            };
        }
        apply.command.count_items_read(1);
        let found = super::directory_location(apply, dir.volume(), dir.bucket(), ObjectId(id))?;
        let Some(location) = found else {
            return Ok(None);
        };
        names.push((id, location.name));
        id = location.parent_id;
    };
    for (id, name) in names.iter().rev() {
        way.path.descend(name);
        way.ids.push(*id);
    }
    Ok(Some(way))
}
