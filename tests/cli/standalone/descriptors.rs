//! A host that is out of descriptors is no fault of the settings, whichever file or command meets the limit.

use kit::{Certificates, Directory, Done, Fixture, Server};

use crate::cli::program;

/// The failures of a run under each low limit, whose message names `what` and the lack of descriptors.
fn failures(fixture: &Fixture<Directory>, options: &[&str], what: &str) -> Vec<Done> {
    let under = |limit: u32| {
        let limit = format!("--nofile={limit}");
        let run = [&limit, program(), "run", "-k", "job", "--store-timeout=100ms"];
        fixture.through("prlimit", &[&run, options, &["true"]].concat()).done()
    };
    (4..=12).map(under).filter(|done| done.stderr.contains(what) && done.stderr.contains("(os error 24)")).collect()
}

#[test]
#[ignore = "needs openssl"]
fn a_login_without_descriptors_exits_71() {
    let fixture = Fixture::<Directory>::new();
    let server = Server::start();
    let certificates = Certificates::new();
    fixture.secret("password", "secret\n");
    let ca = format!("--tls-ca={}", certificates.path("ca.pem"));
    let url = |scheme: &str| format!("--url={scheme}://127.0.0.1:{}", server.port());
    for (options, what) in [
        (&[&url("rediss"), &ca][..], "tls-ca"),
        (&[&url("etcds"), &ca], "tls-ca"),
        (&[&url("zks"), &ca], "tls-ca"),
        (&[&url("consuls"), &ca], "tls-ca"),
        (&[&url("rediss")], "root certificates"),
        (&[&url("redis"), &"--password-file=password".into()], "password file"),
        (&[&url("redis"), &"--password-command=echo secret".into()], "password command"),
    ] {
        let options: Vec<_> = options.iter().map(|option| option.as_str()).collect();
        let failures = failures(&fixture, &options, what);
        assert!(!failures.is_empty(), "no limit had an effect with {options:?}");
        for done in failures {
            done.assert_message(71, &["ulimit -n"]);
        }
    }
}

/// These files are read first, so only a limit of the whole host can strike there.
#[test]
#[ignore = "needs strace"]
fn settings_without_descriptors_exit_71() {
    let fixture = Fixture::<Directory>::new();
    let server = Server::start();
    fixture.secret("file", "# text\n");
    let file = fixture.path("file").display().to_string();
    for option in ["--config", "--password-file"] {
        let strace = ["-fo/dev/null", "-P", &file, "-einject=?open,openat:error=ENFILE"];
        let run = [program(), "run", "-k", "job", "--url", &server.url(), option, &file, "true"];
        let done = fixture.through("strace", &[&strace[..], &run].concat()).done();
        done.assert_message(71, &[&file, "ulimit -n"]);
    }
}
