//! `ozone admin namespace users` and `groups`.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ozone_client::Client;
use ozone_client::objects::KeyName;
use ozone_client::proto::{InodeKind, InodeRow, OwnerUsage, Usage};
use ozone_common::caller::group_name;
use ozone_shell::{CliError, Result, print_json, print_line, print_stderr};
use serde_json::json;

use super::{child, for_each_entry, size};

/// The kind of owner whose usage is summed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Owner {
    User,
    Group,
}

/// Prints the usage of each owner below `path`, or of the one named `only`. The largest comes first.
pub(super) async fn print(
    client: &Client,
    path: KeyName<'_>,
    by: Owner,
    only: Option<&str>,
    as_json: bool,
) -> Result<()> {
    if !path.key.is_empty() {
        let text = "users and groups are counted by bucket: name /, a volume or a bucket";
        return Err(CliError::Argument(text.to_owned()));
    }
    let mut rows = Vec::new();
    collect(client, path, only.filter(|_| by == Owner::User), &mut rows).await?;
    // The names of groups may come from a directory service.
    let summed = tokio::task::spawn_blocking(move || sum(rows, by)).await;
    let mut sums = summed.map_err(|_| CliError::Panicked)?;
    sums.retain(|(name, _)| only.is_none_or(|only| only == name));
    let (title, field) = match by {
        Owner::User => ("User", "user"),
        Owner::Group => ("Group", "group"),
    };
    if as_json {
        let entry = |(name, usage): &(String, Usage)| {
            json!({ field: name, "size": usage.size, "sizeWithReplica": usage.space,
                "numKey": usage.names - usage.directories, "numDir": usage.directories })
        };
        return print_json(&sums.iter().map(entry).collect::<Vec<_>>()).await;
    }
    let row = |[size, space, keys, directories, name]: [String; 5]| {
        format!("{size:<12}{space:<12}{keys:<12}{directories:<13}{name}")
    };
    let mut lines = vec![row(
        ["Size", "Disk Usage", "Keys", "Directories", title].map(str::to_owned)
    )];
    for (name, usage) in sums {
        let [keys, directories] =
            [usage.names - usage.directories, usage.directories].map(|n| n.to_string());
        lines.push(row([
            size(usage.size),
            size(usage.space),
            keys,
            directories,
            name,
        ]));
    }
    print_line(&lines.join("\n")).await
}

/// Takes one request for each bucket, whatever it contains.
async fn collect(
    client: &Client,
    path: KeyName<'_>,
    user: Option<&str>,
    rows: &mut Vec<OwnerUsage>,
) -> Result<()> {
    let KeyName { volume, bucket, .. } = path;
    if bucket.is_empty() {
        let add = async |name: String, row: InodeRow| match row.kind() {
            InodeKind::Directory => {
                Box::pin(collect(client, child(path, &name, ""), user, rows)).await
            }
            _ => Ok(()),
        };
        return for_each_entry(client, path, add).await;
    }
    let found = client.objects().owner_usage(volume, bucket, user).await?;
    if !found.complete {
        print_stderr(&format!(
            "warning: /{volume}/{bucket} is not counted yet: see `ozone repair om quota status`"
        ));
    }
    rows.extend(found.owners);
    Ok(())
}

fn sum(rows: Vec<OwnerUsage>, by: Owner) -> Vec<(String, Usage)> {
    let (mut sums, mut groups) = (BTreeMap::<String, Usage>::new(), BTreeMap::new());
    for row in rows {
        let name = match by {
            Owner::User => row.user,
            Owner::Group => groups
                .entry(row.gid)
                .or_insert_with(|| group_name(row.gid))
                .clone(),
        };
        *sums.entry(name).or_default() += row.usage.unwrap_or_default();
    }
    let mut sums: Vec<_> = sums.into_iter().collect();
    sums.sort_by_key(|(_, usage)| Reverse(usage.space));
    sums
}
