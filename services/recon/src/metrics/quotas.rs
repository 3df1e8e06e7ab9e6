//! The metrics of volumes and directories with a quota, from the copy of the namespace.

use std::cmp::Reverse;

use ozone_om_schema::DIRECTORY_ID;
use ozone_proto::monitor::UsageReport;
use ozone_proto::namespace::{Amount, Quota};
use ozone_telemetry::metric::{self, Page};

use super::usage::add_amounts;
use crate::namespace_copy::{Node, Result, View};

/// Of volumes, and of directories.
const MAX_EXPORTED: usize = 1000;
/// The directories that one scrape reads.
const MAX_DIRECTORIES: usize = 100_000;
/// Leaves room for an id in the 300 characters at which a [`Page`] cuts a label.
const MAX_PATH_BYTES: usize = 256;
const OF_VOLUME: [&str; 4] = [
    metric::RECON_VOLUME_USED_BYTES,
    metric::RECON_VOLUME_USED_NAMES,
    metric::RECON_VOLUME_QUOTA_BYTES,
    metric::RECON_VOLUME_QUOTA_NAMES,
];
const OF_DIRECTORY: [&str; 4] = [
    metric::RECON_DIRECTORY_USED_BYTES,
    metric::RECON_DIRECTORY_USED_NAMES,
    metric::RECON_DIRECTORY_QUOTA_BYTES,
    metric::RECON_DIRECTORY_QUOTA_NAMES,
];

/// Blocking.
pub(crate) fn add_quotas(page: &mut Page, view: &View<'_>) -> Result<()> {
    add_volumes(page, view)?;
    add_directories(page, view)
}

fn add_volumes(page: &mut Page, view: &View<'_>) -> Result<()> {
    let limit = |value: i64| u64::try_from(value).ok().filter(|it| *it > 0);
    let mut all = Vec::new();
    for volume in view.volumes()? {
        let quota = Quota {
            space: limit(volume.quota_bytes),
            names: limit(volume.quota_namespace),
        };
        if quota != Quota::default() {
            let (path, names) = (format!("/{}", volume.name), volume.used_namespace);
            let space = view.usage(&Node::Volume(volume))?.amount().space;
            all.push((path, Amount { space, names }, quota));
        }
    }
    add_fullest(page, ("volume", OF_VOLUME), all, |path| Ok(Some(path)))
}

fn add_directories(page: &mut Page, view: &View<'_>) -> Result<()> {
    let mut all = Vec::new();
    for key in view.directories_with_quota(MAX_DIRECTORIES)? {
        let row = DIRECTORY_ID.get(view, &key)?.unwrap_or_default();
        let used = row.usage.unwrap_or_default().amount();
        all.push((key, used, row.quota.unwrap_or_default()));
    }
    add_fullest(page, ("directory", OF_DIRECTORY), all, |key| {
        Ok(view.directory_path(key)?.map(|it| label(it, key.object.0)))
    })
}

/// Adds the `id` to a path that is cut or was not UTF-8, so that no two directories share a series.
fn label(path: String, id: u64) -> String {
    if path.len() <= MAX_PATH_BYTES && !path.contains(char::REPLACEMENT_CHARACTER) {
        return path;
    }
    let start = &path.as_bytes()[..path.len().min(MAX_PATH_BYTES)];
    format!("{}#{id}", String::from_utf8_lossy(start))
}

fn add_fullest<T>(
    page: &mut Page,
    (kind, names): (&str, [&'static str; 4]),
    mut all: Vec<(T, Amount, Quota)>,
    name_of: impl Fn(T) -> Result<Option<String>>,
) -> Result<()> {
    let percent = |used: u64, limit: Option<u64>| used.saturating_mul(100).checked_div(limit?);
    all.sort_by_key(|(_, used, quota)| {
        Reverse(percent(used.space, quota.space).max(percent(used.names, quota.names)))
    });
    let omitted = all.len().saturating_sub(MAX_EXPORTED);
    page.add(metric::RECON_OMITTED_OBJECTS, &[kind], omitted as f64);
    for (object, used, quota) in all.into_iter().take(MAX_EXPORTED) {
        if let Some(name) = name_of(object)? {
            let (used, quota) = (Some(used), Some(quota));
            add_amounts(page, names, &[UsageReport { name, used, quota }]);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_fullest_directories_get_a_series_and_their_labels_are_short() {
        let quota = Quota {
            space: None,
            names: Some(1500),
        };
        let all = (0..1500).map(|names| (names, Amount { space: 0, names }, quota));
        let mut page = Page::default();
        let name_of = |id| Ok(Some(label("long/".repeat(1000), id)));
        add_fullest(
            &mut page,
            ("directory", OF_DIRECTORY),
            all.collect(),
            name_of,
        )
        .unwrap();
        let text = page.to_string();
        assert_eq!(text.matches("quota_names{").count(), MAX_EXPORTED);
        assert!(text.contains("#1499\"") && !text.contains("#400\""));
        assert!(text.contains("{kind=\"directory\"} 500\n"));
        assert!(text.lines().all(|it| it.len() < 2 * MAX_PATH_BYTES));
    }
}
