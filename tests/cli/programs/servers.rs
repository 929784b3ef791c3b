//! Scripts that leave a server. The run must return, and the server must live, after a success and after a failure.

use super::on_own_host;

const FILES: [(&str, &str); 13] = [
    ("app.py", "def application(_, start):\n    start('200 OK', [])\n    return [b'']\n"),
    ("app.js", "require('http').createServer((_, reply) => reply.end()).listen(8000, '127.0.0.1')\n"),
    ("bot.js", "require('fs').writeFileSync('ready', ''); setInterval(() => {}, 1000)\n"),
    ("package.json", r#"{"scripts": {"start": "node app.js"}}"#),
    (".npmrc", "update-notifier=false\n"),
    ("config.ru", "run ->(_) { [200, {}, []] }\n"),
    ("tasks.py", "import celery\napp = celery.Celery(broker='memory://')\n"),
    ("haproxy.cfg", "frontend web\n  mode http\n  bind 127.0.0.1:8000\n  timeout client 5s\n"),
    ("mosquitto.conf", "listener 8000 127.0.0.1\n"),
    ("pgbouncer.ini", "[pgbouncer]\nlisten_addr=127.0.0.1\nlisten_port=8000\nunix_socket_dir=\nauth_type=any\n"),
    ("supervisord.conf", "[supervisord]\nchildlogdir=.\n[program:app]\ncommand=node app.js\n"),
    (
        "nginx.conf",
        "pid nginx.pid; error_log stderr; events {} http { access_log off; server { listen 127.0.0.1:8000; } }\n",
    ),
    (
        "App.java",
        "class App { public static void main(String[] all) throws Exception { com.sun.net.httpserver.HttpServer\
         .create(new java.net.InetSocketAddress(\"127.0.0.1\", 8000), 0).start(); } }\n",
    ),
];

/// The commands that several cases start.
const SERVERS: &str = r#"
    gunicorn="gunicorn -b 127.0.0.1:8000 app"
    memcached="memcached -u nobody -l 127.0.0.1 -p 8000"
    nginx="nginx -p $PWD -c nginx.conf"
    postgres="postgres -D db -k '' -h 127.0.0.1"
"#;

/// `before` precedes rlock on its line.
fn outlives_its_run(before: &str, script: &str, check: &str) {
    for code in [0, 3] {
        let script = format!("{SERVERS}\n{script}\nexit {code}");
        let driver = format!(
            r#"{before} "$R" run -k job -- bash script > out 2> said
            echo "exit $?"
            "$R" run -nk job echo free
            cat said >&2
            timeout 20 bash check && echo alive || cat out log >&2"#
        );
        let done = on_own_host(&FILES, &[("script", &script), ("check", &format!("await {check}"))], &driver);
        assert_eq!(done.stdout, format!("exit {code}\nfree\nalive\n"), "{done:?}");
        assert!(!done.stderr.contains("stopping"), "{done:?}");
    }
}

/// Jenkins starts each step with these signals ignored, so nohup changes nothing.
#[test]
#[ignore = "needs root and the programs"]
fn gunicorn_on_jenkins() {
    let step = "trap '' HUP INT QUIT; JENKINS_SERVER_COOKIE=durable BUILD_ID=7";
    outlives_its_run(step, "nohup $gunicorn > log 2>&1 & await web", "web");
}

/// Declares a test for each script, and the command that succeeds while its server lives.
macro_rules! servers {
    ($($name:ident: $script:literal => $check:literal,)*) => {$(
        #[test]
        #[ignore = "needs root and the programs"]
        fn $name() {
            super::outlives_its_run("", $script, $check);
        }
    )*};
}

mod common {
    servers! {
        gunicorn_before_a_health_check: "nohup $gunicorn > log 2>&1 & await web" => "web",
        nginx_in_the_foreground: "nohup $nginx -g 'daemon off;' > log 2>&1 & await web" => "web",
        node_in_a_subshell: "cd . && nohup node app.js > log 2>&1 & await web" => "web",
        gunicorn_from_a_trap: "trap '$gunicorn > log 2>&1 &' EXIT" => "web",
        memcached_behind_sudo: "nohup sudo -u nobody $memcached > log 2>&1 & await port" => "port",
        gunicorn_into_tee: "nohup $gunicorn 2>&1 | tee log > /dev/null & await web" => "web",
        gits_credential_cache:
            "printf 'protocol=https\\nhost=a\\nusername=b\\npassword=c\\n' | git credential-cache store"
            => "pgrep -f credential-cache--daemon",
        a_killed_watchdog:
            "(sleep 300; kill $$) & dog=$!; await pgrep -fx 'sleep 300'; kill $dog" => "pgrep -fx 'sleep 300'",
    }
}

mod undo_nohup {
    servers! {
        uwsgi: "nohup uwsgi --master --http-socket 127.0.0.1:8000 > log 2>&1 & await port" => "port",
        puma: "nohup puma -b tcp://127.0.0.1:8000 > log 2>&1 & await web" => "web",
        puma_cluster: "nohup puma -w 2 -b tcp://127.0.0.1:8000 > log 2>&1 & await web" => "web",
        node: "nohup node app.js > log 2>&1 & await web" => "web",
        npm: "nohup npm start > log 2>&1 & await web" => "web",
        php: "nohup php -S 127.0.0.1:8000 > log 2>&1 & await web" => "web",
        postgres: "new_database; eval \"as postgres nohup $postgres\" > log 2>&1 & await database" => "database",
        pgbouncer: "nohup pgbouncer -u nobody pgbouncer.ini > log 2>&1 & await port" => "port",
        memcached: "nohup $memcached > log 2>&1 & await port" => "port",
        xvfb: "nohup Xvfb :77 -nolock -nolisten unix > log 2>&1 & await grep -q X77 /proc/net/unix" => "pgrep Xvfb",
        socat: "nohup socat TCP-LISTEN:8000,bind=127.0.0.1,fork EXEC:cat > log 2>&1 & await port" => "port",
        haproxy: "nohup haproxy -W -f haproxy.cfg > log 2>&1 & await web" => "web",
        mosquitto: "nohup mosquitto -c mosquitto.conf > log 2>&1 & await port" => "port",
        gunicorn_on_a_unix_socket:
            "nohup gunicorn -b unix:socket app > log 2>&1 & await test -S socket" => "curl -s --unix-socket socket x",
        supervisord: "nohup supervisord -n -c supervisord.conf > log 2>&1 & await web" => "web",
    }
}

mod ways_to_start {
    servers! {
        nohup_as_the_last_line: "nohup $gunicorn > log 2>&1 &" => "web",
        nohup_without_a_redirection: "nohup $gunicorn & await web" => "web",
        python_with_a_bare_ampersand: "python3 -m http.server -b 127.0.0.1 8000 &" => "web",
        redis_with_a_bare_ampersand: "redis-server --bind 127.0.0.1 --port 8000 --save '' &" => "port",
        java_with_a_bare_ampersand: "java App.java > log 2>&1 &" => "port",
        disown: "node app.js > log 2>&1 & disown" => "web",
        parentheses: "($gunicorn > log 2>&1 &)" => "web",
        a_function: "start() { cd .; $memcached; echo ended; }; start > log 2>&1 &" => "port",
        a_loop_that_restarts: "while :; do node app.js; sleep 1; done > log 2>&1 &" => "web",
        env_and_nice: "nohup env A=1 nice $gunicorn > log 2>&1 & await web" => "web",
        timeout: "nohup timeout 1h $gunicorn > log 2>&1 & await web" => "web",
        sudo_b: "sudo -b -u nobody $memcached > log 2>&1; await port" => "port",
        su: "su nobody -s /bin/sh -c \"$memcached; echo ended\" > log 2>&1 &" => "port",
        runuser: "runuser -u nobody -- $memcached > log 2>&1 &" => "port",
        all_output_through_tee: "exec > >(tee log) 2>&1; nohup $gunicorn & await web" => "web",
        a_run_on_another_key: "\"$R\" run -k leader -- $gunicorn > log 2>&1 &" => "web",
        celery_with_setsid_behind_sudo:
            "sudo -u nobody setsid -f celery -A tasks worker -c 1 -l info > log 2>&1; await grep ready log"
            => "pgrep -f '[t]asks worker'",
        a_killed_watchdog_beside_tee:
            "exec > >(tee log); (sleep 300; kill $$) & dog=$!; await pgrep -fx 'sleep 300'; kill $dog" => "pgrep -x tee",
        tail_into_a_filter: "touch log; tail -F log | grep --line-buffered error > errors &" => "pgrep -x tail",
    }
}

mod detach_themselves {
    servers! {
        nginx: "$nginx" => "web",
        gunicorn: "$gunicorn --daemon" => "web",
        redis: "redis-server --bind 127.0.0.1 --port 8000 --save '' --daemonize yes --pidfile pid" => "port",
        pg_ctl: "new_database; su postgres -c \"$(which pg_ctl) -D db -l db/log -o \\\"-k ''\\\" start\"" => "database",
        start_stop_daemon: "start-stop-daemon -Sbm -p \"$PWD/pid\" -d . -a \"$(which node)\" -- bot.js" => "pgrep node",
        ssh_agent: "eval \"$(ssh-agent -a socket)\"" => "pgrep ssh-agent",
        gpg_agent: "gpg-agent --homedir . --daemon" => "pgrep gpg-agent",
        screen: "mkdir -m 700 screens; SCREENDIR=$PWD/screens screen -dm node bot.js" => "pgrep node",
        tmux: "tmux -S socket new-session -d node bot.js" => "pgrep node",
        dbus: "dbus-daemon --session --fork --address unix:path=socket" => "pgrep dbus-daemon",
    }
}

/// Servers that do not listen, and undo nohup or lack it. They look like work, so the run waits, and says so.
mod exceptions {
    use super::{FILES, on_own_host};

    fn keeps_its_run_open(script: &str, name: &str) {
        let driver = r#"
            "$R" run -k job -- bash script > out 2> said &
            await grep 'still runs' said
            "$R" run -nk job true 2> /dev/null
            echo "exit $?"
            cat said >&2"#;
        let done = on_own_host(&FILES, &[("script", script)], driver);
        done.assert_message(0, &[name, "setsid -f"]);
        assert_eq!(done.stdout, "exit 75\n");
    }

    #[test]
    #[ignore = "needs root and the programs"]
    fn a_celery_worker() {
        let script = "C_FORCE_ROOT=1 nohup celery -A tasks worker -c 1 -l info > log 2>&1 & await grep ready log";
        keeps_its_run_open(script, "still runs");
    }

    #[test]
    #[ignore = "needs root and the programs"]
    fn a_bot_in_node() {
        keeps_its_run_open("nohup node bot.js > log 2>&1 & await test -e ready", "`node`");
    }

    #[test]
    #[ignore = "needs root and the programs"]
    fn a_php_worker() {
        keeps_its_run_open("nohup php -r 'touch(\"ready\"); sleep(600);' > log 2>&1 & await test -e ready", "`php`");
    }

    #[test]
    #[ignore = "needs root and the programs"]
    fn a_loop_that_keeps_sudo_alive() {
        keeps_its_run_open("while :; do sudo -n true; sleep 60; done 2> /dev/null &", "still runs");
    }
}
