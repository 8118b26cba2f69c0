//! What keeps reads from starving others or leaking by their timing.

use std::sync::mpsc;
use std::time::Duration;

use cresset_gateway::Caller;
use cresset_hub::access::prefetch;
use cresset_policy::Surface;
use cresset_protocol::ids::ObjectUuid;
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::time::timeout;

use super::*;

const DEADLINE: Duration = Duration::from_secs(60);

fn account(bench: &Bench) -> Arc<cresset_gateway::accounts::Account> {
    bench.account(AccountKind::Organisation, &[]);
    bench.accounts.snapshot().all().next().unwrap().clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_disconnects_keeps_its_permit_while_the_read_goes_on() {
    let (bench, permits) = (Bench::open().await, Arc::new(Semaphore::new(1)));
    let ((begin, begun), (end, ended)) = (oneshot::channel(), mpsc::channel::<()>());
    let caller = Caller::new(account(&bench), permits.clone().acquire_owned().await.ok());
    let gateways = bench.gateways(&GatewayConfig::default());
    let read = gateways.misp.events().read(caller, Surface::Misp, move |_| {
        begin.send(()).unwrap();
        ended.recv().unwrap();
    });
    tokio::select! {
        _ = read => panic!("the read has not ended"),
        begun = begun => begun.unwrap(),
    }
    assert!(permits.try_acquire().is_err(), "the next request would run beside this one");
    end.send(()).unwrap();
    assert!(timeout(DEADLINE, permits.acquire()).await.is_ok(), "the permit is lost");
}

#[tokio::test(flavor = "multi_thread")]
async fn objects_are_classified_before_anybody_asks() {
    let bench = Bench::open().await;
    bench.publish(layered()).await;
    let access = bench.gateways(&GatewayConfig::default()).context.access;
    let (arrivals, request) = (watch::Sender::new(0), Arc::new(()));
    let reader = access.reader(account(&bench).principal(), Surface::Misp, Arc::downgrade(&request));
    let is_cached = |uuid: &str| {
        let handle = reader.current(&ObjectUuid::parse_hyphenated(uuid).unwrap()).unwrap().unwrap();
        reader.cached_visibility(&handle).is_some()
    };
    let until_cached = async |uuid: &str| {
        while !is_cached(uuid) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    assert!(!is_cached(LAYERED));
    let task = tokio::spawn(prefetch(access.clone(), arrivals.subscribe()));
    assert!(timeout(DEADLINE, until_cached(LAYERED)).await.is_ok(), "stored before the start");
    bench.publish(event(SECRET, SECRET_TITLE, "tlp:amber+strict")).await;
    assert!(timeout(DEADLINE, until_cached(SECRET)).await.is_ok(), "stored since");
    task.abort();
}
