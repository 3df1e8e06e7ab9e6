//! The uses of a target after a disaster. The same command continues each of them after an interruption.

use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt;
use ozone_client::proto::{EntryChange, MirrorPhase, MirrorRound, MirrorState};
use ozone_client::wire::om::Status;
use ozone_common::report;

use crate::bucket::{Bucket, hold_of};
use crate::error::{MirrorError, Result};
use crate::meter::Meter;
use crate::protection::{Protection, Protections};
use crate::receiver::{Fence, Origin, Receiver};
use crate::resync::{self, RoundOptions};
use crate::source::Round;
use crate::target::{Target, catch_up, id_of};

/// A reading of the last round starts again only after a mirror has completed another.
const MAX_READINGS: u32 = 50;
/// Pacing: the pause between those readings.
const READING_PAUSE: Duration = Duration::from_millis(100);

/// Copies the named round of `target`, or else the last complete one, into a new bucket.
pub(crate) async fn restore(
    target: &Bucket,
    name: Option<&str>,
    to: &Bucket,
    meter: &Arc<Meter>,
) -> Result<MirrorRound> {
    let (mut wanted, mut origin, state) = last_round(target).await?;
    let mut has_other_grants = false;
    match name.filter(|it| *it != wanted.snapshot) {
        Some(name) => {
            let (round, protections) = earlier_round(target, name).await?;
            let strictest = origin.protections.clone().restricted_by(&protections);
            if strictest != origin.protections {
                report!(
                    "ozone: warning: {to} gets the restrictions that {target} had at that round, and only the grants that it had then too"
                );
            }
            (wanted, origin.protections) = (round, strictest);
        }
        None if matches!(state.phase(), MirrorPhase::FailedOver | MirrorPhase::Frozen) => {
            has_other_grants = check_failed_over(target, &origin, &state)?;
            match Protections::of_round(target, &wanted.snapshot).await? {
                Some((then, recorded)) => {
                    let carried = recorded.carried.unwrap_or_default();
                    origin.protections =
                        origin.protections.with_own_restrictions_of(then, &carried);
                }
                None => report!(
                    "ozone: warning: the OMs of {target} are too old to show the restrictions that it had of its own before the failover: check the policy and the settings of {to}"
                ),
            }
        }
        None => {}
    }
    // A mirror of the same bucket has other data.
    origin.identity.push_str("/copy");
    let mut receiver = Receiver::inspect(to, origin).await?;
    if has_other_grants {
        receiver.carrier.keep_restrictions();
        report!(
            "ozone: warning: {to} gets no grants of a policy or of prefix ACLs, because those of {target} may be newer than its failover"
        );
    }
    let is_older = |it: &MirrorRound| it.source_id != wanted.source_id;
    if name.is_some()
        && receiver
            .complete()
            .or(receiver.pending())
            .is_some_and(is_older)
    {
        return Err(MirrorError::Refused(format!(
            "{to} has a part of another round: name a new bucket, and delete this one after `ozone mirror failover --force`"
        )));
    }
    if receiver.pending().is_some_and(is_older) {
        if to.info().await?.used_namespace() == 0 {
            // The interruption may have preceded the restrictions of that round, which `target` may have lifted since.
            receiver.fence.set(None).await?;
        } else {
            receiver.carrier.keep_restrictions();
            report!(
                "ozone: warning: {to} gets an earlier round, so it keeps the restrictions of that round, and gets no grants of a policy or of prefix ACLs"
            );
        }
    }
    let begun = receiver.complete().or(receiver.pending());
    let copied = begun.cloned().unwrap_or(wanted);
    let hold = format!("mirror-restore:{}", receiver.id());
    if receiver.complete().is_none() {
        let objects = target.client.objects();
        objects
            .hold_snapshot(target.name(), &copied.snapshot, &hold, None)
            .await?;
        let round = Round::new(target, None, copied.clone(), meter.clone());
        let entries = round.selected(|change| Some((change.new?, None)));
        if !receiver.fill(copied.clone(), entries, meter).await? {
            return Ok(copied);
        }
        receiver.record_copy(copied.clone()).await?;
    }
    // Before the bucket opens, because the command cannot be repeated afterwards.
    release(target, target, &hold).await?;
    receiver.fence.set(None).await?;
    Ok(copied)
}

/// Returns the last complete round of `target` as a copy records it, settings that no later round has relaxed, and the state
/// after their reading.
async fn last_round(target: &Bucket) -> Result<(MirrorRound, Origin, MirrorState)> {
    for _ in 0..MAX_READINGS {
        let fence = Fence::read(target).await?;
        fence.check_whole()?;
        let (last, origin) = (fence.intact_round().await?, Origin::of(target).await?);
        let after = Fence::read(target).await?;
        if after.complete() == Some(&last) {
            return Ok((reversed(last), origin, after.existing()?));
        }
        tokio::time::sleep(READING_PAUSE).await;
    }
    Err(MirrorError::Refused(format!(
        "{target} completes rounds faster than its settings can be read: stop its mirror until the restore has begun"
    )))
}

/// Returns an earlier round of `target` as a copy records it, and the protections of its time. The round may have a file that
/// the owner has deleted before lifting a restriction.
async fn earlier_round(target: &Bucket, name: &str) -> Result<(MirrorRound, Protections)> {
    let kept = target.earlier_rounds(None).await?;
    if kept.iter().any(|it| it.snapshot == name) {
        let Some((protections, state)) = Protections::of_round(target, name).await? else {
            return Err(MirrorError::Refused(format!(
                "the OMs of {target} cannot show the settings of an earlier round: upgrade them, or clone its snapshot"
            )));
        };
        if let Some(round) = state.complete.filter(|it| it.snapshot == name) {
            return Ok((reversed(round), protections));
        }
    }
    Err(MirrorError::Refused(format!(
        "{target} has no such round: `ozone mirror status` lists them"
    )))
}

/// Refuses a failed-over target that lacks a restriction that its last round has carried. Returns whether it may have other grants.
///
/// Suppose that the owner deletes `payroll` after the failover, and then lifts the public access block. The round still has
/// `payroll`. The state has only a digest of the block, and the round may have changed the block after its snapshot.
fn check_failed_over(target: &Bucket, origin: &Origin, state: &MirrorState) -> Result<bool> {
    const OF_ACCESS: [Protection; 3] = [
        Protection::Policy,
        Protection::PublicAccessBlock,
        Protection::Ownership,
    ];
    if OF_ACCESS.iter().all(|it| target.waived.contains(it)) {
        return Ok(false);
    }
    let carried = state.carried.clone().unwrap_or_default();
    if !origin.protections.has_restrictions_of(&carried) {
        return Err(MirrorError::Refused(format!(
            "{target} has changed a setting or a Deny since its failover, and its last round may need the old one. Set that again, \
             or restrict an empty bucket yourself, and restore into it with --waive policy,public-access-block,ownership"
        )));
    }
    Ok(!origin.protections.has_same_grants(&carried))
}

/// Ends a hold on all rounds in `bucket`, which is `target` or its source: an interrupted attempt may have held an earlier one.
pub(crate) async fn release(bucket: &Bucket, target: &Bucket, hold: &str) -> Result<()> {
    for round in bucket.rounds_with_hold("mirror-".to_owned(), hold).await? {
        let fence = Fence::read(target).await?;
        if fence
            .complete()
            .is_some_and(|it| it.snapshot == round.snapshot)
        {
            let objects = bucket.client.objects();
            objects
                .release_snapshot(bucket.name(), &round.snapshot, hold)
                .await?;
        } else {
            bucket.discard(&round, hold).await?;
        }
    }
    Ok(())
}

/// Makes the target writable, in the state of its last complete round. `force` keeps a partial round instead.
pub async fn fail_over(target: &Bucket, force: bool) -> Result<()> {
    loop {
        match open(target, force).await {
            // A running mirror has been faster. It ends once it loses such a race.
            Err(error) if error.om_status() == Some(Status::Fenced) => {}
            outcome => return outcome,
        }
    }
}

async fn open(target: &Bucket, force: bool) -> Result<()> {
    let mut fence = Fence::read(target).await?;
    if !force && fence.phase() != Some(MirrorPhase::FailedOver) {
        if fence.existing()?.is_import {
            return Err(MirrorError::Refused(format!(
                "{target} receives an import: run its last pass, or accept its partial content with --force"
            )));
        }
        fence.check_whole()?;
    }
    match fence.existing()?.phase() {
        MirrorPhase::FailedOver => return Ok(()),
        MirrorPhase::Receiving | MirrorPhase::RollingBack if !force && !fence.is_undecided() => {
            fence.roll_back().await?
        }
        _ => fence.discard_drafts().await?,
    }
    fence.enter(MirrorPhase::FailedOver).await
}

/// Sends the changes since the failover to `source`, and gives both buckets their old roles. Returns the number of omitted
/// files. At most one of the two is writable from the first change on.
pub(crate) async fn fail_back(
    target: &Bucket,
    source: &Bucket,
    options: RoundOptions,
) -> Result<u64> {
    let discards_changes = options.discards_changes;
    let (mut standby, mut primary) = (Fence::read(target).await?, Fence::read(source).await?);
    let (before, origin) = (standby.existing()?, Origin::of(target).await?);
    if before.is_import {
        return Err(MirrorError::Refused(format!(
            "{target} is an import, which has no way back: mirror it into a new bucket"
        )));
    }
    let has_begun = primary
        .state
        .as_ref()
        .is_some_and(|it| it.source == origin.identity && it.phase() != MirrorPhase::FailedOver);
    if !matches!(
        before.phase(),
        MirrorPhase::FailedOver | MirrorPhase::Frozen
    ) {
        if before.source != source.identity().await? || (primary.state.is_some() && !has_begun) {
            return Err(MirrorError::Refused(format!(
                "{target} is still a mirror: run `ozone mirror failover` first"
            )));
        }
        report!("ozone: {target} is a mirror of {source} already");
        return primary.set(None).await.map(|()| 0);
    }
    if !has_begun || primary.is_undecided() {
        let base = match common_round(&standby, &primary, &origin).await? {
            None => own_base(&standby, &mut primary, &origin, options).await?,
            common => common,
        };
        if let Some(base) = base {
            rewind(&mut primary, &origin, base, discards_changes).await?;
        }
    }
    // The rewind has decided on the changes of the source.
    let options = RoundOptions {
        discards_changes: true,
        ..options
    };
    let mut receiver = Receiver::inspect(source, origin).await?;
    let skipped = before.complete.as_ref().map_or(0, |it| it.skipped);
    receiver.fail_back(skipped);
    if before.source == source.identity().await? {
        receiver.carrier.reverse(&before);
    }
    if primary.is_claimed() {
        // A failover since the rewind must end this command, not restart it.
        receiver.fence = primary;
    }
    report!(
        "ozone: {source} is read-only until the failback ends; `ozone mirror failover` on it gives up"
    );
    // A killed attempt that has frozen the target may still record its last round there. This attempt must void that request
    // before a further round deletes the snapshots of that one.
    if before.phase() != MirrorPhase::Frozen {
        catch_up(target, &mut receiver, options).await?;
    }
    standby.enter(MirrorPhase::Frozen).await?;
    let sent = catch_up(target, &mut receiver, options).await?;

    let mut common = reversed(receiver.fence.intact_round().await?);
    (common.omitted, common.skipped) = (0, skipped);
    if let Some(old) = &before.complete {
        // The source may have versions and locks that the target has never got. The next round then lists all.
        common.has_versions &= old.has_versions && !discards_changes;
        common.has_locks &= old.has_locks && !discards_changes;
        if old.omitted > 0 {
            let all = Round::new(source, None, common.clone(), Meter::new(None));
            all.changes().try_for_each(async |_| Ok(())).await?;
            common = all.record();
        }
        // The hold has another name if a new bucket replaces the source.
        target
            .discard(
                old,
                &hold_of(&id_of([&before.source, &target.identity().await?])),
            )
            .await?;
    }
    standby
        .set(Some(
            Origin::of(source)
                .await?
                .state(MirrorPhase::Complete, Some(common)),
        ))
        .await?;
    receiver.fence.set(None).await?;
    Ok(sent.omitted)
}

/// Returns a round as the other end records it.
fn reversed(round: MirrorRound) -> MirrorRound {
    MirrorRound {
        source_id: round.own_id,
        own_id: round.source_id,
        ..round
    }
}

/// Returns the newest round whose snapshot both buckets have, as `primary` records it.
async fn common_round(
    standby: &Fence<'_>,
    primary: &Fence<'_>,
    origin: &Origin,
) -> Result<Option<MirrorRound>> {
    if is_other_target(primary, origin) {
        return Ok(None);
    }
    let forward = standby.complete().map(|it| MirrorRound {
        omitted: 0,
        ..reversed(it.clone())
    });
    for round in primary.complete().cloned().into_iter().chain(forward) {
        if primary
            .bucket
            .has_snapshot(&round.snapshot, &round.own_id)
            .await?
            && standby
                .bucket
                .has_snapshot(&round.snapshot, &round.source_id)
                .await?
        {
            return Ok(Some(round));
        }
    }
    Ok(None)
}

/// Returns a new snapshot of the old source, which stands in for a common round and makes the next one a resynchronisation.
/// Returns `None` for any other bucket. Refuses a source with newer entries before the fence makes its writers fail.
async fn own_base(
    standby: &Fence<'_>,
    primary: &mut Fence<'_>,
    origin: &Origin,
    options: RoundOptions,
) -> Result<Option<MirrorRound>> {
    let (source, expected) = (primary.bucket, standby.existing()?.source);
    let is_source = match source.identity().await {
        Err(MirrorError::Client(error)) if error.is_not_found() => false,
        identity => identity? == expected,
    };
    if !is_source || is_other_target(primary, origin) {
        return Ok(None);
    }
    let id = id_of([&expected, &origin.identity]);
    let base = reversed(source.take_last_snapshot(&id, None).await?);
    if !options.discards_changes {
        let own = Round::new(source, None, base.clone(), Meter::new(options.bandwidth));
        if let Err(error) = check_older(&own, standby, &id).await {
            source.discard(&base, &hold_of(&id)).await?;
            if primary.is_undecided() {
                primary.enter(MirrorPhase::FailedOver).await?;
            }
            return Err(error);
        }
    }
    Ok(Some(base))
}

/// Refuses an old source with entries that are newer than those of `standby`, or than its last round.
async fn check_older(own: &Round<'_>, standby: &Fence<'_>, mirror: &str) -> Result<()> {
    let (target, last) = (standby.bucket, standby.complete());
    // Without a base, its number is too low to count as an unfinished round.
    let now = target.take_snapshot(mirror, None).await?;
    let current = Round::new(target, None, now.clone(), own.meter.clone());
    let horizon_ns = last.map_or(0, |it| it.created_ms.saturating_mul(1_000_000));
    let newer = resync::find_newer(&current, own, horizon_ns).await;
    target.discard(&now, &hold_of(mirror)).await?;
    newer?.check(
        own.source,
        "With --discard-changes, only a snapshot keeps them",
    )
}

/// Whether the bucket receives a mirror of a third one.
fn is_other_target(primary: &Fence<'_>, origin: &Origin) -> bool {
    let state = primary.state.as_ref();
    state.is_some_and(|it| it.source != origin.identity && it.phase() != MirrorPhase::FailedOver)
}

/// Fences the old source, and returns it to the common round.
async fn rewind(
    primary: &mut Fence<'_>,
    origin: &Origin,
    mut common: MirrorRound,
    discards_changes: bool,
) -> Result<()> {
    // No rollback undoes a lock, so the source may keep some that the round lacks.
    common.has_locks &= !discards_changes;
    let source = primary.bucket;
    let id = id_of([&source.identity().await?, &origin.identity]);
    let diverged = MirrorError::Refused(format!(
        "{source} has diverged: its entries or the attributes of its root have changes that were skipped or never mirrored. List the entries with `ozone sh snapshot diff \
         {source} {} .`; --discard-changes leaves them in a snapshot",
        common.snapshot
    ));
    // Also before the fence, which would make the source's writers fail.
    if !discards_changes && !primary.is_undecided() && has_changed(source, &id, &common).await? {
        return Err(diverged);
    }
    // An interrupted attempt has left its fence.
    let before = primary.state.clone().map(|state| MirrorState {
        phase: MirrorPhase::FailedOver.into(),
        ..state
    });
    primary
        .set(Some(
            origin.state(MirrorPhase::RollingBack, Some(common.clone())),
        ))
        .await?;
    if !has_changed(source, &id, &common).await? {
        return primary.enter(MirrorPhase::Complete).await;
    }
    if !discards_changes {
        primary.set(before).await?;
        return Err(diverged);
    }
    let outcome = primary.roll_back().await;
    if outcome
        .as_ref()
        .is_err_and(|it| matches!(it, MirrorError::Rollback { .. }) || it.om_status().is_some())
    {
        primary.set(before).await?;
    }
    outcome
}

/// Whether any entry differs from the snapshot of `round`, or was skipped by it.
async fn has_changed(bucket: &Bucket, mirror: &str, round: &MirrorRound) -> Result<bool> {
    if round.skipped > 0 {
        return Ok(true);
    }
    let mut now = bucket.take_snapshot(mirror, Some(round)).await?;
    now.has_versions = round.has_versions;
    let difference = Round::new(bucket, Some(round.clone()), now.clone(), Meter::new(None));
    let found = difference
        .changes()
        .try_any(async |page| page.iter().any(is_difference))
        .await;
    bucket.discard(&now, &hold_of(mirror)).await?;
    found
}

/// The root is listed even if it is unchanged, and its times change with names that come and go.
fn is_difference(change: &EntryChange) -> bool {
    let [old, new] = [&change.old, &change.new].map(|it| it.as_ref()?.row.as_ref());
    change.parent_id != 0
        || old
            .zip(new)
            .is_none_or(|(old, new)| !old.has_rights_of(new))
}
