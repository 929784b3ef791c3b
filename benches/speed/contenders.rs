//! The rows of the table, their servers, and how each runs a command under a lock.

use std::cell::LazyCell;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use kit::{ConsulAgent, Etcd, Server};

use crate::{Options, programs};

/// Two equal files can differ by a tenth or two of flock's time, depending on where they lie in the page cache.
pub(crate) const COPIES: usize = 2;

/// The usual home-made lock. Its arguments are redis-cli, the socket, the key and the command.
const SCRIPT: &str = r#"
    until [[ $("$0" -s "$1" SET "$2" $$ NX PX 30000) == OK ]]; do sleep 0.1; done
    "${@:3}"
    "$0" -s "$1" EVAL "if redis.call('GET', KEYS[1]) == ARGV[1] then redis.call('DEL', KEYS[1]) end" 1 "$2" $$"#;

/// Loading a locale is a good part of flock's time, and so affects every ratio.
pub(crate) fn locale() -> String {
    std::env::var("LANG").unwrap_or_else(|_| "C".into())
}

pub(crate) enum Tool {
    Flock,
    Floor,
    Rlock,
    Etcdctl(Box<Etcd>),
    Consul(ConsulAgent),
    Bash,
}

pub(crate) struct Contender {
    /// For `--only`.
    pub name: String,
    /// For the table.
    pub title: String,
    pub tool: Tool,
    copies: [PathBuf; COPIES],
}

impl Contender {
    pub(crate) fn uses_redis(&self) -> bool {
        self.name.ends_with("redis") || matches!(self.tool, Tool::Bash)
    }

    /// Whether it takes about ten times as long as flock or more, and so gets fewer samples and no long queues.
    pub(crate) fn is_slow(&self) -> bool {
        matches!(self.tool, Tool::Etcdctl(_) | Tool::Consul(_) | Tool::Bash)
    }
}

/// All contenders, flock first.
pub(crate) struct Setup {
    pub contenders: Vec<Contender>,
    pub redis: Server,
    pub dir: tempfile::TempDir,
}

impl Setup {
    pub(crate) fn gather(options: &Options) -> Self {
        let older: Vec<_> = options.older.iter().map(|name| (name, programs::older_rlock(name))).collect();
        let mut setup = Self { contenders: Vec::new(), redis: Server::start(), dir: tempfile::tempdir().unwrap() };
        let dir = &setup.dir.path().to_owned();
        setup.enter("flock", "`flock`", Some((Tool::Flock, programs::in_path("flock").expect("flock is installed"))));

        let mut on_both_stores = |name: &str, title: &str, program: &dyn Fn() -> Option<PathBuf>| {
            let program = LazyCell::new(program);
            for store in ["local", "Redis"] {
                let name = format!("{name}-{}", store.to_lowercase());
                if options.wants(&name) {
                    let tool = if name.starts_with("floor") { Tool::Floor } else { Tool::Rlock };
                    setup.enter(&name, &format!("{title}, {store}"), program.clone().map(|program| (tool, program)));
                }
            }
        };
        let dynamic = &options.dynamic;
        let r#static = &options.r#static;
        if dynamic.is_some() || r#static.is_none() {
            on_both_stores("floor-dynamic", "C floor", &|| programs::floor(dir, false));
            on_both_stores("rlock-dynamic", "rlock", &|| Some(dynamic.clone().unwrap_or_else(kit::binary)));
        }
        if r#static.is_some() || dynamic.is_none() {
            on_both_stores("floor-static", "static C floor", &|| programs::floor(dir, true));
            on_both_stores("rlock-static", "static rlock", &|| {
                r#static.clone().or_else(|| programs::static_rlock(dir))
            });
        }
        for (name, program) in older {
            on_both_stores("older", name, &|| Some(program.clone()));
        }

        if options.wants("bash") {
            setup.enter("bash", "bash + `redis-cli`", Some(Tool::Bash).zip(programs::in_path("redis-cli")));
        }
        if options.wants("etcdctl") {
            let tool = Etcd::start_in(dir).map(|etcd| Tool::Etcdctl(etcd.into()));
            setup.enter("etcdctl", "`etcdctl lock`", tool.zip(programs::in_path("etcdctl")));
        }
        if options.wants("consul") {
            let agent = programs::has_consul().then(|| ConsulAgent::with(&serde_json::json!({})));
            let program = agent.as_ref().map(|agent| agent.client(&[]).0.get_program().into());
            setup.enter("consul", "`consul lock`", agent.map(Tool::Consul).zip(program));
        }
        setup
    }

    fn enter(&mut self, name: &str, title: &str, found: Option<(Tool, PathBuf)>) {
        let Some((tool, program)) = found else { return eprintln!("{name} is left out: not installed, or not built") };
        let copies = std::array::from_fn(|copy| {
            let path = self.dir.path().join(format!("{name}-{}-{copy}", self.contenders.len()));
            fs::copy(&program, &path).unwrap_or_else(|error| panic!("{}: {error}", program.display()));
            // Write-back must not fall into a measurement.
            File::open(&path).unwrap().sync_all().unwrap();
            path
        });
        self.contenders.push(Contender { name: name.into(), title: title.into(), tool, copies });
    }

    /// A lock that nobody has used. A contender on Redis reaches it through `socket`.
    pub(crate) fn lock(&self, row: usize, copy: usize, socket: &Path) -> Lock<'_> {
        let contender = &self.contenders[row];
        let key = format!("job-{:x}", getrandom::u64().unwrap());
        let socket = contender.uses_redis().then(|| socket.display().to_string());
        if socket.is_some() && matches!(contender.tool, Tool::Floor) {
            redis::cmd("RPUSH").arg(&key).arg(0).exec(&mut self.redis.connect()).unwrap();
        }
        Lock { tool: &contender.tool, program: &contender.copies[copy], socket, key }
    }
}

/// One copy of a contender, with a key.
pub(crate) struct Lock<'a> {
    tool: &'a Tool,
    program: &'a Path,
    socket: Option<String>,
    pub key: String,
}

impl Lock<'_> {
    /// The store, if the contender is an rlock.
    pub(crate) fn url(&self) -> Option<String> {
        matches!(self.tool, Tool::Rlock).then(|| match &self.socket {
            Some(socket) => format!("unix://{socket}"),
            None => format!("local:{}.locks", self.program.display()),
        })
    }

    /// Runs `args` under the lock, in the setup's directory.
    pub(crate) fn wrap(&self, args: &[&str]) -> Command {
        let key = self.key.as_str();
        let socket = self.socket.as_deref().unwrap_or("-");
        let mut command = Command::new(if matches!(self.tool, Tool::Bash) { Path::new("bash") } else { self.program });
        // Cargo's LD_LIBRARY_PATH would slow every dynamic program.
        command.env_clear().envs([("PATH", "/usr/bin:/bin"), ("RLOCK_CONFIG", "/dev/null"), ("ETCDCTL_API", "3")]);
        command.env("LANG", locale());
        match self.tool {
            Tool::Flock => command.arg(key),
            Tool::Floor => command.args([socket, key]),
            Tool::Rlock => command.env("RLOCK_URL", self.url().unwrap()).args(["run", "-q", "-k", key, "--"]),
            Tool::Etcdctl(etcd) => command.args([&format!("--endpoints=127.0.0.1:{}", etcd.port), "lock", key, "--"]),
            Tool::Consul(agent) => {
                command.args(["lock", &format!("-http-addr=127.0.0.1:{}", agent.port), "-shell=false", key])
            }
            Tool::Bash => command.args(["-c", SCRIPT]).arg(self.program).args([socket, key]),
        };
        command.args(args).current_dir(self.program.parent().unwrap()).stdin(Stdio::null()).stdout(Stdio::null());
        command
    }
}
