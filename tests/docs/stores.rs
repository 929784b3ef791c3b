//! The first example for each store that a throwaway host lacks, with the URL of a real one.

use kit::{Cluster, ConsulPrefix, Etcd, Fixture, PgServer, Quorum, Sentinel, TestStore, ZooKeeper};

use crate::docs::commands::steps::console;
use crate::docs::markdown::{Block, blocks};
use crate::docs::read;

const PAGES: [&str; 3] = ["etcd-zookeeper-consul", "postgres", "redis-failover"];

pub(crate) fn runs(path: &str, block: &Block) -> bool {
    let has_url = ["run", "init"].iter().any(|name| block.text.starts_with(&format!("$ rlock {name} --url ")));
    PAGES.iter().any(|page| path == format!("docs/stores/{page}.md")) && has_url
}

fn works_on<S: TestStore>(page: &str, index: usize) {
    let path = format!("docs/stores/{page}.md");
    let mut block = blocks(&read(&path)).into_iter().filter(|block| runs(&path, block)).nth(index).unwrap();
    let (start, rest) = block.text.split_once(" -k ").unwrap();
    rlock::registry::Url::parse(kit::pasted(start).last().unwrap()).unwrap();
    block.text = format!("$ \"$R\" run -k {rest}");
    let step = console(&block);
    let done = Fixture::<S>::new().through("sh", &["-c", &step.script]).done();
    assert_eq!((step.check)(&(done.stdout + &done.stderr)), Ok(()));
}

#[test]
#[ignore = "needs Redis"]
fn on_redis() {
    works_on::<Sentinel>("redis-failover", 0);
    works_on::<Cluster>("redis-failover", 1);
    works_on::<Quorum<3>>("redis-failover", 2);
}

#[test]
#[ignore = "needs Consul, etcd and ZooKeeper"]
fn on_the_others() {
    works_on::<ConsulPrefix>("etcd-zookeeper-consul", 2);
    works_on::<Etcd>("etcd-zookeeper-consul", 0);
    works_on::<ZooKeeper>("etcd-zookeeper-consul", 1);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn on_postgres() {
    let fixture = Fixture::at(PgServer::empty(""));
    let mut block = blocks(&read("docs/stores/postgres.md")).remove(0);
    let own = format!("127.0.0.1:{}/app", fixture.store.port);
    block.text = block.text.replace("jobs@", "app@").replace("db1:5432/locks", &own).replace("$ rlock ", "$ \"$R\" ");
    let step = console(&block);
    let done = fixture.through("sh", &["-c", &format!("exec 2>&1; {}", step.script)]).done();
    assert_eq!((step.check)(&done.stdout), Ok(()));
}
