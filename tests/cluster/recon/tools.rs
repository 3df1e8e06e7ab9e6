//! The interfaces for existing tools: OTLP, `/jmx` and `/conf`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{self, Receiver};

use ozone_tests::content::bytes;
use ozone_tests::wait::wait_for;
use ozone_tests::{Daemon, DaemonOptions, Daemons, http};
use serde_json::Value;

use crate::fixture::{Api, TIMEOUT};

/// Reads one OTLP/HTTP request and acknowledges it.
fn receive(stream: TcpStream) -> Option<Value> {
    let mut reader = BufReader::new(stream);
    let head: Vec<_> = reader
        .by_ref()
        .lines()
        .map_while(Result::ok)
        .take_while(|line| !line.is_empty())
        .collect();
    assert_eq!(head.first()?, "POST /v1/traces HTTP/1.1");
    let length = head
        .iter()
        .find_map(|line| line.strip_prefix("content-length: "))?;
    let mut body = vec![0; length.parse().unwrap()];
    reader.read_exact(&mut body).ok()?;
    reader
        .get_mut()
        .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}")
        .ok()?;
    Some(serde_json::from_slice(&body).unwrap())
}

/// Returns the address of a collector, and the spans that it receives, each with its service.
fn collector() -> (String, Receiver<(String, Value)>) {
    let (listener, (sender, spans)) = (TcpListener::bind("127.0.0.1:0").unwrap(), mpsc::channel());
    let address = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for request in listener.incoming().flatten().filter_map(receive) {
            for group in request["resourceSpans"].as_array().unwrap() {
                let service = group["resource"]["attributes"][0]["value"]["stringValue"]
                    .as_str()
                    .unwrap();
                for span in group["scopeSpans"][0]["spans"].as_array().unwrap() {
                    let _ = sender.send((service.to_owned(), span.clone()));
                }
            }
        }
    });
    (address, spans)
}

#[test]
fn one_request_is_traced_through_the_om_scm_and_a_datanode() {
    let (mut daemons, (address, spans)) =
        (Daemons::new(DaemonOptions::single_replica()), collector());
    daemons.set("ozone.tracing.enabled", "true");
    daemons.set("ozone.tracing.endpoint", &address);
    daemons.start_servers();
    daemons.start_one(Daemon::Recon);
    let file = daemons.dir().join("file");
    std::fs::write(&file, bytes(1, 1 << 20)).unwrap();
    daemons.succeed(&["sh", "volume", "create", "vol"]);
    daemons.succeed(&["sh", "bucket", "create", "vol/bucket"]);
    daemons.succeed(&[
        "--set",
        "ozone.tracing.sampler=1",
        "sh",
        "key",
        "put",
        "vol/bucket/key",
        file.to_str().unwrap(),
    ]);

    let mut traces = BTreeMap::<String, Vec<(String, Value)>>::new();
    let trace = wait_for(TIMEOUT, || {
        for (service, span) in spans.try_iter() {
            traces
                .entry(span["traceId"].to_string())
                .or_default()
                .push((service, span));
        }
        let has_all = |trace: &&Vec<(String, Value)>| {
            let services: BTreeSet<_> = trace.iter().map(|(service, _)| &**service).collect();
            services == ["ozone-sh", "ozone-om", "ozone-scm", "ozone-datanode"].into()
        };
        traces
            .values()
            .find(has_all)
            .cloned()
            .ok_or_else(|| format!("{traces:?}"))
    });
    let of = |wanted: &str| {
        trace
            .iter()
            .filter(|(service, _)| service == wanted)
            .map(|(_, span)| span)
            .collect::<Vec<_>>()
    };
    assert_eq!(of("ozone-sh")[0]["parentSpanId"], "");
    assert_eq!(
        of("ozone-datanode")[0]["parentSpanId"],
        of("ozone-sh")[0]["spanId"]
    );
    // The console collects the same spans from the servers.
    Api::of_daemons(&daemons).until("traces", |reply| {
        let has = |trace: &Value, service| {
            trace
                .as_array()
                .unwrap()
                .iter()
                .any(|span| span["service"] == service)
        };
        reply["traces"].as_array().unwrap().iter().any(|trace| {
            ["om", "scm", "datanode"]
                .iter()
                .all(|service| has(trace, *service))
        })
    });
}

#[test]
fn every_server_answers_jmx_and_conf() {
    let mut daemons = Daemons::start(DaemonOptions::single_replica());
    daemons.start_one(Daemon::Recon);
    let get = |daemon, path: &str| http::get(daemons.http_port(daemon), path).unwrap().1;
    for (daemon, service) in [
        (Daemon::Om, "OzoneManager"),
        (Daemon::Scm, "StorageContainerManager"),
        (Daemon::Datanode(1), "HddsDatanode"),
        (Daemon::Recon, "Recon"),
    ] {
        let name = format!("Hadoop:service={service},name={service}Info");
        let bean = get(daemon, &format!("/jmx?qry={name}"));
        assert!(
            bean.contains(&format!("\"name\" : \"{name}\""))
                && bean.matches("modelerType").count() == 1,
            "{bean}"
        );
        let xml = get(daemon, "/conf?name=hdds.heartbeat.interval");
        assert!(
            xml.contains("<value>500ms</value>") && xml.matches("<name>").count() == 1,
            "{xml}"
        );
        let all: Value = serde_json::from_str(&get(daemon, "/conf?format=json")).unwrap();
        assert!(all["properties"].as_array().unwrap().len() > 50);
    }
    daemons.succeed(&["sh", "volume", "create", "vol"]);
    let counted = get(
        Daemon::Om,
        "/jmx?get=Hadoop:service=OzoneManager,name=OMMetrics::NumCreateVolume",
    );
    assert!(counted.contains("\"NumCreateVolume\" : 1"), "{counted}");
}
