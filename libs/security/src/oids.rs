//! The object identifiers (OIDs) of our own fields in certificates (docs/design/security.md).

/// The arc that Microsoft leaves to the holder of any UUID, and then ours in seven parts.
#[rustfmt::skip]
const SHORT: &[u64] = &[1, 2, 840, 113_556, 1, 8000, 2554, 23_551, 7_908, 62_268, 18_166, 33_053, 8_059_577, 2_420_432];
const LONG: &[u64] = &[2, 25, 2_083_462_918_573_164_711];

/// The OIDs that a certificate uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Oids {
    /// Those of 0.5.0. Go refuses the whole certificate, because one arc exceeds 31 bits.
    Long,
    /// A server of 0.5.0 ignores these, and would miss the revocation of a renewed certificate.
    Short,
}

impl Oids {
    /// Returns the only extended key usage of an unauthenticated certificate, which TLS does not accept.
    pub(crate) fn unauthenticated_usage(self) -> Vec<u64> {
        self.base().to_vec()
    }

    /// Returns that of the non-critical extension with the lineage and the root of a certificate.
    pub(crate) fn extension(self) -> Vec<u64> {
        [self.base(), &[1]].concat()
    }

    fn base(self) -> &'static [u64] {
        match self {
            Self::Long => LONG,
            Self::Short => SHORT,
        }
    }
}
