//! The directory `credentials` of a host: a client file for each of its roles.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use ozone_config::Config;
use ozone_rpc::channel::ClientIdentity;
use ozone_scm::ScmOptions;
use ozone_security::credentials::{Credentials, to_pem};
use ozone_security::identity::Subject;
use ozone_security::join::{JoinToken, Joined};
use ozone_security::settings::{CLIENT_FILE, client_identity};
use ozone_security::signer::Signer;
use ozone_security::summary::Summary;

use super::account::Tier;
use super::site::Host;
use super::{block_on, files};

pub(super) const DIR: &str = "credentials";
/// Holds the result of a token until the setup is complete.
pub(super) const PENDING: &str = "credentials/pending";
const CLUSTER_ID: &str = "credentials/cluster-id";
/// Names the last setup that was completed.
const COMPLETED: &str = "credentials/completed";
/// The target of [`root_file`], in the directory that the services may change.
pub(super) const ROOTS: &str = "cluster/ca.crt";

/// The user of a client file.
#[derive(Clone, Copy)]
pub(crate) enum Holder {
    Administrator,
    Gateway,
    Mount,
    Recon,
}

impl Holder {
    fn tier(self) -> Tier {
        match self {
            Self::Administrator | Self::Mount => Tier::Servers,
            Self::Gateway | Self::Recon => Tier::Web,
        }
    }

    /// `dir` is that of its tier.
    pub(super) fn file(self, dir: &Path) -> PathBuf {
        dir.join(DIR).join(match self {
            Self::Administrator => "admin.pem",
            Self::Gateway => "gateway.pem",
            Self::Mount => "mount.pem",
            Self::Recon => "recon.pem",
        })
    }
}

/// Unless a client file is configured, selects the first among those of `holders` that this process may read.
pub(crate) fn select(config: Config, holders: &[Holder]) -> Result<Config> {
    if config.is_set(CLIENT_FILE) || Tier::Servers.dir(&config).is_none() {
        return Ok(config);
    }
    let found = holders
        .iter()
        .filter_map(|it| Some(it.file(it.tier().dir(&config)?)))
        .find(|file| File::open(file).is_ok());
    Ok(config.with(found.map(|file| (CLIENT_FILE, file.display().to_string())))?)
}

pub(super) fn join_file(dir: &Path) -> PathBuf {
    dir.join(PENDING).join("join.pem")
}

/// Returns the path of the root certificate, for the clients of HTTPS.
pub(super) fn root_file(host: &Host) -> PathBuf {
    host.conf_dir.join("ca.crt")
}

/// Returns the certificates that clients of HTTPS must trust, as PEM.
pub(crate) fn https_roots(own: &Credentials) -> String {
    // A sub-CA may link the two roots of a rotation, and OpenSSL needs the whole path.
    let chain = own.authorities().iter();
    let roots = chain.skip_while(|it| !Summary::of(it).is_ok_and(|it| it.is_root));
    roots.map(to_pem).collect()
}

/// Updates the content of [`root_file`].
pub(super) fn publish_roots(host: &Host, own: &Credentials) -> Result<()> {
    files::publish(&host.conf_dir.join(ROOTS), &https_roots(own))
}

/// Renews the file of `holder` until the result is dropped.
pub(super) fn keep_current(host: &Host, holder: Holder) -> Result<ClientIdentity> {
    let file = holder.file(&host.dir).display().to_string();
    Ok(client_identity(&host.config.with([(CLIENT_FILE, file)])?)?.0)
}

/// Creates the directories for a setup.
pub(super) fn prepare(host: &Host) -> Result<()> {
    for (tier, name) in [
        (Tier::Servers, DIR),
        (Tier::Servers, PENDING),
        (Tier::Web, DIR),
    ] {
        let dir = host.dir_of(tier).join(name);
        files::create_dir(&dir, 0o700)?;
        host.account(tier)?.take(&dir)?;
    }
    Ok(())
}

/// Redeems `token` at the SCM `server`, and installs the files. Returns the credentials in one of them.
pub(super) fn redeem(host: &Host, server: &str, token: &JoinToken) -> Result<Credentials> {
    let ScmOptions {
        net, clock, rng, ..
    } = ScmOptions::new(host.config.clone());
    let signer = Signer {
        scm: vec![server.to_owned()],
        net,
        clock,
        rng,
    };
    let Joined {
        cluster_id,
        join,
        gateway,
        recon,
        mount,
        ..
    } = block_on(token.redeem(
        &signer,
        &host.address,
        &host.dir.join(DIR),
        &host.dir.join(PENDING),
    ))
    .with_context(|| format!("cannot join at {server}"))?;
    let own = fs::read_to_string(host.dir.join(CLUSTER_ID)).unwrap_or_else(|_| cluster_id.clone());
    if own != cluster_id {
        fs::remove_dir_all(host.dir.join(PENDING))?;
    }
    ensure!(
        own == cluster_id,
        "the token is for cluster {cluster_id}, but {} belongs to {own}: to leave that cluster, run `ozone host stop` \
         and empty the directory",
        host.dir.display()
    );
    files::publish(&host.dir.join(CLUSTER_ID), &cluster_id)?;
    let mut any = None;
    let place_of = |it: Holder| (it.tier(), it.file(host.dir_of(it.tier())));
    for (issued, (tier, place)) in [
        (join, (Tier::Servers, join_file(&host.dir))),
        (gateway, place_of(Holder::Gateway)),
        (recon, place_of(Holder::Recon)),
        (mount, place_of(Holder::Mount)),
    ] {
        let Some(issued) = issued else { continue };
        any = Some(Credentials::load_bundle(&issued)?);
        files::replace(
            &place,
            &fs::read_to_string(issued)?,
            Some(host.account(tier)?),
        )?;
    }
    let any = any.context("the token names no role")?;
    publish_roots(host, &any)?;
    let link = root_file(host);
    if !link.is_symlink() {
        symlink(ROOTS, &link)
            .with_context(|| format!("cannot create {}: move it away", link.display()))?;
    }
    Ok(any)
}

/// Whether this host has ever redeemed a token.
pub(super) fn has_cluster(host: &Host) -> bool {
    host.dir.join(CLUSTER_ID).exists()
}

/// Deletes the join file, and records that the setup `name` needs no repetition.
pub(super) fn complete(host: &Host, name: &str) -> Result<()> {
    files::publish(&host.dir.join(COMPLETED), name)?;
    Ok(fs::remove_dir_all(host.dir.join(PENDING))?)
}

/// Returns the name of the last setup that was completed.
pub(super) fn completed(host: &Host) -> Option<String> {
    fs::read_to_string(host.dir.join(COMPLETED)).ok()
}

/// Returns the path that this host may mount.
pub(super) fn subtree(host: &Host) -> Result<String> {
    let own = Credentials::load_bundle(&Holder::Mount.file(&host.dir))?;
    let subject = Subject::of_certificate(own.certificate());
    let subject = subject.context("the mount's certificate has no subject")?;
    Ok(subject.limits()?.subtree.to_string())
}
