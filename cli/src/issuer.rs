//! `ozone issuer`: the issuers of OpenID Connect, and the rules for their claims (docs/operations/users.md).

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{ArgGroup, Args, Subcommand};
use ozone_client::{Client, ClientConfig};
use ozone_common::units::parse_duration_with_unit;
use ozone_config::Config;
use ozone_config::public::Endpoint;
use ozone_proto::sign_in::change_issuer_request::Change;
use ozone_proto::sign_in::{
    ChangeIssuerRequest, ClaimCondition, Issuer, ListedIssuer, Published, Rule, RuleKind,
};
use serde_json::{Value, json};

use crate::daemon::blocking;
use crate::output;

#[derive(Subcommand)]
pub(crate) enum IssuerCommand {
    /// Trusts an OpenID Connect issuer. Running it again replaces all the issuer's settings, and keeps its rules.
    Add(Box<AddArgs>),
    /// Adds a rule that maps tokens with certain claims to a user, a group or a role.
    Map(MapArgs),
    /// Removes a rule. The group memberships that it granted end at once, and so do the access keys that no other rule
    /// allows.
    Unmap {
        /// Name of the issuer.
        issuer: String,
        /// Number of the rule, as in `ozone issuer list`.
        rule: u64,
    },
    /// Lists the issuers and their rules.
    List {
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Removes an issuer and its rules, and revokes the access keys that were obtained with its tokens. Its users are
    /// not removed.
    Remove {
        /// Name of the issuer.
        issuer: String,
    },
}

#[derive(Args)]
pub(crate) struct AddArgs {
    /// A short name, such as `corp`.
    name: String,
    /// The issuer's URL, exactly as in the claim `iss`.
    url: String,
    /// Accepts tokens with this audience from programs. May be repeated.
    #[arg(long)]
    audience: Vec<String>,
    /// Names each user VALUE@NAME after the value of this claim, such as preferred_username. Such a user can sign in
    /// only if a rule maps the token to a group.
    #[arg(long, value_name = "CLAIM")]
    user_claim: Option<String>,
    /// The console's client id at the issuer.
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// A file with the console's client secret. A public client has none.
    #[arg(long, value_name = "FILE", requires = "client_id")]
    client_secret_file: Option<PathBuf>,
    /// A scope that the console requests in addition to openid, profile and email. May be repeated.
    #[arg(long, requires = "client_id")]
    scope: Vec<String>,
    /// A PEM file with the CA that signed the issuer's certificate. Default: the system's CAs.
    #[arg(long, value_name = "FILE")]
    authority: Option<PathBuf>,
    /// A file on each OM's host with a bearer token for reading the issuer's discovery document, which Kubernetes
    /// requires.
    #[arg(long, value_name = "FILE")]
    token_file: Option<String>,
    /// A file with the issuer's JSON Web Key Set, if the OMs cannot reach the issuer.
    #[arg(long, value_name = "FILE")]
    keys: Option<PathBuf>,
    /// The maximum lifetime of an access key or a console session.
    #[arg(long, value_name = "DURATION", default_value = "12h", value_parser = parse_duration_with_unit)]
    max_lifetime: Duration,
}

#[derive(Args)]
#[command(group(ArgGroup::new("target").required(true).args(["user", "group", "role"])))]
pub(crate) struct MapArgs {
    /// Name of the issuer.
    issuer: String,
    /// A token must meet all conditions. `*` matches any text. A nested claim is a path such as /realm_access/roles.
    #[arg(required = true, value_name = "CLAIM=VALUE", value_parser = condition)]
    conditions: Vec<ClaimCondition>,
    /// The token acts as this existing user.
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// The token's user is a member of this group.
    #[arg(long, value_name = "NAME")]
    group: Option<String>,
    /// The token may assume this role.
    #[arg(long, value_name = "NAME")]
    role: Option<String>,
}

fn condition(text: &str) -> Result<ClaimCondition> {
    let (claim, pattern) = text
        .split_once('=')
        .context("expected CLAIM=VALUE, such as groups=analysts")?;
    Ok(ClaimCondition {
        claim: claim.to_owned(),
        pattern: pattern.to_owned(),
    })
}

pub(crate) async fn run(command: IssuerCommand, config: Config) -> Result<()> {
    let own = config.clone();
    let client = Client::connect(blocking(move || ClientConfig::from_config(&own)).await??).await?;
    let objects = client.objects();
    let change = |name: &str, change, published| {
        objects.accounts().change_issuer(ChangeIssuerRequest {
            name: name.to_owned(),
            change: Some(change),
            published,
        })
    };
    match command {
        IssuerCommand::Add(args) => {
            let (name, has_console) = (args.name.clone(), args.client_id.is_some());
            let (issuer, published) = blocking(move || settings(*args)).await??;
            change(&name, Change::Set(Box::new(issuer)), published).await?;
            output::line(format!(
                "The cluster trusts the issuer {name}. Its tokens need a rule of `ozone issuer map {name}`."
            ))?;
            if has_console {
                let console = Endpoint::Console.url(&config)?;
                let console = console.as_deref().unwrap_or("https://CONSOLE");
                output::line(format!(
                    "The issuer must allow the redirect URI {console}/sign-in/{name}/callback"
                ))?;
            }
            Ok(())
        }
        IssuerCommand::Map(args) => {
            let (kind, name) = match (args.user, args.group) {
                (Some(user), _) => (RuleKind::User, user),
                (_, Some(group)) => (RuleKind::Group, group),
                _ => (RuleKind::Role, args.role.unwrap_or_default()),
            };
            let mut rule = Rule {
                conditions: args.conditions,
                kind: kind.into(),
                name,
                ..Default::default()
            };
            rule.id = change(&args.issuer, Change::AddRule(rule.clone()), None).await?;
            output::line(describe(&rule))
        }
        IssuerCommand::Unmap { issuer, rule } => {
            change(&issuer, Change::RemoveRule(rule), None).await?;
            output::line(format!("Removed the rule {rule} of {issuer}."))
        }
        IssuerCommand::Remove { issuer } => {
            change(&issuer, Change::Remove(true), None).await?;
            output::line(format!(
                "Removed the issuer {issuer}. Its users keep their data and their permanent keys."
            ))
        }
        IssuerCommand::List { json } => {
            let all = objects.accounts().list_issuers().await?;
            let text = match all.is_empty() {
                true => "The cluster has no issuer: see `ozone issuer add`.".to_owned(),
                false => Vec::from_iter(all.iter().map(to_text)).join("\n"),
            };
            output::either(json, all.iter().map(to_json).collect(), text)
        }
    }
}

/// Reads the files that the options name. Blocking.
fn settings(args: AddArgs) -> Result<(Issuer, Option<Published>)> {
    let read = |path: Option<PathBuf>| {
        let text = |path: PathBuf| {
            std::fs::read_to_string(&path)
                .with_context(|| format!("cannot read {}", path.display()))
        };
        path.map(text).transpose()
    };
    let published = read(args.keys)?.map(|keys| Published {
        keys,
        ..Default::default()
    });
    let issuer = Issuer {
        url: args.url,
        audiences: args.audience,
        user_claim: args.user_claim.unwrap_or_default(),
        max_key_seconds: args.max_lifetime.as_secs().try_into().unwrap_or(u32::MAX),
        client_id: args.client_id.unwrap_or_default(),
        client_secret: read(args.client_secret_file)?
            .unwrap_or_default()
            .trim()
            .to_owned(),
        scopes: args.scope,
        authority: read(args.authority)?.unwrap_or_default(),
        token_file: args.token_file.unwrap_or_default(),
        has_fixed_keys: published.is_some(),
    };
    Ok((issuer, published))
}

fn conditions(rule: &Rule) -> Vec<String> {
    Vec::from_iter(
        rule.conditions
            .iter()
            .map(|it| format!("{}={}", it.claim, it.pattern)),
    )
}

fn describe(rule: &Rule) -> String {
    format!(
        "Rule {}: {} gives the {} {}",
        rule.id,
        conditions(rule).join(" and "),
        rule.noun(),
        rule.name
    )
}

fn settings_of(listed: &ListedIssuer) -> Issuer {
    listed
        .row
        .clone()
        .and_then(|it| it.issuer)
        .unwrap_or_default()
}

fn to_text(listed: &ListedIssuer) -> String {
    let issuer = settings_of(listed);
    let settings = [
        ("Audiences", issuer.audiences.join(", ")),
        ("User claim", issuer.user_claim),
        ("Client id", issuer.client_id),
        ("Scopes", issuer.scopes.join(", ")),
        ("Token file", issuer.token_file),
        (
            "Keys",
            String::from(if issuer.has_fixed_keys { "fixed" } else { "" }),
        ),
        ("Longest lifetime", format!("{} s", issuer.max_key_seconds)),
    ];
    let set = settings.iter().filter(|(_, value)| !value.is_empty());
    let mut lines = vec![format!("{} {}", listed.name, issuer.url)];
    lines.extend(set.map(|(name, value)| format!("{name}: {value}")));
    lines.extend(listed.rules.iter().map(describe));
    lines.join("\n  ")
}

fn to_json(listed: &ListedIssuer) -> Value {
    let issuer = settings_of(listed);
    let rule = |it: &Rule| json!({ "id": it.id, "conditions": conditions(it), "kind": it.noun(), "name": it.name });
    json!({
        "name": listed.name, "url": issuer.url, "audiences": issuer.audiences, "userClaim": issuer.user_claim,
        "clientId": issuer.client_id, "scopes": issuer.scopes, "tokenFile": issuer.token_file,
        "fixedKeys": issuer.has_fixed_keys, "maxLifetimeSeconds": issuer.max_key_seconds,
        "rules": Vec::from_iter(listed.rules.iter().map(rule)),
    })
}
