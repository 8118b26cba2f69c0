//! The settings for paths other than a direct TCP connection.

use std::io;
use std::num::NonZeroU32;

use futures::future::Either;
use libp2p::tcp;

use crate::carrier;
use crate::handle::NetworkHandle;
use crate::proxy::{self, Proxy};
use crate::transport::{Tunnel, TunnelStream};

const DEFAULT_CARRIER_BYTES_PER_S: NonZeroU32 = NonZeroU32::new(8 << 20).expect("not zero");

/// How a hub uses a proxy and carriers.
#[derive(Clone, Debug)]
pub struct Routing {
    /// The proxy for all outgoing connections.
    pub proxy: Option<Proxy>,
    /// Whether this hub's own sessions may pass through a carrier.
    pub use_carriers: bool,
    /// As a carrier, the bytes per second that this hub forwards for each pair of hubs, in each direction.
    pub carrier_bytes_per_s: NonZeroU32,
}

impl Default for Routing {
    fn default() -> Self {
        Self { proxy: None, use_carriers: true, carrier_bytes_per_s: DEFAULT_CARRIER_BYTES_PER_S }
    }
}

pub(crate) async fn open_tunnel(
    network: NetworkHandle,
    proxy: Option<Proxy>,
    tunnel: Tunnel,
) -> io::Result<TunnelStream> {
    Ok(match tunnel {
        Tunnel::Proxy { host, port } => {
            Either::Left(tcp::tokio::TcpStream(proxy::connect(proxy.as_ref(), &host, port).await?))
        }
        Tunnel::Carrier { carrier, to } => Either::Right(carrier::request_circuit(&network, carrier, to).await?),
    })
}
