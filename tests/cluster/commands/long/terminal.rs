//! The long tests of [`crate::terminal`].

use std::fs;

use ozone_tests::Cluster;
use ozone_tests::content::bytes;

use crate::terminal::on_terminal;

#[test]
fn transfers_draw_a_progress_bar_on_a_terminal_and_none_in_a_pipe() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    cluster.bucket(&vol, "bucket");
    let file = cluster.scratch().join("file");
    fs::write(&file, bytes(1, 3 << 20)).unwrap();
    for transfer in [
        format!("key put {vol}/bucket/@ {}", file.display()),
        format!("key get --force {vol}/bucket/@ {}", file.display()),
        // With the same replication, a copy transfers no data.
        format!("key cp -t RATIS -r ONE {vol}/bucket @ @-copy"),
        format!("key rewrite -t RATIS -r ONE {vol}/bucket/@"),
    ] {
        let shown = on_terminal(&cluster, &transfer.replace('@', "shown"), "");
        assert!(shown.contains("/3.00 MiB"), "{transfer}: {shown:?}");
        let transfer = transfer.replace('@', "piped");
        let words: Vec<_> = ["sh"].into_iter().chain(transfer.split(' ')).collect();
        let piped = cluster.ozone(&words);
        let is_silent = piped.stdout.is_empty() && piped.stderr.is_empty();
        assert!(piped.status.success() && is_silent, "{transfer}: {piped:?}");
    }
}
