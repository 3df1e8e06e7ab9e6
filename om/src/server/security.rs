//! Certificate enrolment of the OM.

use ozone_disk::version_file::VersionFile;
use ozone_security::enrol::{Enrolment, RenewalWorker};
use ozone_security::identity::Role;
use ozone_security::settings::{SecuritySettings, host_names};
use ozone_security::signer::{CertificateSpec, Signer};
use ozone_security::tls::Transport;
use uuid::Uuid;

use crate::error::{OmError, Result};
use crate::replica::scm_security::ScmSecurity;
use crate::replica::secrets::Secrets;
use crate::server::OmOptions;
use crate::server::group::split_nodes;
use crate::store::storage_dirs::StorageDirs;

/// The property of the VERSION file that holds the serial number of the OM's certificate.
const SERIAL_PROPERTY: &str = "omCertSerialId";

fn start(error: impl std::fmt::Display) -> OmError {
    OmError::Start(error.to_string())
}

/// Builds the enrolment for the OM with this id. Blocks on name resolution.
pub fn enrolment(options: &OmOptions, dirs: &StorageDirs, id: Uuid) -> Result<Enrolment> {
    let settings = SecuritySettings::from_config(&options.config).map_err(start)?;
    let (own, _) = split_nodes(&options.config)?;
    let listeners = [own.address, own.ratis];
    let (disk, version) = (options.disk.clone(), dirs.current());
    Ok(Enrolment {
        wanted: CertificateSpec {
            role: Role::Om,
            id: id.to_string(),
            hosts: host_names(&listeners),
            valid: None,
        },
        dir: dirs.security(),
        signer: Signer {
            scm: settings.scm.clone(),
            net: options.net.clone(),
            clock: options.clock.clone(),
            rng: options.rng.clone(),
        },
        record: Box::new(move |serial| {
            VersionFile::set_extra(&*disk, &version, SERIAL_PROPERTY, serial).map_err(Into::into)
        }),
        settings,
    })
}

/// Obtains the OM's certificate, and reads its data keys.
pub(super) async fn enrol(
    enrolment: Enrolment,
    cluster_id: &str,
) -> Result<(Transport, RenewalWorker, Secrets)> {
    let (dir, signer) = (enrolment.dir.join("keys"), enrolment.signer.clone());
    let (transport, keeper) = enrolment.start().await.map_err(start)?;
    let scm = ScmSecurity {
        signer,
        identity: transport.client.clone(),
        cluster_id: cluster_id.parse().map_err(start)?,
    };
    let secrets = Secrets::open(dir, scm).await?;
    Ok((transport, keeper, secrets))
}
