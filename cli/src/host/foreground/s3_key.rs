//! The S3 key in the environment of a manager.

use anyhow::{Context, Result, ensure};
use ozone_client::{Client, ClientConfig, Objects};
use ozone_proto::om::Status;

use super::secret::Kind;
use super::variable;
use crate::host::credentials::{self, Holder};
use crate::host::site::Host;
use crate::host::{block_on, files};

const ID_VARIABLE: &str = "OZONE_ACCESS_KEY";
const SECRET_VARIABLE: &str = "OZONE_SECRET_KEY";
/// The lengths that the OM accepts.
const SECRET_LENGTHS: std::ops::RangeInclusive<usize> = 8..=1024;
/// Names the key of the last start.
const RECORD: &str = "access-key";

/// The first key of the user `id`.
pub(super) struct S3Key {
    id: String,
    secret: String,
}

impl S3Key {
    /// Returns `None` for a host without a gateway. There is no default key.
    pub(super) fn of(kind: Kind) -> Result<Option<Self>> {
        if kind != Kind::Manager {
            return Ok(None);
        }
        let found = variable(ID_VARIABLE).zip(variable(SECRET_VARIABLE));
        let (id, secret) = found.with_context(|| {
            format!("S3 and the console need a key: set {ID_VARIABLE} and {SECRET_VARIABLE}")
        })?;
        ensure!(
            !id.contains(|it: char| it.is_control() || it == '/' || it == ' '),
            "{ID_VARIABLE} is {id:?}: expected a user name, without spaces and slashes"
        );
        ensure!(
            SECRET_LENGTHS.contains(&secret.len()),
            "{SECRET_VARIABLE} must have {} to {} characters",
            SECRET_LENGTHS.start(),
            SECRET_LENGTHS.end()
        );
        Ok(Some(Self { id, secret }))
    }

    /// Stores this key, and revokes another one of the last start. Idempotent. Blocks.
    pub(super) fn store(&self, host: &Host) -> Result<()> {
        let record = host.conf_dir.join(RECORD);
        let earlier = std::fs::read_to_string(&record).ok();
        let config = credentials::select(host.reloaded()?.config, &[Holder::Administrator])?;
        let volume = config.get_str("ozone.s3g.volume.name")?;
        let client = block_on(Client::connect(ClientConfig::from_config(&config)?))?;
        let stored = block_on(self.replace(earlier, volume, client.objects()));
        block_on(client.close());
        stored?;
        files::publish(&record, &self.id)
    }

    async fn replace(
        &self,
        earlier: Option<String>,
        volume: &str,
        objects: &Objects,
    ) -> Result<()> {
        // OMs whose disks are nearly full refuse both writes, and their gateways must still start.
        if let Err(error) = objects.info_volume(volume).await {
            if !error.is_not_found() {
                return Err(error.into());
            }
            objects.accounts().ensure_s3_volume(volume).await?;
        }
        let stored = objects.accounts().lookup_s3_secret(&self.id).await?;
        if stored.secret_key() != self.secret {
            objects
                .accounts()
                .set_s3_secret(&self.id, &self.secret)
                .await?;
        }
        let Some(earlier) = earlier.filter(|it| *it != self.id) else {
            return Ok(());
        };
        match objects.accounts().revoke_s3_secret(&earlier).await {
            // Another manager was first.
            Err(error) if error.om_status() == Some(Status::S3SecretNotFound) => Ok(()),
            revoked => Ok(revoked?),
        }
    }
}
