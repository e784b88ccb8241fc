//! Files of secrets, tokens and certificates in the forms that users supply, and the commands that
//! errors about them suggest.

use std::os::unix::process::CommandExt;

use rustix::process::{Pid, Signal, kill_process};

use super::*;
use crate::tools::TIMEOUT;

/// The user `nobody`, and its group.
const NOBODY: u32 = 65534;

fn write_private(path: &Path, bytes: impl AsRef<[u8]>) {
    std::fs::write(path, bytes).expect("written");
    std::fs::set_permissions(path, Permissions::from_mode(0o600)).expect("it is ours");
}

fn shell(directory: &Path, script: &str) {
    let mut shell = Command::new("sh");
    Ended::of(shell.args(["-ec", script]).current_dir(directory).output().expect("it runs"))
        .with(0);
}

/// Starts a node in this directory, with its log in the file `log` there.
fn start_in(home: &Path, more: &[&str]) -> Peer {
    let mut command =
        ringdove(&[&["start", "--listen", "127.0.0.1:0", "--data", "n"], more].concat());
    command.current_dir(home).stderr(File::create(home.join("log")).expect("a log"));
    let peer = Peer::run_by(command);
    peer.says("serving cluster ");
    peer
}

fn run_in(home: &Path, args: &[&str]) -> Ended {
    Ended::of(ringdove(args).current_dir(home).output().expect("it runs"))
}

fn wait_for_log(home: &Path, words: &str) {
    let (end, log) = (Instant::now() + TIMEOUT, || std::fs::read_to_string(home.join("log")));
    while !log().expect("a log").contains(words) {
        assert!(Instant::now() < end, "no {words:?} in {:?}", log());
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn sighup_reloads_the_files_and_never_ends_a_node() {
    let hang_up =
        |peer: &Peer| kill_process(Pid::from_child(&peer.child), Signal::HUP).expect("sent");
    let home = directory();
    let open = start_in(home.path(), &[]);
    hang_up(&open);
    wait_for_log(home.path(), "SIGHUP has no effect");
    assert_eq!(open.stop(), 0);

    let secret = home.path().join("secret");
    into_file(&["secret", "new"], &secret);
    let safe = start_in(home.path(), &["--secret-file", "secret"]);
    into_file(&["secret", "new"], &secret);
    hang_up(&safe);
    wait_for_log(home.path(), "SIGHUP: reading the secrets");
    wait_for_log(home.path(), "reloaded the secrets");
    safe.run(&["put", "k", "v", "--secret-file", secret.to_str().expect("UTF-8")]).with(0);
    assert_eq!(safe.stop(), 0);
}

#[test]
fn a_secret_from_a_pipe_is_read_once() {
    let home = directory();
    let (home, copy) = (home.path(), home.path().join("copy"));
    let secret = into_file(&["secret", "new"], &copy);
    shell(home, "mkfifo pipe");
    let pipe = home.join("pipe");
    let writer =
        std::thread::spawn(move || std::fs::write(pipe, secret).expect("the node reads it"));
    let node = start_in(home, &["--secret-file", "pipe"]);
    writer.join().expect("written");
    node.run(&["put", "k", "v", "--secret-file", copy.to_str().expect("UTF-8")]).with(0);
    assert_eq!(node.stop(), 0);
}

#[test]
fn secrets_and_tokens_are_read_however_they_were_saved() {
    let home = directory();
    let (home, path) = (home.path(), home.path().join("file"));
    let secret = into_file(&["secret", "new"], &path);
    let token = run_in(home, &["token", "new", "--role", "read", "--secret-file", "file"]).out;
    let readers = [["secret", "certificate", "--secret-file"], ["token", "show", "--token-file"]];
    for (line, args) in [secret.trim(), token.trim()].into_iter().zip(readers) {
        let read = |name: &str| run_in(home, &[&args[..], &[name]].concat());
        write_private(&path, line);
        let expected = read("file").with(0).out;
        let marked = format!("\u{feff}# für uns\r\n{line}\r\n");
        let utf16 = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for saved in [utf16, marked.into_bytes(), format!("# ours\r{line}\r").into_bytes()] {
            write_private(&path, saved);
            assert_eq!(read("file").with(0).out, expected);
        }
        write_private(&path, [b"# f\xfcr uns\n", line.as_bytes()].concat());
        let error = read("file").with(2).err;
        assert!(error.contains("line 1 is not UTF-8"), "{error}");
        shell(home, advised(&error, "(umask"));
        assert_eq!(read("file.txt").with(0).out, expected);
        std::fs::remove_file(home.join("file.txt")).expect("removed");
    }
}

/// The suggested command in an error that begins with the word `first`.
fn advised<'a>(error: &'a str, first: &str) -> &'a str {
    let from = error.find(first).unwrap_or_else(|| panic!("no {first:?} in {error}"));
    error[from..].lines().next().expect("a line")
}

#[test]
#[ignore = "needs openssl"]
fn certificates_are_read_or_refused_with_a_command_that_converts_them() {
    let home = directory();
    let home = home.path();
    into_file(&["secret", "new"], &home.join("secret"));
    shell(
        home,
        "umask 077
        openssl ecparam -name prime256v1 -genkey -out key
        openssl req -x509 -key key -subj /CN=localhost -days 90 -out cert
        openssl x509 -in cert -outform der -out cert.der
        openssl pkey -in key -outform der -out key.der
        openssl pkcs8 -topk8 -in key -passout pass:word -out locked
        openssl pkcs8 -topk8 -in key -passout pass:word -outform der -out locked.der
        openssl ec -in key -aes128 -passout pass:word -out traditional
        openssl pkcs12 -export -in cert -inkey key -passout pass:word -out 'a bundle'
        openssl crl2pkcs7 -nocrl -certfile cert -outform der -out p7b
        openssl x509 -in cert -trustout -out trusted",
    );
    // The files are read before the data directory is opened, which fails here.
    let start = |cert: &str, key: &str| {
        let files = ["--secret-file", "secret", "--tls-cert", cert, "--tls-key", key];
        run_in(home, &[&["start", "--data", "secret/n"][..], &files].concat())
    };
    start("cert.der", "key.der").with(1);
    for (wrong, is_key, cause) in [
        ("locked", true, "an encrypted key"),
        ("locked.der", true, "an encrypted key"),
        ("traditional", true, "an encrypted key"),
        ("a bundle", true, "a PKCS #12 bundle"),
        ("a bundle", false, "a PKCS #12 bundle"),
        ("p7b", false, "a PKCS #7 bundle"),
        ("trusted", false, "a certificate with OpenSSL's trust settings"),
    ] {
        let start = |file: &str| if is_key { start("cert", file) } else { start(file, "key") };
        let error = start(wrong).with(2).err;
        assert!(error.contains(&format!("{wrong} has {cause}")), "{error}");
        // A user would type the password at a prompt.
        let password =
            if is_key || wrong == "a bundle" { " -passin pass:word -in " } else { " -in " };
        shell(home, &advised(&error, "(umask").replace(" -in ", password));
        start(&format!("{wrong}.{}", if is_key { "key" } else { "pem" })).with(1);
    }
}

#[test]
#[ignore = "needs root"]
fn as_root_the_advice_of_a_refusal_lets_another_user_read_the_secret() {
    let home = directory();
    let (home, path) = (home.path(), home.path().join("secret"));
    std::fs::set_permissions(home, Permissions::from_mode(0o755)).expect("it is ours");
    // The user may have no access to the directory of the build.
    std::fs::copy(env!("CARGO_BIN_EXE_ringdove"), home.join("ringdove")).expect("copied");
    into_file(&["secret", "new"], &path);
    let read_as = |user: u32| {
        let mut command = Command::new("sh");
        command.args(["-c", "./ringdove secret certificate --secret-file secret"]);
        Ended::of(command.current_dir(home).uid(user).gid(user).output().expect("it runs"))
    };
    for (replicas, mode, first) in
        [("0:0", 644, "chgrp"), ("0:0", 600, "chgrp"), ("7:7", 600, "chown")]
    {
        shell(home, &format!("chown {replicas} secret; chmod {mode} secret"));
        shell(home, advised(&read_as(NOBODY).with(2).err, first));
        read_as(NOBODY).with(0);
    }
    // Adding a secret as root must not make the file unreadable for the node's group.
    shell(
        home,
        &format!("chown 0:{NOBODY} secret; chmod 440 secret; ./ringdove secret new >>secret"),
    );
    read_as(0).with(0);
    read_as(NOBODY).with(0);
}

#[test]
fn after_a_restore_no_token_is_taken_until_the_revocations_are_confirmed() {
    let home = directory();
    let (home, secret) = (home.path(), ["--secret-file", "secret"]);
    into_file(&["secret", "new"], &home.join("secret"));
    let ask = |peer: &Peer, args: &[&str]| {
        run_in(home, &[args, &secret, &["--endpoint", &peer.addr]].concat()).with(0).out
    };
    let token =
        run_in(home, &[&["token", "new", "--role", "admin"][..], &secret].concat()).with(0).out;
    let with_token = |peer: &Peer, args: &[&str]| {
        let mut command = ringdove(&[args, &["--endpoint", &peer.addr]].concat());
        Ended::of(command.env("RINGDOVE_TOKEN", token.trim()).output().expect("it runs"))
    };
    let node = start_in(home, &secret);
    with_token(&node, &["put", "k", "v"]).with(0);
    ask(&node, &["token", "revoke", "0000000a"]);
    run_in(home, &["backup", "backup", "--data", "n"]).with(0);
    ask(&node, &["token", "revoke", "0000000b"]);
    assert_eq!(node.stop(), 0);
    std::fs::remove_dir_all(home.join("n")).expect("removed");

    let json = run_in(home, &["restore", "backup", "--data", "m", "-o", "json"]).with(0).json();
    assert_eq!(json["revoked_tokens"], serde_json::json!(["0000000a"]));
    let told = run_in(home, &["restore", "backup", "--data", "n"]).with(0).out;
    assert!(
        told.contains("revoked after 20") && told.contains("Still revoked: 0000000a."),
        "{told}"
    );
    let mut node = start_in(home, &secret);
    wait_for_log(home, "Still revoked: 0000000a.");
    // The doubt outlasts a restart, and a token that may be stolen cannot end it.
    for _ in 0..2 {
        assert!(ask(&node, &["doctor", "-o", "json"]).contains("revocations-undone"));
        for args in [&["get", "k"][..], &["token", "confirm"]] {
            let told = with_token(&node, args).err;
            assert!(told.contains("takes no token until"), "{told}");
        }
        assert_eq!(node.stop(), 0);
        node = start_in(home, &secret);
    }
    ask(&node, &["token", "confirm"]);
    let end = Instant::now() + TIMEOUT;
    while ask(&node, &["doctor", "-o", "json"]).contains("revocations-undone") {
        assert!(Instant::now() < end, "the note stays");
    }
    assert_eq!(with_token(&node, &["get", "k"]).with(0).out, "v");
}
