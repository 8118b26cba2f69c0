//! A connection through a proxy that stops forwarding without closing anything, as a firewall does.

use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::*;

/// Forwards to `target`. Each change of `cut` silences the connections that exist; later ones work.
async fn proxy(listener: TcpListener, target: SocketAddr, cut: watch::Receiver<()>) {
    let mut connections = JoinSet::new();
    while let Ok((mut client, _)) = listener.accept().await {
        let mut cut = cut.clone();
        cut.mark_unchanged();
        connections.spawn(async move {
            let Ok(mut server) = TcpStream::connect(target).await else { return };
            tokio::select! {
                _ = tokio::io::copy_bidirectional(&mut client, &mut server) => return,
                _ = cut.changed() => {}
            }
            // Both sockets stay open.
            std::future::pending::<()>().await;
        });
    }
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_dead_connection_is_replaced_and_a_quiet_one_stays() {
        let (mut consortium, addresses) = on_loopback(3);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        consortium.set_endpoint(1, listener.local_addr().unwrap());
        let (cut, cuts) = watch::channel(());
        let proxy = cresset_tasks::spawn(proxy(listener, addresses[1], cuts));
        // Hub 0 only dials: hub 2 directly, hub 1 through the proxy.
        let listen = |hub: usize| if hub == 0 { vec![] } else { vec![addresses[hub]] };
        let mut nodes: Vec<_> =
            (0..3).map(|hub| start(&consortium, hub, listen(hub), consortium.membership())).collect();
        let proxied = consortium.hubs[1].id;
        let direct = consortium.hubs[2].id;
        let is_up = |hub| move |event: &NetworkEvent| matches!(event, NetworkEvent::PeerUp(peer) if peer.hub == hub);
        nodes[0].wait_for("session", is_up(direct)).await;
        nodes[0].wait_for("session", is_up(proxied)).await;
        let me = nodes[0].network.handle.clone();
        assert_eq!(me.compare_heads(proxied, everything()).await.unwrap(), HeadsComparison::Same);

        cut.send_replace(());
        nodes[0].wait_for("end of the dead session", |event| *event == NetworkEvent::PeerDown(proxied)).await;
        nodes[0].wait_for("new session", is_up(proxied)).await;
        assert_eq!(me.compare_heads(proxied, everything()).await.unwrap(), HeadsComparison::Same);
        assert!(!nodes[0].seen.contains(&NetworkEvent::PeerDown(direct)), "the idle connection was closed");
        proxy.abort();
    }
}
