//! Tests with reachable but misconfigured servers.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::net::UnixStream;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

use super::*;

fn check(port: u16, ca: Option<&str>) -> Result<Vec<DatabaseStatus>, PostgresError> {
    let dir = tempfile::tempdir().unwrap();
    let ca_file = ca.map(|pem| {
        std::fs::write(dir.path().join("ca.pem"), pem).unwrap();
        dir.path().join("ca.pem")
    });
    let database = DatabaseSettings { ca_file, ..database(&[&format!("127.0.0.1:{port}")]) };
    Postgres::new(&Settings { database, key_database: None, single_server: true })?.check()
}

#[track_caller]
fn assert_remedy(outcome: Result<Vec<DatabaseStatus>, PostgresError>, expected: &str) {
    let error = outcome.unwrap_err();
    assert!(matches!(&error, PostgresError::Misconfigured { remedy, .. } if remedy.contains(expected)), "{error}");
}

/// A certificate with a common name and no subjectAltName.
fn named(common_name: &str, is_ca: IsCa) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.is_ca = is_ca;
    params
}

/// Serves one connection on loopback, and hands it over with the start-up message read.
fn pooler(serve: impl FnOnce(TcpStream) + Send + 'static) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        let mut client = listener.accept().unwrap().0;
        let mut length = [0; 4];
        client.read_exact(&mut length).unwrap();
        client.read_exact(&mut vec![0; u32::from_be_bytes(length) as usize - 4]).unwrap();
        serve(client);
    });
    port
}

fn with_length(body: &[u8]) -> Vec<u8> {
    [&(body.len() as u32 + 4).to_be_bytes()[..], body].concat()
}

#[test]
fn a_certificate_in_the_ca_file_works_and_any_other_problem_is_named() {
    let Some(mut server) = Server::start() else { return };
    let [ca_key, key] = [(); 2].map(|()| KeyPair::generate().unwrap());
    let ca_params = named("authority", IsCa::Ca(BasicConstraints::Unconstrained));
    let ca = ca_params.self_signed(&ca_key).unwrap().pem();
    let by_ca = named("127.0.0.1", IsCa::ExplicitNoCa).signed_by(&key, &Issuer::new(ca_params, ca_key));
    // What `openssl req -x509` makes.
    let self_signed = named("127.0.0.1", IsCa::Ca(BasicConstraints::Unconstrained)).self_signed(&key);
    server.port = cresset_test_support::ports::reserve_free_port().unwrap();
    for (own, remedy) in [(by_ca, "not the common name"), (self_signed, "if it is self-signed")] {
        let own = own.unwrap().pem();
        server.stop();
        server.write("server.crt", &own);
        server.write("server.key", &key.serialize_pem());
        server.launch(&["-h", "127.0.0.1", "-l"]);
        assert_remedy(check(server.port, Some(&ca)), remedy);
        assert_eq!(check(server.port, Some(&own)).unwrap().len(), 1);
    }
    server.stop();
    server.launch(&["-h", "127.0.0.1"]);
    assert_remedy(check(server.port, Some(&ca)), "ssl = on");
}

#[test]
fn a_pooler_that_refuses_the_session_options_is_named() {
    let port = pooler(|mut client| {
        let fields = with_length(b"SFATAL\0C08P01\0Munsupported startup parameter: options\0\0");
        client.write_all(&[&b"E"[..], &fields].concat()).unwrap();
    });
    assert_remedy(check(port, None), "PgBouncer");
}

#[test]
fn a_pooler_that_ignores_the_session_options_is_named() {
    let Some(server) = Server::start() else { return };
    let mut upstream = UnixStream::connect(format!("{}/.s.PGSQL.{}", server.host(), server.port)).unwrap();
    let port = pooler(move |mut client| {
        upstream.write_all(&with_length(b"\0\x03\0\0user\0cresset\0database\0cresset\0\0")).unwrap();
        let mut from = upstream.try_clone().unwrap();
        let mut to = client.try_clone().unwrap();
        std::thread::spawn(move || std::io::copy(&mut from, &mut to));
        drop(std::io::copy(&mut client, &mut upstream));
    });
    assert_remedy(check(port, None), "PgBouncer");
}
