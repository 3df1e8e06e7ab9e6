//! How data survives the loss of a datanode. Messages and rows carry a type and a factor; code uses [`Redundancy`].

mod policy;
mod scheme;

use std::fmt;
use std::str::FromStr;

use ozone_proto::hdds::{
    ContainerInfoProto, DefaultReplicationConfig, EcReplicationConfig, Pipeline, ReplicationFactor,
    ReplicationType,
};
use ozone_proto::namespace::Replication;
use ozone_proto::om::KeyInfo;

pub use policy::{DiskClass, StoragePolicy};
pub use scheme::{CellRange, Scheme, UnitIndex};

/// A supported way to store a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Redundancy {
    /// Each member of a Raft pipeline has the whole block.
    Replicated(Copies),
    /// Each datanode has one unit of a striped block.
    ErasureCoded(Scheme),
}

/// A supported number of replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Copies {
    /// One replica.
    One = 1,
    /// Three replicas, of which two acknowledge a write.
    Three = 3,
}

/// A message or a text names no [`Redundancy`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "replication {0} is not supported: use RATIS with ONE or THREE, or EC with rs-3-2-1024k, rs-6-3-1024k or rs-10-4-1024k"
)]
pub struct UnsupportedRedundancy(String);

impl Redundancy {
    /// RATIS/ONE.
    pub const ONE: Self = Self::Replicated(Copies::One);
    /// RATIS/THREE.
    pub const THREE: Self = Self::Replicated(Copies::Three);

    /// Parses a replication type with its factor or scheme. Returns `None` if they are not supported.
    pub fn from_config(
        kind: i32,
        factor: i32,
        scheme: Option<&EcReplicationConfig>,
    ) -> Option<Self> {
        if kind == ReplicationType::Ec as i32 {
            return Scheme::from_config(scheme?).map(Self::ErasureCoded);
        }
        let matches = |it: &Self| (it.kind() as i32, it.factor() as i32) == (kind, factor);
        [Self::ONE, Self::THREE].into_iter().find(matches)
    }

    /// Returns the redundancy at which a row of the OM is accounted. A row keeps the type that its client has sent, so
    /// only a scheme or the factor counts. Without either, the row has one replica.
    pub fn of_row(replication: Option<Replication>) -> Self {
        let row = replication.unwrap_or_default();
        Self::of(row.factor(), Scheme::new(row.data, row.parity, row.cell))
    }

    /// Returns the redundancy of a pipeline that SCM has described.
    pub fn of_pipeline(pipeline: &Pipeline) -> Self {
        let scheme = pipeline.ec_replication_config.as_ref();
        Self::of(pipeline.factor(), scheme.and_then(Scheme::from_config))
    }

    /// Returns the redundancy of a container that SCM has described.
    pub fn of_container(container: &ContainerInfoProto) -> Self {
        let scheme = container.ec_replication_config.as_ref();
        Self::of(
            container.replication_factor(),
            scheme.and_then(Scheme::from_config),
        )
    }

    /// Returns the redundancy of a key that the OM has described.
    pub fn of_key(key: &KeyInfo) -> Self {
        let scheme = key.ec_replication_config.as_ref();
        Self::of(key.factor(), scheme.and_then(Scheme::from_config))
    }

    /// Returns the redundancy that a bucket sets for its keys.
    pub fn of_default(config: &DefaultReplicationConfig) -> Self {
        let scheme = config.ec_replication_config.as_ref();
        Self::of(config.factor(), scheme.and_then(Scheme::from_config))
    }

    /// Appends a scheme to the id of a multipart upload, so that the writer of a part needs no request to learn it.
    pub fn mark_upload_id(self, id: String) -> String {
        match self.scheme() {
            Some(scheme) => format!("{id}_{scheme}"),
            None => id,
        }
    }

    /// Returns the scheme of a [marked](Self::mark_upload_id) id.
    pub fn of_upload_id(id: &str) -> Option<Self> {
        Scheme::parse(id.rsplit_once('_')?.1).map(Self::ErasureCoded)
    }

    fn of(factor: ReplicationFactor, scheme: Option<Scheme>) -> Self {
        match (scheme, factor) {
            (Some(scheme), _) => Self::ErasureCoded(scheme),
            (None, ReplicationFactor::Zero | ReplicationFactor::One) => Self::ONE,
            (None, ReplicationFactor::Three) => Self::THREE,
        }
    }

    /// Returns the scheme, if blocks are striped.
    pub fn scheme(self) -> Option<Scheme> {
        match self {
            Self::Replicated(_) => None,
            Self::ErasureCoded(scheme) => Some(scheme),
        }
    }

    /// Returns the redundancy of writes that fill no stripe.
    #[must_use]
    pub fn staged(self) -> Self {
        self.scheme().map_or(self, |_| Self::THREE)
    }

    /// Returns the number of datanodes that hold a healthy container.
    pub fn nodes(self) -> usize {
        match self {
            Self::Replicated(copies) => copies as usize,
            Self::ErasureCoded(scheme) => scheme.units(),
        }
    }

    /// Returns the number of complete replicas or different units that a read needs.
    pub fn min_readable(self) -> usize {
        self.scheme().map_or(1, Scheme::data)
    }

    /// Returns the quorum size. Every quorum contains all acknowledged writes.
    pub fn quorum(self) -> usize {
        self.scheme().map_or(self.nodes() / 2 + 1, Scheme::data)
    }

    /// Returns the disk space that `length` bytes take on all datanodes together, in full stripes. Saturates. It rounds
    /// up, so the results for parts can exceed that for the whole.
    pub fn stored_bytes(self, length: u64) -> u64 {
        let stored =
            (u128::from(length) * self.nodes() as u128).div_ceil(self.min_readable() as u128);
        stored.try_into().unwrap_or(u64::MAX)
    }

    /// Returns the number of bytes that fit into `space` bytes of disk space.
    pub fn usable_bytes(self, space: u64) -> u64 {
        (u128::from(space) * self.min_readable() as u128 / self.nodes() as u128) as u64
    }

    /// Returns the type in Ozone's protocol.
    pub fn kind(self) -> ReplicationType {
        match self {
            Self::Replicated(_) => ReplicationType::Ratis,
            Self::ErasureCoded(_) => ReplicationType::Ec,
        }
    }

    /// Returns the factor in Ozone's protocol.
    pub fn factor(self) -> ReplicationFactor {
        match self {
            Self::ONE => ReplicationFactor::One,
            Self::THREE => ReplicationFactor::Three,
            Self::ErasureCoded(_) => ReplicationFactor::Zero,
        }
    }

    /// Returns the name in options and in the configuration, such as `THREE` or `rs-3-2-1024k`.
    pub fn name(self) -> String {
        match self {
            Self::Replicated(_) => self.factor().as_str_name().to_owned(),
            Self::ErasureCoded(scheme) => scheme.to_string(),
        }
    }

    /// Returns the scheme in Ozone's protocol.
    pub fn ec_config(self) -> Option<EcReplicationConfig> {
        self.scheme().map(Into::into)
    }
}

/// Ozone's form, such as `RATIS/THREE`.
impl fmt::Display for Redundancy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.kind().as_str_name(), self.name())
    }
}

/// Parses a [name](Self::name), or a number of replicas.
impl FromStr for Redundancy {
    type Err = UnsupportedRedundancy;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "ONE" | "1" => Ok(Self::ONE),
            "THREE" | "3" => Ok(Self::THREE),
            _ => Scheme::parse(text)
                .map(Self::ErasureCoded)
                .ok_or_else(|| UnsupportedRedundancy(format!("{text:?}"))),
        }
    }
}

impl TryFrom<Replication> for Redundancy {
    type Error = UnsupportedRedundancy;

    fn try_from(replication: Replication) -> Result<Self, Self::Error> {
        let (kind, factor) = (replication.r#type, replication.factor);
        if kind == ReplicationType::Ec as i32 {
            let Replication {
                data, parity, cell, ..
            } = replication;
            return Scheme::new(data, parity, cell)
                .map(Self::ErasureCoded)
                .ok_or_else(|| UnsupportedRedundancy(format!("rs-{data}-{parity}-{cell}")));
        }
        Self::from_config(kind, factor, None)
            .ok_or_else(|| UnsupportedRedundancy(format!("type {kind} factor {factor}")))
    }
}

impl From<Redundancy> for Replication {
    fn from(redundancy: Redundancy) -> Self {
        let scheme = redundancy.scheme();
        Self {
            r#type: redundancy.kind().into(),
            // A client of 0.2 reads only the factor, and would append one copy without it.
            factor: redundancy.staged().factor().into(),
            data: scheme.map_or(0, |it| it.data() as u32),
            parity: scheme.map_or(0, |it| it.parity() as u32),
            cell: scheme.map_or(0, |it| it.cell() as u32),
            ssd: false,
        }
    }
}

impl From<Redundancy> for DefaultReplicationConfig {
    fn from(redundancy: Redundancy) -> Self {
        Self {
            r#type: redundancy.kind().into(),
            factor: redundancy
                .scheme()
                .is_none()
                .then(|| redundancy.factor().into()),
            ec_replication_config: redundancy.ec_config(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_numbers_and_messages_parse_back() {
        for redundancy in [Redundancy::ONE, Redundancy::THREE] {
            assert_eq!(redundancy.name().parse(), Ok(redundancy));
            assert_eq!(redundancy.nodes().to_string().parse(), Ok(redundancy));
            assert_eq!(Replication::from(redundancy).try_into(), Ok(redundancy));
        }
        let striped = Redundancy::ErasureCoded(Scheme::RS_3_2);
        assert_eq!(striped.name().parse(), Ok(striped));
        assert_eq!(Replication::from(striped).try_into(), Ok(striped));
        assert_eq!((striped.stored_bytes(4), striped.usable_bytes(7)), (7, 4));
        assert!("2".parse::<Redundancy>().is_err());
        assert_eq!(Redundancy::THREE.to_string(), "RATIS/THREE");
    }

    #[test]
    fn an_unsupported_type_is_refused_but_its_row_is_accounted() {
        let chained = Replication {
            r#type: ReplicationType::Chained.into(),
            factor: 3,
            ..Default::default()
        };
        assert!(Redundancy::try_from(chained).is_err());
        assert_eq!(Redundancy::of_row(Some(chained)), Redundancy::THREE);
        assert_eq!(Redundancy::of_row(None), Redundancy::ONE);
    }

    #[test]
    fn stored_bytes_saturate_and_usable_bytes_round_down() {
        assert_eq!(Redundancy::THREE.stored_bytes(5), 15);
        assert_eq!(Redundancy::THREE.stored_bytes(u64::MAX / 2), u64::MAX);
        assert_eq!(Redundancy::THREE.usable_bytes(17), 5);
    }
}
