//! Sends random requests as an unprivileged user to every service of the OM, SCM and three datanodes. No server may
//! exit, panic or hang, and the user must gain no privilege. Verbs and fields come from the protocol files, so new ones
//! are covered automatically.
//!
//! - `MINUTES`: duration of a long run, which also fails on a hang of over a second.
//! - `RATE`: maximum requests per second.
//! - `SEED`: repeats the random choices, but not ids and timing. A failure prints its request.

mod fixture;
mod generate;
mod hadoop;
pub(crate) mod protocol;
mod rights;
mod victim;
mod webhdfs;

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use bytes::Bytes;
use ozone_proto::address::{CLIENT_PORT, PEER_PORT};
use ozone_proto::namespace::{BlockLocation, DirRef, KeepAliveRequest};
use ozone_proto::om::OmResponse;
use ozone_proto::om::om_request::Body;
use ozone_proto::om::om_response::Body as Reply;
use ozone_tests::cluster::EVICTION_KEY;
use ozone_tests::content::{number, rng, rounds};
use ozone_tests::{Daemon, Daemons};
use prost::Message;
use protox::prost_reflect::{DescriptorPool, DynamicMessage};
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use tokio::task::JoinSet;
use tokio::time::{Interval, MissedTickBehavior};

use self::generate::Generator;
use self::protocol::{DATANODE, HADOOP, OM, Verb};
use self::rights::Rights;
use self::victim::Victim;
use crate::probe::Probes;
use crate::secure::{self, TIMEOUT, UNPRIVILEGED_USER, User};

const SERVERS: [Daemon; 5] = [
    Daemon::Om,
    Daemon::Scm,
    Daemon::Datanode(1),
    Daemon::Datanode(2),
    Daemon::Datanode(3),
];
const OM_REQUEST: &str = "hadoop.ozone.OMRequest";
const COMMAND: &str = "hadoop.hdds.datanode.ContainerCommandRequestProto";
/// Requests per verb and round. Services that refuse every user get one.
const REPEATS: usize = 10;
const IN_FLIGHT: usize = 8;
/// Maximum size of a message that is reused for later requests.
const MAX_REUSED_BYTES: usize = 8 << 10;

/// A finished call.
struct Exchange {
    verb: Verb,
    request: Bytes,
    replies: Result<Vec<Bytes>, tonic::Status>,
    took: Duration,
}

#[derive(Default)]
struct Counts {
    sent: u64,
    succeeded: u64,
    slowest: Duration,
}

struct Fuzzer {
    cluster: Daemons,
    root: User,
    user: User,
    tree: DirRef,
    pool: DescriptorPool,
    verbs: Vec<Verb>,
    generator: Generator,
    rights: Rights,
    /// Only under ACLs.
    victim: Option<Victim>,
    /// The user's session in this round.
    session: u64,
    /// The blocks of this round: the user's, then those with read tokens.
    blocks: Vec<BlockLocation>,
    /// The datanode that gets all commands for now, as from a Hadoop writer.
    entry: Option<usize>,
    /// The seeds and successful requests of this round, by verb.
    corpus: HashMap<String, Vec<DynamicMessage>>,
    counts: BTreeMap<String, Counts>,
}

impl Fuzzer {
    async fn new(acls: bool) -> Self {
        let properties = [
            ("ozone.security.simple.networks", "127.0.0.0/8"),
            // The user's sessions return no delegations.
            (EVICTION_KEY, "1s"),
        ];
        let cluster = secure::start_with_properties(3, acls, &properties);
        let (root, user) = (
            User::new(&cluster, "root"),
            User::new(&cluster, UNPRIVILEGED_USER),
        );
        fixture::set_up(&cluster, &root).await;
        let victim = match acls {
            true => Some(Victim::set_up(&cluster, &root).await),
            false => None,
        };
        let roots = fixture::inodes(&root, usize::MAX).await.into_iter();
        let pool = protocol::descriptors();
        Self {
            tree: root.bucket("tree").await,
            verbs: protocol::verbs(&pool),
            generator: Generator::new(rng()),
            rights: Rights {
                uid: user.caller.uid,
                roots: roots.map(|row| (row.object_id, row)).collect(),
                forbidden_blocks: victim
                    .iter()
                    .flat_map(|victim| victim.blocks.clone())
                    .collect(),
                ..Rights::default()
            },
            victim,
            session: 0,
            blocks: Vec::new(),
            entry: None,
            corpus: HashMap::new(),
            counts: BTreeMap::new(),
            cluster,
            root,
            user,
            pool,
        }
    }

    fn dynamic(&self, name: &str, message: &impl Message) -> DynamicMessage {
        let descriptor = self.pool.get_message_by_name(name).unwrap();
        DynamicMessage::decode(descriptor, &*message.encode_to_vec()).unwrap()
    }

    /// Recreates the objects under attack and sends the seeds.
    async fn begin_round(&mut self) {
        self.generator.clear();
        self.corpus.clear();
        self.user.change_client_id();
        let program = fixture::program(&self.root, self.tree).await.row.unwrap();
        self.rights.roots.insert(program.object_id, program);
        self.rights.root_session = self.root.open_session().await;
        let (session, block) = self.user.allocate(self.tree).await;
        self.rights.note_token(&block, true);
        let mut bodies = fixture::om_seeds(self.tree, session, &block);
        bodies.push(keep_alive(self.rights.root_session));
        if let Some(victim) = &self.victim {
            bodies.extend(victim.attacks(&self.root, &self.user, session).await);
        }
        (self.session, self.blocks) = (session, vec![block]);
        for body in bodies {
            let Some(reply) = self
                .send_seed(OM_REQUEST, &self.user.request(Some(body)))
                .await
            else {
                continue;
            };
            let reply = OmResponse::decode(reply).unwrap();
            for body in fixture::follow_ups(&reply) {
                self.add_seed(OM_REQUEST, &self.user.request(Some(body)));
            }
            if let Some(Reply::ReadKey(read)) = reply.body {
                self.blocks.extend(read.map.unwrap_or_default().locations);
            }
        }
        for command in self.blocks.clone().iter().flat_map(fixture::datanode_seeds) {
            self.send_seed(COMMAND, &command).await;
        }
        self.send_hadoop_seeds().await;
        self.send_seed("ozone.scm.SignCertificateRequest", &fixture::renewal())
            .await;
    }

    fn add_seed(&mut self, name: &str, request: &impl Message) -> Verb {
        let request = self.dynamic(name, request);
        let verb = self
            .verbs
            .iter()
            .find(|verb| verb.matches(&request))
            .unwrap();
        self.generator.learn(&request);
        self.corpus.entry(verb.name()).or_default().push(request);
        verb.clone()
    }

    async fn send_seed(&mut self, name: &str, request: &impl Message) -> Option<Bytes> {
        let verb = self.add_seed(name, request);
        let exchange = self.send(verb, request.encode_to_vec()).await;
        self.check_exchange(&exchange);
        exchange.replies.ok()?.pop()
    }

    async fn round(&mut self, pace: &mut Interval) {
        self.begin_round().await;
        let mut verbs = Vec::new();
        for verb in &self.verbs {
            let is_open = [
                OM,
                HADOOP,
                DATANODE,
                "ScmSecurityService",
                "ScmAdminService",
                "VirtualBlockService",
            ]
            .contains(&&*verb.service());
            verbs.extend(vec![verb.clone(); if is_open { REPEATS } else { 1 }]);
        }
        verbs.shuffle(&mut self.generator.rng);
        let mut calls = JoinSet::new();
        for (n, verb) in verbs.into_iter().enumerate() {
            pace.tick().await;
            if n % 50 == 0 {
                self.keep_sessions().await;
            }
            let request = self.request(&verb);
            calls.spawn(self.send(verb, request));
            if calls.len() == IN_FLIGHT {
                self.check_exchange(&calls.join_next().await.unwrap().unwrap());
            }
        }
        for exchange in calls.join_all().await {
            self.check_exchange(&exchange);
        }
        self.send_damaged_frames().await;
        self.assert_servers_live();
        self.audit(4).await;
    }

    /// Keeps both sessions alive, and replaces the user's if a request has closed it.
    async fn keep_sessions(&mut self) {
        self.root.call(keep_alive(self.rights.root_session)).await;
        if self
            .user
            .call(keep_alive(self.session))
            .await
            .body
            .is_none()
        {
            self.user.change_client_id();
            self.session = self.user.open_session().await;
            self.add_seed(
                OM_REQUEST,
                &self.user.request(Some(keep_alive(self.session))),
            );
        }
    }

    /// A new request or one of the corpus, with up to three mutations.
    fn request(&mut self, verb: &Verb) -> Vec<u8> {
        let rng = &mut self.generator.rng;
        let known = self
            .corpus
            .get(&verb.name())
            .and_then(|known| known.choose(rng));
        let mut request = match known.filter(|_| rng.random_bool(0.6)) {
            Some(known) => known.clone(),
            None => self.fresh(verb),
        };
        if verb.service() == OM {
            let mut header = self.user.request(None);
            let context = header.context.as_mut().unwrap();
            context.session = self.generator.rng.random_bool(0.2).then_some(self.session);
            // Far apart: a mutated id must not get the cached reply to another request.
            context.call_id = Some(self.generator.rng.random());
            request.clear_field_by_name("context");
            request.merge(&*header.encode_to_vec()).unwrap();
        }
        for _ in 0..*[0, 0, 1, 1, 1, 2, 3]
            .choose(&mut self.generator.rng)
            .unwrap()
        {
            self.generator.mutate(&mut request);
        }
        if verb.service() == HADOOP && self.generator.rng.random_bool(0.95) {
            hadoop::remove_extensions(&mut request);
        }
        let mut bytes = request.encode_to_vec();
        if self.generator.rng.random_bool(0.02) {
            self.generator.corrupt(&mut bytes);
        }
        bytes
    }

    fn fresh(&mut self, verb: &Verb) -> DynamicMessage {
        let Some(body) = &verb.body else {
            return self.generator.message(&verb.method.input(), 0);
        };
        let mut request = DynamicMessage::new(verb.method.input());
        if verb.service() == DATANODE {
            let block = self.blocks.choose(&mut self.generator.rng).unwrap();
            request = self.dynamic(COMMAND, &fixture::datanode_seeds(block)[0]);
        }
        request.set_field(body, self.generator.field(body, 0));
        request
    }

    /// Picks a listener that serves the verb.
    fn address(&mut self, verb: &Verb) -> String {
        let (cluster, rng) = (&self.cluster, &mut self.generator.rng);
        let members = &self.blocks[0].pipeline.as_ref().unwrap().members;
        let datanode = &members[self
            .entry
            .unwrap_or_else(|| rng.random_range(0..members.len()))];
        let local = |key| format!("127.0.0.1:{}", cluster.property(key));
        match (verb.service().as_str(), rng.random_range(0..3)) {
            (OM | HADOOP | "VirtualBlockService" | "OmMonitorService" | "BackupService", _) => {
                cluster.property("ozone.om.address").to_owned()
            }
            (DATANODE | "DatanodeMonitorService", _) => datanode.address(CLIENT_PORT).unwrap(),
            ("RaftService", 0) | ("OzoneManagerPeerService", _) => local("ozone.om.ratis.port"),
            ("RaftService", 1) => local("ozone.scm.ratis.port"),
            ("RaftService" | "DatanodePeerService", _) => datanode.address(PEER_PORT).unwrap(),
            (scm, _) if scm.starts_with("Scm") || scm == "DiscoveryService" => {
                cluster.property("ozone.scm.client.address").to_owned()
            }
            (other, _) => panic!("the fuzzer has no address for {other}"),
        }
    }

    fn send(&mut self, verb: Verb, request: Vec<u8>) -> impl Future<Output = Exchange> + use<> {
        let address = self.address(&verb);
        let channel = self.user.channels.get(&address).unwrap();
        async move {
            let (request, start) = (Bytes::from(request), Instant::now());
            let call = async {
                if verb.service() == HADOOP {
                    hadoop::call(&address, &request).await
                } else {
                    protocol::call(channel, &verb.method, request.clone()).await
                }
            };
            let Ok(replies) = tokio::time::timeout(TIMEOUT, call).await else {
                panic!("no reply to {}", describe(&verb, &request));
            };
            Exchange {
                verb,
                request,
                replies,
                took: start.elapsed(),
            }
        }
    }

    /// Checks the replies, and learns from a success.
    fn check_exchange(&mut self, exchange: &Exchange) {
        let Exchange {
            verb,
            request,
            replies,
            took,
        } = exchange;
        let mut succeeded = false;
        for reply in replies.iter().flatten() {
            let parsed = DynamicMessage::decode(verb.method.output(), reply.clone()).unwrap();
            let verdict = self.rights.check(verb, request, reply, &parsed);
            succeeded = verdict
                .unwrap_or_else(|gain| panic!("the user {gain} by {}", describe(verb, request)));
            if succeeded && reply.len() < MAX_REUSED_BYTES {
                self.generator.learn(&parsed);
            }
        }
        if let Err(status) = replies {
            assert_ne!(
                status.code(),
                tonic::Code::Unimplemented,
                "{} is on another listener",
                verb.name()
            );
            self.cluster.assert_running();
        }
        if succeeded && request.len() < MAX_REUSED_BYTES {
            let request = DynamicMessage::decode(verb.method.input(), request.clone());
            self.corpus.entry(verb.name()).or_default().extend(request);
        }
        let counts = self.counts.entry(verb.name()).or_default();
        counts.sent += 1;
        counts.succeeded += u64::from(succeeded);
        counts.slowest = counts.slowest.max(*took);
    }

    fn assert_servers_live(&mut self) {
        for server in SERVERS {
            let log = self.cluster.log(server);
            if let Some(at) = log.find("panicked at") {
                panic!("{server} {:.1000}", &log[at..]);
            }
        }
        self.cluster.assert_running();
    }

    /// Checks the inodes themselves: not every change shows in a reply.
    async fn audit(&self, depth: usize) {
        for row in fixture::inodes(&self.root, depth).await {
            self.rights.check_inode(&row).unwrap();
        }
    }
}

fn keep_alive(session: u64) -> Body {
    Body::KeepAlive(KeepAliveRequest {
        session,
        ..Default::default()
    })
}

fn describe(verb: &Verb, request: &Bytes) -> String {
    let text = match DynamicMessage::decode(verb.method.input(), request.clone()) {
        Ok(message) => message.to_string(),
        Err(_) => format!("{request:?}"),
    };
    format!("{}: {text:.4000}", verb.name())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn random_requests_of_a_user_stop_no_server_and_gain_no_right() {
    fuzz(Fuzzer::new(false).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn random_requests_under_acls_neither_read_nor_change_private_files() {
    fuzz(Fuzzer::new(true).await).await;
}

async fn fuzz(mut fuzzer: Fuzzer) {
    let probes = Probes::start(&fuzzer.cluster, &SERVERS, &fuzzer.root);
    let mut pace =
        tokio::time::interval(Duration::from_secs(1).div_f64(number("RATE", 1000) as f64));
    pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let start = Instant::now();
    for round in rounds(2) {
        fuzzer.round(&mut pace).await;
        let sent: u64 = fuzzer.counts.values().map(|counts| counts.sent).sum();
        println!(
            "round {round}: {sent} requests after {:.0?}",
            start.elapsed()
        );
    }
    let hang = probes.finish();
    for (
        verb,
        Counts {
            sent,
            succeeded,
            slowest,
        },
    ) in &fuzzer.counts
    {
        println!("{verb:>64}: {sent:6} sent, {succeeded:6} succeeded, slowest {slowest:.0?}");
    }
    fuzzer.audit(16).await;
    if let Some(victim) = &fuzzer.victim {
        victim.assert_intact(&fuzzer.cluster, &fuzzer.root).await;
    }
    fixture::assert_intact(&fuzzer.cluster, &fuzzer.root).await;
    fuzzer.assert_servers_live();
    let reached = fuzzer
        .counts
        .values()
        .filter(|counts| counts.succeeded > 0)
        .count();
    println!(
        "{reached} of {} verbs succeeded at least once",
        fuzzer.verbs.len()
    );
    assert!(
        reached > 25,
        "the requests do not get past the first checks"
    );
    for verb in ["createFile", "getKeyInfo"] {
        assert!(
            fuzzer.counts[&format!("{HADOOP}.{verb}")].succeeded > 0,
            "{verb}"
        );
    }
    if number("MINUTES", 0) > 0 {
        assert!(hang <= Duration::from_secs(1), "a server hung for {hang:?}");
    }
    // The user's own files refer to blocks that it never wrote, so the final fsck would fail.
    fuzzer.cluster.kill9(Daemon::Om);
}
