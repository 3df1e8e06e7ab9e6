//! `ozone admin namespace dist`: how many files there are of each size. It lists all of them.

use ozone_client::Client;
use ozone_client::namespace::dir_of;
use ozone_client::objects::KeyName;
use ozone_client::proto::{DirRef, InodeKind};
use ozone_common::size_bins::{BINS, bin_of, end_of};
use ozone_shell::{Result, print_json, print_line};
use serde_json::json;

use super::{directory, size};

async fn count(client: &Client, top: DirRef) -> Result<[u64; BINS]> {
    let (mut bins, mut pages) = ([0; BINS], vec![(top, Vec::new())]);
    while let Some((dir, after)) = pages.pop() {
        let (entries, more) = match client.namespace().read_dir(dir, &after, 0).await {
            Err(error) if dir != top && error.is_not_found() => {
                continue;
            }
            page => page?,
        };
        let last = entries.last().and_then(|entry| entry.r#ref.as_ref());
        pages.extend(last.filter(|_| more).map(|last| (dir, last.name.to_vec())));
        for entry in &entries {
            match entry.row.as_ref().map(|row| (row.kind(), row.size)) {
                Some((InodeKind::Directory, _)) => pages.push((dir_of(entry)?, Vec::new())),
                Some((InodeKind::File, size)) => bins[bin_of(size)] += 1,
                _ => {}
            }
        }
    }
    Ok(bins)
}

pub(super) async fn print(client: &Client, path: KeyName<'_>, as_json: bool) -> Result<()> {
    let bins = count(client, directory(client, path).await?).await?;
    if as_json {
        return print_json(&json!({ "dist": bins.as_slice() })).await;
    }
    let total: u64 = bins.iter().sum();
    if total == 0 {
        return print_line("The object is empty.").await;
    }
    let mut lines = vec!["File Size Distribution".to_owned()];
    for (at, files) in bins.into_iter().enumerate().filter(|(_, files)| *files > 0) {
        let end = end_of(at).cast_signed();
        let start = size(if at == 0 { 0 } else { end / 2 });
        let end = if at == BINS - 1 {
            "any".to_owned()
        } else {
            size(end)
        };
        let percent = files as f64 * 100.0 / total as f64;
        lines.push(format!("  {start} - {end} : {percent:.2}% ({files})"));
    }
    print_line(&lines.join("\n")).await
}
