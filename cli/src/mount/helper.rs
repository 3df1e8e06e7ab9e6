//! `mount.ozone`: the program that mount(8) runs for filesystems of type `ozone`, from `/etc/fstab` too.
//!
//! The helper starts `ozone mount` and returns once the filesystem is mounted. Until then both belong to the same
//! terminal: errors of `ozone mount` appear there, and Ctrl-C ends both. `ozone mount` then moves to a session of its
//! own, logs to its standard output, and writes one byte to its standard input, a pipe that the helper reads.
//! With `bg` it does so early, if no OM answers.

use std::ffi::{OsStr, OsString};
use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, ExitStatus, Stdio};
use std::sync::LazyLock;

use clap::Parser;
use nix::sched::{CloneFlags, setns, unshare};
use nix::unistd::{dup2_stderr, dup2_stdin, setsid};
use ozone_common::report;
use ozone_fs::{MountError, MountOptions, reaper};
use ozone_telemetry::LOG_LEVEL_ENV;

use crate::mount::split_source;
use crate::program;

/// The program's name, by which mount(8) finds it.
const NAME: &str = "mount.ozone";
/// Its name for the type that the mount table shows.
const FUSE_NAME: &str = "mount.fuse.ozone";
/// Environment variable that is set for an `ozone mount` started by the helper. Its value is the path of the helper.
const HELPER_ENV: &str = "OZONE_MOUNT_HELPER";
/// Configuration of the packages, used unless `conf=` or `OZONE_CONF_DIR` names another one.
const SITE_FILE: &str = "/etc/ozone/ozone-site.xml";

/// Default log level, without `-v` or an override in the environment. mount(8) is silent on success.
const QUIET: &str = "warn,fuser::mnt=error";

/// Exit codes of mount(8): wrong usage, a system error, and a failed mount.
const USAGE: u8 = 1;
const SYSTEM: u8 = 2;
const FAILED: u8 = 32;

/// Arguments of `mount.ozone`.
#[derive(Debug, Parser)]
#[command(
    name = NAME,
    version,
    about = "Mounts the namespace of an Ozone cluster for mount(8)",
    after_help = "Example /etc/fstab entry:\n\n\
                  om1:9862:/vol/bucket /mnt/ozone ozone _netdev,nofail 0 0"
)]
pub(crate) struct HelperArgs {
    /// OM addresses as host[:port], separated by commas. The default port is 9862. May end in :/PATH, the
    /// volume, bucket or directory to mount.
    source: String,
    /// Directory to mount on. The mount hides its content.
    directory: PathBuf,
    /// Ignore unknown or invalid options, except those that restrict access.
    #[arg(short = 's')]
    sloppy: bool,
    /// Check the options without mounting.
    #[arg(short = 'f')]
    fake: bool,
    /// Ignored: /etc/mtab is never written.
    #[arg(short = 'n')]
    _no_mtab: bool,
    /// Print the mount command and enable verbose logging.
    #[arg(short = 'v')]
    verbose: bool,
    /// Mount read-only, as -o ro does.
    #[arg(short = 'r')]
    read_only: bool,
    /// Mount read-write, as -o rw does.
    #[arg(short = 'w')]
    read_write: bool,
    /// Mount in the mount namespace of this file, such as /proc/PID/ns/mnt.
    #[arg(short = 'N', value_name = "NAMESPACE")]
    namespace: Option<PathBuf>,
    /// Ignored: the type is always fuse.ozone.
    #[arg(short = 't', value_name = "TYPE")]
    _type: Option<String>,
    /// Options of `ozone mount`, plus conf=FILE (configuration file) and log=FILE (log of the running mount). Without
    /// log=FILE, the log goes to the journal under systemd and is discarded otherwise. remount changes ro, noexec,
    /// nosuid and nodev of a running mount, and restarts its FUSE daemon with the installed release.
    #[arg(short = 'o', value_name = "OPTIONS")]
    options: Vec<String>,
}

#[derive(Debug, thiserror::Error)]
enum HelperError {
    #[error(transparent)]
    Option(#[from] MountError),
    #[error("{context}: {source}")]
    System { context: String, source: io::Error },
    #[error("mount failed: `ozone mount` terminated with {0}")]
    NotMounted(ExitStatus),
    #[error(transparent)]
    NotRemounted(MountError),
}

impl HelperError {
    fn code(&self) -> u8 {
        match self {
            Self::Option(_) => USAGE,
            Self::System { .. } => SYSTEM,
            Self::NotMounted(_) | Self::NotRemounted(_) => FAILED,
        }
    }
}

fn system(context: impl Display) -> impl FnOnce(io::Error) -> HelperError {
    let context = context.to_string();
    move |source| HelperError::System { context, source }
}

/// Whether the command line is for the helper. The reaper of a mount is not: it runs under the name of the executable,
/// which is `mount.ozone` where that is a copy instead of a link.
pub(crate) fn is_invoked(words: &[OsString]) -> bool {
    let program = words.first().and_then(|word| Path::new(word).file_name());
    let is_reaper = words.get(1).is_some_and(|word| word == reaper::COMMAND);
    [NAME, FUSE_NAME]
        .iter()
        .any(|name| program == Some(OsStr::new(name)))
        && !is_reaper
}

/// Runs the helper; returns an exit code of mount(8).
pub(crate) fn run(words: Vec<OsString>) -> ExitCode {
    let args = match HelperArgs::try_parse_from(words) {
        Ok(args) => args,
        Err(error) => {
            // If printing fails, the exit code still reports the error.
            let _ = error.print();
            return ExitCode::from(if error.use_stderr() { USAGE } else { 0 });
        }
    };
    match mount(&args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            report!("{NAME}: {error}");
            ExitCode::from(error.code())
        }
    }
}

/// Returns when the filesystem is mounted.
fn mount(args: &HelperArgs) -> Result<(), HelperError> {
    let mut options = Options::parse(args)?;
    options.conf = options.conf.or_else(installed_site_file);
    let mut command = options.command(args)?;
    if args.verbose {
        report!("{NAME}: {command:?}");
    }
    if args.fake {
        return Ok(());
    }
    let (mut mounted, report) = io::pipe().map_err(system("pipe"))?;
    command.stdin(report).stdout(options.log()?);
    if let Some(namespace) = &args.namespace {
        enter(namespace).map_err(system(namespace.display()))?;
    }
    if options.remount {
        let (_, base) = split_source(&args.source);
        return ozone_fs::remount(&args.directory, base, &options.mount.join(","))
            .map_err(HelperError::NotRemounted);
    }
    let mut child = command
        .spawn()
        .map_err(system("cannot start `ozone mount`"))?;
    // Close this copy of the write end, so that the read sees EOF when the child exits.
    drop(command);
    if mounted.read_exact(&mut [0]).is_ok() {
        return Ok(());
    }
    let ended = child.wait().map_err(system("wait"))?;
    Err(HelperError::NotMounted(ended))
}

/// Enters a mount namespace, for this thread and the processes that it starts.
fn enter(namespace: &Path) -> io::Result<()> {
    let namespace = File::open(namespace)?;
    // setns refuses a thread that shares its root directory, and the allocator has threads of its own.
    unshare(CloneFlags::CLONE_FS)?;
    setns(namespace, CloneFlags::CLONE_NEWNS)?;
    Ok(())
}

fn installed_site_file() -> Option<PathBuf> {
    let named = std::env::var_os("OZONE_CONF_DIR").is_some_and(|dir| !dir.is_empty());
    let installed = Path::new(SITE_FILE);
    (!named && installed.exists()).then(|| installed.to_owned())
}

/// The merged options of all `-o` arguments.
#[derive(Debug, Default, PartialEq, Eq)]
struct Options {
    /// `conf=FILE`.
    conf: Option<PathBuf>,
    /// `log=FILE`.
    log: Option<PathBuf>,
    /// `remount`.
    remount: bool,
    /// Options of `ozone mount`.
    mount: Vec<String>,
}

impl Options {
    fn parse(args: &HelperArgs) -> Result<Self, MountError> {
        let mut options = Self::default();
        let lists = args.options.iter().flat_map(|list| list.split(','));
        for option in lists.map(str::trim).filter(|option| !option.is_empty()) {
            match option.split_once('=') {
                Some(("conf", file)) => options.conf = Some(file.into()),
                Some(("log", file)) => options.log = Some(file.into()),
                None if option == "remount" => options.remount = true,
                // For a remount, mount(8) copies these from the mount table.
                Some(("user_id" | "group_id", _)) => {}
                _ => match MountOptions::default().apply(option) {
                    Ok(()) => options.mount.push(option.to_owned()),
                    Err(_) if args.sloppy && !MountOptions::is_restriction(option) => {}
                    Err(error) => return Err(error),
                },
            }
        }
        let flags = [(args.read_only, "ro"), (args.read_write, "rw")];
        let given = flags.into_iter().filter(|(given, _)| *given);
        options.mount.extend(given.map(|(_, flag)| flag.to_owned()));
        Ok(options)
    }

    /// The `ozone mount` that serves the filesystem. It runs in `/`, so all paths are absolute.
    fn command(&self, args: &HelperArgs) -> Result<Command, HelperError> {
        let absolute = |path: &Path| std::path::absolute(path).map_err(system(path.display()));
        let mut command = Command::new("/proc/self/exe");
        command.arg0("ozone");
        if let Some(conf) = &self.conf {
            command.arg("--conf").arg(absolute(conf)?);
        }
        command.args([
            "mount",
            "-o",
            "nonempty",
            "-o",
            &self.mount.join(","),
            "--",
            &args.source,
        ]);
        command.arg(absolute(&args.directory)?);
        command
            .current_dir("/")
            .env(HELPER_ENV, program::installed());
        if !args.verbose && std::env::var_os(LOG_LEVEL_ENV).is_none() {
            command.env(LOG_LEVEL_ENV, QUIET);
        }
        Ok(command)
    }

    /// Returns the log destination of the running mount. Without `log=FILE` it is the journal, if systemd runs the
    /// mount. Any other stderr must not be inherited: `mount 2>&1 | cat` would block until the unmount.
    fn log(&self) -> Result<Stdio, HelperError> {
        match &self.log {
            Some(path) => {
                let file = File::options().create(true).append(true).open(path);
                file.map(Stdio::from).map_err(system(path.display()))
            }
            None if stderr_is_journal() => Ok(io::stderr().into()),
            None => Ok(Stdio::null()),
        }
    }
}

/// Whether standard error is the socket to the journal that systemd names in the environment, by device and inode.
fn stderr_is_journal() -> bool {
    let journal = std::env::var("JOURNAL_STREAM").unwrap_or_default();
    std::fs::metadata("/proc/self/fd/2")
        .is_ok_and(|stderr| journal == format!("{}:{}", stderr.dev(), stderr.ino()))
}

/// Returns [`program::installed`] of the helper that has started this process, or else of this process.
pub(crate) fn installed_program() -> PathBuf {
    std::env::var_os(HELPER_ENV)
        .map_or_else(program::installed, |it| program::known_as(it.as_ref()))
}

/// Lets the helper that started this process, if any, exit with success, and detaches from it. Returns false if the
/// helper has exited before, in which case the caller must not stay mounted. Idempotent.
pub(crate) fn release() -> bool {
    static IS_RELEASED: LazyLock<bool> = LazyLock::new(|| {
        let warn = |error: &io::Error| {
            tracing::warn!(%error, "cannot report the mount to mount.ozone: unmounting");
        };
        std::env::var_os(HELPER_ENV).is_none() || detach().inspect_err(warn).is_ok()
    });
    *IS_RELEASED
}

/// The part of [`release`] for the server, which has inherited the standard error of the helper.
pub(crate) fn release_stderr() {
    if std::env::var_os(HELPER_ENV).is_some()
        && let Err(error) = dup2_stderr(io::stdout())
    {
        tracing::warn!(%error, "cannot move the log away from the standard error of mount.ozone");
    }
}

fn detach() -> io::Result<()> {
    setsid()?;
    dup2_stderr(io::stdout())?;
    let mut helper = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    dup2_stdin(File::open("/dev/null")?)?;
    helper.write_all(b"\n")
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    fn args(line: &str) -> HelperArgs {
        let words = [NAME].into_iter().chain(line.split_whitespace());
        HelperArgs::try_parse_from(words).unwrap()
    }

    fn options(line: &str) -> Result<Options, MountError> {
        Options::parse(&args(line))
    }

    #[test]
    fn program_name_selects_the_helper_except_for_the_reaper() {
        let is_invoked = |line: &str| {
            let words: Vec<_> = line.split(' ').map(OsString::from).collect();
            is_invoked(&words)
        };
        assert!(is_invoked("/sbin/mount.ozone om /mnt"));
        assert!(is_invoked("mount.ozone") && is_invoked("mount.fuse.ozone"));
        assert!(!is_invoked("/usr/bin/ozone mount om /mnt"));
        assert!(!is_invoked("/sbin/mount.ozone mount-reaper 17"));
    }

    #[test]
    fn parses_the_arguments_of_mount() {
        HelperArgs::command().debug_assert();
        let all = args("om1,om2:9862 /mnt -sfnv -o rw,_netdev -t fuse.ozone -N /proc/7/fd/3");
        assert_eq!(all.source, "om1,om2:9862");
        assert_eq!(all.directory, Path::new("/mnt"));
        assert!(all.sloppy && all.fake && all.verbose);
        assert_eq!(all.namespace.as_deref(), Some(Path::new("/proc/7/fd/3")));
        assert!(HelperArgs::try_parse_from([NAME, "om"]).is_err());
    }

    #[test]
    fn accepts_fstab_options_and_forwards_mount_options() {
        let fstab =
            "-o defaults,_netdev,nofail,noauto,user=bilbo,group,x-systemd.automount,comment=a";
        let command = |line: &str| {
            let args = args(line);
            let command = Options::parse(&args).unwrap().command(&args).unwrap();
            let words = command.get_args().map(OsStr::to_string_lossy);
            words.collect::<Vec<_>>().join(" ")
        };
        assert!(command(&format!("om /mnt {fstab}")).ends_with(" -- om /mnt"));
        assert_eq!(
            command("om /mnt -r -o conf=/etc/o.xml,threads=8,silent -o ttl_ms=5"),
            "--conf /etc/o.xml mount -o nonempty -o threads=8,silent,ttl_ms=5,ro -- om /mnt"
        );
        let relative = std::path::absolute("mnt").unwrap();
        assert!(command("om mnt").ends_with(&relative.display().to_string()));
    }

    #[test]
    fn an_unknown_option_is_refused_unless_mount_is_sloppy() {
        let error = options("om /mnt -o colour=red").unwrap_err();
        assert!(error.to_string().contains("colour=red"), "{error}");
        assert_eq!(HelperError::from(error).code(), USAGE);
        let sloppy = options("om /mnt -s -o colour=red,ro").unwrap();
        assert_eq!(sloppy.mount, ["ro"]);
        for restriction in ["rights=OM", "umask=077", "nosymfollow"] {
            assert!(options(&format!("om /mnt -s -o {restriction}")).is_err());
        }
    }
}
