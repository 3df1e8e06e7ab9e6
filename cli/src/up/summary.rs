//! The startup summary of `ozone up`: addresses and example commands.

use std::path::{Path, PathBuf};
use std::time::Duration;

use ozone_config::Config;
use ozone_config::public::has_web_tls;
use ozone_disk::{Disk, RealDisk};
use ozone_model::Redundancy;
use ozone_om::request::disk_space::RESERVE;
use ozone_security::settings::CLIENT_FILE;

use super::{Cluster, UpArgs};
use crate::error::describe;

const MIB: u64 = 1 << 20;

/// Formats the summary. The test harness parses it, and detects its end by the Ctrl-C line.
pub(super) fn text(
    args: &UpArgs,
    cluster: &Cluster,
    took: Duration,
    warning: Option<String>,
) -> String {
    let up = match warning {
        None => "up",
        Some(_) => "up for reading and deleting",
    };
    let mut lines = vec![format!(
        "Ozone is {up} in {:.1} s, data in {}",
        took.as_secs_f64(),
        args.dir.display()
    )];
    lines.extend(servers(cluster));
    lines.extend(survival(cluster));
    let mount = args.mount.as_ref();
    lines.extend(mount.map(|mount| format!("  mounted at  {}", mount.display())));
    lines.extend(warning.map(|warning| format!("Warning: {warning}")));
    lines.extend(examples(args, cluster));
    lines.push("Ctrl-C stops it; the data stays.".to_owned());
    lines.join("\n")
}

fn servers(cluster: &Cluster) -> Vec<String> {
    let line = |name: &str, client: &dyn std::fmt::Display, http: &dyn std::fmt::Display| {
        format!("  {name:<11} {client}   http://{http}/health")
    };
    let numbered = |kind: &str, at: usize| match at {
        0 => kind.to_owned(),
        _ => format!("{kind} {}", at + 1),
    };
    let oms = cluster
        .servers
        .oms
        .iter()
        .map(|om| om.addresses())
        .enumerate();
    let scms = cluster
        .servers
        .scms
        .iter()
        .map(|scm| scm.addresses())
        .enumerate();
    let oms = oms.map(|(at, om)| line(&numbered("OM", at), &om.client, &om.http));
    let scms = scms.map(|(at, scm)| line(&numbered("SCM", at), &scm.client, &scm.http));
    let mut lines: Vec<_> = oms.chain(scms).collect();
    for (n, datanode) in cluster.servers.datanodes.iter().enumerate() {
        let at = datanode.addresses();
        lines.push(line(&format!("datanode {}", n + 1), &at.client, &at.http));
    }
    let scheme = match has_web_tls(&cluster.config) {
        Ok(true) => "https",
        _ => "http",
    };
    let replication = cluster.config.get("ozone.server.default.replication");
    lines.push(format!(
        "  {:<11} {scheme}://{}",
        "S3",
        cluster.s3.address()
    ));
    lines.push(format!(
        "  {:<11} {scheme}://{}/webhdfs/v1",
        "HttpFS",
        cluster.httpfs.address()
    ));
    lines.extend(cluster.recon.as_ref().map(|recon| match recon {
        Ok(recon) => format!("  {:<11} {scheme}://{}", "console", recon.address()),
        Err(error) => format!("  {:<11} not running: {}", "console", describe(error)),
    }));
    lines.push(format!("  replication {}", replication.unwrap_or_default()));
    lines
}

/// Counts the copies of new data at the default replication. Writes that fill no stripe have three.
fn survival(cluster: &Cluster) -> Option<String> {
    let replication = cluster.config.get("ozone.server.default.replication")?;
    let copies = replication.parse::<Redundancy>().ok()?.staged().nodes();
    let losses = match copies.min(cluster.servers.datanodes.len()) {
        ..2 => "neither the loss of a datanode, nor of this machine",
        2 => "the loss of 1 datanode, but not of this machine",
        _ => "the loss of 2 datanodes, but not of this machine",
    };
    Some(format!("  new data    survives {losses}"))
}

fn examples(args: &UpArgs, cluster: &Cluster) -> Vec<String> {
    let through_mount = args.mount.as_ref().map(|mount| {
        let mount = mount.display();
        format!("Try:  mkdir -p {mount}/vol/bucket && echo hello > {mount}/vol/bucket/file")
    });
    let file = cluster.config.get(CLIENT_FILE);
    let identity = match file.filter(|file| !file.is_empty()) {
        Some(file) => format!(" --set ozone.security.enabled=true --set {CLIENT_FILE}={file}"),
        None => String::new(),
    };
    // A locally built binary is usually not in $PATH.
    let binary = std::env::current_exe().unwrap_or_else(|_| PathBuf::from("ozone"));
    let by_command = format!(
        "      {} sh --set ozone.om.address={}{identity} key cat vol/bucket/file",
        binary.display(),
        cluster.om_address
    );
    let sign_in = matches!(cluster.recon, Some(Ok(_))).then(|| {
        let site = args.dir.join("conf/ozone-site.xml");
        format!(
            "      {} --conf {} s3 createkey --console   # signs in to the console",
            binary.display(),
            site.display()
        )
    });
    through_mount
        .into_iter()
        .chain([by_command])
        .chain(sign_in)
        .collect()
}

/// Formats the space that must be freed before the cluster in `dir` accepts writes. Blocks.
pub(super) fn space_to_free(dir: &Path, config: &Config) -> String {
    let (capacity, available) = RealDisk
        .space(dir)
        .map_or((0, 0), |space| (space.total, space.available));
    let kept =
        ozone_datanode::Reserve::from_config(config).map_or(0, |reserve| reserve.of(capacity));
    let wanted = RESERVE.max(kept);
    // Never report 0 MiB: a write has just failed for lack of space.
    let bytes = wanted.saturating_sub(available).max(1);
    format!("{} MiB", bytes.div_ceil(MIB))
}
