//! `ozone sh token`: delegation tokens for jobs.

use std::path::PathBuf;

use ozone_client::tokens::TokenFile;
use ozone_config::scm_addresses;
use serde::Serialize;

use crate::args::address::Address;
use crate::error::{CliError, Result};
use crate::output::json::Instant;
use crate::output::{print_json, print_line, print_stderr};
use crate::shell::Shell;

#[derive(Debug, Clone, clap::Subcommand)]
pub(crate) enum TokenCommand {
    /// Get a delegation token and write it to a file, which a job finds through HADOOP_TOKEN_FILE_LOCATION
    Get {
        #[command(flatten)]
        target: Target,
        /// The user that may renew the token; by default its owner
        #[arg(short, long, default_value = "", hide_default_value = true)]
        renewer: String,
    },
    /// Print the content of a token file as JSON
    Print(Target),
    /// Extend a token by ozone.manager.delegation.token.renew-interval
    Renew(Target),
    /// Cancel a token immediately
    Cancel(Target),
}

#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Target {
    /// The cluster, as o3://HOST or o3://SERVICE
    #[arg(default_value = "/", hide_default_value = true)]
    uri: String,
    /// The token file. It contains a private key
    #[arg(short, long = "token", value_name = "FILE")]
    token_file: PathBuf,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct View {
    kind: &'static str,
    service: String,
    owner: String,
    /// As text: JSON numbers have 53 bits.
    id: String,
    max_date: Instant,
}

impl Target {
    async fn read(&self) -> Result<TokenFile> {
        match tokio::fs::try_exists(&self.token_file).await {
            Ok(false) => Err(CliError::NoTokenFile(self.token_file.clone())),
            _ => Ok(TokenFile::read(self.token_file.clone()).await?),
        }
    }

    fn address(&self) -> Result<Address> {
        let address = Address::parse(&self.uri)?;
        match address.parts().volume {
            "" => Ok(address),
            _ => Err(CliError::Address(
                "Invalid URI: a token is for a whole cluster, not for a volume",
            )),
        }
    }
}

impl TokenCommand {
    pub(crate) async fn run(self, shell: &Shell<'_>) -> Result<()> {
        let is_secure = shell.config().get_bool("ozone.security.enabled")?;
        match self {
            Self::Print(target) => print(target.read().await?).await,
            Self::Get { .. } if !is_secure => skip("get"),
            Self::Renew(_) if !is_secure => skip("renew"),
            Self::Cancel(_) if !is_secure => skip("cancel"),
            Self::Get { target, renewer } => get(shell, &target, &renewer).await,
            Self::Renew(target) => {
                let id = target.read().await?.id;
                let token = shell
                    .client(&target.address()?)
                    .await?
                    .renew_token(id)
                    .await?;
                let expiry = Instant(token.expires_ms.cast_unsigned());
                print_line(&format!(
                    "Token renewed successfully, expiry time: {expiry}."
                ))
                .await
            }
            Self::Cancel(target) => {
                let id = target.read().await?.id;
                shell
                    .client(&target.address()?)
                    .await?
                    .cancel_token(id)
                    .await?;
                print_line("Token canceled successfully.").await
            }
        }
    }
}

/// Succeeds, as in Ozone: a launcher of jobs asks for a token whether it needs one or not.
fn skip(verb: &str) -> Result<()> {
    print_stderr(&format!(
        "Error: 'ozone sh token {verb}' operation works only when security is enabled. To enable security set \
         ozone.security.enabled to true."
    ));
    Ok(())
}

async fn get(shell: &Shell<'_>, target: &Target, renewer: &str) -> Result<()> {
    let is_taken = tokio::fs::metadata(&target.token_file)
        .await
        .is_ok_and(|file| file.len() > 0);
    if is_taken && target.read().await.is_err() {
        let file = target.token_file.display();
        return Err(CliError::Argument(format!(
            "{file} exists and is not a token file: choose another name"
        )));
    }
    let scm = scm_addresses(shell.config(), "ozone.scm.security.service.address")?;
    let client = shell.client(&target.address()?).await?;
    client.get_token(scm, renewer, &target.token_file).await?;
    let (service, file) = (client.config().om.join(","), target.token_file.display());
    print_line(&format!(
        "Successfully get token for service {service}\nToken persisted to {file} successfully!"
    ))
    .await
}

async fn print(token: TokenFile) -> Result<()> {
    print_json(&View {
        kind: "OzoneToken",
        service: token.cluster_id,
        owner: token.owner,
        id: token.id.to_string(),
        max_date: Instant(token.max_ms),
    })
    .await
}
