//! DelegateDirectory: grants a directory delegation, and returns the first entries so that the mount can use it at once.
//!
//! A request with no `changes` is a prefetch, and recalls no holder. One that `wants_links` gets only the rows of such files.

use std::collections::HashSet;
use std::time::Duration;

use ozone_model::prefixes::listed_by;
use ozone_model::{BucketQuota, PosixAcl, acl};
use ozone_om_schema::ChildKey;
use ozone_proto::namespace::{
    DelegateDirectoryRequest, DelegateDirectoryResponse, DirRef, Inode, QuotaMode, ReadDirRequest,
    ReadDirResponse,
};

use crate::access::rights::{Access, Mounts, Right};
use crate::error::{Result, refuse, unless_refused};
use crate::leader::grants::{Grantor, LEASE_DURATION, Leasable, RETRY_DELAY, Scope};
use crate::ops::operation::{LeaderOperation, Operation, Plan, RowBound, Serve, Targets, Verb};
use crate::ops::session::delegations;
use crate::state::apply::without_location;
use crate::state::encryption;
use crate::state::mirror;
use crate::state::namespace;
use crate::state::object_lock;
use crate::state::reads::listing;
use crate::state::target::Target;
use crate::store::layout_version::{Feature, LayoutVersion};
use crate::store::rows::Rows;
use crate::tables;

/// For each change that the mount has wanted to buffer, other sessions may lose their leases on this many files.
const FILES_PER_CHANGE: usize = 128;
/// A directory with more files goes without a delegation for as long as other sessions may cache any.
const MAX_FILES: usize = 65_536;
/// Pacing of the attempts in a directory with too many files, for each file that the last one has read.
const DELAY_PER_FILE: Duration = Duration::from_micros(50);
/// Entries read at a time.
const SCAN: usize = 256;

impl Operation for DelegateDirectoryRequest {
    type Reply = DelegateDirectoryResponse;
    const VERB: Verb = Verb {
        needed_by: Mounts::Writable,
        ..Verb::leader(Access::Right(Right::List), RowBound::Limited)
    };

    fn targets(&self, targets: &mut Targets<'_>) {
        if let Some(page) = &self.page {
            targets.add(Target::Listing(page));
        }
    }

    fn plan(&self) -> Plan {
        let page = self.page.as_ref().filter(|_| !self.wants_links);
        Plan {
            wanted_delegation: page
                .and_then(listed_by)
                .map(|dir| (Scope::of(&dir), self.changes)),
            ..Self::VERB.plan()
        }
    }

    fn leasable<'r>(&self, reply: &'r mut Self::Reply) -> Option<Leasable<'r>> {
        let ReadDirResponse {
            entries, leased, ..
        } = reply.page.as_mut().filter(|page| !page.hides_keys)?;
        let files = entries.iter_mut().filter(|entry| {
            entry
                .row
                .as_ref()
                .is_some_and(|row| !namespace::is_dir(row))
        });
        Some(Leasable::inodes(files.chain(&mut reply.directory)).with_absence(leased))
    }

    fn grant_delegations(&self, reply: &mut Self::Reply, grantor: &Grantor<'_>) {
        if let Some(page) = reply.page.as_mut().filter(|_| self.wants_links) {
            page.entries.iter_mut().for_each(|it| grantor.linked(it));
        }
    }
}

impl LeaderOperation for DelegateDirectoryRequest {
    async fn serve(&self, ctx: &Serve<'_>) -> Result<Self::Reply> {
        let request = self.page.clone().unwrap_or_default();
        let dir = *namespace::dir_of(request.dir.as_ref())?;
        if dir.volume_id == 0 || dir.bucket_id == 0 || dir.snapshot != 0 {
            return Err(refuse::invalid(
                "only live directories of buckets can be delegated",
            ));
        }
        let refusal = match self.wants_links {
            true => admit_links(&request, ctx).await?,
            false => delegate(&request, self.changes, ctx).await?,
        };
        if let Some(delay) = refusal {
            return Ok(DelegateDirectoryResponse {
                retry_ms: u32::try_from(delay.as_millis()).unwrap_or(u32::MAX),
                ..Default::default()
            });
        }
        let reply = ctx.leader.read(move |store| {
            let rows = store.view();
            let mut page = listing::read_dir(&request, &rows)?;
            for Inode { row, .. } in &mut page.entries {
                // A subdirectory may be delegated to another session. In an object store, only its row has its identity.
                row.take_if(|row| namespace::is_dir(row) && !dir.is_object_store());
            }
            Ok(DelegateDirectoryResponse {
                directory: without_location(listing::listed_directory(&request, &rows)?),
                page: Some(page),
                encrypts: encryption::default_in(&rows, &dir)?.is_some(),
                ..Default::default()
            })
        });
        let mut reply = reply.await?;
        reply.owns_master_keys = reply.encrypts && ctx.leader.owns_master_keys().await?;
        Ok(reply)
    }
}

/// Prepares the delegation of rows in the directory, or returns the time after which the mount may ask again.
async fn admit_links(page: &ReadDirRequest, ctx: &Serve<'_>) -> Result<Option<Duration>> {
    if ctx.leader.group.is_out_of_space() || !may_buffer(page, ctx).await? {
        return Ok(Some(LEASE_DURATION));
    }
    let bucket = listed_by(page).unwrap_or_default().bucket_id;
    delegations::record(ctx.leader, ctx.proposer, ctx.session, bucket).await?;
    // Again, because the record may have taken long.
    Ok((!may_buffer(page, ctx).await?).then_some(LEASE_DURATION))
}

/// Delegates the directory, or returns the time after which the mount may ask again.
async fn delegate(
    page: &ReadDirRequest,
    changes: u32,
    ctx: &Serve<'_>,
) -> Result<Option<Duration>> {
    let (leader, dir) = (ctx.leader, listed_by(page).unwrap_or_default());
    // On a nearly full disk, the buffered changes might not fit.
    if leader.group.is_out_of_space() {
        return Ok(Some(LEASE_DURATION));
    }
    // A caller that may only read must not make the next leader wait for it.
    // The offer of a prefix that is gone would keep its next creator from inheriting it.
    if (ctx.principal.is_some() || dir.is_object_store()) && !may_buffer(page, ctx).await? {
        return Ok(Some(LEASE_DURATION));
    }
    delegations::record(leader, ctx.proposer, ctx.session, dir.bucket_id).await?;
    let offer = match leader.grants.offer(Scope::of(&dir), ctx.session).await {
        Ok(Some(offer)) => offer,
        Ok(None) => return Ok(None),
        Err(delay) => return Ok(Some(delay)),
    };
    // Checked after the offer, which a later change of the answer cancels.
    if !may_buffer(page, ctx).await? {
        return Ok(Some(LEASE_DURATION));
    }
    let limit = MAX_FILES.min(FILES_PER_CHANGE * changes.max(1) as usize);
    let files = if !offer.has_rivals() {
        Some(Vec::new())
    } else {
        let page = page.clone();
        leader
            .read(move |store| covered_files(&store.view(), &page, limit))
            .await?
    };
    let Some(files) = files else {
        return Ok(Some(RETRY_DELAY.max(DELAY_PER_FILE * limit as u32)));
    };
    let is_open = |session: u64, file: u64| leader.open_files.may_have_open(session, file);
    let is_delegated = offer.confirm(&files, is_open).await;
    Ok((!is_delegated).then_some(RETRY_DELAY))
}

/// Whether the OM will accept the changes that the caller buffers in the directory.
async fn may_buffer(page: &ReadDirRequest, ctx: &Serve<'_>) -> Result<bool> {
    let (principal, page, dir) = (
        ctx.principal.clone(),
        page.clone(),
        page.dir.unwrap_or_default(),
    );
    let layout = ctx.leader.common_layout();
    let allowed = ctx.leader.read_cached(move |rows| {
        listing::listed_directory(&page, rows)?;
        if dir.is_object_store() && !is_predictable(rows, &dir, layout)? {
            return Ok(false);
        }
        namespace::check_reachable(rows, &dir, &mut HashSet::new())?;
        if object_lock::of_bucket(rows, &dir)?.is_some()
            || unless_refused(mirror::check_writable(rows, &dir))?.is_none()
        {
            return Ok(false);
        }
        match &principal {
            Some(principal) => principal.controls(rows, dir.bucket_id),
            None => Ok(true),
        }
    });
    allowed.await
}

/// Whether a mount can tell the outcome of its changes in an object store. Versions take quota, and keys inherit their ACLs
/// from the bucket or a prefix instead of their directory.
fn is_predictable(rows: &impl Rows, root: &DirRef, layout: LayoutVersion) -> Result<bool> {
    let bucket = namespace::bucket_by_id(rows, root.volume(), root.bucket())?.unwrap_or_default();
    let has_prefixes = !crate::access::rules::of(rows, &bucket)?.prefixes.is_empty();
    let knows_versions = bucket.versioning.is_none()
        || (bucket.quota_mode() == QuotaMode::Unlimited && layout.has(Feature::TemporaryVersions));
    let top = bucket.inode.unwrap_or_default();
    let has_defaults =
        top.acl(acl::DEFAULT).is_some() || top.acls.iter().any(|entry| entry.is_default);
    Ok(knows_versions && !has_prefixes && !has_defaults)
}

/// Returns the files whose only name is in the directory, or `None` if it has more than `limit` files.
fn covered_files(
    rows: &impl Rows,
    page: &ReadDirRequest,
    limit: usize,
) -> Result<Option<Vec<u64>>> {
    let dir = namespace::dir_of(page.dir.as_ref())?;
    if dir.is_object_store() {
        let found = namespace::prefixes::listing::page(rows, dir, page.prefix(), b"", limit, true)?;
        let files = found
            .entries
            .iter()
            .filter(|(_, row)| !namespace::is_dir(row));
        return Ok(found
            .resume
            .is_none()
            .then(|| files.map(|(_, row)| row.object_id).collect()));
    }
    let (mut rest, mut files, mut scanned) = (ChildKey::in_directory(dir), Vec::new(), 0);
    loop {
        let page = tables::FILE.scan(rows, &rest, SCAN)?;
        scanned += page.len();
        match page.last() {
            None => return Ok(Some(files)),
            Some(_) if scanned > limit => return Ok(None),
            Some((last, _)) => rest.advance(last),
        }
        for (key, row) in page {
            let row = namespace::follow(rows, key, row)?.row;
            files.extend((row.nlink <= 1).then_some(row.object_id));
        }
    }
}
