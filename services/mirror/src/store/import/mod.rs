//! Moves the objects of an S3 store into a bucket, in passes (docs/design/snapshots.md).
//!
//! Suppose that a job replaces `part-1` and `part-2` by `merged` during the first pass. That pass has copied `part-1`, and
//! finds `part-2` gone. The second removes `part-1`, and reads only `merged`. Then the operator stops the job, and runs the
//! last pass, which opens the bucket if both listings are equal.
//!
//! The target is the only record of the progress: a pass offers it every entry, and it asks for the content that it lacks.

mod census;
mod digest;
mod entry;
mod hidden;
mod listing;
mod names;
mod objects;
mod pass;
mod readers;
mod settings;
mod uploads;
mod xml;

use std::path::PathBuf;
use std::sync::Arc;

use futures::TryStreamExt;
use ozone_client::proto::{InodeRow, MirrorPhase, MirrorRound, MirrorState};
use ozone_client::wire::bucket::gdpr_flag;
use ozone_client::wire::om::{BucketInfo, BucketLayoutProto};
use ozone_common::report;

use self::entry::Reader;
use self::listing::Pages;
use self::objects::Objects;
use self::pass::Pass;
use self::settings::Settings;
use super::connection::Store;
use crate::bucket::{Bucket, if_found};
use crate::error::{MirrorError, Result};
use crate::meter::Meter;
use crate::protection::Protection;
use crate::receiver::{Origin, Receiver};

/// The options of one pass.
#[derive(Debug)]
pub struct ImportOptions {
    /// Whether the bucket stays read-only, for further passes.
    pub interim: bool,
    /// A file with the keys that MinIO omits from its listings.
    pub hidden_keys: Option<PathBuf>,
}

/// Runs one pass, and returns the number of entries that it has left out without a waiver. A new bucket is an object store.
pub(crate) async fn import(
    url: &str,
    to: &Bucket,
    options: &ImportOptions,
    meter: &Arc<Meter>,
) -> Result<u64> {
    to.client.objects().check_finalized("imports").await?;
    let store = Store::connect(url).await?;
    let objects = Arc::new(Objects::connect(store.clone()).await?);
    let existing = if_found(to.client.objects().info_bucket(&to.volume, &to.name).await)?;
    let state = existing.as_ref().and_then(|it| it.mirror.as_deref());
    Box::pin(check_target(to, existing.as_ref())).await?;
    let to = &mut to.clone();
    // The files of such a bucket have keys of their own.
    if existing
        .as_ref()
        .is_some_and(|it| it.metadata.contains(&gdpr_flag()))
    {
        to.waived.push(Protection::Encryption);
    }
    let knows_hidden = options.hidden_keys.is_some() || to.waived.contains(&Protection::HiddenKeys);
    if objects.is_minio && !options.interim && !knows_hidden {
        return Err(store.refusal(
            "is in MinIO, which lists no key below `a/` while `a` has any version: name such keys with --hidden-keys FILE \
             (docs/guide/migration.md), or add --waive hidden-keys. A pass with --interim needs neither",
        ));
    }
    let hidden = match &options.hidden_keys {
        Some(file) => hidden::read_names(file, &objects.prefix).await?,
        None => hidden::Hidden::new(),
    };
    let (settings, mut round) = (
        Settings::read(&objects, &to.waived).await?,
        MirrorRound::default(),
    );
    settings.protections.mark(&mut round, &to.waived);
    round.waivers = lasting_waivers(to, state)?;
    if !options.interim && !to.waived.contains(&Protection::Uploads) {
        uploads::check(&objects).await?;
    }
    if state.is_none() && !objects.prefix.is_empty() {
        let mut listing = Pages::new(&objects, round.has_versions, "").into_listing();
        if listing.try_next().await?.is_none() {
            return Err(store.refusal("has no objects: check the prefix"));
        }
    }

    let layout = existing.map_or(BucketLayoutProto::ObjectStore, |it| it.bucket_layout());
    let caller = to.client.caller();
    let mut pass = Pass {
        reader: Arc::new(Reader {
            objects,
            meter: meter.clone(),
            waived: to.waived.clone(),
            has_locks: round.has_locks,
            template: InodeRow {
                owner: caller.user.clone(),
                uid: caller.uid,
                gid: caller.gid,
                ..Default::default()
            },
            omitted: Default::default(),
        }),
        to,
        has_versions: round.has_versions,
        is_filesystem: layout != BucketLayoutProto::ObjectStore,
        hidden,
    };
    pass.check_rights().await?;
    let origin = Origin {
        identity: format!("{}/{}", store.endpoint, store.prefix),
        name: store.url.clone(),
        template: BucketInfo {
            bucket_layout: Some(layout.into()),
            ..Default::default()
        },
        protections: settings.protections.clone(),
    };
    let mut receiver = Receiver::inspect(to, origin).await?;
    receiver.begin_pass(round).await?;
    settings.copy_to(to).await?;
    run(&mut pass, &mut receiver, &settings, !options.interim).await
}

/// Refuses a bucket that is in use after its import, or whose users would get data that is not meant for them.
async fn check_target(to: &Bucket, existing: Option<&BucketInfo>) -> Result<()> {
    let reason = match existing.and_then(|it| it.mirror.as_deref()) {
        Some(state) if state.is_import && state.phase() == MirrorPhase::FailedOver => Some(
            "has had its last pass, and a further one would undo its writes: name a new bucket"
                .to_owned(),
        ),
        None if !to.waived.contains(&Protection::Volume) => {
            let reason = readers::objection(to, existing).await?;
            reason.map(|it| format!("{it}, or accept that with --waive volume"))
        }
        _ => None,
    };
    reason.map_or(Ok(()), |it| Err(MirrorError::Refused(format!("{to} {it}"))))
}

/// Returns the waivers that shape the copied content, which no later pass reads again. Refuses a pass that drops one.
fn lasting_waivers(to: &Bucket, state: Option<&MirrorState>) -> Result<Vec<String>> {
    let lasting = [Protection::Encryption, Protection::Digests].into_iter();
    let names = Vec::from_iter(
        lasting
            .filter(|it| to.waived.contains(it))
            .map(|it| it.to_string()),
    );
    let round = state
        .filter(|it| it.is_import)
        .and_then(|it| it.pending.as_ref());
    let earlier = round.map_or(&[][..], |it| &it.waivers);
    if earlier.iter().all(|old| names.contains(old)) {
        return Ok(names);
    }
    let earlier = earlier.join(",");
    Err(MirrorError::Refused(format!(
        "{to} has content from a pass with --waive {earlier}: repeat that option, or name a new bucket"
    )))
}

async fn run(
    pass: &mut Pass<'_>,
    receiver: &mut Receiver<'_>,
    settings: &Settings,
    is_last: bool,
) -> Result<u64> {
    let (reader, to) = (pass.reader.clone(), pass.to);
    let excuses = to.waived.contains(&Protection::Objects);
    // The bucket must not open with the old content of an object that is left out.
    pass.prune(receiver, is_last && excuses).await?;
    let partial = pass.resolve_hidden().await?;
    receiver.offer(pass.entries(), &reader.meter).await?;

    let excused = if excuses {
        reader.omitted.lock().count
    } else {
        0
    };
    let missing = reader.meter.skipped() - excused + partial;
    let refusal = |reason: String| {
        Err(MirrorError::Refused(format!(
            "{to} stays read-only: {reason}"
        )))
    };
    if missing > 0 {
        let waiver = match (partial, missing - partial) {
            (0, _) => "objects",
            (_, 0) => "hidden-keys",
            _ => "objects,hidden-keys",
        };
        let reason = format!(
            "it lacks the {missing} entries above. Remove the cause, or go without them with --waive {waiver}"
        );
        if is_last {
            return refusal(reason);
        }
        report!("ozone: {to} is incomplete: {reason}");
        return Ok(missing);
    }
    if is_last {
        // A change of tags or locks shows in no listing, so a postponed object may lack one.
        let differences = pass.compare().await?.max(reader.meter.postponed());
        if differences > 0 {
            return refusal(format!(
                "{differences} entries differ from the source. Stop its writers and its lifecycle rules, and repeat the last pass. Until then, add --interim"
            ));
        }
    }
    // A grant may be newer than the deletion of an object that this pass has copied.
    if Settings::read(&reader.objects, &to.waived).await? == *settings {
        receiver.end_pass(is_last).await?;
    } else if is_last {
        return refusal("the settings of the source have changed. Repeat the last pass".to_owned());
    }
    Ok(0)
}
