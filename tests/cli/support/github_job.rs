//! A job as GitHub's runner 2.336 runs and ends it, according to its source. Unlike act, it tracks processes.

use std::fs;
use std::os::unix::fs::symlink;

use kit::{Fixture, Running, TestStore};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::manual;

/// Runs each step that appears in the directory `$0`, with earlier steps' variables, and reads all its output. It does
/// not wait for a background step.
const WORKER: &str = r#"
for ((n = 1; ; n++)); do
    until [[ -e $0/step$n ]]; do sleep 0.02; done
    mapfile -t variables < "$0/env"
    : > "$0/outputs$n"
    step=(env GITHUB_ACTIONS=true GITHUB_ENV="$0/env" GITHUB_OUTPUT="$0/outputs$n" RUNNER_TEMP="$0/temp"
        RUNNER_TRACKING_ID="github_$0" "${variables[@]}" bash -e "$0/step$n")
    if [[ -e $0/background$n ]]; then
        "${step[@]}" &>> "$0/background$n" &
        echo $! > "$0/pid$n"
    else
        "${step[@]}" 2>&1 | cat > "$0/output"
        echo "${PIPESTATUS[0]}" > "$0/code$n"
    fi
done"#;

/// A step with `background: true`.
pub(crate) struct BackgroundStep {
    pid: String,
    log: String,
    outputs: String,
}

impl BackgroundStep {
    #[track_caller]
    pub(crate) fn assert_is_spared(&self) {
        assert_eq!([&self.log, &self.outputs].map(|path| fs::read_to_string(path).unwrap()), ["", ""]);
        assert!(kit::is_alive(&self.pid));
    }

    /// Asserts that the step is dead, was told why once, and would fail whatever its exit code.
    #[track_caller]
    pub(crate) fn assert_has_failed(&self) {
        assert!(!kit::is_alive(&self.pid));
        for path in [&self.log, &self.outputs] {
            let text = fs::read_to_string(path).unwrap();
            assert_eq!(text.matches("the lease is lost").count(), 1, "{path}: {text}");
        }
    }
}

pub(crate) struct GitHubJob<'a, P> {
    fixture: &'a Fixture<P>,
    directory: String,
    worker: Running,
    steps: usize,
}

impl<'a, P: TestStore> GitHubJob<'a, P> {
    pub(crate) fn start(fixture: &'a Fixture<P>, name: &str) -> Self {
        let directory = fixture.path(name).display().to_string();
        fixture.through("sh", &["-c", r#"mkdir -p "$0/temp"; : > "$0/env""#, &directory]).done().is(0, "");
        let program = format!("{directory}/Runner.Worker");
        symlink("/bin/bash", &program).unwrap();
        let worker = fixture.through(&program, &["-c", WORKER, &directory]).env("PATH", manual::path()).start();
        Self { fixture, directory, worker, steps: 0 }
    }

    pub(crate) fn begin_step(&mut self, script: &str) {
        self.steps += 1;
        let draft = format!("{}/draft", self.directory);
        fs::write(&draft, script).unwrap();
        fs::rename(draft, format!("{}/step{}", self.directory, self.steps)).unwrap();
    }

    /// Starts a background step, and waits until it has run `script`. It then sleeps.
    pub(crate) fn background_step(&mut self, script: &str) -> BackgroundStep {
        let [log, outputs, pid, ready] = ["background", "outputs", "pid", "ready"]
            .map(|name| format!("{}/{name}{}", self.directory, self.steps + 1));
        fs::write(&log, "").unwrap();
        self.begin_step(&format!("{script}\necho yes > {}; sleep 600", kit::quoted(&ready)));
        self.fixture.written(&ready);
        BackgroundStep { pid: self.fixture.written(&pid), log, outputs }
    }

    /// Waits for the last step to exit with `code`, and returns its output.
    #[track_caller]
    pub(crate) fn await_step(&self, code: u8) -> String {
        let actual = self.fixture.written(&format!("{}/code{}", self.directory, self.steps));
        let output = fs::read_to_string(format!("{}/output", self.directory)).unwrap();
        assert_eq!(actual, code.to_string(), "{output}");
        output
    }

    #[track_caller]
    pub(crate) fn step(&mut self, script: &str, code: u8) -> String {
        self.begin_step(script);
        self.await_step(code)
    }

    /// The processes of the job that have this variable.
    fn processes_with(variable: &str) -> Vec<Pid> {
        let entries = fs::read_dir("/proc").unwrap().flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).map(Pid::from_raw);
        let has_it = |all: Vec<u8>| all.split(|byte| *byte == 0).any(|entry| entry == variable.as_bytes());
        pids.filter(|pid| fs::read(format!("/proc/{pid}/environ")).is_ok_and(has_it)).collect()
    }

    /// Whether any process that a step has started is left, even one that the runner does not track.
    pub(crate) fn has_processes(&self) -> bool {
        !Self::processes_with(&format!("GITHUB_ENV={}/env", self.directory)).is_empty()
    }

    pub(crate) fn kill_orphans(&self) {
        for pid in Self::processes_with(&format!("RUNNER_TRACKING_ID=github_{}", self.directory)) {
            // It may have ended by now.
            let _ = kill(pid, Signal::SIGKILL);
        }
    }

    /// Cleans up, as the runner does before it reports the result. The worker lives on.
    pub(crate) fn finish(&self) {
        self.kill_orphans();
        fs::remove_dir_all(format!("{}/temp", self.directory)).unwrap();
    }

    pub(crate) fn kill_runner(&self) {
        self.worker.signal(Signal::SIGKILL);
    }
}
