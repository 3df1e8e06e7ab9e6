//! The envelope of a call: decoding, retries, the reply's status, and metrics.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ozone_hadoop::om::{self as wire, Type as Verb};
use ozone_hadoop::{CallId, Handshake, RpcError, Service};
use ozone_macros::boxed_async;
use ozone_proto::om::Status;
use ozone_security::tls::Transport;
use ozone_telemetry::metric;

use super::authentication::{Authenticator, Methods};
use super::call::{Call, INTERFACE};
use super::dispatch::{Response, dispatch};
use super::errors;
use super::in_flight::InFlight;
use crate::error::{Result, refuse};
use crate::replica::Replica;
use crate::request::handler::Handler;
use crate::request::peer::Peer;
use crate::request::serving::Serving;

/// How long a call waits for SCM here. The client's own pause grows with each retry in its life.
const SCM_WAIT: Duration = Duration::from_secs(10);
const SCM_RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The OM's service on Hadoop RPC.
pub(crate) struct HadoopService {
    handler: Arc<Handler>,
    replica: Arc<Replica>,
    authenticator: Authenticator,
    in_flight: InFlight,
}

impl HadoopService {
    pub(crate) fn new(
        (methods, transport): (Methods, &Transport),
        handler: Arc<Handler>,
        replica: &Arc<Replica>,
        serving: &Serving,
    ) -> Self {
        Self {
            authenticator: Authenticator::new(methods, transport, replica, serving),
            handler,
            replica: replica.clone(),
            in_flight: InFlight::default(),
        }
    }

    async fn execute(
        &self,
        peer: &Peer,
        mut id: CallId,
        request: &[u8],
    ) -> (Verb, Result<Response>) {
        let _only_attempt = self.in_flight.enter(id).await;
        let deadline = self.replica.now() + SCM_WAIT;
        loop {
            let request = match wire::decode_request(request) {
                Ok(request) => request,
                Err(error) => {
                    return (
                        Verb::UnknownCommand,
                        Err(refuse::invalid(error.to_string())),
                    );
                }
            };
            let verb = request.cmd_type();
            let outcome = Box::pin(self.attempt(peer, id, request)).await;
            if !outcome.as_ref().is_err_and(errors::awaits_scm) || self.replica.now() >= deadline {
                return (verb, outcome);
            }
            self.replica.clock.sleep(SCM_RETRY_INTERVAL).await;
            id.is_retry = true;
        }
    }

    async fn attempt(&self, peer: &Peer, id: CallId, request: wire::OmRequest) -> Result<Response> {
        if request.s3_authentication.is_some() {
            return Err(errors::unsupported(
                "a request of Apache Ozone's S3 gateway",
            ));
        }
        let light = matches!(
            request.cmd_type(),
            Verb::ListStatusLight | Verb::ListKeysLight
        );
        let Some(body) = request.body else {
            return Err(errors::unsupported(&format!(
                "request type {}",
                request.cmd_type
            )));
        };
        let call = Call::begin(&self.handler, &self.authenticator, peer, id).await?;
        dispatch(&call, body, light).await
    }
}

#[boxed_async]
impl Service for HadoopService {
    const PROTOCOL: &'static str = "org.apache.hadoop.ozone.om.protocol.OzoneManagerProtocol";
    const METHOD: &'static str = "submitRequest";
    type Peer = Peer;

    async fn authenticate(&self, handshake: &mut Handshake) -> Result<Peer, RpcError> {
        self.authenticator.authenticate(handshake).await
    }

    fn user(peer: &Peer) -> &str {
        match peer {
            Peer::Hadoop { user, .. } => user,
            _ => "",
        }
    }

    async fn has_expired(&self, peer: &Peer) -> bool {
        self.authenticator.has_expired(peer).await
    }

    async fn call(&self, peer: &Peer, id: CallId, request: Bytes) -> Result<Vec<u8>, RpcError> {
        let started = Instant::now();
        let work = Box::pin(self.execute(peer, id, &request));
        let (verb, outcome) = ozone_telemetry::request::begin(INTERFACE, work).await;
        if let Some(exception) = outcome.as_ref().err().and_then(errors::exception_of) {
            return Err(exception);
        }
        metrics::histogram!(metric::OM_HADOOP_CALL_SECONDS, "op" => verb.as_str_name())
            .record(started.elapsed().as_secs_f64());
        Ok(encode(verb, outcome))
    }

    fn refusal(&self, message: String) -> Vec<u8> {
        encode(Verb::UnknownCommand, Err(refuse::invalid(message)))
    }
}

fn encode(verb: Verb, outcome: Result<Response>) -> Vec<u8> {
    let (status, message) = match &outcome {
        Ok(_) => (Status::Ok, None),
        Err(error) => (errors::standard(error.status()), Some(error.message())),
    };
    metrics::counter!(metric::OM_HADOOP_CALLS, "op" => verb.as_str_name(), "status" => status.as_str_name()).increment(1);
    wire::encode_response(&wire::OmResponse {
        cmd_type: verb.into(),
        success: Some(status == Status::Ok),
        status: status.into(),
        message,
        body: outcome.ok(),
        ..Default::default()
    })
}
