//! Explores the quorum's protocol: the real decisions and the real script, on the test's clock, under a scheduler that
//! loses, repeats and delays messages and restarts servers without their data. Each server is one key of a real server.
//!
//! The laws: holders exclude each other; and while no data is lost, a majority has each holder until its deadline,
//! tokens grow, and no claim is renewed after a later one. `RLOCK_SEED` is the first seed, `RLOCK_SEEDS` their number.

use std::time::Duration;

use kit::{Random, Server, acquire_request, key};
use rlock::claim::{AcquireRequest, Limit, Op, OpResult, RenewRequest, RenewResult};
use rlock::clock::{BootInstant, ms, us};
use rlock::job::Retention;
use rlock::key::Key;
use rlock::store::quorum::contender::{Broadcast, Contender, try_ends};
use rlock::store::quorum::tally::{self, Election};
use rlock::store::redis::layout;
use rlock::store::redis::script::{self, Call};
use rlock::store::{Ballot, StoreResult};

const TTL_MS: u64 = 2000;
const STEPS: u32 = 3000;
/// The year 2100, so that nothing expires by the real server's clock.
const BEGINNING: BootInstant = BootInstant::at(Duration::from_secs(4_102_444_800));

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Idle,
    Voting,
    WritingBack,
    Holding,
    Renewing,
}

struct Client {
    request: AcquireRequest,
    contender: Contender,
    phase: Phase,
    token: u64,
    round: u64,
    sent: BootInstant,
    deadline: BootInstant,
    replies: Vec<Option<StoreResult<OpResult>>>,
}

/// A request or, once it has its answer, the reply.
#[derive(Clone)]
struct Message {
    client: usize,
    server: usize,
    round: u64,
    broadcast: Broadcast,
    result: Option<OpResult>,
}

struct Voter {
    key: Key,
    started: BootInstant,
    ahead: Duration,
}

struct World<'a> {
    redis: &'a mut redis::Connection,
    sha: &'a str,
    seed: u64,
    rng: Random,
    now: BootInstant,
    loses_data: bool,
    servers: Vec<Voter>,
    clients: Vec<Client>,
    network: Vec<Message>,
    /// Messages that others overtake for a long time.
    stuck: Vec<Message>,
    last_token: u64,
    grants: u64,
}

#[test]
#[ignore = "needs Redis"]
fn no_schedule_breaks_the_laws() {
    let server = Server::start();
    let redis = &mut server.connect();
    let source = script::SOURCE
        .replace("redis.call('TIME')", "{ 0, ARGV[#ARGV] }")
        .replace("redis.pcall('INFO', 'server')", "'run_id:1 uptime_in_seconds:' .. ARGV[#ARGV - 1]")
        .replace("redis.pcall('MEMORY', 'MALLOC-STATS')", "ARGV[#ARGV - 2]");
    let sha: &String = &redis::cmd("SCRIPT").arg("LOAD").arg(source).query(redis).unwrap();
    let first = kit::seed();
    let count = kit::env_number("RLOCK_SEEDS").unwrap_or(50);
    let mut all = 0;
    for seed in first..first + count {
        redis::cmd("FLUSHALL").exec(redis).unwrap();
        let world = World {
            redis,
            sha,
            seed,
            rng: Random::new(seed),
            now: BEGINNING,
            loses_data: seed % 3 == 0,
            servers: Vec::new(),
            clients: Vec::new(),
            network: Vec::new(),
            stuck: Vec::new(),
            last_token: 0,
            grants: 0,
        };
        all += world.run();
    }
    println!("{all} grants in {count} seeds from {first}");
    assert!(all > 3 * count, "too few grants to prove anything");
}

/// Too rare for the exploration: the server misses the winning try, and a renewal counts on what an earlier one left.
#[test]
#[ignore = "needs Redis"]
fn a_late_undo_spares_a_claim_that_was_renewed() {
    let server = Server::start();
    let mut store = kit::open(&server.url()).0;
    let request = acquire_request(1, false);
    let mut contender = Contender::new(Duration::ZERO, BEGINNING);
    let vote = contender.vote(&request, Duration::ZERO);
    let (_, write_back) = contender.write_back(&request, 7, BEGINNING);
    let undo = contender.undo(&request, BEGINNING).unwrap();
    let renewal = contender.renewal(&kit::renew_request(1), BEGINNING);
    for (name, broadcasts, holds) in [
        ("renewed", [&write_back, &renewal, &write_back, &undo], true),
        ("undone", [&vote, &write_back, &undo, &write_back], false),
    ] {
        for (op, ballot) in broadcasts {
            store.voter().unwrap().vote(&key(name), op, ballot, kit::ample()).result.unwrap();
        }
        assert_eq!(store.inspect(&key(name), kit::ample()).unwrap().is_free(), !holds, "{name}");
    }
}

impl World<'_> {
    fn run(mut self) -> u64 {
        self.servers = (0..self.rng.pick(&[3, 3, 5])).map(|_| self.voter(BootInstant::at(Duration::ZERO))).collect();
        self.clients = (0..self.rng.between(2, 3)).map(|_| self.client()).collect();
        let faults = self.rng.pick(&[5, 15, 30]);
        for _ in 0..STEPS {
            let client = self.rng.index(self.clients.len());
            match self.rng.below(400) {
                0..4 => self.now = self.now + self.rng.ms(100, 1500),
                4..30 => self.now = self.now + self.rng.ms(0, 80),
                30..90 => self.act(client),
                90..130 if !self.stuck.is_empty() => {
                    self.network.push(self.stuck.remove(self.rng.index(self.stuck.len())));
                }
                _ if self.network.is_empty() => {}
                _ => {
                    let message = self.network.remove(self.rng.index(self.network.len()));
                    match (self.rng.percent(faults), self.rng.below(4)) {
                        (false, _) => self.deliver(message),
                        (_, 0) => {}
                        (_, 1) => self.stuck.extend([message.clone(), message]),
                        _ => self.stuck.push(message),
                    }
                }
            }
        }
        self.grants
    }

    fn restart(&mut self, server: usize) {
        self.servers[server] = self.voter(self.now);
        // Connections do not outlive their server.
        for messages in [&mut self.network, &mut self.stuck] {
            messages.retain(|one| one.server != server || one.result.is_some());
        }
    }

    fn voter(&mut self, started: BootInstant) -> Voter {
        let ahead = Duration::from_millis(self.rng.pick(&[0, 30, 3_600_000]));
        Voter { key: key(&self.rng.bits().to_string()), started, ahead }
    }

    fn client(&mut self) -> Client {
        let limit = if self.rng.one_in(5) { Limit::SHARED } else { Limit::EXCLUSIVE };
        let request = AcquireRequest { limit, ttl_ms: TTL_MS, ..acquire_request(self.rng.bits().into(), false) };
        let contender = Contender::new(Duration::from_millis(TTL_MS), self.now);
        Client {
            request,
            contender,
            phase: Phase::Idle,
            token: 0,
            round: 0,
            sent: self.now,
            deadline: self.now,
            replies: vec![],
        }
    }

    fn send(&mut self, client: usize, phase: Phase, broadcast: &Broadcast) {
        let one = &mut self.clients[client];
        let round = self.rng.bits();
        let count = self.servers.len();
        one.phase = phase;
        one.round = round;
        one.sent = self.now;
        one.replies = vec![None; count];
        self.network.extend((0..count).map(|server| Message {
            client,
            server,
            round,
            broadcast: broadcast.clone(),
            result: None,
        }));
    }

    /// The client begins something, or loses patience.
    fn act(&mut self, at: usize) {
        let one = &mut self.clients[at];
        let AcquireRequest { id, limit, ttl_ms, process, metadata, .. } = one.request.clone();
        match one.phase {
            Phase::Idle => {
                one.deadline = try_ends(self.now);
                let vote = one.contender.vote(&one.request, Duration::ZERO);
                self.send(at, Phase::Voting, &vote);
            }
            Phase::Holding if self.rng.one_in(2) => {
                self.send(at, Phase::Idle, &(Op::Release { id, ttl_ms }, Ballot::default()));
                self.clients[at] = self.client();
            }
            Phase::Holding => {
                one.deadline = self.now + Duration::from_millis(600);
                // An adopter renews without the token.
                let token = self.rng.percent(70).then_some(one.token);
                let renewal =
                    one.contender.renewal(&RenewRequest { id, limit, ttl_ms, process, token, metadata }, one.deadline);
                self.send(at, Phase::Renewing, &renewal);
            }
            _ if self.rng.percent(70) => {}
            Phase::Renewing => one.phase = Phase::Holding,
            Phase::Voting | Phase::WritingBack => self.undo(at),
        }
    }

    fn undo(&mut self, at: usize) {
        let undo = self.clients[at].contender.undo(&self.clients[at].request, self.now).unwrap();
        self.send(at, Phase::Idle, &undo);
    }

    fn deliver(&mut self, message: Message) {
        if message.result.is_some() {
            return self.receive(message);
        }
        let Voter { key, started, ahead } = &self.servers[message.server];
        let (op, ballot) = &message.broadcast;
        let uptime = self.now.since_boot().as_secs() - started.since_boot().as_secs();
        let call = Call::of_ballot(key, op, ballot).logging(Retention { entries: 0, ..Retention::default() }, None);
        let has_jemalloc = self.seed.is_multiple_of(2);
        let stats =
            if has_jemalloc { format!("\nuptime: {}", self.now.since(*started).as_nanos()) } else { String::new() };
        let call = call.with(&stats).with(&uptime).with(&us(self.now.since_boot() + *ahead));
        // The reply of a server that sits out is no answer.
        let reply = script::read(op, &call.command("EVALSHA", self.sha).query(self.redis).unwrap());
        if matches!(op, Op::Release { .. }) {
            self.check_majority(message.client);
        }
        self.network.extend(reply.map(|reply| Message { result: Some(reply.result), ..message }));
    }

    fn receive(&mut self, Message { client: at, server, round, result, .. }: Message) {
        let one = &mut self.clients[at];
        if round != one.round || self.now >= one.deadline {
            return;
        }
        one.replies[server] = result.map(Ok);
        match (one.phase, tally::election(&one.replies), tally::renewal(&one.replies)) {
            (Phase::Voting, Some(Election::Won(proposed)), _) => {
                let broadcast;
                (one.token, broadcast) = one.contender.write_back(&one.request, proposed, self.now);
                self.send(at, Phase::WritingBack, &broadcast);
            }
            (Phase::WritingBack | Phase::Renewing, _, Some(RenewResult::Renewed { .. })) => self.leased(at),
            (Phase::Voting, Some(_), _) | (Phase::WritingBack, _, Some(_)) => self.undo(at),
            _ => {}
        }
    }

    fn leased(&mut self, at: usize) {
        let one = &mut self.clients[at];
        let seed = self.seed;
        one.contender.leased(one.sent, TTL_MS);
        let is_new = u64::from(std::mem::replace(&mut one.phase, Phase::Holding) == Phase::WritingBack);
        self.grants += is_new;
        if one.request.limit.is_exclusive() && !self.loses_data {
            assert!(one.token >= self.last_token + is_new, "RLOCK_SEED={seed}: an old token");
            self.last_token = one.token;
        }
        let holders: Vec<_> = self.clients.iter().filter(|one| one.contender.holds(self.now)).collect();
        assert!(holders.iter().all(|one| one.request.limit.allows(holders.len())), "RLOCK_SEED={seed}: an overlap");
        self.check_majority(at);
        // The worst moment to lose data.
        for server in 0..self.servers.len() {
            if self.loses_data && self.rng.one_in(2) {
                self.restart(server);
            }
        }
    }

    fn check_majority(&mut self, at: usize) {
        let Client { request, contender, .. } = &self.clients[at];
        if self.loses_data || !contender.holds(self.now) {
            return;
        }
        let copies = self.servers.iter().filter(|Voter { key, ahead, .. }| {
            let mut reads = redis::pipe();
            reads.get(key.as_str()).hget(layout::side_key(key, "holders"), request.id.to_string());
            let texts: Vec<Option<String>> = reads.query(self.redis).unwrap();
            let mut entries = texts.iter().flatten().filter_map(|text| layout::parse_entry(text));
            entries.any(|held| {
                held.id == request.id
                    && !contender.holds(BootInstant::at(Duration::from_millis(held.until_ms - ms(*ahead))))
            })
        });
        assert!(copies.count() > self.servers.len() / 2, "RLOCK_SEED={}: a holder on a minority", self.seed);
    }
}
