//! What other processes see of rlock's command line.

use kit::children;

use super::Fixture;

/// The command lines of `pid` and its descendants.
fn lines_below(pid: &str) -> Vec<String> {
    let line = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap().replace('\0', " ");
    [line.trim_end().to_owned()].into_iter().chain(children(pid).iter().flat_map(|child| lines_below(child))).collect()
}

#[test]
fn a_script_that_looks_for_itself_does_not_find_rlock() {
    for command in [&["--", "sh", "guarded.sh"][..], &["sh", "guarded.sh"], &["-c", "exec sh guarded.sh"]] {
        let fixture = Fixture::new();
        fixture.write("guarded.sh", "echo > began; until [ -e end ]; do :; done");
        let holder = fixture.holder_until_go(&[]);
        let run = fixture.waiter("job", 1, &[&["--keep-stderr"], command].concat());
        let matches = || lines_below(&run.pid().to_string()).into_iter().filter(|it| it.contains("guarded")).count();
        assert_eq!(matches(), 0, "{command:?}");
        assert!(lines_below(&run.pid().to_string())[0].ends_with("rlock run -k job --keep-stderr"));

        fixture.go();
        holder.ended();
        fixture.written("began");
        assert_eq!(matches(), 1, "{command:?}");
        fixture.write("end", "");
        run.done().code(0);
    }
}
