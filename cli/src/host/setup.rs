//! `ozone init` and `ozone join`. Each step is idempotent, so a repetition completes an interrupted run.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::Args;
use ozone_common::clock::{Clock, SystemClock};
use ozone_common::report;
use ozone_config::{Config, HostPort, scm_nodes, source_of_route};
use ozone_proto::scm::{GetMembersResponse, Setting};
use ozone_security::join::{JoinRole, JoinToken, token_name};
use ozone_security::live::LiveCredentials;

use super::account::Tier;
use super::backup_key::BackupKey;
use super::control::{self, capture};
use super::credentials::{self, Holder};
use super::discovery::{self, MANAGERS};
use super::public::{self, PublicArgs};
use super::restore::RestoreArgs;
use super::service::{Service, port};
use super::site::{Host, HostArgs, Plan};
use super::token::{self, Kind};
use super::{block_on, fstab, members, preflight, settings, systemd};
use crate::{output, up};

pub(super) const JOIN_PORT_KEY: &str = "ozone.scm.security.service.address";
/// An address for documentation, which only the default route covers.
const ELSEWHERE: (Ipv4Addr, u16) = (Ipv4Addr::new(203, 0, 113, 1), 9);

/// Arguments of `ozone init`.
#[derive(Args)]
pub(crate) struct InitArgs {
    #[command(flatten)]
    own: SetupArgs,
    #[command(flatten)]
    restore: RestoreArgs,
}

#[derive(Args)]
struct SetupArgs {
    #[command(flatten)]
    host: HostArgs,
    /// Mounts the cluster on this directory, and adds the mount to /etc/fstab.
    #[arg(long, value_name = "DIR")]
    mount: Option<PathBuf>,
    #[command(flatten)]
    public: PublicArgs,
}

impl SetupArgs {
    fn check(&self, plan: &Plan) -> Result<()> {
        self.mount.as_deref().map(fstab::check).transpose()?;
        self.public.check_before_setup(plan)
    }
}

/// Arguments of `ozone join`.
#[derive(Args)]
pub(crate) struct JoinArgs {
    /// The name or IP address of a manager.
    #[arg(value_name = "ADDRESS")]
    manager: String,
    /// The join token from `ozone init` or `ozone host token`, or - to read it from standard input.
    token: String,
    #[command(flatten)]
    own: SetupArgs,
}

/// `ozone init`. Blocks.
pub(crate) fn init(args: &InitArgs, given: &Config) -> Result<()> {
    let InitArgs { own: args, restore } = args;
    let services = Kind::Manager
        .roles()
        .iter()
        .filter_map(Service::of_role)
        .collect();
    let plan = Plan::new(&args.host, given, services, !restore.is_requested(), || {
        source_of_route(SocketAddr::from(ELSEWHERE))
            .context("this host has no default route: name it with --address")
    })?;
    ensure!(
        plan.earlier
            .as_ref()
            .is_none_or(|host| host.runs(Service::Scm)),
        "this host has joined a cluster: `ozone host start` starts its services"
    );
    if let Some(shared) = &plan.shared {
        let datanodes = || Ok(usize::from(up::counts(&plan.host.dir)?.datanodes).max(1));
        let remedy = "use `ozone config set` once the other hosts have joined";
        settings::check_min_datanodes(shared, datanodes, remedy)?;
    }
    restore.check(&plan.host)?;
    if restore.dry_run {
        return restore.print_plan(&plan.host);
    }
    args.check(&plan)?;
    let _lock = prepare(&plan)?;
    let host = create(&plan, restore)?;
    finish(&host, args)?;
    if let Some(key) = BackupKey::ensure(&host, None)? {
        output::line(key.reveal()?)?;
    }
    print_invitations(&host)?;
    if restore.is_requested() {
        output::line(
            "Deletion is suspended. Join all other hosts, run `ozone admin fsck`, and continue with \"All managers are \
             lost\" in docs/operations/recovery.md.",
        )?;
    }
    Ok(())
}

/// Writes the configuration of the first host, and brings its services up.
pub(super) fn create(plan: &Plan, restore: &RestoreArgs) -> Result<Host> {
    up::hand_over(&plan.host.dir)?;
    if plan.earlier.is_none() {
        members::write(&plan.host, Vec::new(), vec![plan.host.address.clone()])?;
    }
    if let Some(shared) = &plan.shared {
        // SCM stores the copy with which it first starts.
        settings::write(&plan.host, &Setting::list(shared.clone()))?;
    }
    let host = install(plan)?;
    match credentials::completed(&host) {
        Some(_) => control::bring_up(&host, &host.services())?,
        None => found(&host, restore)?,
    }
    Ok(host)
}

/// Formats or restores, and starts the servers of the first host.
fn found(host: &Host, restore: &RestoreArgs) -> Result<()> {
    credentials::prepare(host)?;
    check_servers(host)?;
    restore.run(host)?;
    start_scm(host, "--init")?;
    if restore.is_requested() {
        apply_restored_settings(host)?;
    }
    // The first host has the authority, so it needs no token.
    let issue = [
        "admin",
        "cert",
        "join",
        "--as=om,datanode",
        "--host=*",
        "--valid=1h",
    ];
    capture(
        host.ozone()?
            .args(issue)
            .arg(credentials::join_file(&host.dir)),
    )?;
    // A restored SCM may stay in safe mode until the datanodes of other hosts have joined.
    start_servers(host, !restore.is_requested())?;
    let own = token::single(
        host,
        &[JoinRole::Gateway, JoinRole::Recon, JoinRole::Mount],
        Some(&host.address),
    )?;
    let scm = HostPort::new(host.address.as_str(), port(&host.config, JOIN_PORT_KEY)?);
    credentials::redeem(host, &scm.to_string(), &own)?;
    start_clients(host)?;
    credentials::complete(host, &restore.setup_name())
}

/// The gateway and the console of the first host have no certificates yet, which their check needs.
fn check_servers(host: &Host) -> Result<()> {
    let mut servers = host.services();
    servers.retain(|it| it.tier() == Tier::Servers);
    settings::check_setup(host, &servers)
}

/// Restarts SCM if its backup has other settings than it has started with.
fn apply_restored_settings(host: &Host) -> Result<()> {
    settings::write(host, &settings::of_restored_scm(host)?)?;
    if host.reloaded()?.config.cluster_values() == host.config.cluster_values() {
        return Ok(());
    }
    control::stop(host, &[Service::Scm])?;
    check_servers(host)?;
    control::start_scm(host)
}

/// `ozone join`. Blocks.
pub(crate) fn join(args: &JoinArgs, given: &Config) -> Result<()> {
    let token: JoinToken = match args.token.as_str() {
        "-" => std::io::stdin()
            .lines()
            .next()
            .context("standard input has no token")??
            .parse()?,
        text => text.parse()?,
    };
    ensure!(
        args.own.mount.is_none() || token.roles().contains(&JoinRole::Mount),
        "this token allows no mount: omit --mount, or use `ozone host token client`"
    );
    let manager = HostPort::parse_with(&args.manager, port(given, JOIN_PORT_KEY)?)?;
    let services = token.roles().iter().filter_map(Service::of_role).collect();
    let plan = Plan::new(&args.own.host, given, services, false, || {
        manager
            .resolve()
            .and_then(source_of_route)
            .with_context(|| format!("cannot reach {manager}"))
    })?;
    check_not_of_up(&plan)?;
    args.own.check(&plan)?;
    let _lock = prepare(&plan)?;
    let name = token_name(&token.digest());
    let host = match &plan.earlier {
        Some(host) if credentials::completed(host).as_ref() == Some(&name) => {
            control::bring_up(host, &host.services())?;
            host.clone()
        }
        _ => enrol(&plan, &manager, &token)?,
    };
    finish(&host, &args.own)
}

pub(super) fn check_not_of_up(plan: &Plan) -> Result<()> {
    ensure!(
        plan.earlier.is_some() || up::counts(&plan.host.dir)?.datanodes == 0,
        "{} holds a cluster of `ozone up`: grow it with `ozone init`, or name another --dir",
        plan.host.dir.display()
    );
    Ok(())
}

/// Starts the SCM and the OM of an interrupted join: the quorums may already depend on them.
pub(super) fn resume_quorums(plan: &Plan) -> Result<()> {
    match plan.earlier.as_ref().filter(|host| host.runs(Service::Scm)) {
        Some(earlier) => control::start(earlier, &[Service::Scm, Service::Om]),
        None => Ok(()),
    }
}

/// Redeems the token, and formats and starts the servers.
pub(super) fn enrol(plan: &Plan, manager: &HostPort, token: &JoinToken) -> Result<Host> {
    resume_quorums(plan)?;
    preflight::connect(manager)
        .context("no manager answers: check its address and the firewall")?;
    credentials::prepare(&plan.host)?;
    let GetMembersResponse {
        scms,
        oms,
        settings: stored,
        ..
    } = meet(&plan.host, manager, token)?;
    if let Some(stored) = stored {
        settings::write(&plan.host, &stored.values)?;
    }
    let write_members = || members::write(&plan.host, scms.clone(), oms.clone());
    write_members()?;
    let host = install(plan)?;
    // Until now, a running service could replace the file with one that lacks the new servers.
    write_members()?;
    settings::check_setup(&host, &host.services())?;
    if host.runs(Service::Scm) {
        start_scm(&host, "--bootstrap")?;
    }
    start_servers(&host, true)?;
    start_clients(&host)?;
    credentials::complete(&host, &token_name(&token.digest()))?;
    Ok(host)
}

/// Obtains the credentials and the members, and checks the clock and the network against them.
fn meet(host: &Host, manager: &HostPort, token: &JoinToken) -> Result<GetMembersResponse> {
    let own = credentials::redeem(host, &manager.to_string(), token)?;
    // The certificate of a manager names its IP address, but not every alias.
    let client = discovery::connect(
        host,
        vec![manager.resolve()?.to_string()],
        &LiveCredentials::new(own)?,
    )?;
    let clock = SystemClock::new();
    let members = control::poll("a leader of the OMs", || {
        let before = clock.wall_ms();
        let members = block_on(client.members(Default::default()))?;
        preflight::check_clock(before..=clock.wall_ms(), members.now_ms)?;
        Ok(Some(members).filter(|it| !it.oms.is_empty()))
    })?;
    preflight::check_reachable(host, Service::Scm, &members.scms)?;
    preflight::check_reachable(host, Service::Om, &members.oms)?;
    Ok(members)
}

/// Checks the host, and returns a lock against a second setup.
pub(super) fn prepare(plan: &Plan) -> Result<File> {
    preflight::run(plan)?;
    plan.host.lock()
}

fn install(plan: &Plan) -> Result<Host> {
    if plan.earlier.is_none() {
        // The units may run with the site file of the package.
        control::stop(&plan.host, &plan.host.services())?;
    }
    let host = plan.write()?;
    systemd::configure(&host)?;
    report!(
        "ozone: the checks have passed, and the configuration is in {}",
        host.conf_dir.display()
    );
    Ok(host)
}

/// Formats SCM with `option`, starts it, and issues the administrator's certificate.
fn start_scm(host: &Host, option: &str) -> Result<()> {
    capture(host.ozone()?.args(["scm", option]))?;
    control::start_scm(host)?;
    let file = Holder::Administrator.file(&host.dir);
    // A second certificate would leave the first on record as another holder.
    if file.exists() && capture(host.ozone()?.args(["admin", "cert", "renew"]).arg(&file)).is_ok() {
        return Ok(());
    }
    capture(
        host.ozone()?
            .args(["admin", "cert", "client", "root"])
            .arg(file),
    )
    .map(drop)
}

fn start_servers(host: &Host, awaits_scm: bool) -> Result<()> {
    if host.runs(Service::Om) {
        capture(host.ozone()?.args(["om", "--init"]))?;
    }
    let mut servers = host.services();
    servers.retain(|it| it.tier() == Tier::Servers && (awaits_scm || *it != Service::Scm));
    control::bring_up(host, &servers)
}

fn start_clients(host: &Host) -> Result<()> {
    let mut clients = host.services();
    clients.retain(|service| service.tier() == Tier::Web);
    control::bring_up(host, &clients)
}

/// Publishes, mounts, and prints the endpoints of the host.
fn finish(host: &Host, args: &SetupArgs) -> Result<()> {
    let host = &args.public.apply(&host.reloaded()?, false)?;
    let mount = args.mount.as_deref();
    mount.map(|dir| fstab::mount(host, dir)).transpose()?;
    let mut lines = vec![format!("{} is ready.", host.address)];
    lines.extend(public::describe(host)?);
    lines.push(format!(
        "  {:<8} {}",
        "root CA",
        credentials::root_file(host).display()
    ));
    lines.extend(mount.map(|dir| format!("  {:<8} {}", "mount", dir.display())));
    if !systemd::manages(host) && !host.services().is_empty() {
        lines.push(
            "systemd does not run the services: run `ozone host start` after each boot.".to_owned(),
        );
    }
    output::line(lines.join("\n"))
}

/// Prints the commands for the other hosts.
fn print_invitations(host: &Host) -> Result<()> {
    let missing = MANAGERS.saturating_sub(scm_nodes(&host.config)?.len());
    for (title, kind, count, option) in [
        (
            "Three copies need three hosts. On each further manager, run one line:",
            Kind::Manager,
            missing,
            "--disk DIR",
        ),
        (
            "On a host that only stores data:",
            Kind::Datanode,
            1,
            "--disk DIR",
        ),
        ("On a client:", Kind::Client, 1, "--mount /mnt/ozone"),
    ] {
        if count > 0 {
            output::line(format_args!("\n{title}"))?;
        }
        for _ in 0..count {
            let command = token::command(host, &token::single(host, kind.roles(), None)?);
            output::line(format_args!("  {command} {option}"))?;
        }
    }
    output::line(
        "\nEach token is secret, admits one host, and lasts a day. `ozone host token` prints more.",
    )
}
