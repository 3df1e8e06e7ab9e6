//! A second listing of the source's current objects, against which the last pass checks the target.
//!
//! If the listing that drives the copy skips entries, a comparison with that same listing finds nothing wrong. This one
//! therefore shares no paging with it. It continues only by the store's opaque token, and its pages end at other keys.

use futures::{StreamExt, TryStreamExt, stream};

use super::listing::{Object, decode};
use super::objects::Objects;
use crate::error::Result;
use crate::join::Listing;

/// A prime just below the usual page size of 1,000.
const PAGE_SIZE: &str = "997";

/// Lists the current objects. Only their keys, sizes and ETags are set.
pub(super) fn current_objects(objects: &Objects) -> Listing<'_, Object> {
    let pages = stream::try_unfold(Some(String::new()), move |token| async move {
        let Some(token) = token else {
            return Result::<_>::Ok(None);
        };
        let (found, next) = page(objects, &token).await?;
        Ok(Some((stream::iter(found).map(Result::<_>::Ok), next)))
    });
    pages.try_flatten().boxed()
}

/// Returns the page that `token` names, or the first if it is empty, and the token of the next page.
async fn page(objects: &Objects, token: &str) -> Result<(Vec<Object>, Option<String>)> {
    let mut query = vec![
        ("list-type", "2"),
        ("encoding-type", "url"),
        ("max-keys", PAGE_SIZE),
        ("prefix", objects.prefix.as_str()),
    ];
    query.extend((!token.is_empty()).then_some(("continuation-token", token)));
    let page = objects.document(&query).await?;
    let found = page.all("Contents").filter_map(|entry| {
        let key = decode(&page, entry.text("Key"));
        // The marker of the prefix itself stands for the bucket.
        let key = key
            .strip_prefix(&objects.prefix)
            .filter(|it| !it.is_empty())?;
        Some(Object {
            key: key.to_owned(),
            size: entry.text("Size").parse().unwrap_or(u64::MAX),
            e_tag: entry.text("ETag").trim_matches('"').to_owned(),
            ..Object::default()
        })
    });
    let next = match (page.text("IsTruncated"), page.text("NextContinuationToken")) {
        ("false", _) => None,
        ("true", next) if !next.is_empty() && next != token => Some(next.to_owned()),
        _ => {
            let reason = "a listing says neither that it is complete nor where it continues";
            return Err(objects.store.failure(reason));
        }
    };
    Ok((found.collect(), next))
}
