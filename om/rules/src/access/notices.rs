//! Keeps the names in lease notices from a session that may not list their directory. A lease needs only `Stat`.

use std::collections::BTreeSet;

use bytes::Bytes;
use ozone_model::prefixes::{NEW_RIGHTS, VANISHED, is_directory_id, number_of};
use ozone_proto::ids::{BucketId, ObjectId};
use ozone_proto::namespace::{Change, DirRef, ReadDirRequest};

use super::rights::Right;
use crate::error::{Result, unless_refused};
use crate::state::namespace::{self, Level, ROOT_ID, locations};
use crate::state::principal::Principal;
use crate::state::target::Target;
use crate::store::rows::Rows;

/// Maximum number of directories that one heartbeat checks. The names in further ones are hidden.
const MAX_DIRECTORIES: usize = 64;

fn reveals_name(change: &Change) -> bool {
    !change.own && !change.name.is_empty() && change.name != VANISHED && change.name != NEW_RIGHTS
}

/// Returns the ids of the directories whose entries the notices name.
pub fn directories(changes: &[Change]) -> BTreeSet<u64> {
    let named = changes.iter().filter(|it| reveals_name(it));
    named.map(|it| it.object_id).collect()
}

/// Returns those of the `directories` that the caller may list.
pub fn listable(
    caller: &Principal,
    directories: &BTreeSet<u64>,
    rows: &impl Rows,
) -> Result<BTreeSet<u64>> {
    let mut allowed = BTreeSet::new();
    for id in directories.iter().take(MAX_DIRECTORIES) {
        let check = |page: ReadDirRequest| {
            caller.check_need(Right::List, Target::Listing(&page), None, rows)
        };
        if unless_refused(listing_of(*id, rows).and_then(check))?.is_some() {
            allowed.insert(*id);
        }
    }
    Ok(allowed)
}

fn listing_of(id: u64, rows: &impl Rows) -> Result<ReadDirRequest> {
    let is_prefix = is_directory_id(id);
    let location = locations::locate_handle(rows, if is_prefix { number_of(id) } else { id })?;
    let above = location.dir.unwrap_or_default();
    let dir = match namespace::level(&above) {
        _ if is_prefix || id == ROOT_ID => above,
        Level::Root => namespace::inside_volume(id),
        Level::Volume(volume) => DirRef::root(volume, BucketId(id)),
        Level::Bucket { .. } => above.with_parent(ObjectId(id)),
    };
    Ok(ReadDirRequest {
        dir: Some(dir),
        prefix: is_prefix.then_some(location.name),
        ..Default::default()
    })
}

/// Makes each notice outside the `listable` directories invalidate all names of its directory.
pub fn hide_names(changes: &mut Vec<Change>, listable: &BTreeSet<u64>) {
    let mut wider = Vec::new();
    for change in changes
        .iter_mut()
        .filter(|it| reveals_name(it) && !listable.contains(&it.object_id))
    {
        // A notice with a name stays, because it makes the mount stop caching a busy directory in the kernel.
        change.name = Bytes::from_static(b".");
        wider.push(Change {
            name: Bytes::new(),
            all_names: true,
            ..change.clone()
        });
    }
    wider.dedup();
    changes.append(&mut wider);
}
