//! Admission checks for datanodes: the cluster must match and the layout versions must be compatible. Errors name both
//! values.

use ozone_proto::scm::RegisterRequest;

use crate::config::storage_dirs::{Identity, LAYOUT_VERSION};
use crate::state::rows::datanode_id;

/// The reason why a registration is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AdmissionError {
    /// The request has no valid datanode UUID.
    #[error("the registration has no valid datanode uuid: got {found:?}")]
    NoIdentity { found: String },
    /// Another process runs with the same UUID.
    #[error(
        "datanode {node} is already running at {address}, and this one has a copy of its metadata or one of its disks: \
         start it with empty metadata and data directories"
    )]
    Duplicate { node: String, address: String },
    /// The datanode belongs to another cluster.
    #[error(
        "datanode {node} belongs to cluster {theirs}, but this SCM serves cluster {ours}: correct the datanode's SCM addresses, or empty this SCM's directories and bootstrap it. If all SCMs were lost, run `ozone scm --rebuild`"
    )]
    OtherCluster {
        node: String,
        theirs: String,
        ours: String,
    },
    /// The datanode was formatted for another cluster with the same id.
    #[error(
        "datanode {node} was formatted by a cluster with cTime {theirs}, this cluster has cTime {ours}: if all SCMs were lost, run `ozone scm --rebuild`"
    )]
    OtherFormat {
        node: String,
        /// The cluster creation time stored on the datanode.
        theirs: i64,
        ours: i64,
    },
    /// The datanode's layout is newer than this SCM supports.
    #[error(
        "datanode {node} has data of layout version {theirs}, this SCM supports up to {ours}: \
         upgrade SCM first"
    )]
    NewerLayout {
        node: String,
        /// The datanode's layout version.
        theirs: u32,
        /// The newest version that this SCM supports.
        ours: u32,
    },
    /// The datanode's software is too old for the cluster's layout.
    #[error(
        "datanode {node} supports layout versions up to {theirs}, this cluster has {ours}: \
         upgrade the datanode"
    )]
    OlderSoftware {
        node: String,
        /// The newest version that the datanode supports.
        theirs: u32,
        /// The cluster's layout version.
        ours: u32,
    },
}

/// Checks that a datanode may join a cluster with the finalized `layout`. A datanode without a cluster id is new and
/// adopts this cluster's.
pub(crate) fn admit(
    scm: &Identity,
    layout: u32,
    request: &RegisterRequest,
) -> Result<(), AdmissionError> {
    let details = request.datanode.as_ref();
    let Some(id) = details.and_then(datanode_id) else {
        let found = details.and_then(|d| d.uuid.clone()).unwrap_or_default();
        return Err(AdmissionError::NoIdentity { found });
    };
    let node = id.to_string();
    if !request.cluster_id.is_empty() && request.cluster_id != scm.cluster_id {
        return Err(AdmissionError::OtherCluster {
            node,
            theirs: request.cluster_id.clone(),
            ours: scm.cluster_id.clone(),
        });
    }
    if !request.cluster_id.is_empty() && request.c_time != scm.c_time_wire() {
        return Err(AdmissionError::OtherFormat {
            node,
            theirs: request.c_time,
            ours: scm.c_time_wire(),
        });
    }
    if request.layout_version > LAYOUT_VERSION {
        return Err(AdmissionError::NewerLayout {
            node,
            theirs: request.layout_version,
            ours: LAYOUT_VERSION,
        });
    }
    if request.max_layout_version < layout {
        return Err(AdmissionError::OlderSoftware {
            node,
            theirs: request.max_layout_version,
            ours: layout,
        });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::testing::details;

    fn scm() -> Identity {
        Identity {
            cluster_id: "CID-ours".to_owned(),
            scm_id: Uuid::nil(),
            group: Uuid::nil(),
            c_time: 77,
            is_primary: true,
        }
    }

    fn request() -> RegisterRequest {
        RegisterRequest {
            datanode: Some(details(1)),
            cluster_id: "CID-ours".to_owned(),
            c_time: 77,
            layout_version: LAYOUT_VERSION,
            max_layout_version: LAYOUT_VERSION,
            ..RegisterRequest::default()
        }
    }

    #[test]
    fn members_and_new_datanodes_are_admitted() {
        admit(&scm(), LAYOUT_VERSION, &request()).unwrap();
        let new = RegisterRequest {
            cluster_id: String::new(),
            c_time: 0,
            ..request()
        };
        admit(&scm(), LAYOUT_VERSION, &new).unwrap();
    }

    #[test]
    fn mismatched_registration_is_refused_with_both_values() {
        let newer = LAYOUT_VERSION + 1;
        let cases = [
            (
                RegisterRequest {
                    cluster_id: "CID-theirs".to_owned(),
                    ..request()
                },
                ["CID-theirs".to_owned(), "CID-ours".to_owned()],
            ),
            (
                RegisterRequest {
                    c_time: 5,
                    ..request()
                },
                ["5".to_owned(), "77".to_owned()],
            ),
            (
                RegisterRequest {
                    layout_version: newer,
                    ..request()
                },
                [newer.to_string(), LAYOUT_VERSION.to_string()],
            ),
        ];
        for (request, values) in cases {
            let text = admit(&scm(), LAYOUT_VERSION, &request)
                .unwrap_err()
                .to_string();
            assert!(values.iter().all(|value| text.contains(value)), "{text}");
        }
    }

    #[test]
    fn software_older_than_the_cluster_is_refused() {
        let old = RegisterRequest {
            max_layout_version: 8,
            ..request()
        };
        admit(&scm(), 8, &old).unwrap();
        let text = admit(&scm(), 9, &old).unwrap_err().to_string();
        assert!(text.contains("up to 8, this cluster has 9"), "{text}");
    }

    #[test]
    fn a_datanode_without_a_uuid_is_refused() {
        let mut request = request();
        request.datanode.as_mut().unwrap().uuid = Some("nonsense".to_owned());
        let text = admit(&scm(), LAYOUT_VERSION, &request)
            .unwrap_err()
            .to_string();
        assert!(text.contains("nonsense"), "{text}");
    }
}
