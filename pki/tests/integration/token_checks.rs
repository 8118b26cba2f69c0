//! Each offline token must sign once a year, or the officers are warned.

use std::fs;

use cresset_protocol::membership::packet::PartKind;
use serde_json::Value;

use crate::support::machines::Machines;

/// The roles whose check `holder` is warned of.
fn list_due_roles(machines: &Machines, holder: &str) -> Vec<String> {
    let status: Value = serde_json::from_str(&machines.expect(holder, "--json status", 0).0).unwrap();
    let due = status["expiry"].as_array().unwrap().iter().filter(|deadline| deadline["due"] == true);
    let roles = due.filter_map(|deadline| deadline["what"].as_str()?.strip_prefix("token check of "));
    let mut roles: Vec<_> = roles.map(str::to_owned).collect();
    roles.sort();
    roles
}

#[test]
fn only_a_valid_signature_of_the_token_moves_its_deadline() {
    let mut machines = Machines::founded();
    assert!(list_due_roles(&machines, "officer-3").is_empty());
    machines.go_to_day(340);
    assert_eq!(list_due_roles(&machines, "officer-3"), ["officer-1", "officer-2", "officer-3", "root"]);

    // Renewing the roster counts for its signers.
    machines.run("officer-3", "continue");
    machines.pass("officer-1", "continue");
    assert_eq!(list_due_roles(&machines, "officer-1"), ["officer-2", "root"]);

    assert!(machines.expect("root", "token check", 5).1.contains("the signed roster is missing"));
    machines.run("root", "token check ../officer-1/exchange/officer-1.packet");
    let packet = machines.last_packet();
    assert_eq!(packet.parts().last().unwrap().kind, PartKind::TOKEN_CHECK);
    let mut damaged = packet.to_bytes();
    *damaged.last_mut().unwrap() ^= 1;
    fs::write(machines.consortium.path("officer-1/exchange/root.packet"), damaged).unwrap();
    assert_eq!(list_due_roles(&machines, "officer-1"), ["officer-2", "root"]);

    machines.pass("officer-2", "token check");
    machines.pass("officer-1", "continue");
    assert!(list_due_roles(&machines, "officer-1").is_empty());

    // A token that has lost its key fails, and the deadline returns.
    machines.go_to_day(680);
    fs::remove_dir_all(machines.consortium.path("root/keys")).unwrap();
    assert!(machines.expect("root", "token check", 7).1.contains("is this the right token?"));
    assert!(list_due_roles(&machines, "root").contains(&"root".to_owned()));
}
