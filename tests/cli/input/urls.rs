//! URLs with a wrong separator, and the innocent ones that look alike.

use rlock::registry::Url;

use super::Fixture;

#[test]
fn a_misplaced_parameter_is_refused_and_never_shown() {
    let fixture = Fixture::new();
    let directory = fixture.dir.path().display();
    let closed = format!("127.0.0.1:{}", kit::free_port());
    for url in [
        "postgres://app@$AT/app&password=hush",
        "postgres://app@$AT/app;password=hush",
        "postgres://app@$AT/app&amp;sslmode=require&amp;password=hush",
        "postgres://app@$AT/app password=hush",
        "postgres://app@$AT/app#password=hush",
        "postgres://app@$AT/app%3Fpassword=hush",
        "postgres://app@$AT/app&application_name=hush",
        "postgres://app@$AT?dbname=app;password=hush",
        "postgres://app@$AT?dbname=app?password=hush",
        "postgres://$AT/app?user=app;password=hush",
        "postgres://app;password=hush@$AT",
        "postgres://app@/app?host=$DIR;password=hush",
        "postgres://$AT?password=hush@$AT/hush",
        "ecto://app@$AT/app&password=hush",
        "consul://$AT/locks&token=hush",
        "consul://$AT/locks;token=hush",
        "consul://$AT/token=hush",
        "consul://$AT?dc=one;token=hush",
        "consul://$AT?prefix=locks?token=hush",
        "consul://$DIR/socket&token=hush",
        "zk://$AT/locks&password=hush",
        "etcds://$AT?tls-ca=ca.pem;password=hush",
        "rediss://$AT?tls-ca=ca.pem;password=hush",
        "redis+sentinel://$AT/main?sentinel-password-file=file;password=hush",
        "unix://$DIR/socket&password=hush",
        "unix://$DIR/socket?user=bob;pass=hush",
        "unix://$DIR/a unix://$DIR/b;pass=hush unix://$DIR/c",
        "local:$DIR/locks&password=hush",
    ] {
        let url = url.replace("$AT", &closed).replace("$DIR", &directory.to_string().replace(' ', "%20"));
        let run = fixture.run("job", &["--trace", "--report=-", "--store-timeout=1s", "echo", "ran"]);
        let done = run.env("RLOCK_URL", &url).done();
        assert!(done.status.code() == Some(78) && done.stderr.contains("in the wrong place"), "{url}: {done:?}");
        assert!(done.stdout.is_empty() && !done.stderr.contains("hush"), "{url}: {done:?}");
    }
}

#[test]
fn names_and_passwords_that_look_like_parameters_stay() {
    for (url, name) in [
        ("postgres://app@db1:5432/R&D;2", "postgres://db1:5432/R%26D%3B2"),
        ("postgres://app@db1:5432/a&password%3Db", "postgres://db1:5432/a%26password%3Db"),
        ("postgres://app:a&b=c;d=@db1:5432/passwords", "postgres://db1:5432/passwords"),
        ("postgres://app@db1:5432/app?password=a;b==", "postgres://db1:5432/app"),
        ("postgres://app@db1:5432/app?options=-c%20search_path=a,b%20-c%20work_mem=8MB", "postgres://db1:5432/app"),
        ("postgres://app@db1:5432/app?options=endpoint=ep-1", "postgres://db1:5432/app"),
        ("redis://:token=a;b=c@db1", "redis://db1:6379"),
        ("consul://db1/locks/env=prod", "consul://db1:8500/locks/env=prod"),
        ("zk://db1/token/R&D", "zk://db1:2181/token/R&D"),
        ("local:/srv/bypass=1/R&D", "local:/srv/bypass=1/R&D"),
    ] {
        assert_eq!(Url::parse(url).map(|url| url.name()).as_deref(), Ok(name));
    }
}
