//! Muting, and the findings of hosts.

use std::sync::Arc;

use ozone_proto::hdds::DatanodeDetailsProto;
use ozone_proto::monitor::ReplicaReport;
use ozone_proto::scm::ServiceState::{self, Down, Unknown, Up};
use ozone_proto::scm::{
    ContainerSample, DatanodeUsage, HostInfo, HostedService, ScmReport, StatusResponse, Survey,
};

use super::{Diagnosis, Severity};
use crate::cluster::{Failure, Member, Observation, Service};

fn host(address: &str, services: &[(&str, ServiceState)]) -> HostInfo {
    let services = services.iter().map(|&(name, state)| HostedService {
        name: name.to_owned(),
        state: state.into(),
        ..HostedService::default()
    });
    HostInfo {
        address: address.to_owned(),
        services: services.collect(),
        ..HostInfo::default()
    }
}

/// The SCM of host `a` leads. The SCM and the datanode of host `b` are silent.
fn observe(hosts: Vec<HostInfo>, fewest_copies: u32) -> Observation {
    let mut seen = Observation::default();
    let scms = Arc::make_mut(&mut seen.scms);
    for (name, report) in [
        ("a", Ok(ReplicaReport::default())),
        ("b", Err(Failure::Silent)),
    ] {
        scms.members.push(Member {
            service: Service::Scm,
            name: name.to_owned(),
            address: format!("{name}:9860"),
            leads: report.is_ok(),
            report,
            clock_offset_ms: 0,
        });
    }
    let datanodes = vec![DatanodeUsage {
        datanode: Some(DatanodeDetailsProto {
            uuid: Some("id".to_owned()),
            host_name: "b".to_owned(),
            ..DatanodeDetailsProto::default()
        }),
        ..DatanodeUsage::default()
    }];
    scms.leader = Some(ScmReport {
        hosts,
        status: Some(StatusResponse {
            datanodes,
            ..StatusResponse::default()
        }),
        ..ScmReport::default()
    });
    seen.survey = Some(Ok(Arc::new(Survey {
        unreachable: [("id".to_owned(), String::new())].into(),
        unconfirmed: Some(ContainerSample::default()),
        fewest_copies: Some(fewest_copies),
        ..Survey::default()
    })));
    seen
}

/// Omits notices, and the lack of OMs.
fn problems(seen: &Observation) -> Vec<&'static str> {
    let findings = Diagnosis::of(seen).findings.into_iter();
    let urgent = findings.filter(|it| it.severity > Severity::Notice && it.rule != "no_leader");
    urgent.map(|it| it.rule).collect()
}

#[test]
fn a_dead_host_is_one_finding_that_hides_no_critical_one() {
    let hosts = |gateway: ServiceState| {
        vec![
            host("a", &[("s3g", Up)]),
            host("b", &[("scm", Down), ("datanode", Down), ("s3g", gateway)]),
        ]
    };
    assert_eq!(problems(&observe(hosts(Down), 2)), ["host_down"]);
    assert_eq!(
        problems(&observe(hosts(Down), 0)),
        ["copies_unconfirmed", "host_down"]
    );
    for record in [hosts(Up), hosts(Unknown), Vec::new()] {
        assert_eq!(
            problems(&observe(record, 2)),
            ["member_down", "datanode_silent", "copies_unconfirmed"]
        );
    }
}

#[test]
fn a_muted_rule_loses_only_its_notices() {
    for (other, severity) in [(Up, Severity::Warning), (Down, Severity::Critical)] {
        let hosts = vec![
            host("a", &[("s3g", Down), ("recon", Down)]),
            host("b", &[("s3g", other), ("recon", Up)]),
        ];
        let mut seen = observe(hosts, 2);
        Arc::make_mut(&mut seen.scms)
            .muted_rules
            .insert("service_down".to_owned());
        let diagnosis = Diagnosis::of(&seen);
        let shown = diagnosis
            .findings
            .iter()
            .filter(|it| it.rule == "service_down");
        assert_eq!(Vec::from_iter(shown.map(|it| it.severity)), [severity]);
        assert_eq!(diagnosis.muted[0].problem, "Recon is down on a.");
        assert!(diagnosis.summary.ends_with("Muted: 1 notice."));
    }
}
