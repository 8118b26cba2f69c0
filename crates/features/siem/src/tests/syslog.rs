use std::sync::Arc;

use rcgen::{CertifiedKey, generate_simple_self_signed};
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::config::MessageFormat;

/// Serves one connection at a time, when asked to.
struct MockSyslog {
    listener: TcpListener,
    acceptor: TlsAcceptor,
    folder: tempfile::TempDir,
}

impl MockSyslog {
    async fn start() -> Self {
        let CertifiedKey { cert, signing_key } = generate_simple_self_signed(["syslog.example".to_owned()]).unwrap();
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("ca.pem"), cert.pem()).unwrap();
        let key = PrivateKeyDer::try_from(signing_key.serialize_der()).unwrap();
        let tls = ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into());
        let tls = tls.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        let acceptor = TlsAcceptor::from(Arc::new(tls.with_single_cert(vec![cert.der().clone()], key).unwrap()));
        Self { listener: TcpListener::bind("127.0.0.1:0").await.unwrap(), acceptor, folder }
    }

    fn config(&self) -> SiemConfig {
        let url = format!("tls://{}", self.listener.local_addr().unwrap());
        config(json!({ "url": url, "ca": self.folder.path().join("ca.pem") }))
    }

    /// The messages that arrive while a stream settles.
    async fn receive(&self, driven: &mut SteppedStream) -> Vec<String> {
        self.receive_during(driven.settle()).await
    }

    async fn receive_during<T>(&self, work: impl Future<Output = Result<T, SiemError>>) -> Vec<String> {
        let mut bytes = String::new();
        let serve = async {
            loop {
                let mut stream = self.acceptor.accept(self.listener.accept().await.unwrap().0).await.unwrap();
                stream.read_to_string(&mut bytes).await.unwrap();
                stream.shutdown().await.unwrap();
            }
        };
        tokio::select! {
            () = serve => {}
            done = work => drop(done.unwrap()),
        }
        let mut messages = Vec::new();
        let mut rest = bytes.as_str();
        while let Some((length, after)) = rest.split_once(' ') {
            let message;
            (message, rest) = after.split_at(length.parse().unwrap());
            messages.push(message.to_owned());
        }
        messages
    }

    /// Accepts a connection and ends it without reading.
    async fn hang_up(&self) {
        let mut stream = self.acceptor.accept(self.listener.accept().await.unwrap().0).await.unwrap();
        let _ = stream.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_are_framed_and_sent_again_after_an_early_close() {
    let hub = start_hub().await;
    let server = MockSyslog::start().await;
    let mut driven = SteppedStream::new(&hub, &server.config());
    let mut first = event(1, 1, &["a.example", "b.example"], &OPEN);
    first["Event"]["Attribute"][0]["comment"] = json!("Grüße\n12 <0>1 forged");
    publish(&hub, first).await;
    let messages = server.receive(&mut driven).await;
    let fields = Vec::from_iter(messages[0].splitn(8, ' '));
    assert_eq!((messages.len(), fields[0], &fields[3..7]), (2, "<133>1", &["cresset", "-", "indicator", "-"][..]));
    assert_eq!(Some(fields[2].to_owned()), hub.context.hub.domain());
    let document: Value = serde_json::from_str(fields[7]).unwrap();
    assert_eq!(document["threat"]["indicator"]["description"], "Grüße\n12 <0>1 forged");

    withdraw(&hub, 1, Class::PersonalData);
    let (settled, ()) = tokio::join!(driven.settle(), server.hang_up());
    assert!(matches!(settled, Err(SiemError::Interrupted(_))), "{settled:?}");
    let messages = server.receive(&mut driven).await;
    assert_eq!(messages.len(), 2);
    for (message, slot) in messages.iter().zip(0..) {
        assert!(message.contains(" withdrawal - ") && message.contains(&format!("{}_{slot}", uuid(1))), "{message}");
        assert!(!message.contains("threat"), "{message}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_message_exceeds_the_default_size_of_rsyslog() {
    let hub = start_hub().await;
    let server = MockSyslog::start().await;
    let urls = [3_000, 6_000, 8_000].map(|length| format!("https://long.example/{}", "a".repeat(length)));
    let mut long = event(1, 1, &[], &OPEN);
    let attribute = |url: &String| json!({ "type": "url", "value": url, "to_ids": true, "comment": "ü ".repeat(300) });
    long["Event"]["Attribute"] = urls.iter().map(attribute).collect();
    publish(&hub, long).await;
    for (name, format) in [("json", MessageFormat::Json), ("cef", MessageFormat::Cef)] {
        let config = SiemConfig { name: name.into(), format: Some(format), ..server.config() };
        let messages = server.receive(&mut SteppedStream::new(&hub, &config)).await;
        assert!(messages.iter().all(|message| message.len() <= 8_096), "{name}");
        let copies = Vec::from_iter(messages.iter().zip(&urls).map(|(message, url)| message.matches(url).count()));
        assert_eq!(copies, [2, 1, 0], "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_activity_record_is_sent_again_after_an_early_close() {
    let hub = start_hub().await;
    let server = MockSyslog::start().await;
    let mut stream = activity_stream(&hub, server.config());

    let (sent, ()) = tokio::join!(stream.send_next_batch(), server.hang_up());
    assert!(matches!(sent, Err(SiemError::Interrupted(_))));

    let messages = server.receive_during(stream.send_next_batch()).await;
    let (_, document) = messages[0].split_once(" cresset - activity - ").unwrap();
    let document: Value = serde_json::from_str(document).unwrap();
    assert!(document["cresset"]["details"]["order"].as_str().unwrap().starts_with("start"), "{document}");
}
