//! The listings of both ends, in one form.

use std::collections::HashSet;

use futures::{StreamExt, TryStreamExt, stream};
use ozone_client::objects::VersionsRequest;
use percent_encoding::percent_decode_str;
use prost::Message;

use super::objects::Objects;
use super::xml::Element;
use crate::bucket::Bucket;
use crate::error::Result;
use crate::join::{Listing, Named};

/// The most versions of one key, which are ordered in memory.
const MAX_VERSIONS: usize = 2_000_000;

/// An object, a version or a delete marker.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Object {
    /// Without the prefix.
    #[prost(string, tag = "1")]
    pub(super) key: String,
    /// `None` if versions do not travel.
    #[prost(string, optional, tag = "2")]
    pub(super) version: Option<String>,
    #[prost(uint64, tag = "3")]
    pub(super) size: u64,
    /// Without quotes.
    #[prost(string, tag = "4")]
    pub(super) e_tag: String,
    #[prost(uint64, tag = "5")]
    pub(super) date_ms: u64,
    /// The date, or a little later, so that no two entries of a key have the same.
    #[prost(uint64, tag = "6")]
    pub(super) time_ms: u64,
    #[prost(bool, tag = "7")]
    pub(super) is_latest: bool,
    #[prost(bool, tag = "8")]
    pub(super) is_marker: bool,
}

impl Named for Object {
    fn path(&self) -> Vec<u8> {
        let version = self.version.as_deref().unwrap_or_default();
        [self.key.as_bytes(), version.as_bytes()].join(&0)
    }
}

impl Object {
    /// Returns the name for people.
    pub(super) fn name(&self) -> String {
        match &self.version {
            Some(id) => format!("{} (version {id})", self.key),
            None => self.key.clone(),
        }
    }
}

pub(super) fn millis(time: jiff::Timestamp) -> u64 {
    u64::try_from(time.as_millisecond()).unwrap_or(0)
}

/// Decodes a key of `page`, unless the store has ignored the request for encoded keys.
pub(super) fn decode(page: &Element, key: &str) -> String {
    match page.text("EncodingType") == "url" {
        true => percent_decode_str(&key.replace('+', " "))
            .decode_utf8_lossy()
            .into_owned(),
        false => key.to_owned(),
    }
}

/// Sorts entries by key and the newest first, and gives each its time. Entries with one date keep their order.
pub(super) fn order(objects: &mut Vec<Object>) {
    // A store can repeat an entry if the last one of its previous page is gone.
    let mut seen = HashSet::new();
    objects.retain(|it| seen.insert(it.path()));
    objects.sort_by(|a, b| (&a.key, b.is_latest, b.date_ms).cmp(&(&b.key, a.is_latest, a.date_ms)));
    for history in objects.chunk_by_mut(|a, b| a.key == b.key) {
        let mut free_ms = 0;
        for (at, object) in history.iter_mut().enumerate().rev() {
            object.time_ms = object.date_ms.max(free_ms);
            object.is_latest &= at == 0;
            free_ms = object.time_ms + 1;
        }
    }
}

/// The position in a listing of the source.
pub(super) struct Pages<'a> {
    objects: &'a Objects,
    has_versions: bool,
    prefix: String,
    /// The parameters of the next page, or `None` after the last.
    markers: Option<Vec<(&'static str, String)>>,
    /// The entries of the keys that the next page may continue.
    held: Vec<Object>,
}

impl<'a> Pages<'a> {
    /// Selects the keys that begin with `start`.
    pub(super) fn new(objects: &'a Objects, has_versions: bool, start: &str) -> Self {
        Self {
            objects,
            has_versions,
            prefix: format!("{}{start}", objects.prefix),
            markers: Some(Vec::new()),
            held: Vec::new(),
        }
    }

    pub(super) fn into_listing(self) -> Listing<'a, Object> {
        let pages = stream::try_unfold(self, |mut pages| async move {
            let page = pages.next().await?;
            Result::<_>::Ok(page.map(|it| (stream::iter(it).map(Result::<_>::Ok), pages)))
        });
        pages.try_flatten().boxed()
    }

    /// Returns the whole histories of some keys.
    pub(super) async fn next(&mut self) -> Result<Option<Vec<Object>>> {
        let (store, Some(markers)) = (&self.objects.store, self.markers.take()) else {
            return Ok(None);
        };
        let kind = match self.has_versions {
            true => ("versions", ""),
            false => ("list-type", "2"),
        };
        let mut query = vec![kind, ("encoding-type", "url"), ("prefix", &self.prefix)];
        query.extend(markers.iter().map(|(name, value)| (*name, value.as_str())));
        let page = self.objects.document(&query).await?;
        // An empty listing would remove all objects, and open the bucket without them.
        let is_truncated: bool = (page.text("IsTruncated").parse())
            .map_err(|_| store.failure("a listing does not say whether it is complete"))?;
        // Some stores list all delete markers of a page after its versions.
        let (mut found, mut last_keys) = (std::mem::take(&mut self.held), [None, None]);
        for entry in &page.children {
            if matches!(&*entry.name, "Contents" | "Version" | "DeleteMarker") {
                let object = self.object(entry, &decode(&page, entry.text("Key")))?;
                last_keys[usize::from(object.is_marker)] = Some(object.key.clone());
                found.push(object);
            }
        }
        if is_truncated {
            // Ceph's gateway encodes the keys of a page, but not the marker that repeats the last of them.
            let marker = page.text("NextKeyMarker");
            let is_last_key = |key: &String| marker.strip_prefix(&self.objects.prefix) == Some(key);
            let marker = match last_keys.iter().flatten().any(is_last_key) {
                true => marker.to_owned(),
                false => decode(&page, marker),
            };
            let mut next = match self.has_versions {
                true => vec![
                    ("key-marker", marker),
                    (
                        "version-id-marker",
                        page.text("NextVersionIdMarker").to_owned(),
                    ),
                ],
                false => vec![(
                    "continuation-token",
                    page.text("NextContinuationToken").to_owned(),
                )],
            };
            next.retain(|(_, value)| !value.is_empty());
            if next.is_empty() || next == markers {
                return Err(store.failure("a truncated listing does not say where it continues"));
            }
            self.markers = Some(next);
            let continues = |it: &Object| {
                last_keys == [None, None] || last_keys.iter().flatten().any(|key| *key == it.key)
            };
            (self.held, found) = found
                .into_iter()
                .partition(|it| self.has_versions && continues(it));
        }
        if self.held.len() > MAX_VERSIONS {
            let key = &self.held[0].key;
            return Err(store.refusal(format!(
                "has over {MAX_VERSIONS} versions of {key:?}: delete the old ones"
            )));
        }
        // The marker of the prefix itself stands for the bucket.
        found.retain(|it| !it.key.is_empty() || it.size > 0);
        order(&mut found);
        Ok(Some(found))
    }

    fn object(&self, entry: &Element, key: &str) -> Result<Object> {
        let is_marker = entry.name == "DeleteMarker";
        let parse = || {
            let id = Some(entry.text("VersionId")).filter(|it| !it.is_empty());
            Some(Object {
                key: key.strip_prefix(&self.objects.prefix)?.to_owned(),
                version: self.has_versions.then(|| id.unwrap_or("null").to_owned()),
                size: if is_marker {
                    0
                } else {
                    entry.text("Size").parse().ok()?
                },
                e_tag: entry.text("ETag").trim_matches('"').to_owned(),
                date_ms: millis(entry.text("LastModified").parse().ok()?),
                time_ms: 0,
                is_latest: entry.text("IsLatest") != "false",
                is_marker,
            })
        };
        let malformed = || format!("the listing has a malformed entry for {key:?}");
        parse().ok_or_else(|| self.objects.store.failure(malformed()))
    }
}

/// Lists the bucket that receives the import.
pub(super) fn of_target(bucket: &Bucket, has_versions: bool) -> Listing<'_, Object> {
    let pages = stream::try_unfold(
        Some(VersionsRequest::default()),
        move |request| async move {
            let Some(mut request) = request else {
                return Result::<_>::Ok(None);
            };
            let (objects, Bucket { volume, name, .. }) = (bucket.client.objects(), bucket);
            let page = match has_versions {
                true => objects.list_versions(volume, name, &request).await?,
                false => objects.list_objects(volume, name, &request.keys).await?,
            };
            let found = Vec::from_iter(page.objects.iter().map(|it| Object {
                key: it.key().to_owned(),
                version: has_versions.then(|| it.version_id().to_owned()),
                size: it.size(),
                e_tag: it.etag().to_owned(),
                date_ms: it.modification_time(),
                time_ms: it.modification_time(),
                is_latest: it.is_latest(),
                is_marker: it.is_delete_marker(),
            }));
            let next = request.advance(&page).then_some(request);
            Ok(Some((stream::iter(found).map(Result::<_>::Ok), next)))
        },
    );
    pages.try_flatten().boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_of_one_second_get_times_in_their_listed_order() {
        let version = |key: &str, id: &str, date_ms, is_latest| Object {
            key: key.to_owned(),
            version: Some(id.to_owned()),
            date_ms,
            is_latest,
            ..Object::default()
        };
        let mut all = vec![
            version("b", "only", 1000, true),
            version("a", "second", 1000, false),
            version("a", "first", 1000, false),
            version("a", "third", 1000, true),
            version("a", "first", 1000, false),
        ];
        order(&mut all);
        let times = Vec::from_iter(
            all.iter()
                .map(|it| (it.version.as_deref().unwrap(), it.time_ms)),
        );
        assert_eq!(
            times,
            [
                ("third", 1002),
                ("second", 1001),
                ("first", 1000),
                ("only", 1000)
            ]
        );
    }
}
