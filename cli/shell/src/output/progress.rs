//! The progress bar of a transfer.

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

const TEMPLATE: &str =
    "{wide_bar} {binary_bytes}/{binary_total_bytes} {binary_bytes_per_sec} {eta}";

/// Returns a bar on stderr, which is drawn only on a terminal and disappears at its end.
pub fn bar(bytes: u64) -> ProgressBar {
    styled(bytes, TEMPLATE)
}

/// Like [`bar`], for a number of things.
pub(crate) fn counter(count: u64) -> ProgressBar {
    styled(count, "{wide_bar} {pos}/{len} {eta}")
}

fn styled(length: u64, template: &str) -> ProgressBar {
    let style =
        ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::new(length)
        .with_style(style)
        .with_finish(ProgressFinish::AndClear)
}
