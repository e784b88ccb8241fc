//! A running node and its files: changed secrets, renewed certificates, and files that fail to
//! load.

use ringdove::server::{Node, NodeConfig};
use std::os::unix::fs::symlink;
use std::time::SystemTime;

use rcgen::{CertificateParams, KeyPair, date_time_ymd};

use super::rights::over_redis;
use super::*;
use crate::start_node;
use crate::tools::node_config;

const ACCESS: &[u8] = b"GET /v1/access HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
const DAY: i64 = 24 * 3600;

/// Has the only node of a cluster read its files.
fn reload(cluster: &Cluster) {
    cluster.nodes[0].as_ref().unwrap().reload();
}

/// Waits until a node accepts the tokens of a secret, or refuses them.
fn wait_until_accepted(at: SocketAddr, secret: &ClusterSecret, accepted: bool) {
    eventually("the node follows its file", || {
        let is_accepted = connect(at, &token(secret, Role::Read, "*")).is_ok();
        if is_accepted == accepted { Ok(()) } else { Err(format!("accepted: {is_accepted}")) }
    });
}

/// Waits until `doctor` has a finding with this code, or none, and returns its words.
fn wait_for_finding(client: &Client, code: &str, present: bool) -> String {
    eventually(code, || {
        let Ok(Answer::Doctor(all)) = rt::block_on(client.ask(Question::Doctor)) else {
            return Err("no list".to_owned());
        };
        let found =
            all.iter().find(|it| it.code == code).map(|it| format!("{} {}", it.what, it.next));
        if found.is_some() == present {
            Ok(found.unwrap_or_default())
        } else {
            Err(format!("{all:?}"))
        }
    })
}

#[test]
fn programs_get_in_at_every_step_of_a_change_whichever_current_authority_they_trust() {
    let [first, second, third] = [(); 3].map(|()| ClusterSecret::random());
    let cluster = safe(&[1], &first);
    let (at, home) = (cluster.addrs[0], cluster.directory.path());
    for step in [&[&second, &first][..], &[&third, &second, &first], &[&third, &second], &[&third]]
    {
        let printed = authority_pem(&Secrets::read(&secrets_in(home, step, "")).unwrap());
        assert_eq!(printed.matches("BEGIN CERTIFICATE").count(), step.len());
        reload(&cluster);
        let is_in_force = |secret| step.iter().any(|it| std::ptr::eq(*it, secret));
        let all = [&first, &second, &third];
        all.into_iter().for_each(|secret| wait_until_accepted(at, secret, is_in_force(secret)));
        for trusted in all {
            let over_http = answer(tls(at, trusted), ACCESS);
            assert_eq!(over_http.starts_with("HTTP/1.1 200"), is_in_force(trusted), "{over_http}");
        }
        for (trusted, signer) in step.iter().zip(step.iter().rev()) {
            let said = over_redis(at, trusted, "read a", Some(&token(signer, Role::Read, "*")));
            assert!(said.as_ref().is_some_and(|it| it.ends_with("$-1\r\n")), "{said:?}");
        }
    }
}

#[test]
fn a_file_that_failed_to_load_is_named_until_it_is_mended() {
    let [old, new] = [(); 2].map(|()| ClusterSecret::random());
    let cluster = safe(&[1], &old);
    let (at, client) = (cluster.addrs[0], cluster.client(0));
    let path = secrets_in(cluster.directory.path(), &[&new, &old], "");
    std::fs::set_permissions(&path, PermissionsExt::from_mode(0o644)).unwrap();
    reload(&cluster);
    let told = wait_for_finding(&client, "secret-unreadable", true);
    assert!(told.contains(&format!("`chmod 600 {}`", path.display())), "{told}");
    assert!(connect(at, &token(&new, Role::Read, "*")).is_err());
    // This changes neither the size of the file nor its time, and nobody tells the node.
    std::fs::set_permissions(&path, PermissionsExt::from_mode(0o600)).unwrap();
    wait_until_accepted(at, &new, true);
    wait_for_finding(&client, "secret-unreadable", false);
}

#[test]
fn a_secret_volume_of_kubernetes_is_read_and_followed() {
    let [old, new] = [(); 2].map(|()| ClusterSecret::random());
    let directory = tempfile::tempdir().unwrap();
    let volume = directory.path().to_owned();
    let publish = |version: &str, secret: &ClusterSecret, mode: u32| {
        std::fs::create_dir(volume.join(version)).unwrap();
        let file = std::fs::File::open(secrets_in(&volume.join(version), &[secret], "")).unwrap();
        file.set_permissions(PermissionsExt::from_mode(mode)).unwrap();
        file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        symlink(version, volume.join("..data_tmp")).unwrap();
        std::fs::rename(volume.join("..data_tmp"), volume.join("..data")).unwrap();
    };
    publish("..2026_01_01", &old, 0o644);
    symlink("..data/secrets", volume.join("secrets")).unwrap();
    let cluster = Cluster::start_in(&[1], directory, Some(volume.join("secrets")));
    let told = wait_for_finding(&cluster.client(0), "secret-world-readable", true);
    assert!(told.contains("defaultMode: 0440"), "{told}");
    publish("..2026_01_02", &new, 0o440);
    reload(&cluster);
    wait_until_accepted(cluster.addrs[0], &old, false);
    wait_for_finding(&cluster.client(0), "secret-world-readable", false);
}

/// Writes a certificate that is valid between two times, in days from now, and its key. Returns
/// the certificate, and its last second.
fn write_certificate(home: &Path, days: [i64; 2]) -> (CertificateDer<'static>, i64) {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() as i64;
    let [from, until] = days.map(|days| now + days * DAY);
    let time = |seconds: i64| date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds as u64);
    let mut params = CertificateParams::new(["db.example".to_owned()]).unwrap();
    (params.not_before, params.not_after) = (time(from), time(until));
    let key = KeyPair::generate().unwrap();
    let certificate = params.self_signed(&key).unwrap().der().clone();
    private(&home.join("key"), &pem("PRIVATE KEY", &key.serialize_der()));
    std::fs::write(home.join("cert"), pem("CERTIFICATE", &certificate)).unwrap();
    (certificate, until)
}

#[test]
fn a_certificate_that_is_invalid_or_unreadable_is_named_and_holds_up_no_secret() {
    let [old, new] = [(); 2].map(|()| ClusterSecret::random());
    let directory = tempfile::tempdir().unwrap();
    let (home, listen) = (directory.path(), super::super::free_addr());
    write_certificate(home, [-90, -1]);
    let node = start_node(NodeConfig {
        listen,
        pages: Some(home.to_owned()),
        secret_file: Some(secrets_in(home, &[&new, &old], "")),
        tls_cert: Some(home.join("cert")),
        tls_key: Some(home.join("key")),
        ..node_config(home.join("n"))
    });
    let reader = token(&new, Role::Read, "*");
    let client = connect(listen, &reader).unwrap();
    let is_named = |code: &str, words: &str| {
        node.reload();
        let words = format!("{}{words}", home.join("cert").display());
        assert!(wait_for_finding(&client, code, true).contains(&words), "{words}");
        let Ok(Answer::Status(status)) = rt::block_on(client.ask(Question::Status)) else {
            panic!("no status");
        };
        assert!(status.sentences.join(" ").contains(&words), "{:?}", status.sentences);
    };
    is_named("certificate-expired", " expired on ");
    write_certificate(home, [1, 90]);
    is_named("certificate-not-yet-valid", " is not valid before ");
    let (certificate, until) = write_certificate(home, [-80, 10]);
    is_named("certificate-expires", " expires on ");

    std::fs::write(home.join("cert"), "").unwrap();
    is_named("certificate-unreadable", " has no certificate");
    secrets_in(home, &[&new], "");
    node.reload();
    wait_until_accepted(listen, &old, false);
    let mut roots = RootCertStore::empty();
    roots.add(certificate).unwrap();
    let stream = tls_to(listen, roots, ServerName::try_from("db.example").unwrap());
    let metrics = answer(stream, &http("GET", "/metrics", Some(&reader), ""));
    for sample in [
        format!("\nringdove_certificate_expiry_timestamp_seconds {until}\n"),
        "\nringdove_credential_file_ok{file=\"certificate\"} 0\n".to_owned(),
        "\nringdove_credential_file_ok{file=\"secret\"} 1\n".to_owned(),
    ] {
        assert!(metrics.contains(&sample), "{sample}: {metrics}");
    }

    write_certificate(home, [0, 90]);
    node.reload();
    for code in ["certificate-unreadable", "certificate-expires", "certificate-expired"] {
        wait_for_finding(&client, code, false);
    }
}

#[test]
fn the_certificate_follows_the_advertised_name_to_a_new_address() {
    let (secret, directory) = (ClusterSecret::random(), tempfile::tempdir().unwrap());
    let listen = crate::free_addr();
    let config = NodeConfig {
        listen,
        advertise: Some(([127, 0, 0, 2], listen.port()).into()),
        pages: Some(directory.path().to_owned()),
        secret_file: Some(secrets_in(directory.path(), &[&secret], "")),
        ..node_config(directory.path().join("n"))
    };
    let _node = Node::start(NodeConfig {
        advertised_name: Some(format!("127.0.0.3:{}", listen.port())),
        ..config
    })
    .unwrap();
    let pem = authority_pem(&Secrets::from(secret));
    eventually("the certificate names the new address", || {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()).unwrap();
        let said =
            answer(tls_to(listen, roots, ServerName::try_from("127.0.0.3").unwrap()), ACCESS);
        said.starts_with("HTTP/1.1 200").then_some(()).ok_or(said)
    });
}
