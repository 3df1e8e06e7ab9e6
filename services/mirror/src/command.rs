//! The command line of `ozone mirror`.

use std::num::NonZeroU64;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use ozone_client::proto::{MirrorRound, MirrorState, QuotaMode};
use ozone_client::wire::settings::Lifecycle;
use ozone_common::report;
use ozone_common::units::{parse_duration_with_unit, parse_size};
use serde_json::json;

use crate::bucket::Bucket;
use crate::error::{MirrorError, Result};
use crate::meter::{Meter, Render, print};
use crate::protection::Protection;
use crate::receiver::{Fence, Origin, Receiver};
use crate::resync::RoundOptions;
use crate::store::{ImportOptions, StoreOptions};
use crate::target::{Target, catch_up};
use crate::verify::{self, Findings};
use crate::{recovery, store};

/// The exit code after a copy that lacks files.
const INCOMPLETE: u8 = 3;
/// The longest pause of a continuous mirror after a failure.
const RETRY_PAUSE: Duration = Duration::from_secs(30);

/// The verbs of `ozone mirror`.
#[derive(Debug, Subcommand)]
pub enum MirrorCommand {
    /// Sends the changes of a bucket to another cluster or to an S3 store.
    Run {
        #[command(flatten)]
        ends: Ends,
        /// Keeps running, with this pause between rounds, such as 30s.
        #[arg(long, value_name = "DURATION", value_parser = parse_duration_with_unit)]
        every: Option<Duration>,
        /// Without a common snapshot, also removes and replaces the entries that are newer at the target.
        #[arg(long)]
        discard_changes: bool,
        #[command(flatten)]
        options: StoreOptions,
    },
    /// Copies the last complete round of a mirror into a new bucket.
    Restore {
        #[command(flatten)]
        ends: Ends,
        /// Takes an earlier round from an S3 store, as `status` lists it.
        #[arg(long, value_name = "SNAPSHOT")]
        round: Option<String>,
    },
    /// Reads the last complete round of the mirror from FROM to TO, and names the files that TO cannot serve.
    Verify {
        #[command(flatten)]
        ends: Ends,
        /// Sends those files again, in a new round.
        #[arg(long)]
        repair: bool,
        #[command(flatten)]
        options: StoreOptions,
    },
    /// Makes a bucket equal to one in an S3 store, compares both, and opens it for writes. Passes with --interim may precede that.
    Import {
        #[command(flatten)]
        ends: Ends,
        #[command(flatten)]
        options: ImportOptions,
    },
    /// Makes a target writable, in the state of its last complete round.
    Failover {
        /// The bucket that has received the mirror.
        target: String,
        /// Keeps a partial round, instead of rolling it back.
        #[arg(long)]
        force: bool,
    },
    /// Sends the changes since a failover back to the source, and makes the target read-only again.
    Failback {
        #[command(flatten)]
        ends: Ends,
        /// Rolls back the changes of the source that were never mirrored. A snapshot keeps them.
        #[arg(long)]
        discard_changes: bool,
    },
    /// Shows the phase and the last complete round of a target.
    Status {
        /// The bucket or the s3://bucket/prefix that receives the mirror.
        target: String,
    },
}

/// The two ends of a transfer.
#[derive(Debug, Args)]
pub struct Ends {
    /// Where the data is: /volume/bucket, o3://host:port/volume/bucket or s3://bucket/prefix.
    from: String,
    /// Where the data goes, in the same forms.
    to: String,
    /// The ozone-site.xml of the cluster of FROM, instead of the usual configuration.
    #[arg(long, value_name = "FILE")]
    from_conf: Option<PathBuf>,
    /// The same for TO.
    #[arg(long, value_name = "FILE")]
    to_conf: Option<PathBuf>,
    /// The most content to send in a second, such as 10MiB.
    #[arg(long, value_name = "SIZE", value_parser = parse_bandwidth)]
    bandwidth: Option<NonZeroU64>,
    /// Goes without these protections of the source, instead of refusing a target that cannot hold them.
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    waive: Vec<Protection>,
}

impl Ends {
    fn round_options(&self, discards_changes: bool, render: Render) -> RoundOptions {
        RoundOptions {
            bandwidth: self.bandwidth,
            discards_changes,
            render,
        }
    }
}

fn parse_bandwidth(text: &str) -> Result<NonZeroU64, String> {
    let bytes = parse_size(text).map_err(|error| error.to_string())?;
    NonZeroU64::new(bytes).ok_or_else(|| "the bandwidth must be above 0".to_owned())
}

fn is_store(address: &str) -> bool {
    address.starts_with("s3://")
}

/// Runs the command. `connect` opens the address of a bucket, with the configuration file of its cluster if it has one.
pub async fn run<E: From<MirrorError>>(
    command: MirrorCommand,
    render: Render,
    connect: impl AsyncFn(&str, Option<&Path>) -> Result<Bucket, E>,
) -> Result<ExitCode, E> {
    let mut clients = Vec::new();
    let waived = match &command {
        MirrorCommand::Run { ends, .. }
        | MirrorCommand::Restore { ends, .. }
        | MirrorCommand::Verify { ends, .. }
        | MirrorCommand::Import { ends, .. }
        | MirrorCommand::Failback { ends, .. } => ends.waive.clone(),
        MirrorCommand::Failover { .. } | MirrorCommand::Status { .. } => Vec::new(),
    };
    let outcome = dispatch(
        command,
        render,
        async |address: &str, conf: Option<&Path>| {
            let mut bucket = connect(address, conf).await?;
            bucket.waived.clone_from(&waived);
            clients.push(bucket.client.clone());
            Ok::<_, E>(bucket.resolved().await?)
        },
    )
    .await;
    for client in clients {
        client.close().await;
    }
    Ok(if outcome? > 0 {
        ExitCode::from(INCOMPLETE)
    } else {
        ExitCode::SUCCESS
    })
}

/// Returns the number of omitted, skipped and damaged files.
async fn dispatch<E: From<MirrorError>>(
    command: MirrorCommand,
    render: Render,
    mut open: impl AsyncFnMut(&str, Option<&Path>) -> Result<Bucket, E>,
) -> Result<u64, E> {
    let earlier_round = match &command {
        MirrorCommand::Restore { round, .. } => round.as_deref(),
        _ => None,
    };
    Ok(match &command {
        MirrorCommand::Run { ends, options, .. } | MirrorCommand::Verify { ends, options, .. }
            if options.keep_for.is_some() && !is_store(&ends.to) =>
        {
            let reason = "--keep-for needs an S3 store: give the target a snapshot schedule";
            return Err(MirrorError::Refused(reason.to_owned()).into());
        }
        MirrorCommand::Run { ends, .. } | MirrorCommand::Verify { ends, .. }
            if is_store(&ends.from) =>
        {
            let reason = "an S3 store cannot be the source: use `ozone mirror restore` or `import`";
            return Err(MirrorError::Refused(reason.to_owned()).into());
        }
        MirrorCommand::Restore { ends, round } if round.is_some() && !is_store(&ends.from) => {
            let reason = "--round needs an S3 store: clone a snapshot of the target";
            return Err(MirrorError::Refused(reason.to_owned()).into());
        }
        MirrorCommand::Run {
            ends,
            every,
            discard_changes,
            options,
        } => {
            let mut source = open(&ends.from, ends.from_conf.as_deref()).await?;
            if every.is_some() {
                source.client = source.client.in_background();
            }
            let target = match is_store(&ends.to) {
                true => None,
                false => Some(open(&ends.to, ends.to_conf.as_deref()).await?),
            };
            let choices = ends.round_options(*discard_changes, render);
            let rounds = mirror(
                &source,
                target.as_ref(),
                ends,
                *every,
                *options,
                None,
                choices,
            );
            Box::pin(rounds).await?
        }
        MirrorCommand::Verify {
            ends,
            repair,
            options,
        } => Box::pin(verify(ends, repair.then_some(*options), render, &mut open)).await?,
        MirrorCommand::Import { ends, options } => {
            let to = open(&ends.to, ends.to_conf.as_deref()).await?;
            let meter = Meter::new(ends.bandwidth);
            let missing = take_over(|| store::import(&ends.from, &to, options, &meter)).await?;
            meter.report_pass(!options.interim, render)?;
            missing
        }
        MirrorCommand::Restore { ends, .. } => {
            let (to, meter) = (
                open(&ends.to, ends.to_conf.as_deref()).await?,
                Meter::new(ends.bandwidth),
            );
            let mut round = if is_store(&ends.from) {
                take_over(|| store::restore(&ends.from, earlier_round, &to, &meter)).await?
            } else {
                let target = open(&ends.from, ends.from_conf.as_deref()).await?;
                take_over(|| recovery::restore(&target, &to, &meter)).await?
            };
            round.skipped += meter.skipped();
            meter.report(&round, render)?;
            round.omitted + round.skipped
        }
        MirrorCommand::Failback {
            ends,
            discard_changes,
        } => {
            let target = open(&ends.from, ends.from_conf.as_deref()).await?;
            let source = open(&ends.to, ends.to_conf.as_deref()).await?;
            let options = ends.round_options(*discard_changes, render);
            take_over(|| recovery::fail_back(&target, &source, options)).await?
        }
        MirrorCommand::Failover { target, force } => {
            let target = open(target, None).await?;
            Box::pin(recovery::fail_over(&target, *force)).await?;
            status(&target, render).await.map(|()| 0)?
        }
        MirrorCommand::Status { target } if is_store(target) => {
            let (state, earlier) = Box::pin(store::state(target)).await?;
            let now_ms = jiff::Timestamp::now().as_millisecond().unsigned_abs();
            print_state(&state, &earlier, now_ms, render).map(|()| 0)?
        }
        MirrorCommand::Status { target } => status(&open(target, None).await?, render)
            .await
            .map(|()| 0)?,
    })
}

/// Returns the number of problems that are left. A store is verified without its source, which may be lost.
async fn verify<E: From<MirrorError>>(
    ends: &Ends,
    repair: Option<StoreOptions>,
    render: Render,
    open: &mut impl AsyncFnMut(&str, Option<&Path>) -> Result<Bucket, E>,
) -> Result<u64, E> {
    let meter = Meter::new(ends.bandwidth);
    let (findings, target) = if is_store(&ends.to) {
        (store::verify(&ends.to, &meter).await?, None)
    } else {
        let source = open(&ends.from, ends.from_conf.as_deref()).await?;
        let target = open(&ends.to, ends.to_conf.as_deref()).await?;
        (
            verify::buckets(&source, &target, &meter).await?,
            Some(target),
        )
    };
    drop(meter);
    findings.report(render)?;
    let mut left = findings.repairable();
    if let Some(options) = repair.filter(|_| left > 0) {
        let source = open(&ends.from, ends.from_conf.as_deref()).await?;
        left = mirror(
            &source,
            target.as_ref(),
            ends,
            None,
            options,
            Some(&findings),
            ends.round_options(false, render),
        )
        .await?;
        left += findings.locked;
    }
    Ok(left + findings.unverified)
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

/// Without `target`, the rounds go to a store.
async fn mirror(
    source: &Bucket,
    target: Option<&Bucket>,
    ends: &Ends,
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
                Some(target) => {
                    let mut receiver = Receiver::inspect(target, Origin::of(source).await?).await?;
                    if let Some(findings) = repair {
                        receiver.repair(findings);
                    }
                    catch_up(source, &mut receiver, choices).await
                }
                None => {
                    let mut store = store::open(&ends.to, source, options).await?;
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

async fn status(target: &Bucket, render: Render) -> Result<()> {
    let state = Fence::read(target).await?.existing()?;
    print_state(&state, &[], target.client.config().clock.wall_ms(), render)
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
