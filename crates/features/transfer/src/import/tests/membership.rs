//! A partner's hub that its own officers have suspended or removed, and that goes on sending.

use cresset_protocol::membership::roster::HubStatus;

use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_taken_from_a_removed_sender() {
    let (sender, receiver, first) = start().await;
    receiver.deliver(&[&first]);
    let roster = sender.hub.context.hub.membership().roster.clone();
    let mut body = roster.body().clone();
    body.version.0 += 1;
    body.predecessors = vec![roster.digest()];
    body.hubs.iter_mut().find(|hub| hub.id == sender.hub.context.hub.id()).unwrap().status = HubStatus::Removed;
    let status = block_in_place(|| {
        receiver.transfers.import_roster_or_suspension("north", &sender.hub.hub.signed_roster(&body))
    });
    assert!(status.unwrap().paused.unwrap().contains("no longer a member"));
    receiver.deliver(&[&sender.publish(1).await]);
    assert_eq!((receiver.after(10).set_aside.len(), receiver.serves()), (1, Vec::new()));

    // A restore brings the earlier chain back.
    let log = &sender.hub.hub.services.log;
    let rows = PartnerStore::new(&receiver.hub.context.storage, log.consortium);
    rows.save_state_and_changes(
        &rows.load_state().unwrap(),
        ImportChanges { chain: Some(&log.membership.chain()), ..ImportChanges::default() },
    )
    .unwrap();
    drop(rows);
    let receiver = receiver.restart().await;
    let status = receiver.deliver(&[&sender.publish(2).await]);
    assert!(receiver.serves().is_empty() && status.paused.is_some(), "{status:?}");
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn only_withdrawals_are_taken_from_a_suspended_sender() {
        let (sender, receiver, first) = start().await;
        receiver.deliver(&[&first, &sender.publish(1).await]);
        let import = |file: &[u8]| block_in_place(|| receiver.transfers.import_roster_or_suspension("north", file));
        let statement = |signer: &TestGateway| codec::encode(&signer.hub.suspension(sender.hub.context.hub.id(), 600));
        for invalid in [b"text".to_vec(), statement(&receiver.hub)] {
            assert!(import(&invalid).unwrap_err().message.contains("not a valid roster or suspension"));
        }
        assert!(import(&statement(&sender.hub)).unwrap().paused.unwrap().contains("token reported lost"));

        let receiver = receiver.restart().await;
        let status = receiver.deliver(&[&sender.publish(2).await, &sender.withdraw(1).await]);
        assert!(receiver.serves().is_empty() && warning(&status).contains("is suspended"), "{status:?}");
        assert_eq!((warning(&receiver.after(600)).as_str(), receiver.serves()), ("", vec![2]));
    }
}
