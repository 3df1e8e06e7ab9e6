//! Paths for people, from the ids that requests carry.

use ozone_proto::ids::ObjectId;
use ozone_proto::namespace::{DirRef, InodeRef};

use crate::state::limits::MAX_DEPTH;
use crate::state::namespace::{self, locations};
use crate::state::target::Target;
use crate::store::rows::Rows;

/// A target that outlives its request.
#[derive(Debug, Clone)]
pub enum Place {
    Path(String),
    /// A name in a directory, or with an empty name the directory itself.
    Entry(DirRef, String),
    Object(u64),
}

impl Place {
    /// Returns `None` for a target outside the namespace.
    pub fn of(target: Target<'_>) -> Option<Self> {
        let entry = |dir: Option<&DirRef>, name: &[u8]| {
            Some(Self::Entry(
                *dir?,
                ozone_telemetry::audit::shortened(&String::from_utf8_lossy(name)),
            ))
        };
        match target {
            Target::Session(_) | Target::Secret(_) | Target::Identity(..) => None,
            Target::Entry(dir, name) | Target::EntryInBucket(dir, name) => entry(dir, name),
            Target::Inode(inode) => entry(inode?.dir.as_ref(), &inode?.name),
            Target::Listing(page) => entry(page.dir.as_ref(), b""),
            Target::Blocks(dir) => entry(dir, b""),
            Target::ObjectId(id) => Some(Self::Object(id)),
            named => Some(Self::Path(ozone_telemetry::audit::shortened(
                &named.to_string(),
            ))),
        }
    }

    /// Something that has lost its name is shown by its id, as `#7`.
    pub fn path(&self, rows: &impl Rows) -> String {
        match self {
            Self::Path(path) => path.clone(),
            Self::Entry(dir, name) => {
                let above =
                    directory(rows, dir).unwrap_or_else(|| format!("#{}", namespace::id_of(dir)));
                format!("{above}/{name}")
            }
            Self::Object(id) => match locations::locate(rows, *id) {
                Ok(InodeRef {
                    dir: Some(dir),
                    name,
                    ..
                }) => Self::Entry(dir, String::from_utf8_lossy(&name).into_owned()).path(rows),
                _ => format!("#{id}"),
            },
        }
    }
}

/// Returns the path of a directory, or `None` if it has lost its name.
pub fn directory(rows: &impl Rows, dir: &DirRef) -> Option<String> {
    if dir.volume_id == 0 {
        return Some(String::new());
    }
    if dir.bucket_id == 0 {
        return Some(format!(
            "/{}",
            namespace::volume_by_id(rows, dir.volume()).ok()??.name
        ));
    }
    let bucket = namespace::bucket_by_id(rows, dir.volume(), dir.bucket()).ok()??;
    let (mut below, mut id) = (String::new(), dir.parent_id);
    for _ in 0..MAX_DEPTH {
        if id == dir.bucket_id {
            return Some(format!("/{}/{}{below}", bucket.volume, bucket.name));
        }
        let location =
            namespace::directory_location(rows, dir.volume(), dir.bucket(), ObjectId(id))
                .ok()??;
        below = format!("/{}{below}", String::from_utf8_lossy(&location.name));
        id = location.parent_id;
    }
    None
}
