//! The CAs of a running SCM, which a rotation replaces.

use std::sync::Arc;

use ozone_common::worker::WorkError;
use ozone_security::ca::TrustLevel;
use tokio::sync::{Mutex, watch};

use super::Authority;
use crate::error::ScmError;

/// The loaded CAs, and the only writer of their files.
pub(crate) struct Authorities {
    /// `None` if this SCM has no sub-CA.
    current: watch::Sender<Option<Arc<Authority>>>,
    /// Held while the files change.
    files: Arc<Mutex<()>>,
}

impl Authorities {
    pub(crate) fn new(loaded: Option<Authority>) -> Arc<Self> {
        Arc::new(Self {
            current: watch::Sender::new(loaded.map(Arc::new)),
            files: Arc::default(),
        })
    }

    /// Waits until the CAs meet `condition`.
    pub(super) async fn wait_for(&self, condition: impl Fn(&Authority) -> bool) {
        let mut current = self.current.subscribe();
        loop {
            let authority = current.borrow_and_update().clone();
            if authority.as_deref().is_some_and(&condition) || current.changed().await.is_err() {
                return;
            }
        }
    }

    pub(crate) fn current(&self) -> Result<Arc<Authority>, ScmError> {
        let current = self.current.borrow().clone();
        current.ok_or_else(|| {
            ScmError::Authority(
                "this SCM has no sub-CA: restore scm/sub-ca, or run `ozone scm --bootstrap`"
                    .to_owned(),
            )
        })
    }

    /// Like [`Self::current`], but fails while security is off.
    pub(super) fn secure_authority(&self) -> Result<Arc<Authority>, ScmError> {
        let authority = self.current()?;
        match authority.policy.trust_level {
            TrustLevel::Authenticated => Ok(authority),
            TrustLevel::Unauthenticated => Err(ScmError::Refused(
                "security is off (ozone.security.enabled): no server checks certificates"
                    .to_owned(),
            )),
        }
    }

    /// Returns the CA chain as PEM, or an empty list if this SCM has no CA.
    pub(crate) fn authority_certificates(&self) -> Vec<String> {
        self.current().map(|it| it.chain()).unwrap_or_default()
    }

    /// Runs a blocking `change` of the files, and loads them again, also if the caller is cancelled.
    pub(super) async fn change_authority<T: Send + 'static>(
        &self,
        change: impl FnOnce(&Authority) -> Result<T, WorkError> + Send + 'static,
    ) -> Result<T, ScmError> {
        let files = self.files.clone().lock_owned().await;
        let (old, current) = (self.current()?, self.current.clone());
        let done = ozone_kv::blocking(move || -> Result<T, WorkError> {
            let _files = files;
            let value = change(&old)?;
            current.send_replace(Authority::load(&old.base, old.policy)?.map(Arc::new));
            Ok(value)
        });
        let done = done.await.map_err(|_| ScmError::ShuttingDown)?;
        done.map_err(|error| ScmError::Authority(error.to_string()))
    }
}
