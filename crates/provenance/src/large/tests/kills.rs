//! Kills a child process with SIGKILL while it stores large values. Each value must be complete or absent, with no orphaned pieces.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};
use std::time::Duration;

use super::*;

const CHILD_DIR: &str = "CRESSET_LARGE_KILL_TEST_DIR";
const CHILD_ROUND: &str = "CRESSET_LARGE_KILL_TEST_ROUND";
const KILLS: u8 = 8;

/// The entry point of the child process. Prints a line for each stored value.
#[test]
fn child() {
    let Ok(dir) = std::env::var(CHILD_DIR) else { return };
    let round: u8 = std::env::var(CHILD_ROUND).unwrap().parse().unwrap();
    let store = open(Path::new(&dir));
    println!("\nbegins");
    for n in round * 16..round * 16 + 16 {
        let whole = bytes(n, LARGE);
        let values = vec![with_envelope(n, spooled(&store, &whole)), with_object(n, written(&store, n, &whole))];
        store.receive(values).unwrap();
        println!("\nstored {n}");
    }
}

#[test]
fn kills_leave_whole_values_or_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let mut stored = 0;
    for round in 0..KILLS {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["large::tests::kills::child", "--exact", "--nocapture"])
            .env(CHILD_DIR, dir.path())
            .env(CHILD_ROUND, round.to_string())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let begun = lines.by_ref().map_while(Result::ok).any(|line| line == "begins");
        assert!(begun, "the child did not start");
        std::thread::sleep(Duration::from_micros(u64::from(round) * 7_919 % 60_000));
        child.kill().unwrap();
        child.wait().unwrap();
        let said = |line: String| line.strip_prefix("stored ").map(|n| n.parse::<u8>().unwrap());
        let acknowledged: Vec<u8> = lines.map_while(Result::ok).filter_map(said).collect();

        let store = open(dir.path());
        let mut there = 0;
        for n in 0..round * 16 + 16 {
            let whole = bytes(n, LARGE);
            let envelope = store.envelopes.envelope(&digest(n)).unwrap();
            let payload =
                store.objects.object(&object(n)).unwrap().map(|_| store.objects.payload(&object(n)).unwrap().unwrap());
            assert_eq!(envelope.is_some(), payload.is_some(), "{n}");
            assert!(envelope.is_some() || !acknowledged.contains(&n), "{n} was stored");
            there += usize::from(envelope.is_some());
            assert!(
                envelope.is_none_or(|envelope| envelope == whole) && payload.is_none_or(|payload| *payload == whole)
            );
        }
        assert_eq!(piece_rows(&store), there * 2 * ROWS);
        assert!(there >= stored + acknowledged.len());
        stored = there;
    }
}
