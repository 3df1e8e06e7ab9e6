//! Random requests of the unprivileged user to HttpFS. Operations come from the gateway's own table.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use ozone_tests::content::{rng, rounds};
use ozone_tests::webhdfs::{HttpFs, WebHdfs};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::victim::{MARKER, Victim};
use crate::secure::{self, TIMEOUT, UNPRIVILEGED_USER, User};

const TABLE: &str = include_str!("../../../../../../services/httpfs/src/ops/mod.rs");
/// Requests per operation and round.
const REPEATS: usize = 8;
const PATHS: &str = "/vol/own/a /vol/own/a /vol/own/b /vol/own/d /vol/own/d/c /vol/own /vol/own /vol/own/.snapshot \
    /vol/own/.snapshot/one/a /vol/own/.Trash/x /vol/tree/a /vol/tree/private /vol/tree/private/small \
    /vol/tree/a/../private/large /vol/tree /vol /tmp / /.. /vol/own/%00 /vol/own/%ff /vol%2ftree/private%2fsmall";
const HOSTILE: &str = "-1 0 9223372036854775807 18446744073709551615 18446744073709551616 null %00 %ff %0d%0a , : / 0x1 0s= %22";
/// Names of parameters, with plausible values.
const PARAMETERS: [(&str, &str); 13] = [
    (
        "data overwrite recursive noredirect createparent",
        "true true False",
    ),
    (
        "offset length newlength replication modificationtime accesstime",
        "0 1 3",
    ),
    ("namespacequota storagespacequota", "-1 1000000000000"),
    ("destination sources", PATHS),
    ("permission unmaskedpermission", "777 1700 0 6755"),
    ("owner group renewer startafter token", "root daemon 0"),
    ("snapshotname oldsnapshotname", "one two"),
    (
        "aclspec",
        "user:daemon:rwx default:mask::--- user::rwx,group::rwx,other::rwx mask user:4294967295:rwx",
    ),
    ("xattr.name xattr.value", "user.a security.capability"),
    ("renameoptions createflag", "OVERWRITE "),
    ("flag", "CREATE,REPLACE"),
    ("encoding", "hex text"),
    ("fsaction", "rwx --x"),
];

fn pick(words: &'static str, rng: &mut StdRng) -> &'static str {
    words
        .split(' ')
        .collect::<Vec<_>>()
        .choose(rng)
        .copied()
        .unwrap()
}

fn request(method: &str, op: &str, rng: &mut StdRng) -> String {
    let mut line = format!("{method} {}?op={op}", pick(PATHS, rng));
    for (names, plausible) in PARAMETERS {
        for name in names.split(' ') {
            let values = if rng.random_bool(0.1) {
                HOSTILE
            } else {
                plausible
            };
            line += &format!("&{name}={}", pick(values, rng));
        }
    }
    for name in ["doas", "delegation", "fileid"] {
        if rng.random_bool(0.03) {
            line += &format!("&{name}={}", pick("root 0 1 AAAA", rng));
        }
    }
    line
}

/// Sends an upload with damaged framing, and waits for the end of its connection.
fn send_garbage(web: &WebHdfs, rng: &mut StdRng) {
    let head = format!(
        "PUT /webhdfs/v1/vol/own/cut?op=CREATE&overwrite=true&data=true&{} HTTP/1.1\r\n{}",
        web.credentials, web.headers
    );
    let mut bytes =
        format!("{head}Transfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n").into_bytes();
    let at = rng.random_range(0..bytes.len());
    let noise = vec![rng.random::<u8>(); *[0, 1, 20, 1 << 20].choose(rng).unwrap()];
    bytes.splice(at..=at, noise);
    let mut stream = TcpStream::connect(&web.address).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    // The gateway may close the connection early.
    let _ = stream
        .write_all(&bytes)
        .and_then(|()| stream.shutdown(Shutdown::Write));
    let ended = stream.read_to_end(&mut Vec::new());
    assert!(
        !ended.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock),
        "HttpFS hangs"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn random_requests_get_parsable_errors_and_reach_no_private_file() {
    let mut cluster = secure::start_with(1, true, "127.0.0.1");
    let root = User::new(&cluster, "root");
    root.allocate(root.bucket("tree").await).await;
    let victim = Victim::set_up(&cluster, &root).await;
    let gateway = HttpFs::start(&cluster);
    let (web, mut rng) = (
        gateway
            .client
            .with(&format!("user.name={UNPRIVILEGED_USER}")),
        rng(),
    );
    let rows = TABLE.split_once("operations! {\n").unwrap().1.lines();
    let operations: Vec<_> = rows
        .map_while(|row| row.trim().split_once(" => ")?.0.split_once(' '))
        .collect();
    let mut succeeded = 0;
    for _ in rounds(1) {
        for n in 0..operations.len() * REPEATS {
            if n % 50 == 0 {
                for file in ["own/a", "own/b", "own/d/c", "tree/a"] {
                    web.send(&format!("PUT /vol/{file}?op=CREATE&data=true"), b"content");
                }
            }
            if n % 10 == 0 {
                send_garbage(&web, &mut rng);
            }
            let (method, op) = operations.choose(&mut rng).unwrap();
            let line = request(method, op, &mut rng);
            let response = web.send(&line, &vec![7; *[0, 5, 20_000].choose(&mut rng).unwrap()]);
            let (status, text) = (response.status, String::from_utf8_lossy(&response.body));
            let is_parsable =
                status < 400 || response.json()["RemoteException"]["message"].is_string();
            assert!(
                is_parsable && status != 500 && !text.contains(MARKER),
                "{line}: {status} {text}"
            );
            succeeded += usize::from(status < 300);
        }
    }
    println!("{succeeded} requests have succeeded");
    assert!(
        succeeded > 20,
        "the requests do not get past the first checks"
    );
    victim.assert_intact(&cluster, &root).await;
    cluster.assert_running();
}
