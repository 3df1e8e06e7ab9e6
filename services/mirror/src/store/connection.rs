//! The connection to a store, as the `AWS_*` variables of the environment describe it.

use std::error::Error;
use std::fmt::Display;
use std::ops::Deref;
use std::sync::Arc;

use ozone_s3_client::{S3Client, describe};

use crate::error::{MirrorError, Result};

pub(super) struct Store {
    /// `s3://bucket/prefix`.
    pub(super) url: String,
    client: S3Client,
}

impl Deref for Store {
    type Target = S3Client;

    fn deref(&self) -> &S3Client {
        &self.client
    }
}

impl Store {
    /// Sends no request.
    pub(super) async fn connect(url: &str) -> Result<Arc<Self>> {
        let url = url.trim_end_matches('/').to_owned();
        let configure = move || match S3Client::from_env(&url) {
            Ok(client) => Ok(Self { url, client }),
            Err(error) => Err(MirrorError::Refused(format!("{url}: {error}"))),
        };
        Ok(Arc::new(tokio::task::spawn_blocking(configure).await??))
    }

    pub(super) fn failure(&self, error: impl Into<Box<dyn Error + Send + Sync>>) -> MirrorError {
        MirrorError::Store {
            url: self.url.clone(),
            reason: describe(&*error.into()),
        }
    }

    pub(super) fn refusal(&self, predicate: impl Display) -> MirrorError {
        MirrorError::Refused(format!("{} {predicate}", self.url))
    }

    pub(super) fn damage(&self, what: impl Display) -> MirrorError {
        MirrorError::Damaged(format!(
            "{} is damaged: {what}; put the original object back, or run `ozone mirror verify --repair`",
            self.url
        ))
    }
}
