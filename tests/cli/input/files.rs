//! Files as Windows and editors save them.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use kit::{Server, Tls, copied};

use super::{Fixture, typed};

/// The ways in which a file with this text may be saved.
fn saved(text: &str) -> [Vec<u8>; 5] {
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    [
        format!("\u{feff}{text}").into_bytes(),
        format!("\n{text}\n \n").into_bytes(),
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        windows.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        (windows + "\r\n").into_bytes(),
    ]
}

#[test]
#[ignore = "needs Redis"]
fn a_password_is_read_however_it_was_saved() {
    let fixture = Fixture::new();
    let server = Server::with(&["user app on \">pässword \" ~* +@all"]);
    let line = format!("run -k job --url {} --password-file password true", server.url().replace("//", "//app@"));
    fixture.secret("password", "");
    for bytes in saved("pässword \n") {
        fixture.write("password", bytes);
        typed(&fixture, &line).is(0, "");
    }
    for (text, what) in [
        ("hunter2 \n", "the password ends in a space"),
        ("\"hunter2\"\n", "the password has a pair of literal quotes"),
        ("hunter2\n# note\n", "the password has a newline in it"),
    ] {
        fixture.write("password", text);
        let done = typed(&fixture, &line);
        done.assert_message(77, &[what]);
        assert!(!done.stderr.contains("hunter2"), "{done:?}");
    }
    // Its login is refused before it would have to be a sentinel.
    let sentinel =
        format!("redis+sentinel://127.0.0.1:{}/main?sentinel-user=app&sentinel-password=x%20", server.port());
    fixture.rlock(["list"]).env("RLOCK_URL", sentinel).done().assert_message(77, &["sentinel", "ends in a space"]);
    fixture.write("password", b"p\xe4ssword\n");
    typed(&fixture, &line).assert_only_message(78, "is not in UTF-8");
}

#[test]
fn a_config_file_is_read_however_it_was_saved() {
    let fixture = Fixture::new();
    let line = "run --config config -k job --report - true";
    for bytes in saved("label = 'nächtlich'\nttl = 5\ntls-ca = ''\n") {
        fixture.write("config", bytes);
        assert_eq!(typed(&fixture, line).code(0).json()[0]["label"], "nächtlich");
    }
    for (bytes, what) in [
        (&b"ttl = 5\nlabel = 'n\xe4chtlich'\n"[..], "config:2: this line is not in UTF-8"),
        ("ttl = “5s”\n".as_bytes(), "the line has typographic quotes"),
        ("ttl\u{a0}= 5\n".as_bytes(), "the line has the space U+00A0"),
    ] {
        fixture.write("config", bytes);
        typed(&fixture, line).assert_only_message(78, what);
    }
}

#[test]
#[ignore = "needs openssl"]
fn certificates_are_read_however_they_were_saved() {
    let tls = kit::Fixture::<Tls>::new();
    let files = ["ca.pem", "client.pem", "client.key"];
    let forms = files.map(|file| {
        let text = fs::read_to_string(tls.store.certificates.path(file)).unwrap();
        [saved(&text), saved(&format!("  {}", text.replace('\n', "\n  ")))].concat()
    });
    let url = format!("rediss://localhost:{}", tls.store.port());
    for form in 0..forms[0].len() {
        for (file, forms) in files.iter().zip(&forms) {
            tls.write(file, &forms[form]);
        }
        let options = "run -k job --tls-ca ca.pem --tls-cert client.pem --tls-key client.key true";
        tls.rlock(options.split(' ')).env("RLOCK_URL", &url).done().is(0, "");
    }
}

#[test]
fn a_script_from_windows_is_named_as_such() {
    let fixture = Fixture::new();
    for (first_line, command, code) in [
        ("#!/bin/sh", "./script", 127),
        ("#!/bin/sh", "-c ./script", 127),
        ("#!/usr/bin/env sh", "./script", 127),
        ("#!/bin/sh -e", "./script", 2),
    ] {
        fixture.write("draft", format!("{first_line}\r\ntrue\r\n"));
        copied(fixture.path("draft").to_str().unwrap(), &fixture.path("script"));
        fs::set_permissions(fixture.path("script"), fs::Permissions::from_mode(0o755)).unwrap();
        for before in ["run -k job", "fence --state state --token 1"] {
            let done = typed(&fixture, &format!("{before} {command}"));
            done.assert_own_message(code, &["`./script`", "its first line ends in a carriage return"]);
        }
    }
    // The last word of a line in such a script.
    typed(&fixture, "run -k job true\r").assert_only_message(127, "the name ends in a carriage return");
}
