//! The meanings of the mount options.

/// Each line fits into 80 columns, because clap's wrapping would break the alignment.
#[rustfmt::skip]
const OPTIONS: &[(&str, &str)] = &[
    ("subdir=PATH", "Mounts only this volume, bucket or directory."),
    ("ro, rw", "Refuses or allows changes. Default: rw."),
    ("snapshots=ro", "mkdir and rmdir in .snapshot fail, even for root."),
    ("snapshots=rw", "mkdir and rmdir in .snapshot create and delete\nsnapshots. Default."),
    ("allow_other", "Allows access by all users, with their own permissions.\nDefault for root."),
    ("noallow_other", "Allows access only by the user who mounted."),
    ("rights=kernel", "The kernel checks modes and POSIX ACLs. Default."),
    ("rights=om", "The OM checks and audits each call, with the same\nrules as on all other interfaces."),
    ("exec, noexec", "Whether programs can run. Default: exec."),
    ("suid, nosuid", "Whether suid and sgid bits apply. Default: nosuid."),
    ("dev, nodev", "Whether device files can be opened. Default: nodev."),
    ("nonempty", "Allows a mount point that is not empty. Its files\nare hidden while the filesystem is mounted."),
    ("fsname=NAME", "The source that df and /proc/mounts show."),
    ("hard", "During an outage, calls wait until it ends. Default."),
    ("soft, soft=SECONDS", "After an outage of this length (soft: 60 s), calls\nfail and buffered data is lost."),
    ("fg, bg", "With bg, mount(8) returns if no OM answers, and the\nmount appears when one does. Default: fg."),
    ("retry=MINUTES", "How long to wait for the first answer of an OM.\nDefault: 1, and no limit with bg."),
    ("sync, dirsync", "Each change is durable before its call returns."),
    ("async", "Changes may be buffered until fsync. Default."),
    ("direct_io", "Bypasses the page cache. Before Linux 6.6, shared\nmappings then fail."),
    ("relatime, noatime", "With relatime, a read updates the access time after\neach change, and once a day. Default: noatime."),
    ("ttl_ms=N", "How long the kernel may cache names and attributes\nwithout a lease. With the default, 0, changes by\nother clients are visible at once."),
    ("read=leader", "Lookups and listings go to the OM leader."),
    ("read=follower", "Lookups and listings go to all OMs in turn. The\ndefault is set by\nozone.client.follower.read.enabled."),
    ("cache_dir=DIR", "Caches data that was read in this local directory.\nThe path must be absolute."),
    ("cache_size=SIZE", "Size of the disk cache, at least 64M. Default: 10G."),
    ("cached_inodes=N", "Number of inodes to cache in memory, at 1.5 KiB\neach. Default: 160000."),
    ("dirty_mb=N", "Writers wait once this much data is uncommitted.\nDefault: 1/16 of the memory, from 32 to 1024 MiB."),
    ("read_ahead_mb=N", "The kernel's read-ahead window. Default: 1."),
    ("threads=N", "Threads that read the kernel's requests. Default: 4."),
    ("busy_poll_us=N", "How long a thread polls for the next call of a busy\nprogram, from 0 to 1000. Default: 100."),
    ("metrics=HOST:PORT", "Serves the mount's health and metrics at this address."),
];

/// Returns the section on `-o` of a help text.
pub(crate) fn describe_mount_options() -> String {
    let mut text = "Mount options:".to_owned();
    for &(mut names, meaning) in OPTIONS {
        for line in meaning.lines() {
            text += &format!("\n  {names:20}{line}");
            names = "";
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_help_explains_exactly_the_supported_options() {
        let supported = ozone_fs::SUPPORTED_OPTIONS.replace(" or ", ", ");
        let supported = supported.split(", ").filter_map(|it| it.split(' ').next());
        let explained = OPTIONS.iter().flat_map(|(names, _)| names.split(", "));
        assert_eq!(
            BTreeSet::from_iter(explained),
            BTreeSet::from_iter(supported)
        );
        assert!(describe_mount_options().lines().all(|it| it.len() <= 80));
    }
}
