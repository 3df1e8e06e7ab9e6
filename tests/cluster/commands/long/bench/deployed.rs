//! The benchmark of a cluster on a network, without its peers.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use ozone_tests::cluster::binary;

fn bench(dir: &Path, options: &str) -> Command {
    let mut bench = Command::new(binary().with_file_name("ozone-bench"));
    bench.env_remove("KEEP_DATA").arg("--dir").arg(dir);
    bench.args(["--only", "deployed", "--peers"]);
    bench.args(options.split_whitespace());
    bench
}

/// Counts the servers and mounts whose configuration is in `dir`.
fn servers(dir: &Path) -> usize {
    let variable = format!("OZONE_CONF_DIR={}", dir.display());
    let processes = fs::read_dir("/proc").unwrap().flatten();
    let environments =
        processes.filter_map(|process| fs::read(process.path().join("environ")).ok());
    environments
        .filter(|it| String::from_utf8_lossy(it).contains(&variable))
        .count()
}

fn assert_clean(dir: &Path) {
    assert_eq!(servers(dir), 0);
    assert_eq!(fs::read_dir(dir).unwrap().count(), 0);
}

/// The budgets are for the `dev` profile, and for the two roles that an operation reaches. They are a sixth above the
/// counts. Copies and wake-ups include more background work on a slower machine, so theirs are a half above, and double.
#[test]
#[cfg(target_arch = "x86_64")]
fn common_operations_stay_within_their_budgets_of_instructions_allocations_copies_and_wake_ups() {
    let dir = tempfile::tempdir().unwrap();
    let output = bench(dir.path(), "--commits 100 --counts read,fsync,object")
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success(),
        "{text}\n{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let [mount, s3g, om, datanode] = [0, 1, 2, 3];
    let count = |quantity: &str, operation: &str, roles: [usize; 2]| -> f64 {
        let mut lines = text.lines().filter(|it| it.starts_with(quantity));
        let cells = lines.find_map(|it| Some(it.split_once(operation)?.1));
        let cells = Vec::from_iter(cells.unwrap().split_whitespace().skip(1));
        let values = roles.into_iter().flat_map(|role| cells[role].split('+'));
        values.map(|it| it.parse::<f64>().unwrap()).sum()
    };
    let quantities = [
        "thousand instructions",
        "allocations",
        "KiB copied",
        "wake-ups",
    ];
    for (operation, roles, budgets) in [
        (
            "random read of 4 KiB",
            [mount, datanode],
            [350, 167, 350, 16],
        ),
        ("fsync of 4 KiB", [mount, om], [2210, 1160, 2020, 88]),
        ("PUT of 4 KiB", [s3g, om], [2970, 1610, 2300, 80]),
        ("GET of 4 KiB", [s3g, om], [870, 480, 1050, 16]),
    ] {
        for (quantity, budget) in quantities.into_iter().zip(budgets.map(f64::from)) {
            let found = count(quantity, operation, roles);
            // A far lower count means that the measurement has failed, or that the budget must follow.
            assert!(
                (budget / 3.0..=budget).contains(&found),
                "{operation}: {found} {quantity}\n{text}"
            );
        }
    }
    assert_clean(dir.path());
}

#[test]
fn all_rows_are_measured_over_a_delayed_link() {
    let dir = tempfile::tempdir().unwrap();
    let options = "--rounds 1 --unpack-files 6 --set-files 6 --stream-mib 2 --commits 3 --log-lines 20 --records 8 --link-clients 4 --disk-datanodes 5 --disk-rate 1 --disk-mib 2 --row-seconds 1 --idle-seconds 0 --settle-seconds 0";
    let results = tempfile::tempdir().unwrap();
    let [saved, image] = ["saved", "image"].map(|name| results.path().join(name));
    let output = bench(dir.path(), options)
        .arg("--save")
        .arg(&saved)
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{text}\n{errors}");
    let tables: Vec<_> = text.trim().split("\n\n").collect();
    let [header, rates, resources, costs, goals] = tables[..] else {
        panic!("{text}");
    };
    let figures = |table: &str, row: &str| -> Vec<f64> {
        let line = table.lines().find_map(|line| line.strip_prefix(row));
        let words = line
            .unwrap_or_else(|| panic!("no {row:?} in\n{text}"))
            .split_whitespace();
        words.filter_map(|word| word.parse().ok()).collect()
    };
    assert!(figures(header, "network")[0] >= 0.4, "{text}");
    assert_eq!(rates.lines().skip(1).count(), 60, "{text}");
    assert!(figures(rates, "idle: wake-ups a second")[0] > 0.0, "{text}");
    let [_, _, cpu, _, client_kib, all_kib] = figures(resources, "stream: write, MiB")[..] else {
        panic!("{text}");
    };
    assert!(
        cpu > 0.0 && client_kib >= 1024.0 && all_kib >= 2048.0,
        "{text}"
    );
    // So short a stream is in one block, which has one disk on each member.
    assert!(
        figures(rates, "one-stream: write, 5 datanodes")[0] <= 1.0,
        "{text}"
    );
    let mut draw = Command::new(binary().with_file_name("ozone-bench"));
    draw.args(["chart", "--output"]).args([&image, &saved]);
    assert!(draw.status().unwrap().success());
    let image = fs::read_to_string(image).unwrap();
    assert!(image.contains("conversion: RS 3-2, 5 datanodes"), "{image}");
    assert!(
        figures(costs, "stream: write, MiB")[..4]
            .iter()
            .all(|it| *it > 0.0),
        "{text}"
    );
    // The reader has neither a cache nor a datanode on its host.
    assert!(
        figures(costs, "stream: read cold, MiB")[4] >= 512.0,
        "{text}"
    );
    assert!(
        figures(goals, "full-links: 1 reader, MiB")[1] >= 1.0,
        "{text}"
    );
    assert_eq!(figures(goals, "neighbour: remove").len(), 2, "{text}");
    assert_eq!(figures(goals, "undelete: remove").len(), 2, "{text}");
    assert_clean(dir.path());
}

#[test]
fn an_error_or_an_interrupt_leaves_no_process_and_no_file() {
    let dir = tempfile::tempdir().unwrap();
    let failed = bench(dir.path(), "--ozone /bin/false").output().unwrap();
    assert_eq!(failed.status.code(), Some(1), "{failed:?}");
    assert_clean(dir.path());

    let mut endless = bench(
        dir.path(),
        "--rows alone --unpack-files 6 --rounds 60000 --idle-seconds 0",
    );
    let mut child = endless.stderr(Stdio::piped()).spawn().unwrap();
    let mut progress = BufReader::new(child.stderr.take().unwrap()).lines();
    assert!(progress.any(|line| line.unwrap().contains("alone: unpack")));
    let running = servers(dir.path());
    kill(Pid::from_raw(child.id().cast_signed()), Signal::SIGINT).unwrap();
    assert!(progress.any(|line| line.unwrap().contains("interrupted by SIGINT")));
    assert_eq!(child.wait().unwrap().code(), Some(1));
    assert!(running >= 12, "{running} servers and mounts");
    assert_clean(dir.path());
}
