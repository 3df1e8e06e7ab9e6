//! `ozone admin encryption`: the named keys of encryption at rest.

use clap::{Args, Subcommand};
use ozone_client::Objects;
use ozone_client::wire::encryption::manage_keys_request::Change;
use ozone_client::wire::encryption::{KeyGrant, KeyStatus};
use ozone_config::Config;
use ozone_shell::json::Instant;
use ozone_shell::{CliError, Result, print_stderr};
use serde_json::json;

use crate::admin::om::OmService;
use crate::admin::table::format_table;

/// The subcommands of `ozone admin encryption`.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum EncryptionCommand {
    /// Creates an encryption key for --bucketkey and SSE-KMS, unless it exists
    Create {
        /// Name of the key
        name: String,
        #[command(flatten)]
        service: OmService,
    },
    /// Allows a user to choose an encryption key for buckets and objects
    Grant(KeyUser),
    /// Revokes a user's permission to choose an encryption key. Existing buckets and objects keep the key
    Revoke(KeyUser),
    /// Lists the keys, their master keys and their users
    List(OmService),
    /// Encrypts all named keys again with the newest master key. No file data is rewritten
    Rotate(OmService),
}

/// The arguments of `grant` and `revoke`.
#[derive(Debug, Clone, Args)]
pub(crate) struct KeyUser {
    /// Name of the key
    name: String,
    /// A user, @GROUP, or * for all
    user: String,
    #[command(flatten)]
    service: OmService,
}

pub(crate) async fn run(command: EncryptionCommand, config: &Config) -> Result<()> {
    use EncryptionCommand::{Create, Grant, List, Revoke, Rotate};
    let (Create { service, .. }
    | Grant(KeyUser { service, .. })
    | Revoke(KeyUser { service, .. })
    | List(service)
    | Rotate(service)) = &command;
    let client = service.connect(config).await?;
    let objects = client.objects();
    let keys = match &command {
        Create { name, .. } => {
            objects
                .manage_keys(Some(Change::Create(name.clone())))
                .await?
        }
        Grant(it) | Revoke(it) => {
            let grant = KeyGrant {
                name: it.name.clone(),
                user: it.user.clone(),
                revoke: matches!(command, Revoke(_)),
            };
            objects.manage_keys(Some(Change::Grant(grant))).await?
        }
        List(_) => objects.manage_keys(None).await?,
        Rotate(_) => rotate(objects).await?,
    };
    let row = |key: KeyStatus| {
        [
            key.name,
            key.master_key,
            Instant(key.wrapped_ms.unsigned_abs()).to_string(),
            key.users.join(","),
            key.problem,
        ]
    };
    let mut rows: Vec<_> = keys.into_iter().map(row).collect();
    rows.sort();
    let json = rows.iter().map(|[name, master, time, users, problem]| {
        json!({"name": name, "masterKey": master, "wrapped": time, "users": users, "problem": problem})
    });
    let table = format_table(
        "Encryption keys",
        ["Name", "Master key", "Wrapped", "Users", "Problem"],
        &rows,
    );
    service.report(json.collect(), &table).await
}

/// A key that fails neither holds up the others nor hides their errors.
async fn rotate(objects: &Objects) -> Result<Vec<KeyStatus>> {
    let (mut keys, mut failed) = (Vec::new(), Vec::new());
    for key in objects
        .manage_keys(Some(Change::RenewMasterKey(true)))
        .await?
    {
        let change = Change::Rewrap(key.name.clone());
        match objects.manage_keys(Some(change)).await {
            Ok(all) => keys = all,
            Err(error) => {
                print_stderr(&CliError::from(error).report());
                failed.push(key.name);
            }
        }
    }
    if failed.is_empty() {
        return Ok(keys);
    }
    failed.sort();
    Err(CliError::Failed(format!(
        "these keys were not rotated, and still need their old master keys: {}",
        failed.join(", ")
    )))
}
