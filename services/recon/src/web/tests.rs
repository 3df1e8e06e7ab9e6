use std::{env, fs};

use super::{api_routes, openapi};

const COMMITTED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/openapi.json");

#[test]
fn the_committed_description_is_current() {
    let current = openapi::describe(api_routes()).to_pretty_json().unwrap() + "\n";
    if env::var_os("UPDATE_DOCS").is_some() {
        fs::write(COMMITTED, &current).unwrap();
    }
    assert!(
        fs::read_to_string(COMMITTED).unwrap() == current,
        "services/recon/openapi.json is out of date: run `make docs`"
    );
}

#[test]
fn each_route_is_described_with_its_reply_and_its_placeholders() {
    let description = serde_json::to_value(openapi::describe(api_routes())).unwrap();
    let mut described = 0;
    for (path, operations) in description["paths"].as_object().unwrap() {
        for (method, operation) in operations.as_object().unwrap() {
            assert!(operation["summary"].is_string(), "{method} {path}");
            assert!(
                operation["responses"]["200"]["content"].is_object(),
                "{method} {path}"
            );
            let parameters = operation["parameters"].as_array().into_iter().flatten();
            let placeholders = parameters.filter(|it| it["in"] == "path").count();
            assert_eq!(placeholders, path.matches('{').count(), "{method} {path}");
            described += 1;
        }
    }
    assert_eq!(described, api_routes().len());
}
