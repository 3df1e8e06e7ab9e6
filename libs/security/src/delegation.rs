//! Delegation tokens in Hadoop's format. The identifier names a row of the OM, which holds the random password.

use ozone_proto::namespace::DelegationToken;
use prost::Message;
use subtle::ConstantTimeEq;

use crate::token::Token;

/// The kind by which Apache Ozone's client selects its token.
const KIND: &str = "OzoneToken";
/// `OMTokenProto.Type.DELEGATION_TOKEN`.
const TOKEN_TYPE: i32 = 1;

/// The used fields of Apache Ozone's `OMTokenProto`. Job schedulers read the renewer and the dates.
#[derive(Clone, PartialEq, Message)]
pub struct Identifier {
    #[prost(int32, tag = "1")]
    token_type: i32,
    #[prost(string, tag = "3")]
    owner: String,
    #[prost(string, tag = "4")]
    renewer: String,
    #[prost(int64, tag = "6")]
    issued_ms: i64,
    #[prost(int64, tag = "7")]
    max_ms: i64,
    /// `sequenceNumber`.
    #[prost(uint32, tag = "8")]
    id_low: u32,
    /// `masterKeyId`.
    #[prost(uint32, tag = "9")]
    id_high: u32,
    /// A renewer finds the OMs by it.
    #[prost(string, tag = "15")]
    om_service: String,
}

impl Identifier {
    fn of(row: &DelegationToken, om_service: &str) -> Self {
        Self {
            token_type: TOKEN_TYPE,
            owner: row.owner.clone(),
            renewer: row.renewer.clone(),
            issued_ms: row.issued_ms,
            max_ms: row.max_ms,
            id_low: row.id as u32,
            id_high: (row.id >> u32::BITS) as u32,
            om_service: om_service.to_owned(),
        }
    }

    /// Returns the id of the token's row.
    pub fn id(&self) -> u64 {
        u64::from(self.id_high) << u32::BITS | u64::from(self.id_low)
    }

    /// Whether all claims are those of `row`. The row of a certificate has no password, and matches no identifier.
    pub fn matches(&self, row: &DelegationToken) -> bool {
        !row.password.is_empty() && *self == Self::of(row, &self.om_service)
    }
}

/// Returns the token of a new row. Its receiver sets the service.
pub fn hadoop_token(row: &DelegationToken, om_service: &str) -> Token {
    Token {
        identifier: Identifier::of(row, om_service).encode_to_vec(),
        password: row.password.to_vec(),
        kind: KIND.to_owned(),
        service: String::new(),
    }
}

/// Compares in constant time.
pub fn has_password(row: &DelegationToken, password: &[u8]) -> bool {
    row.password[..].ct_eq(password).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identifier_matches_only_its_own_row_with_a_password() {
        let row = DelegationToken {
            id: u64::MAX - 7,
            password: vec![1; 32].into(),
            ..Default::default()
        };
        let identifier = Identifier::decode(&hadoop_token(&row, "oms").identifier[..]).unwrap();
        assert_eq!(identifier.id(), row.id);
        assert!(identifier.matches(&row));
        assert!(!identifier.matches(&DelegationToken {
            owner: "root".to_owned(),
            ..row.clone()
        }));
        assert!(!identifier.matches(&DelegationToken {
            password: Default::default(),
            ..row
        }));
    }
}
