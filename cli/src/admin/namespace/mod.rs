//! `ozone admin namespace`: the usage of paths, from the counters that the OM keeps for each directory.

mod dist;
mod owners;

use clap::{Args, Subcommand};
use ozone_client::Client;
use ozone_client::model::ContentUsage;
use ozone_client::namespace::{ROOT, dir_of};
use ozone_client::objects::KeyName;
use ozone_client::proto::{DirRef, InodeKind, InodeRow, Quota, Usage};
use ozone_common::escape;
use ozone_common::terminal;
use ozone_config::Config;
use ozone_shell::{CliError, Result, Shell, hadoop_size, print_json, print_line};
use serde_json::json;

use self::owners::Owner;

/// The subcommands of `ozone admin namespace`.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum NamespaceCommand {
    /// Prints the numbers of volumes, buckets, directories and keys below a path
    Summary(Target),
    /// Prints the size of a path, and of the largest directories in it
    Du {
        #[command(flatten)]
        target: Target,
        /// Lists files too
        #[arg(short, long)]
        file: bool,
        /// Also prints the space that all replicas take
        #[arg(short, long)]
        replica: bool,
        /// Omits the header
        #[arg(short, long)]
        no_header: bool,
        /// Maximum number of entries. Default: all
        #[arg(short, long)]
        length: Option<usize>,
    },
    /// Prints the quota of a volume, bucket or directory, and its usage
    Quota(Target),
    /// Prints how many files of each size are below a path. It has to list all of those files
    Dist(Target),
    /// Prints the usage of each user in a bucket, a volume or the cluster
    Users(OwnerTarget),
    /// Prints the usage of each group in a bucket, a volume or the cluster
    Groups(OwnerTarget),
}

/// The path that a command describes.
#[derive(Debug, Clone, Args)]
pub(crate) struct Target {
    /// /, /VOLUME, /VOLUME/BUCKET or, except for users and groups, /VOLUME/BUCKET/DIRECTORY
    path: String,
    /// Prints JSON
    #[arg(long)]
    json: bool,
}

/// The path whose owners a command lists.
#[derive(Debug, Clone, Args)]
pub(crate) struct OwnerTarget {
    #[command(flatten)]
    target: Target,
    /// Prints only the user or group with this name
    #[arg(long)]
    name: Option<String>,
}

/// All that lies below a path.
#[derive(Debug, Default)]
struct Totals {
    volumes: u64,
    buckets: u64,
    usage: Usage,
    quota: Quota,
    /// The deleted files that are kept for undelete.
    kept: Usage,
}

pub(crate) async fn run(command: NamespaceCommand, config: &Config) -> Result<()> {
    use NamespaceCommand::{Dist, Du, Groups, Quota, Summary, Users};
    let shell = Shell::new(config);
    let (Summary(target)
    | Quota(target)
    | Dist(target)
    | Du { target, .. }
    | Users(OwnerTarget { target, .. })
    | Groups(OwnerTarget { target, .. })) = &command;
    let address = shell.address(target.path.trim_end_matches('/')).await?;
    let (client, path) = (shell.client(&address).await?, address.parts());
    let totals = totals(client, path);
    match command {
        Summary(target) => print_summary(path, &totals.await?, target.json).await,
        Quota(target) => print_quota(path, &totals.await?, target.json).await,
        Dist(target) => dist::print(client, path, target.json).await,
        Users(it) => {
            owners::print(
                client,
                path,
                Owner::User,
                it.name.as_deref(),
                it.target.json,
            )
            .await
        }
        Groups(it) => {
            owners::print(
                client,
                path,
                Owner::Group,
                it.name.as_deref(),
                it.target.json,
            )
            .await
        }
        Du {
            target,
            file,
            replica,
            no_header,
            length,
        } => {
            let totals = totals.await?;
            let entries = largest_entries(client, path, file, length.unwrap_or(usize::MAX)).await?;
            let path = target.path.trim_end_matches('/');
            match target.json {
                true => print_du_json(path, totals.usage, &entries).await,
                false => {
                    print_du(
                        path,
                        (!no_header).then_some(totals.usage),
                        &entries,
                        replica,
                    )
                    .await
                }
            }
        }
    }
}

/// Returns the directory of `path`, with its own links followed.
async fn directory(client: &Client, path: KeyName<'_>) -> Result<DirRef> {
    let namespace = client.namespace();
    let mut dir = match (path.volume, path.bucket) {
        ("", _) => ROOT,
        (volume, "") => dir_of(&namespace.lookup(ROOT, volume.as_bytes()).await?)?,
        (volume, bucket) => client.objects().bucket_dir(volume, bucket).await?,
    };
    for name in path.key.split('/').filter(|name| !name.is_empty()) {
        dir = dir_of(
            &namespace
                .lookup(dir, &escape::from_text(name.as_bytes()))
                .await?,
        )?;
    }
    Ok(dir)
}

/// Calls `visit` with the name and the row of each entry.
async fn for_each_entry(
    client: &Client,
    path: KeyName<'_>,
    mut visit: impl AsyncFnMut(String, InodeRow) -> Result<()>,
) -> Result<()> {
    let (dir, mut after) = (directory(client, path).await?, Vec::new());
    loop {
        let (entries, more) = client.namespace().read_dir(dir, &after, 0).await?;
        for entry in entries {
            after = entry.r#ref.unwrap_or_default().name.into();
            visit(
                escape::to_text(&after).into_owned(),
                entry.row.unwrap_or_default(),
            )
            .await?;
        }
        if !more {
            return Ok(());
        }
    }
}

/// Returns the entry `name` of `path`. In a bucket, it has this `key`.
fn child<'a>(path: KeyName<'a>, name: &'a str, key: &'a str) -> KeyName<'a> {
    match (path.volume, path.bucket) {
        ("", _) => KeyName {
            volume: name,
            ..path
        },
        (_, "") => KeyName {
            bucket: name,
            ..path
        },
        _ => KeyName { key, ..path },
    }
}

/// Returns the totals of the directory `name` in `path`.
async fn totals_of_entry(client: &Client, path: KeyName<'_>, name: &str) -> Result<Totals> {
    let key = format!("{}/{name}", path.key);
    Box::pin(totals(client, child(path, name, &key))).await
}

/// Takes one request for a bucket or directory, and one for each bucket otherwise. Bucket links count for nothing.
async fn totals(client: &Client, path: KeyName<'_>) -> Result<Totals> {
    let mut sum = Totals::default();
    if !path.bucket.is_empty() {
        let found = client.objects().usage(path).await?;
        sum.kept = found.kept.unwrap_or_default().into();
        (sum.usage, sum.quota) = (
            found.usage.unwrap_or_default(),
            found.quota.unwrap_or_default(),
        );
        return Ok(sum);
    }
    if !path.volume.is_empty() {
        let info = client.objects().info_volume(path.volume).await?;
        sum.quota = Quota::from_signed(
            info.quota_in_bytes().cast_signed(),
            info.quota_in_namespace(),
        );
    }
    let add = async |name: String, row: InodeRow| {
        *(if path.volume.is_empty() {
            &mut sum.volumes
        } else {
            &mut sum.buckets
        }) += 1;
        if row.kind() == InodeKind::Directory {
            let below = totals_of_entry(client, path, &name).await?;
            sum.buckets += below.buckets;
            sum.usage += below.usage;
            sum.kept += below.kept;
        }
        Ok(())
    };
    for_each_entry(client, path, add).await?;
    Ok(sum)
}

/// An entry of `du`. The name of a directory ends with a slash.
type Entry = (String, Usage);

async fn largest_entries(
    client: &Client,
    path: KeyName<'_>,
    with_files: bool,
    limit: usize,
) -> Result<Vec<Entry>> {
    let mut entries = Vec::new();
    let keep_largest = |entries: &mut Vec<Entry>| {
        entries.sort_by_key(|(_, usage)| std::cmp::Reverse(usage.size));
        entries.truncate(limit);
    };
    let add = async |name: String, row: InodeRow| {
        match row.kind() {
            InodeKind::Directory => {
                let usage = totals_of_entry(client, path, &name).await?.usage;
                entries.push((name + "/", usage));
            }
            InodeKind::File if with_files => entries.push((name, row.content_usage())),
            _ => {}
        }
        if entries.len() / 2 > limit {
            keep_largest(&mut entries);
        }
        Ok(())
    };
    for_each_entry(client, path, add).await?;
    keep_largest(&mut entries);
    Ok(entries)
}

fn size(bytes: i64) -> String {
    match hadoop_size(bytes.max(0).unsigned_abs(), true) {
        text if text.contains(' ') => text + "B",
        text => text + " B",
    }
}

async fn print_summary(path: KeyName<'_>, totals: &Totals, as_json: bool) -> Result<()> {
    let (kind, first) = match (path.volume, path.bucket, path.key) {
        ("", ..) => ("ROOT", 0),
        (_, "", _) => ("VOLUME", 1),
        (.., "") => ("BUCKET", 2),
        _ => ("DIRECTORY", 2),
    };
    let Usage {
        names, directories, ..
    } = totals.usage;
    let counts = [
        ("Volumes", "numVolume", totals.volumes.cast_signed()),
        ("Buckets", "numBucket", totals.buckets.cast_signed()),
        ("Directories", "numDir", directories),
        ("Keys", "numKey", names - directories),
    ];
    let counts = counts[first..].iter();
    if as_json {
        let counts: serde_json::Map<_, _> = counts
            .map(|(_, key, n)| ((*key).to_owned(), json!(n)))
            .collect();
        return print_json(&json!({ "type": kind, "countStats": counts })).await;
    }
    let lines: Vec<_> = counts
        .map(|(label, _, n)| format!("{label} : {n}"))
        .collect();
    print_line(&format!("Entity Type : {kind}\n{}", lines.join("\n"))).await
}

async fn print_quota(path: KeyName<'_>, totals: &Totals, as_json: bool) -> Result<()> {
    if path.volume.is_empty() {
        let text = "the root has no quota: name a volume, bucket or directory";
        return Err(CliError::Argument(text.to_owned()));
    }
    let ((space, names), used) = (totals.quota.to_signed(), totals.usage.space);
    let kept = totals.kept;
    let used_names = match path.bucket {
        "" => totals.buckets.cast_signed(),
        _ => totals.usage.names,
    };
    if as_json {
        let mut report = json!({ "allowed": space, "used": used, "allowedNames": names, "usedNames": used_names });
        if kept.names > 0 {
            (report["kept"], report["keptNames"]) = (kept.space.into(), kept.names.into());
        }
        return print_json(&report).await;
    }
    let section = |title, limit: i64, used: i64, show: fn(i64) -> String| {
        let [allowed, left] = match limit {
            ..0 => ["[unlimited]", "[unlimited]"].map(str::to_owned),
            _ => [show(limit), show((limit - used).max(0))],
        };
        format!(
            "{title}\n  Allowed : {allowed}\n  Used : {}\n  Remaining : {left}",
            show(used)
        )
    };
    let names = section("Namespace quota", names, used_names, |count| {
        count.to_string()
    });
    let mut text = format!("{}\n{names}", section("Quota", space, used, size));
    if kept.names > 0 {
        text += &format!(
            "\nKept for undelete\n  Used : {}\n  Names : {}",
            size(kept.space),
            kept.names
        );
    }
    print_line(&text).await
}

async fn print_du_json(path: &str, total: Usage, entries: &[Entry]) -> Result<()> {
    let entry = |(name, usage): &Entry| {
        let (path, is_key) = (
            format!("{path}/{}", name.trim_end_matches('/')),
            !name.ends_with('/'),
        );
        json!({ "path": path, "size": usage.size, "sizeWithReplica": usage.space, "isKey": is_key })
    };
    let entries: Vec<_> = entries.iter().map(entry).collect();
    print_json(&json!({ "path": path, "size": total.size, "sizeWithReplica": total.space, "subPaths": entries })).await
}

async fn print_du(
    path: &str,
    total: Option<Usage>,
    entries: &[Entry],
    with_copies: bool,
) -> Result<()> {
    let row = |size: &str, space: &str, name: &str| match with_copies {
        true => format!("  {size:<12}{space:<12}{name}"),
        false => format!("  {size:<12}{name}"),
    };
    let mut lines = Vec::new();
    if let Some(total) = total {
        lines.push(format!("Path : {path}/\nTotal Size : {}", size(total.size)));
        lines.extend(with_copies.then(|| format!("Total Disk Usage : {}", size(total.space))));
        lines.push(format!("DU\n{}", row("Size", "Disk Usage", "Path Name")));
    }
    let line = |(name, usage): &Entry| {
        row(
            &size(usage.size),
            &size(usage.space),
            &terminal::line(&format!("{path}/{name}")),
        )
    };
    lines.extend(entries.iter().map(line));
    print_line(&lines.join("\n")).await
}
