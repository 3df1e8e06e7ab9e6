//! The examples in the help of the common commands.

use clap::Command;

/// A task, and its command line. The help of the command that the line runs shows both.
#[rustfmt::skip]
const EXAMPLES: &[(&str, &str)] = &[
    ("Run a cluster on this host, and mount it", "ozone up --dir ~/cluster --mount ~/mnt"),
    ("Run a second cluster on the same host", "ozone up --dir ~/second --auto-ports"),
    ("Start a cluster with two data disks", "ozone init --disk /srv/disk1 --disk /srv/disk2"),
    ("Join as a server, with the token on standard input", "ozone join host1 - --disk /srv/disk1"),
    ("Add a client with a mount", "ozone join host1 - --mount /mnt/ozone"),
    ("Create a join token for 20 datanodes", "ozone host token datanode --uses 20 --valid 2h"),
    ("Create a join token for a client that may use only one bucket", "ozone host token client --subtree /s3v/work"),
    ("Run a whole cluster in one container", "ozone host run"),
    ("Run one of three managers", "ozone host run --address node1 --managers node1,node2,node3"),
    ("Serve S3 on port 443 of all addresses", "ozone host publish --public-name s3.example.com:443 --public-address 0.0.0.0"),
    ("Install or renew your own certificate", "ozone host publish --certificate fullchain.pem --key privkey.pem"),
    ("Restart only the S3 gateway", "ozone host restart s3g"),
    ("Restart the whole cluster, one host at a time", "ozone host restart --all"),
    ("Find the services that are down", "ozone host list"),
    ("Check before a reboot of this host", "ozone host ok-to-stop"),
    ("Remove a dead host, or drain and remove a running one", "ozone host remove host3"),
    ("Check this host from a script", "ozone host status --json"),
    ("Add a disk to this host", "ozone disk add /srv/disk3"),
    ("Use a new disk at the path of a failed one", "ozone disk replace /srv/disk2"),
    ("Replace a disk with one at another path", "ozone disk replace /srv/disk2 /srv/disk3"),
    ("Give a person a bucket, keys and a certificate", "ozone user add ann"),
    ("Add a user who signs in with Kerberos", "ozone user add bob --bucket bob-data --no-certificate"),
    ("List all users with keys or certificates", "ozone user list"),
    ("Lock a user out, and keep the data", "ozone user disable ann"),
    ("Enable a disabled user again", "ozone user enable ann"),
    ("Limit all buckets of a user", "ozone user quota ann --space 100GB"),
    ("Show a user's quota and usage", "ozone user quota ann"),
    ("Find out why a request is refused", "ozone user explain ann s3://shared/report.pdf"),
    ("Remove a user, and the access keys that the user created for others", "ozone user remove ann --revoke-made-keys"),
    ("Apply a change to the user database now", "ozone user sync ann"),
    ("Give a team a shared bucket", "ozone group add team ann bob --bucket shared"),
    ("Remove a member from a group", "ozone group leave team bob"),
    ("Add a role for a program", "ozone role add loader --bucket raw"),
    ("Store a named policy", "ozone policy set read-logs policy.json"),
    ("Attach a policy to a group", "ozone policy attach read-logs --group team"),
    ("Accept the tokens of an identity provider", "ozone issuer add corp https://id.example.org --audience ozone"),
    ("Put the issuer's analysts into a group", "ozone issuer map corp groups=analysts --group team"),
    ("Give a role to a service account", "ozone issuer map k8s sub=system:serviceaccount:etl:job --role loader"),
    ("Let buckets send events to a program", "ozone webhook add indexer https://indexer.example.org/events"),
    ("Serve access keys to the programs in a pod", "ozone forwarder https://s3.example.org --authority ca.pem"),
    ("Set the administrators for all hosts", "ozone config set ozone.administrators=ann,bob"),
    ("Move the backups off the hosts", "ozone config set ozone.backup.remote=/srv/b ozone.backup.key.file=/srv/key"),
    ("Reset a setting to its default", "ozone config unset ozone.backup.interval"),
    ("See which services need a restart", "ozone config diff"),
    ("Mount all volumes", "ozone mount om1,om2,om3 /mnt/ozone"),
    ("Mount one bucket, read-only", "ozone mount om1:/vol/data /mnt/data -o ro"),
    ("Cache reads on a local disk", "ozone mount om1 /mnt/ozone -o cache_dir=/var/cache/ozone,cache_size=500G"),
    ("Keep mounts while their containers are replaced", "ozone descriptor-store /run/ozone/store.sock"),
    ("Create and delete the volumes of Kubernetes", "ozone csi controller /run/csi/csi.sock"),
    ("See the cluster on one screen", "ozone status"),
    ("Check the cluster", "ozone doctor"),
    ("List the muted notices", "ozone doctor --muted"),
    ("Accept that some files have one copy", "ozone doctor mute single_copy"),
    ("Show the notices of a muted rule again", "ozone doctor unmute single_copy"),
    ("Find the busiest clients, users, buckets and disks", "ozone top"),
    ("Measure ten seconds, for a script", "ozone top -n 1 -d 10s --json"),
    ("Write a report to attach to a question", "ozone doctor --bundle report.txt"),
    ("Find the files that keep a mount busy", "ozone profile /mnt/ozone -d 30s"),
    ("Find the holder of a lock", "ozone client list"),
    ("End session 42, and release its locks", "ozone client evict 42"),
    ("Fill the disk cache before a job", "ozone warmup /mnt/ozone/vol/data/images"),
    ("Back up the metadata now", "ozone admin backup create"),
    ("Check backups while no server runs", "ozone admin backup verify --from /srv/backups"),
    ("Issue a user's certificate", "ozone admin cert client ann ann.pem"),
    ("See which certificates a user would lose", "ozone admin cert revoke --user ann --dry-run"),
    ("Free the space of a bucket's overwritten and deleted data", "ozone admin compact /vol/data"),
    ("Show one datanode", "ozone admin datanode list --hostname host4"),
    ("See how much data must move", "ozone admin datanode decommission --dry-run host4"),
    ("Retire the datanode", "ozone admin datanode decommission host4"),
    ("Empty a disk before its removal", "ozone admin datanode drain-disk host3 /srv/disk2 --wait"),
    ("Check before a reboot", "ozone admin datanode ok-to-stop host3"),
    ("Create a key for encrypted buckets", "ozone admin encryption create team"),
    ("Check all files", "ozone admin fsck"),
    ("Also read the data of one bucket", "ozone admin fsck /vol/data --deep"),
    ("See where the space of a bucket goes", "ozone admin namespace du /vol/data"),
    ("Check whether an upgrade can be finalized", "ozone admin upgrade finalize --dry-run"),
    ("Give a user a volume with a quota", "ozone sh volume create team --user ann --space-quota 10GB"),
    ("List the volumes", "ozone sh volume list"),
    ("Create the bucket that S3 clients see as s3://work", "ozone sh bucket create s3v/work"),
    ("Use erasure coding", "ozone sh bucket create --type EC --replication rs-3-2-1024k vol/archive"),
    ("Encrypt with the key `team`", "ozone sh bucket create --bucketkey team vol/safe"),
    ("List the buckets of a volume", "ozone sh bucket list vol"),
    ("Show the settings and usage of a bucket", "ozone sh bucket info vol/data"),
    ("Delete a bucket with all its files", "ozone sh bucket delete -r vol/scratch"),
    ("Limit the space of a bucket", "ozone sh bucket setquota vol/data --space-quota 10GB"),
    ("Let a user list a bucket and read its new keys", "ozone sh bucket addacl -a 'user:sam:rl,user:sam:r[DEFAULT]' vol/data"),
    ("Make a bucket visible to S3 clients", "ozone sh bucket link vol/data s3v/data"),
    ("Make a writable copy of a snapshot", "ozone sh bucket clone vol/data monday vol/experiment"),
    ("Delete logs after a year", "ozone sh bucket lifecycle set vol/data --id logs --prefix logs/ --expire 365"),
    ("Upload a file", "ozone sh key put vol/data/notes.txt notes.txt"),
    ("Download a key", "ozone sh key get vol/data/notes.txt copy.txt"),
    ("List all keys with a prefix", "ozone sh key list vol/data --prefix logs/"),
    ("Delete a key", "ozone sh key delete vol/data/notes.txt"),
    ("List the versions of a key", "ozone sh key versions s3v/reports/plan.txt"),
    ("Take a snapshot", "ozone sh snapshot create vol/data monday"),
    ("List the snapshots of a bucket", "ozone sh snapshot list vol/data"),
    ("Start to compare two snapshots", "ozone sh snapshot diff vol/data monday tuesday"),
    ("Print the differences", "ozone sh snapshot diff vol/data monday tuesday -r"),
    ("Preview the restore of a bucket", "ozone sh snapshot restore vol/data monday --dry-run"),
    ("Restore one directory", "ozone sh snapshot restore vol/data monday reports"),
    ("Keep 24 hourly and 7 daily snapshots", "ozone sh snapshot schedule set vol/data --hourly 24 --daily 7"),
    ("Find the snapshots that contain a file", "ozone sh snapshot versions vol/data/notes.txt"),
    ("List a tree", "ozone fs -ls -R /vol/data"),
    ("Upload a file", "ozone fs -put notes.txt /vol/data"),
    ("Find out who deleted a file", "ozone history /vol/data/notes.txt"),
    ("Show the last hour's changes to a directory in a mount", "ozone history ./reports --since 1h"),
    ("Pass new changes to a program", "ozone history /vol/data --since 0s --follow --json"),
    ("Create your secret, as variables for AWS tools", "ozone s3 getsecret -e"),
    ("Give a user an access key that is valid for an hour", "ozone s3 createkey -u ann --valid 1h"),
    ("Create an access key for the console", "ozone s3 createkey --console"),
    ("Set the policy of s3://work", "ozone s3 setpolicy work policy.json"),
    ("Restore a directory tree after rm -rf", "ozone undelete /vol/data/project"),
    ("List the recoverable files below a directory in a mount", "ozone undelete ./reports --list"),
    ("Restore an earlier version next to the current file", "ozone undelete ./notes.txt --id 17 --to ./notes.old"),
    ("Purge a deleted file permanently", "ozone undelete /vol/data/secret.txt --purge"),
    ("Keep a copy in another cluster", "ozone mirror run /vol/data o3://standby:9862/vol/data --every 1m"),
    ("Mirror to an S3 store, and keep earlier sync runs for a month", "ozone mirror run /vol/data s3://backup/data --every 10m --keep-for 30d"),
    ("Restore a bucket from an S3 store", "ozone mirror restore s3://backup/data /vol/recovered"),
    ("Run one pass of a migration from an S3 store", "ozone mirror import s3://lake /s3v/lake --interim"),
    ("Show the lag of a mirror", "ozone mirror status s3://backup/data"),
    ("Print one setting", "ozone getconf confKey ozone.om.address"),
    ("Explain all settings", "ozone getconf list --describe"),
];

/// Adds the examples to `command` and its subcommands. `parents` has the words before its name, each with a space.
pub(super) fn add(command: Command, parents: &str) -> Command {
    let path = format!("{parents}{} ", command.get_name());
    let command = command.mut_subcommands(|it| add(it, &path));
    let own = EXAMPLES.iter().filter(|(_, line)| {
        let next = line
            .strip_prefix(path.as_str())
            .and_then(|it| it.split(' ').next());
        next.map_or(*line == path.trim_end(), |word| {
            command.find_subcommand(word).is_none()
        })
    });
    let own = Vec::from_iter(own.map(|(task, line)| format!("  # {task}\n  {line}")));
    if own.is_empty() {
        return command;
    }
    let before = command.get_after_help().map(|it| format!("{it}\n\n"));
    let (before, own) = (before.unwrap_or_default(), own.join("\n\n"));
    command.after_help(format!("{before}Examples:\n{own}"))
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;

    #[test]
    fn every_example_parses() {
        for (_, line) in EXAMPLES {
            let words = line
                .split(' ')
                .map(|it| OsString::from(it.trim_matches('\'')));
            let words = ozone_shell::expand_options(crate::escape_fs_args(words.collect()));
            if let Err(error) = crate::parse_args(&words) {
                panic!("{line}: {error}");
            }
            if let Some((_, list)) = line.split_once(" -o ") {
                ozone_fs::MountOptions::default().apply(list).unwrap();
            }
        }
    }

    #[test]
    fn every_example_is_one_line_in_the_help_of_its_command() {
        let top = crate::help::command();
        for (_, line) in EXAMPLES {
            let words = line.split(' ').skip(1);
            let command = words.fold(&top, |it, word| it.find_subcommand(word).unwrap_or(it));
            let help = command.clone().term_width(80).render_help().to_string();
            assert!(help.contains(*line), "{line}: {help}");
        }
    }
}
