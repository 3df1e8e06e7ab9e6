//! The OpenAPI description of the API.

use std::fs;

use serde_json::Value;

use crate::fixture::{Api, json, shared_recon};

const COMMITTED: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../services/recon/openapi.json"
);

/// A handler that reads an undeclared parameter fails a debug assertion here.
#[test]
fn recon_serves_the_committed_description_and_each_path_in_it() {
    let cluster = shared_recon();
    let vol = cluster.volume();
    let (api, bucket) = (Api::of(&cluster), cluster.bucket(&vol, "bucket"));
    cluster.sh(&format!("bucket update --undelete 1d {vol}/bucket"));
    fs::write(bucket.join("file"), "text").unwrap();
    let committed: Value = serde_json::from_slice(&fs::read(COMMITTED).unwrap()).unwrap();
    assert!(
        json(&api.send("GET", "openapi.json", "")) == committed,
        "run `make docs`"
    );
    api.catch_up();
    for (path, operations) in committed["paths"].as_object().unwrap() {
        let schema =
            &operations["get"]["responses"]["200"]["content"]["application/json"]["schema"];
        if schema.is_null() {
            continue;
        }
        let path = path[1..].replace("{id}", "1").replace("{state}", "MISSING");
        let reply = api.get(&format!("{path}?path=/{vol}/bucket&user=root"));
        for field in schema["required"].as_array().into_iter().flatten() {
            assert!(
                reply.get(field.as_str().unwrap()).is_some(),
                "{path} lacks {field}"
            );
        }
    }
}
