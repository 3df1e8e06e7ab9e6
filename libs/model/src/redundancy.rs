//! How data survives the loss of a datanode. Messages and rows carry a type and a factor; code uses [`Redundancy`].

use std::fmt;
use std::str::FromStr;

use ozone_proto::hdds::{
    ContainerInfoProto, DefaultReplicationConfig, Pipeline, ReplicationFactor, ReplicationType,
};
use ozone_proto::namespace::Replication;

/// A supported way to store a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Redundancy {
    /// Each member of a Raft pipeline has the whole block.
    Replicated(Copies),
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
#[error("replication {0} is not supported: use RATIS with ONE or THREE")]
pub struct UnsupportedRedundancy(String);

impl Redundancy {
    /// RATIS/ONE.
    pub const ONE: Self = Self::Replicated(Copies::One);
    /// RATIS/THREE.
    pub const THREE: Self = Self::Replicated(Copies::Three);

    /// Parses a replication type and factor. Returns `None` if they are not supported.
    pub fn from_proto(kind: i32, factor: i32) -> Option<Self> {
        let matches = |it: &Self| (it.kind() as i32, it.factor() as i32) == (kind, factor);
        [Self::ONE, Self::THREE].into_iter().find(matches)
    }

    /// Returns the redundancy at which a row of the OM is accounted. A row keeps the type that its client has sent, so
    /// only the factor counts. Without a factor, the row has one replica.
    pub fn of_row(replication: Option<Replication>) -> Self {
        Self::of_factor(replication.unwrap_or_default().factor())
    }

    /// Returns the redundancy of a pipeline that SCM has described.
    pub fn of_pipeline(pipeline: &Pipeline) -> Self {
        Self::of_factor(pipeline.factor())
    }

    /// Returns the redundancy of a container that SCM has described.
    pub fn of_container(container: &ContainerInfoProto) -> Self {
        Self::of_factor(container.replication_factor())
    }

    fn of_factor(factor: ReplicationFactor) -> Self {
        match factor {
            ReplicationFactor::Zero | ReplicationFactor::One => Self::ONE,
            ReplicationFactor::Three => Self::THREE,
        }
    }

    /// Returns the number of datanodes that hold a healthy container.
    pub fn nodes(self) -> usize {
        let Self::Replicated(copies) = self;
        copies as usize
    }

    /// Returns the quorum size. Every quorum contains all acknowledged writes.
    pub fn quorum(self) -> usize {
        self.nodes() / 2 + 1
    }

    /// Returns the disk space that `length` bytes take on all datanodes together. Saturates.
    pub fn stored_bytes(self, length: u64) -> u64 {
        let Self::Replicated(copies) = self;
        length.saturating_mul(copies as u64)
    }

    /// Returns the number of bytes that fit into `space` bytes of disk space.
    pub fn usable_bytes(self, space: u64) -> u64 {
        let Self::Replicated(copies) = self;
        space / copies as u64
    }

    /// Returns the type in Ozone's protocol.
    pub fn kind(self) -> ReplicationType {
        match self {
            Self::Replicated(_) => ReplicationType::Ratis,
        }
    }

    /// Returns the factor in Ozone's protocol.
    pub fn factor(self) -> ReplicationFactor {
        match self {
            Self::ONE => ReplicationFactor::One,
            Self::THREE => ReplicationFactor::Three,
        }
    }

    /// Returns the name in options and in the configuration, such as `THREE`.
    pub fn name(self) -> &'static str {
        self.factor().as_str_name()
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
            _ => Err(UnsupportedRedundancy(format!("{text:?}"))),
        }
    }
}

impl TryFrom<Replication> for Redundancy {
    type Error = UnsupportedRedundancy;

    fn try_from(replication: Replication) -> Result<Self, Self::Error> {
        let (kind, factor) = (replication.r#type, replication.factor);
        Self::from_proto(kind, factor)
            .ok_or_else(|| UnsupportedRedundancy(format!("type {kind} factor {factor}")))
    }
}

impl From<Redundancy> for Replication {
    fn from(redundancy: Redundancy) -> Self {
        Self {
            r#type: redundancy.kind().into(),
            factor: redundancy.factor().into(),
        }
    }
}

impl From<Redundancy> for DefaultReplicationConfig {
    fn from(redundancy: Redundancy) -> Self {
        Self {
            r#type: redundancy.kind().into(),
            factor: Some(redundancy.factor().into()),
            ec_replication_config: None,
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
        assert!("2".parse::<Redundancy>().is_err());
        assert_eq!(Redundancy::THREE.to_string(), "RATIS/THREE");
    }

    #[test]
    fn an_unsupported_type_is_refused_but_its_row_is_accounted() {
        let chained = Replication {
            r#type: ReplicationType::Chained.into(),
            factor: 3,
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
