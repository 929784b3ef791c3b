//! The renewer of `acquire --follow-job` when it has to log in again.

use kit::Server;

use super::Fixture;
use crate::cli::support::github_job::GitHubJob;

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
