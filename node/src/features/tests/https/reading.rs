//! Reads must not starve other requests, or keep erased content in memory.

use std::sync::mpsc;
use std::time::Duration;

use cresset_gateway::Caller;
use cresset_hub::access::{Memo, OutputTarget};
use cresset_protocol::ids::ObjectUuid;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::timeout;

use super::*;

const DEADLINE: Duration = Duration::from_secs(60);

fn account(bench: &Bench) -> Arc<cresset_gateway::accounts::Account> {
    bench.account(AccountKind::Organisation, &[]);
    bench.accounts.snapshot().all().next().unwrap().clone()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_disconnects_keeps_its_permit_while_the_read_goes_on() {
    let bench = Bench::open().await;
    let permits = Arc::new(Semaphore::new(1));
    let (begin, begun) = oneshot::channel();
    let (end, ended) = mpsc::channel::<()>();
    let caller = Caller::new(account(&bench), permits.clone().acquire_owned().await.ok());
    let features = bench.features(&GatewayConfig::default());
    let read = features.misp.event_service().run_as_caller(caller, OutputTarget::INTERACTIVE, move |_| {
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
async fn what_is_cached_of_an_erased_object_is_dropped() {
    struct Derived;
    impl Memo for Derived {
        fn heap_bytes(&self) -> usize {
            0
        }
    }
    let bench = Bench::open().await;
    bench.publish(layered()).await;
    let access = bench.features(&GatewayConfig::default()).context.access;
    let request = Arc::new(());
    let reader = access.reader(account(&bench).principal(), OutputTarget::INTERACTIVE, Arc::downgrade(&request));
    let handle = reader.current_handle(&ObjectUuid::parse_hyphenated(LAYERED).unwrap()).unwrap().unwrap();
    reader.derive_cached(&handle, |_| Some(Derived)).unwrap().unwrap();
    let is_cached = || reader.derive_cached::<Derived>(&handle, |_| None).unwrap().is_some();
    assert!(is_cached());
    let task = cresset_tasks::spawn(access.clone().run_eviction_loop());
    bench.alone.node.services.store.objects.erase_object(&handle.object).unwrap();
    let evicted = async {
        while is_cached() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    assert!(timeout(DEADLINE, evicted).await.is_ok());
    task.abort();
}
