//! Role-based authorization of gRPC callers.
//!
//! Each listener or service lists the roles that may call it. A plaintext listener is reachable only from the local
//! machine and accepts all callers.

use std::collections::HashMap;
use std::sync::Arc;

use ozone_proto::scm::TokenHolder;
use ozone_rpc::server::PeerInfo;
use ozone_telemetry::metric;
use parking_lot::RwLock;
use tonic::service::Interceptor;
use tonic::{Request, Status};

use crate::identity::{Role, Subject};
use crate::join::is_bound_elsewhere;
use crate::summary::Summary;

/// A guard forgets its parsed certificates when it has this many.
const MAX_SUBJECTS: usize = 1024;

/// A tonic interceptor that accepts only callers of one cluster with certain roles.
#[derive(Debug, Clone)]
pub struct Guard {
    cluster_id: Arc<str>,
    roles: &'static [Role],
    /// By the bytes of the certificate, which would otherwise be parsed for each request.
    subjects: Arc<RwLock<HashMap<Vec<u8>, Subject>>>,
    holders: Arc<RwLock<HashMap<Vec<u8>, TokenHolder>>>,
}

impl Guard {
    /// Creates a guard that accepts `roles` of the cluster `cluster_id`.
    pub fn new(cluster_id: &str, roles: &'static [Role]) -> Self {
        Self {
            cluster_id: cluster_id.into(),
            roles,
            subjects: Arc::default(),
            holders: Arc::default(),
        }
    }

    /// Returns the caller's subject, or `None` on a plaintext listener. Fails with `PERMISSION_DENIED` if the role or
    /// the cluster is wrong.
    // tonic dictates the error type of an interceptor.
    #[allow(clippy::result_large_err)]
    pub fn admit<T>(&self, request: &Request<T>) -> Result<Option<Subject>, Status> {
        let peer = request.extensions().get::<PeerInfo>();
        let Some(certificates) = peer.and_then(|peer| peer.certificates.as_ref()) else {
            return Ok(None);
        };
        let denied = |reason: String| {
            tracing::warn!(reason, "refused a caller");
            metrics::counter!(metric::RPC_REJECTED_CALLERS).increment(1);
            Err(Status::permission_denied(reason))
        };
        let Some(own) = certificates.first() else {
            return denied("this call needs a client certificate".to_owned());
        };
        let Some(subject) = self.subject(own) else {
            return denied("the certificate has no valid Ozone subject".to_owned());
        };
        if *subject.cluster_id != *self.cluster_id {
            let (theirs, ours) = (&subject.cluster_id, &self.cluster_id);
            return denied(format!("{subject} belongs to cluster {theirs}, not {ours}"));
        }
        if peer.is_some_and(|peer| is_bound_elsewhere(&subject, peer.address.ip())) {
            return denied(format!(
                "{subject} was issued to a host with another address: join with a new token"
            ));
        }
        match self.roles.contains(&subject.role) {
            true => Ok(Some(subject)),
            false => denied(format!("{subject} is not authorized for this call")),
        }
    }

    fn subject(&self, certificate: &[u8]) -> Option<Subject> {
        cached(&self.subjects, certificate, Subject::of_certificate)
    }

    /// Describes the holder of `certificate` for the block tokens that it has requested at `requested_ms`.
    pub fn holder(&self, certificate: &[u8], requested_ms: u64) -> Option<TokenHolder> {
        let holder = cached(&self.holders, certificate, |certificate| {
            let summary = Summary::of(&certificate.into()).ok()?;
            Some(TokenHolder {
                id: summary.subject.id,
                requested_ms: 0,
                serial: summary.serial,
                first_serial: summary.lineage.serial,
                since_ms: summary.lineage.since_ms,
            })
        });
        holder.map(|it| TokenHolder { requested_ms, ..it })
    }
}

fn cached<T: Clone>(
    cache: &RwLock<HashMap<Vec<u8>, T>>,
    certificate: &[u8],
    parse: impl FnOnce(&[u8]) -> Option<T>,
) -> Option<T> {
    if let Some(known) = cache.read().get(certificate) {
        return Some(known.clone());
    }
    let parsed = parse(certificate)?;
    let mut cache = cache.write();
    if cache.len() >= MAX_SUBJECTS {
        cache.clear();
    }
    cache.insert(certificate.to_vec(), parsed.clone());
    Some(parsed)
}

impl Interceptor for Guard {
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        self.admit(&request).map(|_| request)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ca::tests::{Cluster, NOW, grant};

    fn call_of(role: Role, cluster_id: &str) -> Request<()> {
        let mut grant = grant(role, 5, NOW);
        grant.subject.cluster_id = cluster_id.to_owned();
        call_with(&grant)
    }

    fn call_with(grant: &crate::ca::Grant) -> Request<()> {
        let caller = Cluster::new(NOW).issue_as(grant);
        let mut request = Request::new(());
        request.extensions_mut().insert(PeerInfo {
            probation: None,
            connection: None,
            address: "127.0.0.1:1".parse().unwrap(),
            certificates: Some(Arc::new(vec![caller.certificate().clone()])),
        });
        request
    }

    #[test]
    fn only_the_right_role_of_the_right_cluster_is_served() {
        let guard = Guard::new("CID-ours", &[Role::Om, Role::Scm]);
        let served = guard.admit(&call_of(Role::Om, "CID-ours")).unwrap();
        assert_eq!(served.unwrap().role, Role::Om);
        for role in [Role::Datanode, Role::Client, Role::Join] {
            let refused = guard.admit(&call_of(role, "CID-ours")).unwrap_err();
            assert_eq!(refused.code(), tonic::Code::PermissionDenied, "{role}");
        }
        let refused = guard.admit(&call_of(Role::Om, "CID-theirs")).unwrap_err();
        let text = refused.message();
        assert!(
            text.contains("CID-theirs") && text.contains("CID-ours"),
            "{text}"
        );
    }

    #[test]
    fn a_known_certificate_gets_the_same_answer() {
        let guard = Guard::new("CID-ours", &[Role::Om]);
        let [om, client] = [Role::Om, Role::Client].map(|role| call_of(role, "CID-ours"));
        for _ in 0..2 {
            assert_eq!(guard.admit(&om).unwrap().unwrap().role, Role::Om);
            assert!(guard.admit(&client).is_err());
        }
        assert_eq!(guard.subjects.read().len(), 2);
    }

    #[test]
    fn the_join_bundle_of_a_token_is_valid_only_from_its_address() {
        for (address, is_valid) in [("127.0.0.1", true), ("10.0.0.7", false)] {
            let mut grant = grant(Role::Join, 5, NOW);
            grant.subject.host = crate::join::bound_host(address.parse().unwrap());
            let guard = Guard::new(&grant.subject.cluster_id, &[Role::Join]);
            assert_eq!(guard.admit(&call_with(&grant)).is_ok(), is_valid);
        }
    }

    #[test]
    fn plaintext_callers_are_anonymous() {
        let guard = Guard::new("CID-ours", &[]);
        assert_eq!(guard.admit(&Request::new(())).unwrap(), None);
    }
}
