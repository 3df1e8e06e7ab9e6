//! ListDeleted: one page of the kept entries at or below a path.

use std::sync::atomic::Ordering;

use ozone_kv::EncodeKey;
use ozone_model::NativeAcl;
use ozone_om_schema::KeptFileKey;
use ozone_proto::namespace::{BucketRow, DirRef, InodeRow, KeptFileRow, LostNames};
use ozone_proto::undelete::{DeletedEntry, ListDeletedRequest, ListDeletedResponse, MissingNames};

use super::ancestry::Ancestry;
use super::{normalized, prefix_below};
use crate::access::kept_files::parent_prefix;
use crate::access::rights::{Access, Right};
use crate::error::{Result, refuse, unless_refused};
use crate::ops::operation::{LeaderOperation, Operation, RowBound, Serve, Targets, Verb};
use crate::state::namespace::{self, kept_files, key_path};
use crate::state::principal::Principal;
use crate::state::target::Target;
use crate::store::rows::Rows;
use crate::tables;

/// The entries of one scan. A reply has at most twice as many.
const PAGE: usize = 500;
/// Most rows that one request reads for the entries of other users.
const MAX_COST: usize = 2_000_000;

impl Operation for ListDeletedRequest {
    type Reply = ListDeletedResponse;
    const VERB: Verb = Verb::leader(Access::Right(Right::Enter), RowBound::Limited);

    fn targets(&self, targets: &mut Targets<'_>) {
        // A mount may not have sent the end of `rm -r` yet.
        targets.add(match self.after.is_empty() {
            true => Target::Bucket(&self.volume, &self.bucket),
            false => Target::BucketMetadata(&self.volume, &self.bucket),
        });
    }
}

impl LeaderOperation for ListDeletedRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        let (request, principal) = (self.clone(), ctx.principal.clone());
        let listed = ctx.read_checked(self.clone(), move |rows| {
            list(&request, principal.as_deref(), rows)
        });
        let reply = listed.await?;
        if reply.is_pending {
            ctx.leader.purge_due.store(true, Ordering::Relaxed);
        }
        Ok(reply)
    }
}

/// Returns one page of entries, with the names that are missing among them.
pub fn list(
    request: &ListDeletedRequest,
    principal: Option<&Principal>,
    rows: &impl Rows,
) -> Result<ListDeletedResponse> {
    let mut reply = page(request, principal, rows)?;
    // Otherwise a stranger could find out whether a private path has existed.
    if !reply.entries.is_empty() {
        let root = namespace::root_of(rows, &request.volume, &request.bucket)?;
        let below = prefix_below(&normalized(&root, &request.path));
        let lost = kept_files::losses::of_bucket(rows, root.bucket())?.into_iter();
        reply.missing = Vec::from_iter(lost.filter_map(|it| missing(it, &below, principal)));
    }
    Ok(reply)
}

/// Describes a range if it may have paths with the prefix `below`. Only the owner of the files learns their names,
/// because their directories are no longer known.
fn missing(lost: LostNames, below: &[u8], principal: Option<&Principal>) -> Option<MissingNames> {
    let is_before = lost.last[..] < *below;
    let is_after = lost.first[..] > *below && !lost.first.starts_with(below);
    if is_before || is_after {
        return None;
    }
    let is_shown = lost.first.starts_with(below)
        && lost.last.starts_with(below)
        && principal.is_none_or(|it| !it.identity.is_anonymous && it.identity.user == lost.owner);
    let (first, last) = match is_shown {
        true => (lost.first, lost.last),
        false => Default::default(),
    };
    Some(MissingNames {
        first,
        last,
        count: lost.count,
        deleted_ms: lost.deleted_ms,
    })
}

/// A page ends only at an entry that the caller may see, because `next` shows its path.
fn page(
    request: &ListDeletedRequest,
    principal: Option<&Principal>,
    rows: &impl Rows,
) -> Result<ListDeletedResponse> {
    let bucket = namespace::bucket(rows, &request.volume, &request.bucket)?;
    let (root, mut reply) = (
        namespace::bucket_root(&bucket),
        ListDeletedResponse::default(),
    );
    if request.after.is_empty() {
        check_keeps(rows, &bucket)?;
        reply.is_pending = kept_files::is_incomplete(rows, &root)?;
        if reply.is_pending {
            return Ok(reply);
        }
    }
    let path = normalized(&root, &request.path);
    let below = [&prefix_below(&path), request.prefix.as_bytes()].concat();
    let has_own = below != path && request.after.is_empty() && request.prefix.is_empty();
    let own = has_own.then(|| KeptFileKey::of_path(&root, &path));
    let mut viewer = principal.map(|principal| Viewer {
        principal,
        root: &root,
        listed: &path,
        ancestry: Ancestry::default(),
        last_directory: None,
        cost: 0,
    });
    for keys in own
        .into_iter()
        .chain([KeptFileKey::with_prefix(&root, &below)])
    {
        let mut rest = keys.after_cursor(&request.after[..]);
        loop {
            let page = tables::KEPT_FILE.scan(rows, &rest, PAGE)?;
            for (key, entry) in &page {
                rest.advance(key);
                let row = kept_files::inode(rows, &root, entry)?;
                if viewer
                    .as_mut()
                    .map_or(Ok(true), |it| it.sees(rows, (key, entry), &row))?
                {
                    reply.next = key.encode().into();
                    reply
                        .entries
                        .push(describe(rows, &root, (key, entry), row)?);
                } else if viewer.as_ref().is_some_and(|it| it.cost > MAX_COST) {
                    return match reply.entries.is_empty() {
                        true => Err(refuse::invalid(
                            "other users have too many deleted files here: name a longer path",
                        )),
                        false => Ok(reply),
                    };
                }
            }
            if page.len() < PAGE {
                break;
            }
            if !reply.entries.is_empty() {
                return Ok(reply);
            }
        }
    }
    reply.next.clear();
    Ok(reply)
}

/// Refuses a bucket that has no entries and will get none.
fn check_keeps(rows: &impl Rows, bucket: &BucketRow) -> Result<()> {
    let name = format!("{}/{}", bucket.volume, bucket.name);
    let reason = match () {
        () if bucket.id().is_gdpr() => "it erases them, as a GDPR bucket".to_owned(),
        () if bucket.versioning.is_some_and(|it| it.enabled) => {
            format!("it has versions instead: see `ozone sh key versions {name}`")
        }
        () if bucket.undelete.is_none() => {
            format!("keep later ones with `ozone sh bucket update {name} --undelete 1d`")
        }
        () => return Ok(()),
    };
    let all = KeptFileKey::with_prefix(&namespace::bucket_root(bucket), b"");
    match tables::KEPT_FILE.any(rows, &all)? {
        true => Ok(()),
        false => Err(refuse::invalid(format!(
            "bucket {name} keeps no deleted files: {reason}"
        ))),
    }
}

fn describe(
    rows: &impl Rows,
    root: &DirRef,
    (key, entry): (&KeptFileKey, &KeptFileRow),
    row: InodeRow,
) -> Result<DeletedEntry> {
    let is_directory = namespace::is_dir(&row);
    // With one name more, the directory itself is the parent.
    let inside = || Vec::from_iter(key.path.0.split(|it| *it == b'/').chain([&b""[..]]));
    Ok(DeletedEntry {
        path: key.path.0.clone().into(),
        id: key.order().sequence,
        deleted_ms: entry.deleted_ms,
        user: entry.user.clone(),
        is_replaced: entry.is_replaced,
        is_directory,
        size: if is_directory { 0 } else { row.size },
        arrival_ms: row.arrival_ms,
        parent_id: entry.parent_id,
        owner: row.owner,
        is_back: is_directory && key_path::parent(rows, root, &inside())?.is_some(),
    })
}

/// The path of a former directory, its id and its markers.
type Directory = (Vec<u8>, u64, Vec<u64>);

/// A caller whose rights are checked.
struct Viewer<'a> {
    principal: &'a Principal,
    root: &'a DirRef,
    listed: &'a [u8],
    ancestry: Ancestry,
    /// The directory of the last entry, and whether the caller may list it.
    last_directory: Option<(Directory, bool)>,
    cost: usize,
}

impl Viewer<'_> {
    /// The caller sees the names that a listing would have shown, and the readable entries that it owns or names.
    fn sees(
        &mut self,
        rows: &impl Rows,
        (key, entry): (&KeptFileKey, &KeptFileRow),
        row: &InodeRow,
    ) -> Result<bool> {
        self.ancestry.find(rows, self.root, entry)?;
        self.cost += self.ancestry.cost(key);
        let name = self.ancestry.name(self.root, key);
        let directory = (
            parent_prefix(name.path).to_vec(),
            entry.parent_id,
            entry.markers.clone(),
        );
        let may_list = match self.last_directory.take() {
            Some((last, may_list)) if last == directory => may_list,
            _ => self.principal.may_list_kept(name, self.listed, rows)?,
        };
        self.last_directory = Some((directory, may_list));
        // Without its directories, only owners may read an entry.
        let may_know = name.directories.is_none()
            || name.path == self.listed
            || row.is_owned_by(&self.principal.identity);
        Ok(may_list
            || (may_know
                && unless_refused(self.principal.check_kept_read(name, row, rows))?.is_some()))
    }
}
