//! Mount options (`-o`), named as in mount(8).

use std::path::PathBuf;
use std::time::Duration;

use nix::unistd::Uid;
use ozone_client::ClientConfig;
use ozone_common::machine::Machine;
use ozone_common::units::parse_size;
use ozone_config::HostPort;

use crate::disk_cache;
use crate::mount::MountError;

/// How a namespace is mounted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountOptions {
    /// The source shown in `/proc/mounts`.
    pub source: String,
    /// `subdir=PATH`: the volume, bucket or directory that is the root of the mount. Default: the whole namespace.
    pub subdir: String,
    /// `ro`: nothing can be changed through the mount.
    pub read_only: bool,
    /// `snapshots=ro`: mkdir and rmdir in `.snapshot` fail, even for root. Default: `snapshots=rw`.
    pub read_only_snapshots: bool,
    /// `sync`: every change is durable before its system call returns.
    pub sync: bool,
    /// `relatime`: reading updates the access time once after each change, and once a day. Default: `noatime`.
    pub relatime: bool,
    /// `direct_io`: no descriptor uses the page cache, so reads are exact whatever other hosts do. Before Linux 6.6,
    /// shared mappings then fail with ENODEV.
    pub direct_io: bool,
    /// `noexec`.
    pub noexec: bool,
    /// `nosuid` (default): suid and sgid bits have no effect.
    pub nosuid: bool,
    /// `nodev` (default): device files cannot be opened.
    pub nodev: bool,
    /// `allow_other`: all users may access the mount, not only its owner. Permissions are checked either way. Default
    /// for root.
    pub allow_other: bool,
    /// `nonempty`: the mount point may hold files, which the mount hides.
    pub nonempty: bool,
    /// `ttl_ms=N`: how long the kernel may cache names and attributes that no lease covers. With 0 (default), changes
    /// by other clients are visible at once.
    pub ttl: Duration,
    /// `soft=SECONDS`: after the cluster has been unavailable for this long, calls fail and buffered data is lost. By
    /// default (`hard`) they wait indefinitely, as on NFS.
    pub soft: Option<Duration>,
    /// `bg`: if no OM answers, mount(8) returns, and the filesystem is mounted when one does. Default: `fg`.
    pub background: bool,
    /// `retry=MINUTES`: how long to wait for the first answer of an OM. Default: one minute, and no limit with `bg`.
    pub retry: Option<Duration>,
    /// `threads=N`: number of threads that read requests from the kernel.
    pub threads: usize,
    /// `busy_poll_us=N`: how long a thread polls for the next request while a program calls in a tight loop. With 0, it
    /// always sleeps.
    pub busy_poll: Duration,
    /// `dirty_mb=N`: upper bound of the limit of uncommitted data, here in bytes. Above that limit, writers wait.
    pub dirty_limit: usize,
    /// `cached_inodes=N`: number of cached inodes above which the mount evicts some. Each takes about 1.5 KiB.
    pub cached_inodes: usize,
    /// `read_ahead_mb=N`: the kernel's read-ahead window, here in bytes.
    pub read_ahead: usize,
    /// `cache_dir=DIR`: keeps data that was read in a cache below this directory.
    pub cache_dir: Option<PathBuf>,
    /// `cache_size=SIZE`: the disk space of that cache, in bytes. The default is 10 GiB.
    pub cache_size: Option<u64>,
    /// `read=follower`: lookups and listings go to all OMs in turn, and only the leader's replies are cached. With
    /// `read=leader`, they go to the leader. `None` leaves the choice to `ozone.client.follower.read.enabled`.
    pub follower_reads: Option<bool>,
    /// `rights=om`: the OM checks and audits each call, by the rules of all other interfaces. With `rights=kernel`
    /// (default), the kernel checks modes and POSIX ACLs.
    pub asks_om: bool,
    /// `default_permissions`: the kernel must check modes, which excludes `rights=om`.
    pub default_permissions: bool,
    /// `metrics=HOST:PORT`: where `ozone mount` serves its health and metrics.
    pub metrics: Option<HostPort>,
    /// The executable that runs a [reaper](crate::mount::reaper) beside this process. With neither that nor a guard, killing
    /// this process can leave a hung mount.
    pub reaper: Option<PathBuf>,
    /// Whether a guard will hold the [descriptors](crate::MountedFs::descriptors), from which another server can
    /// [take over](crate::take_over).
    pub has_guard: bool,
    /// Whether the mount locks its root, which must be a bucket, against all other mounts with this option.
    pub is_exclusive: bool,
}

impl Default for MountOptions {
    fn default() -> Self {
        let root = Uid::effective().is_root();
        Self {
            source: "ozone".to_owned(),
            subdir: String::new(),
            read_only: false,
            read_only_snapshots: false,
            sync: false,
            relatime: false,
            direct_io: false,
            noexec: false,
            nosuid: true,
            nodev: true,
            allow_other: root,
            nonempty: false,
            ttl: Duration::ZERO,
            soft: None,
            background: false,
            retry: None,
            threads: 4,
            busy_poll: Duration::from_micros(100),
            dirty_limit: (Machine::of_process().memory / 16).clamp(32 << 20, 1 << 30) as usize,
            cached_inodes: 160_000,
            // A page fault reads this much. Streams rely on the mount's own read-ahead.
            read_ahead: 1 << 20,
            cache_dir: None,
            cache_size: None,
            follower_reads: None,
            asks_om: false,
            default_permissions: false,
            metrics: None,
            reaper: None,
            has_guard: false,
            is_exclusive: false,
        }
    }
}

impl MountOptions {
    /// Returns `config` with the deadlines and the choice of OMs of this mount.
    pub fn client_config(&self, mut config: ClientConfig) -> ClientConfig {
        let deadline = self.soft.unwrap_or(FOREVER);
        (config.om_deadline, config.data_deadline) = (deadline, deadline);
        config.blocks.read_timeout = config.blocks.read_timeout.min(deadline);
        config.blocks.write_timeout = config.blocks.write_timeout.min(deadline);
        config.follower_reads = self.follower_reads.unwrap_or(config.follower_reads);
        config
    }

    /// Adds the options that the limits of the client's certificate imply.
    pub(super) fn apply_limits(&mut self, config: &ClientConfig) {
        self.read_only |= config.limits.read_only;
        // The kernel would let root pass every check.
        self.asks_om |= config.limits.squash_root;
    }

    /// Applies a comma-separated list of options. Ignores those meant for mount(8), fstab(5) or systemd.
    pub fn apply(&mut self, list: &str) -> Result<(), MountError> {
        list.split(',')
            .map(str::trim)
            .filter(|option| !option.is_empty())
            .try_for_each(|option| self.apply_one(option))
    }

    /// Returns whether the option limits access here or on other filesystems, and so must never be skipped.
    pub fn is_restriction(option: &str) -> bool {
        const NAMES: &str = "ro noexec nosuid nodev nosymfollow noallow_other allow_root rights snapshots sec uid gid \
                             umask fmask dmask mode subdir idmap context fscontext defcontext rootcontext";
        let name = option.split('=').next().unwrap_or_default();
        let name = name.strip_prefix("X-mount.").unwrap_or(name);
        NAMES.split(' ').any(|known| known == name)
    }

    fn apply_one(&mut self, option: &str) -> Result<(), MountError> {
        let (name, value) = option
            .split_once('=')
            .map_or((option, None), |(name, value)| (name, Some(value)));
        match (name, value) {
            ("ro", None) => self.read_only = true,
            ("rw", None) => self.read_only = false,
            ("snapshots", Some("ro")) => self.read_only_snapshots = true,
            ("snapshots", Some("rw")) => self.read_only_snapshots = false,
            ("subdir", Some(value)) if !value.is_empty() => value.clone_into(&mut self.subdir),
            ("sync" | "dirsync", None) => self.sync = true,
            ("async", None) => self.sync = false,
            ("relatime" | "atime", None) => self.relatime = true,
            ("noatime" | "norelatime", None) => self.relatime = false,
            ("direct_io", None) => self.direct_io = true,
            ("exec", None) => self.noexec = false,
            ("noexec", None) => self.noexec = true,
            ("suid", None) => self.nosuid = false,
            ("nosuid", None) => self.nosuid = true,
            ("dev", None) => self.nodev = false,
            ("nodev", None) => self.nodev = true,
            ("allow_other", None) => self.allow_other = true,
            ("noallow_other", None) => self.allow_other = false,
            ("nonempty", None) => self.nonempty = true,
            ("fsname", Some(value)) if !value.is_empty() => value.clone_into(&mut self.source),
            ("ttl_ms", Some(value)) => self.ttl = Duration::from_millis(number(option, value)?),
            ("hard", None) => self.soft = None,
            ("soft", None) => self.soft = Some(Duration::from_secs(60)),
            ("soft", Some(value)) => {
                let seconds = at_least_one(option, value)?;
                self.soft = Some(Duration::from_secs(seconds as u64));
            }
            ("bg", None) => self.background = true,
            ("fg", None) => self.background = false,
            ("retry", Some(value)) => {
                let minutes = at_least_one(option, value)? as u64;
                self.retry = Some(Duration::from_secs(minutes.saturating_mul(60)));
            }
            ("threads", Some(value)) => self.threads = at_least_one(option, value)?,
            ("busy_poll_us", Some(value)) => self.busy_poll = poll_window(option, value)?,
            ("dirty_mb", Some(value)) => self.dirty_limit = mebibytes(option, value)?,
            ("cached_inodes", Some(value)) => self.cached_inodes = at_least_one(option, value)?,
            ("read_ahead_mb", Some(value)) => self.read_ahead = mebibytes(option, value)?,
            ("cache_dir", Some(value)) => self.cache_dir = Some(absolute_path(option, value)?),
            ("cache_size", Some(value)) => self.cache_size = Some(cache_size(option, value)?),
            ("metrics", Some(value)) => self.metrics = Some(address(option, value)?),
            // Entries of fstab from release 0.4.0 may have it. Every read is verified.
            ("verify", Some("always" | "once")) => {}
            ("read", Some("follower")) => self.follower_reads = Some(true),
            ("read", Some("leader")) => self.follower_reads = Some(false),
            ("rights", Some("om")) => self.asks_om = true,
            ("rights", Some("kernel")) => self.asks_om = false,
            ("default_permissions", None) => self.default_permissions = true,
            // As in mount(8), later options override the implied ones.
            ("user" | "users", None) => self.apply("noexec,nosuid,nodev")?,
            ("owner" | "group", None) => self.apply("nosuid,nodev")?,
            (name, _) if is_ignored(name) => {}
            _ => {
                return Err(MountError::Option {
                    option: option.to_owned(),
                    expected: SUPPORTED_OPTIONS,
                });
            }
        }
        if self.asks_om && self.default_permissions {
            return Err(MountError::Option {
                option: option.to_owned(),
                expected: "either rights=om or default_permissions",
            });
        }
        Ok(())
    }
}

/// Effectively infinite, but small enough to add to a time without overflow.
const FOREVER: Duration = Duration::from_secs(100 * 365 * 86_400);

/// The mount options, as listed in errors and help texts.
pub const SUPPORTED_OPTIONS: &str = "subdir=PATH, ro, rw, sync, dirsync, async, direct_io, relatime, noatime, exec, noexec, suid, nosuid, dev, nodev, allow_other, noallow_other, nonempty, \
                     hard, soft (60 s), soft=SECONDS, fg, bg, retry=MINUTES, fsname=NAME, ttl_ms=N, threads=N, busy_poll_us=N, dirty_mb=N, read_ahead_mb=N, \
                     cache_dir=DIR, cache_size=SIZE, cached_inodes=N, metrics=HOST:PORT, read=leader, read=follower, snapshots=ro, snapshots=rw, rights=kernel or rights=om";

/// Whether the option is meant for another tool, or is always in effect.
fn is_ignored(name: &str) -> bool {
    const NAMES: &[&str] = &[
        "defaults",
        "auto",
        "noauto",
        "user",
        "nouser",
        "_netdev",
        "nofail",
        "nodiratime",
        "comment",
        "nogroup",
        "noowner",
        "nousers",
        "diratime",
        "nostrictatime",
        "lazytime",
        "nolazytime",
        "iversion",
        "noiversion",
        "silent",
        "loud",
        "nomand",
        "acl",
        "user_xattr",
    ];
    let is_for_others = name.starts_with("x-") || name.starts_with("X-");
    NAMES.contains(&name) || (is_for_others && !MountOptions::is_restriction(name))
}

fn number<T: std::str::FromStr>(option: &str, value: &str) -> Result<T, MountError> {
    value.parse().map_err(|_| MountError::Option {
        option: option.to_owned(),
        expected: "a whole number after '='",
    })
}

fn at_least_one(option: &str, value: &str) -> Result<usize, MountError> {
    match number(option, value)? {
        0 => Err(MountError::Option {
            option: option.to_owned(),
            expected: "1 or more after '='",
        }),
        number => Ok(number),
    }
}

fn address(option: &str, value: &str) -> Result<HostPort, MountError> {
    let address = HostPort::parse_with(value, 0)
        .ok()
        .filter(|it| it.port != 0);
    address.ok_or_else(|| MountError::Option {
        option: option.to_owned(),
        expected: "HOST:PORT after '='",
    })
}

fn absolute_path(option: &str, value: &str) -> Result<PathBuf, MountError> {
    value
        .starts_with('/')
        .then(|| value.into())
        .ok_or_else(|| MountError::Option {
            option: option.to_owned(),
            expected: "an absolute path after '='",
        })
}

fn cache_size(option: &str, value: &str) -> Result<u64, MountError> {
    let size = parse_size(value)
        .ok()
        .filter(|size| *size >= disk_cache::MIN_SIZE);
    size.ok_or_else(|| MountError::Option {
        option: option.to_owned(),
        expected: "64M or more after '=', such as 100G",
    })
}

fn poll_window(option: &str, value: &str) -> Result<Duration, MountError> {
    match number(option, value)? {
        micros @ 0..=1000 => Ok(Duration::from_micros(micros)),
        _ => Err(MountError::Option {
            option: option.to_owned(),
            expected: "0 to 1000 microseconds after '='",
        }),
    }
}

fn mebibytes(option: &str, value: &str) -> Result<usize, MountError> {
    at_least_one(option, value)?
        .checked_mul(1 << 20)
        .ok_or_else(|| MountError::Option {
            option: option.to_owned(),
            expected: "fewer MiB than the machine has",
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(list: &str) -> MountOptions {
        let mut options = MountOptions::default();
        options.apply(list).unwrap();
        options
    }

    #[test]
    fn mount_options_are_parsed() {
        let options = parsed("ro,noexec,nosuid,nodev,nonempty,allow_other");
        assert!(options.read_only && options.noexec && options.nosuid && options.nodev);
        assert!(options.nonempty && options.allow_other);
        let options = parsed("ttl_ms=500, threads=2,dirty_mb=64,read_ahead_mb=3,ro,rw");
        assert_eq!(options.ttl, Duration::from_millis(500));
        assert_eq!(
            (options.threads, options.dirty_limit, options.read_ahead),
            (2, 64 << 20, 3 << 20)
        );
        assert!(!options.read_only);
        assert!(parsed("sync").sync && !parsed("sync,async").sync);
        assert!(parsed("direct_io").direct_io && !parsed("defaults").direct_io);
        assert_eq!(parsed("fsname=om1:9862").source, "om1:9862");
        let soft = parsed("soft=90").client_config(ClientConfig::new(Vec::new()));
        assert_eq!(
            [soft.om_deadline, soft.data_deadline],
            [Duration::from_secs(90); 2]
        );
        assert!(parsed("bg").background && !parsed("bg,fg").background);
        assert_eq!(parsed("retry=2").retry, Some(Duration::from_secs(120)));
        assert_eq!(parsed("soft"), parsed("soft=60"));
        let short = parsed("soft=4").client_config(ClientConfig::new(Vec::new()));
        assert_eq!(short.blocks.write_timeout, Duration::from_secs(4));
        assert_eq!(parsed("soft=90,hard"), MountOptions::default());
        assert_eq!(parsed("verify=always,verify=once"), MountOptions::default());
    }

    #[test]
    fn nosuid_and_nodev_are_the_default() {
        for list in ["", "defaults", "suid,dev,nosuid,nodev"] {
            let options = parsed(list);
            assert!(options.nosuid && options.nodev, "{list}");
        }
        let options = parsed("suid,dev");
        assert!(!options.nosuid && !options.nodev);
    }

    #[test]
    fn checks_by_the_kernel_and_by_the_om_exclude_each_other() {
        assert!(parsed("default_permissions").apply("rights=om").is_err());
    }

    #[test]
    fn user_implies_noexec_unless_exec_follows() {
        assert!(parsed("user").noexec && !parsed("user,exec").noexec);
    }

    #[test]
    fn options_for_other_tools_are_ignored() {
        assert_eq!(
            parsed("defaults,_netdev,nofail,x-systemd.automount,noatime,acl,user_xattr"),
            MountOptions::default()
        );
        assert_eq!(parsed(""), MountOptions::default());
    }

    #[test]
    fn an_unknown_or_bad_option_is_named() {
        for list in [
            "colour=red",
            "X-mount.subdir=vol",
            "ttl_ms",
            "ttl_ms=soon",
            "threads=0",
            "busy_poll_us=1001",
            "dirty_mb=-1",
            "ro=1",
            "verify=never",
            "soft=",
            "cache_dir=relative",
            "cache_size=1024",
            "soft=0",
            "fsname=",
            "subdir=",
        ] {
            let error = MountOptions::default().apply(list).unwrap_err().to_string();
            assert!(error.contains(list), "{list}: {error}");
        }
    }
}
