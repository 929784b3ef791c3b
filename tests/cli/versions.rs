use std::fs;
use std::path::Path;

use kit::{Calls as _, ample, id, key};
use rlock::claim::{Answer, Ask, Limit};

use super::Stage;

/// Unknown members around the known ones, some of which would not survive being parsed and written again.
const LATER: &str = r#""zone":{"id":"x","limit":9,"until_ms":1},"host":"db9","pid":77,"user":"eve","cmd":"next","acquired":true,"big":18446744073709551617,"odd":[1.50,null,{},[],"\u00fc\"}%s"]"#;

#[test]
fn a_claim_with_unknown_fields_is_respected_shown_and_preserved() {
    for limit in [Limit::EXCLUSIVE, Limit::SHARED, Limit::of(2)] {
        let stage = Stage::new();
        let (mut later, _) = kit::open(&stage.url());
        let claim = Ask { limit, record: LATER.into(), ..kit::ask(1, true) };
        let assert_shown = || {
            let text = stage.rlock(["inspect", "job"]).done().code(0).stdout;
            assert!(text.contains("eve@db9 pid 77 (next)"), "{text}");
        };
        // This version's release moves the later version's claim from the queue to the holders.
        let holder = stage.holder_until_go(&[]);
        later.ask(&key("job"), &claim, ample()).unwrap();
        assert_shown();
        stage.go();
        holder.done().is(0, "");
        assert_eq!(stage.look("job").holders[0].record, LATER);
        assert!(matches!(later.ask(&key("job"), &claim, ample()), Ok(Answer::Granted { .. })));

        assert_shown();
        stage.run("job", &["-q", "-w0.2", "true"]).done().says(75, &["eve@db9 pid 77 (next)"]);
        stage.run("job", &["-n", "-s", "true"]).done().code(if limit.is_exclusive() { 75 } else { 0 });
        stage.rlock(["renew", &format!("{}@job", id(1)), "--ttl=1h"]).done().code(0);
        stage.rlock(["force-release", "--yes", "-w0.1", "job"]).done().code(75);
        let [held] = &stage.look("job").holders[..] else { panic!("not the only holder") };
        assert_eq!((held.id, held.limit, held.record.as_str()), (id(1), limit, LATER));
    }
}

/// On Redis the key is busy until it expires. A local record outlives its claims, so a wait would never end: 78.
#[test]
fn a_higher_layout_keeps_every_kind_out_and_is_left_untouched() {
    let stage = Stage::new();
    stage.run("job", &["true"]).done().is(0, "");
    let url = stage.url();
    let (code, is_untouched): (_, Box<dyn Fn() -> bool>) = if let Some(root) = url.strip_prefix("local:") {
        let copies = ["a", "b"].map(|name| Path::new(root).join("keys/job").join(name));
        let newer = fs::read_to_string(&copies[0]).unwrap().replacen("rlock1", "rlock2", 1);
        for copy in &copies {
            fs::write(copy, &newer).unwrap();
        }
        (78, Box::new(move || copies.iter().all(|copy| fs::read_to_string(copy).unwrap() == newer)))
    } else {
        let (client, newer) = (redis::Client::open(url).unwrap(), r#"{"rlock":2,"holders":"aside"}"#);
        redis::Cmd::set_ex("job", newer, 600).exec(&mut client.clone()).unwrap();
        (75, Box::new(move || redis::Cmd::get("job").query::<String>(&mut client.clone()).unwrap() == newer))
    };
    for option in ["-x", "-s", "--permits=9", "-ka"] {
        stage.run("job", &["-n", option, "touch", "ran"]).done().says(code, &["newer rlock"]);
    }
    for args in [&["inspect", "job"][..], &["force-release", "--yes", "job"]] {
        let done = stage.rlock(args).done();
        assert!(done.stdout.contains("newer rlock") || done.stderr.contains("newer rlock"), "{done:?}");
    }
    assert!(is_untouched() && !stage.is_held("a") && !stage.path("ran").exists());
}
