//! The CAs of a running SCM, which a rotation replaces.

use std::collections::BTreeSet;
use std::sync::Arc;

use ozone_common::worker::WorkError;
use ozone_security::ca::TrustLevel;
use tokio::sync::{Mutex, watch};

use super::Authority;
use crate::error::ScmError;
use crate::scm::Scm;

pub(crate) struct Authorities {
    /// `None` if this SCM has no sub-CA.
    current: watch::Sender<Option<Arc<Authority>>>,
    /// Held while the files change.
    files: Arc<Mutex<()>>,
    /// Held during an administrator's request.
    pub(super) rotating: Mutex<()>,
    /// Held while a token yields a certificate, and during a revocation, which would otherwise miss it.
    pub(super) joining: Mutex<()>,
    /// The ids of the servers that have been silent since their renewal under a new root. They may not have saved it.
    pub(super) unconfirmed: Mutex<BTreeSet<String>>,
}

impl Authorities {
    pub(crate) fn new(loaded: Option<Authority>) -> Self {
        Self {
            current: watch::Sender::new(loaded.map(Arc::new)),
            files: Arc::default(),
            rotating: Mutex::default(),
            joining: Mutex::default(),
            unconfirmed: Mutex::default(),
        }
    }

    /// Records that the server `id` runs, and so completes or repeats its renewal.
    pub(crate) async fn confirm(&self, id: &str) {
        self.unconfirmed.lock().await.remove(id);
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
}

impl Scm {
    pub(crate) fn authority(&self) -> Result<Arc<Authority>, ScmError> {
        let current = self.authorities.current.borrow().clone();
        current.ok_or_else(|| {
            ScmError::Authority(
                "this SCM has no sub-CA: restore scm/sub-ca, or run `ozone scm --bootstrap`"
                    .to_owned(),
            )
        })
    }

    /// Like [`Self::authority`], but fails while security is off.
    pub(super) fn secure_authority(&self) -> Result<Arc<Authority>, ScmError> {
        let authority = self.authority()?;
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
        self.authority().map(|it| it.chain()).unwrap_or_default()
    }

    /// Runs a blocking `change` of the files, and loads them again, also if the caller is cancelled.
    pub(super) async fn change_authority<T: Send + 'static>(
        &self,
        change: impl FnOnce(&Authority) -> Result<T, WorkError> + Send + 'static,
    ) -> Result<T, ScmError> {
        let files = self.authorities.files.clone().lock_owned().await;
        let (old, current) = (self.authority()?, self.authorities.current.clone());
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
