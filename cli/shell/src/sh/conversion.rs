//! The progress of conversion in a bucket.

use std::time::Duration;

use ozone_client::objects::Objects;
use ozone_client::proto::Conversion;
use ozone_common::units::rounded_size;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::error::Result;
use crate::output::print_stderr;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct ConversionView {
    pending_bytes: u64,
    /// Whether the OM still looks for data to convert.
    scanning: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    failure: String,
}

impl From<&Conversion> for ConversionView {
    fn from(conversion: &Conversion) -> Self {
        Self {
            pending_bytes: conversion.pending.iter().map(|it| it.bytes).sum(),
            scanning: conversion.assigning,
            failure: conversion.failure.clone(),
        }
    }
}

/// Prints the progress until the data from before the bucket's last change is converted.
pub(super) async fn wait(objects: &Objects, volume: &str, bucket: &str) -> Result<()> {
    let (mut total, mut next_progress) = (0, Instant::now() + PROGRESS_INTERVAL);
    loop {
        let conversion = objects.bucket_properties(volume, bucket).await?.conversion;
        let Some(now) = conversion.filter(|it| it.assigning || it.older_bytes > 0) else {
            return Ok(());
        };
        total = now.older_bytes.max(total);
        if Instant::now() >= next_progress {
            next_progress = Instant::now() + PROGRESS_INTERVAL;
            let [done, total] = [total - now.older_bytes, total].map(rounded_size);
            print_stderr(&match (now.assigning, now.failure.as_str()) {
                (true, _) => format!("Found {total} to convert ..."),
                (false, "") => format!("Converted {done} of {total} ..."),
                (false, failure) => format!("Converted {done} of {total}, will retry: {failure}"),
            });
        }
        sleep(POLL_INTERVAL).await;
    }
}
