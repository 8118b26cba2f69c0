//! Joining by invitation, and what each attacker of the threat model can and cannot do. The hub's own checks are in the guide.

use std::fs;

use cresset_protocol::ids::{SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::membership::invitation::JoinProgress;
use cresset_protocol::membership::packet::{Packet, PartKind};
use cresset_protocol::membership::proposals::ProposalMessage;
use cresset_protocol::membership::spoken::format_code;

use crate::mailbox::{fetch, replace_service};
use crate::support::now;
use crate::support::service::{Connected, renewal};

fn waiting(signed: u32) -> Result<JoinProgress, String> {
    Ok(JoinProgress::Waiting { signed, quorum: 2 })
}

#[test]
fn two_officers_admit_the_first_two_hubs_without_a_file() {
    let mut connected = Connected::found();
    let hubs = ["AT", "EE"].map(|country| connected.answer(&connected.invite(1, country), country));
    hubs.iter().for_each(|hub| assert_eq!(connected.join(hub), waiting(0)));
    connected.restart_service();

    let codes = format!("continue --evidence ../plan.toml --code {} --code {}", hubs[0].code, hubs[1].code);
    assert!(connected.run(2, &codes, "yes\n", 0).contains("Signed version 1"));
    assert_eq!(connected.join(&hubs[0]), waiting(1));

    let shown = connected.run(3, &codes, "yes\n", 0);
    assert!(shown.contains("Version 1 is valid") && !shown.contains("give exchange"), "{shown}");
    for invited in &hubs {
        assert_eq!(connected.join(invited), Ok(JoinProgress::Admitted));
        assert_eq!(connected.service.certificates(&renewal(&invited.hub, now())).0, 200);
    }

    let history = connected.run(1, "roster history", "", 0);
    assert!(history.contains("signed by officer-2, officer-3"), "{history}");
    assert!(history.contains("ee.hub.example approved by the signers"), "{history}");
}

#[test]
fn the_code_is_never_shown_and_a_misheard_group_is_asked_again() {
    let connected = Connected::found();
    let invited = connected.answer(&connected.invite(1, "AT"), "AT");
    connected.join(&invited).unwrap();

    let (first, second) = (&invited.code[..6], &invited.code[7..13]);
    let seven_groups = &invited.code[..48];
    assert!(connected.run(2, &format!("continue --code {seven_groups}"), "", 2).contains("mistyped"));

    let slips = format!("{second}-{first}\n{seven_groups}\nO{}", &invited.code[1..]);
    let shown = connected.run(2, "continue", &format!("{slips}\n{}\nyes\n", invited.code), 0);
    assert_eq!(shown.matches("a code has 8 groups").count(), 2, "{shown}");
    assert!(shown.contains("of the digits is wrong") && shown.contains("Signed version 1"), "{shown}");

    let digest = data_encoding::HEXLOWER.encode(&invited.hub.body.digest()[..8]);
    assert!(!shown.contains(&digest) && !shown.contains(&invited.code[..13].replace('-', " ")), "{shown}");
}

#[test]
fn officers_who_call_at_the_same_time_sign_the_same_proposal() {
    let connected = Connected::found();
    let invited = connected.answer(&connected.invite(1, "AT"), "AT");
    connected.join(&invited).unwrap();

    let with_code = format!("continue --code {}", invited.code);
    let colleague = || drop(connected.run(1, &with_code, "yes\n", 0));
    let shown = connected.run_with_pause(2, "continue", "its code:", colleague, &format!("{}\nyes\n", invited.code));
    assert!(shown.contains("Version 1 is valid") && !shown.contains("you are the author"), "{shown}");

    assert!(connected.run(3, &with_code, "", 0).contains("No code was needed"));
}

#[test]
fn approvals_do_not_replace_the_code() {
    let connected = Connected::found();
    let invited = connected.answer(&connected.invite(1, "AT"), "AT");
    connected.join(&invited).unwrap();
    fs::write(connected.consortium.path("request"), &invited.message.request).unwrap();
    assert!(connected.run(1, "approve ../request", "", 2).contains("admitted by its code"));
    assert!(connected.json(1, "review ../request")["digest"].is_null());

    for role in ["officer-1", "officer-2"] {
        let approval = connected.consortium.approval(&invited.hub.body, role, |_| {});
        fs::write(connected.consortium.path(&format!("{role}.approval")), approval.to_bytes()).unwrap();
    }
    let next = "roster next --request ../request --approval ../officer-1.approval --approval ../officer-2.approval";
    assert!(connected.run(1, next, "", 2).contains("admitted by its code"));

    let shown = connected.run(1, "continue ../officer-1.approval ../officer-2.approval", "yes\nyes\n", 0);
    assert!(!shown.contains("Sign version"), "{shown}");
}

#[test]
fn an_offline_officer_admits_an_invited_hub_by_packet() {
    let mut connected = Connected::found();
    connected.service.stop();
    let invited = connected.answer(&connected.invite(1, "AT"), "AT");
    fs::write(connected.consortium.path("request"), &invited.message.request).unwrap();

    let answers = format!("{}\nyes\n", invited.code);
    assert!(connected.run(2, "--offline continue ../request", &answers, 9).contains("invitation is unknown"));
    assert!(connected.run(1, "--offline continue ../request", &answers, 0).contains("give exchange/officer-1.packet"));
    let shown = connected.run(2, "--offline continue ../officer-1/exchange/officer-1.packet", &answers, 0);
    assert!(shown.contains("Version 1 is valid") && shown.contains("to issuing"), "{shown}");
}

#[test]
fn an_expired_replaced_or_altered_invitation_is_refused_with_its_cause() {
    let connected = Connected::found();
    let first = connected.invite(1, "AT");
    let second = connected.invite(2, "AT");
    assert!(connected.join(&connected.answer(&first, "replaced")).unwrap_err().contains("a newer one has replaced it"));

    let mut old = second.clone();
    old.terms.created = UnixSeconds(now().0 - 14 * SECONDS_PER_DAY);
    assert!(connected.join(&connected.answer(&old, "late")).unwrap_err().contains("has expired"));

    let mut altered = second.clone();
    altered.terms.designation = [7; 32];
    assert!(connected.join(&connected.answer(&altered, "altered")).unwrap_err().contains("is unknown"));
    assert_eq!(connected.join(&connected.answer(&second, "AT")), waiting(0));
}

#[test]
fn a_thief_can_post_a_request_but_neither_read_the_roster_nor_match_the_code() {
    let connected = Connected::found();
    let invitation = connected.invite(1, "AT");
    let [thief, operator] = ["thief", "AT"].map(|name| connected.answer(&invitation, name));
    assert_eq!(connected.join(&thief), waiting(0));
    assert!(connected.join(&operator).unwrap_err().contains("another request has used the invitation"));

    assert_eq!(connected.service.ask("POST", "/v1/exchange", &ProposalMessage::default().to_bytes()).0, 403);
    for route in ["/v1/rosters/0", "/v1/welcome", "/v1/policy"] {
        assert_eq!(connected.service.ask("POST", route, &renewal(&thief.hub, now()).to_bytes()).0, 403, "{route}");
    }

    // The officer calls the real operator.
    assert!(connected.run(2, "continue", &format!("{}\nyes\n", operator.code), 9).contains("reject DOMAIN"));
    connected.run(2, "reject at.hub.example --reason stolen", "", 0);
    assert!(connected.join(&thief).unwrap_err().contains("`officer-2` has rejected"));
    connected.run(3, &format!("continue --code {}", thief.code), "yes\n", 9);

    assert_eq!(connected.join(&connected.answer(&connected.invite(1, "AT"), "again")), waiting(0));
    assert_eq!(connected.version(), 0);
}

#[test]
fn a_forged_invitation_does_not_pass_the_operators_call() {
    let [real, forged] = [(); 2].map(|()| Connected::found());
    let victim = forged.answer(&forged.invite(1, "AT"), "AT");
    assert_eq!(forged.join(&victim), waiting(0));

    // Even the victim's own keys have another code in the real consortium.
    let invitation = real.invite(1, "AT");
    real.join(&real.answer(&invitation, "forger")).unwrap();
    let mut relayed = victim.hub.body.clone();
    relayed.consortium = invitation.terms.consortium;
    assert_ne!(format_code(&relayed.digest()), format_code(&victim.hub.body.digest()));

    assert!(real.run(2, &format!("continue --code {}", victim.code), "yes\n", 9).contains("belongs to no request"));
}

#[test]
fn a_dishonest_service_admits_nobody_and_gets_no_second_signature() {
    let mut connected = Connected::found();
    let invited = connected.answer(&connected.invite(1, "AT"), "AT");
    connected.join(&invited).unwrap();
    connected.run(1, &format!("continue --code {}", invited.code), "yes\n", 0);
    let honest = fetch(&connected);

    // It hides the request, so that the next officer might sign without the call.
    let service = replace_service(&mut connected);
    let parts = honest.parts.iter().filter(|part| part.kind != PartKind::JOIN_REQUEST).cloned().collect();
    *service.lock().unwrap() = ProposalMessage { parts, ..honest.clone() };
    let shown = connected.run(2, "continue", "yes\nyes\n", 0);
    assert!(shown.contains("Not signed: version 1 adds at.hub.example") && !shown.contains("Signed"), "{shown}");

    // It shows the first officer a rival proposal in place of their own.
    *service.lock().unwrap() = ProposalMessage::default();
    connected.run(3, "--offline roster next --renew", "", 0);
    connected.run(3, "--offline continue", "yes\n", 0);
    let rival = fs::read(connected.consortium.path("officer-3/exchange/officer-3.packet")).unwrap();
    service.lock().unwrap().parts = Packet::from_bytes(&rival).unwrap().parts().cloned().collect();
    fs::remove_file(connected.consortium.path("officer-1/exchange/officer-1.packet")).unwrap();
    assert!(connected.run(1, "continue", "yes\n", 9).contains("has already signed version 1"));
}

#[test]
fn one_officer_can_invite_but_not_admit() {
    let connected = Connected::found();
    let invited = connected.answer(&connected.invite(1, "AT"), "AT");
    connected.join(&invited).unwrap();
    for _ in 0..2 {
        connected.run(1, &format!("continue --code {}", invited.code), "yes\n", 0);
    }

    // Answering yes to everything does not replace the code.
    assert!(connected.run(2, "continue", "yes\nyes\nyes\n", 0).contains("Not signed"));
    assert_eq!(connected.join(&invited), waiting(1));
    assert_eq!(connected.service.certificates(&renewal(&invited.hub, now())).0, 403);
}
