//! `ozone role`.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use clap::Subcommand;
use ozone_client::Objects;
use ozone_config::Config;
use ozone_proto::identity::Holder;
use ozone_proto::identity::holder::Kind;
use ozone_proto::om::SetUserRequest;
use serde_json::json;

use super::{connect, listed, policy, user};
use crate::output;

#[derive(Subcommand)]
pub(crate) enum RoleCommand {
    /// Adds a role, which is an identity for programs. It gets access keys only by signing in with an issuer's token.
    Add {
        /// Name of the role.
        name: String,
        /// Lets the role read and write this bucket of the S3 volume, and creates it if needed.
        #[arg(long)]
        bucket: Option<String>,
    },
    /// Lists the roles.
    List {
        /// Prints JSON.
        #[arg(long)]
        json: bool,
    },
    /// Revokes the access keys of a role, and refuses new ones.
    Disable {
        /// Name of the role.
        name: String,
    },
    /// Lets a disabled or removed role get new access keys.
    Enable {
        /// Name of the role.
        name: String,
    },
    /// Disables a role, removes it from its groups, and detaches its policies. Its data is not deleted.
    Remove {
        /// Name of the role.
        name: String,
    },
}

pub(crate) async fn run(command: RoleCommand, config: Config) -> Result<()> {
    let client = connect(&config).await?;
    let objects = client.objects();
    match command {
        RoleCommand::Add { name, bucket } => {
            let (holder, row) = (
                Holder::new(Kind::Role, &name),
                objects.accounts().info_user(&name).await?.row,
            );
            ensure!(
                !row.is_role || row.disabled_ms == 0,
                "{name} is disabled: run `ozone role enable {name}` first"
            );
            if !row.is_role {
                objects.accounts().add_identity(holder.clone()).await?;
            }
            let shared = policy::share(bucket.as_deref(), holder, objects, &config).await?;
            output::line(format_args!("Added the role {name}.{shared}"))
        }
        RoleCommand::List { json } => list(json, objects).await,
        RoleCommand::Disable { name } => set_disabled(&name, true, objects).await,
        RoleCommand::Enable { name } => set_disabled(&name, false, objects).await,
        RoleCommand::Remove { name } => {
            objects
                .accounts()
                .remove_identity(Holder::new(Kind::Role, &name))
                .await?;
            output::line(format_args!("Removed the role {name}. The data stays."))
        }
    }
}

async fn set_disabled(name: &str, disabled: bool, objects: &Objects) -> Result<()> {
    let is_role = objects.accounts().info_user(name).await?.row.is_role;
    ensure!(is_role, "there is no role '{name}': see `ozone role list`");
    let request = SetUserRequest {
        user: name.to_owned(),
        disabled: Some(disabled),
        ..Default::default()
    };
    objects.accounts().set_user(request).await?;
    let verb = if disabled { "Disabled" } else { "Enabled" };
    output::line(format_args!("{verb} the role {name}."))
}

async fn list(json: bool, objects: &Objects) -> Result<()> {
    let (mut rows, mut values) = (Vec::new(), Vec::new());
    let (all, _) = user::pages(String::new(), u32::MAX, &BTreeMap::new(), objects).await?;
    for role in all.into_iter().filter(|it| it.row.is_role) {
        let is_disabled = role.row.disabled_ms != 0;
        values.push(json!({ "name": role.name, "disabled": is_disabled, "groups": role.groups, "policies": role.row.policies }));
        let state = if is_disabled { "disabled" } else { "enabled" };
        rows.push([
            role.name,
            state.to_owned(),
            listed(&role.groups),
            listed(&role.row.policies),
        ]);
    }
    let text = output::table(["NAME", "STATE", "GROUPS", "POLICIES"], 0, rows);
    output::either(json, json!({ "roles": values }), text)
}
