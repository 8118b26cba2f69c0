//! A libp2p transport for byte streams that pass through a proxy or a carrier. They get the same handshake as TCP connections.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use cresset_protocol::ids::HubId;
use futures::future::{BoxFuture, Either, Ready, ready};
use libp2p::core::multiaddr::Protocol;
use libp2p::core::transport::{DialOpts, ListenerId, Transport, TransportError, TransportEvent};
use libp2p::{Multiaddr, Stream, tcp};
use tokio::sync::mpsc;

/// Where a tunnel leads. Its form as a [`Multiaddr`] only passes through the swarm, and never leaves the process.
#[derive(Clone, Debug)]
pub(crate) enum Tunnel {
    Proxy { host: String, port: u16 },
    Carrier { carrier: HubId, to: HubId },
}

impl Tunnel {
    pub(crate) fn to_multiaddr(&self) -> Multiaddr {
        let name = |name: String| Protocol::Dns(name.into());
        match self {
            Self::Proxy { host, port } => Multiaddr::from(name(host.clone())).with(Protocol::Tcp(*port)),
            Self::Carrier { carrier, to } => {
                Multiaddr::from(name(carrier.to_string())).with(Protocol::P2pCircuit).with(name(to.to_string()))
            }
        }
    }

    fn parse(address: &Multiaddr) -> Option<Self> {
        let mut parts = address.iter();
        match (parts.next()?, parts.next()?, parts.next()) {
            (Protocol::Dns(host), Protocol::Tcp(port), _) => Some(Self::Proxy { host: host.into_owned(), port }),
            (Protocol::Dns(carrier), Protocol::P2pCircuit, Some(Protocol::Dns(to))) => {
                Some(Self::Carrier { carrier: carrier.parse().ok()?, to: to.parse().ok()? })
            }
            _ => None,
        }
    }

    /// The carrier that an address leads through, if any.
    pub(crate) fn parse_carrier(address: &Multiaddr) -> Option<HubId> {
        match Self::parse(address)? {
            Self::Carrier { carrier, .. } => Some(carrier),
            Self::Proxy { .. } => None,
        }
    }
}

pub(crate) type TunnelStream = Either<tcp::tokio::TcpStream, Stream>;
pub(crate) type OpeningTunnel = BoxFuture<'static, io::Result<TunnelStream>>;

pub(crate) struct TunnelTransport {
    open: Box<dyn Fn(Tunnel) -> OpeningTunnel + Send>,
    incoming: mpsc::Receiver<(Tunnel, Stream)>,
    listener: ListenerId,
    accepted: u64,
}

impl TunnelTransport {
    pub(crate) fn new(
        open: impl Fn(Tunnel) -> OpeningTunnel + Send + 'static,
        incoming: mpsc::Receiver<(Tunnel, Stream)>,
    ) -> Self {
        Self { open: Box::new(open), incoming, listener: ListenerId::next(), accepted: 0 }
    }
}

impl Transport for TunnelTransport {
    type Output = TunnelStream;
    type Error = io::Error;
    type ListenerUpgrade = Ready<io::Result<TunnelStream>>;
    type Dial = OpeningTunnel;

    fn listen_on(&mut self, _: ListenerId, address: Multiaddr) -> Result<(), TransportError<io::Error>> {
        Err(TransportError::MultiaddrNotSupported(address))
    }

    fn remove_listener(&mut self, _: ListenerId) -> bool {
        false
    }

    fn dial(&mut self, address: Multiaddr, _: DialOpts) -> Result<OpeningTunnel, TransportError<io::Error>> {
        let tunnel = Tunnel::parse(&address).ok_or(TransportError::<io::Error>::MultiaddrNotSupported(address))?;
        Ok((self.open)(tunnel))
    }

    fn poll(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, io::Error>> {
        let Poll::Ready(Some((tunnel, stream))) = self.incoming.poll_recv(context) else { return Poll::Pending };
        self.accepted += 1;
        Poll::Ready(TransportEvent::Incoming {
            listener_id: self.listener,
            upgrade: ready(Ok(Either::Right(stream))),
            local_addr: tunnel.to_multiaddr(),
            // The number takes the place of a source port: it ties the hello's result to this connection.
            send_back_addr: tunnel.to_multiaddr().with(Protocol::Memory(self.accepted)),
        })
    }
}
