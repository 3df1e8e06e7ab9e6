//! Verifies that the configured SCM belongs to this OM's cluster. The OM must never reference or delete the blocks of
//! another cluster, so it sends no block request before SCM has reported its cluster id.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ozone_common::worker::{Next, WorkError, Worker};
use ozone_disk::version_file::{FILE_NAME, VersionFile};
use ozone_macros::boxed_async;
use ozone_proto::hdds::block::GetScmInfoResponseProto;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::error::{OmError, Result};
use crate::replica::Replica;
use crate::replica::scm_client::Blocks;
use crate::store::storage_dirs::SCM_PROPERTY;

/// How long startup waits for SCM. The OM can serve namespace reads without it.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The cluster identity from the OM's VERSION file, and the result of comparing it with SCM's.
pub struct Cluster {
    file: PathBuf,
    cluster_id: String,
    /// `None` if several SCMs are configured.
    scm_id: Option<String>,
    scm: Vec<String>,
    /// `None` until SCM replies. An error describes the mismatch, and is final.
    verdict: Mutex<Option<Result<(), String>>>,
    is_foreign: CancellationToken,
}

impl Cluster {
    /// `version` was read from `dir`. `scm` lists the configured SCM addresses.
    pub fn new(dir: &Path, version: &VersionFile, scm: Vec<String>) -> Self {
        let scm_id = version.extra.get(SCM_PROPERTY).cloned();
        Self {
            file: dir.join(FILE_NAME),
            cluster_id: version.cluster_id.clone(),
            scm_id: scm_id.filter(|_| scm.len() == 1),
            scm,
            verdict: Mutex::default(),
            is_foreign: CancellationToken::new(),
        }
    }

    pub fn id(&self) -> &str {
        &self.cluster_id
    }

    /// Returns the result of the check, or `None` if SCM has not replied yet.
    pub fn verdict(&self) -> Option<Result<()>> {
        let verdict = self.verdict.lock().clone();
        Some(verdict?.map_err(OmError::Start))
    }

    /// Compares SCM's identity with the VERSION file, and records the result.
    pub fn verify(&self, info: &GetScmInfoResponseProto) -> Result<()> {
        let mut known = self.verdict.lock();
        let verdict = match known.take() {
            Some(Err(foreign)) => Err(foreign),
            _ => self.mismatch(info).map_or(Ok(()), Err),
        };
        *known = Some(verdict.clone());
        if verdict.is_err() {
            self.is_foreign.cancel();
        }
        verdict.map_err(OmError::Start)
    }

    fn mismatch(&self, info: &GetScmInfoResponseProto) -> Option<String> {
        let (property, own, reported) = match &self.scm_id {
            _ if self.cluster_id != info.cluster_id => {
                ("clusterID", &self.cluster_id, &info.cluster_id)
            }
            Some(own) if *own != info.scm_id && !info.recovered() => {
                (SCM_PROPERTY, own, &info.scm_id)
            }
            _ => return None,
        };
        Some(format!(
            "{}: {property} is {own}, but the SCM at {} has {reported}: set \
             ozone.scm.block.client.address to the SCM of this OM's cluster, or mount this cluster's \
             disks",
            self.file.display(),
            self.scm.join(", ")
        ))
    }

    /// Waits until SCM turns out to belong to another cluster, and returns the mismatch.
    pub async fn wait_for_mismatch(&self) -> OmError {
        self.is_foreign.cancelled().await;
        match self.verdict() {
            Some(Err(why)) => why,
            // Unreachable: the result is stored before the token is cancelled.
            _ => std::future::pending().await,
        }
    }
}

/// Checks SCM's cluster at startup. If SCM is unreachable, [`ClusterWatch`] retries later.
pub(crate) async fn check_at_startup(blocks: &Blocks) -> Result<()> {
    match tokio::time::timeout(STARTUP_TIMEOUT, blocks.check_cluster()).await {
        Ok(Err(foreign @ OmError::Start(_))) => Err(foreign),
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) | Err(_) => {
            tracing::warn!(
                "SCM is unreachable: blocks cannot be allocated or deleted until it responds"
            );
            Ok(())
        }
    }
}

/// Repeats the cluster check until SCM replies.
pub(crate) struct ClusterWatch(pub(crate) Arc<Replica>);

#[boxed_async]
impl Worker for ClusterWatch {
    fn name(&self) -> String {
        "cluster".to_owned()
    }

    async fn work(&mut self, gate: &CancellationToken) -> Result<Next, WorkError> {
        let checked = tokio::select! {
            () = gate.cancelled() => return Ok(Next::Done),
            checked = self.0.blocks.check_cluster() => checked,
        };
        match checked {
            Ok(()) => Ok(Next::Done),
            Err(foreign @ OmError::Start(_)) => {
                tracing::error!(%foreign, "SCM belongs to another cluster");
                Ok(Next::Done)
            }
            Err(silent) => Err(silent.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use ozone_disk::version_file::NodeType;

    use super::*;

    fn cluster(scms: usize) -> Cluster {
        let version = VersionFile {
            node_type: NodeType::Om,
            cluster_id: "CID-own".to_owned(),
            uuid: uuid::Uuid::nil(),
            c_time: 0,
            layout_version: 1,
            extra: [(SCM_PROPERTY.to_owned(), "scm-own".to_owned())].into(),
        };
        let scm = (0..scms).map(|n| format!("scm{n}:1")).collect();
        Cluster::new(Path::new("/om/current"), &version, scm)
    }

    fn reported(cluster: &str, scm: &str) -> GetScmInfoResponseProto {
        GetScmInfoResponseProto {
            cluster_id: cluster.to_owned(),
            scm_id: scm.to_owned(),
            ..Default::default()
        }
    }

    #[tokio::test]
    async fn an_scm_of_another_cluster_is_refused_with_both_ids() {
        let own = cluster(1);
        assert!(own.verdict().is_none());
        let text = own.verify(&reported("CID-other", "scm-own")).unwrap_err();
        let text = text.to_string();
        for words in ["/om/current/VERSION", "CID-own", "CID-other", "scm0:1"] {
            assert!(text.contains(words), "{text}");
        }
        assert_eq!(own.wait_for_mismatch().await.to_string(), text);
        let text = cluster(1)
            .verify(&reported("CID-own", "scm-new"))
            .unwrap_err();
        let text = text.to_string();
        for words in ["scmUuid", "scm-own", "scm-new"] {
            assert!(text.contains(words), "{text}");
        }
    }

    #[test]
    fn a_foreign_scm_at_the_same_address_is_detected() {
        let own = cluster(1);
        own.verify(&reported("CID-own", "scm-own")).unwrap();
        own.verify(&reported("CID-other", "scm-other")).unwrap_err();
        own.verify(&reported("CID-own", "scm-own")).unwrap_err();
        assert!(matches!(own.verdict(), Some(Err(_))));
    }

    #[test]
    fn the_scm_id_is_not_checked_with_several_scms() {
        let own = cluster(1);
        own.verify(&reported("CID-own", "scm-own")).unwrap();
        assert!(matches!(own.verdict(), Some(Ok(()))));
        cluster(3).verify(&reported("CID-own", "scm-2")).unwrap();
        assert!(cluster(3).verify(&reported("CID-other", "scm-2")).is_err());
    }
}
