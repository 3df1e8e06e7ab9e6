//! `ozone admin cert`: the life cycle of certificates.

mod issue;

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use ozone_config::Config;
use ozone_proto::scm::{
    CertificateInfo, CertificateList, ListCertificatesRequest, Revocation,
    RevokeCertificatesRequest, RotateRootRequest,
};
use ozone_security::client_file;
use ozone_security::credentials::Credentials;
use ozone_security::settings::{CLIENT_FILE, SecuritySettings};
use ozone_security::signer::Signer;
use ozone_shell::json::Instant;
use serde_json::json;

use super::target::{Admin, Target, call};
use crate::daemon::blocking;
use crate::host::credentials::https_roots;
use crate::output;

#[derive(Subcommand)]
pub(super) enum Command {
    #[command(flatten)]
    Issue(issue::Command),
    /// Lists the newest certificate of each holder, and the revocations.
    List {
        /// Includes renewed and expired certificates.
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        leader: Leader,
    },
    /// Revokes a certificate and its renewals, and closes the connections that use them. This cannot be undone.
    Revoke(RevokeArgs),
    /// Starts to replace the root CA, or shows the progress.
    Rotate(RotateArgs),
    /// Renews a client's certificate file now. Running clients renew their files automatically.
    Renew {
        /// Default: ozone.security.client.certificate.file.
        file: Option<PathBuf>,
    },
    /// Prints the root certificates that a client file trusts, for HTTPS clients.
    Root {
        /// Default: ozone.security.client.certificate.file.
        file: Option<PathBuf>,
    },
}

#[derive(Args)]
pub(super) struct Leader {
    #[command(flatten)]
    target: Target,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
pub(super) struct RevokeArgs {
    /// Serial number, from `list` or the audit log.
    #[arg(required_unless_present_any = ["id", "host"], conflicts_with_all = ["id", "host"])]
    serial: Option<u64>,
    /// Revokes all present certificates of this user or server UUID, and refuses the user's Kerberos logins for a day.
    #[arg(long, visible_alias = "user")]
    id: Option<String>,
    /// Revokes all certificates that name this host or were requested from its address, as after a theft.
    #[arg(long, conflicts_with = "id")]
    host: Option<String>,
    /// Revokes the id even if SCM has no record of it.
    #[arg(long)]
    force: bool,
    /// Only lists the certificates.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    leader: Leader,
}

#[derive(Args)]
pub(super) struct RotateArgs {
    /// Stops trusting the old root CA, once all certificates have been renewed.
    #[arg(long)]
    finish: bool,
    /// With --finish, locks out the users and servers that have not renewed their certificates. Without it, replaces an
    /// unfinished rotation.
    #[arg(long)]
    force: bool,
    /// Only lists the users and servers whose certificates depend on the old root CA.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    leader: Leader,
}

pub(super) async fn run(command: Command, config: Config) -> Result<()> {
    match command {
        Command::Issue(command) => issue::run(command, config).await,
        Command::List { all, leader } => {
            list(all, &leader.target.admin(config, leader.json).await?).await
        }
        Command::Revoke(args) => {
            revoke(
                &args,
                &args.leader.target.admin(config, args.leader.json).await?,
            )
            .await
        }
        Command::Rotate(args) => {
            rotate(
                &args,
                &args.leader.target.admin(config, args.leader.json).await?,
            )
            .await
        }
        Command::Renew { file } => {
            let file = or_configured(file, &config)?;
            let signer = Signer::new(SecuritySettings::from_config(&config)?.scm);
            let expires = Instant(
                client_file::renew(file.clone(), &signer)
                    .await?
                    .expires_ms()?,
            );
            output::line(format!("renewed {}: valid until {expires}", file.display()))
        }
        Command::Root { file } => {
            let file = or_configured(file, &config)?;
            let own = blocking(move || Credentials::load_bundle(&file)).await??;
            output::line(https_roots(&own).trim_end())
        }
    }
}

fn or_configured(file: Option<PathBuf>, config: &Config) -> Result<PathBuf> {
    let configured = config.get(CLIENT_FILE).filter(|path| !path.is_empty());
    file.or(configured.map(PathBuf::from))
        .with_context(|| format!("name a file, or set {CLIENT_FILE}"))
}

async fn list(all: bool, admin: &Admin) -> Result<()> {
    let list = call!(admin.list_certificates(ListCertificatesRequest { all }))?;
    let revoked = |it: &Revocation| match it.serial {
        0 => format!(
            "Revoked at {}: all certificates of {:?}",
            Instant(it.at_ms),
            it.id
        ),
        serial => format!(
            "Revoked at {}: {serial} and its renewals",
            Instant(it.at_ms)
        ),
    };
    let mut notes: Vec<String> = list.revocations.iter().map(revoked).collect();
    if list.rotation_started_ms > 0 {
        notes.push(format!(
            "A rotation of the root is in progress since {}.",
            Instant(list.rotation_started_ms)
        ));
    }
    print(admin, &list, notes)
}

async fn revoke(args: &RevokeArgs, admin: &Admin) -> Result<()> {
    let request = RevokeCertificatesRequest {
        serial: args.serial.unwrap_or(0),
        id: args.id.clone().unwrap_or_default(),
        host: args.host.clone().unwrap_or_default(),
        force: args.force,
        dry_run: args.dry_run,
    };
    let list = call!(admin.revoke_certificates(request))?;
    let verb = if args.dry_run {
        "Would revoke"
    } else {
        "Revoked"
    };
    let mut notes = vec![match (&args.id, &args.host) {
        (_, Some(host)) => format!(
            "{verb} all certificates of the host {host}, with their renewals and connections."
        ),
        (Some(id), _) => format!(
            "{verb} all certificates of {id}, with their connections, and any Kerberos logins for a day."
        ),
        _ => format!(
            "{verb} certificate {}, with its renewals, token files and connections.",
            request.serial
        ),
    }];
    let has_role = |role: &str| list.certificates.iter().any(|it| it.role == role);
    if has_role("client") {
        notes.push("The user's S3 secret stays valid: see `ozone s3 revokesecret`.".to_owned());
    }
    let scms: Vec<_> = list
        .revocations
        .iter()
        .filter(|it| args.host.is_some() && it.serial == 0)
        .collect();
    notes.extend(
        scms.iter()
            .map(|it| format!("{verb} the sub-CA of SCM {}.", it.id)),
    );
    if has_role("scm-sub") || !scms.is_empty() {
        notes.push("If that SCM had the root key, also run `ozone admin cert rotate`.".to_owned());
    }
    print(admin, &list, notes)
}

async fn rotate(args: &RotateArgs, admin: &Admin) -> Result<()> {
    let RotateArgs {
        finish,
        force,
        dry_run,
        ..
    } = *args;
    let list = call!(admin.rotate_root(RotateRootRequest {
        finish,
        force,
        dry_run
    }))?;
    let count = list.certificates.len();
    let note = match (finish, dry_run) {
        (true, true) => format!("Would retire the old root. Holders that depend on it: {count}."),
        (true, false) => format!(
            "Retired the old root. Holders locked out: {count}. Backups from before the rotation lack the new CA. Unless backups are off, the servers replace them."
        ),
        (false, true) if force || list.rotation_started_ms == 0 => format!(
            "Would create a new root, and keep the old one trusted. Holders that would renew: {count}."
        ),
        (false, _) => format!(
            "Both roots are trusted. Holders that have yet to renew: {count}. Running servers and clients do so themselves.\n\
             Then give HTTPS clients the new root, and run `ozone admin cert rotate --finish`."
        ),
    };
    print(admin, &list, vec![note])
}

/// JSON has serial numbers as strings, because they exceed the precision of its usual numbers.
fn print(admin: &Admin, list: &CertificateList, notes: Vec<String>) -> Result<()> {
    let certificate = |it: &CertificateInfo| {
        json!({
            "serial": it.serial.to_string(), "role": it.role, "id": it.id, "host": it.host, "status": it.status,
            "issuedAt": Instant(it.issued_ms), "expiresAt": Instant(it.expires_ms), "oldRoot": it.old_root,
        })
    };
    let revocation = |it: &Revocation| match it.serial {
        0 => json!({ "id": it.id, "revokedAt": Instant(it.at_ms) }),
        serial => json!({ "serial": serial.to_string(), "revokedAt": Instant(it.at_ms) }),
    };
    let json = json!({
        "certificates": list.certificates.iter().map(certificate).collect::<Vec<_>>(),
        "revocations": list.revocations.iter().map(revocation).collect::<Vec<_>>(),
        "rotationStartedAt": (list.rotation_started_ms > 0).then_some(Instant(list.rotation_started_ms)),
    });
    let rows = list.certificates.iter().cloned().map(|it| {
        let status = it.status + if it.old_root { ", old root" } else { "" };
        [
            it.serial.to_string(),
            it.role,
            it.id,
            it.host,
            Instant(it.expires_ms).to_string(),
            status,
        ]
    });
    let table = output::table(
        ["SERIAL", "ROLE", "ID", "HOST", "EXPIRES", "STATUS"],
        1,
        rows,
    );
    let table = (!list.certificates.is_empty()).then_some(table);
    admin.print(json, table.into_iter().chain(notes))
}
