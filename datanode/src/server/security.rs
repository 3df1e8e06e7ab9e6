//! Certificate enrolment. With security enabled, a datanode serves no requests until SCM has issued its certificate.

use std::time::Duration;

use ozone_config::HostPort;
use ozone_security::enrol::{EnrolError, Enrolment, RenewalWorker};
use ozone_security::identity::Role;
use ozone_security::settings::host_names;
use ozone_security::signer::{CertificateSpec, Signer};
use ozone_security::tls::Transport;
use uuid::Uuid;

use crate::error::StartError;
use crate::identity::record_serial;
use crate::options::{DatanodeOptions, Settings};

/// Retry delay while no SCM is reachable.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Returns the TLS configuration and the worker that renews the certificate. With security enabled, waits indefinitely
/// for an SCM to issue the certificate.
pub(crate) async fn enrol(
    options: &DatanodeOptions,
    settings: &Settings,
    uuid: Uuid,
) -> Result<(Transport, RenewalWorker), StartError> {
    loop {
        match enrolment(options, settings, uuid).await?.start().await {
            Ok(started) => return Ok(started),
            Err(error) if error.is_transient() => {
                tracing::warn!(%error, "waiting for an SCM");
                options.clock.sleep(RETRY_DELAY).await;
            }
            Err(error) => return Err(StartError::Certificate(error)),
        }
    }
}

async fn enrolment(
    options: &DatanodeOptions,
    settings: &Settings,
    uuid: Uuid,
) -> Result<Enrolment, StartError> {
    let listeners = [settings.client_address, settings.peer_address].map(HostPort::from);
    let resolved = ozone_kv::blocking(move || host_names(&listeners)).await;
    let mut hosts = resolved.map_err(|_| StartError::Certificate(EnrolError::ShuttingDown))?;
    let named = &settings.host_name;
    if !named.is_empty() && !hosts.contains(named) {
        hosts.insert(0, named.clone());
    }
    let (disk, id_dir) = (options.disk.clone(), settings.id_dir.clone());
    Ok(Enrolment {
        settings: settings.security.clone(),
        wanted: CertificateSpec {
            role: Role::Datanode,
            id: uuid.to_string(),
            hosts,
            valid: None,
        },
        dir: settings.security_dir.clone(),
        signer: Signer {
            scm: settings.security.scm.clone(),
            net: options.net.clone(),
            clock: options.clock.clone(),
            rng: options.rng.clone(),
        },
        record: Box::new(move |serial| {
            record_serial(&*disk, &id_dir, uuid, serial).map_err(Into::into)
        }),
    })
}
