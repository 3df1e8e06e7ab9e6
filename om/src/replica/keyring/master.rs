//! The three sources of master keys. A key is wrapped by the configured one, and unwrapped by the one in its row.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use ozone_config::Config;
use ozone_proto::encryption::{KmsEnvelope, MasterKeySource, NamedKey, WrappingKey};
use ozone_proto::om::Status;
use ozone_security::data_keys::{DataKeys, KEY_LEN};
use ozone_security::digest;
use ozone_security::kms::{Kms, KmsError};

use crate::error::{OmError, Result};
use crate::replica::Replica;
use crate::state::encryption::key_id;

const PROVIDER: &str = "hadoop.security.key.provider.path";
const KEY_FILE: &str = "ozone.om.encryption.key.file";
/// Characters of a key in the file.
const MIN_LINE: usize = 32;

/// Why a master key is unavailable.
#[derive(Debug, thiserror::Error)]
pub(super) enum MasterError {
    #[error(transparent)]
    Kms(#[from] KmsError),
    #[error("this OM lacks the setting {0}")]
    Unset(&'static str),
    #[error("{KEY_FILE}: {0}")]
    File(String),
    #[error("{0}")]
    Cluster(String),
    #[error("its master key is not in {0}: restore that key")]
    Missing(&'static str),
}

impl MasterError {
    /// Whether the failure says nothing about the key.
    pub(super) fn is_transient(&self) -> bool {
        matches!(self, Self::Kms(KmsError::Unreachable(_)) | Self::Cluster(_))
    }

    /// A mount drops its queued changes if their key is unavailable, which an outage of SCM must not cause.
    pub(super) fn status(&self) -> Status {
        match self {
            Self::Cluster(_) => Status::InternalError,
            _ => Status::MasterKeyUnavailable,
        }
    }
}

pub(super) fn refusal(status: Status, name: &str, cause: &impl Display) -> OmError {
    OmError::refused(
        status,
        format!("the encryption key {name} is unavailable: {cause}"),
    )
}

impl From<OmError> for MasterError {
    fn from(error: OmError) -> Self {
        if error.is_refusal() {
            Self::Missing("om/keys/data.keys")
        } else {
            Self::Cluster(error.message())
        }
    }
}

/// The sources besides the cluster's own keys.
pub(super) struct MasterKeys {
    kms: Option<Kms>,
    file: Option<PathBuf>,
}

impl MasterKeys {
    pub(super) fn from_config(config: &Config) -> Result<Self> {
        let get = |key: &'static str| config.get(key).filter(|value| !value.is_empty());
        let user = get("ozone.om.encryption.kms.user").unwrap_or_default();
        let authorities = get("ozone.om.encryption.kms.ca.file").map(Path::new);
        let kms = get(PROVIDER).map(|provider| Kms::new(provider, user, authorities));
        Ok(Self {
            kms: kms
                .transpose()
                .map_err(|error| OmError::Start(format!("{PROVIDER}: {error}")))?,
            file: get(KEY_FILE).map(PathBuf::from),
        })
    }

    pub(super) fn source(&self) -> MasterKeySource {
        match (&self.kms, &self.file) {
            (Some(_), _) => MasterKeySource::Kms,
            (None, Some(_)) => MasterKeySource::File,
            (None, None) => MasterKeySource::Cluster,
        }
    }

    fn kms(&self) -> Result<&Kms, MasterError> {
        self.kms.as_ref().ok_or(MasterError::Unset(PROVIDER))
    }

    async fn open_envelope(
        &self,
        name: &str,
        envelope: &KmsEnvelope,
    ) -> Result<DataKeys, MasterError> {
        let key = self.kms()?.decrypt(name, envelope).await?;
        Ok(DataKeys::new([digest(&key)]))
    }

    pub(super) async fn check_file(&self) -> Result<()> {
        match self.read_file().await {
            Ok(_) | Err(MasterError::Unset(_)) => Ok(()),
            Err(error) => Err(OmError::Start(error.to_string())),
        }
    }

    async fn read_file(&self) -> Result<DataKeys, MasterError> {
        let path = self.file.as_ref().ok_or(MasterError::Unset(KEY_FILE))?;
        let unusable = |reason: String| MasterError::File(format!("{}: {reason}", path.display()));
        let text = tokio::fs::read_to_string(path)
            .await
            .map_err(|error| unusable(error.to_string()))?;
        let lines = text
            .lines()
            .map(str::trim)
            .filter(|line| !line.is_empty() && !line.starts_with('#'));
        if lines.clone().next().is_none() {
            return Err(unusable("the file has no key".to_owned()));
        }
        if lines.clone().any(|line| line.len() < MIN_LINE) {
            return Err(unusable(format!(
                "each line needs at least {MIN_LINE} random characters"
            )));
        }
        Ok(DataKeys::new(lines.map(|line| digest(line.as_bytes()))))
    }
}

fn missing(source: MasterKeySource) -> MasterError {
    MasterError::Missing(if source == MasterKeySource::Kms {
        "the KMS"
    } else {
        KEY_FILE
    })
}

impl Replica {
    /// Returns the row of `key` under the current master key.
    pub(crate) async fn wrap_key(&self, name: &str, key: WrappingKey) -> Result<NamedKey> {
        self.try_wrap(name, key).await.map_err(|error| match error {
            MasterError::Kms(KmsError::Refused(_)) => {
                refusal(Status::BucketEncryptionKeyNotFound, name, &error)
            }
            _ => refusal(error.status(), name, &error),
        })
    }

    async fn try_wrap(&self, name: &str, key: WrappingKey) -> Result<NamedKey, MasterError> {
        let (master, text, rng) = (&self.keyring.master, hex::encode(key.bytes()), &*self.rng);
        let (source, mut envelope) = (master.source(), None);
        let wrapped = match source {
            MasterKeySource::Cluster => {
                let with_newest =
                    |all: &DataKeys| DataKeys::new(all.keys().last()).encrypt(&text, rng);
                Some(self.secrets.with_keys(with_newest).await?)
            }
            MasterKeySource::File => master.read_file().await?.encrypt(&text, rng),
            MasterKeySource::Kms => {
                let envelope = envelope.insert(master.kms()?.generate(name).await?);
                master
                    .open_envelope(name, envelope)
                    .await?
                    .encrypt(&text, rng)
            }
        };
        Ok(NamedKey {
            name: name.to_owned(),
            check: key.check(),
            wrapped: wrapped.ok_or_else(|| missing(source))?,
            source: source.into(),
            envelope,
            ..Default::default()
        })
    }

    pub(super) async fn unwrap_key(&self, row: &NamedKey) -> Result<WrappingKey, MasterError> {
        let master = &self.keyring.master;
        let text = match row.source() {
            MasterKeySource::Cluster => Some(
                self.secrets
                    .with_keys(|all| all.decrypt(&row.wrapped))
                    .await?,
            ),
            MasterKeySource::File => master.read_file().await?.decrypt(&row.wrapped),
            MasterKeySource::Kms => {
                let envelope = row.envelope.clone().unwrap_or_default();
                master
                    .open_envelope(&row.name, &envelope)
                    .await?
                    .decrypt(&row.wrapped)
            }
        };
        let bytes: Option<[u8; KEY_LEN]> =
            text.and_then(|text| hex::decode(text).ok()?.try_into().ok());
        Ok(WrappingKey::new(
            key_id(&row.name),
            bytes.ok_or_else(|| missing(row.source()))?,
        ))
    }

    /// Draws a new master key, if the cluster keeps its own. Operators renew the others.
    pub(crate) async fn renew_master_key(&self) -> Result<()> {
        if self.keyring.master.source() != MasterKeySource::Cluster {
            return Ok(());
        }
        let mut key = [0; KEY_LEN];
        self.rng.fill(&mut key);
        self.secrets.add(Some(key)).await
    }
}
