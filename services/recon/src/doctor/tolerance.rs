//! How many more failures the cluster survives.

use std::fmt;

use ozone_placement::{Level, Map, Place};
use serde::Serialize;
use utoipa::ToSchema;

use super::rules::counted;
use crate::cluster::{Member, Observation, Service};

/// Numbers of servers that may fail, whichever they are. `None` if that is unknown.
#[derive(Debug, Clone, Copy, Serialize, ToSchema)]
pub struct Tolerance {
    /// Without loss of data. Writes stop earlier, when no pipeline has a quorum.
    datanodes: Option<u64>,
    /// Without loss of the quorum.
    oms: Option<u64>,
    scms: Option<u64>,
    zones: Domains,
    racks: Domains,
    machines: Domains,
}

/// The failure domains of one level.
#[derive(Debug, Clone, Copy, Serialize, ToSchema)]
pub(crate) struct Domains {
    /// Those with a datanode.
    count: u64,
    /// How many may fail without loss of data.
    data: Option<u64>,
    /// How many may fail without loss of the quorum of the OMs or of the SCMs.
    quorums: Option<u64>,
}

impl Tolerance {
    pub(super) fn of(seen: &Observation) -> Self {
        let map = seen.map();
        let [zones, racks, machines] = Level::ALL.map(|level| {
            let [oms, scms] =
                [Service::Om, Service::Scm].map(|it| spare_voter_domains(seen, it, level));
            Domains {
                count: map.domains(level).len() as u64,
                data: spare_data_domains(seen, map, level),
                quorums: oms.zip(scms).map(|(a, b)| a.min(b)),
            }
        });
        Self {
            zones,
            racks,
            machines,
            datanodes: spare_copies(seen),
            oms: spare_voters(seen, Service::Om),
            scms: spare_voters(seen, Service::Scm),
        }
    }
}

/// A cluster without data is judged by the copies that new data would get.
fn spare_copies(seen: &Observation) -> Option<u64> {
    let of_new_data = || {
        let reachable = seen
            .expected_datanodes()
            .filter(|node| seen.probe_failure(*node).is_none());
        let copies = seen.default_redundancy()?.staged().nodes();
        Some(copies.min(reachable.count()) as u32)
    };
    let survey = seen.survey().filter(|survey| survey.unknown.is_none())?;
    let copies = survey.fewest_copies.or_else(of_new_data)?;
    Some(copies.saturating_sub(1).into())
}

/// A cluster without data is judged by the rule for new data.
fn spare_data_domains(seen: &Observation, map: &Map, level: Level) -> Option<u64> {
    let survey = seen.survey().filter(|survey| survey.unknown.is_none())?;
    if survey.fewest_copies.is_some() {
        return survey
            .spare_domains
            .get(level as usize)
            .map(|it| u64::from(*it));
    }
    let redundancy = seen.default_redundancy()?;
    let spare =
        (redundancy.nodes() - redundancy.min_readable()) / map.rules().of(redundancy).limit(level);
    Some(spare.min(map.domains(level).len().saturating_sub(1)) as u64)
}

/// Returns the voters that the leader names, each if it was asked.
pub(super) fn voters(seen: &Observation, service: Service) -> Option<Vec<Option<&Member>>> {
    let members = &seen.leader(service)?.report.as_ref().ok()?.members;
    let voters = members
        .iter()
        .filter(|it| ["LEADER", "FOLLOWER"].contains(&&*it.role));
    let find = |name: &str| {
        seen.members()
            .find(|it| it.service == service && it.name == name)
    };
    Some(voters.map(|it| find(&it.name)).collect())
}

/// Returns the voters that count now, and the size of a quorum.
fn current_voters(seen: &Observation, service: Service) -> Option<(Vec<&Member>, usize)> {
    let all = voters(seen, service)?;
    let current = all
        .iter()
        .flatten()
        .filter(|it| it.follows() && !it.is_damaged());
    Some((current.copied().collect(), all.len() / 2 + 1))
}

fn spare_voters(seen: &Observation, service: Service) -> Option<u64> {
    let (current, quorum) = current_voters(seen, service)?;
    Some(current.len().saturating_sub(quorum) as u64)
}

fn spare_voter_domains(seen: &Observation, service: Service, level: Level) -> Option<u64> {
    let (current, quorum) = current_voters(seen, service)?;
    let places: Vec<_> = current
        .iter()
        .map(|it| Some(seen.location_of(it)?.place()))
        .collect::<Option<_>>()?;
    Some(Place::spare_domains(&places, quorum, level) as u64)
}

impl fmt::Display for Tolerance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.datanodes {
            Some(count) => write!(
                f,
                "The data survives the failure of {}",
                counted(count, "more datanode")
            )?,
            None => f.write_str("The copies of the data cannot be counted now")?,
        }
        match (self.oms, self.scms) {
            (Some(0), Some(0)) => {
                f.write_str(". The cluster cannot tolerate the failure of an OM or an SCM.")
            }
            (Some(0), Some(scms)) => write!(
                f,
                ". The cluster tolerates the failure of {}, but not of an OM.",
                counted(scms, "more SCM")
            ),
            (Some(oms), Some(0)) => write!(
                f,
                ". The cluster tolerates the failure of {}, but not of an SCM.",
                counted(oms, "more OM")
            ),
            (Some(oms), Some(scms)) => write!(
                f,
                ". The cluster tolerates the failure of {} and {}.",
                counted(oms, "more OM"),
                counted(scms, "more SCM")
            ),
            (None, Some(_)) => f.write_str(". No OM answers as the leader."),
            (Some(_), None) => f.write_str(". No SCM answers as the leader."),
            (None, None) => f.write_str(". No OM and no SCM answers as the leader."),
        }?;
        let known =
            |count: Option<u64>| count.map_or("an unknown number".to_owned(), |it| it.to_string());
        for (level, domains) in Level::ALL
            .into_iter()
            .zip([self.zones, self.racks, self.machines])
        {
            if domains.count > 1 {
                let (data, quorums) = (known(domains.data), known(domains.quorums));
                write!(
                    f,
                    "\nOf the {} {level}s, {data} can fail without losing data, and {quorums} without stopping the cluster.",
                    domains.count
                )?;
            }
        }
        match self.machines.count {
            1 => f.write_str("\nAll datanodes run on one machine, so the data does not survive the loss of that machine."),
            _ => Ok(()),
        }
    }
}
