//! A TLS configuration, with the means to end connections whose peer is no longer trusted.

use std::pin::Pin;
use std::sync::Arc;

use ozone_common::net::BoxStream;
use rustls::pki_types::CertificateDer;

use crate::stream::Abortable;

/// Completes when a connection must end.
pub type Abort = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Follows the trust in peers after their handshake.
pub trait PeerWatch: Send + Sync {
    /// Completes once `chain` (leaf first) is no longer trusted.
    fn distrusted(&self, chain: Vec<CertificateDer<'static>>) -> Abort;
}

/// The rustls configuration of a client or a server.
#[derive(Clone)]
pub struct Tls<C> {
    pub config: Arc<C>,
    pub watch: Option<Arc<dyn PeerWatch>>,
}

impl<C> From<Arc<C>> for Tls<C> {
    fn from(config: Arc<C>) -> Self {
        Self {
            config,
            watch: None,
        }
    }
}

impl<C> Tls<C> {
    /// Makes `stream` fail once its peer's `chain` is no longer trusted.
    pub(crate) fn watched(
        &self,
        stream: BoxStream,
        chain: Vec<CertificateDer<'static>>,
    ) -> BoxStream {
        match &self.watch {
            Some(watch) => Box::new(Abortable::new(stream, watch.distrusted(chain))),
            None => stream,
        }
    }
}
