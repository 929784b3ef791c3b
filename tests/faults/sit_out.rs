use kit::{Cmd, Server};

const HOUR_MS: i64 = 3_600_000;

/// New servers, whose clocks are stepped once a run has seen them if `is_seen`.
fn stepped(by_ms: i64, is_seen: bool, lines: &[&str]) -> [Server; 3] {
    let servers = [(); 3].map(|()| Server::with_own_clock(lines));
    if is_seen {
        on(&servers, "5m", "run -k job -w 0.5 true").done().code(69);
    }
    for server in &servers {
        server.step_clock(by_ms);
    }
    servers
}

fn on(servers: &[Server; 3], sit_out: &str, line: &str) -> Cmd {
    let url = servers.each_ref().map(Server::url).join(" ");
    kit::rlock(line.split(' ')).env("RLOCK_URL", format!("{url}?quorum-max-ttl={sit_out}"))
}

#[test]
#[ignore = "needs Redis"]
fn a_step_forward_gives_no_vote_or_else_doctor_says_so() {
    for (is_seen, lines) in [(false, &[][..]), (true, &[]), (false, &["rename-command MEMORY ''"])] {
        let servers = stepped(HOUR_MS, is_seen, lines);
        let has_jemalloc = servers[0].query::<String>(&["INFO", "memory"]).contains("mem_allocator:jemalloc");
        let doctor = on(&servers, "5m", "doctor").done().stdout;
        if has_jemalloc && lines.is_empty() {
            assert!(doctor.contains("the server started less than"), "{doctor}");
            let view = on(&servers, "5m", "inspect --json job").done().json().remove(0);
            assert_eq!(view["blocks"].as_array().unwrap().len(), 1, "{view}");
            on(&servers, "5m", "run -k job -w 1 true").done().code(69);
        } else {
            assert!(doctor.contains("does not tell the server's age"), "{doctor}");
        }
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_step_back_does_not_prolong_the_sit_out() {
    crate::faults::in_parallel([&[][..], &["rename-command MEMORY ''"]], |lines| {
        for is_seen in [false, true] {
            on(&stepped(-HOUR_MS, is_seen, lines), "3s", "run -q -k job --ttl 3s -w 30 true").done().code(0);
        }
    });
}
