//! How many connections are open: altogether, and from one address, so that nobody can take all places and say nothing.

use std::collections::HashMap;
use std::future::{Ready, ready};
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

use axum_server::accept::Accept;
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tower_http::add_extension::AddExtension;

use super::neighbourhood::Neighbourhood;

/// Connections at a time, those that are shaking hands among them.
const CONNECTIONS_MAX: usize = 1_024;
/// A site has so many times the places of one address.
const SITE_FACTOR: usize = 4;

/// Takes no more connections than there are places.
#[derive(Clone)]
pub(super) struct Crowd {
    places: Arc<Semaphore>,
    from: Arc<Mutex<HashMap<Neighbourhood, usize>>>,
    per_address: usize,
}

/// A place in the crowd, free again when the connection ends.
pub(super) struct Place {
    from: [Neighbourhood; 2],
    crowd: Crowd,
    _place: OwnedSemaphorePermit,
}

impl Crowd {
    pub(super) fn new(per_address: usize) -> Self {
        Self { places: Arc::new(Semaphore::new(CONNECTIONS_MAX)), from: Arc::default(), per_address }
    }

    /// A place, if there is one for this address and its site.
    fn enter(&self, address: IpAddr) -> io::Result<Place> {
        let place = self.places.clone().try_acquire_owned().map_err(|_| io::Error::other("too many connections"))?;
        let mut counts = self.from.lock().unwrap_or_else(PoisonError::into_inner);
        let from = [address.into(), Neighbourhood::site(address)];
        let is_full = |(from, max): (&Neighbourhood, usize)| counts.get(from).is_some_and(|count| *count >= max);
        if from.iter().zip([self.per_address, self.per_address.saturating_mul(SITE_FACTOR)]).any(is_full) {
            return Err(io::Error::other("too many connections from one address or site"));
        }
        from.iter().for_each(|from| *counts.entry(*from).or_default() += 1);
        Ok(Place { from, crowd: self.clone(), _place: place })
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut counts = self.crowd.from.lock().unwrap_or_else(PoisonError::into_inner);
        for from in &self.from {
            match counts.get_mut(from) {
                Some(count) if *count > 1 => *count -= 1,
                _ => drop(counts.remove(from)),
            }
        }
    }
}

impl<S> Accept<TcpStream, S> for Crowd {
    type Stream = TcpStream;
    type Service = AddExtension<S, Arc<Place>>;
    type Future = Ready<io::Result<(TcpStream, Self::Service)>>;

    fn accept(&self, stream: TcpStream, service: S) -> Self::Future {
        // With Nagle's algorithm the first response waits some 40 ms for the client to acknowledge the TLS session tickets.
        let address = stream.set_nodelay(true).and_then(|()| stream.peer_addr());
        let place = address.and_then(|address| self.enter(address.ip()));
        // The service lives as long as its connection, and the place with it.
        ready(place.map(|place| (stream, AddExtension::new(service, Arc::new(place)))))
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn an_address_takes_its_own_places_only_and_gives_them_back() {
        let crowd = Crowd::new(2);
        let from = |last: u8| IpAddr::from(Ipv4Addr::new(192, 0, 2, last));
        let (one, _two) = (crowd.enter(from(1)).unwrap(), crowd.enter(from(1)).unwrap());
        assert!(crowd.enter(from(1)).is_err());
        let other = crowd.enter(from(2)).unwrap();
        drop(one);
        assert!(crowd.enter(from(1)).is_ok());
        drop(other);
        assert_eq!(crowd.from.lock().unwrap().len(), 2, "an address and its site");
        assert_eq!(crowd.places.available_permits(), CONNECTIONS_MAX - 1);
    }

    #[tokio::test]
    async fn accepted_connections_send_without_delay() {
        let listener = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, _) = Crowd::new(1).accept(listener.accept().await.unwrap().0, ()).await.unwrap();
        assert!(stream.nodelay().unwrap());
    }

    #[test]
    fn a_site_of_many_networks_leaves_places_for_others() {
        let (crowd, from) = (Crowd::new(2), |text: String| text.parse::<IpAddr>().unwrap());
        let inside = |network: usize| crowd.enter(from(format!("2001:db8:1:{network}::1")));
        let taken: Vec<Place> = (0..2 * SITE_FACTOR).map(|network| inside(network).unwrap()).collect();
        assert!(inside(taken.len()).is_err(), "one customer has 65,536 networks");
        assert!(crowd.enter(from("2001:db8:2::1".into())).is_ok());
    }
}
