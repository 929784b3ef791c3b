//! The first example on the page of each store that a throwaway host lacks, with the URL of a real one.

use kit::{Cluster, ConsulPrefix, Etcd, Fixture, PgServer, Quorum, Sentinel, TestStore, ZooKeeper};

use crate::docs::commands::steps::console;
use crate::docs::markdown::{Block, blocks};
use crate::docs::read;

const PAGES: [&str; 6] = ["consul", "etcd", "postgres", "redis-failover", "redis-quorum", "zookeeper"];

pub(crate) fn runs(path: &str, block: &Block) -> bool {
    PAGES.iter().any(|page| path == format!("docs/{page}.md")) && block.text.starts_with("$ rlock run --url ")
}

fn works_on<S: TestStore>(page: &str, index: usize) {
    let path = format!("docs/{page}.md");
    let mut block = blocks(&read(&path)).into_iter().filter(|block| runs(&path, block)).nth(index).unwrap();
    let (start, rest) = block.text.split_once(" -k ").unwrap();
    rlock::stores::Url::parse(kit::pasted(start).last().unwrap()).unwrap();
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
    works_on::<Quorum<3>>("redis-quorum", 0);
}

#[test]
#[ignore = "needs Consul, etcd, PostgreSQL and ZooKeeper"]
fn on_the_others() {
    works_on::<ConsulPrefix>("consul", 0);
    works_on::<Etcd>("etcd", 0);
    works_on::<PgServer>("postgres", 0);
    works_on::<ZooKeeper>("zookeeper", 0);
}
