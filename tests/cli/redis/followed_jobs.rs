//! The renewer of `acquire --follow-job` when it has to log in again, or loses its way to the store.

use kit::{Proxy, Server, until};

use super::Fixture;
use crate::cli::support::github_job::GitHubJob;
use crate::cli::support::manual;

#[test]
#[ignore = "needs Redis"]
fn a_deleted_password_stops_neither_a_reclaim_nor_the_release() {
    for option in ["--password-file password", "--password-command 'cat password'"] {
        let mut fixture = Fixture::on(Server::with(&["user app on >secret ~* +@all"]));
        let url = fixture.url().replace("://", "://app@");
        let directory = kit::Fixture::<kit::Directory>::new();
        directory.secret("password", "secret");
        let mut job = GitHubJob::start(&directory, "a");
        job.step(&format!("rlock acquire --url {url} {option} -k job --follow-job --ttl 1h; rm password"), 0);
        let claim = fixture.held("job").id;
        fixture.restart();
        assert_eq!(fixture.held("job").id, claim);
        job.finish();
        fixture.freed("job");
    }
}

#[test]
#[ignore = "needs Redis"]
fn the_manuals_last_step_releases_before_the_tunnel_ends() {
    let example = manual::example("A store behind a tunnel").replace("acquire", "acquire --follow-job --ttl 6s");
    let steps: Vec<_> = example.lines().filter_map(|line| line.strip_prefix("  - run: ")).collect();
    for (steps, result) in [(&steps[..], "released"), (&steps[..steps.len() - 1], "lost")] {
        let fixture = Fixture::on(Server::start());
        let tunnel = Proxy::before(fixture.server().port());
        fixture.write("tunnel", format!("#!/bin/sh\necho RLOCK_URL={} >> \"$GITHUB_ENV\"\n", tunnel.url()));
        let mut job = GitHubJob::start(&fixture, "a");
        job.step("install tunnel open-tunnel.sh; ln -s /bin/true deploy.sh", 0);
        for step in steps {
            assert_eq!(job.step(step, 0), "");
        }
        tunnel.refuse();
        tunnel.close();
        job.finish();
        let log = || fixture.rlock(["history", "--json", "job:deploy"]).done().json();
        let end = until("the end is logged", || log().into_iter().find(|entry| entry["result"].is_string()));
        assert_eq!(end["result"], result);
    }
}
