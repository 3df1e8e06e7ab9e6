//! Requests without a signature.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use http::Extensions;
use s3s::{S3Error, s3_error};

pub(crate) fn unsigned() -> S3Error {
    s3_error!(AccessDenied, "Access Denied: the request is not signed")
}

/// A request extension that records whether an unsigned request is a well-formed one for a public operation.
#[derive(Clone, Default)]
pub(crate) struct Admission(Arc<AtomicBool>);

impl Admission {
    pub(crate) fn watch(extensions: &mut Extensions) -> Self {
        extensions.get_or_insert_default::<Self>().clone()
    }

    pub(crate) fn grant(extensions: &Extensions) {
        if let Some(admission) = extensions.get::<Self>() {
            admission.0.store(true, Ordering::Relaxed);
        }
    }

    pub(crate) fn is_granted(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}
