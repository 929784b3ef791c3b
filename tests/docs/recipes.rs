//! The recipes that need more than a shell, or whose point is what they do after a failure.

use kit::quoted;

use crate::docs::commands::host::{self, Step, Workdir};
use crate::docs::commands::with_login;
use crate::docs::markdown::blocks;
use crate::docs::read;

/// `stub PATH BODY` replaces a program. `exits CODE COMMAND…` checks an exit code, and hides stderr.
const HELPERS: &str = r#"
stub() { printf '#!/bin/sh\n%s\n' "$2" > "$1"; chmod +x "$1"; }
exits() { wanted=$1; shift; code=0; "$@" 2> stderr || code=$?; test $code = "$wanted" || { cat stderr; exit 1; }; }
"#;

/// A monitor on loopback, which writes a line to `pings` for each request.
const MONITOR: &str = "
echo 127.0.0.1 monitor.example >> /etc/hosts
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out cert -subj /CN=monitor.example \\
    -addext subjectAltName=DNS:monitor.example 2> /dev/null
touch report ready
openssl s_server -WWW -accept 127.0.0.1:443 -key key -cert cert > pings 2>&1 &
monitor=$!
export CURL_CA_BUNDLE=$PWD/cert
retry curl -fsS https://monitor.example/ready > /dev/null
";

/// Runs `script` beside the file `recipe`, which has block `number` of the page, and compares its output.
#[track_caller]
fn prints(page: &str, number: usize, script: &str, expected: &'static str) {
    let block = blocks(&read(&format!("docs/recipes/{page}.md"))).swap_remove(number);
    let script = format!("{HELPERS}printf %s {} > recipe\n{script}\n", quoted(block.text));
    let step = Step::new(block.line, script)
        .checked(move |out| if out == expected { Ok(()) } else { Err(format!("it must print\n{expected}")) });
    let steps: Vec<_> = with_login().into_iter().chain([step]).collect();
    host::run(Workdir::Stubs, &steps).unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
#[ignore = "needs root, iproute2 and make"]
fn the_makefile_locks_a_target_with_its_prerequisites() {
    let script = r#"
        mv recipe Makefile
        stub migrate.sh 'echo migrate; echo "$RLOCK_TOKEN" >> tokens'
        stub deploy.sh 'echo deploy; echo "$RLOCK_TOKEN" >> tokens'
        make -s -j8 deploy
        uniq tokens | grep -c .

        claim=$(rlock acquire -k job:deploy --ttl 1h)
        make -s migrate 2> /dev/null &
        retry sh -c 'rlock list | grep -q [1-9]$'
        echo released; rlock release "$claim"; wait

        stub migrate.sh 'exit 1'
        exits 2 make -s -j8 deploy"#;
    prints("make", 0, script, "migrate\ndeploy\n1\nreleased\nmigrate\n");
}

#[test]
#[ignore = "needs root, iproute2, curl and openssl"]
fn only_a_success_pings_and_a_failed_ping_repeats_nothing() {
    let script = r#"
        pings() { echo "$1: $(grep -c FILE:report pings)"; }
        claim=$(rlock acquire -k job:report --ttl 1h)
        sh recipe; pings busy
        rlock release "$claim"
        stub /usr/local/bin/report 'exit 3'
        exits 3 sh recipe; pings failed
        stub /usr/local/bin/report 'echo report ran'
        sh recipe; pings succeeded
        sh recipe; pings done

        kill $monitor; wait 2> /dev/null
        export RLOCK_URL=local: # A store in which the day is not done yet.
        exits 0 sh recipe; grep -c ^curl: stderr
        sh recipe"#;
    let expected = "busy: 0\nfailed: 0\nreport ran\nsucceeded: 1\ndone: 1\nreport ran\n1\n";
    prints("ping", 0, &format!("{MONITOR}{script}"), expected);
}

#[test]
#[ignore = "needs root, iproute2 and jq"]
fn the_entry_point_starts_the_server_only_after_one_migration() {
    let script = r"
        sed -nE 's/^(ENTRYPOINT|CMD) //p' recipe | jq -rs 'add | @sh' > container
        stub migrate.sh 'exit 3'
        exits 3 sh container

        stub migrate.sh 'until test -e go; do sleep 0.05; done; echo migrated'
        sh container 2> /dev/null & sh container 2> /dev/null &
        retry sh -c 'rlock list | grep -q [1-9]$'
        touch go; wait";
    prints("containers", 1, script, "migrated\nserver ran\nserver ran\n");
}

#[test]
#[ignore = "needs root and iproute2"]
fn a_script_starts_the_report_only_after_the_dump() {
    let script = r#"
        stub dump.sh 'exit 3'
        exits 3 sh recipe
        stub dump.sh 'echo dump.sh ran'
        claim=$(rlock acquire -k job:dump --ttl 1h)
        exits 75 sh recipe; cat stderr
        rlock release "$claim"

        stub report.sh 'exit 4'
        exits 4 sh recipe
        stub report.sh 'echo report.sh ran'
        sh recipe; sh recipe"#;
    prints("after", 0, script, "dump.sh ran\nreport.sh ran\n");
}

#[test]
#[ignore = "needs root, iproute2 and jq"]
fn another_host_starts_the_report_only_after_todays_dump() {
    let script = r#"
        dump() { rlock run -k job:dump --once "$(date +%F -d "$1")" -c 'sh work'; }
        echo never; sh recipe
        echo true > work; dump yesterday
        echo yesterday; sh recipe
        echo false > work; exits 1 dump today
        echo failed; sh recipe
        echo 'touch started; until test -e go; do sleep 0.05; done' > work
        dump today & retry test -e started
        echo running; sh recipe
        touch go; wait
        echo succeeded; sh recipe; sh recipe"#;
    prints("after", 1, script, "never\nyesterday\nfailed\nrunning\nsucceeded\nreport.sh ran\n");
}
