//! Recognises the [rewrites](super::writers) of release 0.5.0. If the OM cannot share the blocks of a copy, those clients
//! commit its data like any upload. Only the facts for policies show that a gateway has read it from the same key.

use ozone_proto::om::{CopiedKey, CopyKeyRequest, KeyArgs};

use crate::error::{Result, refuse, unless_refused};
use crate::ops::operation::Prepare;
use crate::state::content::etag;
use crate::state::message::{has_unmarked_copies, unmarked_copy_source};
use crate::state::namespace::{self, key_path, versions};
use crate::state::reads::uploads;
use crate::store::rows::Rows;

/// Gives the commit of a key or a part the mark that a newer gateway sends.
pub(crate) async fn mark(args: &mut KeyArgs, ctx: &Prepare<'_>) -> Result<()> {
    if let Some(source) = unmarked_copy_source(ctx.request) {
        let sent = Box::new(args.clone());
        let found = Box::pin(ctx.leader.read(move |rows| original(rows, &sent, &source)));
        args.copy_of = found.await?.map(Box::new);
    }
    Ok(())
}

/// Describes the key that `args` replaces, if that is `source`, which has the form `bucket/key`.
///
/// Fails if the bucket or the upload of `args` does not exist.
pub fn original(rows: &impl Rows, args: &KeyArgs, source: &str) -> Result<Option<CopiedKey>> {
    let (from, key) = source.split_once('/').unwrap_or_default();
    if key != args.key_name || key.ends_with('/') {
        return Ok(None);
    }
    let bucket = namespace::bucket(rows, &args.volume_name, &args.bucket_name)?;
    let root = namespace::bucket_root(&bucket);
    let is_same = unless_refused(namespace::root_of(rows, &args.volume_name, from))? == Some(root);
    let Some((.., old)) = key_path::resolve(rows, &root, key)?.filter(|_| is_same) else {
        return Ok(None);
    };
    let etag = if args.multipart_upload_id.is_some() {
        // The gateway has read the part after the start of its upload. No file has the empty ETag.
        let began_ms = uploads::find(args, &bucket, rows)?.created_ms;
        (old.row.arrival_ms <= began_ms.cast_unsigned()).then(|| etag::shown(&old.row))
    } else if versions::keeps(bucket.versioning, &old.row) {
        // The source may be an older version. A write since the read stays in the history.
        Some(etag::shown(&old.row))
    } else {
        let digest = args.metadata.iter().find(|pair| pair.key == etag::KEY);
        digest.and_then(|pair| pair.value.clone())
    };
    Ok(Some(CopiedKey {
        bucket_id: root.bucket_id,
        etag: etag.unwrap_or_default(),
    }))
}

/// Refuses a copy onto itself by the shell of that release, because nothing would distinguish its commit.
pub(crate) async fn check_start(copy: &CopyKeyRequest, ctx: &Prepare<'_>) -> Result<()> {
    let (from, to) = (&copy.source, &copy.key_args);
    if has_unmarked_copies(ctx.request)
        && from.key_name == to.key_name
        && unmarked_copy_source(ctx.request).is_none()
        && let Some(source) = ctx.leader.key_location(from).await?
        && ctx.leader.key_location(to).await? == Some(source)
    {
        return Err(refuse::invalid(format!(
            "a client of release 0.5.0 cannot copy {} onto itself: upgrade it, or use `ozone sh key rewrite`",
            to.key_name
        )));
    }
    Ok(())
}
