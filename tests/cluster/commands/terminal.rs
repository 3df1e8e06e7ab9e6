//! Names with control characters, progress bars, the interactive shell and completion.

use std::fs;
use std::io::Write;
use std::process::{Command, Stdio};

use ozone_tests::Cluster;
use ozone_tests::cluster::binary;
use ozone_tests::shell::run;

/// Runs `ozone sh` on a pseudo-terminal, types `input`, asserts success, and returns the output.
pub(crate) fn on_terminal(cluster: &Cluster, arguments: &str, input: &str) -> String {
    ozone_on_terminal(cluster, &format!("sh {arguments}"), input)
}

fn ozone_on_terminal(cluster: &Cluster, arguments: &str, input: &str) -> String {
    let (ozone, om) = (binary(), cluster.om_address());
    let line = format!("stty cols 80 rows 24; {ozone:?} -D ozone.om.address={om} {arguments}");
    let mut child = Command::new("script")
        .args(["--quiet", "--return", "--command", &line, "/dev/null"])
        .envs([("TERM", "xterm"), ("SHELL", "/bin/sh")])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("script, of util-linux");
    let mut keyboard = child.stdin.take().unwrap();
    keyboard.write_all(input.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{arguments}: {text}");
    text
}

#[test]
fn the_interactive_shell_prompts_and_continues_after_an_error() {
    let cluster = Cluster::shared();
    let typed = cluster.unique("typed");
    let input = format!("volume info missing\nvolume create {typed}\nexit\n");
    let shown = on_terminal(&cluster, "--interactive", &input);
    assert_eq!(shown.matches("ozone sh> ").count(), 3, "{shown}");
    assert!(shown.contains("VOLUME_NOT_FOUND"), "{shown}");
    cluster.sh(&format!("volume info {typed}"));
}

#[test]
fn no_command_passes_the_control_characters_of_a_name_to_a_terminal() {
    const NAME: &str = "a\x1b[7m\u{9b}MARK\nb";
    let cluster = Cluster::shared();
    let path = format!("/{}/bucket", cluster.volume());
    let bucket = cluster.bucket(&cluster.volume(), "bucket");
    cluster.sh(&format!("snapshot create {path} before"));
    fs::create_dir(bucket.join(NAME)).unwrap();
    fs::write(bucket.join(format!("{NAME}.txt")), "text").unwrap();
    cluster.sh(&format!("snapshot create {path} after"));
    cluster.sh(&format!("snapshot diff {path} before after"));
    for command in [
        "fs -ls @",
        "fs -du @",
        "fs -find @",
        "fs -count '@/a*'",
        "fs -stat %n '@/a*'",
        "fs -checksum '@/a*.txt'",
        "fs -getfacl '@/a*.txt'",
        "fs -cat '@/a*b' || true",
        "sh key list @",
        "sh snapshot diff @ before after -r",
        "sh snapshot restore @ before --dry-run",
        "admin namespace du @",
        "history @",
        "fs -rm '@/a*.txt'",
    ] {
        let shown = ozone_on_terminal(&cluster, &command.replace('@', &path), "");
        let is_raw = ["\x1b[7m", "\u{9b}", "MARK\r\nb"].map(|it| shown.contains(it));
        assert!(
            shown.contains("MARK") && is_raw == [false; 3],
            "{command}: {shown:?}"
        );
    }
    let piped = ozone_tests::ozone_fs::ok(&cluster, &["-ls", "-C", &path]);
    assert!(piped.contains(NAME), "{piped:?}");
}

#[test]
fn bash_completes_commands_and_options() {
    let dir = tempfile::tempdir().unwrap();
    let ozone = binary().display().to_string();
    run(dir.path(), &ozone, &["generate-docs", "."]);
    let script = r#". ./ozone.bash
        COMP_WORDS=(ozone "$@") COMP_CWORD=$#
        read -r _ _ function _ < <(complete -p ozone | grep -o -- '. -F .*')
        "$function" ozone "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"
        echo "${COMPREPLY[@]}""#;
    for (typed, offered) in [
        ("data", "datanode"),
        ("sh buck", "bucket"),
        ("sh key add", "addacl"),
        ("sh bucket setquota --spa", "--space-quota"),
        ("admin safemode ent", "enter"),
        ("generate", ""),
    ] {
        let words = ["-c", script, "bash"].into_iter().chain(typed.split(' '));
        let printed = run(dir.path(), "bash", &words.collect::<Vec<_>>());
        assert_eq!(printed.trim(), offered, "{typed}");
    }
}

#[test]
fn the_prompt_of_a_recursive_delete_has_line_breaks_on_a_terminal() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    cluster.bucket(&vol, "bucket");
    let shown = on_terminal(&cluster, &format!("bucket delete -r {vol}/bucket"), "no\n");
    assert!(shown.contains("recursively.\r\nThere is"), "{shown:?}");
}

#[test]
fn a_listing_is_a_table_on_a_terminal_and_json_for_scripts() {
    let cluster = Cluster::shared();
    let vol = cluster.volume();
    cluster.bucket(&vol, "bucket");
    cluster.sh(&format!(
        "bucket lifecycle set {vol}/bucket --id logs --expire 365"
    ));
    let list = format!("bucket lifecycle list {vol}/bucket");
    let shown = on_terminal(&cluster, &list, "");
    assert!(
        shown.contains("EXPIRE") && shown.contains("days=365"),
        "{shown}"
    );
    let asked = on_terminal(&cluster, &format!("{list} --json"), "");
    for json in [asked, cluster.sh(&list)] {
        assert!(json.contains("\"logs\""), "{json}");
    }
}
