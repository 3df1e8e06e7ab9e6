//! Stores an issued certificate.

use super::{Op, Outcome, Refusal};
use crate::state::model::{Change, QueueError, View};
use crate::state::rows::{CertificateRow, Origin, ROW_VERSION};

#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct StoreCertificate {
    /// Serial number, big endian.
    #[prost(bytes = "vec", tag = "1")]
    pub(crate) serial: Vec<u8>,
    #[prost(string, tag = "2")]
    pub(crate) pem: String,
    /// The owner's node type, such as `OM`, `DATANODE` or `SCM`.
    #[prost(string, tag = "3")]
    pub(crate) node_type: String,
    #[prost(string, tag = "4")]
    pub(crate) node_uuid: String,
    #[prost(uint64, tag = "5")]
    pub(crate) at_ms: u64,
    #[prost(message, optional, tag = "6")]
    pub(crate) origin: Option<Origin>,
}

impl Op for StoreCertificate {
    fn name(&self) -> &'static str {
        "StoreCertificate"
    }

    fn validate(&self, _: View<'_>) -> Result<(), Refusal> {
        match self.serial.is_empty() || self.pem.is_empty() {
            true => Err(Refusal::Malformed(
                "a certificate needs a serial number and PEM data",
            )),
            false => Ok(()),
        }
    }

    fn apply(&self, _: View<'_>, out: &mut Vec<Change>) -> Result<Outcome, QueueError> {
        out.push(Change::Certificate {
            serial: self.serial.clone(),
            scm: self.node_type == "SCM",
            row: CertificateRow {
                version: ROW_VERSION,
                pem: self.pem.clone(),
                node_type: self.node_type.clone(),
                node_uuid: self.node_uuid.clone(),
                issued_ms: self.at_ms,
                origin: self.origin.clone(),
            },
        });
        Ok(Outcome::Done)
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::Fixture;
    use super::*;

    #[test]
    fn scm_certificates_are_flagged() {
        let fixture = Fixture::default();
        let view = View {
            model: &fixture.model,
            queue: &fixture,
        };
        for (node_type, is_scm) in [("SCM", true), ("OM", false), ("DATANODE", false)] {
            let op = StoreCertificate {
                serial: vec![1],
                pem: "pem".to_owned(),
                node_type: node_type.to_owned(),
                ..StoreCertificate::default()
            };
            op.validate(view).unwrap();
            let mut out = Vec::new();
            op.apply(view, &mut out).unwrap();
            assert!(matches!(&out[..], [Change::Certificate { scm, .. }] if *scm == is_scm));
        }
        let empty = StoreCertificate::default().validate(view);
        assert!(matches!(empty, Err(Refusal::Malformed(_))));
    }
}
