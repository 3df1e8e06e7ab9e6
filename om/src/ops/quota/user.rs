//! The part of SetUser that changes a quota. As for a bucket, mounts send their buffers first.

use ozone_proto::namespace::{BucketRow, Quota, QuotaMode, UserRow};
use ozone_proto::om::SetUserRequest;

use super::set_property::{check_mode, limit_bucket, sets_limit};
use crate::error::Result;
use crate::ops::operation::Prepare;
use crate::state::apply::Apply;
use crate::state::usage::{held, limits, users};
use crate::store::rows::Rows;

fn wanted(request: &SetUserRequest) -> [Option<i64>; 2] {
    [request.max_space, request.max_names]
}

/// Returns the user's new quota and buckets.
fn plan(rows: &impl Rows, request: &SetUserRequest) -> Result<(Quota, Vec<BucketRow>)> {
    let old = users::limited(rows, &request.user)?.and_then(|user| user.quota);
    let buckets = users::owned(rows, &request.user)?;
    let used = users::used(rows, &buckets)?.into();
    let quota = limits::changed("user", old.unwrap_or_default(), used, wanted(request))?;
    Ok((quota, buckets))
}

/// Makes the mounts of the user's buckets reserve their growth.
pub(crate) async fn prepare(request: &SetUserRequest, ctx: &mut Prepare<'_>) -> Result<()> {
    if !sets_limit(wanted(request)) {
        return Ok(());
    }
    let request = request.clone();
    let (_, buckets) = ctx.leader.read(move |rows| plan(rows, &request)).await?;
    let (proposer, request) = (ctx.proposer, ctx.request);
    // One at a time, so that a wait for one mount keeps no other bucket from being delegated.
    for bucket in buckets {
        let _recalled = proposer.recall_bucket(request, bucket.id().0).await?;
        // No mount can reach an unfinished clone.
        let names = (&*bucket.volume, &*bucket.name);
        limit_bucket(ctx, names, !bucket.hidden, QuotaMode::Bucket).await?;
    }
    Ok(())
}

/// Changes the quota in `user`, which the caller stores.
pub(crate) fn apply(
    request: &SetUserRequest,
    apply: &mut Apply<'_>,
    user: &mut UserRow,
) -> Result<()> {
    if wanted(request) == [None; 2] {
        return Ok(());
    }
    let (quota, buckets) = plan(apply, request)?;
    user.quota = Some(quota).filter(|it| *it != Quota::default());
    user.charged_buckets.clear();
    for mut bucket in buckets {
        check_mode(
            &bucket,
            user.quota.is_some() && !bucket.hidden,
            QuotaMode::Bucket,
        )?;
        users::link(user, &mut bucket);
        apply.put_bucket(&bucket);
        held::recount(apply, &bucket)?;
    }
    Ok(())
}
