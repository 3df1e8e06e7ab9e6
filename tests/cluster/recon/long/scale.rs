//! The size of a directory costs the same for any number of files.

use std::fs;
use std::time::{Duration, Instant};

use ozone_tests::content::number;

use crate::fixture::{Api, with_recon};

/// The fastest of a few requests.
fn time(api: &Api, path: &str) -> Duration {
    let once = |_| {
        let started = Instant::now();
        api.get(path);
        started.elapsed()
    };
    (0..5).map(once).min().unwrap()
}

/// Half of the files are in one directory, and half in a tree.
#[test]
fn sizes_are_exact_in_wide_and_in_deep_directories() {
    let (cluster, half) = (with_recon(1, &[]), number("RECON_FILES", 4000) / 2);
    let (api, bucket) = (Api::of(&cluster), cluster.bucket("vol", "bucket"));
    fs::create_dir(bucket.join("empty")).unwrap();
    let write = |directory: &dyn Fn(usize) -> String| {
        for n in 0..half {
            let directory = bucket.join(directory(n));
            if n % 100 == 0 {
                fs::create_dir_all(&directory).unwrap();
            }
            fs::write(directory.join(n.to_string()), "four").unwrap();
        }
    };
    std::thread::scope(|scope| {
        scope.spawn(|| write(&|_| "wide".to_owned()));
        write(&|n| format!("tree/{}/{}", n / 10_000, n / 100));
    });
    api.until("browse/sizes?path=/", |sizes| {
        sizes["files"] == 2 * half && sizes["size"] == 8 * half
    });
    let baseline = time(&api, "browse/sizes?path=/vol/bucket/empty");
    for (path, files) in [
        ("", 2 * half),
        ("/wide", half),
        ("/tree", half),
        ("/tree/0/0", 100),
    ] {
        let [du, treemap] = ["namespace/usage", "browse/sizes"]
            .map(|route| format!("{route}?path=/vol/bucket{path}"));
        assert_eq!(
            [&api.get(&du)["size"], &api.get(&treemap)["size"]],
            [4 * files; 2],
            "{path}"
        );
        let [du, treemap] = [du, treemap].map(|request| time(&api, &request));
        let ratio = |took: Duration| took.as_secs_f64() / baseline.as_secs_f64();
        println!(
            "{files} files in bucket{path}: du {du:?}, treemap {treemap:?}: {:.1} and {:.1} times an empty directory",
            ratio(du),
            ratio(treemap)
        );
    }
}
