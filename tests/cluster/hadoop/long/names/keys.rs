//! The keys of Apache Ozone's own Java API.

use ozone_tests::java::{bytes, to_bytes};
use serde_json::json;

use super::{Site, assert_throws};

const KEYS: [&str; 8] = ["a", "dir/12:00", "dir/sub/x", "dir/z", "g", "g1", "g2", "h"];

pub(super) fn the_java_api_writes_and_lists_keys_in_both_layouts(site: &Site) {
    site.cluster.sh("volume create keys");
    let volume = site.object_store().object("getVolume", json!(["keys"]));
    for layout in ["fso", "obs"] {
        site.cluster
            .sh(&format!("bucket create --layout {layout} keys/{layout}"));
        site.create(&format!("/keys/{layout}"), &["a"]);
        let bucket = volume.object("getBucket", json!([layout]));
        bucket.call("setListCacheSize", json!([2]));
        for key in KEYS {
            let stream = bucket.object("createKey", json!([key, 4]));
            stream.call("write", json!([bytes(b"java")]));
            stream.call("close", json!([]));
            assert_eq!(site.content(&format!("/keys/{layout}/{key}")), "java");
        }
        let stream = bucket.object("readKey", json!(["a"]));
        assert_eq!(to_bytes(&stream.call("readAllBytes", json!([]))), b"java");
        let rewrite = bucket.try_call("rewriteKey", json!(["a", 4, 1, null, {}]));
        assert_throws(rewrite, "a conditional write");

        for prefix in ["", "d", "dir", "dir/", "dir/s", "g", "g/", "missing/x"] {
            let expected = Vec::from_iter(KEYS.into_iter().filter(|key| key.starts_with(prefix)));
            for (skipped, after) in [""].iter().chain(&expected).enumerate() {
                let listed = bucket.call("listKeys", json!([prefix, after]));
                let names = listed
                    .as_array()
                    .unwrap()
                    .iter()
                    .map(|it| it["name"].as_str().unwrap());
                let files = Vec::from_iter(names.filter(|name| !name.ends_with('/')));
                assert_eq!(
                    files,
                    expected[skipped..],
                    "{layout}: {prefix:?} after {after:?}"
                );
            }
        }
    }
}
