//! Counts the script's work for ordinary runs: the functions that it defines, and the JSON that it decodes.

use std::time::Duration;

use kit::Server;
use redis::{Connection, Value};

use crate::claim::{AcquireRequest, ClaimId, Limit, Op};
use crate::job::{LogEntry, LogEvent, Retention, RunResult};
use crate::key::Key;
use crate::store::redis::promotion::GraceLengths;
use crate::store::redis::script::{self, Call};

const COUNTERS: &str = "
local functions, decoded = 0, 0
local cjson = {
  encode = cjson.encode,
  decode = function(text)
    decoded = decoded + #text
    return cjson.decode(text)
  end,
}
";

struct ScriptWork {
    /// How many named functions the call has defined.
    functions: usize,
    /// How many bytes of JSON it has decoded.
    decoded: usize,
    is_fold_due: bool,
}

fn work_of(connection: &mut Connection, op: &Op, note: Option<&LogEntry>) -> ScriptWork {
    let counted = |line: &str| {
        let is_definition = line.trim_start().trim_start_matches("local ").starts_with("function ");
        [if is_definition { "functions = functions + 1 " } else { "" }, line, "\n"].concat()
    };
    let body: String = script::SOURCE.lines().map(counted).collect();
    let source = format!("{COUNTERS} local reply = (function()\n{body}end)() return {{ functions, decoded, reply }}");

    let key = Key::parse("job").unwrap();
    let grace = GraceLengths::default();
    let call = Call::of(&key, op).logging(Retention::default(), note).recovering(&key, grace, Duration::ZERO, None);
    let (functions, decoded, reply): (_, _, Value) = call.command("EVAL", &source).query(connection).unwrap();
    ScriptWork { functions, decoded, is_fold_due: script::split_fold(reply).1.is_some() }
}

/// The work of the grant and the release of a run that succeeds.
fn work_of_run(connection: &mut Connection, number: u128) -> [ScriptWork; 2] {
    let id = ClaimId::from_bits(number);
    let limit = Limit::EXCLUSIVE;
    let metadata = r#""host":"db1""#.to_owned();
    let request = AcquireRequest { id, limit, ttl_ms: 30_000, process: true, wait: true, metadata };
    let result = Some(RunResult::Succeeded);
    let note = LogEntry { event: LogEvent::Finished, id: Some(id), result, ..LogEntry::default() };
    let grant = work_of(connection, &Op::Acquire(request), None);
    [grant, work_of(connection, &Op::Release { id, ttl_ms: 0 }, Some(&note))]
}

#[test]
#[ignore = "needs Redis"]
fn a_plain_run_defines_few_of_the_scripts_functions() {
    let server = Server::start();
    let [grant, release] = work_of_run(&mut server.connect(), 1).map(|work| work.functions);
    assert!(grant <= 90 && release <= 105, "{grant} and {release} functions");
}

#[test]
#[ignore = "needs Redis"]
fn a_success_decodes_none_of_the_entries_that_are_queued_before_it() {
    let server = Server::start();
    let mut connection = server.connect();
    let releases: Vec<_> = (1..=16).map(|number| work_of_run(&mut connection, number)).map(|[_, it]| it).collect();
    let decoded: Vec<_> = releases.iter().map(|work| work.decoded).collect();
    // Only the lists of the last runs grow, by less than 30 bytes a run.
    assert!(decoded[15] < decoded[1] + 14 * 30, "{decoded:?}");
    assert_eq!(releases.iter().position(|work| work.is_fold_due), Some(15));
}
