//! `ozone user`: adds, lists, disables and removes the users of a cluster, and explains their rights.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand};
use nix::unistd::{AccessFlags, access};
use ozone_client::Objects;
use ozone_client::accounts::certificates_by_user;
use ozone_common::report;
use ozone_common::units::{parse_size, rounded_size};
use ozone_config::Config;
use ozone_config::public::Endpoint;
use ozone_proto::identity::holder::Kind;
use ozone_proto::identity::{ExplainAccessRequest, Holder, SyncIdentitiesResponse};
use ozone_proto::namespace::KeyRef;
use ozone_proto::om::{S3Key, SetUserRequest, UserSummary};
use ozone_proto::scm::ListCertificatesRequest;
use ozone_proto::sign_in::ListedIssuer;
use ozone_scm::{AdminClient, CertificateFor, ScmOptions};
use ozone_security::credentials::Credentials;
use ozone_security::identity::Role;
use ozone_security::settings::{CLIENT_FILE, tls_enabled};
use ozone_shell::json::Instant;
use serde_json::{Value, json};

use super::{S3_VOLUME_KEY, connect, listed};
use crate::daemon::blocking;
use crate::output;

/// How long the command waits for SCM's leader.
const DEADLINE: Duration = Duration::from_secs(30);

#[derive(Subcommand)]
pub(crate) enum UserCommand {
    /// Gives a user a private bucket, access keys for S3 and the console, and a certificate. Running it again adds
    /// whatever is missing.
    Add(AddArgs),
    /// Lists the users that have access keys or certificates, or were added or disabled.
    List(ListArgs),
    /// Blocks a user on all interfaces. The user's data, access keys and certificates are not deleted.
    Disable(Leaver),
    /// Enables a disabled user again, with the same access keys and certificates.
    Enable(Named),
    /// Disables a user, and removes the user's access keys, group memberships and policies. The user's data is not
    /// deleted.
    Remove(Leaver),
    /// Explains why a user or a role is allowed or denied an action.
    Explain(ExplainArgs),
    /// Reads the accounts and administrators from the manager hosts now, and lists where the hosts disagree.
    Sync(SyncArgs),
    /// Shows or changes the quota for all buckets that a user owns.
    Quota(QuotaArgs),
    /// Imports the users, groups, access keys and policies that MinIO has exported, and lists those that cannot be
    /// imported.
    Import(super::import::ImportArgs),
}

#[derive(Args)]
pub(crate) struct Named {
    /// User name. To apply on mounts, it must be the name of the user's Unix account.
    name: String,
    /// Prints JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
pub(crate) struct Leaver {
    #[command(flatten)]
    user: Named,
    /// Also deletes the access keys that the user has created for other users. Without this option, they are only
    /// listed.
    #[arg(long)]
    revoke_made_keys: bool,
}

#[derive(Args)]
pub(crate) struct ExplainArgs {
    #[command(flatten)]
    user: Named,
    /// s3://BUCKET/KEY or /VOLUME/BUCKET/KEY. KEY may be omitted, or be a prefix.
    path: String,
    /// An action such as s3:GetObject. Default: the usual ones for the path.
    #[arg(long = "action", value_name = "ACTION")]
    actions: Vec<String>,
    /// Also applies the policy of this access key of the user.
    #[arg(long, value_name = "ACCESS_ID")]
    key: Option<String>,
}

#[derive(Args)]
pub(crate) struct SyncArgs {
    /// The users to compare. Default: all users of `ozone user list`.
    names: Vec<String>,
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
    /// Maximum space of the user's buckets, counting all replicas, such as 100GB.
    #[arg(long, value_name = "SIZE", value_parser = space_limit)]
    quota: Option<i64>,
    /// Output file for the certificate and its private key. Default: NAME.pem.
    #[arg(long, value_name = "FILE")]
    certificate: Option<PathBuf>,
    /// Issues no certificate, for example because the user signs in with Kerberos.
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
    /// Maximum space, counting all replicas, such as 100GB, or `none`.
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
    let client = connect(&config).await?;
    let objects = client.objects();
    match command {
        UserCommand::Add(args) => Box::pin(add(&args, objects, &config)).await,
        UserCommand::List(args) => list(args, objects, &config).await,
        UserCommand::Import(args) => {
            let volume = config.get_str(S3_VOLUME_KEY)?;
            let now_ms = client.config().clock.wall_ms().cast_signed();
            let certificates = certificates(&config).await?;
            Box::pin(super::import::run(
                &args,
                objects,
                volume,
                &certificates,
                now_ms,
            ))
            .await
        }
        UserCommand::Quota(args) => quota(&args, objects).await,
        UserCommand::Disable(args) => {
            let name = &args.user.name;
            set_disabled(name, true, objects).await?;
            let text = format!(
                "Disabled {name}. The user's data was not deleted. To undo this: ozone user enable {name}"
            );
            review_made_keys(&args, ("disable", text), objects).await
        }
        UserCommand::Enable(Named { name, json }) => {
            set_disabled(&name, false, objects).await?;
            output::either(
                json,
                json!({ "name": name, "disabled": false }),
                format!("Enabled {name}."),
            )
        }
        UserCommand::Remove(args) => {
            let name = &args.user.name;
            // A user that has only a certificate has no record yet.
            if certificates(&config).await?.contains_key(name) {
                set_disabled(name, true, objects).await?;
            }
            objects
                .accounts()
                .remove_identity(Holder::new(Kind::User, name))
                .await?;
            let text = format!(
                "Removed {name}. The user's data was not deleted, and the name stays disabled."
            );
            review_made_keys(&args, ("remove", text), objects).await
        }
        UserCommand::Explain(args) => explain(args, objects, &config).await,
        UserCommand::Sync(args) => {
            let found = sync(args.names, objects, &config).await?;
            let mut lines = found.differences.clone();
            lines.push(match (lines.is_empty(), found.is_recorded) {
                (true, _) => "The managers agree.",
                (false, true) => "The answer of the majority of the managers applies.",
                (false, false) => "Until the upgrade is finalized, the leader's answer applies. After that, the answer of the majority of the managers applies.",
            }.to_owned());
            output::either(
                args.json,
                json!({ "differences": found.differences }),
                lines.join("\n"),
            )
        }
    }
}

/// Compares the hosts of the OMs for `names`, or for all listed users.
pub(crate) async fn sync(
    mut names: Vec<String>,
    objects: &Objects,
    config: &Config,
) -> Result<SyncIdentitiesResponse> {
    if names.is_empty() {
        let (all, _) = pages(
            String::new(),
            u32::MAX,
            &certificates(config).await?,
            objects,
        )
        .await?;
        // The users of mounts and of Kerberos need not be listed.
        names = objects.accounts().sync_identities(&[]).await?.recent_users;
        names.extend(all.into_iter().map(|it| it.name));
        names.sort();
        names.dedup();
    }
    Ok(objects.accounts().sync_identities(&names).await?)
}

async fn explain(args: ExplainArgs, objects: &Objects, config: &Config) -> Result<()> {
    let path = match args.path.strip_prefix("s3://") {
        Some(path) => format!("{}/{path}", config.get_str(S3_VOLUME_KEY)?),
        None => args.path.trim_start_matches('/').to_owned(),
    };
    let mut parts = path.splitn(3, '/').map(str::to_owned);
    let [volume, bucket, key] = [(); 3].map(|()| parts.next().unwrap_or_default());
    ensure!(
        !bucket.is_empty(),
        "{} names no bucket: use s3://BUCKET/KEY or /VOLUME/BUCKET/KEY",
        args.path
    );
    let usual: &[&str] = match () {
        () if key.is_empty() => &["s3:ListBucket", "s3:PutBucketPolicy", "s3:DeleteBucket"],
        () if key.ends_with('/') => &["s3:ListBucket"],
        () => &["s3:GetObject", "s3:PutObject", "s3:DeleteObject"],
    };
    let request = ExplainAccessRequest {
        user: args.user.name,
        access_id: args.key.unwrap_or_default(),
        target: Some(KeyRef {
            volume,
            bucket,
            key,
        }),
        actions: match args.actions.is_empty() {
            true => usual.iter().map(|it| (*it).to_owned()).collect(),
            false => args.actions,
        },
        entries: Vec::new(),
    };
    let user = objects.accounts().info_user(&request.user).await;
    let reply = objects.accounts().explain_access(request).await?;
    if user.is_ok_and(|it| it.uid.is_none() && it.s3_keys == 0 && it.row == Default::default()) {
        report!("ozone: warning: this user has no record, access key or account: check its name");
    }
    let mut lines = vec![
        format!("Groups: {}", listed(&reply.groups)),
        format!("Policies: {}", listed(&reply.policies)),
    ];
    let mut verdicts = Vec::new();
    for it in &reply.verdicts {
        lines.push(format!(
            "{} is {}: {}",
            it.action,
            if it.allowed { "allowed" } else { "refused" },
            it.reason
        ));
        verdicts.push(json!({ "action": it.action, "allowed": it.allowed, "reason": it.reason }));
    }
    let value = json!({ "groups": reply.groups, "policies": reply.policies, "verdicts": verdicts });
    output::either(args.user.json, value, lines.join("\n"))
}

/// Prints `text`, and lists or deletes the keys whose secrets a user that has left may know.
async fn review_made_keys(
    args: &Leaver,
    (verb, mut text): (&str, String),
    objects: &Objects,
) -> Result<()> {
    let (name, mut keys) = (&args.user.name, Vec::new());
    loop {
        let page = objects.accounts().keys_made_for_others(name).await?;
        keys.extend_from_slice(&page);
        if page.is_empty() || !args.revoke_made_keys {
            break;
        }
        for key in &page {
            objects
                .accounts()
                .delete_s3_key(key.user(), &key.access_id)
                .await?;
        }
    }
    if !keys.is_empty() {
        let rows = keys
            .iter()
            .map(|it| [it.access_id.as_str(), it.user(), it.name()].map(str::to_owned));
        let table = output::table(["KEY", "USER", "NAME"], 0, rows);
        text += &match args.revoke_made_keys {
            true => {
                format!("\nDeleted the access keys that {name} created for other users:\n{table}")
            }
            false => format!(
                "\n{name} created these access keys for other users, and may know their secrets:\n{table}\n\
                 At most 500 are listed. To delete them all: ozone user {verb} {name} --revoke-made-keys"
            ),
        };
    }
    let settings = sign_in_settings_of(name, objects).await?;
    if !settings.is_empty() {
        text += &format!(
            "\n{name} has set {}, and may hold tokens for them. Check them with `ozone issuer list`.",
            settings.join(", ")
        );
    }
    let keys = Vec::from_iter(
        keys.iter()
            .map(|it| json!({ "accessId": it.access_id, "user": it.user, "name": it.name })),
    );
    let value = json!({ "name": name, "disabled": true, "madeKeys": keys, "madeKeysRevoked": args.revoke_made_keys, "madeSignInSettings": settings });
    output::either(args.user.json, value, text)
}

/// Names the issuers and their rules that `author` has set.
async fn sign_in_settings_of(author: &str, objects: &Objects) -> Result<Vec<String>> {
    let issuers = match objects.accounts().list_issuers().await {
        // There are none before the finalization of an upgrade, and only administrators see them.
        Err(error) if error.om_status().is_some() => Vec::new(),
        listed => listed?,
    };
    let mut found = Vec::new();
    for ListedIssuer { name, row, rules } in issuers {
        if row.is_some_and(|it| it.author == author) {
            found.push(format!("the issuer {name}"));
        }
        let own = rules.iter().filter(|it| it.author == author);
        found.extend(own.map(|it| format!("rule {} of {name}", it.id)));
    }
    Ok(found)
}

/// Returns the number of valid certificates of each user.
async fn certificates(config: &Config) -> Result<BTreeMap<String, u32>> {
    if !tls_enabled(config)? {
        return Ok(BTreeMap::new());
    }
    let options = ScmOptions::new(config.clone());
    let client = blocking(move || AdminClient::new(&options, None, DEADLINE)).await??;
    let found = client.call(|mut scm| async move {
        scm.list_certificates(ListCertificatesRequest::default())
            .await
    });
    let list = found.await.context("cannot list the certificates at SCM")?;
    Ok(certificates_by_user(list))
}

async fn add(args: &AddArgs, objects: &Objects, config: &Config) -> Result<()> {
    let (name, volume) = (&args.user.name, config.get_str(S3_VOLUME_KEY)?);
    let user = objects
        .accounts()
        .prepare_user(name, volume, args.bucket.as_deref())
        .await?;
    set_quota(name, [args.quota, None], objects).await?;
    let file = issue(args, &user, config)
        .await?
        .map(|it| it.display().to_string());
    let [s3, console] = objects.accounts().create_first_keys(&user).await?;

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
    objects.accounts().complete_user(&user).await?;
    if user.uid.is_none() {
        report!(
            "ozone: warning: the OM's host has no account {name}. For mounts, create it with the same uid on all \
             managers and clients, and repeat this command"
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
        "{} exists, and is not a certificate of {name}: choose another file with --certificate",
        file.display()
    );
    // SCM would list a certificate that never reached its file.
    let dir = Path::new(".").join(file.parent().unwrap_or(&file));
    blocking(move || access(&dir, AccessFlags::W_OK))
        .await?
        .with_context(|| {
            let file = file.display();
            format!("cannot write {file}: choose another file with --certificate")
        })?;
    let options = ScmOptions::new(config.clone());
    ozone_scm::renew_or_issue(&options, CertificateFor::User(name.clone()), &file)
        .await
        .context("cannot issue the certificate: repeat the command as root on a manager, or with --no-certificate")?;
    Ok(Some(file))
}

/// Returns up to `left` users and roles after `start`, and whether more follow.
pub(super) async fn pages(
    mut start: String,
    mut left: u32,
    certificates: &BTreeMap<String, u32>,
    objects: &Objects,
) -> Result<(Vec<UserSummary>, bool)> {
    let (mut users, mut more) = (Vec::new(), true);
    while more && left > 0 {
        let page = objects
            .accounts()
            .list_users(&start, left, certificates)
            .await?;
        more = page.more();
        for user in page.users {
            start.clone_from(&user.name);
            left = left.saturating_sub(1);
            users.push(user);
        }
    }
    Ok((users, more))
}

async fn list(args: ListArgs, objects: &Objects, config: &Config) -> Result<()> {
    let certificates = certificates(config).await?;
    let (start, limit) = (
        args.start.unwrap_or_default(),
        args.limit.unwrap_or(u32::MAX),
    );
    let (users, more) = pages(start, limit, &certificates, objects).await?;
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
    let all = Vec::from_iter(users.iter().map(|it| json_of(it, count(it))));
    output::either(args.json, json!({ "users": all, "more": more }), text)
}

fn row(user: &UserSummary, certificates: u32) -> [String; 7] {
    let state = match (user.row.disabled_ms, user.administrator) {
        _ if user.row.is_removed => "removed",
        (0, false) if user.row.is_role => "role",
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
        "role": user.row.is_role, "removed": user.row.is_removed, "groups": user.groups, "policies": user.row.policies,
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
        objects.accounts().set_user(request).await?;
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
    let user = objects.accounts().info_user(name).await?;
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
        report!(
            "ozone: warning: {} has no account and no key: check the name with `ozone user list`",
            user.name
        );
    }
}

async fn set_disabled(name: &str, disabled: bool, objects: &Objects) -> Result<()> {
    let request = SetUserRequest {
        user: name.to_owned(),
        disabled: Some(disabled),
        ..Default::default()
    };
    objects.accounts().set_user(request).await?;
    warn_if_unknown(&objects.accounts().info_user(name).await?);
    Ok(())
}
