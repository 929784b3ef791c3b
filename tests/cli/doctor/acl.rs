//! The rules of `doctor --acl`: each suffices for its subcommand, and the manual has the same.

use std::collections::{BTreeMap, BTreeSet};

use clap::CommandFactory as _;
use kit::{Server, rlock, until};

use super::{as_app, at, doctor, paste};
use crate::cli::support::manual;

/// Runs each subcommand as a user who has only that subcommand's rule.
pub(super) fn each_rule_suffices(url: &str, servers: &[Server]) {
    let app = as_app(url);
    let limited = |line: &str| {
        let rule = doctor(&app, &format!("--acl job:* --for {}", line.split(' ').next().unwrap())).code(0).stdout;
        for server in servers {
            paste(server, &rule.replace(" app ", " app reset on '>pw' "));
        }
        at(&app, line)
    };
    let works = |line: &str| {
        let done = limited(line).done().code(0);
        assert!(!done.stderr.contains("ACL"), "{done:?}");
        done.stdout
    };
    // Searches must pass over the keys of other users.
    at(url, "acquire -k other --ttl 1m").done().code(0);
    let claim = works("acquire -k job:a --ttl 1m");
    works(&format!("renew {claim}"));
    for line in ["inspect job:a", "ttl --json job:a", "list"] {
        assert!(works(line).contains("job:a"), "{line}");
    }
    limited("run -k job:a -w 0.4 true").done().code(75);
    works(&format!("release {claim}"));
    works("run -k job:a -k job:b -s true");
    // The second schedule finds the success of the first.
    works("run -k job:c --once-per 199d true");
    limited("run -k job:c --once-per 200d true").done().assert_message(0, &["runs, but under a new schedule"]);
    // Only the totals show that the host has two lines.
    for (day, code) in [(1, 0), (2, 64)] {
        works(&format!("run -k job:d --once 2021-03-0{day} echo backup"));
        limited(&format!("run -k job:d --once 2021-03-0{day} echo prune")).done().code(code);
    }
    works("run -k job:a --once v1 true");
    assert!(limited("inspect job:a").done().code(1).stdout.contains("  done    v1"));
    for line in ["history --json job:a", "history *", "stats", "check job:a --max-age 1h", "metrics"] {
        assert!(works(line).contains("job:a"), "{line}");
    }
    limited("run -k other true").done().assert_message(77, &["ACL SETUSER app '~other' "]);
    let holder = at(url, "run -k job:a sleep 60").start();
    until("the key is held", || at(url, "ttl job:a").done().status.success());
    works("force-release --yes job:a");
    holder.done().code(79);
    works("retire job:[ab]");
    assert!(limited("retire *").done().code(77).stderr.contains("`job:c`: retired"));

    let rule = doctor(&app, "--acl job:*").code(0).stdout;
    for server in servers {
        paste(server, &rule);
    }
    let report = doctor(&app, "--json -k job:a").json().remove(0);
    assert!(report["complete"] == true && !report.to_string().contains("ACL SETUSER"), "{report}");
}

#[test]
#[ignore = "needs Redis"]
fn each_rule_suffices_on_one_server() {
    let servers = [Server::start()];
    each_rule_suffices(&format!("{}/3", servers[0].url()), &servers);
}

#[test]
#[ignore = "needs Redis"]
fn another_programs_lock_can_be_awaited_and_removed() {
    let server = Server::with(&["user app on >pw"]);
    let app = as_app(&server.url());
    paste(&server, "HSET job a b");
    paste(&server, &doctor(&app, "--acl job --for run").stdout);
    at(&app, "run -k job -w 2.3 true").done().code(75);
    paste(&server, &doctor(&app, "--acl job --for force-release").stdout);
    at(&app, "force-release --yes --now job").done().code(0);
    at(&app, "run -k job -n true").done().is(0, "");
}

#[test]
#[ignore = "needs Redis"]
fn retire_reports_a_key_that_it_may_only_read_and_retires_the_others() {
    let server = Server::with(&["user app on >pw %R~job:* ~job:a* ~job:c* +@all"]);
    for key in ["job:a", "job:b", "job:c"] {
        at(&server.url(), &format!("run -k {key} false")).done().code(1);
    }
    let stderr = at(&as_app(&server.url()), "retire job:*").done().code(77).stderr;
    for part in ["`job:a`: retired", "`job:b` is not retired", "`job:c`: retired"] {
        assert!(stderr.contains(part), "{stderr}");
    }
}

#[test]
fn the_rule_needs_no_server_and_shows_no_password() {
    let line = "ACL SETUSER USER '~job:*' +info\n";
    rlock(["doctor", "--acl", "job:*", "--for", "doctor"]).done().is(0, line);
    doctor("redis://hunter2@db1.invalid", "--acl job:* --for doctor").is(0, line);
    let json = doctor("redis://db1.invalid", "--acl job:* --wait-replicas 1 --json").json();
    assert!(json[0]["acl"].as_str().unwrap().contains(" +wait "));
    doctor("local:/x", "--acl job:*").assert_only_message(78, "has no ACL");
    doctor("redis://db1", "--acl job:* --for run,fly").assert_only_message(64, "`fly` is not a subcommand");
    for glob in ["", "a b", "it's", "a\n", "~job:*"] {
        rlock(["doctor", "--acl", glob]).done().assert_only_message(64, "--acl");
    }
}

#[test]
fn the_manual_has_the_rule_of_every_subcommand() {
    let page = manual::read("docs/stores/redis.md");
    let table = manual::blocks(&page, "text").into_iter().find(|block| block.starts_with("LOCK = ")).unwrap();
    let table = table.replace("\n ", " ");
    let mut rules = BTreeMap::<_, BTreeSet<_>>::new();
    for (names, words) in table.lines().filter_map(|line| line.split_once(" = ")) {
        let expand = |word| rules.get(word).cloned().unwrap_or(BTreeSet::from([word]));
        let all: BTreeSet<_> = words.split_whitespace().flat_map(expand).collect();
        rules.extend(names.trim().split(", ").map(|name| (name, all.clone())));
    }
    let cli = rlock::cli::Cli::command();
    let uses_redis = |name: &&str| !matches!(*name, "fence" | "completions" | "init");
    for name in cli.get_subcommands().map(clap::Command::get_name).filter(uses_redis) {
        let line = doctor("redis://db1", &format!("--acl * --for {name}")).code(0).stdout.replace('\'', "");
        assert_eq!(rules.get(name), Some(&line.split_whitespace().skip(4).collect()), "{name}");
    }
}
