//! Scripts that leave work. The next holder must find that work complete.
//!
//! No work can end before the test lets it: it reads the FIFO `input`, or takes a lock on the file `gate`.

use kit::Done;

use super::on_own_host;

const FILES: [(&str, &str); 4] = [
    ("data", "SELECT 'done';\n"),
    ("Makefile", "all: a b\na b:\n\tflock -s gate cp data $@\n"),
    (
        "rotate.conf",
        "\"old.log\" {\n su root root\n rotate 1\n postrotate\n  flock -s gate cp data out\n endscript\n}\n",
    ),
    (
        "listens.py",
        "import socket\ns = socket.create_server(('127.0.0.1', 8000))\nopen('out', 'w').write(open('input').read())\n",
    ),
];

/// Runs `script` after `setup`. Prints whether the run stayed open, and whether the next holder's `check` passes.
fn run(options: &str, setup: &str, script: &str, check: &str) -> Done {
    let driver = r#"
        mkfifo -m 666 input; install -m 666 /dev/null gate
        exec 3<> input 4< gate; flock 4
        bash setup > log 2>&1 3>&- 4<&- || cat log >&2
        "$R" run -k job $OPTIONS -- bash script > log 2> said 3>&- 4<&- &
        run=$!
        waits() { grep -qE 'still runs|waiting for .* processes' said; }
        until waits || ! kill -0 $run 2> /dev/null; do sleep 0.05; done
        "$R" run -nk job true 2> /dev/null || echo held

        "$R" run -qk job -- bash check 3>&- 4<&- > result 2>&1 &
        next=$!
        waits || wait $next
        # Without a reader, the FIFO would lose its content.
        if grep -q input script setup; then
            is_open() { [ "$(find /proc/[0-9]*/fd -lname "$PWD/input" -perm -u=r ! -perm -u=w 2> /dev/null)" ]; }
            await is_open
        fi
        cat data >&3; exec 3>&- 4<&-
        wait $next && echo complete || echo incomplete
        wait $run; cat said result log >&2"#;
    let scripts = [("setup", setup), ("script", script), ("check", check)];
    on_own_host(&FILES, &scripts, &driver.replace("$OPTIONS", options))
}

fn stays_under_the_lock(setup: &str, script: &str, check: &str) {
    let done = run("", setup, script, check);
    assert_eq!(done.stdout, "held\ncomplete\n", "{done:?}");
}

fn is_held_only_by_hold_tree(setup: &str, script: &str, check: &str) {
    let done = run("", setup, script, check);
    assert_eq!(done.stdout, "incomplete\n", "{done:?}");
    let done = run("-v --hold-tree", setup, script, check);
    assert_eq!(done.stdout, "held\ncomplete\n", "{done:?}");
}

/// Declares a test for each script, and the command that succeeds once its work is complete.
macro_rules! work {
    ($test:ident; $($name:ident: $([$setup:expr])? $script:literal => $check:literal,)*) => {$(
        #[test]
        #[ignore = "needs root and the programs"]
        fn $name() {
            super::$test(concat!($($setup)?), $script, $check);
        }
    )*};
}

/// Starts a database whose table `t` stays locked until the test lets the work end.
macro_rules! locked_table {
    () => {
        r#"new_database; as postgres pg_ctl -D db -l db/log -o "-k ''" start
        sql() { psql -h 127.0.0.1 -U postgres -At "$@"; }
        sql -c 'CREATE TABLE t ()'
        sql -c BEGIN -c 'LOCK t' -c '\! touch locked; flock -s gate true' &
        await test -e locked"#
    };
}

/// Builds a package whose installation lasts until the test lets the work end, and makes apt use a database of its own.
macro_rules! package {
    () => {
        r##"mkdir -p x/DEBIAN admin/updates lists/partial cache/archives/partial; touch admin/status
        printf '%s\n' 'Package: x' 'Version: 1' 'Architecture: all' 'Maintainer: x' 'Description: x' > x/DEBIAN/control
        printf '#!/bin/sh\nflock -s "%s/gate" true\n' "$PWD" > x/DEBIAN/postinst; chmod -R 755 x; dpkg-deb -b x
        echo "Dir::State \"$PWD\"; Dir::State::status \"$PWD/admin/status\"; Dir::Cache \"$PWD/cache\";
            Dir::Log \"$PWD\"; Dir::Etc::sourcelist \"-\"; Dir::Etc::sourceparts \"-\";
            DPkg::Options { \"--admindir=$PWD/admin\"; \"--log=/dev/null\"; };" > apt.conf
        for hook in Pre-Invoke Post-Invoke Pre-Install-Pkgs; do echo "#clear DPkg::$hook;"; done >> apt.conf"##
    };
}

mod common {
    work! {
        stays_under_the_lock;
        pg_dump_behind_su: [locked_table!()]
            "su postgres -c 'pg_dump -h 127.0.0.1' > out &" => "grep 'dump complete' out",
        waiting_only_for_the_last: "gzip < input > out & true & wait $!" => "gunzip < out | cmp - data",
        a_delayed_start: "(sleep 3; cp input out) &" => "cmp out data",
        a_failure_before_the_wait: "set -e; sqlite3 < input > out & false; wait" => "grep done out",
    }
}

mod ways_to_leave {
    work! {
        stays_under_the_lock;
        a_log_of_its_own: "xz < input > out 2> worker.log &" => "unxz < out | cmp - data",
        all_output_in_a_log: "exec >> all.log 2>&1; sort input > out &" => "cmp out data",
        a_function: "pack() { zstd < input > packed; zstd -d < packed > out; }; pack &" => "cmp out data",
        a_loop: "for name in a b; do flock -s gate cp data $name; done &" => "cmp a data && cmp b data",
        xargs: "echo a b | xargs -n 1 -P 2 flock -s gate cp data &" => "cmp a data && cmp b data",
        make: "make -j 2 &" => "cmp a data && cmp b data",
        popen: "python3 -c 'import subprocess; subprocess.Popen([\"cp\", \"input\", \"out\"])'" => "cmp out data",
        timeout: "timeout 1h cp input out &" => "cmp out data",
        sudo: "sudo -u nobody cp input out &" => "cmp out data",
        setsid_that_waits: "setsid --fork --wait cp input out &" => "cmp out data",
        beside_a_server: "(memcached -u nobody -l 127.0.0.1 -p 8000 & cp input out; true) &" => "cmp out data",
        behind_a_tail_that_ends: "tail -n +1 input | sqlite3 > out &" => "grep done out",
        behind_a_sleep: "sleep 600 | cp input out &" => "cmp out data",
        an_alert_from_a_trap: "trap 'cat input | tee out &' EXIT; exit 1" => "cmp out data",
    }
}

mod programs {
    work! {
        stays_under_the_lock;
        pg_dump_into_gzip: [locked_table!()]
            "pg_dump -h 127.0.0.1 -U postgres | gzip > out &" => "zgrep 'dump complete' out",
        curl: ["socat -U TCP-LISTEN:8000,bind=127.0.0.1 OPEN:input & await port"]
            "curl -s --noproxy '*' --http0.9 -o out 127.0.0.1:8000 &" => "cmp out data",
        node: "node -e 'fs.writeFileSync(\"out\", fs.readFileSync(\"input\"))' > log 2>&1 &" => "cmp out data",
        php: "php -r 'copy(\"input\", \"out\");' > log 2>&1 &" => "cmp out data",
        rsync: "rsync --rsync-path 'flock -s gate rsync' -e 'sh -c \"shift; eval \\$*\" -' data host:out &"
            => "cmp out data",
        rclone: "rclone rcat out < input &" => "cmp out data",
        restic: ["restic -r repo -p data init"]
            "restic -r repo -p data backup --stdin < input &" => "restic -r repo -p data dump latest stdin | cmp - data",
        borg: ["borg init -e none repo"]
            "borg create repo::a - < input &" => "borg extract --lock-wait 0 --stdout repo::a | cmp - data",
        apt_get_in_a_script: [package!()] "(apt-get -c apt.conf -y install ./x.deb; cp data out) &" => "cmp out data",
        logrotate: ["cp data old.log; chmod 644 rotate.conf"] "logrotate -f -s state rotate.conf &" => "cmp out data",
    }
}

/// Work that looks like a daemon. It runs on without the lock, unless the run has `--hold-tree`.
mod exceptions {
    work! {
        is_held_only_by_hold_tree;
        under_nohup: "nohup cp input out &" => "cmp out data",
        with_hup_ignored: "trap '' HUP; cp input out &" => "cmp out data",
        left_by_su_in_a_script: "su nobody -s /bin/sh -c 'cp input out &'" => "cmp out data",
        in_a_script_whose_step_has_nohup: "(nohup cp input copy; cp copy out) &" => "cmp out data",
        that_listens: "python3 listens.py & await port" => "cmp out data",
        in_a_subshell_whose_only_child_is_a_tunnel:
            "(socat TCP-LISTEN:8000,bind=127.0.0.1 EXEC:cat & read -r row < input; echo \"$row\" > out; kill $!) &
            await port" => "cmp out data",
    }
}
