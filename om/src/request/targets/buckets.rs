//! Resolves the targets of a request to the buckets that it enters.
//!
//! Most requests name their buckets by id and need no lookup. Sessions, blocks and the cluster's free space belong to
//! no bucket.

use crate::error::Result;
use crate::leader::Leader;
use crate::request::targets::{ByName, RequestTargets};
use crate::state::namespace::{self, as_bucket};
use crate::state::reads::listing;
use crate::store::rows::Rows;

/// Returns the ids of the request's buckets, sorted and without duplicates.
pub(crate) async fn ids(targets: RequestTargets, leader: &Leader) -> Result<Vec<u64>> {
    let RequestTargets {
        buckets: mut found,
        by_name,
        ..
    } = targets;
    if !by_name.is_empty() {
        found.extend(
            leader
                .read_cached(move |rows| resolve(&by_name, rows))
                .await?,
        );
    }
    found.sort_unstable();
    found.dedup();
    Ok(found)
}

fn resolve(targets: &[ByName], rows: &impl Rows) -> Result<Vec<u64>> {
    let mut found = Vec::new();
    for name in targets {
        match resolve_one(name, rows) {
            Ok(buckets) => found.extend(buckets),
            // The request itself reports the refusal.
            Err(refusal) if refusal.is_refusal() => {}
            Err(fault) => return Err(fault),
        }
    }
    Ok(found)
}

fn resolve_one(targets: &ByName, rows: &impl Rows) -> Result<Vec<u64>> {
    Ok(match targets {
        ByName::Child(dir, name) => {
            let child = namespace::child(rows, dir, name)?;
            child.into_iter().map(|f| f.row.object_id).collect()
        }
        ByName::Bucket(volume, bucket) => {
            vec![namespace::root_of(rows, volume, bucket)?.bucket_id]
        }
        ByName::Page(r) => {
            let page = listing::read_dir(r, rows)?;
            page.entries.iter().filter_map(as_bucket).collect()
        }
        ByName::List(r) => {
            let list = listing::list_buckets(r, rows)?;
            list.bucket_info.iter().map(|b| b.object_id()).collect()
        }
    })
}
