//! `ozone user`: adds, lists and disables the users of a cluster (docs/operations/users.md).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand};
use nix::unistd::{AccessFlags, access};
use ozone_cli::json::Instant;
use ozone_client::objects::certificates_by_user;
use ozone_client::{Client, ClientConfig, Objects};
use ozone_common::config::Config;
use ozone_common::config::public::Endpoint;
use ozone_common::units::{parse_size, rounded_size};
use ozone_proto::om::{S3Key, SetUserRequest, UserSummary};
use ozone_proto::scm::ListCertificatesRequest;
use ozone_scm::{AdminClient, CertificateFor, ScmOptions};
use ozone_security::credentials::Credentials;
use ozone_security::identity::Role;
use ozone_security::settings::{CLIENT_FILE, tls_enabled};
use serde_json::{Value, json};

use crate::daemon::blocking;
use crate::output;

/// How long the command waits for SCM's leader.
const DEADLINE: Duration = Duration::from_secs(30);

#[derive(Subcommand)]
pub(crate) enum UserCommand {
    /// Gives a user a private bucket, keys for S3 and the console, and a certificate. A repetition adds the missing parts.
    Add(AddArgs),
    /// Lists the users that have keys or certificates, or were added or disabled.
    List(ListArgs),
    /// Refuses a user on all interfaces. Its data, keys and certificates stay.
    Disable(Named),
    /// Admits a disabled user again, with the same keys and certificates.
    Enable(Named),
    /// Shows or changes the quota for all buckets that a user owns.
    Quota(QuotaArgs),
}

#[derive(Args)]
pub(crate) struct Named {
    /// User name. For mounts, it must be that of the user's account.
    name: String,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
pub(crate) struct AddArgs {
    #[command(flatten)]
    user: Named,
    /// The user's bucket in the S3 volume. Default: the user name.
    #[arg(long)]
    bucket: Option<String>,
    /// Maximum size of all copies in the user's buckets, such as 100GB.
    #[arg(long, value_name = "SIZE", value_parser = space_limit)]
    quota: Option<i64>,
    /// Output file for the certificate and its private key. Default: NAME.pem.
    #[arg(long, value_name = "FILE")]
    certificate: Option<PathBuf>,
    /// Issues no certificate, as for a user of Kerberos.
    #[arg(long, conflicts_with = "certificate")]
    no_certificate: bool,
}

#[derive(Args)]
pub(crate) struct ListArgs {
    /// Lists the users after this one.
    #[arg(long, value_name = "NAME")]
    start: Option<String>,
    /// Maximum number of users. Default: all.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
pub(crate) struct QuotaArgs {
    #[command(flatten)]
    user: Named,
    /// Maximum size of all copies, such as 100GB, or `none`.
    #[arg(long, visible_alias = "space-quota", value_name = "SIZE", value_parser = space_limit)]
    space: Option<i64>,
    /// Maximum number of files and directories, or `none`.
    #[arg(long, visible_alias = "namespace-quota", value_name = "COUNT", value_parser = names_limit)]
    names: Option<i64>,
}

fn space_limit(text: &str) -> Result<i64> {
    parse_limit(text, parse_size(text).ok())
        .context("expected a size above 0, such as 100GB, or `none`")
}

fn names_limit(text: &str) -> Result<i64> {
    parse_limit(text, text.parse().ok()).context("expected a number above 0, or `none`")
}

/// The OM clears a limit for -1.
fn parse_limit(text: &str, value: Option<u64>) -> Option<i64> {
    if text == "none" {
        return Some(-1);
    }
    i64::try_from(value?).ok().filter(|it| *it > 0)
}

pub(crate) async fn run(command: UserCommand, config: Config) -> Result<()> {
    let own = config.clone();
    let client = Client::connect(blocking(move || ClientConfig::from_config(&own)).await??).await?;
    let objects = client.objects();
    match command {
        UserCommand::Add(args) => Box::pin(add(&args, objects, &config)).await,
        UserCommand::List(args) => list(args, objects, &config).await,
        UserCommand::Quota(args) => quota(&args, objects).await,
        UserCommand::Disable(user) => set_disabled(&user, true, objects).await,
        UserCommand::Enable(user) => set_disabled(&user, false, objects).await,
    }
}

/// Returns the number of valid certificates of each user.
async fn certificates(config: &Config) -> Result<BTreeMap<String, u32>> {
    if !tls_enabled(config)? {
        return Ok(BTreeMap::new());
    }
    let options = ScmOptions::new(config.clone());
    let client = blocking(move || AdminClient::new(&options, None, DEADLINE)).await??;
    let listed = client.call(|mut scm| async move {
        scm.list_certificates(ListCertificatesRequest::default())
            .await
    });
    let list = listed
        .await
        .context("cannot list the certificates at SCM")?;
    Ok(certificates_by_user(list))
}

async fn add(args: &AddArgs, objects: &Objects, config: &Config) -> Result<()> {
    let (name, volume) = (&args.user.name, config.get_str("ozone.s3g.volume.name")?);
    let user = objects
        .prepare_user(name, volume, args.bucket.as_deref())
        .await?;
    set_quota(name, [args.quota, None], objects).await?;
    let file = issue(args, &user, config)
        .await?
        .map(|it| it.display().to_string());
    let [s3, console] = objects.create_first_keys(&user).await?;

    let bucket = &user.row.bucket;
    let mut rows = vec![[
        "Bucket".to_owned(),
        format!("/{volume}/{bucket} (s3://{bucket})"),
    ]];
    let (s3_url, console_url) = (Endpoint::S3.url(config)?, Endpoint::Console.url(config)?);
    for (kind, url, key, option) in [
        ("S3", &s3_url, &s3, ""),
        ("Console", &console_url, &console, " --console"),
    ] {
        rows.extend(url.clone().map(|url| [kind.to_owned(), url]));
        match key {
            Some(key) => rows.extend([
                [format!("{kind} key"), key.access_id.clone()],
                [format!("{kind} secret"), key.secret().to_owned()],
            ]),
            None => rows.push([
                format!("{kind} key"),
                format!("unchanged; for a new one: ozone s3 createkey -u {name}{option}"),
            ]),
        }
    }
    if let Some(file) = &file {
        rows.push([
            "Certificate".to_owned(),
            format!("{file} (for {CLIENT_FILE})"),
        ]);
    }
    let mut text = output::table(["USER", name.as_str()], 0, rows);
    if s3.is_some() || console.is_some() {
        text.push_str("\nThe secrets are shown only once.");
    }
    let pair = |key: S3Key| json!({ "accessKey": key.access_id, "secret": key.secret });
    let json = json!({
        "name": name, "uid": user.uid, "volume": volume, "bucket": bucket,
        "s3Key": s3.map(pair), "consoleKey": console.map(pair), "certificate": file,
        "s3Url": s3_url, "consoleUrl": console_url,
    });
    output::either(args.user.json, json, text)?;
    // Only now, so that the repetition of an interrupted command shows secrets.
    objects.complete_user(&user).await?;
    if user.uid.is_none() {
        eprintln!(
            "ozone: warning: the OM's host has no account {name}. For mounts, create it with the same uid on all \
             managers and clients, and repeat this command after a minute"
        );
    }
    Ok(())
}

/// Writes the user's client file if one is due, and returns its path.
async fn issue(args: &AddArgs, user: &UserSummary, config: &Config) -> Result<Option<PathBuf>> {
    let name = &user.name;
    let file = match &args.certificate {
        Some(file) => file.clone(),
        None if args.no_certificate || !tls_enabled(config)? => return Ok(None),
        None => {
            if user.row.added_ms != 0 && certificates(config).await?.contains_key(name) {
                return Ok(None);
            }
            PathBuf::from(format!("{name}.pem"))
        }
    };
    let (path, id) = (file.clone(), name.clone());
    let may_write = blocking(move || {
        let held = Credentials::load_bundle(&path).and_then(|it| it.summary());
        !path.exists()
            || held.is_ok_and(|it| it.subject.role == Role::Client && it.subject.id == id)
    })
    .await?;
    ensure!(
        may_write,
        "{} exists, and is no certificate of {name}: name another file with --certificate",
        file.display()
    );
    // SCM would list a certificate that never reached its file.
    let dir = Path::new(".").join(file.parent().unwrap_or(&file));
    blocking(move || access(&dir, AccessFlags::W_OK))
        .await?
        .with_context(|| {
            let file = file.display();
            format!("cannot write {file}: name another file with --certificate")
        })?;
    let options = ScmOptions::new(config.clone());
    ozone_scm::renew_or_issue(&options, CertificateFor::User(name.clone()), &file)
        .await
        .context("cannot issue the certificate: repeat the command as root on a manager, or with --no-certificate")?;
    Ok(Some(file))
}

async fn list(args: ListArgs, objects: &Objects, config: &Config) -> Result<()> {
    let certificates = certificates(config).await?;
    let (mut start, mut left) = (
        args.start.unwrap_or_default(),
        args.limit.unwrap_or(u32::MAX),
    );
    let (mut users, mut more) = (Vec::new(), true);
    while more && left > 0 {
        let page = objects.list_users(&start, left, &certificates).await?;
        more = page.more();
        for user in page.users {
            start.clone_from(&user.name);
            left = left.saturating_sub(1);
            users.push(user);
        }
    }
    let count = |user: &UserSummary| certificates.get(&user.name).copied().unwrap_or(0);
    let header = [
        "NAME",
        "STATE",
        "UID",
        "S3 KEYS",
        "CONSOLE KEYS",
        "CERTIFICATES",
        "BUCKET",
    ];
    let mut text = output::table(header, 0, users.iter().map(|it| row(it, count(it))));
    if more {
        text.push_str("\nMore users follow: continue with --start and the last name.");
    }
    let listed = Vec::from_iter(users.iter().map(|it| json_of(it, count(it))));
    output::either(args.json, json!({ "users": listed, "more": more }), text)
}

fn row(user: &UserSummary, certificates: u32) -> [String; 7] {
    let state = match (user.row.disabled_ms, user.administrator) {
        (0, false) => "enabled",
        (0, true) => "administrator",
        _ => "disabled",
    };
    [
        user.name.clone(),
        state.to_owned(),
        user.uid
            .map_or_else(|| "-".to_owned(), |uid| uid.to_string()),
        user.s3_keys.to_string(),
        user.console_keys.to_string(),
        certificates.to_string(),
        bucket_of(user).unwrap_or("-").to_owned(),
    ]
}

fn bucket_of(user: &UserSummary) -> Option<&str> {
    Some(user.row.bucket.as_str()).filter(|it| !it.is_empty())
}

fn json_of(user: &UserSummary, certificates: u32) -> Value {
    let time = |ms: i64| (ms != 0).then_some(Instant(ms.unsigned_abs()));
    json!({
        "name": user.name, "disabled": user.row.disabled_ms != 0, "administrator": user.administrator, "uid": user.uid,
        "s3Keys": user.s3_keys, "consoleKeys": user.console_keys, "certificates": certificates, "bucket": bucket_of(user),
        "quota": user.row.quota.map(|_| quota_json(user)),
        "addedAt": time(user.row.added_ms), "disabledAt": time(user.row.disabled_ms),
    })
}

async fn set_quota(
    name: &str,
    [max_space, max_names]: [Option<i64>; 2],
    objects: &Objects,
) -> Result<()> {
    if max_space.or(max_names).is_some() {
        let request = SetUserRequest {
            user: name.to_owned(),
            max_space,
            max_names,
            ..Default::default()
        };
        objects.set_user(request).await?;
    }
    Ok(())
}

fn quota_json(user: &UserSummary) -> Value {
    let quota = user.row.quota.unwrap_or_default();
    json!({
        "quotaInBytes": quota.space, "usedBytes": user.used.map(|it| it.space),
        "quotaInNamespace": quota.names, "usedNamespace": user.used.map(|it| it.names),
    })
}

async fn quota(args: &QuotaArgs, objects: &Objects) -> Result<()> {
    let name = &args.user.name;
    set_quota(name, [args.space, args.names], objects).await?;
    let user = objects.info_user(name).await?;
    warn_if_unknown(&user);
    let line = |kind: &str, used: u64, limit: Option<u64>, show: fn(u64) -> String| {
        [
            kind.to_owned(),
            show(used),
            limit.map_or_else(|| "none".to_owned(), show),
        ]
    };
    let text = match user.row.quota.zip(user.used) {
        Some((quota, used)) => {
            let rows = vec![
                line("Space", used.space, quota.space, rounded_size),
                line("Names", used.names, quota.names, |count| count.to_string()),
            ];
            output::table(["QUOTA", "USED", "LIMIT"], 0, rows)
        }
        None => format!("{name} has no quota. To set one: ozone user quota {name} --space 100GB"),
    };
    output::either(args.user.json, quota_json(&user), text)
}

fn warn_if_unknown(user: &UserSummary) {
    if user.uid.is_none() && user.row.added_ms == 0 && user.s3_keys + user.console_keys == 0 {
        eprintln!(
            "ozone: warning: {} has no account and no key: check the name with `ozone user list`",
            user.name
        );
    }
}

async fn set_disabled(args: &Named, disabled: bool, objects: &Objects) -> Result<()> {
    let name = &args.name;
    let request = SetUserRequest {
        user: name.clone(),
        disabled: Some(disabled),
        ..Default::default()
    };
    objects.set_user(request).await?;
    let user = objects.info_user(name).await?;
    warn_if_unknown(&user);
    let text = match disabled {
        true => format!("Disabled {name}. The data stays. To undo this: ozone user enable {name}"),
        false => format!("Enabled {name}."),
    };
    output::either(
        args.json,
        json!({ "name": name, "disabled": disabled }),
        text,
    )
}
