//! The steps of one pass.

use std::future::ready;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt};
use ozone_client::objects::ListRequest;

use super::census;
use super::entry::{NO_DIGEST, Reader, identity};
use super::hidden::{self, Hidden, MAX_HIDDEN};
use super::listing::{self, Object, Pages};
use super::names::{Directories, objection};
use crate::bucket::Bucket;
use crate::error::Result;
use crate::join::{Listing, Pair, join};
use crate::protection::Protection;
use crate::receiver::{Receiver, Removal};
use crate::source::Entry;
use crate::store::REQUESTS;

/// Entries that one call removes.
const REMOVALS: usize = 250;
/// The times of a key's versions may differ by less, so that they have an order.
const DATE_TOLERANCE_MS: u64 = 1000;
/// The differences that a comparison names.
const NAMED_DIFFERENCES: u64 = 20;
const OTHER_LATEST: &str = "is the newest version at only one end";

pub(super) struct Pass<'a> {
    pub(super) reader: Arc<Reader>,
    pub(super) to: &'a Bucket,
    pub(super) has_versions: bool,
    pub(super) is_filesystem: bool,
    pub(super) hidden: Hidden,
}

/// What becomes of an entry of the target.
enum Fate {
    Stays,
    Goes(Box<Removal>),
    /// The source has this entry, but has not listed it.
    IsHidden(Box<Object>),
}

impl Pass<'_> {
    fn listed(&self) -> Listing<'_, Object> {
        Pages::new(&self.reader.objects, self.has_versions, "").into_listing()
    }

    /// Lists the source, with its hidden keys.
    fn source(&self) -> Listing<'_, Object> {
        let listed = self
            .listed()
            .try_filter(|it| ready(!self.hidden.contains_key(&it.key)));
        let hidden = Vec::from_iter(self.hidden.values().flatten().cloned());
        listed.chain(stream::iter(hidden).map(Ok)).boxed()
    }

    fn target(&self) -> Listing<'_, Object> {
        listing::of_target(self.to, self.has_versions)
    }

    fn is_directory(&self, object: &Object) -> bool {
        self.is_filesystem && object.key.ends_with('/')
    }

    /// Removes the entries that the source no longer has. With `drops_outdated`, also those whose content it has replaced.
    pub(super) async fn prune(
        &mut self,
        receiver: &Receiver<'_>,
        drops_outdated: bool,
    ) -> Result<()> {
        let (meter, mut found) = (self.reader.meter.clone(), Vec::new());
        receiver.sweep(&meter).await?;
        while self.target().try_next().await?.is_some() {
            let (this, mut removed) = (&*self, 0);
            let pairs = join(move || [this.listed(), this.target()]);
            let fates = pairs.map_ok(|pair| this.fate(pair, drops_outdated).boxed());
            let (mut fates, mut removals) = (fates.try_buffered(REQUESTS).boxed(), Vec::new());
            found.clear();
            while let Some(fate) = fates.try_next().await? {
                match fate {
                    Fate::Stays => {}
                    Fate::Goes(removal) => removals.push(*removal),
                    Fate::IsHidden(object) => found.push(*object),
                }
                if found.len() > MAX_HIDDEN {
                    return Err(self.reader.objects.store.refusal(format!(
                        "hides over {MAX_HIDDEN} objects from its listing: rename the object that has the name of their directory"
                    )));
                }
                if removals.len() == REMOVALS {
                    removed += receiver
                        .remove(std::mem::take(&mut removals), &meter)
                        .await?;
                }
            }
            removed += receiver.remove(removals, &meter).await?;
            receiver.sweep(&meter).await?;
            // A directory is listed once it has lost its last entry.
            if !self.is_filesystem || removed == 0 {
                break;
            }
        }
        for object in found {
            self.hidden
                .entry(object.key.clone())
                .or_default()
                .push(object);
        }
        Ok(())
    }

    async fn fate(&self, [original, copy]: Pair<Object>, drops_outdated: bool) -> Result<Fate> {
        let Some(copy) = copy else {
            return Ok(Fate::Stays);
        };
        let is_outdated = match &original {
            Some(_) if self.is_directory(&copy) => false,
            Some(it) if self.has_versions => it.time_ms != copy.time_ms,
            Some(it) => drops_outdated && difference(it, &copy).is_some(),
            None if self.is_directory(&copy) => self.is_empty(&copy.key).await?,
            // A listing proves no deletion.
            None => match hidden::look_up(&self.reader.objects, &copy).await? {
                Some(found) if self.has_versions || !found.is_marker => {
                    return Ok(Fate::IsHidden(Box::new(found)));
                }
                _ => true,
            },
        };
        Ok(match is_outdated {
            true => Fate::Goes(Box::new(Removal {
                row: identity(&copy),
                releases: original.is_none() && self.reader.has_locks && !copy.is_marker,
                path: match self.is_directory(&copy) {
                    true => copy.key.trim_end_matches('/').to_owned().into(),
                    false => copy.key.into(),
                },
            })),
            false => Fate::Stays,
        })
    }

    async fn is_empty(&self, directory: &str) -> Result<bool> {
        let request = ListRequest {
            prefix: directory.to_owned(),
            limit: 2,
            ..ListRequest::default()
        };
        let objects = self.to.client.objects();
        let page = objects
            .list_objects(&self.to.volume, &self.to.name, &request)
            .await?;
        Ok(page.objects.iter().all(|it| it.key() == directory))
    }

    /// Asks the source for the entries of the hidden keys. Returns the number of keys that may be incomplete.
    pub(super) async fn resolve_hidden(&mut self) -> Result<u64> {
        let (reader, has_versions, mut partial) = (self.reader.clone(), self.has_versions, 0);
        let histories = stream::iter(std::mem::take(&mut self.hidden)).map(move |(key, known)| {
            let objects = reader.objects.clone();
            async move {
                let found = hidden::history(&objects, has_versions, &key, known).await?;
                Result::<_>::Ok((key, found))
            }
        });
        let mut histories = histories.buffered(REQUESTS).boxed();
        while let Some((key, (entries, problem))) = histories.try_next().await? {
            if let Some(problem) = problem
                && !self.to.waived.contains(&Protection::HiddenKeys)
            {
                self.reader.meter.name(key.as_bytes(), problem);
                partial += 1;
            }
            self.hidden.insert(key, entries);
        }
        Ok(partial)
    }

    /// Refuses a user that may not read tags, because HEAD would omit them.
    pub(super) async fn check_rights(&self) -> Result<()> {
        let mut files = self
            .listed()
            .try_filter(|it| ready(!it.is_marker && objection(it).is_none()));
        let (objects, Some(first)) = (&self.reader.objects, files.try_next().await?) else {
            return Ok(());
        };
        if !self.to.waived.contains(&Protection::Settings)
            && objects.denies(&first, "tagging").await?
            && objects.probe(&first).await?.status().is_success()
        {
            return Err(objects.store.refusal(format!(
                "does not show this user the tags of {:?}: grant that right, or add --waive settings",
                first.key
            )));
        }
        Ok(())
    }

    /// Returns all entries of the source. The target asks only for the content that it lacks.
    pub(super) fn entries(&self) -> BoxStream<'_, Result<Entry>> {
        let mut directories = self.is_filesystem.then(Directories::default);
        let steps = self.source().map(move |object| {
            let steps = self.steps(object?, directories.as_mut())?;
            Result::<_>::Ok(stream::iter(steps).map(Result::<_>::Ok))
        });
        let entries = steps.try_flatten().boxed().try_buffered(REQUESTS);
        entries.try_filter_map(|it| ready(Ok(it))).boxed()
    }

    /// Returns the new directories above the object, and the object itself.
    fn steps(
        &self,
        object: Object,
        directories: Option<&mut Directories>,
    ) -> Result<Vec<BoxFuture<'static, Result<Option<Entry>>>>> {
        let parents = match (objection(&object), directories) {
            (Some(reason), _) => Err(reason),
            (None, Some(_)) if self.hidden.contains_key(&object.key) => {
                Err("the store hides it below a file, so it needs an object-store bucket")
            }
            (None, Some(directories)) => directories.add(&object),
            (None, None) => Ok(Vec::new()),
        };
        let parents = match parents {
            Ok(parents) => parents,
            Err(reason) => return self.reader.omit(&object, reason).map(|()| Vec::new()),
        };
        let directory = |path| ready(Ok(Some(self.reader.directory(&object, path)))).boxed();
        let mut steps = Vec::from_iter(parents.into_iter().map(directory));
        steps.push(match self.is_directory(&object) {
            true => self.reader.clone().check_marker(object).boxed(),
            false => self.reader.clone().file(object).boxed(),
        });
        Ok(steps)
    }

    /// Lists both ends again, and returns the number of differences, except in the keys that the pass has named.
    pub(super) async fn compare(&self) -> Result<u64> {
        let (mut pairs, mut count) = (join(move || [self.source(), self.target()]), 0);
        while let Some(pair) = pairs.try_next().await? {
            let (object, problem) = match &pair {
                [Some(original), Some(_)] if self.is_directory(original) => continue,
                [Some(original), Some(copy)] => (original, difference(original, copy)),
                [Some(original), None] => (original, Some("is missing at the target")),
                // It may be the directory of a file that is left out.
                [None, Some(copy)]
                    if self.is_directory(copy) && self.reader.meter.skipped() > 0 =>
                {
                    continue;
                }
                [None, Some(copy)] => (
                    copy,
                    Some("is gone at the source, and may be locked at the target"),
                ),
                [None, None] => continue,
            };
            // A provisional marker may stand in for a version that is left out.
            let omitted = self.reader.omitted.lock();
            let is_excused = omitted.has(object)
                || (omitted.has_version_of(&object.key)
                    && (problem == Some(OTHER_LATEST) || (pair[0].is_none() && object.is_marker)));
            if let Some(problem) = problem.filter(|_| !is_excused) {
                count += 1;
                if count <= NAMED_DIFFERENCES {
                    self.reader.meter.name(object.name().as_bytes(), problem);
                }
            }
        }
        match count {
            0 => self.compare_with_census().await,
            _ => Ok(count),
        }
    }

    /// Returns the number of current objects in which the target differs from the [`census`] of the source.
    async fn compare_with_census(&self) -> Result<u64> {
        let objects = &*self.reader.objects;
        let ends = move || {
            [
                census::current_objects(objects),
                listing::of_target(self.to, false),
            ]
        };
        let (mut pairs, mut count) = (join(ends), 0);
        while let Some(pair) = pairs.try_next().await? {
            let Some(object) = pair.iter().flatten().next() else {
                continue;
            };
            if self.is_directory(object) || self.reader.omitted.lock().has_version_of(&object.key) {
                continue;
            }
            let differs = match &pair {
                [Some(original), Some(copy)] => !has_content_of(copy, original),
                // A listing proves no deletion.
                [None, Some(copy)] => hidden::look_up(objects, copy)
                    .await?
                    .is_none_or(|it| it.is_marker),
                _ => true,
            };
            count += u64::from(differs);
            if differs && count <= NAMED_DIFFERENCES {
                let problem = "differs between the store's two kinds of listing: if it stays so, name it with --hidden-keys";
                self.reader.meter.name(object.key.as_bytes(), problem);
            }
        }
        Ok(count)
    }
}

fn has_content_of(copy: &Object, original: &Object) -> bool {
    let has_tag = original.is_marker
        || original.e_tag.is_empty()
        || matches!(
            copy.e_tag.strip_prefix(&original.e_tag),
            Some("" | NO_DIGEST)
        );
    has_tag && (original.size, original.is_marker) == (copy.size, copy.is_marker)
}

fn difference(original: &Object, copy: &Object) -> Option<&'static str> {
    if !has_content_of(copy, original) {
        Some("has other content at the target")
    } else if original.is_latest != copy.is_latest {
        Some(OTHER_LATEST)
    } else if original.time_ms.abs_diff(copy.time_ms) >= DATE_TOLERANCE_MS {
        Some("has another date at the target, whose clock may be behind")
    } else {
        None
    }
}
