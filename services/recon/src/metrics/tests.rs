use std::sync::Arc;

use ozone_config::Config;
use ozone_proto::monitor::{GetMetricsResponse, LeaderReport, QuotaReport, UsageReport};
use ozone_proto::scm::{HostInfo, HostedService, ScmReport, ServiceReport};

use super::*;
use crate::cluster::SourceRate;

#[test]
fn findings_name_a_bounded_number_of_objects_and_none_to_an_ordinary_user() {
    let full = |n| QuotaReport {
        bucket: format!("/vol/b{n}"),
        of_names: true,
        used: 5,
        limit: 5,
    };
    let mut seen = Observation::default();
    Arc::make_mut(&mut seen.oms).leader = Some(LeaderReport {
        quotas: (0..103).map(full).collect(),
        ..LeaderReport::default()
    });
    let rest = "recon_findings{rule=\"quota\",severity=\"warning\"}";
    let text = named(&seen, None).to_string();
    assert_eq!(text.matches("object=\"/vol/b").count(), MAX_OBJECTS_OF_RULE);
    assert!(text.contains(&format!("{rest} 3\n")), "{text}");
    let text = anonymous(&seen).to_string();
    assert!(
        text.contains(&format!("{rest} 103\n")) && !text.contains("/vol"),
        "{text}"
    );
}

#[test]
fn requests_for_a_missing_bucket_create_no_series() {
    let rate = |name: &str| SourceRate {
        name: name.to_owned(),
        ..SourceRate::default()
    };
    let usage = Usage {
        report: GetMetricsResponse {
            buckets: vec![UsageReport {
                name: "/vol/real".to_owned(),
                ..UsageReport::default()
            }],
            ..GetMetricsResponse::default()
        },
        busy_buckets: vec![rate("/vol/real"), rate("/vol/invented")],
    };
    let text = named(&Observation::default(), Some(&usage)).to_string();
    assert!(
        text.contains("requests_per_second{bucket=\"/vol/real\"}"),
        "{text}"
    );
    assert!(!text.contains("invented"), "{text}");
}

#[test]
fn a_gateway_is_found_at_its_reported_port_or_else_at_the_default() {
    let host = |address: &str, metrics_port| HostInfo {
        address: address.to_owned(),
        services: Vec::from(["s3g", "recon"].map(|name| HostedService {
            name: name.to_owned(),
            report: Some(ServiceReport {
                metrics_port,
                ..ServiceReport::default()
            }),
            ..HostedService::default()
        })),
        ..HostInfo::default()
    };
    let mut seen = Observation::default();
    Arc::make_mut(&mut seen.scms).leader = Some(ScmReport {
        hosts: vec![host("fd00::1", 7), host("old", 0)],
        ..ScmReport::default()
    });
    let found = targets(&Config::default(), &seen).unwrap();
    let addresses = Vec::from_iter(found.iter().map(|it| it.address.as_str()));
    assert_eq!(addresses, ["[fd00::1]:7", "old:19878"]);
}
