//! The operations behind `ozone mirror`. Each prints its figures. A transfer returns the number of files that its copy lacks.

use std::time::Duration;

use ozone_client::proto::{MirrorRound, MirrorState, QuotaMode};
use ozone_client::wire::settings::Lifecycle;
use ozone_common::report;
use serde_json::json;

use crate::bucket::Bucket;
use crate::error::{MirrorError, Result};
use crate::meter::{Meter, Render, print};
use crate::receiver::{Fence, Origin, Receiver};
pub use crate::recovery::fail_over;
use crate::resync::RoundOptions;
use crate::store::{ImportOptions, StoreOptions};
use crate::target::{Target, catch_up};
use crate::verify::{self, Findings};
use crate::{recovery, store};

/// The longest pause of a continuous mirror after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(30);

/// The place that receives the rounds of a mirror.
#[derive(Debug)]
pub enum Destination {
    /// A bucket of this or another cluster.
    Bucket(Box<Bucket>),
    /// The address of a prefix in an S3 store.
    Store(String),
}

/// Runs one pass of an import from the S3 store at `url`.
pub async fn import(
    url: &str,
    to: &Bucket,
    options: &ImportOptions,
    choices: RoundOptions,
) -> Result<u64> {
    let meter = Meter::new(choices.bandwidth);
    let missing = take_over(|| store::import(url, to, options, &meter)).await?;
    meter.report_pass(!options.interim, choices.render)?;
    Ok(missing)
}

/// Copies the named round, or else the last complete one, into a new bucket.
pub async fn restore(
    from: &Destination,
    name: Option<&str>,
    to: &Bucket,
    choices: RoundOptions,
) -> Result<u64> {
    let meter = Meter::new(choices.bandwidth);
    let mut round = match from {
        Destination::Store(url) => take_over(|| store::restore(url, name, to, &meter)).await?,
        Destination::Bucket(target) => {
            take_over(|| recovery::restore(target, name, to, &meter)).await?
        }
    };
    round.skipped += meter.skipped();
    meter.report(&round, choices.render)?;
    Ok(round.omitted + round.skipped)
}

/// Sends the changes since a failover back to `source`, and gives both buckets their old roles.
pub async fn fail_back(target: &Bucket, source: &Bucket, choices: RoundOptions) -> Result<u64> {
    take_over(|| recovery::fail_back(target, source, choices)).await
}

/// Reads the last complete round in the S3 store at `url`.
pub async fn verify_store(url: &str, choices: RoundOptions) -> Result<Findings> {
    store::verify(url, &Meter::new(choices.bandwidth)).await
}

/// Compares the last complete round at both ends.
pub async fn verify_bucket(
    source: &Bucket,
    target: &Bucket,
    choices: RoundOptions,
) -> Result<Findings> {
    verify::buckets(source, target, &Meter::new(choices.bandwidth)).await
}

/// Repeats `attempt` until it has claimed its target, or fails for another reason.
///
/// A server completes the last request of a killed command, and may do so after the next command has inspected the target.
/// The first update of the next command then fails, and it inspects again, as if it had started later. Once an update has
/// succeeded, all older requests are void: a conflict then means a live rival, and ends the command.
async fn take_over<T, F: Future<Output = Result<T>>>(attempt: impl Fn() -> F) -> Result<T> {
    loop {
        match Box::pin(attempt()).await {
            Err(MirrorError::StaleClaim(_)) => {}
            outcome => return outcome,
        }
    }
}

/// Sends one round, or with `every` continues until a failure is final. The first round also sends the files to `repair`.
pub async fn mirror(
    source: &Bucket,
    target: &Destination,
    every: Option<Duration>,
    options: StoreOptions,
    repair: Option<&Findings>,
    mut choices: RoundOptions,
) -> Result<u64> {
    warn_of_settings(source).await?;
    let mut follows_success = false;
    loop {
        let round = || async {
            match target {
                Destination::Bucket(target) => {
                    let mut receiver = Receiver::inspect(target, Origin::of(source).await?).await?;
                    receiver.keep_for(options.keep_for);
                    if let Some(findings) = repair {
                        receiver.repair(findings);
                    }
                    catch_up(source, &mut receiver, choices).await
                }
                Destination::Store(url) => {
                    let mut store = store::open(url, source, options).await?;
                    if let Some(findings) = repair {
                        store.repair(findings);
                    }
                    catch_up(source, &mut store, choices).await
                }
            }
        };
        let outcome = match follows_success {
            // No older request can be valid, so the mirror yields to the failover or the rival that it meets.
            true => round().await,
            false => take_over(round).await,
        };
        follows_success = outcome.is_ok();
        // The operator's consent does not cover a later loss.
        choices.discards_changes &= !follows_success;
        let pause = match (outcome, every) {
            (Ok(_), Some(pause)) => pause,
            (Err(error), Some(pause)) if !error.is_final() => {
                report!("ozone: the round has failed, and will be resumed: {error}");
                pause.clamp(Duration::from_secs(1), RETRY_PAUSE)
            }
            (outcome, _) => return outcome.map(|it| it.omitted + it.skipped),
        };
        tokio::time::sleep(pause).await;
    }
}

/// Names the limits and rules of the source that the target will lack.
async fn warn_of_settings(source: &Bucket) -> Result<()> {
    let info = source.info().await?;
    let has_quota = info.quota_in_bytes() > 0 || info.quota_in_namespace() > 0;
    let lifecycle = source
        .client
        .objects()
        .bucket_setting::<Lifecycle>(&source.volume, &source.name)
        .await;
    let root = source
        .client
        .objects()
        .bucket_dir(&source.volume, &source.name)
        .await?;
    let quota_mode = source.client.namespace().quota_mode(root, None).await;
    for (what, exists) in [
        ("quota", has_quota),
        ("lifecycle rules", lifecycle.is_ok_and(|it| it.is_some())),
        (
            "directory quotas",
            quota_mode.is_ok_and(|(mode, _)| mode == QuotaMode::Directories),
        ),
    ] {
        if exists {
            report!("ozone: warning: a mirror does not copy the {what} of {source}");
        }
    }
    Ok(())
}

/// Prints the phase and the rounds of a target.
pub async fn status(target: &Destination, render: Render) -> Result<()> {
    match target {
        Destination::Bucket(bucket) => {
            let state = Fence::read(bucket).await?.existing()?;
            let earlier = bucket.earlier_rounds(state.complete.as_ref()).await?;
            print_state(
                &state,
                &earlier,
                bucket.client.config().clock.wall_ms(),
                render,
            )
        }
        Destination::Store(url) => {
            let (state, earlier) = store::state(url).await?;
            let now_ms = jiff::Timestamp::now().as_millisecond().unsigned_abs();
            print_state(&state, &earlier, now_ms, render)
        }
    }
}

fn print_state(
    state: &MirrorState,
    earlier: &[MirrorRound],
    now_ms: u64,
    render: Render,
) -> Result<()> {
    let round = state.complete.as_ref().filter(|it| it.created_ms > 0);
    let earlier = earlier.iter().map(|it| {
        let time = jiff::Timestamp::from_millisecond(it.created_ms.cast_signed());
        json!({"snapshot": it.snapshot, "time": time.unwrap_or_default().to_string()})
    });
    print(
        render,
        &json!({
            "phase": state.phase().as_str_name().trim_start_matches("MIRROR_PHASE_"),
            "source": state.source_name,
            "snapshot": round.map(|it| &it.snapshot),
            "lagSeconds": round.map(|it| now_ms.saturating_sub(it.created_ms) / 1000),
            "omitted": round.map_or(0, |it| it.omitted),
            "skipped": round.map_or(0, |it| it.skipped),
            "earlier": Vec::from_iter(earlier),
        }),
    )
}
