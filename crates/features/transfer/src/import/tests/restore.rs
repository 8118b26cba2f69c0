//! Tests with a sender whose ledger was rolled back by a restore.

use cresset_hub::tables::Table;
use cresset_protocol::ids::LeafIndex;

use super::*;

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_blind_withdrawal_works_before_and_after_its_object_arrives() {
        let (sender, receiver, first) = start().await;
        let log = sender.hub.hub.services.log.clone();
        receiver.deliver(&[&first, &sender.publish(1).await, &sender.publish(2).await]);
        let late = sender.publish(3).await;

        let (hub, folder) = sender.stop().await;
        for number in [2, 3] {
            let order = LocalWithdrawalRequest {
                uuid: uuid(number),
                class: Class::LegalOrder,
                reason: "a court".into(),
                by: "a test".into(),
            };
            block_in_place(|| hub.context.withdrawals.withdraw(&order)).unwrap();
        }
        let ledger = hub.context.storage.open(Table::TransferExports);
        ledger.commit_changes(ledger.list_names("").unwrap().into_iter().map(|name| (name, None))).unwrap();
        for (index, opening) in log.store().logs.openings(&log.id, LeafIndex(0), 1_000).unwrap() {
            if cresset_federation::TransferShare::decode(&opening.share).is_ok() {
                log.store().logs.erase_opening(&log.id, index).unwrap();
            }
        }
        let sender = Sender::run(hub, folder);
        let blind = sender.take(|status| status.files == 1).await;

        // During the emergency stop the resend file is not fully imported, so the late file is still needed.
        receiver.stop_releases(true);
        assert_eq!(receiver.deliver(&[&blind, &late]).waiting.len(), 1);
        receiver.stop_releases(false);
        assert_eq!((warning(&receiver.after(0)).as_str(), receiver.serves()), ("", vec![1]));
        assert_eq!(
            receiver.hub.context.withdrawals.latest_withdrawal_class(&uuid(2)).unwrap(),
            Some(Class::LegalOrder)
        );
    }
}
