//! `ozone group`.

use anyhow::{Context, Result, ensure};
use clap::Subcommand;
use ozone_client::Objects;
use ozone_config::Config;
use ozone_proto::identity::Holder;
use ozone_proto::identity::holder::Kind;
use ozone_proto::sign_in::RuleKind;
use serde_json::json;

use super::{connect, listed, policy};
use crate::output;

#[derive(Subcommand)]
pub(crate) enum GroupCommand {
    /// Adds a group, optionally with members and a shared bucket. Running it again adds whatever is missing.
    Add {
        /// Name of the group.
        name: String,
        /// The users or roles that become members.
        users: Vec<String>,
        /// Uses an existing group from the user database of the manager hosts, which continues to define its members.
        #[arg(long, conflicts_with = "users")]
        of_hosts: bool,
        /// Lets the members read and write this bucket of the S3 volume, and creates it if needed.
        #[arg(long)]
        bucket: Option<String>,
    },
    /// Adds users or roles to a group.
    Join {
        /// Name of the group.
        name: String,
        /// Names of the users or roles.
        #[arg(required = true)]
        users: Vec<String>,
    },
    /// Removes users or roles from a group.
    Leave {
        /// Name of the group.
        name: String,
        /// Names of the users or roles.
        #[arg(required = true)]
        users: Vec<String>,
    },
    /// Lists the groups that were added.
    List {
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Shows the members and the policies of a group.
    Show {
        /// Name of the group.
        name: String,
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Removes an empty group, and detaches its policies.
    Remove {
        /// Name of the group.
        name: String,
    },
}

pub(crate) async fn run(command: GroupCommand, config: Config) -> Result<()> {
    let client = connect(&config).await?;
    let objects = client.objects();
    match command {
        GroupCommand::Add {
            name,
            users,
            of_hosts,
            bucket,
        } => {
            add(&name, of_hosts, objects).await?;
            objects.accounts().set_members(&name, &users, false).await?;
            let holder = Holder::new(Kind::Group, &name);
            let shared = policy::share(bucket.as_deref(), holder, objects, &config).await?;
            output::line(format_args!("Added the group {name}.{shared}"))
        }
        GroupCommand::Join { name, users } => {
            objects.accounts().set_members(&name, &users, false).await?;
            output::line(format_args!("Put in {name}: {}.", listed(&users)))
        }
        GroupCommand::Leave { name, users } => {
            objects.accounts().set_members(&name, &users, true).await?;
            output::line(format_args!("Taken out of {name}: {}.", listed(&users)))?;
            let issuers = objects.accounts().list_issuers().await?;
            let rules = issuers.iter().flat_map(|it| &it.rules);
            for rule in rules.filter(|it| it.kind() == RuleKind::Group && it.name == name) {
                output::line(format_args!(
                    "A new token that meets rule {} of the issuer {} gives the group again: change its claims there.",
                    rule.id, rule.issuer
                ))?;
            }
            Ok(())
        }
        GroupCommand::List { json } => list(json, objects).await,
        GroupCommand::Show { name, json } => {
            let group = objects.accounts().info_group(&name).await?;
            let group = group
                .with_context(|| format!("there is no group '{name}': see `ozone group list`"))?;
            let row = group.row.unwrap_or_default();
            let lines = [("Members", &group.members), ("Policies", &row.policies)];
            let text = output::table(
                ["GROUP", name.as_str()],
                0,
                lines.map(|(label, all)| [label.to_owned(), listed(all)]),
            );
            let value = json!({ "name": name, "ofHosts": row.of_hosts, "members": group.members, "policies": row.policies });
            output::either(json, value, text)
        }
        GroupCommand::Remove { name } => {
            objects
                .accounts()
                .remove_identity(Holder::new(Kind::Group, &name))
                .await?;
            output::line(format_args!(
                "Removed the group {name}. The entries of ACLs that name it stay."
            ))
        }
    }
}

async fn add(name: &str, of_hosts: bool, objects: &Objects) -> Result<()> {
    match objects
        .accounts()
        .info_group(name)
        .await?
        .and_then(|it| it.row)
    {
        Some(row) => ensure!(
            row.of_hosts == of_hosts,
            "the group '{name}' already exists, with another source of members"
        ),
        None if of_hosts => objects.accounts().add_group_of_hosts(name).await?,
        None => {
            objects
                .accounts()
                .add_identity(Holder::new(Kind::Group, name))
                .await?
        }
    }
    Ok(())
}

async fn list(json: bool, objects: &Objects) -> Result<()> {
    let (mut rows, mut values) = (Vec::new(), Vec::new());
    for group in objects.accounts().list_groups().await? {
        let row = group.row.unwrap_or_default();
        values
            .push(json!({ "name": group.name, "ofHosts": row.of_hosts, "policies": row.policies }));
        let source = if row.of_hosts { "hosts" } else { "cluster" };
        rows.push([group.name, source.to_owned(), listed(&row.policies)]);
    }
    let text = output::table(["NAME", "SOURCE", "POLICIES"], 0, rows);
    output::either(json, json!({ "groups": values }), text)
}
