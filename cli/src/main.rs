//! `ozone`: one binary for every server, the embedded cluster, the mount and the command line.

mod admin;
mod bundle;
mod clients;
mod conf;
mod csi;
mod daemon;
mod doctor;
mod error;
mod forwarder;
mod help;
mod host;
mod issuer;
mod mirror;
mod monitoring;
mod mount;
mod mount_limits;
mod notices;
mod otlp;
mod output;
mod people;
mod program;
mod rebuild;
mod recover;
mod signals;
mod status;
mod top;
mod up;
mod version;
mod webhook;

use std::ffi::OsString;
use std::io::{IsTerminal, Write};
use std::path::PathBuf;
use std::pin::Pin;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Error, Result};
use clap::error::ErrorKind;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use ozone_common::report;
use ozone_common::supervisor::Supervisor;
use ozone_config::{Config, ConfigSources};
use ozone_shell::{DebugArgs, FreonArgs, FsArgs, RepairArgs, S3Args, ShArgs, TenantArgs};
use ozone_telemetry::{LogFormat, LogOptions, init_logging};

use crate::error::{FAILED, fail};
use crate::host::credentials::Holder;
use crate::host::discovery::Process;
use crate::mount::{deaths, profile, warmup};
use crate::notices::Notices;

/// Exit code for a missing or unknown top-level command, as in Apache Ozone.
const NO_COMMAND: u8 = 1;

#[derive(Parser)]
#[command(
    name = "ozone",
    version,
    propagate_version = true,
    about = "A POSIX filesystem and an object store over the same bytes"
)]
struct Args {
    /// Configuration file. Default: ozone-site.xml in $OZONE_CONF_DIR, /etc/hadoop or /etc/ozone.
    #[arg(
        long,
        global = true,
        help_heading = "Global options",
        value_name = "FILE"
    )]
    conf: Option<PathBuf>,
    /// Sets a configuration key, overriding the file and the environment. May be repeated.
    #[arg(
        long = "set",
        short = 'D',
        global = true,
        help_heading = "Global options",
        value_name = "KEY=VALUE"
    )]
    sets: Vec<String>,
    /// Writes logs as JSON, one object per line.
    #[arg(long, global = true, help_heading = "Global options")]
    log_json: bool,
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Subcommand)]
enum Command {
    /// Runs a complete cluster in one process, and optionally mounts it.
    Up(up::UpArgs),
    /// Sets up this host as the first of a secure cluster, and prints the commands for the other hosts.
    Init(host::InitArgs),
    /// Adds this host to a cluster.
    Join(host::JoinArgs),
    /// Controls the services of this host. Invites, lists, restarts and removes hosts.
    #[command(subcommand)]
    Host(host::HostCommand),
    /// Shows and changes the settings of the cluster.
    Config(host::settings::ConfigArgs),
    /// Adds and replaces the data disks of this host.
    #[command(subcommand)]
    Disk(host::disk::DiskCommand),
    /// Adds, lists, disables and removes users, and explains their permissions.
    #[command(subcommand)]
    User(people::user::UserCommand),
    /// Adds groups, and changes their members.
    #[command(subcommand)]
    Group(people::group::GroupCommand),
    /// Manages roles, the identities that programs assume by signing in.
    #[command(subcommand)]
    Role(people::role::RoleCommand),
    /// Stores named policies, and attaches them to users, groups and roles.
    #[command(subcommand)]
    Policy(people::policy::PolicyCommand),
    /// Manages the trusted OpenID Connect issuers, and maps their claims to users, groups and roles.
    #[command(subcommand)]
    Issuer(issuer::IssuerCommand),
    /// Defines the addresses to which buckets can send their events.
    #[command(subcommand)]
    Webhook(webhook::WebhookCommand),
    /// Lets the S3 clients on this host exchange their tokens for access keys over plain HTTP.
    Forwarder(forwarder::ForwarderArgs),
    /// Mounts a cluster as a POSIX filesystem.
    Mount(mount::MountArgs),
    /// Fails the pending FUSE requests of a killed mount process, so that it can exit, and then closes its sessions.
    #[command(name = ozone_fs::reaper::COMMAND, hide = true)]
    MountReaper {
        /// Process id of the server. Without it, the server has died already.
        server: Option<i32>,
    },
    /// Waits for the server of a mount, for the CSI driver.
    #[command(name = ozone_csi::probe::COMMAND, hide = true)]
    MountProbe {
        /// The mount point.
        path: PathBuf,
    },
    /// Keeps the FUSE connections of mounts open while their processes are replaced. See `ozone mount
    /// --descriptor-store`.
    DescriptorStore {
        /// Path of the Unix socket on which it listens.
        socket: PathBuf,
    },
    /// Runs the CSI driver, which provides buckets to Kubernetes as volumes.
    Csi(csi::CsiArgs),
    /// Writes man pages and shell completions.
    #[command(hide = true)]
    GenerateDocs {
        /// Output directory, created if missing.
        dir: PathBuf,
    },
    /// Runs a Storage Container Manager (SCM), which manages datanodes and replication.
    Scm(daemon::ScmArgs),
    /// Runs an Ozone Manager (OM), which stores the namespace.
    Om(daemon::OmArgs),
    /// Runs a datanode, which stores data blocks.
    Datanode,
    /// Runs an S3 gateway.
    S3g,
    /// Runs HttpFS, a gateway for WebHDFS clients.
    Httpfs,
    /// Runs Recon, which serves the console and a REST API.
    Recon,
    /// Shows the health, the services and the space of a cluster on one screen. Its exit codes are those of `doctor`.
    Status(status::StatusArgs),
    /// Checks a cluster, and reports each problem with its cause, its effect and the command to run next.
    Doctor(doctor::DoctorArgs),
    /// Shows the throughput, latency, clients and tasks of a cluster.
    Top(top::TopArgs),
    /// Shows the calls, processes and files on which a mount spends its time. Ordinary users see only their own calls.
    Profile(profile::ProfileArgs),
    /// Lists the sessions of mounts, with their locks and waiters, or evicts one.
    #[command(subcommand)]
    Client(clients::ClientCommand),
    /// Reads files into the disk cache of their mount.
    Warmup(warmup::WarmupArgs),
    /// Runs administrative commands.
    Admin(admin::AdminArgs),
    /// Manages volumes, buckets, keys and snapshots.
    #[command(alias = "shell")]
    Sh(ShArgs),
    /// Runs Hadoop filesystem shell commands. See `ozone fs -help`.
    #[command(disable_help_flag = true)]
    Fs(FsArgs),
    /// Shows or follows the changes of a path, with their users.
    History(ozone_shell::HistoryArgs),
    /// Manages S3 access keys and bucket policies.
    S3(S3Args),
    /// Restores, lists or purges deleted and replaced files, and deleted directory trees.
    Undelete(ozone_shell::UndeleteArgs),
    /// Keeps a copy of a bucket in another cluster or in an S3 store.
    Mirror(mirror::MirrorArgs),
    /// Repairs the state of running servers.
    Repair(RepairArgs),
    /// Shows how data is stored.
    Debug(DebugArgs),
    /// Runs load tests.
    Freon(FreonArgs),
    /// Prints configuration values.
    Getconf(conf::GetconfArgs),
    /// Writes an ozone-site.xml with the keys that a cluster of separate servers needs.
    Genconf {
        /// An existing directory.
        dir: PathBuf,
    },
    /// Fails: multi-tenancy is not supported.
    #[command(hide = true)]
    Tenant(TenantArgs),
    /// Prints the version.
    Version,
}

impl Command {
    /// Whether the command reports its waits throughout. Servers and mounts log instead, and `top` owns the screen.
    fn has_notices(&self) -> bool {
        !matches!(
            self,
            Self::Up(_)
                | Self::Scm(_)
                | Self::Om(_)
                | Self::Datanode
                | Self::S3g
                | Self::Httpfs
                | Self::Recon
                | Self::Mount(_)
                | Self::Csi(_)
                | Self::Top(_)
                | Self::Host(host::HostCommand::Drain)
        )
    }
}

/// How long background tasks get to finish at exit.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);

fn main() -> ExitCode {
    let line: Vec<OsString> = std::env::args_os().collect();
    if mount::helper::is_invoked(&line) {
        return mount::helper::run(line);
    }
    let name = line
        .get(command_position(&line))
        .cloned()
        .unwrap_or_default();
    // The exit codes 1 and 2 of these commands describe the cluster.
    let is_check = name == "doctor"
        || name == "status"
        || (name == "admin" && line.iter().any(|word| word == "fsck"));
    let line = ozone_shell::expand_options(escape_fs_args(line));
    let args = match parse_args(&line) {
        Ok(args) => args,
        Err(error)
            if error.kind() == ErrorKind::InvalidSubcommand
                && Args::command().find_subcommand(&name).is_none() =>
        {
            eprint!("{error}");
            return ExitCode::from(NO_COMMAND);
        }
        Err(error) if is_check && error.use_stderr() => return doctor::usage_error(&error),
        Err(error) => error.exit(),
    };
    if let Err(error) = ozone_common::descriptors::raise_limit() {
        report!("cannot raise the limit on open files: {error}: set it with `ulimit -n`");
    }
    if let Err(error) = ozone_allocator::pool_large_buffers() {
        report!("cannot pool large buffers: {error}: remove oversize_threshold from MALLOC_CONF");
    }
    let runtime = match tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => return fail(Error::new(error).context("cannot start threads")),
    };
    let outcome = runtime.block_on(run(args));
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    // The error is the last line: threads that still run cannot log after it.
    let _stderr = outcome.is_err().then(|| std::io::stderr().lock());
    exit_now(outcome.unwrap_or_else(fail))
}

/// Parses by the grammar `top`, with all values of `--set` in their order. Of a global option, clap keeps only the values
/// of one subcommand, so this function gives each subcommand an option of its own.
fn parse_with(top: clap::Command, words: &[OsString]) -> Result<Args, clap::Error> {
    const ID: &str = "sets";
    fn add_below(command: clap::Command, option: &clap::Arg) -> clap::Command {
        command.mut_subcommands(|it| add_below(it.arg(option), option))
    }
    let mut top = top.mut_arg(ID, |it| it.global(false));
    let option = top.get_arguments().find(|it| it.get_id() == ID).cloned();
    if let Some(option) = option {
        top = add_below(top, &option);
    }
    let mut matches = top.try_get_matches_from_mut(words)?;
    let sets = std::iter::successors(Some(&matches), |it| Some(it.subcommand()?.1))
        .filter_map(|it| it.try_get_many::<String>(ID).ok()?)
        .flatten()
        .cloned()
        .collect();
    let args = Args::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut top))?;
    Ok(Args { sets, ..args })
}

/// Parses a command line. Adding the examples to the help takes as long as the rest of a short command, so only a request
/// for help or an error gets them.
fn parse_args(words: &[OsString]) -> Result<Args, clap::Error> {
    parse_with(Args::command(), words).or_else(|_| parse_with(help::command(), words))
}

/// Returns the index of the first word after the global options.
fn command_position(words: &[OsString]) -> usize {
    let mut at = 1;
    while let Some(word) = words.get(at).and_then(|word| word.to_str()) {
        at += match word {
            "--conf" | "--set" | "-D" => 2,
            word if word.starts_with('-') => 1,
            _ => break,
        };
    }
    at
}

/// Inserts `--` after `fs`. Hadoop's options have a single dash, so clap would otherwise parse them as its own.
fn escape_fs_args(mut words: Vec<OsString>) -> Vec<OsString> {
    let at = command_position(&words);
    if words.get(at).is_some_and(|word| word == "fs") {
        words.insert(at + 1, "--".into());
    }
    words
}

/// Exits without running exit handlers. Those would destroy RocksDB's globals while a thread may still be closing a
/// database, which aborts the process. All durable state is already on disk.
#[allow(unsafe_code)]
fn exit_now(code: ExitCode) -> ! {
    // A normal return from `main` ignores this error too.
    let _ = std::io::stdout().flush();
    let status = (0..=u8::MAX).find(|status| ExitCode::from(*status) == code);
    let status = i32::from(status.unwrap_or(FAILED));
    // SAFETY: takes no pointer, runs no code of this process, and does not return.
    unsafe { nix::libc::_exit(status) }
}

/// Makes the panic of a lasting task end the process like a crash, so that its peers take over. An orderly shutdown could
/// wait for the dead task.
fn exit_after_panic(command: &Command) {
    async fn watch() {
        let panic = Supervisor::of_process().failed().await;
        // The error is the last line.
        let _stderr = std::io::stderr().lock();
        exit_now(fail(Error::new(panic)))
    }
    // A mount stays, and fails its calls.
    if !matches!(command, Command::Mount(_)) {
        tokio::spawn(watch());
    }
}

/// Runs the processes that keep mounts alive, which must not depend on a configuration or a cluster.
async fn run_without_config(command: &Command, log_json: bool) -> Option<Result<ExitCode>> {
    let work: Pin<Box<dyn Future<Output = Result<ExitCode>> + '_>> = match command {
        Command::Mount(args) if !mount::is_server() => Box::pin(mount::guard::run(args)),
        Command::DescriptorStore { socket } => Box::pin(mount::store::run(socket)),
        Command::MountProbe { path } => Box::pin(async { Ok(ozone_csi::probe::run(path).await?) }),
        _ => return None,
    };
    let format = if log_json {
        LogFormat::Json
    } else {
        LogFormat::Text
    };
    Some(
        match init_logging(&LogOptions {
            format,
            file: None,
            level: None,
        }) {
            Ok(_) => work.await,
            Err(error) => Err(error.into()),
        },
    )
}

async fn run(mut args: Args) -> Result<ExitCode> {
    let Some(mut command) = args.command else {
        eprint!("{}", Args::command().render_help());
        return Ok(ExitCode::from(NO_COMMAND));
    };
    if let Command::MountReaper { server } = command {
        let reaped = deaths::run_reaper(server).await;
        // Skip the runtime's shutdown: a thread is still blocked reading FUSE requests.
        exit_now(reaped.map_or(ExitCode::from(FAILED), |()| ExitCode::SUCCESS));
    }
    if let Some(outcome) = run_without_config(&command, args.log_json).await {
        return outcome;
    }
    if let Command::GenerateDocs { dir } = &command {
        let written = help::generate_docs::run(help::command(), dir);
        return Ok(written.map_or_else(fail, |()| ExitCode::SUCCESS));
    }
    if let Command::Fs(fs) = &mut command {
        let generic = fs.take_generic();
        args.conf = generic.conf.map(PathBuf::from).or(args.conf);
        args.sets.extend(generic.sets);
    }
    if matches!(command, Command::Host(host::HostCommand::Run(_))) {
        host::create_conf_dir()?;
    }
    if let Command::Csi(csi) = &mut command {
        csi.pass_on(args.conf.as_deref(), &args.sets, args.log_json);
    }
    let mut sources = ConfigSources::of_process(args.conf, args.sets);
    sources.skips_package = matches!(command, Command::Up(_));
    if let Command::Doctor(doctor::DoctorArgs {
        bundle: Some(file), ..
    }) = command
    {
        return Ok(bundle::run(file, sources)
            .await
            .unwrap_or_else(doctor::unknown));
    }
    let loaded = match &command {
        Command::Host(host::HostCommand::Status { .. } | host::HostCommand::Stop { .. }) => {
            host::load_or_generated(&sources)
        }
        _ => Config::load(&sources),
    };
    let loaded = loaded.and_then(|config| Ok((otlp::start(&config)?, config)));
    let (exporter, config) = match loaded {
        Ok(loaded) => loaded,
        Err(error) if matches!(command, Command::Doctor(_) | Command::Status(_)) => {
            return Ok(doctor::unknown(error));
        }
        Err(error) if matches!(&command, Command::Admin(admin) if admin.is_check()) => {
            return Ok(doctor::unknown(error));
        }
        Err(error) => return Err(error.into()),
    };
    if matches!(
        command,
        Command::Up(_)
            | Command::Init(_)
            | Command::Join(_)
            | Command::Host(host::HostCommand::Run(_))
            | Command::Scm(_)
            | Command::Om(_)
            | Command::Datanode
            | Command::S3g
            | Command::Httpfs
            | Command::Recon
    ) {
        config.check_for_server()?;
    }
    // Scripts take any output of these on stderr for a failure.
    let is_quiet =
        matches!(command, Command::Sh(_) | Command::Fs(_)) && !std::io::stderr().is_terminal();
    if let Some(warning) = config.warning().filter(|_| !is_quiet) {
        report!("ozone: warning: {warning}");
    }
    let format = if args.log_json {
        LogFormat::Json
    } else {
        LogFormat::Text
    };
    let config = adapt_to_host(&command, config)?;
    exit_after_panic(&command);
    if args.log_json {
        Notices::use_log();
        // These commands have no log otherwise.
        if command.has_notices() {
            init_logging(&LogOptions {
                format,
                file: None,
                level: Some("ozone::notices=warn".into()),
            })?;
        }
    }
    let notices = command.has_notices().then(Notices::start);
    let outcome = dispatch(command, config, format).await;
    drop(notices);
    if let Some(exporter) = exporter {
        exporter.flush().await;
    }
    outcome
}

/// On a host of `ozone init` or `ozone join`: selects the user and the client file of `command`, and follows the members.
fn adapt_to_host(command: &Command, mut config: Config) -> Result<Config> {
    use host::Tier::{Servers, Web};
    let (tier, holders, process): (_, &[Holder], _) = match command {
        Command::Up(_)
        | Command::Init(_)
        | Command::Join(_)
        | Command::Host(_)
        | Command::Disk(_) => {
            return Ok(config);
        }
        Command::Scm(_) | Command::Om(_) => (Some(Servers), &[], None),
        Command::Datanode => (Some(Servers), &[], Some(Process::Datanode)),
        Command::S3g | Command::Httpfs => (Some(Web), &[Holder::Gateway], Some(Process::Client)),
        Command::Recon => (Some(Web), &[Holder::Recon], Some(Process::Client)),
        Command::Mount(_) => (None, &[Holder::Mount], Some(Process::Client)),
        Command::Csi(csi) => (None, csi.holders(), Some(Process::Client)),
        _ => (None, &[Holder::Administrator, Holder::Mount], None),
    };
    if let Some(tier) = tier {
        host::become_service_user(&config, tier)?;
        config = host::with_audit_dir(config, tier)?;
    }
    let config = host::credentials::select(config, holders)?;
    if let Some(process) = process {
        let service = match command {
            Command::Datanode => Some(host::Service::Datanode),
            Command::S3g => Some(host::Service::S3g),
            Command::Recon => Some(host::Service::Recon),
            _ => None,
        };
        host::discovery::spawn(&config, process, service);
    }
    Ok(config)
}

async fn dispatch(command: Command, config: Config, format: LogFormat) -> Result<ExitCode> {
    let log = |file| {
        init_logging(&LogOptions {
            format,
            file,
            level: None,
        })
    };
    let outcome = match command {
        Command::Up(up) => {
            let dir = up.dir.clone();
            up::prepare_dir(&dir).map_err(|error| up::explain(&dir, error))?;
            let outcome = match log(Some(dir.join("ozone.log"))) {
                Ok(()) => up::run(up, config).await,
                Err(error) => Err(up::explain_log_error(&error)),
            };
            outcome.map_err(|error| up::explain(&dir, error))
        }
        Command::Init(init) => daemon::blocking(move || host::init(&init, &config)).await?,
        Command::Join(join) => daemon::blocking(move || host::join(&join, &config)).await?,
        Command::Config(args) => {
            daemon::blocking(move || host::settings::run(&args, &config)).await?
        }
        Command::Disk(disk) => daemon::blocking(move || host::disk::run(&disk, config)).await?,
        Command::Host(host) if !matches!(host, host::HostCommand::Drain) => {
            return host::run(host, config).await;
        }
        Command::Sh(sh) => return Ok(ozone_shell::run_sh(sh, &config).await),
        Command::Fs(fs) => return Ok(ozone_shell::run_fs(fs, &config).await),
        Command::History(args) => return Ok(ozone_shell::run_history(args, &config).await),
        Command::S3(s3) => return Ok(ozone_shell::run_s3(s3, &config).await),
        Command::Undelete(args) => return Ok(ozone_shell::run_undelete(args, &config).await),
        Command::Freon(freon) => {
            return Ok(ozone_shell::run_freon(freon, &config, version::REVISION).await);
        }
        Command::Client(client) => {
            return Ok(admin::as_request(clients::run(client, &config)).await);
        }
        Command::Debug(debug) => return Ok(ozone_shell::run_debug(debug, &config).await),
        Command::Admin(admin) => return Ok(admin::run(admin, config).await),
        Command::Status(status) => return Ok(status::run(&status, config).await),
        Command::Doctor(doctor) => return Ok(doctor::run(&doctor, config).await),
        Command::Mirror(command) => return mirror::run(command, &config).await,
        Command::Top(top) => top::run(&top, config).await,
        Command::User(command) => Box::pin(people::user::run(command, config)).await,
        Command::Group(command) => Box::pin(people::group::run(command, config)).await,
        Command::Role(command) => Box::pin(people::role::run(command, config)).await,
        Command::Policy(command) => Box::pin(people::policy::run(command, config)).await,
        Command::Issuer(command) => Box::pin(issuer::run(command, config)).await,
        Command::Webhook(command) => Box::pin(webhook::run(command, config)).await,
        Command::Forwarder(args) => Box::pin(forwarder::run(args)).await,
        Command::Warmup(warmup) => warmup::run(warmup).await,
        Command::Profile(profile) => profile::run(&profile).await,
        Command::Repair(repair) => return Ok(ozone_shell::run_repair(repair, &config).await),
        Command::Getconf(getconf) => return Ok(conf::run(&getconf, &config)),
        Command::Genconf { dir } => conf::generate(&dir),
        Command::Tenant(tenant) => return Ok(tenant.run()),
        Command::Version => version::print(),
        daemon => match log(None) {
            Ok(()) => match daemon {
                Command::Scm(scm) => daemon::scm(scm, config).await,
                Command::Om(om) => daemon::om(om, config).await,
                Command::Datanode => daemon::datanode(config).await,
                Command::Host(drain) => host::run(drain, config).await.map(drop),
                Command::S3g => daemon::s3g(config).await,
                Command::Httpfs => daemon::httpfs(config).await,
                Command::Recon => daemon::recon(config).await,
                Command::Csi(csi) => Box::pin(csi::run(csi, config)).await,
                Command::Mount(mount) => Box::pin(mount::server::run(mount, config)).await,
                _ => Ok(()),
            },
            Err(error) => Err(error.into()),
        },
    };
    outcome.map(|()| signals::exit_code())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn escaped(line: &str) -> String {
        let words = escape_fs_args(line.split(' ').map(OsString::from).collect());
        let words = words.iter().map(|word| word.to_string_lossy());
        words.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn arguments_after_fs_are_escaped() {
        for (line, expected) in [
            ("ozone fs -D a=b -ls", "ozone fs -- -D a=b -ls"),
            (
                "ozone --set a=b --log-json fs -h",
                "ozone --set a=b --log-json fs -- -h",
            ),
            ("ozone -D fs sh fs", "ozone -D fs sh fs"),
            ("ozone sh volume create fs", "ozone sh volume create fs"),
            ("ozone", "ozone"),
        ] {
            assert_eq!(escaped(line), expected);
        }
    }

    #[test]
    fn the_command_line_is_consistent() {
        Args::command().debug_assert();
    }

    #[test]
    fn every_command_prints_the_version() {
        for line in [
            "--version",
            "-V",
            "sh --version",
            "sh volume -V",
            "sh volume create --version",
            "sh key list -V",
            "freon ockg -V",
            "om -V",
        ] {
            let words = ["ozone"].into_iter().chain(line.split(' '));
            let error_kind = Args::try_parse_from(words).err().map(|error| error.kind());
            assert_eq!(error_kind, Some(ErrorKind::DisplayVersion), "{line}");
        }
    }

    #[test]
    fn settings_count_at_each_level_of_subcommands() {
        let line = "ozone --set a=1 sh -D b=2 volume --set=c=3 list -Da=4";
        let words = Vec::from_iter(line.split(' ').map(OsString::from));
        assert_eq!(
            parse_args(&words).unwrap().sets,
            ["a=1", "b=2", "c=3", "a=4"]
        );
    }

    /// Runs itself again as the process that exits.
    #[tokio::test]
    async fn the_panic_of_a_lasting_task_ends_a_server() {
        const NAME: &str = "tests::the_panic_of_a_lasting_task_ends_a_server";
        const IS_CHILD: &str = "IS_PANICKING_CHILD";
        if std::env::var_os(IS_CHILD).is_some() {
            exit_after_panic(&Command::Datanode);
            Supervisor::of_process().spawn::<()>("faulty", async { panic!("a fault") });
            std::future::pending::<()>().await;
        }
        let mut child = tokio::process::Command::new(std::env::current_exe().unwrap());
        child.args(["--exact", NAME, "--nocapture"]);
        child.env(IS_CHILD, "1").kill_on_drop(true);
        let ended = tokio::time::timeout(Duration::from_secs(60), child.output()).await;
        let output = ended.expect("the process survives").unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(i32::from(FAILED)), "{stderr}");
        let error = "ozone: the task faulty has panicked (a fault)";
        assert!(
            stderr.lines().last().unwrap().starts_with(error),
            "{stderr}"
        );
    }
}
