//! Creates, names and prunes backups. Used both by the running hub and by offline commands.

use std::path::Path;

use cresset_crypto::Verifier;
use cresset_hub::catalog::unreadable;
use cresset_hub::state::clock::load_confirmed_time;
use cresset_hub::state::data_dir::{DataDir, DataDirError, is_state_file};
use cresset_hub::state::escrow::EscrowSeal;
use cresset_hub::state::folder::StateDirectory;
use cresset_hub::state::journal;
use cresset_hub::suppression::{copy_to_backups, count_entries_in_backups};
use cresset_hub::tables::Table;
use cresset_hub::text::format_utc_time;
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_protocol::ids::{LogId, UnixSeconds};
use cresset_provenance::backup::{
    BackupCheck, BackupManifest, BackupOutcome, RestoreOutcome, discard_unfinished_backups, latest, other_key_copies,
    prune_backups, verify_backup,
};
use cresset_provenance::{Store, StoreError};

use super::types::{BackupResponse, PrunedBackups};

/// Directories next to the database that are also backed up: roster and certificates, wrapped keys, accounts.
const FOLDERS: [&str; 3] = ["roster", "keys", "national"];

/// The file next to the database with the time of the last complete backup, for monitoring. PostgreSQL has a row instead.
const LAST_BACKUP: &str = "last-backup";

/// A file in a backup's folder that says what was already damaged when it was made.
const SOURCE_DAMAGE: &str = "source-damage.txt";

/// When the last good backup was made.
pub fn read_last_backup_time(store: &Store) -> Option<u64> {
    if store.is_postgres() {
        return parse_backup_time(&Table::LastBackup.open(store).get("").ok()??);
    }
    read_last_backup_time_beside(store.path())
}

/// [`read_last_backup_time`] for the embedded database at this path, without opening it.
pub fn read_last_backup_time_beside(database: &Path) -> Option<u64> {
    parse_backup_time(&std::fs::read(database.with_file_name(LAST_BACKUP)).ok()?)
}

fn parse_backup_time(text: &[u8]) -> Option<u64> {
    str::from_utf8(text).ok()?.trim().parse().ok()
}

fn set_last_backup_time(store: &Store, time: UnixSeconds) -> std::io::Result<()> {
    let text = format!("{}\n", time.0);
    match store.is_postgres() {
        true => Table::LastBackup.open(store).set("", text.as_bytes()).map_err(std::io::Error::other),
        false => std::fs::write(store.path().with_file_name(LAST_BACKUP), text),
    }
}

/// Writes a backup of the hub's database, keys and attachments into `directory`, and returns its size and any
/// warnings. It deliberately omits the fence, the record of the last log state that the hub signed: by comparing
/// with that record, a hub detects that it was restored to an older state.
///
/// If the backup is good, those older than `keep_s` are deleted. If it fails, it is removed.
pub fn back_up(
    store: &Store,
    data_dir: &DataDir,
    attachments: &Path,
    directory: &Path,
    now: UnixSeconds,
    keep_s: Option<u64>,
) -> Result<BackupResponse, StoreError> {
    let name = format_backup_name(now);
    let outcome = write_and_check_backup(store, data_dir, attachments, directory, &name, now, keep_s);

    let failed = outcome.is_err().then_some(name.as_str());
    if let Err(error) = discard_unfinished_backups(directory, failed) {
        tracing::warn!(%error, "cannot remove what an unfinished backup has left");
    }
    outcome
}

fn write_and_check_backup(
    store: &Store,
    data_dir: &DataDir,
    attachments: &Path,
    directory: &Path,
    name: &str,
    now: UnixSeconds,
    keep_s: Option<u64>,
) -> Result<BackupResponse, StoreError> {
    // A backup holds the store, the folders beside it, and the keys that are kept on disk.
    let paths = FOLDERS.map(|folder| (folder, store.path().with_file_name(folder)));
    let mut folders: Vec<(&str, &Path)> = paths.iter().map(|(folder, path)| (*folder, path.as_path())).collect();
    folders.extend(data_dir.software_keys().folders());

    // A store that rejects writes must still be backed up. If the error matters, copying the attachments reports it again.
    let _ = cresset_attachments::backup::register_directory(store, directory);
    let BackupOutcome { manifest, new_bytes } =
        store.back_up_selected(directory, name, &folders, &belongs_in_backup, now)?;
    let attachment_copy = cresset_attachments::backup::back_up_and_prune(store, attachments, directory);

    // Also save what was erased and what operators decided, which a restore must not undo.
    let mut shortcomings = back_up_erasures_and_actions(store, data_dir, directory, name, now);
    shortcomings.extend(describe_escrow_problem(data_dir, &directory.join(name), now));
    shortcomings.extend(describe_roster_archive_problem(data_dir, now));

    // The rest of the backup is worth keeping even if the attachments do not fit.
    shortcomings.extend(
        attachment_copy.as_ref().err().map(|error| format!("attachments are missing: {}", error.problem().one_line())),
    );
    let attachment_copy = attachment_copy.unwrap_or_default();

    // Only a backup that was read back counts as good, and may replace older ones.
    let check = verify_backup(directory, name);
    if manifest.has_data_keys() && !check.faults.is_empty() {
        let source = std::io::Error::other(format!("the new backup is not whole: {}", check.faults.join("; ")));
        return Err(StoreError::Io { path: directory.to_owned(), source });
    }
    shortcomings.extend(find_and_note_source_damage(store, &manifest, &directory.join(name))?);
    let is_good = shortcomings.is_empty();

    let mut warnings = shortcomings;
    if is_good && let Err(error) = set_last_backup_time(store, now) {
        warnings.push(format!("the backup is complete, but its time cannot be recorded for monitoring: {error}"));
    }
    let pruned = match keep_s {
        Some(keep_s) if is_good => prune_or_warn(store, directory, &check, keep_s, &mut warnings),
        Some(_) => {
            warnings.push("no backup was deleted, because this one cannot replace them".to_owned());
            None
        }
        None => None,
    };
    warnings.extend(list_directory_warnings(directory, name)?);

    Ok(BackupResponse {
        faulty: !is_good,
        warnings,
        pruned,
        files: check.files + attachment_copy.files,
        bytes: check.bytes + attachment_copy.bytes,
        ..build_backup_response(directory, name, &manifest, new_bytes + attachment_copy.new_bytes)
    })
}

/// Whether a file in a folder of the backup is the hub's own, and no key in the clear. An operator may keep any secret
/// in these folders, and the store has an encrypted copy of the HTTPS key.
fn belongs_in_backup(folder: &str, path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    if name.ends_with(".pem") && std::fs::read_to_string(path).is_ok_and(|text| text.contains("PRIVATE KEY")) {
        return false;
    }
    !FOLDERS.contains(&folder) || is_state_file(folder, &name)
}

/// Lists the damage that a backup has copied from the store. No digest reveals it, so it is noted in the backup's
/// `folder` for later checks.
fn find_and_note_source_damage(
    store: &Store,
    manifest: &BackupManifest,
    folder: &Path,
) -> Result<Vec<String>, StoreError> {
    let mut damage = Vec::from_iter(describe_unreadable_content(store, manifest));
    damage.extend(describe_database_damage(store));

    if !damage.is_empty() {
        let path = folder.join(SOURCE_DAMAGE);
        std::fs::write(&path, damage.join("\n") + "\n").map_err(|source| StoreError::Io { path, source })?;
    }
    Ok(damage)
}

/// Says so if the hub knew of damage when it made the backup `name`.
pub fn describe_noted_source_damage(directory: &Path, name: &str) -> Option<String> {
    let is_noted = directory.join(name).join(SOURCE_DAMAGE).exists();
    is_noted.then(|| format!("it is a copy of a damaged database; see {name}/{SOURCE_DAMAGE}"))
}

/// Warns if objects in the backup cannot be decrypted.
fn describe_unreadable_content(store: &Store, manifest: &BackupManifest) -> Option<String> {
    if !manifest.has_data_keys() {
        return Some("erase/kek is missing: no object in this backup can be read; keep the earlier backups".to_owned());
    }

    // What could not be read earlier may have been received again, or deleted.
    let counts = store.recheck_unreadable().unwrap_or_else(|_| store.unreadable());
    let loss = unreadable::describe_unreadable_counts(counts)?;
    Some(format!("{loss}, in this backup too; keep the earlier backups"))
}

/// Warns if the files that were copied are damaged. A backup of PostgreSQL has read each row already.
fn describe_database_damage(store: &Store) -> Option<String> {
    if store.is_postgres() {
        return None;
    }
    let cause = store.read_every_row().err()?.problem().one_line();
    Some(format!("this backup is a copy of a damaged database; keep the earlier backups: {cause}"))
}

/// Copies erasures and operator actions, so that they also survive the restore of an earlier backup in this
/// directory, and notes their extent in the backup `name`. Returns a warning for each failure.
fn back_up_erasures_and_actions(
    store: &Store,
    data_dir: &DataDir,
    directory: &Path,
    name: &str,
    now: UnixSeconds,
) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Err(error) = copy_to_backups(store, directory) {
        warnings.push(format!("restoring an earlier backup could bring back data that was erased since: {error}"));
    }
    if let Err(error) = journal::back_up(data_dir.fence_dir(), directory, now) {
        warnings.push(format!("restoring an earlier backup may undo later operator actions: {error}"));
    }
    if let Err(error) = BackupInventory::measure(directory).and_then(|found| found.write(&directory.join(name))) {
        warnings.push(format!("the copies of erasures and operator actions cannot be verified: {error}"));
    }
    warnings
}

/// Says if an old roster is damaged or missing. The backup has the same files, and a start would not notice.
fn describe_roster_archive_problem(data_dir: &DataDir, now: UnixSeconds) -> Option<String> {
    let chain = data_dir.load_roster_chain(now, &Verifier).ok()?;
    let error = data_dir.verify_roster_archive(&chain).err()?;
    Some(format!("{error}; run `cresset roster import` with the officers' roster file, and back up again"))
}

/// Warns if the escrow in the folder `backup` is not as the operator has chosen.
fn describe_escrow_problem(data_dir: &DataDir, backup: &Path, now: UnixSeconds) -> Option<String> {
    let wrapped_kek = std::fs::read(backup.join("erase/kek")).ok();
    let seal = EscrowSeal::load_complete(&StateDirectory::from(&backup.join("keys")), wrapped_kek.as_deref());
    match (data_dir.wants_escrow, seal) {
        (true, Err(error)) => Some(format!(
            "this backup cannot replace a lost token: {error}. Keep the earlier backups, and run `cresset doctor`"
        )),
        (false, Ok(_)) => {
            Some("the recovery file still opens this backup; escrow ends when the hub next starts".to_owned())
        }
        (true, Ok(seal)) => match roster_lists_other_recovery_key(data_dir, &seal, now) {
            Ok(false) => None,
            Ok(true) => {
                Some("the recovery key in the roster does not open this backup; run `cresset doctor`".to_owned())
            }
            Err(error) => Some(format!("cannot compare the escrow with the roster: {error}. Run `cresset doctor`")),
        },
        (false, Err(_)) => None,
    }
}

fn roster_lists_other_recovery_key(
    data_dir: &DataDir,
    seal: &EscrowSeal,
    now: UnixSeconds,
) -> Result<bool, DataDirError> {
    let roster = data_dir.load_roster_chain(now, &Verifier)?.effective();
    let hub = data_dir.load_manifest()?.value().hub;
    Ok(roster.hub(&hub).is_some_and(|entry| entry.recovery_key != *seal.recovery_key()))
}

/// Warns of what lies beside the backup `name`: one that seems newer, and old data keys.
fn list_directory_warnings(directory: &Path, name: &str) -> Result<Vec<String>, StoreError> {
    let mut warnings = Vec::new();
    if let Ok((last, _)) = latest(directory)
        && last != name
    {
        warnings.push(format!(
            "`cresset hub restore` would take {last} for the newest backup. Make that folder writable, or move it away"
        ));
    }
    for path in other_key_copies(directory, name)? {
        warnings.push(format!(
            "{} holds data keys of earlier backups that this hub no longer has. Erasures do not apply to it: delete it with those backups",
            path.display()
        ));
    }
    Ok(warnings)
}

/// Warnings about data that a restore did not recover, and about later decisions that it undid.
pub fn list_restore_warnings(restored: &RestoreOutcome, data_dir: &Path) -> Vec<String> {
    let mut warnings = Vec::new();

    // Some data is neither in the backup nor left on this disk.
    if !restored.manifest.has_data_keys() && !data_dir.join("erase/kek").exists() {
        warnings.push(
            "this backup has no data keys, and erase/ is gone: its objects and drafts cannot be read. Before you start the hub, put a \
             copy of erase/ back, or run `cresset log fsck --repair` to get back what other hubs keep"
                .to_owned(),
        );
    }

    // Backup layout 1 contained neither the accounts nor the software keys.
    if restored.manifest.layout == 1 && !data_dir.join("national").exists() {
        warnings.push(
            "this backup has no accounts and no HTTPS certificate: add the accounts again and give clients the new certificate. Nor has \
             it the `software_keys` of a token without ML-DSA; such a hub only starts with a copy of that directory"
                .to_owned(),
        );
    }

    // The restore has undone later decisions.
    warnings.push(
        "items that were pending at the time of the backup are pending again: repeat any later `review reject`, `review \
         answer`, `review contribution reject` and `object withdrawals confirm`"
            .to_owned(),
    );
    if restored.data_keys {
        warnings.push(
            "the data keys are those of the backup: repeat any later `peer contacts state`, `peer contacts erase` and \
             `match refresh`. Publishes on hold do not go out"
                .to_owned(),
        );
    }

    // Some files were left alone, moved aside or found damaged.
    if !restored.kept.is_empty() {
        warnings.push(format!("kept as found on this disk, not taken from the backup: {}", restored.kept.join(", ")));
    }
    if let Some(path) = &restored.replaced_keys {
        let path = path.display();
        warnings
            .push(format!("erase/ lacked data keys of the backup and is now {path}; delete that once the hub works"));
    }
    for path in &restored.faulty_key_files {
        let path = path.display();
        warnings.push(format!("{path} is missing or damaged; `cresset log fsck` shows which objects cannot be read"));
    }

    warnings
}

/// Builds the API response for a backup.
pub fn build_backup_response(
    directory: &Path,
    name: &str,
    manifest: &BackupManifest,
    new_bytes: u64,
) -> BackupResponse {
    BackupResponse {
        directory: directory.display().to_string(),
        name: name.to_owned(),
        files: manifest.files.len() as u64,
        bytes: manifest.files.iter().map(|file| file.bytes).sum(),
        new_bytes,
        signed_size: manifest.head.map_or(0, |head| head.size.0),
        ..BackupResponse::default()
    }
}

/// Returns a backup name that sorts chronologically.
fn format_backup_name(now: UnixSeconds) -> String {
    let time = i64::try_from(now.0).ok().and_then(|seconds| jiff::Timestamp::from_second(seconds).ok());
    time.map_or_else(|| format!("{:020}", now.0), |time| time.strftime("%Y-%m-%dT%H%M%SZ").to_string())
}

const FILE: &str = "inventory";
const FILE_BYTES_MAX: usize = 128;

/// How much the journal and the list of erased values held when a backup was made.
///
/// All backups of a directory share those two, and later backups change them, so no manifest can have their digests.
/// But they only grow: a copy that holds less than a backup has noted is incomplete.
/// How much the journal and the list of erased values held when a backup was made.
///
/// All backups of a directory share those two, and later backups change them, so no manifest can have their digests.
/// But they only grow: a copy that holds less than a backup has noted is incomplete.
#[derive(Debug)]
pub struct BackupInventory {
    journal_entries: usize,
    /// Falls short if an entry is there, but outdated.
    journal_revision_sum: u128,
    suppression_entries: usize,
}

impl BackupInventory {
    /// Reads what `directory` holds now. Fails if an entry is damaged.
    pub fn measure(directory: &Path) -> Result<Self, DataDirError> {
        let revisions = journal::list_backup_revisions(directory)?;
        Ok(Self {
            journal_entries: revisions.len(),
            journal_revision_sum: revisions.into_iter().map(u128::from).sum(),
            suppression_entries: count_entries_in_backups(directory)?,
        })
    }

    /// Notes this inventory in the `folder` of a backup.
    fn write(&self, folder: &Path) -> Result<(), DataDirError> {
        let line = format!("{} {} {}\n", self.journal_entries, self.journal_revision_sum, self.suppression_entries);
        StateDirectory::from(folder).write(FILE, line.as_bytes())
    }

    /// Says what is lost since the backup in `folder` was made. Releases up to 0.4.0 noted nothing to compare with.
    pub fn list_losses_since(&self, folder: &Path) -> Vec<String> {
        let noted = match Self::read(folder) {
            Ok(Some(noted)) => noted,
            Ok(None) => return Vec::new(),
            Err(error) => return vec![error.to_string()],
        };

        let mut losses = Vec::new();
        if self.journal_entries < noted.journal_entries || self.journal_revision_sum < noted.journal_revision_sum {
            losses.push("the backups' journal/ lacks entries, so a restore may undo operator actions".to_owned());
        }
        if self.suppression_entries < noted.suppression_entries {
            losses.push("the backups' suppressed.cbor lacks entries, so a restore may undo erasures".to_owned());
        }
        losses
    }

    fn read(folder: &Path) -> Result<Option<Self>, DataDirError> {
        let Some(bytes) = StateDirectory::from(folder).read_optional(FILE, FILE_BYTES_MAX)? else { return Ok(None) };
        match Self::parse(&bytes) {
            Some(inventory) => Ok(Some(inventory)),
            None => Err(DataDirError::Damaged { path: folder.join(FILE), what: "the inventory of a backup" }),
        }
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let mut numbers = str::from_utf8(bytes).ok()?.strip_suffix('\n')?.split(' ');
        Some(Self {
            journal_entries: numbers.next()?.parse().ok()?,
            journal_revision_sum: numbers.next()?.parse().ok()?,
            suppression_entries: numbers.next()?.parse().ok()?,
        })
    }
}

/// How far the clock may be ahead of the stored evidence for it. Other hubs sign every ten minutes.
const EVIDENCE_AGE_MAX_S: u64 = 3_600;

/// Deletes the backups that are more than `keep_s` older than their `successor`. If that fails, adds a warning.
fn prune_or_warn(
    store: &Store,
    directory: &Path,
    successor: &BackupCheck,
    keep_s: u64,
    warnings: &mut Vec<String>,
) -> Option<PrunedBackups> {
    let cause = match prune_by_age(store, directory, successor, keep_s, warnings) {
        Ok(pruned) => return Some(pruned),
        Err(StoreError::Unusable(problem)) => problem.one_line(),
        Err(error) => error.with_causes(),
    };
    warnings.push(format!("the old backups cannot be deleted: {cause}"));
    None
}

fn prune_by_age(
    store: &Store,
    directory: &Path,
    successor: &BackupCheck,
    keep_s: u64,
    warnings: &mut Vec<String>,
) -> Result<PrunedBackups, StoreError> {
    let manifest = successor.manifest.as_ref().ok_or(StoreError::Inconsistent { what: "manifest of a backup" })?;

    // The confirmed time follows a wrong clock after a day, because erasure must not wait for ever. Backups can wait.
    let evidence = [load_confirmed_time(store)?, find_newest_peer_time(store, &manifest.identity.log)?];
    let Some(attested) = evidence.into_iter().flatten().min() else {
        return Err(StoreError::Unusable(Problem::hinted("nothing confirms this machine's clock", "start the hub")));
    };

    let mut now = manifest.created;
    if now.0.saturating_sub(attested.0) > EVIDENCE_AGE_MAX_S {
        now = attested;
        warnings.push(format!(
            "other hubs have not confirmed this machine's clock, so the age of backups is counted only up to {}",
            format_utc_time(now.0)
        ));
    }

    let outcome = prune_backups(directory, successor, UnixSeconds(now.0.saturating_sub(keep_s)))?;
    Ok(PrunedBackups { deleted: outcome.deleted, kept: outcome.kept })
}

/// The latest time that is signed in a log other than `own`.
fn find_newest_peer_time(store: &Store, own: &LogId) -> Result<Option<UnixSeconds>, StoreError> {
    let mut newest = None;
    for log in store.logs.logs()? {
        if log.id != *own {
            newest = newest.max(store.logs.head(&log.id)?.map(|head| head.timestamp));
        }
    }
    Ok(newest)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use cresset_hub::startup::fixture::TestHub;
    use cresset_provenance::backup::{restore, verify_all_backups};

    use super::*;

    const KEY: &[u8] = b"-----BEGIN PRIVATE KEY-----\ncanary\n-----END PRIVATE KEY-----\n";

    fn back_up_at(hub: &TestHub, directory: &Path, time: UnixSeconds) -> Result<BackupResponse, StoreError> {
        let attachments = hub.config.data_dir.join("attachments");
        back_up(&hub.services.store, &hub.services.log.data_dir, &attachments, directory, time, None)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_backup_has_no_key_in_the_clear_and_still_restores_the_https_key() {
        let hub = TestHub::start(|_| ()).await;
        let national = hub.config.data_dir.join("national");
        let folder = StateDirectory::from(&national).with_store(hub.services.store.clone());
        fs::create_dir_all(&national).unwrap();
        for name in ["national/key.pem", "national/certificate.pem", "national/own.p12", "keys/pin"] {
            fs::write(hub.config.data_dir.join(name), KEY).unwrap();
        }
        // An earlier release kept only the file.
        assert_eq!(folder.read_and_migrate_secret("key.pem", KEY.len()).unwrap().unwrap(), KEY);

        let backups = tempfile::tempdir().unwrap();
        let made = back_up_at(&hub, backups.path(), hub.services.log.now()).unwrap();
        assert!(!made.faulty, "{:?}", made.warnings);
        for path in cresset_test_support::files_under(backups.path()) {
            assert!(!String::from_utf8_lossy(&fs::read(&path).unwrap()).contains("canary"), "{path:?}");
        }

        let config = hub.config.clone();
        let consortium = hub.services.log.membership.snapshot().consortium();
        drop(folder);
        let hub = hub
            .restart_after(|| {
                fs::remove_dir_all(config.database_dir()).unwrap();
                fs::remove_dir_all(&national).unwrap();
                restore(backups.path(), None, &config.data_dir, &consortium).unwrap();
            })
            .await;
        let folder = StateDirectory::from(&national).with_store(hub.services.store);
        assert_eq!(folder.read_and_migrate_secret("key.pem", KEY.len()).unwrap().unwrap(), KEY);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_failed_backup_removes_itself() {
        let hub = TestHub::start(|_| ()).await;
        let backups = tempfile::tempdir().unwrap();
        let first = back_up_at(&hub, backups.path(), hub.services.log.now()).unwrap();

        // A file in the place of a folder makes the second backup fail half way.
        let later = UnixSeconds(hub.services.log.now().0 + 60);
        let second = backups.path().join(format_backup_name(later));
        fs::create_dir(&second).unwrap();
        fs::write(second.join("roster"), "").unwrap();
        back_up_at(&hub, backups.path(), later).unwrap_err();

        let checks = verify_all_backups(backups.path()).unwrap();
        assert_eq!(Vec::from_iter(checks.iter().map(|check| (&check.name, check.faults.len()))), [(&first.name, 0)]);
    }

    #[test]
    fn shared_files_may_grow_but_not_shrink() {
        let folder = tempfile::tempdir().unwrap();
        let inventory = |line: &str| BackupInventory::parse(line.as_bytes()).unwrap();
        let losses = |line: &str| inventory(line).list_losses_since(folder.path()).concat();
        assert_eq!(losses("0 0 0\n"), "");

        inventory("2 50 1\n").write(folder.path()).unwrap();
        assert_eq!(losses("2 50 1\n"), "");
        assert_eq!(losses("3 90 2\n"), "");
        assert!(losses("1 50 1\n").contains("journal/ lacks"));
        assert!(losses("2 49 1\n").contains("journal/ lacks"));
        assert!(losses("2 50 0\n").contains("suppressed.cbor lacks"));

        fs::write(folder.path().join(FILE), "2 50 1").unwrap();
        assert!(losses("2 50 1\n").contains("does not hold the inventory"));
    }
}
