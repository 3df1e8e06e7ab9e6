//! `ozone sh snapshot schedule`.

use std::time::Duration;

use clap::{ArgGroup, Subcommand};
use ozone_client::objects::BucketName;
use ozone_client::wire::settings::SnapshotSchedule;
use ozone_common::units::{format_duration, parse_duration_with_unit};
use serde::Serialize;

use super::{Target, bucket_of};
use crate::error::Result;
use crate::output::Format;
use crate::shell::Shell;

#[derive(Debug, Clone, Subcommand)]
pub(crate) enum ScheduleCommand {
    /// Replace the snapshot schedule of a bucket; scheduled snapshots beyond the new counts are deleted unless they are
    /// held
    Set(Set),
    /// Show the schedule of a bucket
    Get {
        #[command(flatten)]
        target: Target,
        #[command(flatten)]
        format: Format,
    },
    /// Remove the schedule, and keep its snapshots
    Remove(Target),
}

#[derive(Debug, Clone, clap::Args)]
#[command(group(ArgGroup::new("periods").args(["every", "hourly", "daily", "weekly"]).required(true).multiple(true)))]
pub(crate) struct Set {
    #[command(flatten)]
    target: Target,
    /// Take a snapshot at this interval, such as 15m
    #[arg(long, value_name = "DURATION", value_parser = parse_duration_with_unit, requires = "keep")]
    every: Option<Duration>,
    /// Keep one snapshot for each of the last N intervals that have one
    #[arg(long, value_name = "N", requires = "every")]
    keep: Option<u32>,
    /// Keep one snapshot for each of the last N hours that have one
    #[arg(long, value_name = "N")]
    hourly: Option<u32>,
    /// Keep one snapshot for each of the last N days that have one
    #[arg(long, value_name = "N")]
    daily: Option<u32>,
    /// Keep one snapshot for each of the last N weeks that have one
    #[arg(long, value_name = "N")]
    weekly: Option<u32>,
    /// Hold each snapshot for this long, such as 7d; not even root can delete it earlier
    #[arg(long, value_name = "DURATION", value_parser = parse_duration_with_unit)]
    hold: Option<Duration>,
}

#[derive(Debug, Serialize)]
struct ScheduleView {
    every: Option<String>,
    keep: u32,
    hourly: u32,
    daily: u32,
    weekly: u32,
    hold: Option<String>,
}

impl From<SnapshotSchedule> for ScheduleView {
    fn from(schedule: SnapshotSchedule) -> Self {
        let text = |ms| (ms > 0).then(|| format_duration(Duration::from_millis(ms)));
        Self {
            every: text(schedule.interval_ms),
            keep: schedule.keep,
            hourly: schedule.hourly,
            daily: schedule.daily,
            weekly: schedule.weekly,
            hold: text(schedule.hold_ms),
        }
    }
}

impl Set {
    fn schedule(&self) -> SnapshotSchedule {
        let millis = |time: Option<Duration>| time.unwrap_or_default().as_millis() as u64;
        SnapshotSchedule {
            interval_ms: millis(self.every),
            keep: self.keep.unwrap_or(0),
            hourly: self.hourly.unwrap_or(0),
            daily: self.daily.unwrap_or(0),
            weekly: self.weekly.unwrap_or(0),
            hold_ms: millis(self.hold),
        }
    }
}

impl ScheduleCommand {
    pub(super) async fn run(self, shell: &Shell<'_>) -> Result<()> {
        let (Self::Set(Set { target, .. }) | Self::Get { target, .. } | Self::Remove(target)) =
            &self;
        let address = target.address(shell).await?;
        let BucketName { volume, bucket } = bucket_of(&address)?;
        let objects = shell.client(&address).await?.objects();
        match &self {
            Self::Set(set) => {
                objects
                    .set_bucket_setting(volume, bucket, set.schedule())
                    .await?
            }
            Self::Get { format, .. } => {
                let found = objects.bucket_setting::<SnapshotSchedule>(volume, bucket);
                format.print(&found.await?.map(ScheduleView::from)).await?;
            }
            Self::Remove(_) => {
                objects
                    .remove_bucket_setting::<SnapshotSchedule>(volume, bucket)
                    .await?
            }
        }
        Ok(())
    }
}
